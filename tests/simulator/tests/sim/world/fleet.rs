//! The registry's reconciler and its runtime: actions of a plan are performed one after the other, and changes of
//! instances are reported, sooner or later or never.

use std::collections::BTreeMap;

use axolotl_common::{
    NodeId, QuorumRule, ValidatorSet,
    recovery::min_survivors,
    registry_api::{Notice, RuntimeInfo},
};
use axolotl_registry_core::{
    features::upgrades::types::Upgrade,
    instance::{
        Instance, InstanceExit, InstanceOrigin, ListedInstance, RuntimeCapabilities, RuntimeChange,
        RuntimeCommand, SpawnSpec, StoredManagedNode,
    },
    plan::PlanAction,
    reason::DeliberateStop,
    types::node::DepartureKind,
};
use rand::RngExt;

use super::{Event, World};
use crate::sim::{
    faults::Fault,
    invariants::Violation,
    ledger::{self, Chain, number_of},
    losses::LossFault,
    machine::{BROKEN, FleetFault, Hosted, power_is_lost},
    net::Micros,
    node::{Node, Reply},
};

/// Interval at which the runtime lists all instances.
const TICK: Micros = 1_000_000;
/// Longest time that the runtime takes for a call.
const CALL: Micros = 1_500_000;
/// One change out of this many is never reported, while changes are reported late.
const FORGOTTEN: u32 = 6;
/// Time within which a registry must know of a node that was started by hand, if changes are reported at once.
const KNOWN: Micros = 6_000_000;

pub(super) fn label(node: usize) -> NodeId {
    NodeId::numbered(node as u64 + 1)
}

pub(super) fn number(label: &NodeId) -> usize {
    usize::try_from(label.number().unwrap()).unwrap() - 1
}

/// Returns the error of the runtime while its machine is away.
fn no_answer() -> Notice {
    Notice::new("no_answer", "the runtime does not answer")
}

impl World {
    /// Creates the nodes of the genesis on the machine.
    pub(super) fn host_genesis(&mut self) {
        if let Some(fleet) = self.setup.fleet {
            // Liars may be replaced.
            self.machine.reasons = self.setup.plan.actors.len() + fleet.spares;
            self.spread_genesis(fleet.zones);
            for node in 0..self.setup.n {
                let hosted = Hosted::new(fleet.origin, 1);
                self.machine.hosted.insert(node, hosted);
                self.machine.made.insert(node);
                if fleet.origin == InstanceOrigin::Registry {
                    let record = StoredManagedNode {
                        is_first_genesis_validator: node == 0,
                        spawn_attempts: 1,
                        ..StoredManagedNode::new(node as u64 + 1, fleet.origin)
                    };
                    let managed = &mut self.stores[0].stored.managed_nodes;
                    managed.insert(record.label.clone(), record);
                }
            }
        }
    }

    fn instance(&self, node: usize) -> Option<Instance> {
        let hosted = self.machine.hosted.get(&node)?;
        let boot = self.nodes[node].boot;
        Some(Instance {
            node: label(node),
            spawn_attempt: hosted.generation,
            runtime_info: RuntimeInfo::Process { pid: 1 },
            runtime_handle: boot.to_string(),
            public_rpc_url: None,
            machine: self.machine_of(node),
        })
    }

    fn found(&self, node: usize) -> Option<ListedInstance> {
        let hosted = self.machine.hosted.get(&node)?;
        let runs = self.seems_up(node);
        Some(ListedInstance {
            instance: self.instance(node)?,
            created_by: hosted.origin,
            exit: (!runs).then(|| hosted.exit.clone()),
        })
    }

    // The reconciler, as in `registry/src/reconciler.rs`.

