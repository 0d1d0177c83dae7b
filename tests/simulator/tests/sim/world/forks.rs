//! A fork that a record activates, among nodes of two releases.

use axolotl_common::{
    Epoch, EpochRecord, Fork, ForkActivation, ForkChange, Height, membership::RecordKind,
};

use super::World;
use crate::sim::{
    faults::Fault,
    invariants::Violation,
    ledger::{authority, chain_ref},
};

impl World {
    /// Returns the newest fork that the release of a node knows.
    pub(super) fn newest_fork(&self, node: usize) -> Fork {
        let mut faults = self.setup.plan.events.iter().map(|(_, fault)| fault);
        let is_old = faults.any(|fault| match fault {
            Fault::Fork { old, .. } => (self.setup.n - old..self.setup.n).contains(&node),
            _ => false,
        });
        if is_old { Fork::PRAGUE } else { Fork::OSAKA }
    }

    /// Returns whether the next block of a node follows a fork that its release does not know.
    pub(super) fn is_before_unknown_fork(&self, node: usize) -> bool {
        let chain = &self.nodes[node].disk.chain;
        let next = chain.forks.at(chain.height().next());
        next > Fork::PRAGUE && next > self.newest_fork(node)
    }

    /// Signs a record that activates a fork so many blocks above the head, and sends it to every node.
    pub(super) fn activate_fork(&mut self, notice: u64) -> Result<(), Violation> {
        let chains = self.nodes.iter().map(|node| &node.disk.chain);
        let Some(chain) = chains.max_by_key(|chain| chain.height()) else {
            return Ok(());
        };
        let height = Height(chain.height().0 + notice);
        let fork = Fork::OSAKA;
        let record = EpochRecord {
            number: Epoch(chain.set.epoch().0 + 1),
            kind: RecordKind::Fork(ForkChange::Activate(ForkActivation { fork, height })),
            predecessor_hash: chain.set.record_hash(),
            members: chain.set.members().to_vec(),
            starts_after_height: chain.height(),
            expiry_height: Some(height),
            lost_epoch_handover: None,
            ownership: None,
        };
        self.log(format_args!("the registry activates {fork} at {height}"));
        self.record = Some(record.sign(&chain_ref(), &authority()));
        for node in 0..self.nodes.len() {
            self.directive_record(node)?;
        }
        Ok(())
    }
}
