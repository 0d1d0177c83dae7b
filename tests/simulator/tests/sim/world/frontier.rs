//! The witnesses of the frontier, and the invariant that nobody signs against them.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{
    FrontierProofs, Hash, ProcessId,
    registry_api::{ArchiverReport, BackupArchiveEnd, FrontierRequest, FrontierResponse},
};
use axolotl_consensus::{Input, LogEntry, PendingFrontierProofs};
use axolotl_registry_core::{
    VerifiedCaller, check_access,
    kernel::frontier::{must_hold_validator, proofs_for},
};

use super::{World, branches::Branches};
use crate::sim::{
    histories::WITNESS_DELAY,
    invariants::Violation,
    ledger::{Chain, number_of},
    net::Micros,
    node::Reply,
};

/// What is known of the chain outside the nodes.
#[derive(Debug, Default)]
pub(super) struct Witnessed {
    /// The archived chain, if the run has an archive.
    pub(super) archive: Option<Chain>,
    /// Before this time the archiver reports nothing.
    pub(super) archiver_starts_at: Micros,
    /// Whether the archiver runs apart from the registry.
    pub(super) is_archiver_detached: bool,
    /// A chain that the witnesses have had the time to learn. The run checks with it, and no node sees it.
    pub(super) settled: Option<Chain>,
    pub(super) settled_at: Micros,
    /// The nodes whose consensus logs prove each block.
    pub(super) deciders: BTreeMap<Hash, Vec<usize>>,
    pub(super) branches: Branches,
}

impl World {
    /// Gives a starting node the registry's answer to its registration, or to its question after a refusal.
    pub(super) fn ask_clearance(&mut self, node: usize) {
        let asks = self.hears(0, node) && !self.damage.ignoring_proofs.contains(&node);
        let Some(process) = self.registries[0].as_ref().filter(|_| asks) else {
            return;
        };
        let state = process.core.state();
        let key = self.nodes[node].key.public();
        let epoch = self.nodes[node].disk.chain.set.epoch();

        let record = state.nodes.by_key(&key).map(|known| &known.record);
        let is_refused = self.restart.without_token.contains(&node)
            || record.is_some_and(|record| check_access(state, record).is_err());
        let (proofs, is_held) = if is_refused {
            let which = Reply {
                slot: 0,
                life: process.life,
            };
            self.count("refused at its start");
            let starting = Some(ProcessId([0; 16]));
            let answer = self.ask_frontier(which, node, starting).unwrap_or_default();
            let proofs = answer
                .frontier_proofs
                .with_highest(answer.highest_certificate);
            (proofs, answer.order_not_to_vote.is_some())
        } else {
            let highest = state.highest_certificate().cloned().map(Box::new);
            let proofs = proofs_for(state, &key, epoch).with_highest(highest);
            (proofs, must_hold_validator(state, epoch))
        };

        if let Some(running) = &mut self.nodes[node].running {
            running.witnesses = PendingFrontierProofs::new(proofs.clone());
            running.proofs = proofs;
            running.is_held = is_held;
        }
        if is_held {
            self.count("held as an old copy");
        }
    }

    /// Performs `POST /frontier`.
    fn ask_frontier(
        &mut self,
        which: Reply,
        node: usize,
        process: Option<ProcessId>,
    ) -> Option<FrontierResponse> {
        let signed = VerifiedCaller {
            key: self.nodes[node].key.public(),
            request_counter: self.counter(),
        };
        let request = FrontierRequest {
            epoch: self.nodes[node].disk.chain.set.epoch(),
            starting_process_id: process,
        };

        let now = self.now;
        let registry = self.process(which)?;
        let uptime = Duration::from_micros(now - registry.started);
        registry.core.nodes().frontier(uptime, signed, request).ok()
    }

    /// Lets a running node ask for the frontier, after a refused registration or heartbeat.
    pub(super) fn after_refusal(&mut self, which: Reply, node: usize) -> Result<(), Violation> {
        if self.damage.ignoring_proofs.contains(&node) {
            return Ok(());
        }
        let Some(answer) = self.ask_frontier(which, node, None) else {
            return Ok(());
        };

        self.show_proofs(
            node,
            answer
                .frontier_proofs
                .with_highest(answer.highest_certificate),
        )?;
        if !answer.is_still_ordered_not_to_vote {
            self.release(node)?;
        }
        Ok(())
    }

    /// Gives a running node the proofs in the answer to its heartbeat.
    pub(super) fn show_proofs(
        &mut self,
        node: usize,
        proofs: FrontierProofs,
    ) -> Result<(), Violation> {
        let running = self.nodes[node].running.as_mut();
        let Some(running) =
            running.filter(|running| running.unreplayed.is_none() && !proofs.is_empty())
        else {
            return Ok(());
        };
        running.witnesses = PendingFrontierProofs::new(proofs);
        self.own_signatures(node)
            .into_iter()
            .try_for_each(|input| self.step(node, input))?;
        self.verify_proofs(node)
    }