    /// Starts a pass, unless the last one is still running.
    pub(super) fn reconcile(&mut self, which: Reply) -> Result<(), Violation> {
        self.follow_maintenance(which)?;
        self.report_changes(which);
        let Some(process) = self.process(which).filter(|process| !process.is_busy) else {
            return Ok(());
        };
        let looked = process.looked;
        // A registry knows its runtime's capabilities even if that has never answered.
        if looked.is_none() {
            let runtime = RuntimeCapabilities {
                starts_nodes: true,
                creates_genesis_nodes: self.machine.is_unattended,
            };
            self.input(which, false, |core, at| {
                core.runtime().set_capabilities(at, runtime)
            })?;
        }
        let is_away = self.is_away(which.slot);
        let fault = is_away.then(no_answer);
        self.input(which, false, |core, at| core.runtime().set_fault(at, fault))?;
        if is_away {
            if let Some(process) = self.process(which) {
                process.looked = None;
            }
            return Ok(());
        }
        if looked.is_none_or(|at| self.now - at >= TICK) {
            self.look_at_instances(which, looked.is_none())?;
        }
        let plan = self.input(which, false, |core, at| core.reconciler().plan(at))?;
        if let Some(plan) = &plan {
            self.check_spares(which, plan)?;
        }
        if let (Some(plan), Some(process)) = (plan, self.process(which)) {
            process.actions = plan.actions.into();
        }
        self.act(which)
    }

    fn look_at_instances(&mut self, which: Reply, missed: bool) -> Result<(), Violation> {
        let nodes = self.machine.hosted.keys();
        let found: Vec<ListedInstance> = nodes.filter_map(|node| self.found(*node)).collect();
        let data = self.chain_data();
        let doubles = self.input(which, false, |core, at| {
            core.runtime().set_nodes_with_data(data);
            core.runtime().observe_instances(at, found, missed)
        })?;
        self.check_runtime(which)?;
        for double in doubles.map(Result::unwrap).unwrap_or_default() {
            if self.may_call(which) {
                self.stop_instance(&double);
                self.check_double(&double)?;
            }
        }
        let now = self.now;
        if let Some(process) = self.process(which) {
            process.looked = Some(now);
        }
        Ok(())
    }

    /// Starts the actions of the plan, until the runtime is busy.
    fn act(&mut self, which: Reply) -> Result<(), Violation> {
        while let Some(process) = self.process(which)
            && let Some(action) = process.actions.pop_front()
        {
            self.log(format_args!("registry {}: {action:?}", which.slot));
            self.check_action(&action)?;
            if let PlanAction::Spawn { .. } = action {
                self.check_runtime(which)?;
            }
            let command = self.input(which, false, |core, at| {
                core.reconciler().start_action(at, action)
            })?;
            if let Some(Some(command)) = &command {
                if !self.may_call(which) {
                    break;
                }
                self.check_call(which, command)?;
            }
            if let Some(Some(RuntimeCommand::Stop(instance))) = &command {
                self.check_restart(which, instance)?;
            }
            let (Some(Some(command)), Some(process)) = (command, self.process(which)) else {
                continue;
            };
            process.is_busy = true;
            if self.is_held_back(which, &command)? {
                break;
            }
            let takes = self.rng.random_range(1_000..CALL);
            let command = Box::new(command);
            self.after(takes, Event::Command { which, command });
            break;
        }
        Ok(())
    }

