//! How validators behave in consensus: who leads, whose votes are lost, and who equivocated.
//!
//! A *swap* is the replacement of a validator that is running, but whose votes do not arrive.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{NodeId, PublicKey};

use super::votes::Silence;
use crate::{
    Now,
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, Output},
        node::{Equivocation, NodeRecord, Swap},
        stored::{Stored, Write},
    },
};

/// Shortest time between two swaps.
pub const SWAP_INTERVAL: Duration = Duration::from_secs(600);

/// What validators have reported about one another.
#[derive(Clone, Debug)]
pub struct Conduct {
    leader: Option<NodeId>,
    silences: BTreeMap<PublicKey, Silence>,
    swap: Option<LastSwap>,
    /// For each key that equivocated, since when this process has known that, and the proof.
    equivocations: BTreeMap<PublicKey, (Now, Equivocation)>,
}

impl Conduct {
    pub(crate) fn restored(stored: &Stored, wall_ms: u64) -> Self {
        let last_swap = stored
            .swap
            .clone()
            .map(|swap| LastSwap::restored(swap, wall_ms));
        let equivocations = stored
            .equivocations
            .iter()
            .map(|(key, proof)| (*key, (Now::ZERO, proof.clone())))
            .collect();

        Self {
            leader: None,
            silences: BTreeMap::new(),
            swap: last_swap,
            equivocations,
        }
    }

    pub(crate) fn leader(&self) -> Option<&NodeId> {
        self.leader.as_ref()
    }

    /// Returns the members whose votes do not arrive.
    pub fn silences(&self) -> &BTreeMap<PublicKey, Silence> {
        &self.silences
    }

    /// Returns the last replacement of a running validator whose votes did not arrive.
    pub(crate) fn last_swap(&self) -> Option<&LastSwap> {
        self.swap.as_ref()
    }

    /// Returns the keys that signed two conflicting messages, and since when that is known.
    pub(crate) fn equivocations(&self) -> &BTreeMap<PublicKey, (Now, Equivocation)> {
        &self.equivocations
    }

    /// Returns whether this node lost its seat in the last swap, and has not restarted since. If it
    /// got a seat again, its votes would probably still not arrive.
    pub fn is_muted(&self, record: &NodeRecord) -> bool {
        self.swap.as_ref().is_some_and(|LastSwap { swap, .. }| {
            swap.replaced == record.public_key && swap.incarnation == record.incarnation
        })
    }

    pub(crate) fn set_leader(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
    }

    pub(crate) fn set_silences(&mut self, silences: BTreeMap<PublicKey, Silence>) {
        self.silences = silences;
    }

    /// Stores a swap that has just been decided.
    pub(crate) fn swapped(&mut self, last_swap: LastSwap, out: &mut Output) {
        out.persist(Write::Swap(last_swap.swap.clone()));
        self.swap = Some(last_swap);
    }

    /// Stores an equivocation whose signatures were checked.
    pub(crate) fn equivocated(&mut self, node: NodeId, proof: Equivocation, out: &mut Output) {
        let now = out.at.now;
        out.persist(Write::Equivocation(Box::new(proof.clone())));
        out.event(&ClusterEvent::Equivocated {
            node,
            symptom: proof.symptom(now, now),
        });
        out.push(Effect::Replan);
        self.equivocations
            .insert(*proof.evidence.validator(), (now, proof));
    }
}

/// The most recent swap, with the time at which the next one is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastSwap {
    /// The swap as it is stored.
    pub swap: Swap,
    /// No other swap happens before this time, on the clock of this process.
    pub until: Now,
}

impl LastSwap {
    /// Restores a swap in a process that starts at the wall-clock time `wall_ms`.
    pub(crate) fn restored(swap: Swap, wall_ms: u64) -> Self {
        // The clock of the process starts at zero, so the remaining time is also the deadline.
        let elapsed = Duration::from_millis(wall_ms.saturating_sub(swap.at_ms));
        Self {
            swap,
            until: SWAP_INTERVAL.saturating_sub(elapsed),
        }
    }
}