    pub(super) fn own_signatures(&self, node: usize) -> Vec<Input> {
        let node = &self.nodes[node];
        node.running
            .iter()
            .flat_map(|running| running.witnesses.votes_and_seal_of(&node.key.public()))
            .collect()
    }

    pub(super) fn verify_proofs(&mut self, number: usize) -> Result<(), Violation> {
        let node = &mut self.nodes[number];
        let Some(running) = node
            .running
            .as_mut()
            .filter(|running| !running.witnesses.is_empty())
        else {
            return Ok(());
        };
        let inputs = node
            .disk
            .chain
            .with_view(|view| running.witnesses.take_verified(view));
        inputs
            .into_iter()
            .try_for_each(|input| self.step(number, input))
    }

    pub(super) fn release(&mut self, node: usize) -> Result<(), Violation> {
        let running = self.nodes[node].running.as_mut();
        match running.is_some_and(|running| std::mem::take(&mut running.is_held)) {
            true => self.step(node, Input::HeldAsOldCopy(false)),
            false => Ok(()),
        }
    }

    /// Stands in for the archiver: reports where the archive ends, and extends it unless the site is an old copy.
    pub(super) fn run_archiver(&mut self, which: Reply) -> Result<(), Violation> {
        if self.now < self.witnessed.archiver_starts_at {
            return Ok(());
        }

        let process = self.registries[which.slot].as_ref();
        let Some((archive, stored)) = self
            .witnessed
            .archive
            .as_ref()
            .zip(process.and_then(|p| p.core.state().membership.chain()))
        else {
            return Ok(());
        };
        let (frontier, epoch) = (archive.frontier(), stored.validators_in_force.epoch());

        let end = BackupArchiveEnd {
            certificate_timeline_start_epoch: stored.timeline(),
            certificate_nearest_registry_epoch: archive
                .held()
                .filter_map(|block| block.proof.certificate())
                .rfind(|one| one.epoch <= epoch)
                .cloned(),
            frontier: Some(frontier),
            timelines: None,
            frontier_validators: archive
                .set
                .members()
                .iter()
                .map(|member| member.public_key)
                .collect(),
            frontier_certificate: archive.last_certificate(frontier.epoch).cloned(),
            differs_from_nodes_at_height: None,
        };
        let progress = ArchiverReport {
            archive_end: Some(self.later_archive_end().unwrap_or(end)),
            ..ArchiverReport::default()
        };
        self.input(which, false, |core, at| {
            core.backups().report_archive_progress(at, progress)
        })?;

        let may_write = self.process(which).is_some_and(|p| {
            !p.core
                .views()
                .archive_receipt(Hash([0; 32]))
                .is_site_behind_archive
        });
        let newest = self.newest_chain();
        // A record reaches the archive with the first block of its epoch.
        if may_write && newest.ahead.is_empty() && newest.frontier().is_beyond(&frontier) {
            self.witnessed.archive = Some(newest.clone());
        }
        Ok(())
    }

    pub(super) fn newest_chain(&self) -> &Chain {
        let chains = self.nodes.iter().map(|node| &node.disk.chain);
        chains
            .max_by_key(|chain| (chain.set.epoch(), chain.height()))
            .unwrap()
    }

    /// Checks that a node signs no vote where the chain has provably moved on.
    pub(super) fn check_frontier(&self, node: usize, entry: &LogEntry) -> Result<(), Violation> {
        let (Some(settled), LogEntry::Vote(signed)) = (&self.witnessed.settled, entry) else {
            return Ok(());
        };
        let vote = &signed.vote;
        // The certificate of the very height does not stop a node: its holder may withhold the block.
        let is_passed = match settled.last_certificate(vote.epoch) {
            Some(last) if last.height == vote.height => false,
            Some(last) if last.height > vote.height => true,
            _ => vote.epoch < settled.set.epoch(),
        };
        match is_passed
            && vote.validator == self.nodes[node].key.public()
            && self.now >= self.witnessed.settled_at + WITNESS_DELAY
        {
            true => self.broken(
                "frontier",
                format!(
                    "node {node} signs height {} of epoch {} against {:?}",
                    vote.height,
                    vote.epoch,
                    settled.frontier()
                ),
            ),
            false => Ok(()),
        }
    }

    /// Whether less than a quorum of the last validators has kept its disks, so that the chain may halt.
    pub(super) fn has_lost_newest_quorum(&self) -> bool {
        self.witnessed.settled.as_ref().is_some_and(|settled| {
            let intact = settled
                .set
                .members()
                .iter()
                .filter(|member| !self.nodes[number_of(member)].has_forgotten());
            intact.count() < settled.set.quorum()
        })
    }
}
