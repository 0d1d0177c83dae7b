//! What must hold after any sequence of commands and faults.

use anyhow::anyhow;

/// The six laws of commands that repair or delete, and what a chain with a past adds to them.
#[derive(Clone, Copy, Debug)]
pub(super) enum Law {
    ReceiptsStay = 1,
    ServedOrRed,
    LastCopyStays,
    RepeatingFinishes,
    RestorableRestores,
    OneBranch,
    HeadStays,
    RetiredSignsNothing,
    RegistryAgrees,
    ManualWorks,
}

impl Law {
    fn text(self) -> &'static str {
        match self {
            Self::ReceiptsStay => "an acknowledged receipt is never null without a consent",
            Self::ServedOrRed => "what survives is served, or the check is red",
            Self::LastCopyStays => "nothing deletes the last copy of a block",
            Self::RepeatingFinishes => "repeating a command only finishes it",
            Self::RestorableRestores => "what is called restorable or verified is there",
            Self::OneBranch => "a timeline has one branch and one number",
            Self::HeadStays => "a gateway's head falls only with a new timeline",
            Self::RetiredSignsNothing => "a validator signs nothing in an epoch that has ended",
            Self::RegistryAgrees => "the registry says what the nodes do",
            Self::ManualWorks => "a procedure of the manual works on intact data",
        }
    }

    /// Returns the error with which a run fails.
    pub(super) fn broken(self, evidence: &str) -> anyhow::Error {
        anyhow!("LAW {} IS BROKEN ({}): {evidence}", self as u8, self.text())
    }
}
