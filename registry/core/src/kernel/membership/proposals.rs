//! The fate of each proposal. It follows from the stored records alone, so it survives restarts, failover and upgrades.

use axolotl_common::{
    Epoch, EpochRecord, SignedRecord, ValidatorSet,
    membership::RecordKind,
    owners::{Ownership, deciding_owners},
    proposal::{ProposedChange, describe},
};

/// What has become of a proposal's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalOutcome<'a> {
    /// It is the newest proposal, and a block may carry it.
    Open,
    /// A final block carries it.
    InForce,
    /// A later proposal supersedes it, but no record has succeeded their epoch yet.
    Superseded,
    /// A later proposal superseded it, and another record is final.
    Withdrawn,
    /// This record took force in its place, although nobody withdrew it.
    Displaced(&'a EpochRecord),
    /// It was displaced, and a later record has its motion.
    Reissued,
    /// No block carried it in time, or it cannot be repeated.
    Expired,
}

/// A record that changes owners, forks or parameters, or withdraws such a change.
#[derive(Clone, Copy, Debug)]
pub struct TrackedProposal<'a> {
    /// The record, with the approvals that validators have reported.
    pub signed: &'a SignedRecord,
    /// The validators that it succeeds.
    pub old: &'a ValidatorSet,
    /// What it asks for.
    pub motion: &'a ProposedChange,
    /// What has become of it.
    pub fate: ProposalOutcome<'a>,
}

impl<'a> TrackedProposal<'a> {
    /// Returns the number of the record.
    pub fn epoch(&self) -> Epoch {
        self.signed.record.number
    }

    /// Describes the change.
    pub fn describe(&self) -> String {
        describe(self.old, &self.signed.record)
    }

    /// Whether it may still take effect, by this record or by one that is issued in its place.
    pub fn is_alive(&self) -> bool {
        *self.motion != ProposedChange::WITHDRAWAL
            && matches!(
                self.fate,
                ProposalOutcome::Open | ProposalOutcome::Displaced(_)
            )
    }

    /// Whether owners decide about it, and too few of their approvals are known here. Stored approvals are verified.
    pub fn lacks_owners(&self) -> bool {
        deciding_owners(self.old, &self.signed.record).is_some_and(|owned| {
            let approving = owned
                .owners
                .iter()
                .filter(|owner| self.signed.approvals.iter().any(|one| one.key == owner.key));
            approving
                .map(|owner| owned.seats_of(&owner.name))
                .sum::<usize>()
                < owned.supermajority()
        })
    }

    /// Returns this proposal with its fate. `carried` succeeded its epoch, `next` is the motion of the next proposal, and `is_tracked`
    /// says whether the registry still expects a block to carry it.
    pub(super) fn judged(
        self,
        carried: Option<&'a EpochRecord>,
        next: Option<&ProposedChange>,
        is_tracked: bool,
    ) -> Self {
        let record = &self.signed.record;
        let fate = match (carried, next) {
            (None, Some(_)) => ProposalOutcome::Superseded,
            (None, None) if is_tracked => ProposalOutcome::Open,
            (None, None) => ProposalOutcome::Expired,
            (Some(carried), _) if carried.number == record.number => ProposalOutcome::InForce,
            (Some(carried), _) if record.expiry_height <= Some(carried.base_height) => {
                ProposalOutcome::Expired
            }
            (Some(carried), _) if self.is_withdrawn_by(carried) => ProposalOutcome::Withdrawn,
            (Some(_), Some(next)) if next == self.motion => ProposalOutcome::Reissued,
            (Some(_), Some(_)) => ProposalOutcome::Withdrawn,
            (Some(carried), None) if self.outlasts(carried) => ProposalOutcome::Displaced(carried),
            (Some(_), None) => ProposalOutcome::Expired,
        };
        Self { fate, ..self }
    }

    /// A change of the owners names all shares, so it would undo another one. And without a charter it may be from a release in
    /// which a void proposal was final.
    fn outlasts(&self, carried: &EpochRecord) -> bool {
        let has_same_owners = || {
            carried.ownership.as_deref().map(ProposedChange::from)
                == self.old.ownership().map(ProposedChange::from)
        };
        !matches!(self.motion, ProposedChange::Owners { .. })
            || (self.signed.record.charter().is_some() && has_same_owners())
    }

    /// Releases without charters withdraw the owners' proposals by a planned record that changes nothing.
    fn is_withdrawn_by(&self, carried: &EpochRecord) -> bool {
        self.signed.record.ownership.is_some()
            && self.old.charter().is_none()
            && carried.kind == RecordKind::Planned
            && carried.members == self.old.members()
            && carried.ownership.as_deref()
                == self.old.ownership().map(Ownership::for_next_epoch).as_ref()
    }
}