    /// Performs or fails an action of the runtime; the registry may be dead by now.
    pub(super) fn command(
        &mut self,
        which: Reply,
        command: RuntimeCommand,
    ) -> Result<(), Violation> {
        self.digest.add(self.now, which.slot, &command);

        let waits = self.process(which).is_some();
        let arrived = waits || self.rng.random_bool(0.5);
        let is_done = arrived && self.takes(which.slot, &command);
        // To the next registry, a stop that outlives a shutdown looks like a person's.
        if self.machine.is_unattended
            && !waits
            && is_done
            && matches!(command, RuntimeCommand::Stop(_))
        {
            self.machine.reasons += 1;
        }
        match (command, is_done) {
            (RuntimeCommand::Spawn(spec), true) => {
                let instance = self.spawn(&spec)?;
                self.input(which, false, |core, at| {
                    core.runtime().spawned(at, instance)
                })?;
            }
            (RuntimeCommand::Spawn(SpawnSpec { node, .. }), false) => {
                self.input(which, false, |core, at| {
                    core.runtime().spawn_failed(at, &node, no_answer())
                })?;
            }
            (RuntimeCommand::Stop(instance), true) => self.stop_instance(&instance),
            (RuntimeCommand::Remove { node, .. }, true) if !self.lasting.kill(number(&node)) => {}
            (
                RuntimeCommand::Remove {
                    node,
                    instance_to_stop: running,
                },
                true,
            ) => {
                if let Some(instance) = running {
                    self.stop_instance(&instance);
                }
                self.remove(&node)?;
                self.input(which, false, |core, at| {
                    core.runtime().removed(at, &node, true)
                })?;
            }
            (RuntimeCommand::DestroyKey(node), true) => {
                self.count("key destroyed");
                self.machine.keyless.insert(number(&node));
                self.input(which, false, |core, at| {
                    core.runtime().key_destroyed(at, &node)
                })?;
            }
            (RuntimeCommand::Erase(node), true) => {
                self.erase(&node);
                self.machine.retained.remove(&number(&node));
                self.input(which, false, |core, at| core.runtime().erased(at, &node))?;
            }
            (RuntimeCommand::DestroyKey(node) | RuntimeCommand::Erase(node), false) => {
                self.input(which, false, |core, at| {
                    core.runtime().disposal_failed(at, &node)
                })?;
            }
            (RuntimeCommand::Stop(_) | RuntimeCommand::Remove { .. }, false) => {}
        }
        if let Some(process) = self.process(which) {
            process.is_busy = false;
        }
        self.act(which)
    }

    // The runtime.

    fn spawn(&mut self, spec: &SpawnSpec) -> Result<Instance, Violation> {
        let node = number(&spec.node);
        self.note_observer(spec);
        if self.stores[0].copied && self.machine.retained.remove(&node) {
            self.machine.removed.remove(&node);
        }
        if !self.machine.hosted.contains_key(&node) {
            if !self.machine.made.contains(&node) || self.machine.removed.contains(&node) {
                self.make(node)?;
                self.put_into_zone(node, spec);
            }
            let hosted = Hosted::new(InstanceOrigin::Registry, spec.spawn_attempt);
            self.machine.hosted.insert(node, hosted);
        }
        if let Some(hosted) = self.machine.hosted.get_mut(&node)
            && self.nodes[node].running.is_none()
        {
            hosted.generation = spec.spawn_attempt;
            hosted.exit = power_is_lost();
            hosted.stopped_by_hand = false;
            self.boot(node)?;
            self.run_release(node, spec.program_path_or_image.clone());
            if self.machine.keyless.contains(&node) {
                self.end(node, power_is_lost());
            }
            if spec.program_path_or_image.as_deref() == Some(BROKEN) {
                self.count("broken release started");
                self.machine.reasons += 1;
                self.end(node, power_is_lost());
            }
        }
        Ok(self.instance(node).expect("it was made above"))
    }

    /// Adds a node that did not exist before.
    fn make(&mut self, node: usize) -> Result<(), Violation> {
        let fleet = self.setup.fleet.expect("there is a runtime");
        self.machine.added += 1;
        self.count("node added");
        let (added, reasons) = (self.machine.added, self.machine.reasons);
        if added > reasons {
            let what = format!("{added} nodes were added for {reasons} reasons");
            self.broken("replacements", what)?;
        }
        if self.machine.removed.contains(&node) {
            let what = format!("{} is made again", label(node));
            self.broken("numbers", what)?;
        }
        let running = self.running_instances();
        if running > fleet.max_nodes + fleet.spares && !self.machine.observers.contains(&node) {
            let what = format!(
                "one more than {running} nodes, MAX_NODES is {} and SPARE_NODES {}",
                fleet.max_nodes, fleet.spares
            );
            self.broken("room", what)?;
        }
        while self.nodes.len() <= node {
            let chain = Chain::new(self.origin, self.setup.n, QuorumRule::Byzantine);
            self.nodes
                .push(Node::new(self.nodes.len(), chain, None, 1.0));
        }
        self.machine.made.insert(node);
        Ok(())
    }

