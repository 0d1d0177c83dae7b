//! A validator's part in a recovery: whether it may seal its epoch, and the statement that it then
//! signs. Only a validator that knows everything that it has signed counts as a survivor.

use std::time::Duration;

use axolotl_common::{
    ChainRef, Epoch, KeyPair, SignedRecord,
    membership::leaves_room_for_recovery,
    recovery::{
        Ballot, InvalidRecord, PromisesToRegistry, RecordRejection, SealStatement, SealVetoInputs,
        SealVetoReason, SignedSealStatement, veto,
    },
    registry_api::{Notice, SealPreview},
    sim_assert,
};

use super::{
    input::LocalView,
    outcome::{DirectiveError, UnfitToVoteReason},
};
use crate::{amnesia::LossEvidence, driver::Driver, effect::Effect, mutant};

/// Returns why this node's consensus log or volume keeps it from voting, as far as the driver
/// knows.
pub(crate) fn unfitness(driver: &Driver) -> Option<UnfitToVoteReason> {
    if driver.is_old_copy() {
        return Some(UnfitToVoteReason::OldCopy);
    }

    if driver.is_unfit() {
        if let Some(epoch) = driver.lost_seal_epoch() {
            return Some(UnfitToVoteReason::LostSeal(epoch));
        }
        return driver.amnesia().lost_votes.map(|loss| match loss.evidence {
            LossEvidence::ShortLog | LossEvidence::Hole => UnfitToVoteReason::DamagedLog,
            LossEvidence::Vote => UnfitToVoteReason::LostVote,
        });
    }

    driver
        .mismatched_volume()
        .map(UnfitToVoteReason::OtherVolume)
}

/// The inputs of the veto that come from the genesis and the validators' heartbeats.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SealVetoTiming {
    /// How long after the chain's last sign of life this node refuses to seal.
    pub(crate) veto_period: Duration,
    /// The time since this node last had heartbeats from a quorum that may vote.
    pub(crate) time_since_quorum_heartbeats: Option<Duration>,
}

/// Checks and performs a seal, and borrows only the state that this needs.
pub(super) struct SealHandler<'a> {
    pub(super) driver: &'a mut Driver,
    pub(super) node_view: &'a LocalView,
    pub(super) chain: &'a ChainRef,
    pub(super) identity: &'a KeyPair,
    /// Returns the planned record that an encoded block carries, if there is one.
    pub(super) read_planned_record_from_block: fn(&[u8]) -> Option<SignedRecord>,
    pub(super) veto_timing: SealVetoTiming,
}

