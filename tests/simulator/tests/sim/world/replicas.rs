//! Three replicas of the registry and their etcd: the shell around the rules of `axolotl_registry_core::kernel::failover`.
//!
//! The active replica's process is in the first slot, and the first store holds the tables in etcd. A paused process is in no slot. It
//! wakes in the second one, with its own view of the tables as the second store, and finishes what it was doing.

use std::time::Duration;

use axolotl_common::recovery::Ballot;
use axolotl_registry_core::{
    Effect, Now,
    instance::RuntimeCommand,
    kernel::failover::{
        EtcdWriteGuard, ReplicaLeadershipPeriod, Revision, StorePosition, StoreRollbackWitness,
        WRITE_INTERVAL,
    },
    types::recovery_state::StoreProvenance,
};
use rand::RngExt;

use super::{Event, World};
use crate::sim::{
    failovers::ReplicaFault,
    invariants::Violation,
    net::Micros,
    node::Reply,
    registry::{Process, Store},
};

/// Interval at which a standby reads the store, and the active replica renews its leader key.
const POLL_INTERVAL: Micros = 500_000;
/// Time after which etcd deletes a leader key that is not renewed.
const LEADER_TTL: Micros = 5_000_000;
/// Longest time that a replica takes after a pause to notice that it is deposed.
const UNAWARE_FOR: Micros = 3_000_000;

/// What etcd holds besides the tables.
#[derive(Clone, Copy, Default)]
struct Keys {
    revision: Revision,
    /// Revision and lease id of the leader key.
    leader: Option<(Revision, i64)>,
    created_ms: u64,
    last_write: Revision,
    /// The ballot that the lease names.
    named: Option<Ballot>,
}

impl Keys {
    fn write(&mut self) {
        self.revision += 1;
        self.last_write = self.revision;
    }

    fn expire(&mut self) {
        self.revision += 1;
        self.leader = None;
    }

    fn is_led_by(&self, term: &ReplicaLeadershipPeriod) -> bool {
        self.leader == Some((term.leader_key_revision, term.lease_id))
    }

    fn admits(&self, term: &ReplicaLeadershipPeriod) -> bool {
        term.guards().into_iter().all(|guard| match guard {
            EtcdWriteGuard::LeaderKeyCreatedAt(since) => {
                self.leader.is_some_and(|key| key.0 == since)
            }
            EtcdWriteGuard::LeaderLease(id) => self.leader.is_some_and(|key| key.1 == id),
            EtcdWriteGuard::LastWriteAt(revision) => self.last_write == revision,
        })
    }
}

/// A replica that takes itself for the active one.
#[derive(Clone, Copy)]
struct Active {
    term: ReplicaLeadershipPeriod,
    which: Reply,
    wrote_at: Micros,
}

/// A paused process, and what it does first when it wakes.
struct Paused {
    process: Process,
    store: Store,
    until: Micros,
    effects: Vec<Effect>,
    call: Option<RuntimeCommand>,
}

#[derive(Default)]
struct Replica {
    witness: StoreRollbackWitness,
    is_down: bool,
    active: Option<Active>,
    paused: Option<Paused>,
    /// The replica does not poll before this time.
    idle_until: Micros,
    /// Since when it has found no leader key.
    vacant_since: Option<Micros>,
}

/// The replicas and their etcd.
#[derive(Default)]
pub(super) struct Replicas {
    all: [Replica; 3],
    keys: Keys,
    /// When the leader key was last renewed.
    renewed_at: Micros,
    quorum_from: Micros,
    snapshot: Option<(Keys, Store)>,
    terms: i64,
}

impl Replicas {
    fn active(&self, which: Reply) -> Option<(usize, Active)> {
        let mut all = self.all.iter().enumerate();
        all.find_map(|(number, replica)| {
            let active = replica.active.filter(|own| own.which.life == which.life)?;
            Some((number, active))
        })
    }

    fn paused(&mut self, which: Reply) -> Option<&mut Paused> {
        let mut paused = self.all.iter_mut().filter_map(|one| one.paused.as_mut());
        paused.find(|paused| paused.process.life == which.life)
    }
}

impl World {
    /// Starts the replicas, which have all watched the genesis being written. The first one polls first.
    pub(super) fn start_replicas(&mut self) {
        if !self.setup.plan.replicated {
            return;
        }
        for replica in 0..self.replicas.all.len() {
            self.witness(replica);
            self.at(replica as Micros * POLL_INTERVAL / 3, Event::Poll(replica));
        }
        self.replicas.keys.write();
        for replica in 0..self.replicas.all.len() {
            self.witness(replica);
        }
    }

    fn has_quorum(&self) -> bool {
        self.now >= self.replicas.quorum_from
    }

