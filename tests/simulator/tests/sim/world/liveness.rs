//! Hung nodes, bad releases, and an operator who does only what the status advises.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{Height, NodeId, registry_api::Notice};
use axolotl_consensus::HangDetector;

use super::{Event, World, fleet::number};
use crate::sim::{
    invariants::Violation,
    liveness::{LastingFault, MUTE, MUTE_AND_UNAWARE},
    machine::power_is_lost,
    net::Micros,
    node::Reply,
};

/// Time without a block after which the status must say so; a registry may have restarted meanwhile.
const REPORTED_WITHIN: Micros = 45_000_000;
/// Time for which the operator lets the registry work, before each action.
const SELF_HEALING: Micros = 60_000_000;
/// Messages that the inbox of a hung node holds.
const INBOX: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Lasting {
    pub(super) is_on: bool,
    hangs: BTreeMap<usize, Hang>,
    releases: BTreeMap<usize, Option<String>>,
    crashing: BTreeSet<Option<String>>,
    /// The highest block, and when the operator first saw it.
    head: (Height, Micros),
    acted: Micros,
}

#[derive(Debug, Default)]
struct Hang {
    is_of_disk: bool,
    is_killed: bool,
    queued: Vec<Event>,
}

impl Lasting {
    pub(super) fn is_hung(&self, node: usize) -> bool {
        self.hangs.contains_key(&node)
    }

    /// Returns whether a process exits when it is killed. One that waits for its disk does so later.
    pub(super) fn kill(&mut self, node: usize) -> bool {
        match self.hangs.get_mut(&node).filter(|hang| hang.is_of_disk) {
            Some(hang) => hang.is_killed = true,
            None => drop(self.hangs.remove(&node)),
        }
        !self.is_hung(node)
    }

    /// Returns an event, unless it has to wait for a hung node.
    pub(super) fn admit(&mut self, event: Event) -> Option<Event> {
        let (node, is_message) = match &event {
            Event::Receive { to, .. }
            | Event::Deliver { to, .. }
            | Event::Heartbeat { to, .. }
            | Event::Record { to, .. }
            | Event::VotesAnswered { to, .. }
            | Event::BlockGiven { to, .. } => (to, true),
            Event::Timer { node, .. }
            | Event::Executed { node, .. }
            | Event::Written { node, .. }
            | Event::SyncAnswered { node, .. }
            | Event::Status { node, .. }
            | Event::Directive { node, .. }
            | Event::Work { node, .. }
            | Event::Wake { node, .. }
            | Event::TaskLate { node, .. } => (node, false),
            _ => return Some(event),
        };
        let Some(hang) = self.hangs.get_mut(node) else {
            return Some(event);
        };
        if !is_message || hang.queued.len() < INBOX {
            hang.queued.push(event);
        }
        None
    }
}

impl World {
    pub(super) fn lasting_fault(&mut self, fault: LastingFault) -> Result<(), Violation> {
        let hosted = Vec::from_iter(self.machine.hosted.keys().copied());
        let at = |place: usize| hosted[place % hosted.len()];
        let release_of = |world: &Self, node| world.lasting.releases.get(&node).cloned().flatten();
        match fault {
            LastingFault::Begin => {
                self.lasting.is_on = true;
                self.check_hangs();
            }
            LastingFault::HangDisk(place) => {
                if self.nodes[at(place)].running.is_some() {
                    self.lasting.hangs.entry(at(place)).or_insert(Hang {
                        is_of_disk: true,
                        ..Hang::default()
                    });
                }
            }
            LastingFault::WakeDisk(place) => drop(self.wake_disk(at(place))),
            LastingFault::Upgrade(release) => self.upgrade(release)?,
            LastingFault::ReleaseFails(place) => {
                let release = release_of(self, at(place));
                for node in hosted {
                    if release_of(self, node) == release {
                        self.end(node, power_is_lost());
                    }
                }
                self.lasting.crashing.insert(release);
            }
        }
        Ok(())
    }

    /// Lets the release of a new process misbehave.
    pub(super) fn run_release(&mut self, node: usize, release: Option<String>) {
        if self.lasting.crashing.contains(&release) {
            self.end(node, power_is_lost());
        } else if matches!(release.as_deref(), Some(MUTE | MUTE_AND_UNAWARE)) {
            self.lasting.hangs.insert(node, Hang::default());
        }
        self.lasting.releases.insert(node, release);
    }

    pub(super) fn check_hangs(&mut self) {
        self.after(
            HangDetector::INTERVAL.as_micros().try_into().unwrap(),
            Event::CheckHangs,
        );
        for node in &mut self.nodes {
            let release = self
                .lasting
                .releases
                .get(&node.number)
                .and_then(Option::as_deref);
            if let Some(running) = node
                .running
                .as_mut()
                .filter(|_| release != Some(MUTE_AND_UNAWARE))
            {
                running.hang.check(!self.lasting.is_hung(node.number));
            }
        }
    }

