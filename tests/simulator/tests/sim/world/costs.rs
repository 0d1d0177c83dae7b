//! A model of what messages cost, for sets of validators that no test machine can run: each node has one core, which handles one
//! message after the other.

use std::{collections::BTreeMap, sync::Arc};

use super::{Event, World};
use crate::sim::net::Micros;

/// What a node spends on a consensus message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Costs {
    /// CPU time to receive and verify one, and to send one copy of an own one.
    pub(crate) message: Micros,
    /// Further bytes for each copy: its framing, and its share of what the network relays and exchanges beside consensus.
    pub(crate) overhead: usize,
    /// Shortest and longest delay of the network.
    pub(crate) delay: (Micros, Micros),
}

/// What all nodes together have spent. Counts only in a run with [`Costs`].
#[derive(Debug, Default)]
pub(crate) struct Meter {
    pub(crate) messages: u64,
    pub(crate) bytes: usize,
    /// For each transaction the time until its node had stored it in a block.
    pub(crate) finality: Vec<Micros>,
    /// When each node has handled the messages that have reached it.
    busy_until: BTreeMap<usize, Micros>,
    /// When transactions that are not final yet were submitted, by their node and number.
    submitted: BTreeMap<(usize, u64), Micros>,
}

impl World {
    /// Queues a message behind those that its receiver has not handled yet.
    pub(super) fn receive(&mut self, from: usize, to: usize, bytes: Arc<[u8]>, costs: Costs) {
        self.meter.messages += 1;
        self.meter.bytes += bytes.len() + costs.overhead;
        let busy_until = self.meter.busy_until.entry(to).or_default();
        let handled = self.now.max(*busy_until) + costs.message;
        *busy_until = handled;
        let delivery = Event::Deliver {
            from,
            to,
            bytes,
            duplicate: false,
        };
        self.at(handled, delivery);
    }

    /// Starts the clock of a transaction. When faults are lifted the network has its usual delays again, so later ones have none.
    pub(super) fn meter_submitted(&mut self, node: usize, transaction: u64) {
        if self.setup.plan.costs.is_some() && !self.healed {
            self.meter.submitted.insert((node, transaction), self.now);
        }
    }

    /// Stops the clocks of a node's transactions in a block that it stores.
    pub(super) fn meter_stored(&mut self, node: usize, transactions: &[u64]) {
        for transaction in transactions {
            if let Some(since) = self.meter.submitted.remove(&(node, *transaction)) {
                self.meter.finality.push(self.now - since);
            }
        }
    }
}
