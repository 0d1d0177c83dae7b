//! How validators behave in consensus: who leads, whose votes are lost, and who equivocated.
//!
//! A *swap* is the replacement of a validator that is running, but whose votes do not arrive.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{NodeId, PublicKey};

use super::votes::VoteSilence;
use crate::{
    Now,
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
        node::{Equivocation, NodeRecord, UnheardValidatorReplacement},
        stored::{StoreContents, StoreWrite},
    },
};

/// Shortest time between two swaps.
pub const SWAP_INTERVAL: Duration = Duration::from_mins(10);

/// What validators have reported about one another.
#[derive(Clone, Debug)]
pub struct ValidatorConduct {
    leader: Option<NodeId>,
    vote_silences: BTreeMap<PublicKey, VoteSilence>,
    last_unheard_validator_replacement: Option<LastUnheardValidatorReplacement>,
    /// For each key that equivocated, since when this process has known that, and the proof.
    equivocations_with_detection_time: BTreeMap<PublicKey, (Now, Equivocation)>,
}

impl ValidatorConduct {
    pub(crate) fn restored(stored: &StoreContents, wall_ms: u64) -> Self {
        let last_swap = stored
            .last_unheard_validator_replacement
            .clone()
            .map(|swap| LastUnheardValidatorReplacement::restored(swap, wall_ms));
        let equivocations = stored
            .equivocations
            .iter()
            .map(|(key, proof)| (*key, (Now::ZERO, proof.clone())))
            .collect();

        Self {
            leader: None,
            vote_silences: BTreeMap::new(),
            last_unheard_validator_replacement: last_swap,
            equivocations_with_detection_time: equivocations,
        }
    }

    pub(crate) fn leader(&self) -> Option<&NodeId> {
        self.leader.as_ref()
    }

    /// Returns the members whose votes do not arrive.
    pub fn silences(&self) -> &BTreeMap<PublicKey, VoteSilence> {
        &self.vote_silences
    }

    /// Returns the last replacement of a running validator whose votes did not arrive.
    pub(crate) fn last_swap(&self) -> Option<&LastUnheardValidatorReplacement> {
        self.last_unheard_validator_replacement.as_ref()
    }

    /// Returns the keys that signed two conflicting messages, and since when that is known.
    pub(crate) fn equivocations(&self) -> &BTreeMap<PublicKey, (Now, Equivocation)> {
        &self.equivocations_with_detection_time
    }

    /// Returns whether this node lost its seat in the last swap, and has not restarted since.
    pub fn was_swapped_out_and_not_restarted(&self, record: &NodeRecord) -> bool {
        self.last_unheard_validator_replacement
            .as_ref()
            .is_some_and(
                |LastUnheardValidatorReplacement {
                     replacement: swap, ..
                 }| {
                    swap.replaced_validator_key == record.public_key
                        && swap.replaced_node_incarnation == record.incarnation
                },
            )
    }

    pub(crate) fn set_leader(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
    }

    pub(crate) fn set_silences(&mut self, silences: BTreeMap<PublicKey, VoteSilence>) {
        self.vote_silences = silences;
    }

    /// Stores a swap that has just been decided.
    pub(crate) fn record_swap(
        &mut self,
        last_swap: LastUnheardValidatorReplacement,
        out: &mut EffectCollector,
    ) {
        out.persist(StoreWrite::LostVotesSwap(last_swap.replacement.clone()));
        self.last_unheard_validator_replacement = Some(last_swap);
    }

    /// Stores an equivocation whose signatures were checked.
    pub(crate) fn record_equivocation(
        &mut self,
        node: NodeId,
        proof: Equivocation,
        out: &mut EffectCollector,
    ) {
        let now = out.input_time.monotonic_now;
        out.persist(StoreWrite::Equivocation(Box::new(proof.clone())));
        out.event(&ClusterEvent::Equivocated {
            node,
            symptom: proof.symptom(now, now),
        });
        out.push(Effect::Replan);
        self.equivocations_with_detection_time
            .insert(*proof.evidence.validator(), (now, proof));
    }
}

/// The most recent swap, with the time at which the next one is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastUnheardValidatorReplacement {
    /// The swap as it is stored.
    pub replacement: UnheardValidatorReplacement,
    /// No other swap happens before this time, on the clock of this process.
    pub next_replacement_allowed_at: Now,
}

impl LastUnheardValidatorReplacement {
    /// Restores the last swap (the replacement of a validator whose votes did not arrive) in a
    /// process that starts at the wall-clock time `wall_ms`.
    pub(crate) fn restored(swap: UnheardValidatorReplacement, wall_ms: u64) -> Self {
        // The clock of the process starts at zero, so the remaining time is also the deadline.
        let elapsed = Duration::from_millis(wall_ms.saturating_sub(swap.decided_at_ms));
        Self {
            replacement: swap,
            next_replacement_allowed_at: SWAP_INTERVAL.saturating_sub(elapsed),
        }
    }
}
