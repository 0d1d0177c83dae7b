//! One machine that runs the registry and all nodes: its lease, its node data, and the faults of `sim/outages.rs`.

use axolotl_common::{NodeId, registry_api::Notice};
use axolotl_registry_core::{
    instance::{InstanceExit, StoredManagedNode},
    plan::PlanAction,
    stored::{StoreContents, StoreWrite},
    types::recovery_state::StoreProvenance,
};

use super::{
    World,
    fleet::{label, number},
};
use crate::sim::{
    invariants::Violation, ledger::number_of, machine::power_is_lost, node::Reply, outages::Outage,
};

impl World {
    pub(super) fn outage(&mut self, outage: Outage) -> Result<(), Violation> {
        match outage {
            Outage::Unattended => self.machine.is_unattended = true,
            Outage::Reboot { is_graceful } => {
                self.count("reboot");
                self.kill_registry(0);
                for node in 0..self.nodes.len() {
                    self.end(
                        node,
                        if is_graceful {
                            InstanceExit::Clean
                        } else {
                            power_is_lost()
                        },
                    );
                }
            }
            Outage::Down => {
                if let Some(which) = self.first_registry() {
                    self.input(which, false, |core, at| core.admin().shut_down(at))?;
                }
            }
            Outage::Up => self.start_registry(0, 0)?,
            Outage::BackUp { is_proper } => self.back_up(is_proper),
            Outage::LoseStore | Outage::Restore => {
                if self.stores[0].stored.genesis.is_some() && !self.can_learn() {
                    self.back_up(true);
                }
                self.stores[0] = self.stores[1].clone();
                if let Outage::LoseStore = outage {
                    self.stores[0].stored = StoreContents::default();
                } else {
                    self.count("restore");
                    // The backup may want replacements that have come and gone since.
                    let wanted = self.stores[0].stored.managed_nodes.keys().map(number);
                    self.machine.reasons += wanted
                        .filter(|node| self.machine.removed.contains(node))
                        .count();
                    self.machine.awaits_take_over = true;
                }
                self.start_registry(0, 0)?;
            }
            Outage::Refuse(is_refusing) => self.machine.is_refusing = is_refusing,
            Outage::Vanish { node, is_reported } => {
                self.machine.reasons += 1;
                self.machine.vanished.insert(node, is_reported);
            }
        }
        Ok(())
    }

    /// Copies the store into the second slot, as `registry/src/store/copy.rs` does.
    fn back_up(&mut self, is_proper: bool) {
        let mut backup = self.stores[0].clone();
        let stored = &mut backup.stored;
        if is_proper && let Some((start, _)) = stored.registry_starts.pop_last() {
            stored.ballot_state = stored.ballot_state.without_start(start);
        }
        stored.ballot_state.store_provenance = StoreProvenance::Restored;
        backup.copied = true;
        self.stores[1] = backup;
    }

    /// Whether enough of the backup's validators are left to prove the later epochs. An older one needs `adopt --records`.
    fn can_learn(&self) -> bool {
        let since = self.stores[1].stored.epoch_state.epoch_in_force;
        let mut sets = self
            .nodes
            .iter()
            .flat_map(|node| node.disk.chain.sets.range(since..));
        sets.all(|(_, set)| {
            let left = set
                .members()
                .iter()
                .map(number_of)
                .filter(|node| self.machine.hosted.contains_key(node));
            left.count() > set.rule().byzantine_faults(set.len())
        })
    }

    /// Returns the nodes whose data the runtime lists.
    pub(super) fn chain_data(&self) -> Vec<NodeId> {
        let nodes = self.machine.hosted.keys().chain(&self.machine.retained);
        nodes
            .filter(|_| self.machine.is_unattended)
            .map(|node| label(*node))
            .collect()
    }

    /// Reports whether the runtime could start a new node.
    pub(super) fn check_runtime(&mut self, which: Reply) -> Result<(), Violation> {
        if self.machine.is_unattended {
            let fault = self
                .machine
                .is_refusing
                .then(|| Notice::new("quota", "exceeded"));
            self.input(which, false, |core, at| {
                core.runtime().preflight_checked(at, fault)
            })?;
        }
        Ok(())
    }

    /// Reads and renews the lease, as `registry/src/local_lease.rs` does.
    pub(super) fn keep_local_lease(&mut self, which: Reply) {
        let named = self.machine.named;
        if self.machine.is_unattended
            && let Some(process) = self.process(which)
        {
            self.machine.named = process.core.lease().sync_local(named).or(named);
        }
    }

    /// Checks that a restored registry only starts nodes.
    pub(super) fn check_action(&self, action: &PlanAction) -> Result<(), Violation> {
        match action {
            PlanAction::Start(_) | PlanAction::Stop(_) => Ok(()),
            _ if self.machine.awaits_take_over => {
                self.broken("restored", format!("{action:?} before a take-over"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that no second genesis is formed, no number is reused, and that nothing is added or sealed which must not be.
    pub(super) fn check_write(&mut self, write: &StoreWrite) -> Result<(), Violation> {
        let is_added = |record: &StoredManagedNode| record.spawn_attempts == 0;
        let is_reused = |record: &StoredManagedNode| {
            is_added(record)
                && record.removal_reason.is_none()
                && self.machine.removed.contains(&number(&record.label))
        };
        match write {
            // Checked here as well as at the start of a node: the planner may remove it before that.
            StoreWrite::ManagedNodes(records)
                if !self.stores[0].copied && records.iter().any(is_reused) =>
            {
                self.broken("numbers", "a removed node is added again".into())
            }
            StoreWrite::Genesis(_) => {
                self.broken("one_genesis", "a second genesis is formed".into())
            }
            StoreWrite::ManagedNodes(records)
                if self.machine.is_refusing && records.iter().any(is_added) =>
            {
                self.broken("refusals", "a node is added that cannot start".into())
            }
            StoreWrite::BallotState(ledger)
                if self.machine.awaits_take_over && ledger.current_attempt.is_some() =>
            {
                self.broken("restored", "a ballot is opened before a take-over".into())
            }
            StoreWrite::RecoveryRecord { .. } if self.machine.awaits_take_over => {
                self.broken("restored", "a record is signed before a take-over".into())
            }
            StoreWrite::TakeOver { .. } => {
                self.machine.awaits_take_over = false;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
