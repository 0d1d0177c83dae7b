//! Faults of recoveries, and the checks when a node seals.

use axolotl_common::{Epoch, registry_api::Directive};
use axolotl_consensus::{
    Message,
    agent::{AgentEvent, DirectiveError},
    message::Payload,
};

use super::{Event, World};
use crate::sim::{
    disk::Disk,
    faults::Fault,
    invariants::Violation,
    ledger::{self, Chain, number_of},
    losses::{LossFault, Trap},
    net::Micros,
    node::Reply,
};

/// Time without any fault of a node or of the network after which others certainly see the node alive.
const PEACE: Micros = 6_000_000;

impl World {
    pub(super) fn count(&mut self, what: impl Into<String>) {
        *self.tally.entry(what.into()).or_default() += 1;
    }

    pub(super) fn handle_recovery(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Look(which) => self.look(which),
            Event::Poll(replica) => self.poll(replica),
            Event::Directive {
                from,
                node,
                boot,
                order,
            } if self.is_up(node, boot) => {
                let Some(order) = self.admitted(node, from, order) else {
                    return Ok(());
                };
                // A node stores the number of a directive before it acts.
                if self.fails_write(node)? {
                    return Ok(());
                }
                if let Directive::Successor { epoch } = order {
                    self.report_successor(from, node, epoch);
                    return Ok(());
                }
                if let Directive::Prune {
                    below,
                    full_copy_holders: copies,
                } = &order
                {
                    return self.prune_by_permit(node, *below, copies);
                }
                if order == Directive::KeepHistory {
                    self.keep_history(node);
                    return Ok(());
                }
                let (directive, reply) = (Box::new(order), from.ticket());
                self.notice(
                    node,
                    AgentEvent::Directive {
                        directive,
                        ticket: reply,
                    },
                )
            }
            Event::Answer {
                to,
                node,
                answer,
                refusal,
            } => self.hear(to, node, *answer, refusal),
            Event::Record { from, to, record } => {
                let (from, token) = (self.nodes[from].key.public(), Reply::NOBODY.ticket());
                let notice = AgentEvent::RecordGossiped {
                    from,
                    record,
                    ticket: token,
                };
                self.notice(to, notice)
            }
            Event::Work { node, boot, effect } if self.is_up(node, boot) => {
                self.work(node, *effect)
            }
            Event::Wake { node, boot } if self.is_up(node, boot) => self.wake(node),
            Event::BlockWanted { from, to, block } => {
                self.give_block(from, to, block);
                Ok(())
            }
            Event::BlockGiven { to, block, bytes } => self.block_given(to, block, bytes),
            Event::TaskLate { node, boot, task } if self.is_up(node, boot) => {
                let why = DirectiveError::TimedOut;
                self.notice(
                    node,
                    AgentEvent::TaskFailed {
                        task_id: task,
                        error: why,
                    },
                )
            }
            Event::Command { which, command } => self.command(which, *command),
            Event::Change { which, change } => {
                self.input(which, false, |core, at| {
                    core.runtime().instance_changed(at, *change)
                })?;
                Ok(())
            }
            Event::StateCopied { node, boot, state } if self.is_up(node, boot) => {
                self.state_copied(node, *state)
            }
            Event::Backfill { node, boot } if self.is_up(node, boot) => {
                self.backfill(node);
                Ok(())
            }
            Event::CheckHangs => {
                self.check_hangs();
                Ok(())
            }
            Event::Operator => self.operate(),
            _ => Ok(()),
        }
    }

    pub(super) fn loss_fault(&mut self, fault: LossFault) -> Result<(), Violation> {
        match fault {
            LossFault::Lose(nodes) => {
                let (n, gone) = (self.setup.n, self.lost.len() + nodes.len());
                self.count(format!("{} of {n} stay", n.saturating_sub(gone)));
                for node in nodes {
                    self.crash(node);
                    self.lost.insert(node);
                }
            }
            LossFault::LoseAsForecast(nodes) => {
                self.expect_forecast(&nodes);
                return self.loss_fault(LossFault::Lose(nodes));
            }
            LossFault::Return(node) => {
                self.lost.remove(&node);
                self.note_return(node);
                self.boot(node)?;
            }
            LossFault::Wipe(node) => self.wipe(node),
            LossFault::Script(script) => self.net.script = Some(script),
            LossFault::KillRegistry(slot) => {
                self.kill_registry(slot);
            }
            LossFault::StartRegistry { slot, store } => return self.start_registry(slot, store),
            LossFault::Replicas(fault) => self.replica_fault(fault),
            LossFault::Reconnect(slot) => return self.reconnect(slot),
            LossFault::CopyStore(to) => {
                self.stores[to] = self.stores[0].clone();
                self.stores[to].copied = true;
            }
            LossFault::CutRegistry(slot, nodes) => {
                self.net
                    .unheard
                    .extend(nodes.iter().map(|node| (slot, *node)));
            }
            LossFault::Deluded => self.deluded = true,
            LossFault::Planned => return self.plan_record(),
            LossFault::TakeOver(slot) => return self.take_over(slot),
            LossFault::AcceptLoss => return self.accept_loss(),
            LossFault::Politics(what) => return self.politics(what),
            LossFault::Theft(theft) => return self.steal(theft),
        }
        Ok(())
    }

    /// Handles a change of the network.
    pub(super) fn note_fault(&mut self, fault: &Fault) {
        match fault {
            Fault::Crash(_)
            | Fault::CrashAfter(..)
            | Fault::Restart(_)
            | Fault::Loss(_)
            | Fault::Fleet(_) => {}
            _ => self.net_changed = self.now,
        }
    }

    fn wipe(&mut self, node: usize) {
        self.crash(node);
        let volume = ledger::new_volume(node);
        let rule = self.nodes[node].disk.chain.rule;
        self.nodes[node].disk = Disk::new(Chain::new(self.origin, self.setup.n, rule), volume);
        self.count("volume wiped");
    }

    fn note_return(&mut self, node: usize) {
        let key = self.nodes[node].key.public();
        let mine = self.nodes[node].disk.chain.set.epoch();
        let newer = |n: &&super::Node| {
            let set = &n.disk.chain.set;
            set.epoch() > mine && !set.contains(&key) && n.disk.chain.newest.is_some()
        };
        if self.nodes.iter().any(|n| newer(&n)) {
            self.count("zombie after the record");
        } else if self.nodes.iter().any(|n| {
            let driver = n.running.as_ref().map(|running| running.validator.driver());
            driver.is_some_and(|driver| driver.sealed_epoch() >= Some(mine))
        }) {
            self.count("zombie between seal and record");
        }
    }

    /// Handles a write of a registry, before or after it is durable.
    pub(super) fn spring(&mut self, before: bool) -> Result<(), Violation> {
        let (now, write) = (self.now, self.writes);
        let due = |trap: &Trap| trap.write == write && trap.before == before;
        let (sprung, left) = std::mem::take(&mut self.traps).into_iter().partition(due);
        self.traps = left;
        let sprung: Vec<Trap> = sprung;
        for (delay, fault) in sprung.into_iter().flat_map(|trap| trap.faults) {
            let when = if before { "before" } else { "after" };
            match &fault {
                Fault::Loss(LossFault::KillRegistry(_)) => {
                    self.count(format!("registry dies {when} write {write}"));
                }
                Fault::Crash(_) | Fault::CrashAfter(..) => {
                    self.count(format!("second loss {when} write {write}"));
                }
                _ => {}
            }
            match delay {
                0 => self.fault(fault)?,
                _ => self.at(now + delay, Event::Fault(fault)),
            }
        }
        Ok(())
    }

    /// Checks a new seal: no quorum of unsealed members may be alive.
    pub(super) fn sealed(&mut self, node: usize, epoch: Epoch) -> Result<(), Violation> {
        if self.setup.loss.is_none() {
            return Err(Violation {
                invariant: "sealed",
                what: format!("node {node} sealed {epoch}, which nobody asked for"),
            });
        }
        self.log(format_args!("{node} has sealed epoch {epoch}"));
        self.count("seal");
        if self.machine.vanished.contains_key(&node) {
            self.broken(
                "vanished",
                format!("node {node} seals without a data directory"),
            )?;
        }
        self.invariants.sealed(node, epoch)?;
        let now = self.now;
        let set = &self.nodes[node].disk.chain.set;
        let peaceful = |at: Micros| now.saturating_sub(at) >= PEACE;
        let lives = |other: usize| {
            let Some(running) = &self.nodes[other].running else {
                return false;
            };
            let unsealed =
                running.validator.driver().sealed_epoch() < Some(set.epoch()) || other == node;
            let joined = other == node || self.net.joins(node, other);
            unsealed && joined && peaceful(running.since) && !self.nodes[other].is_unfit()
        };
        let members = set.members().iter().map(number_of);
        let alive = members.filter(|member| lives(*member)).count();
        if alive >= set.quorum() && peaceful(self.net_changed) {
            return Err(Violation {
                invariant: "healthy",
                what: format!(
                    "node {node} seals epoch {epoch} while {alive} unsealed members live"
                ),
            });
        }
        Ok(())
    }

    /// Handles a node whose log lacks a seal.
    pub(super) fn seal_lost(&mut self, node: usize, epoch: Epoch) -> Result<(), Violation> {
        self.log(format_args!("{node} lost its seal of epoch {epoch}"));
        self.unfit.insert(node);
        self.count("lost seal found out");
        if self.nodes[node].has_forgotten() {
            return Ok(());
        }
        let what = format!("node {node} lost nothing, and is shown a seal of {epoch}");
        self.broken("fitness", what)
    }

    /// Checks that nobody votes with another volume than the record names.
    pub(super) fn check_wiped(&self, node: usize, message: &Message) -> Result<(), Violation> {
        let vote = matches!(message.payload, Payload::Vote(_) | Payload::Proposal { .. });
        let set = self.nodes[node].disk.chain.sets.get(&message.epoch());
        let member = set.and_then(|set| set.member(&self.nodes[node].key.public()));
        let other = member.is_some_and(|member| member.volume_id != self.nodes[node].disk.volume);
        if vote && other {
            self.broken("wiped", format!("node {node} votes with another volume"))?;
        }
        Ok(())
    }
}