    /// Returns whether the node's disk was hung.
    fn wake_disk(&mut self, node: usize) -> bool {
        let Some((_, hang)) = self
            .lasting
            .hangs
            .extract_if(node..=node, |_, hang| hang.is_of_disk)
            .next()
        else {
            return false;
        };
        self.count("disk woke");
        self.net_changed = self.now;
        if hang.is_killed {
            self.end(node, power_is_lost());
        } else {
            hang.queued
                .into_iter()
                .for_each(|event| self.after(0, event));
        }
        true
    }

    /// Whether blocks still come, long after the last fault or action.
    pub(super) fn is_live(&self) -> bool {
        self.healed && self.lasting.head.1 > self.healed_at.max(self.lasting.acted) + SELF_HEALING
    }

    pub(super) fn attend(&mut self) -> Result<(), Violation> {
        let head = self
            .nodes
            .iter()
            .map(|node| node.disk.chain.height())
            .max()
            .unwrap();
        if head > self.lasting.head.0.max(self.origin.height()) {
            self.lasting.head = (head, self.now);
            // Validators that were replaced while they hung must fork nothing.
            for node in 0..self.nodes.len() {
                if !self
                    .latest_validators()
                    .contains(&self.nodes[node].key.public())
                {
                    self.wake_disk(node);
                }
            }
        }
        let (since, Some(which)) = (self.lasting.head.1, self.first_registry()) else {
            return Ok(());
        };
        if self.now < since + REPORTED_WITHIN {
            return Ok(());
        }
        let status = self.input(which, false, |core, at| {
            core.monitoring().status(at, Vec::new(), Vec::new())
        })?;
        match status.and_then(|status| status.healing_readiness.chain_halt?.advice) {
            None => self.broken("reported", format!("no halt is reported at block {head}")),
            Some(advice) if self.now >= since.max(self.lasting.acted) + SELF_HEALING => {
                self.follow(which, &advice)
            }
            Some(_) => Ok(()),
        }
    }

    fn follow(&mut self, which: Reply, advice: &Notice) -> Result<(), Violation> {
        self.log(format_args!("the operator reads: {advice}"));
        self.count(format!("advice: {}", advice.code));
        (self.lasting.acted, self.net_changed) = (self.now, self.now);
        let named = advice
            .field("nodes")
            .and_then(|nodes| nodes.as_array())
            .into_iter()
            .flatten();
        let nodes: Vec<NodeId> = named
            .map(|node| node.as_str().unwrap().parse().unwrap())
            .collect();
        let fixed = format!("fixed-{}", self.now);
        match advice.code.as_str() {
            "start_nodes" => {
                for node in &nodes {
                    self.input(which, false, |core, at| core.admin().start_node(at, node))?;
                }
            }
            "restart_nodes" => {
                for node in nodes.iter().map(number) {
                    self.machine.frozen.remove(&node);
                    self.net
                        .cut
                        .retain(|(from, to)| ![*from, *to].contains(&node));
                    self.net.unheard.remove(&(0, node));
                    self.wake_disk(node);
                    self.end(node, power_is_lost());
                }
            }
            "check_disks" => {
                if nodes
                    .iter()
                    .filter(|node| self.wake_disk(number(node)))
                    .count()
                    == 0
                {
                    self.upgrade(&fixed)?;
                }
            }
            "change_release" => self.upgrade(&fixed)?,
            "check_network" => self.net.cut.clear(),
            "await_nodes" => {}
            _ => self.broken(
                "advice",
                format!("every disk is intact, but the status says: {advice}"),
            )?,
        }
        self.cut_frozen();
        self.check_rollback(which)
    }

    /// Checks that a failed turn is rolled back without anybody's help.
    fn check_rollback(&mut self, which: Reply) -> Result<(), Violation> {
        let plan = self
            .input(which, false, |core, at| core.reconciler().plan(at))?
            .unwrap_or_default();
        let upgrade = self
            .process(which)
            .and_then(|process| process.core.cluster().upgrades.last().cloned());
        let failed = upgrade
            .and_then(|upgrade| {
                upgrade
                    .failed_node_and_setback
                    .and(upgrade.node_being_upgraded)
            })
            .filter(|node| self.lasting.is_hung(number(node)));
        match failed.zip(
            plan.status_notices()
                .iter()
                .find(|step| step.code.starts_with("upgrade_needs")),
        ) {
            Some((node, step)) => {
                self.broken("rollback", format!("{node} has failed, and waits: {step}"))
            }
            None => Ok(()),
        }
    }
}
