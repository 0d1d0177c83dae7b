//! The environment of a registry's core: a store that may fail at each write, streams that deliver directives to
//! nodes, operators; and the invariants of the registry's actions.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use axolotl_common::{
    Member,
    membership::RecordKind,
    owners::SeatEntitlement,
    recovery::{StartId, min_survivors},
    registry_api::{Directive, EventKind, RecoverRequest},
};
use axolotl_registry_core::{
    ClockReadings, Effect, InputOutcome, RegistryCore, plan::SeatChange, stored::StoreWrite,
};
use rand::RngExt;

use super::{Event, World, callers::stranger, charter::appointee};
use crate::sim::{
    faults::Fault,
    invariants::Violation,
    ledger::{self, chain_ref, number_of},
    losses::LossFault,
    net::Micros,
    node::Reply,
    registry::{Link, Process, settings},
};

/// Interval between two checks.
const LOOK: Micros = 250_000;
/// Time after which a process whose store refused a write is restarted.
const RESTART: Micros = 1_000_000;

impl World {
    pub(super) fn kill_registry(&mut self, slot: usize) {
        if self.registries[slot].take().is_some() {
            self.log(format_args!("registry {slot} dies"));
        }
    }

    /// Starts a registry as its supervisor does. Replicas need none.
    pub(super) fn start_registry(&mut self, slot: usize, store: usize) -> Result<(), Violation> {
        match self.setup.plan.replicated {
            true => Ok(()),
            false => self.open_registry(slot, store),
        }
    }

    pub(super) fn open_registry(&mut self, slot: usize, store: usize) -> Result<(), Violation> {
        self.kill_registry(slot);
        self.lives += 1;
        let which = Reply {
            slot,
            life: self.lives,
        };
        let trust = self.setup.loss.as_ref().map(|loss| loss.trust);
        let mut settings = settings(self.setup.n, trust.unwrap_or_default(), self.setup.fleet);
        settings.authority_appointment = self.appointment(slot);
        if settings.authority_appointment.is_some() && self.setup.charter.is_some() {
            settings.authority_signer = appointee().into();
        }
        settings.rules.uses_leadership_lease = self.setup.plan.leased;
        settings.rules.backups.is_continuous =
            !self.witnessed.is_archiver_detached && self.now < self.witnessed.archiver_starts_at;
        let stored = self.stores[store].stored.clone();
        let at = ClockReadings {
            monotonic_now: Duration::ZERO,
            wall_ms: self.now / 1_000,
        };
        let opened = RegistryCore::open(stored, settings, StartId(self.rng.random()), at);
        let opened = opened.expect("the genesis of a simulated store is one");
        self.registries[slot] = Some(Process {
            core: opened.answer,
            store,
            life: which.life,
            started: self.now,
            links: BTreeMap::new(),
            machine: None,
            has_news: false,
            took_over: false,
            names: None,
            visited: None,
            actions: VecDeque::new(),
            is_busy: false,
            looked: None,
            reported: BTreeMap::new(),
        });
        self.log(format_args!("registry {slot} starts on store {store}"));
        self.after(1_000, Event::Look(which));
        self.settle(which, opened.effects, false)
    }

    fn lives(&self, which: Reply) -> bool {
        let process = self.registries[which.slot].as_ref();
        process.is_some_and(|process| process.life == which.life)
    }

    pub(super) fn process(&mut self, which: Reply) -> Option<&mut Process> {
        let process = self.registries[which.slot].as_mut();
        process.filter(|process| process.life == which.life)
    }

    /// Gives the core an input and performs its effects. `None` when the process is dead, or dies at an effect.
    pub(super) fn input<T>(
        &mut self,
        which: Reply,
        is_recovery: bool,
        input: impl FnOnce(&mut RegistryCore, ClockReadings) -> InputOutcome<T>,
    ) -> Result<Option<T>, Violation> {
        let now = self.now;
        let Some(process) = self.process(which) else {
            return Ok(None);
        };
        let at = ClockReadings {
            monotonic_now: Duration::from_micros(now - process.started),
            wall_ms: now / 1_000,
        };
        let outcome = input(&mut process.core, at);
        self.settle(which, outcome.effects, is_recovery)?;
        Ok(self.lives(which).then_some(outcome.answer))
    }

