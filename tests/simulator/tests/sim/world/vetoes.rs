//! Heartbeats between validators, connections that close, a thief who asks for seals, and the invariants of an idle chain.

use axolotl_common::{
    recovery::{Ballot, RegistryStart, StartId, min_survivors},
    registry_api::{Directive, UpgradePhase},
};
use axolotl_consensus::{MessageAdmission, SignedHeartbeat, agent::AgentEvent};
use axolotl_registry_core::stored::StoreWrite;

use super::{Event, World};
use crate::sim::{invariants::Violation, ledger::number_of, net::Micros};

/// Interval at which a hostile peer repeats the last heartbeats of a validator that is down.
const REPLAY_INTERVAL: Micros = 5_000_000;
/// The registry's probe, less the time in which it notices an exit.
const PROBE: Micros = 4_000_000;

impl World {
    /// Gives the registries' genesis the timing of this run. Its hash stays, since all runs share one chain.
    pub(super) fn store_timing(&mut self) {
        let timing = serde_json::to_value(&self.setup.plan.pacing.timing).unwrap();
        for store in &mut self.stores {
            let genesis = store.stored.genesis.as_mut().unwrap();
            genesis.document["axolotl"]["timing"] = timing.clone();
        }
    }

    /// Sends or relays a heartbeat. It is lost wherever votes are.
    pub(super) fn send_heartbeat(&mut self, from: usize, signed: &SignedHeartbeat) {
        if self.net.voiceless.contains_key(&from) {
            return;
        }
        for to in (0..self.nodes.len()).filter(|to| *to != from) {
            self.send_own(from, to, |_, to| Event::Heartbeat {
                to,
                signed: Box::new(signed.clone()),
                is_replay: false,
            });
        }
    }

    pub(super) fn receive_heartbeat(
        &mut self,
        node: usize,
        signed: Box<SignedHeartbeat>,
        is_replay: bool,
    ) -> Result<(), Violation> {
        let now = self.clock(node);
        let Some(running) = self.nodes[node].running.as_mut() else {
            return Ok(());
        };
        let admission = running.validator.receive_heartbeat(now, (*signed).clone());
        let is_due = running.validator.wakes_at() <= now;
        if admission == MessageAdmission::Accept && self.net.relays {
            self.send_heartbeat(node, &signed);
        }
        let mut down = self.nodes.iter().filter(|node| node.running.is_none());
        let is_down = down.any(|node| node.key.public() == signed.heartbeat.validator);
        if self.setup.plan.pacing.replays && (!is_replay || is_down) {
            let replay = Event::Heartbeat {
                to: node,
                signed,
                is_replay: true,
            };
            self.after(REPLAY_INTERVAL, replay);
        }
        match is_due {
            true => self.notice(node, AgentEvent::Wake),
            false => Ok(()),
        }
    }

    /// Lets a node see a peer close their connection, if they have one.
    fn close(&mut self, node: usize, peer: usize) {
        if let Some(running) = self.nodes[node].running.as_mut()
            && self.net.joins(node, peer)
        {
            running.closed.insert(peer, self.now);
        }
    }

    /// Closes the connections of a process that has ended.
    pub(super) fn close_connections(&mut self, ended: usize) {
        for node in 0..self.nodes.len() {
            self.close(node, ended);
        }
    }

    pub(super) fn reset(&mut self, left: &[usize], right: &[usize]) {
        for a in left {
            for b in right {
                self.close(*a, *b);
                self.close(*b, *a);
            }
        }
        self.net.cut_groups(left, right);
    }

    /// Connects a node to the peers that it can reach again.
    pub(super) fn redial(&mut self, node: usize) {
        let running = self.nodes[node].running.iter();
        let closed = running.flat_map(|running| running.closed.keys().copied());
        let is_back =
            |peer: &usize| self.nodes[*peer].running.is_some() && self.net.joins(node, *peer);
        let back: Vec<usize> = closed.filter(is_back).collect();
        if let Some(running) = self.nodes[node].running.as_mut() {
            running.closed.retain(|peer, _| !back.contains(peer));
        }
    }

    /// Takes the registry's place, and tells every node to seal.
    pub(super) fn steal_seals(&mut self) {
        let start = RegistryStart {
            start_number: 1,
            id: StartId([7; 16]),
        };
        for node in 0..self.nodes.len() {
            let meet = Directive::Meet {
                registry_start_history: vec![start],
                take_over: true,
            };
            let seal = Directive::Seal {
                ballot: Ballot {
                    opening_registry_run: start,
                    attempt_number: 1,
                },
                epoch: self.nodes[node].disk.chain.set.epoch(),
                is_data_loss_accepted: false,
            };
            self.direct(node, 1, meet);
            self.direct(node, 2, seal);
        }
    }

    /// Checks that a recovery begins without a probe only for validators that nothing will restart.
    pub(super) fn check_probe(&self, write: &StoreWrite) -> Result<(), Violation> {
        let opens = matches!(write, StoreWrite::BallotState(ledger) if ledger.current_attempt.is_some())
            && self.stores[0].stored.ballot_state.current_attempt.is_none();
        if !opens || !self.setup.fleet.is_some_and(|fleet| fleet.is_watched) {
            return Ok(());
        }
        let sets = self.nodes.iter().map(|node| &node.disk.chain.set);
        let set = sets.max_by_key(|set| set.epoch()).unwrap();
        let is_lost = |node: &usize| {
            let hosted = self.machine.hosted.get(node);
            hosted.is_none_or(|hosted| hosted.stopped_by_hand)
                || self
                    .down_since
                    .get(node)
                    .is_none_or(|at| self.now - at >= PROBE)
        };
        let members = set.members().iter().map(number_of);
        let restarting = members.filter(|node| !is_lost(node)).count();
        match restarting >= min_survivors(set) {
            true => self.broken(
                "probe",
                format!("a recovery begins while {restarting} validators restart"),
            ),
            false => Ok(()),
        }
    }

    /// Checks, when an idle chain gets work again, that nothing has been waiting for its blocks.
    pub(super) fn check_idle(&mut self) -> Result<(), Violation> {
        if !self.setup.plan.pacing.is_idle {
            return Ok(());
        }
        let chain = &self.nodes[0].disk.chain;
        if let Some(next) = chain
            .forks
            .next_activation
            .filter(|next| next.height > chain.height().next())
        {
            self.broken(
                "idle",
                format!("a fork still waits for height {}", next.height),
            )?;
        }
        if let Some(process) = &self.registries[0] {
            let state = process.core.state();
            let upgrade = process
                .core
                .cluster()
                .upgrades
                .last()
                .map(|upgrade| upgrade.phase);
            if upgrade.is_some_and(|phase| phase != UpgradePhase::Completed) {
                self.broken("idle", format!("the upgrade is {upgrade:?}"))?;
            }
            if !state.validator_conduct.silences().is_empty() && self.net.voiceless.is_empty() {
                self.broken(
                    "idle",
                    "a validator that can vote counts as not voting".into(),
                )?;
            }
        }
        let blocks = chain.count_up_to(chain.height());
        self.tally.insert("idle blocks".into(), blocks);
        Ok(())
    }
}
