//! When another node takes the seat of a validator that is alive while its votes are lost.
//!
//! The validator repairs its paths first: it announces its subscriptions again after 3 s, opens its connections again
//! after 5 s, and restarts its network after 10 s (`vote_paths` in `node/network`). Only if none of that helps, the
//! cause is taken to lie in the node, or where it runs:
//!
//! | rule | why |
//! |---|---|
//! | its votes have been missing for [`REPLACED_AFTER`], and for [`REPLACED_BEHIND`] decided heights | its repairs have had their time; an idle chain decides a block every 5 s |
//! | the newest reports confirm it, and a quorum votes without it | otherwise nobody could finalise the change |
//! | no other validator is failed, and no change is under way | one that is gone comes first: the seat of this one may still count |
//! | one in [`SWAP_INTERVAL`] | a fault of the network must not renew the validators one by one |
//! | not if its predecessor was replaced for the same reason, less than [`SWAP_INTERVAL`] before its votes ceased to arrive | the cause is then where both ran, or in the network: an operator is alerted, and nobody else is replaced for it until its votes arrive |
//!
//! Every successor counts, also one in another zone: the cause may lie in the network between the zones.

use std::time::Duration;

use axolotl_common::{NodeId, registry_api::SILENT_AFTER};

use super::{
    observed::{Observed, Seat, ValidatorCondition},
    owners::spares,
};
use crate::{
    Now,
    kernel::membership::conduct::{LastSwap, SWAP_INTERVAL},
    mutant,
    types::{plan::Waiting, reason::Reason},
};

/// Time without votes after which a living validator is replaced. Twice the time after which it has restarted its
/// network for the first time.
pub const REPLACED_AFTER: Duration = Duration::from_secs(30);
/// Decided heights without votes after which a living validator is replaced: 30 s of an idle chain.
pub const REPLACED_BEHIND: u64 = 6;

const _: () = assert!(SILENT_AFTER.as_secs() < REPLACED_AFTER.as_secs());

impl Observed {
    /// Declares the validator failed whose votes have been lost for the longest time, if it is to be replaced; else
    /// records what keeps it from that.
    pub(crate) fn review_silence(&mut self, last: Option<&LastSwap>, now: Now) {
        let same = last.and_then(|last| self.same_symptom(last, now));
        if let Some(node) = same.filter(|_| !mutant!(SeriesContinued)) {
            self.silent = Some(Waiting::SameSymptom { node });
            return;
        }
        let silent = self.seats.iter().enumerate().filter_map(|(place, seat)| {
            let why = &Reason::VotesMissing;
            let waits =
                matches!(&seat.condition, ValidatorCondition::Waiting { why: w, .. } if w == why);
            let silence = seat.silence.as_ref().filter(|_| waits)?;
            Some((silence.since, seat.number, place))
        });
        let Some((since, _, place)) = silent.min() else {
            return;
        };
        let due = since + (REPLACED_AFTER - SILENT_AFTER);
        let is_gone = |condition: &ValidatorCondition| {
            matches!(condition, ValidatorCondition::Failed { .. }) && !mutant!(SilentBeforeGone)
        };
        // A seat whose owner has no spare may wait for days.
        let has_spare = |seat: &&Seat| self.owners.is_none() || spares(self, seat).next().is_some();
        let another = self
            .seats
            .iter()
            .filter(has_spare)
            .find(|seat| is_gone(&seat.condition));
        let another = another.map(|seat| seat.member.node_id.clone());
        let has_quorum = self.voting_lately() >= self.quorum_now();
        let is_proposal = self.awaits_approval();
        let is_busy = (self.pending.is_some() && !is_proposal) || self.recovering.is_some();
        let Some(seat) = self.seats.get_mut(place) else {
            return;
        };
        let (key, node) = (seat.member.public_key, seat.member.node_id.clone());
        if now < due {
            seat.condition = ValidatorCondition::Waiting {
                why: Reason::VotesMissing,
                until: Some(due),
            };
            return;
        }
        let silence = seat.silence.as_ref();
        let is_lost = silence.is_some_and(|s| s.is_confirmed && s.behind >= REPLACED_BEHIND);
        // Decided already: the record is on its way, or no block carried it.
        let decided =
            |last: &&LastSwap| last.swap.replaced == key && since + SWAP_INTERVAL <= last.until;
        let is_decided = last.filter(decided).is_some();
        let is_signed = is_decided && self.pending.is_some();
        if !is_signed && (!is_lost || !has_quorum || is_busy) {
            return;
        }
        if let Some(gone) = another {
            self.silent = Some(Waiting::GoneFirst { node, gone });
            return;
        }
        let pause = last.filter(|last| !is_decided && now < last.until);
        if let Some(last) = pause.filter(|_| !mutant!(SwapsUnlimited)) {
            let minutes = (last.until - now).as_secs().div_ceil(60);
            self.silent = Some(Waiting::SwapPause { node, minutes });
            return;
        }
        seat.condition = ValidatorCondition::Failed {
            why: Reason::VotesMissing,
            since,
            votes: false,
        };
    }

    /// Returns the successor of the last replaced validator, if its votes have been lost for as long as costs others
    /// their seat. It keeps its own, so neither the newest reports, nor the quorum, nor a change under way matter: an
    /// alert that they could interrupt would be raised several times for one cause.
    fn same_symptom(&self, last: &LastSwap, now: Now) -> Option<NodeId> {
        let mut seats = self.seats.iter();
        let seat = seats.find(|seat| seat.member.public_key == last.swap.successor)?;
        let since = seat.silence.as_ref()?.since;
        let is_due = now >= since + (REPLACED_AFTER - SILENT_AFTER) && since < last.until;
        let keeps_seat = matches!(seat.condition, ValidatorCondition::Waiting { .. });
        (is_due && keeps_seat).then(|| seat.member.node_id.clone())
    }
}