    /// Performs effects in order, for as long as the process is alive.
    pub(super) fn settle(
        &mut self,
        which: Reply,
        effects: Vec<Effect>,
        is_recovery: bool,
    ) -> Result<(), Violation> {
        let mut effects = effects.into_iter();
        while let Some(effect) = effects.next() {
            self.digest.add(self.now, which.slot, &effect);
            match effect {
                // Traps count the writes that decide something.
                Effect::Persist(
                    write @ (StoreWrite::HighestCertificate(_) | StoreWrite::EpochEnd(_)),
                ) => {
                    self.write(which, &write)?;
                }
                Effect::Persist(write) if is_recovery || self.setup.fleet.is_some() => {
                    self.write_and_spring(which, &write)?;
                }
                Effect::Persist(write) => self.write(which, &write)?,
                Effect::Event(event) => {
                    self.log(format_args!("registry {}: {}", which.slot, event.message));
                    if event.kind == EventKind::Warning {
                        self.count(format!("warning: {}", event.code));
                    }
                }
                Effect::NotifyStreams => {
                    if let Some(process) = self.process(which) {
                        process.has_news = true;
                    }
                }
                // Each check performs these requests.
                Effect::Replan
                | Effect::Recover
                | Effect::WakeAt(_)
                | Effect::PublishNodeCounts(_)
                | Effect::RecordMetric(_) => {}
            }
            if !self.lives(which) {
                self.hold_effects(which, effects);
                return Ok(());
            }
        }
        Ok(())
    }

    /// Performs a write that the process may not survive.
    fn write_and_spring(&mut self, which: Reply, write: &StoreWrite) -> Result<(), Violation> {
        // The first heartbeat of every node causes one, which would use up the numbers that traps
        // are drawn from.
        if matches!(write, StoreWrite::HistoryFloor(_)) {
            return self.write(which, write);
        }

        self.writes += 1;
        let number = self.writes;
        self.log(format_args!("registry {} writes {number}", which.slot));
        self.spring(true)?;
        if !self.lives(which) {
            self.hold_effects(which, [Effect::Persist(write.clone())]);
            return Ok(());
        }
        if self.starts_something(write) {
            self.check_entitled(which.slot)?;
        }
        if let (StoreWrite::Record { signed, .. }, Some(process)) = (write, self.process(which)) {
            let ledger = &process.core.recovery().durable().ballot_state;
            if signed.record.kind == RecordKind::Planned
                && ledger.seal_epoch_of_abandoned_attempt.is_some()
            {
                self.count("given up and healed");
            }
        }
        self.write(which, write)?;
        self.spring(false)
    }