    /// Counts running instances, except for observers and those that a person started a moment ago.
    fn running_instances(&self) -> usize {
        let by_hand = |hosted: &Hosted| {
            let at = hosted.started_by_hand;
            at.is_some_and(|at| self.now - at < KNOWN + self.machine.late)
        };
        let observers = &self.machine.observers;
        let hosted = self.machine.hosted.iter();
        let runs = hosted
            .filter(|(node, _)| !observers.contains(node))
            .filter(|(node, hosted)| self.nodes[**node].running.is_some() && !by_hand(hosted));
        runs.count()
    }

    fn stop_instance(&mut self, instance: &Instance) {
        let node = number(&instance.node);
        if self.instance(node).as_ref() == Some(instance) {
            self.end(node, InstanceExit::Clean);
        }
    }

    pub(super) fn end(&mut self, node: usize, exit: InstanceExit) {
        if let Some(hosted) = self.machine.hosted.get_mut(&node)
            && self.nodes[node].running.is_some()
            && self.lasting.kill(node)
        {
            hosted.exit = exit;
            self.crash(node);
        }
    }

    fn remove(&mut self, label: &NodeId) -> Result<(), Violation> {
        let node = number(label);
        let hosted = self.machine.hosted.get(&node);
        if hosted.is_some_and(|hosted| hosted.origin == InstanceOrigin::External) {
            let what = format!("the registry removes {label}, which it did not make");
            self.broken("origin", what)?;
        }
        self.count("node removed");
        self.crash(node);
        if self.machine.hosted.remove(&node).is_some() {
            self.machine.retained.insert(node);
        }
        self.machine.removed.insert(node);
        Ok(())
    }

    /// Returns whether the chain can go on without this node for good. A registry that was started again meanwhile,
    /// and that no quorum has met, recovers nothing by itself.
    fn can_spare(&self, node: usize) -> bool {
        let newest = self
            .nodes
            .iter()
            .max_by_key(|node| node.disk.chain.set.epoch());
        let Some(set) = newest.map(|node| &node.disk.chain.set) else {
            return false;
        };
        let stays = |m: &usize| *m != node && self.machine.hosted.contains_key(m);
        let loss = self.setup.loss.as_ref();
        let events = || self.setup.plan.events.iter().map(|(_, fault)| fault);
        let may_die = loss.is_some_and(|loss| !loss.traps.is_empty())
            || events().any(|f| matches!(f, Fault::Loss(LossFault::KillRegistry(_))));
        // The set may shrink to one that tolerates no loss before anybody knows of this one.
        let shrinks = |fault: &Fault| {
            matches!(
                fault,
                Fault::Fleet(FleetFault::Scale(_) | FleetFault::Leave { .. })
            )
        };
        if may_die && events().any(shrinks) {
            return false;
        }
        let bears = |set: &ValidatorSet| {
            let left = set.members().iter().map(number_of).filter(stays).count();
            left >= match may_die {
                true => set.quorum(),
                false => min_survivors(set),
            }
        };
        // A record in flight may take force at any moment.
        let stored = &self.stores[0].stored;
        let pending = stored
            .epoch_state
            .pending_epoch
            .and_then(|epoch| stored.epoch_records.get(&epoch));
        let pending = pending
            .map(|signed| ValidatorSet::new(&ledger::chain_ref(), &signed.record, set.rule()));
        bears(set) && pending.is_none_or(|set| bears(&set))
    }