    /// Shows a replica's witness the store. Returns whether the replica goes on; otherwise it exits, and is restarted.
    fn witness(&mut self, replica: usize) -> bool {
        let (keys, now_ms) = (self.replicas.keys, self.now / 1_000);
        let found = StorePosition {
            etcd_cluster_id: 1,
            store_created_unix_ms: keys.created_ms,
            last_write_revision: keys.last_write,
            has_genesis: true,
        };
        let witness = &mut self.replicas.all[replica].witness;
        let Err(why) = witness.observe(found, now_ms..now_ms) else {
            return true;
        };
        self.log(format_args!("replica {replica} exits: {why}"));
        self.count("rollback noticed");
        self.end_term(replica);
        false
    }

    fn end_term(&mut self, replica: usize) {
        if let Some(Active { which, .. }) = self.replicas.all[replica].active.take()
            && self.process(which).is_some()
        {
            self.kill_registry(which.slot);
        }
    }

    pub(super) fn poll(&mut self, replica: usize) -> Result<(), Violation> {
        self.after(POLL_INTERVAL, Event::Poll(replica));
        let (now, has_quorum) = (self.now, self.has_quorum());
        let own = &mut self.replicas.all[replica];
        if let Some(paused) = own.paused.take_if(|paused| paused.until <= now) {
            return self.resume(replica, paused);
        }
        match own.active {
            _ if own.is_down || own.paused.is_some() || now < own.idle_until => {}
            Some(active) => self.keep_term(replica, active),
            None if has_quorum => return self.stand_by(replica),
            None => {}
        }
        Ok(())
    }

    fn keep_term(&mut self, replica: usize, active: Active) {
        if self.process(active.which).is_none() || !self.replicas.keys.is_led_by(&active.term) {
            return self.end_term(replica);
        }
        self.replicas.renewed_at = self.now;
        if Duration::from_micros(self.now - active.wrote_at) >= WRITE_INTERVAL {
            self.commit(active.which);
        }
    }

    fn stand_by(&mut self, replica: usize) -> Result<(), Violation> {
        let (now, etcd) = (self.now, &mut self.replicas);
        // After an election etcd gives each lease its whole time again.
        if etcd.keys.leader.is_some() && now >= etcd.renewed_at.max(etcd.quorum_from) + LEADER_TTL {
            etcd.keys.expire();
        }
        let is_vacant = self.witness(replica) && self.replicas.keys.leader.is_none();
        let own = &mut self.replicas.all[replica];
        own.vacant_since = is_vacant.then(|| own.vacant_since.unwrap_or(now));
        let delay = own.witness.campaign_delay();
        let is_due = |since: &mut Micros| Duration::from_micros(now - *since) >= delay;
        match own.vacant_since.take_if(is_due) {
            Some(_) => self.campaign(replica),
            None => Ok(()),
        }
    }

    fn campaign(&mut self, replica: usize) -> Result<(), Violation> {
        let etcd = &mut self.replicas;
        etcd.terms += 1;
        etcd.keys.revision += 1;
        let term = ReplicaLeadershipPeriod {
            leader_key_revision: etcd.keys.revision,
            lease_id: etcd.terms,
            last_write_revision: etcd.keys.last_write,
        };
        (etcd.keys.leader, etcd.renewed_at) =
            (Some((term.leader_key_revision, term.lease_id)), self.now);
        let own = &mut etcd.all[replica];
        own.active = Some(Active {
            term,
            which: Reply {
                slot: 0,
                life: self.lives + 1,
            },
            wrote_at: self.now,
        });
        let (witness, stored) = (own.witness, &mut self.stores[0].stored);
        if let Some(write) = witness.suspend_recovery(&stored.ballot_state) {
            stored.write(&write).unwrap();
            self.count("recovery suspended");
        }
        if !witness.trusts_lease() {
            self.replicas.keys.named = None;
            self.count("lease deleted");
        }
        if self.replicas.terms > 1 {
            self.count("failover");
        }
        self.late_calls.strays.clear();
        self.log(format_args!("replica {replica} is active"));
        self.open_registry(0, 0)
    }

    /// Returns whether etcd commits a write of a process. A refusal ends the term; so does an unknown outcome.
    pub(super) fn commit(&mut self, which: Reply) -> bool {
        let Some((replica, mut active)) = self.replicas.active(which) else {
            return !self.setup.plan.replicated;
        };
        let is_known = self.has_quorum();
        let commits =
            self.replicas.keys.admits(&active.term) && (is_known || self.rng.random_bool(0.5));
        if commits {
            self.replicas.keys.write();
        }
        if commits && is_known {
            (active.term.last_write_revision, active.wrote_at) =
                (self.replicas.keys.last_write, self.now);
            self.replicas.all[replica].active = Some(active);
            self.witness(replica);
        } else {
            self.count(match is_known {
                true => "write refused",
                false => "outcome unknown",
            });
            self.end_term(replica);
        }
        commits
    }