    fn write(&mut self, which: Reply, write: &StoreWrite) -> Result<(), Violation> {
        let Some(process) = self.process(which) else {
            return Ok(());
        };
        process.took_over |= matches!(write, StoreWrite::TakeOver { .. });
        let store = process.store;
        if !self.commit(which) {
            return Ok(());
        }
        self.check_write(write)?;
        self.check_probe(write)?;
        self.check_store_is_current(write)?;
        self.stores[store].writes += 1;
        self.check_intents(which, store, write)?;
        let newest = self.stores[store].stored.ballot_state.newest();
        if let Err(why) = self.stores[store].stored.write(write) {
            self.log(format_args!("registry {}: {why}", which.slot));
            self.count("store refused a record");
            self.kill_registry(which.slot);
            // While there are faults, their end restarts the process.
            if self.healed {
                let slot = which.slot;
                let again = LossFault::StartRegistry { slot, store };
                self.after(RESTART, Event::Fault(Fault::Loss(again)));
            }
            return Ok(());
        }
        match write {
            StoreWrite::RecoveryRecord { ballot, signed, .. } => {
                if newest != Some(*ballot) {
                    let what =
                        format!("a record is signed under {ballot}, the newest is {newest:?}");
                    self.broken("ballots", what)?;
                }
                self.check_lease(which, signed.record.number)?;
                let mut seats = signed
                    .record
                    .ownership
                    .iter()
                    .flat_map(|owned| &owned.seats);
                if seats.any(|seat| seat.entitlement == SeatEntitlement::Vacant) {
                    self.count("seat left vacant");
                }
                self.check_record(which.slot, &signed.record)
            }
            StoreWrite::Record { signed, .. } if self.machine.awaits_take_over => {
                self.check_learned(&signed.record)
            }
            StoreWrite::Record { signed, .. } => {
                self.check_lease(which, signed.record.number)?;
                self.check_strangers(&signed.record)?;
                // A copy of a store does not know of a planned record, so there must be none.
                if !self.stores.iter().any(|store| store.copied) {
                    self.invariants.signed(&signed.record)?;
                }
                self.check_calm(which, &signed.record)?;
                self.check_quorum(signed.record.number)?;
                self.check_replaced(&signed.record)
            }
            StoreWrite::LearnedRecord { signed, epoch }
                if signed.record.number > epoch.epoch_in_force =>
            {
                self.count("locked record learned");
                Ok(())
            }
            StoreWrite::LearnedRecord { signed, .. } => self.check_learned(&signed.record),
            _ => Ok(()),
        }
    }

    /// Performs one check: running instances, calls of nodes, the recovery's next steps, and pending messages.
    pub(super) fn look(&mut self, which: Reply) -> Result<(), Violation> {
        if !self.lives(which) {
            return Ok(());
        }
        self.after(LOOK, Event::Look(which));
        self.check_owners()?;
        self.run_archiver(which)?;
        self.check_branches()?;
        if self.setup.fleet.is_none() {
            self.tell_machine(which)?;
        }
        for node in 0..self.nodes.len() {
            self.call(which, node)?;
        }
        self.keep_local_lease(which);
        self.keep_ballot(which)?;
        self.input(which, true, |core, at| {
            core.reconciler().advance_recovery(at)
        })?;
        self.check_statements(which)?;
        self.send_directives(which)?;
        self.keep_lease(which)?;
        match self.setup.fleet {
            Some(_) => {
                self.visit(which)?;
                self.run_readers(which);
                self.check_green(which)?;
                self.reconcile(which)
            }
            None if self.setup.is_hand_started => self.attend_members(which),
            None => Ok(()),
        }
    }

    /// Checks that the statements used by a registry are valid, although a node lies.
    fn check_statements(&self, which: Reply) -> Result<(), Violation> {
        let lie = self.setup.loss.as_ref().and_then(|loss| loss.lie);
        let process = self.registries[which.slot].as_ref();
        let (Some((liar, lie)), Some(process)) = (lie, process) else {
            return Ok(());
        };
        let key = self.nodes[liar].key.public();
        let kept = process.core.recovery().durable().seal_statements.get(&key);
        let sets = &self.nodes[liar].disk.chain.sets;
        match kept.map(|signed| signed.check(&chain_ref(), sets)) {
            Some(Err(why)) => {
                let what = format!("a registry goes by {lie:?} of node {liar}: {why}");
                self.broken("statements", what)
            }
            _ => Ok(()),
        }
    }