    /// Reports to the registry what changed since the last report.
    fn report_changes(&mut self, which: Reply) {
        let state = |node: &usize| (self.nodes[*node].boot, self.seems_up(*node));
        let nodes = self.machine.hosted.keys();
        let now: BTreeMap<usize, (u64, bool)> = nodes.map(|node| (*node, state(node))).collect();
        let Some(process) = self.process(which) else {
            return;
        };
        let before = std::mem::replace(&mut process.reported, now.clone());
        let mut changes = Vec::new();
        for (node, (boot, _)) in before.iter().filter(|(node, _)| !now.contains_key(node)) {
            changes.push(RuntimeChange::Removed {
                node: label(*node),
                runtime_handle: boot.to_string(),
            });
        }
        for (node, state) in now
            .iter()
            .filter(|(node, state)| before.get(node) != Some(state))
        {
            let Some(found) = self.found(*node) else {
                continue;
            };
            changes.push(match found.exit.clone() {
                None => RuntimeChange::Started(found),
                Some(exit) => RuntimeChange::Ended {
                    node: label(*node),
                    runtime_handle: state.0.to_string(),
                    exit,
                },
            });
        }
        let late = self.machine.late;
        for change in changes {
            if late > 0 && self.rng.random_ratio(1, FORGOTTEN) {
                self.count("change never reported");
                continue;
            }
            let after = self.rng.random_range(0..=late);
            let change = Box::new(change);
            self.after(after, Event::Change { which, change });
        }
    }

    // What happens.

