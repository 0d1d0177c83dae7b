//! Decides when to replace a validator that is alive, but whose votes do not reach the others.
//!
//! The validator first tries to repair its links: it announces its subscriptions again after 3 s,
//! reopens its connections after 5 s, and restarts its network after 10 s (`vote_paths` in
//! `node/network`). If none of that helps, the cause is assumed to lie in the node or its machine.
//! The validator is then replaced, in a *swap*, once all of the following hold:
//!
//! 1. Its votes have been missing for [`LOST_VOTES_TIMEOUT`] and for [`MIN_MISSED_HEIGHTS`] decided
//!    heights, so that its repairs have had time to work.
//! 2. The newest reports confirm the loss, and a quorum votes without it. Otherwise the change
//!    could not be finalised.
//! 3. No other validator is failed, and no change is under way. A validator that is gone is
//!    replaced first, because this one may still count towards the quorum.
//! 4. There was no other swap within [`SWAP_INTERVAL`]. Otherwise a network fault would cause all
//!    validators to be replaced, one by one.
//! 5. The successor from the last swap has not lost its votes too, within [`SWAP_INTERVAL`] of that
//!    swap. If it has, the cause lies where both ran, or in the network. An operator is then
//!    alerted, and there is no further swap until the successor's votes arrive.
//!
//! The last rule also applies to a successor in another zone, because the cause may lie in the
//! network between the zones. It does not apply to a successor that is cut off from the validators
//! while a spare that was started by hand is connected to them: that spare does not share the cause.

use std::time::Duration;

use axolotl_common::{Member, NodeId, registry_api::SILENT_AFTER};

use super::{
    has_failed,
    observed::{Candidate, CandidateStage, ObservedCluster, Seat, ValidatorCondition},
    owners::spares_for,
};
use crate::{
    Now,
    kernel::membership::conduct::{LastUnheardValidatorReplacement, SWAP_INTERVAL},
    mutant,
    types::{plan::PlanWaitReason, reason::NodeStateReason},
};

/// Time without votes after which a living validator is replaced. It is twice the time by which the
/// validator has restarted its network for the first time.
pub const LOST_VOTES_TIMEOUT: Duration = Duration::from_secs(30);
/// Decided heights without votes after which a living validator is replaced. They take 30 s on an
/// idle chain, which decides a block every 5 s.
pub const MIN_MISSED_HEIGHTS: u64 = 6;

const _: () = assert!(SILENT_AFTER.as_secs() < LOST_VOTES_TIMEOUT.as_secs());

impl ObservedCluster {
    /// Declares the validator whose votes have been lost the longest to be failed, if the rules of
    /// this module allow its replacement. Otherwise records what the replacement waits for.
    /// `is_cut_off` says whether the other validators have no connection to a member.
    pub(crate) fn review_lost_votes(
        &mut self,
        last_swap: Option<&LastUnheardValidatorReplacement>,
        is_cut_off: impl Fn(&Member) -> bool,
        now: Now,
    ) {
        let has_outage_of_its_own = |seat: &Seat| {
            // A spare without an instance was started by hand, and is ready only if not cut off.
            let is_connected_spare = |spare: &Candidate| {
                spare.instance_label_and_origin.is_none()
                    && spare.readiness_stage == CandidateStage::Ready
            };
            is_cut_off(&seat.member) && spares_for(self, seat).any(is_connected_spare)
        };
        if let Some(last_swap) = last_swap
            && let Some(successor) = self.successor_with_lost_votes(last_swap, now)
            && !has_outage_of_its_own(successor)
            && !mutant!(SeriesContinued)
        {
            let node = successor.member.node_id.clone();
            self.undelivered_votes_swap_deferral =
                Some(PlanWaitReason::SuccessorVotesLost { node });
            return;
        }

        let Some((index, silent_since)) = self.longest_silence() else {
            return;
        };
        let replace_at = replacement_time(silent_since);
        if now < replace_at {
            let waiting = ValidatorCondition::Waiting {
                why: NodeStateReason::VotesMissing,
                reevaluate_at: Some(replace_at),
            };
            self.set_condition(index, waiting);
            return;
        }

        let Some(seat) = self.seats.get(index) else {
            return;
        };
        let node = seat.member.node_id.clone();

        // A swap replaces a validator whose votes do not arrive. If the last swap names this
        // validator and was decided after `silent_since`, it is this very replacement. While its
        // record is pending, the validator stays failed whatever the newest reports say.
        let is_already_decided = last_swap.is_some_and(|last| {
            last.replacement.replaced_validator_key == seat.member.public_key
                && silent_since + SWAP_INTERVAL <= last.next_replacement_allowed_at
        });
        let is_record_pending = is_already_decided && self.pending_epoch_change.is_some();
        if !is_record_pending && !self.can_start_swap(seat) {
            return;
        }

        if let Some(gone) = self.failed_validator_to_replace_first() {
            self.undelivered_votes_swap_deferral = Some(PlanWaitReason::FailedValidatorFirst {
                node,
                failed_validator: gone,
            });
            return;
        }

        // Swaps are rate-limited. The limit does not apply to repeating a swap whose record never
        // got into a block.
        if let Some(last) = last_swap
            && !is_already_decided
            && now < last.next_replacement_allowed_at
            && !mutant!(SwapsUnlimited)
        {
            let minutes = (last.next_replacement_allowed_at - now)
                .as_secs()
                .div_ceil(60);
            self.undelivered_votes_swap_deferral = Some(PlanWaitReason::SwapPause {
                node,
                remaining_minutes: minutes,
            });
            return;
        }

        let failure = ValidatorCondition::Failed {
            why: NodeStateReason::VotesMissing,
            since: silent_since,
            is_voting: false,
        };
        self.set_condition(index, failure);
    }