    /// Sends the new directives on each stream.
    pub(super) fn send_directives(&mut self, which: Reply) -> Result<(), Violation> {
        let Some(process) = self.process(which) else {
            return Ok(());
        };
        if !std::mem::take(&mut process.has_news) {
            return Ok(());
        }
        let links: Vec<(usize, Link)> = process
            .links
            .iter()
            .map(|(node, link)| (*node, link.clone()))
            .collect();
        for (node, link) in links {
            let news = self.input(which, false, |core, at| {
                core.nodes().poll_directives(at, &link.stream, link.sent)
            })?;
            let Some(Some((orders, sent))) = news else {
                continue;
            };
            if let Some(link) = self.process(which).and_then(|p| p.links.get_mut(&node)) {
                link.sent = sent;
            }
            for order in orders {
                if matches!(
                    order.directive,
                    Directive::SealPreview { .. }
                        | Directive::Seal { .. }
                        | Directive::Stage { .. }
                ) {
                    self.check_entitled(which.slot)?;
                }
                self.check_permit(which, node, &order.directive)?;
                self.give(which, node, order.directive);
            }
        }
        Ok(())
    }

    /// Delivers a directive on a node's control stream.
    fn give(&mut self, which: Reply, node: usize, order: Directive) {
        let delay = self.rng.random_range(500..20_000);
        let at = self.now + delay;
        let Some(link) = self.process(which).and_then(|p| p.links.get_mut(&node)) else {
            return;
        };
        link.last = at.max(link.last + 1);
        let (at, boot) = (link.last, link.boot);
        self.at(
            at,
            Event::Directive {
                from: which,
                node,
                boot,
                order,
            },
        );
    }

    /// Returns whether a write starts something. Storing a record that was signed elsewhere, a node's statement, or
    /// the end of a recovery starts nothing.
    pub(super) fn starts_something(&self, write: &StoreWrite) -> bool {
        match write {
            StoreWrite::BallotState(ledger) => ledger.current_attempt.is_some(),
            StoreWrite::Record { signed, .. } => {
                let number = signed.record.number;
                let mut stores = self.stores.iter().map(|store| &store.stored);
                !stores.any(|stored| stored.epoch_records.get(&number) == Some(&**signed))
            }
            StoreWrite::RecoveryRecord { .. } => true,
            _ => false,
        }
    }

    /// Checks that a copy of a store that no quorum has met does nothing by itself.
    fn check_entitled(&self, slot: usize) -> Result<(), Violation> {
        let Some(process) = &self.registries[slot] else {
            return Ok(());
        };
        let start = process.core.recovery().durable().registry_starts.last();
        let Some(chain) = process.core.state().membership.chain() else {
            return Ok(());
        };
        let set = &chain.validators_in_force;
        let met = start.and_then(|start| self.met.get(start));
        let members = set.members().iter().map(number_of);
        let met = members.filter(|node| met.is_some_and(|met| met.contains(node)));
        let is_copy = self.stores[process.store].copied && !process.took_over;
        // After a restore `check_write` is stricter: a quorum does not suffice.
        if !self.machine.is_unattended && is_copy && met.count() < set.quorum() {
            return Err(Violation {
                invariant: "copies",
                what: format!("registry {slot} on a copy of the store acts by itself"),
            });
        }
        Ok(())
    }

    /// Handles a durable record: every later read of the store finds it.
    fn check_record(
        &mut self,
        slot: usize,
        record: &axolotl_common::EpochRecord,
    ) -> Result<(), Violation> {
        self.check_strangers(record)?;
        self.invariants.signed(record)?;
        let forced = record.kind == RecordKind::Forced;
        let handover = record.lost_epoch_handover.as_deref();
        if handover.is_some_and(|handover| handover.finalizes_locked_base_block) {
            self.count("adopted block in a record");
        }
        self.count(if forced {
            "forced record"
        } else {
            "recovery record"
        });
        self.count_copies(record);
        if self.registries[slot].as_ref().is_some_and(|p| p.took_over) {
            self.count("record after a take-over");
        }
        let fail = |what: String| {
            Err(Violation {
                invariant: "condition",
                what: format!("epoch {}: {what}", record.number),
            })
        };
        let allowed = self.setup.loss.as_ref().is_some_and(|loss| loss.forced);
        if forced && !allowed {
            return fail("nobody accepted a loss of data".into());
        }
        let Some(process) = self.registries[slot].as_ref().filter(|_| !forced) else {
            return Ok(());
        };
        // Only intact volumes count.
        let chain = process.core.state().membership.chain();
        let set = chain.and_then(|chain| chain.epochs().set_in_force().cloned());
        let spoke = |set: &axolotl_common::ValidatorSet| {
            let statements = handover
                .iter()
                .flat_map(|handover| &handover.seal_statements);
            let statements = statements.map(|signed| &signed.statement);
            let of_set = statements.filter(|s| {
                let member = set.member(&s.author);
                member.is_some_and(|member| member.volume_id == s.volume_id)
            });
            of_set.filter(|s| s.sealed_epoch >= set.epoch()).count()
        };
        match set {
            Some(set) if spoke(&set) < min_survivors(&set) => {
                fail(format!("only {} survivors", spoke(&set)))
            }
            _ => Ok(()),
        }
    }

