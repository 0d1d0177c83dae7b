//! Invariants of a registry that changes the validators, or restarts them for an upgrade: a quorum is left.

use axolotl_common::{Epoch, EpochRecord, ValidatorSet, registry_api::UpgradeRequest};
use axolotl_registry_core::instance::Instance;

use super::{World, fleet::number};
use crate::sim::{invariants::Violation, ledger::number_of, net::Micros, node::Reply};

/// Time without a report after which a node does not count when the validators are changed.
const SILENT: Micros = 4_000_000;

impl World {
    /// Upgrades all nodes, as an operator.
    pub(super) fn upgrade(&mut self, release: &str) -> Result<(), Violation> {
        let Some(which) = self.first_registry() else {
            return Ok(());
        };

        let request = UpgradeRequest {
            target_program_or_image: release.to_owned(),
            max_unavailable: 1,
            allow_chain_halt: false,
            node_must_vote_within_s: 20,
        };
        let begun = self.input(which, false, |core, at| {
            core.admin().upgrade(at, &request, release.to_owned())
        })?;
        self.count(match begun {
            Some(Ok(_)) => "upgrade",
            _ => "upgrade refused",
        });
        Ok(())
    }

    /// Checks that a validator that is restarted for an upgrade leaves a quorum, by what the registry can know, and that the
    /// validators are not being changed.
    pub(super) fn check_restart(
        &mut self,
        which: Reply,
        instance: &Instance,
    ) -> Result<(), Violation> {
        let node = number(&instance.node);
        let Some(process) = self.registries[which.slot].as_ref() else {
            return Ok(());
        };
        let state = process.core.state();
        let turn = process
            .core
            .cluster()
            .upgrades
            .last()
            .and_then(|u| u.node_being_upgraded.as_ref());
        let Some(chain) = state
            .membership
            .chain()
            .filter(|_| turn == Some(&instance.node))
        else {
            return Ok(());
        };
        let is_changing = chain.pending_epoch_record.is_some();
        let label = &instance.node;
        let has_voted = state.nodes.all().get(label).is_some_and(|node| {
            let beat = node.volatile.last_heartbeat.as_ref();
            let is_missed = state
                .validator_conduct
                .silences()
                .contains_key(&node.record.public_key);
            beat.is_some_and(|(_, beat)| beat.is_voting) && !is_missed
        });
        let newest = self
            .nodes
            .iter()
            .max_by_key(|node| node.disk.chain.set.epoch());
        let set = newest.map(|node| node.disk.chain.set.clone());
        let runs = self.nodes[node].running.is_some()
            && !self.machine.frozen.contains_key(&node)
            && !self.lasting.is_hung(node);
        let key = self.nodes[node].key.public();
        let Some(set) = set.filter(|set| has_voted && runs && set.contains(&key)) else {
            return Ok(());
        };
        self.count("validator restarted for an upgrade");
        if is_changing {
            let what = format!("{label} is restarted while the validators are changed");
            return self.broken("calm", what);
        }
        let left = self.left_of(&set) - 1;
        if left < set.quorum() {
            let what = format!("{label} is restarted, and {left} others vote");
            return self.broken("upgrade", what);
        }
        Ok(())
    }

    /// Checks that no validator is added while another one is being restarted.
    pub(super) fn check_calm(&self, which: Reply, record: &EpochRecord) -> Result<(), Violation> {
        let process = self.registries[which.slot].as_ref();
        let state = process.map(|process| process.core.state());
        let Some(chain) = state.and_then(|state| state.membership.chain()) else {
            return Ok(());
        };
        let turn = process
            .and_then(|process| process.core.cluster().upgrades.last())
            .and_then(|u| u.node_being_upgraded.as_ref());
        match turn.filter(|_| record.members.len() > chain.validators_in_force.len()) {
            Some(node) => {
                let what = format!("epoch {} grows during the turn of {node}", record.number);
                self.broken("calm", what)
            }
            None => Ok(()),
        }
    }

    /// Checks a planned record that a registry signs: by the registry's knowledge, the present validators can
    /// finalise it.
    pub(super) fn check_quorum(&self, epoch: Epoch) -> Result<(), Violation> {
        let newest = self
            .nodes
            .iter()
            .max_by_key(|node| node.disk.chain.set.epoch());
        let Some(set) = newest
            .map(|node| &node.disk.chain.set)
            .filter(|_| self.setup.fleet.is_some())
        else {
            return Ok(());
        };
        let left = self.left_of(set);
        if left >= set.quorum() {
            return Ok(());
        }
        let what = format!(
            "epoch {epoch} is signed while {left} of {} validators live, {} make a quorum",
            set.len(),
            set.quorum()
        );
        self.broken("quorum", what)
    }

    /// Returns how many members live, or have ended so lately that no registry need know.
    pub(super) fn left_of(&self, set: &ValidatorSet) -> usize {
        let gone = |node: &usize| {
            let frozen = self.machine.frozen.get(node).copied();
            let down = self.down_since.get(node).copied();
            let down = down.filter(|_| self.nodes[*node].running.is_none());
            let since = frozen.into_iter().chain(down).min();
            since.is_some_and(|since| self.now - since >= SILENT)
        };
        let members = set.members().iter().map(number_of);
        members.filter(|member| !gone(member)).count()
    }
}
