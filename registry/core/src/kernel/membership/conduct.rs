//! How validators behave in consensus: who leads, whose votes are lost, and who equivocated.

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

/// Shortest time between two such replacements.
pub const SWAP_INTERVAL: Duration = Duration::from_secs(600);

/// What validators have reported about one another.
#[derive(Clone, Debug)]
pub struct Conduct {
    leader: Option<NodeId>,
    silences: BTreeMap<PublicKey, Silence>,
    swap: Option<LastSwap>,
    equivocations: BTreeMap<PublicKey, (Now, Equivocation)>,
}

impl Conduct {
    pub(crate) fn restored(stored: &Stored, wall_ms: u64) -> Self {
        let proven = stored.equivocations.iter();
        Self {
            leader: None,
            silences: BTreeMap::new(),
            swap: stored
                .swap
                .clone()
                .map(|swap| LastSwap::restored(swap, wall_ms)),
            equivocations: proven
                .map(|(key, proof)| (*key, (Now::ZERO, proof.clone())))
                .collect(),
        }
    }

    pub(crate) fn leader(&self) -> Option<&NodeId> {
        self.leader.as_ref()
    }

    /// Returns the members whose votes do not arrive.
    pub fn silences(&self) -> &BTreeMap<PublicKey, Silence> {
        &self.silences
    }

    /// Returns the last replacement of a validator that was alive.
    pub(crate) fn last_swap(&self) -> Option<&LastSwap> {
        self.swap.as_ref()
    }

    /// Returns the keys that signed two conflicting messages, and since when that is known.
    pub(crate) fn equivocations(&self) -> &BTreeMap<PublicKey, (Now, Equivocation)> {
        &self.equivocations
    }

    /// Whether this is the validator that was replaced last while it was alive, and it was not started again since:
    /// its votes would be lost again.
    pub fn is_muted(&self, record: &NodeRecord) -> bool {
        self.swap.as_ref().is_some_and(|last| {
            let known = (last.swap.replaced, last.swap.incarnation);
            known == (record.public_key, record.incarnation)
        })
    }

    pub(crate) fn set_leader(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
    }

    pub(crate) fn set_silences(&mut self, silences: BTreeMap<PublicKey, Silence>) {
        self.silences = silences;
    }

    pub(crate) fn swapped(&mut self, last: LastSwap, out: &mut Output) {
        out.persist(Write::Swap(last.swap.clone()));
        self.swap = Some(last);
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

/// The same, on the clock of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastSwap {
    /// Durable part.
    pub swap: Swap,
    /// Nobody else is replaced before this time.
    pub until: Now,
}

impl LastSwap {
    /// Returns a stored swap as a process sees it that starts at this wall-clock time.
    pub(crate) fn restored(swap: Swap, wall_ms: u64) -> Self {
        let passed = Duration::from_millis(wall_ms.saturating_sub(swap.at_ms));
        let until = SWAP_INTERVAL.saturating_sub(passed);
        Self { swap, until }
    }
}