    pub(super) fn fleet_fault(&mut self, fault: FleetFault) -> Result<(), Violation> {
        let hosted: Vec<usize> = self.machine.hosted.keys().copied().collect();
        if hosted.is_empty() {
            return Ok(());
        }
        let at = |place: usize| hosted[place % hosted.len()];
        let runs = |world: &Self, node: usize| world.nodes[node].running.is_some();
        match fault {
            FleetFault::Exit(place) if runs(self, at(place)) => {
                self.machine.reasons += 1;
                self.end(at(place), power_is_lost());
            }
            FleetFault::Stop(place) if runs(self, at(place)) => {
                self.machine.reasons += 1;
                self.end(at(place), InstanceExit::Clean);
                if let Some(hosted) = self.machine.hosted.get_mut(&at(place)) {
                    hosted.stopped_by_hand = true;
                }
            }
            FleetFault::Start(place) => self.start_by_hand(at(place))?,
            FleetFault::Remove(place) if self.can_spare(at(place)) => {
                self.machine.reasons += 1;
                self.crash(at(place));
                self.machine.hosted.remove(&at(place));
                self.count("instance removed by hand");
            }
            FleetFault::Freeze(place) if !self.machine.frozen.contains_key(&at(place)) => {
                self.machine.reasons += 1;
                self.machine.frozen.insert(at(place), self.now);
                self.net_changed = self.now;
                self.cut_frozen();
            }
            FleetFault::Thaw(place) if self.machine.frozen.contains_key(&at(place)) => {
                self.machine.frozen.remove(&at(place));
                self.net.cut.clear();
                self.net.unheard.clear();
                self.net_changed = self.now;
                self.cut_frozen();
            }
            FleetFault::LoseZone(zone) => self.lose_zone(zone),
            FleetFault::ReturnZone => self.return_zone()?,
            FleetFault::BeginMaintenance(zone) => self.begin_maintenance(zone)?,
            FleetFault::EndMaintenance { after_recovery } => {
                self.end_maintenance(after_recovery)?;
            }
            FleetFault::Runtime { answers } => self.machine.is_away = !answers,
            FleetFault::Late(late) => self.machine.late = late,
            FleetFault::Scale(target) => self.scale(target)?,
            FleetFault::Budgets => self.machine.has_budgets = true,
            FleetFault::Prune { full } => self.prune_to_limits(full),
            FleetFault::Reads(reads) => self.machine.reads = reads,
            FleetFault::Upgrade { is_broken } => {
                self.upgrade(if is_broken { BROKEN } else { "newer" })?;
            }
            FleetFault::Leave { place, delete } => {
                let how = match delete {
                    true => DepartureKind::Delete,
                    false => DepartureKind::Drain,
                };
                let node = label(at(place));
                if let Some(which) = self.first_registry() {
                    self.machine.reasons += 1;
                    self.machine.is_floor_raised |=
                        delete && self.machine.full_node == Some(at(place));
                    let left =
                        self.input(which, false, |core, at| core.admin().leave(at, &node, how))?;
                    self.count(match left {
                        Some(Ok(_)) => "node left",
                        _ => "leaving refused",
                    });
                }
            }
            FleetFault::Outage(outage) => self.outage(outage)?,
            FleetFault::Mistake(place) => self.mistake(at(place)),
            FleetFault::Unplug { late } => self.unplug(late),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn first_registry(&self) -> Option<Reply> {
        let process = self.registries[0].as_ref()?;
        Some(Reply {
            slot: 0,
            life: process.life,
        })
    }

    fn scale(&mut self, target: usize) -> Result<(), Violation> {
        let Some(which) = self.first_registry() else {
            return Ok(());
        };
        let before = self.process(which).map_or(0, |process| {
            process.core.state().membership.target_validators()
        });
        // The write may be durable although the registry dies at it.
        self.machine.reasons += target.saturating_sub(before);
        let scaled = self.input(which, false, |core, at| core.admin().scale(at, target))?;
        if let Some(Ok(_)) = scaled {
            self.count("scaled");
        }
        Ok(())
    }

    /// Cuts frozen nodes off from all others.
    pub(super) fn cut_frozen(&mut self) {
        let frozen: Vec<usize> = self.machine.frozen.keys().copied().collect();
        // Nodes that are created later are cut off as well.
        let all: Vec<usize> = (0..crate::sim::fleets::MOST_NUMBERS).collect();
        for node in frozen {
            let others: Vec<usize> = all.iter().copied().filter(|other| *other != node).collect();
            self.net.cut_groups(&[node], &others);
            self.net.unheard.insert((0, node));
        }
    }

    fn start_by_hand(&mut self, node: usize) -> Result<(), Violation> {
        let now = self.now;
        if let Some(hosted) = self.machine.hosted.get_mut(&node)
            && hosted.stopped_by_hand
        {
            hosted.stopped_by_hand = false;
            hosted.started_by_hand = Some(now);
            hosted.exit = power_is_lost();
            self.boot(node)?;
        }
        Ok(())
    }

    /// Ends the faults: stopped nodes are started again one by one.
    pub(super) fn mend_fleet(&mut self) -> Result<(), Violation> {
        self.machine.mend();
        if self.machine.is_unattended {
            return Ok(());
        }
        for node in 0..self.nodes.len() {
            // An instance that exited right after a person had started it still counts as stopped.
            let managed = self.registries[0].as_ref().and_then(|process| {
                let managed = process
                    .core
                    .state()
                    .managed_nodes
                    .managed()
                    .get(&label(node))?;
                managed.record.deliberate_stop
            });
            if let Some(hosted) = self.machine.hosted.get_mut(&node) {
                hosted.stopped_by_hand |= managed == Some(DeliberateStop::ByHand);
            }
            self.start_by_hand(node)?;
        }
        Ok(())
    }

    /// Returns whether the number of voting validators is the desired one, and the registry has left no surplus
    /// nodes.
    pub(super) fn is_fleet_whole(&self) -> bool {
        let Some(process) = self.registries[0].as_ref() else {
            return false;
        };
        let state = process.core.state();
        let Some(chain) = state
            .membership
            .chain()
            .filter(|chain| chain.pending_epoch_record.is_none())
        else {
            return false;
        };
        // Where every validator is needed, an upgrade waits for the operator.
        let set = &chain.validators_in_force;
        let goes_on = |upgrade: &Upgrade| upgrade.phase.is_active() && set.len() > set.quorum();
        if process.core.cluster().upgrades.last().is_some_and(goes_on) {
            return false;
        }
        let members: Vec<usize> = chain
            .validators_in_force
            .members()
            .iter()
            .map(number_of)
            .collect();
        let votes =
            |node: &usize| self.nodes[*node].running.is_some() && !self.nodes[*node].is_unfit();
        !self.machine.awaits_take_over
            && members
                .iter()
                .all(|node| self.machine.vanished.get(node) != Some(&true))
            && members.len() == state.membership.target_validators()
            && members.iter().all(votes)
            && process.core.cluster().maintenance.reservation().is_none()
            && self.has_observers(process.core.cluster())
            && self.has_spares(&members)
            && self.has_full_copies(members.len())
    }
}
