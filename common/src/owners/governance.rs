//! The *governance* of a chain: the span of epochs in which a [`Motion`] stays valid.
//!
//! | Record | Its [`GovernanceLink`] |
//! |---|---|
//! | carries a motion | `Amends` |
//! | genesis, withdrawal, forced, restart, or the first with motions | `Renews` |
//! | any other: a swap, a revocation, an anchor, a recovery | `Keeps` |
//!
//! `Amends` and `Renews` start a new governance, which voids every motion of the old one. So no
//! motion is carried twice, after its withdrawal, or again after blocks were lost.

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Motion, OwnerFault, Ownership, deciding_owners, motion::check_motion};
use crate::{
    ids::{Epoch, Hash},
    membership::{EpochRecord, RecordKind, ValidatorSet},
    mutant,
    params::ParamsChange,
};

/// Identifies a governance by the record that started it. The number alone would not do, because
/// two timelines of a chain can use one number.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    ToSchema,
)]
pub struct GovernanceId {
    /// Number of the record.
    pub epoch: Epoch,
    /// Hash of the record.
    #[serde(rename = "record")]
    pub record_hash: Hash,
}

/// How a record relates to the governance of its predecessor.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum GovernanceLink {
    /// The record leaves this governance in force.
    Keeps(GovernanceId),
    /// The record starts a new governance, and carries no motion.
    Renews,
    /// The record carries this motion, and starts a new governance.
    Amends(Motion),
}

impl GovernanceLink {
    /// Returns the governance that is in force after the record with this link, number and hash.
    pub fn governance_after(&self, epoch: Epoch, record_hash: Hash) -> GovernanceId {
        match self {
            Self::Keeps(governance) => *governance,
            Self::Renews | Self::Amends(_) => GovernanceId { epoch, record_hash },
        }
    }

    /// Returns the link of a record that carries no motion and succeeds the governance `in_force`.
    pub fn without_motion(kind: &RecordKind, in_force: GovernanceId) -> Self {
        let renews = match kind {
            // The blocks that these records give up may have carried or withdrawn a motion.
            RecordKind::Forced | RecordKind::Restart => !mutant!(DataLossKeepsGovernance),
            RecordKind::Params(ParamsChange::Withdraw) => !mutant!(WithdrawalKeepsGovernance),
            _ => false,
        };

        if renews {
            Self::Renews
        } else {
            Self::Keeps(in_force)
        }
    }
}

/// Returns whether a record that succeeds `old` must carry a motion.
pub fn needs_motion(old: &ValidatorSet, record: &EpochRecord) -> bool {
    old.governance().is_some() && record.kind.is_planned() && deciding_owners(old, record).is_some()
}

/// Checks the link of a record, and its motion if it has one. `new` is the record's ownership.
pub(super) fn check_governance(
    old: &ValidatorSet,
    new: &Ownership,
    record: &EpochRecord,
) -> Result<(), OwnerFault> {
    let link = new.governance.as_ref();

    let is_valid_link = match (old.governance(), link) {
        // Motions start with the record that raises the oldest release, or with the first owners.
        // Validators vote for first owners with motions only if the oldest release allows motions.
        (None, None) => !record.enables_motions(),
        (None, Some(link)) => {
            let may_enable_motions = record.enables_motions() || old.ownership().is_none();
            may_enable_motions && *link == GovernanceLink::Renews
        }

        (Some(_), Some(GovernanceLink::Amends(motion))) if needs_motion(old, record) => {
            return check_motion(old, new, record, motion);
        }
        (Some(in_force), _) => {
            !needs_motion(old, record)
                && link == Some(&GovernanceLink::without_motion(&record.kind, in_force))
        }
    };

    if is_valid_link {
        Ok(())
    } else {
        Err(OwnerFault::Governance)
    }
}