    /// Checks that nobody gets a seat whom nobody approved, and no observer.
    fn check_strangers(&self, record: &axolotl_common::EpochRecord) -> Result<(), Violation> {
        let stranger = stranger().public();
        let observers = &self.machine.observers;
        let is_out = |m: &Member| {
            m.public_key == stranger
                || observers
                    .iter()
                    .any(|node| ledger::key(*node).public() == m.public_key)
        };
        match record.members.iter().any(is_out) {
            true => self.broken("strangers", format!("epoch {} names one", record.number)),
            false => Ok(()),
        }
    }

    /// Signs a planned record: another order of the members, or with a learner.
    pub(super) fn plan_record(&mut self) -> Result<(), Violation> {
        let Some(process) = self.registries[0].as_ref() else {
            return Ok(());
        };
        let which = Reply {
            slot: 0,
            life: process.life,
        };
        let recovery = process.core.recovery();
        let recovers = recovery.is_open() || recovery.status().is_some();
        let Some(chain) = process.core.state().membership.chain() else {
            return Ok(());
        };
        let mut members = chain.validators_in_force.members().to_vec();
        let outside = (0..self.nodes.len()).map(ledger::member);
        let outside: Vec<Member> = outside
            .filter(|member| !members.iter().any(|m| m.public_key == member.public_key))
            .collect();
        if recovers || chain.pending_epoch_record.is_some() {
            return Ok(());
        }
        if self.rng.random_bool(0.7)
            && let Some(learner) = outside.first()
        {
            let place = self.rng.random_range(0..members.len());
            members[place] = learner.clone();
        } else {
            members.rotate_left(1);
        }
        self.count("planned record");
        self.input(which, false, |core, at| {
            core.reconciler()
                .propose_members(at, members, SeatChange::Renumbered)
        })?;
        Ok(())
    }

    pub(super) fn take_over(&mut self, slot: usize) -> Result<(), Violation> {
        self.grant(slot, true)
    }

    pub(super) fn accept_loss(&mut self) -> Result<(), Violation> {
        self.grant(0, false)
    }

    /// Requests a take-over, or accepts a loss of data, as an operator.
    fn grant(&mut self, slot: usize, take_over: bool) -> Result<(), Violation> {
        let fresh = StartId(self.rng.random());
        let Some(process) = &self.registries[slot] else {
            return Ok(());
        };
        let Some(chain) = process.core.state().membership.chain() else {
            return Ok(());
        };
        let which = Reply {
            slot,
            life: process.life,
        };
        let request = RecoverRequest {
            epoch_in_force: chain.validators_in_force.epoch(),
            accept_data_loss: !take_over,
            take_over_from_other_registry: take_over,
            data_loss_approvals: Vec::new(),
        };
        let granted = self.input(which, false, |core, at| {
            core.admin().grant_recovery(at, &request, fresh)
        })?;
        match granted {
            Some(Ok(_)) => self.count(if take_over {
                "take-over"
            } else {
                "loss accepted"
            }),
            Some(Err(why)) => {
                self.log(format_args!("registry {slot} refuses the operator: {why}"));
            }
            None => {}
        }
        Ok(())
    }
}