    /// Returns the index of the seat whose votes have been missing the longest, and since when that
    /// is known. Considers only validators that have no other problem.
    fn longest_silence(&self) -> Option<(usize, Now)> {
        let only_lacks_votes = |seat: &Seat| {
            matches!(
                seat.condition,
                ValidatorCondition::Waiting {
                    why: NodeStateReason::VotesMissing,
                    ..
                }
            )
        };
        let (silent_since, _, index) = self
            .seats
            .iter()
            .enumerate()
            .filter(|(_, seat)| only_lacks_votes(seat))
            .filter_map(|(index, seat)| {
                Some((
                    seat.vote_silence.as_ref()?.detected_at,
                    seat.node_number,
                    index,
                ))
            })
            .min()?;
        Some((index, silent_since))
    }

    /// Returns whether the loss of a validator's votes is confirmed, and the others are able to
    /// finalise its replacement now.
    fn can_start_swap(&self, seat: &Seat) -> bool {
        let is_loss_confirmed = seat.vote_silence.as_ref().is_some_and(|silence| {
            silence.is_confirmed_by_newest_reports && silence.missed_heights >= MIN_MISSED_HEIGHTS
        });
        let has_quorum = self.recently_voting_count() >= self.current_quorum();
        // A pending change that needs the owners' approval may wait for days, so it does not count
        // as under way.
        let is_change_under_way = self.pending_epoch_change.is_some() && !self.awaits_approval();

        is_loss_confirmed && has_quorum && !is_change_under_way && self.recovery.is_none()
    }

    /// Returns a failed validator whose replacement takes precedence over a swap, the replacement
    /// of a running validator whose votes do not arrive.
    fn failed_validator_to_replace_first(&self) -> Option<NodeId> {
        if mutant!(SilentBeforeGone) {
            return None;
        }

        // A seat whose owner has no replacement node may wait for days, and must not hold up the
        // swap.
        let can_be_replaced =
            |seat: &Seat| self.owners.is_none() || spares_for(self, seat).next().is_some();
        self.seats
            .iter()
            .find(|seat| has_failed(seat) && can_be_replaced(seat))
            .map(|seat| seat.member.node_id.clone())
    }

    /// Returns the successor from the last swap, if its votes were lost soon after that swap and
    /// have been missing for [`LOST_VOTES_TIMEOUT`].
    ///
    /// The successor keeps its seat, so the newest reports, the quorum and any change under way do
    /// not matter. If they could interrupt the alert, one cause would raise it several times.
    fn successor_with_lost_votes(
        &self,
        last_swap: &LastUnheardValidatorReplacement,
        now: Now,
    ) -> Option<&Seat> {
        let successor = self
            .seats
            .iter()
            .find(|seat| seat.member.public_key == last_swap.replacement.successor_key)?;
        let silent_since = successor.vote_silence.as_ref()?.detected_at;

        let has_lasted_long_enough = now >= replacement_time(silent_since);
        let began_soon_after_swap = silent_since < last_swap.next_replacement_allowed_at;
        let keeps_seat = matches!(successor.condition, ValidatorCondition::Waiting { .. });
        (has_lasted_long_enough && began_soon_after_swap && keeps_seat).then_some(successor)
    }

    fn set_condition(&mut self, seat_index: usize, condition: ValidatorCondition) {
        if let Some(seat) = self.seats.get_mut(seat_index) {
            seat.condition = condition;
        }
    }
}

/// Returns when a validator's votes will have been missing for [`LOST_VOTES_TIMEOUT`]. They had
/// already been missing for [`SILENT_AFTER`] when the registry learned of it at `silent_since`.
fn replacement_time(silent_since: Now) -> Now {
    silent_since + (LOST_VOTES_TIMEOUT - SILENT_AFTER)
}