impl SealHandler<'_> {
    /// Returns why this node must not vote, whether the shell or the driver found the reason.
    fn unfitness(&self) -> Option<UnfitToVoteReason> {
        let found_by_shell = self.node_view.volume_unfit_reason.clone();
        found_by_shell.or_else(|| unfitness(self.driver))
    }

    /// Returns whether `epoch` is sealed, by its own seal or by that of a later epoch.
    fn has_sealed(&self, epoch: Epoch) -> bool {
        self.driver.sealed_epoch() >= Some(epoch)
    }

    /// Checks that this node may obey a directive to seal `epoch` (to stop voting in it for good),
    /// or a dry run of that directive, and that the node's data is intact enough for a recovery.
    pub(super) fn check_may_obey(
        &self,
        promises: &PromisesToRegistry,
        ballot: &Ballot,
        epoch: Epoch,
    ) -> Result<(), DirectiveError> {
        promises.check(ballot)?;

        let in_force = self.node_view.next_block_validators.epoch();
        if in_force > epoch {
            return Err(DirectiveError::Superseded {
                current_epoch: in_force,
                directive_epoch: epoch,
            });
        }

        // A seal cannot be undone, and only a record with a higher number lets this node vote
        // again. Refuse an epoch so far ahead that no valid record could have a higher number.
        if !leaves_room_for_recovery(epoch, in_force) && !mutant!(SealJumps) {
            let number = Epoch(epoch.0.saturating_add(1));
            return Err(RecordRejection::from(InvalidRecord::NumberTooHigh {
                record_epoch: number,
                current_epoch: in_force,
            })
            .into());
        }

        if self.node_view.has_data_dir_vanished && !mutant!(LostDataSeals) {
            return Err(DirectiveError::DataLost);
        }
        if let Some(reason) = self.unfitness() {
            return Err(DirectiveError::Unfit(reason));
        }
        Ok(())
    }

    /// Returns the statement that this node would sign if it sealed `epoch` now, and the veto that
    /// would prevent the seal, if any. Changes nothing.
    pub(super) fn preview(
        &self,
        ballot: Ballot,
        epoch: Epoch,
    ) -> Result<SealPreview, DirectiveError> {
        let veto = if self.has_sealed(epoch) {
            None
        } else {
            self.veto()
        };

        Ok(SealPreview {
            statement: self.statement(ballot, epoch)?,
            seal_refusal_reason: veto.map(|why| Notice::new(why.code(), why)),
        })
    }

    /// Checks that this node may seal `epoch`, that is, stop voting in it for good: the chain must
    /// appear to have halted, and the node must be able to report its lock. An epoch that is
    /// already sealed passes without these checks.
    pub(super) fn check_may_seal(
        &self,
        ballot: Ballot,
        epoch: Epoch,
    ) -> Result<(), DirectiveError> {
        if self.has_sealed(epoch) {
            return Ok(());
        }

        if let Some(veto) = self.veto() {
            return Err(veto.into());
        }

        // Build the node's report for the recovery, only to see whether that fails. A node that
        // cannot report its lock is of no use there, and would give up its vote for nothing.
        self.statement(ballot, epoch)?;
        Ok(())
    }

    /// Seals `epoch` unless it is already sealed, and returns the signed statement. The caller must
    /// first pass [`Self::check_may_seal`], and then emit the effect that stores the promise.
    pub(super) fn seal(
        &mut self,
        ballot: Ballot,
        epoch: Epoch,
        is_forced: bool,
        effects: &mut Vec<Effect>,
    ) -> Result<SignedSealStatement, DirectiveError> {
        sim_assert!(
            self.has_sealed(epoch) || self.veto().is_none(),
            "no veto forbids a new seal"
        );

        if !self.has_sealed(epoch) {
            tracing::warn!(
                %epoch,
                %ballot,
                forced = is_forced,
                "sealing: this node no longer votes up to this epoch; the recovery continues without its vote"
            );
            effects.extend(self.driver.seal(epoch));

            // A driver that has failed, or has not started, ignores `seal`. The node must not sign
            // a statement then, because the statement asserts that the seal is in its log.
            if !self.has_sealed(epoch) {
                return Err(DirectiveError::Stopping);
            }
        }

        let statement = self.statement(ballot, epoch)?;
        Ok(statement.sign(self.chain, self.identity))
    }

    /// Builds the unsigned statement for a seal of `epoch`. If this node has already sealed a later
    /// epoch, the statement names that one.
    fn statement(&self, ballot: Ballot, epoch: Epoch) -> Result<SealStatement, DirectiveError> {
        let already_sealed = self.driver.sealed_epoch();
        let stated_epoch = already_sealed.map_or(epoch, |sealed| sealed.max(epoch));
        let head = self.node_view.head.clone();
        let record_number_in =
            |block: &[u8]| Some((self.read_planned_record_from_block)(block)?.record.number);

        self.driver
            .statement(stated_epoch, ballot, head, record_number_in)
            .map_err(DirectiveError::LostLock)
    }

    /// Returns why the chain may still be alive, in which case this node refuses to seal (to stop
    /// voting so that a recovery can proceed).
    fn veto(&self) -> Option<SealVetoReason> {
        if mutant!(VetoIgnored) {
            return None;
        }

        // Count the validators that could still form a quorum with each other.
        let validators = &self.node_view.next_block_validators;
        let may_vote = |sealed_epoch: Option<Epoch>, is_unfit: bool| {
            !is_unfit && sealed_epoch < Some(validators.epoch())
        };
        let voting_peers = self
            .node_view
            .connected_peers
            .iter()
            .filter(|peer| {
                validators.contains(&peer.key)
                    && may_vote(peer.highest_sealed_epoch, peer.is_unfit_to_vote)
            })
            .count();
        let this_node_votes = validators.contains(&self.identity.public())
            && may_vote(self.driver.sealed_epoch(), self.unfitness().is_some());

        veto(&SealVetoInputs {
            uptime: self.node_view.uptime,
            since_last_decision: self.node_view.time_since_last_decision,
            since_quorum_heartbeats: self.veto_timing.time_since_quorum_heartbeats,
            veto_period: self.veto_timing.veto_period,
            reachable_unsealed_validators: voting_peers + usize::from(this_node_votes),
            quorum: validators.quorum(),
        })
    }
}