    /// Checks the guards of a process before a call to the runtime, and ends its term unless they hold.
    pub(super) fn may_call(&mut self, which: Reply) -> bool {
        let Some((replica, active)) = self.replicas.active(which) else {
            return !self.setup.plan.replicated;
        };
        let holds = self.has_quorum() && self.replicas.keys.admits(&active.term);
        if !holds {
            self.end_term(replica);
        }
        holds
    }

    /// Passes the core the lease, and writes the ballot that it should name. That counts as a write for traps.
    pub(super) fn keep_ballot(&mut self, which: Reply) -> Result<(), Violation> {
        let keys = self.replicas.keys;
        let active = self.replicas.active(which);
        if !active.is_some_and(|(_, active)| keys.is_led_by(&active.term)) {
            return Ok(());
        }
        let wanted = self.input(which, false, |core, at| {
            core.lease().hold(at, Now::MAX, keys.named)
        })?;
        let wanted = wanted.and_then(Result::unwrap);
        if wanted.is_none() || wanted == keys.named {
            return Ok(());
        }
        self.writes += 1;
        self.spring(true)?;
        if self.process(which).is_some() && self.commit(which) {
            self.replicas.keys.named = wanted;
            self.spring(false)?;
        }
        Ok(())
    }

    /// Keeps the effects that a process has left, if it is paused.
    pub(super) fn hold_effects(&mut self, which: Reply, left: impl IntoIterator<Item = Effect>) {
        if let Some(paused) = self.replicas.paused(which) {
            paused.effects.extend(left);
        }
    }

    /// Keeps the call of a process, if it is paused. Returns whether it is.
    pub(super) fn hold_call(&mut self, which: Reply, call: &RuntimeCommand) -> bool {
        let paused = self.replicas.paused(which);
        paused.map(|own| own.call = Some(call.clone())).is_some()
    }

    fn pause(&mut self, lasts: Micros) {
        let which = self.first_registry();
        if let Some((replica, _)) = which.and_then(|which| self.replicas.active(which))
            && let Some(process) = self.registries[0].take()
        {
            self.replicas.all[replica].paused = Some(Paused {
                process,
                store: self.stores[0].clone(),
                until: self.now + lasts,
                effects: Vec::new(),
                call: None,
            });
        }
    }

    /// Wakes a process whose leader key has expired.
    fn resume(&mut self, replica: usize, mut paused: Paused) -> Result<(), Violation> {
        self.log(format_args!("replica {replica} wakes"));
        self.kill_registry(1);
        let which = Reply {
            slot: 1,
            life: paused.process.life,
        };
        paused.process.store = 1;
        (self.registries[1], self.stores[1]) = (Some(paused.process), paused.store);
        let (keys, own) = (&mut self.replicas.keys, &mut self.replicas.all[replica]);
        own.idle_until = self.now + self.rng.random_range(0..UNAWARE_FOR);
        let active = own.active.as_mut().expect("only the active one is paused");
        active.which = which;
        if keys.is_led_by(&active.term) {
            keys.expire();
        }
        self.settle(which, paused.effects, false)?;
        if self.process(which).is_some_and(|process| process.has_news) {
            self.count("late directives");
        }
        self.send_directives(which)?;
        self.after(1_000, Event::Look(which));
        match paused.call {
            Some(call) => self.call_late(which, call),
            None => Ok(()),
        }
    }

    pub(super) fn replica_fault(&mut self, fault: ReplicaFault) {
        match fault {
            ReplicaFault::Pause(lasts) => self.pause(lasts),
            ReplicaFault::Stop(replica) => {
                self.end_term(replica);
                let own = &mut self.replicas.all[replica];
                (own.is_down, own.paused) = (true, None);
            }
            ReplicaFault::Start(replica) => self.replicas.all[replica].is_down = false,
            ReplicaFault::LoseWitness(replica) => {
                self.replicas.all[replica].witness = StoreRollbackWitness::default();
            }
            ReplicaFault::LoseQuorum(lasts) => self.replicas.quorum_from = self.now + lasts,
            ReplicaFault::Snapshot => {
                self.replicas.snapshot = Some((self.replicas.keys, self.stores[0].clone()));
            }
            ReplicaFault::Restore => {
                let snapshot = self.replicas.snapshot.take();
                (self.replicas.keys, self.stores[0]) = snapshot.expect("one was taken");
                self.replicas.renewed_at = self.now;
            }
            ReplicaFault::AcceptRestore => {
                let (keys, stored) = (&mut self.replicas.keys, &mut self.stores[0].stored);
                (keys.created_ms, keys.named) = (self.now / 1_000, None);
                keys.write();
                if let Some((start, _)) = stored.registry_starts.pop_last() {
                    stored.ballot_state = stored.ballot_state.without_start(start);
                }
                stored.ballot_state.store_provenance = StoreProvenance::Restored;
            }
            ReplicaFault::On(cue, faults) => self.late_calls.cues.push((cue, faults)),
        }
    }
}
