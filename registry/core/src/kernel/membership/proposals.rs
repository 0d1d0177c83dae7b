//! Determines what has become of each proposal.
//!
//! A *proposal* is a record that changes owners, forks or parameters, or withdraws such a change.
//! Its outcome follows from the stored records alone, so it survives restarts, failovers and
//! upgrades.

use axolotl_common::{
    Epoch, EpochRecord, SignedRecord, ValidatorSet,
    membership::RecordKind,
    owners::{Ownership, deciding_owners},
    proposal::{ProposedChange, describe},
};

/// What has become of a proposal's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GovernanceProposalOutcome<'a> {
    /// This is the newest proposal, and a block may still carry it.
    Open,
    /// A final block carries the proposal.
    InForce,
    /// A later proposal supersedes this one, but no record has succeeded their epoch yet. A motion
    /// has this outcome until its governance ends.
    Superseded,
    /// The proposal was superseded or withdrawn, and another record has taken force.
    Withdrawn,
    /// The given record took force instead, although nobody withdrew the proposal.
    Displaced(&'a EpochRecord),
    /// The proposal was displaced, and the next proposal repeats its change.
    Reissued,
    /// No block carried the proposal in time, or it was displaced and cannot be repeated.
    Expired,
}

/// A record that changes owners, forks or parameters, or withdraws such a change.
#[derive(Clone, Copy, Debug)]
pub struct TrackedGovernanceProposal<'a> {
    /// The record, with the approvals that validators have reported.
    pub signed_record: &'a SignedRecord,
    /// The validator set that the record succeeds.
    pub preceding_validator_set: &'a ValidatorSet,
    /// The change that the record proposes.
    pub change: &'a ProposedChange,
    /// What has become of the proposal.
    pub outcome: GovernanceProposalOutcome<'a>,
}

impl<'a> TrackedGovernanceProposal<'a> {
    /// Returns the number of the record.
    pub fn epoch(&self) -> Epoch {
        self.signed_record.record.number
    }

    /// Describes the change.
    pub fn describe(&self) -> String {
        describe(self.preceding_validator_set, &self.signed_record.record)
    }

    /// Returns whether the change may still take effect, by this record or by a reissued one.
    pub fn may_take_effect(&self) -> bool {
        *self.change != ProposedChange::WITHDRAWAL
            && matches!(
                self.outcome,
                GovernanceProposalOutcome::Open | GovernanceProposalOutcome::Displaced(_)
            )
    }

    /// Returns whether the owners must approve this proposal, and the approvals in the store fall
    /// short of a supermajority of seats. Those approvals were verified when they were stored.
    pub fn lacks_owner_approvals(&self) -> bool {
        deciding_owners(self.preceding_validator_set, &self.signed_record.record)
            .is_some_and(|owners| !owners.has_supermajority(&self.signed_record.approvals))
    }

    /// Returns this proposal with its outcome filled in.
    ///
    /// `successor` is the record that ended the epoch in which the proposal was made, if that epoch
    /// has ended. `next_change` is the change of the next proposal, if there is one. `in_force` is
    /// the validator set in force.
    pub(super) fn with_outcome(
        self,
        successor: Option<&'a EpochRecord>,
        next_change: Option<&ProposedChange>,
        in_force: &ValidatorSet,
        may_still_be_carried: bool,
    ) -> Self {
        let outcome = match successor {
            Some(successor) => self.outcome_after(successor, next_change, in_force),
            None if next_change.is_some() => GovernanceProposalOutcome::Superseded,
            None if may_still_be_carried => GovernanceProposalOutcome::Open,
            None => GovernanceProposalOutcome::Expired,
        };
        Self { outcome, ..self }
    }

    /// Returns the outcome of a proposal whose epoch was ended by `successor`.
    fn outcome_after(
        &self,
        successor: &'a EpochRecord,
        next_change: Option<&ProposedChange>,
        in_force: &ValidatorSet,
    ) -> GovernanceProposalOutcome<'a> {
        let record = &self.signed_record.record;
        if successor.number == record.number {
            return GovernanceProposalOutcome::InForce;
        }
        if record.expiry_height <= Some(successor.starts_after_height) {
            return GovernanceProposalOutcome::Expired;
        }
        if self.is_withdrawn_by(successor) {
            return GovernanceProposalOutcome::Withdrawn;
        }

        let is_motion_valid = record
            .motion()
            .is_some_and(|motion| Some(motion.amended_governance) == in_force.governance());
        match next_change {
            Some(change) if change == self.change => GovernanceProposalOutcome::Reissued,
            Some(_) if is_motion_valid => GovernanceProposalOutcome::Superseded,
            Some(_) => GovernanceProposalOutcome::Withdrawn,
            None if self.may_be_reissued_after(successor) => {
                GovernanceProposalOutcome::Displaced(successor)
            }
            None => GovernanceProposalOutcome::Expired,
        }
    }

    /// Returns whether the change may be proposed again after `successor` has displaced it.
    fn may_be_reissued_after(&self, successor: &EpochRecord) -> bool {
        if !matches!(self.change, ProposedChange::Owners { .. }) {
            return true;
        }

        // A proposal without a charter (the owners' rules of governance) may have been
        // voided long before the store was upgraded. So do not repeat it.
        let record = &self.signed_record.record;
        if record.charter().is_none() && record.motion().is_none() {
            return false;
        }

        // The proposal lists every owner's share of the seats. If `successor` has changed those
        // shares, repeating the proposal would undo that change.
        successor.ownership.as_deref().map(ProposedChange::from)
            == self
                .preceding_validator_set
                .ownership()
                .map(ProposedChange::from)
    }

    /// Returns whether `successor` is a withdrawal in the form of owners without a charter: a
    /// planned record that changes neither members nor owners.
    fn is_withdrawn_by(&self, successor: &EpochRecord) -> bool {
        self.signed_record.record.ownership.is_some()
            && self.preceding_validator_set.charter().is_none()
            && self.preceding_validator_set.governance().is_none()
            && successor.kind == RecordKind::Planned
            && successor.members == self.preceding_validator_set.members()
            && successor.ownership.as_deref()
                == self
                    .preceding_validator_set
                    .ownership()
                    .map(Ownership::for_next_epoch)
                    .as_ref()
    }
}
