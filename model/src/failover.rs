//! Two registry replicas share a store in etcd, which may be restored from a snapshot behind their backs.
//!
//! Four validators form two sides, A and B against C and D. Either side can recover alone, and only both together are a quorum. Any
//! replica may be paused or killed between any two steps, so its writes and directives may come at any later time. Guards and witnesses
//! are the product's own.
//!
//! Bounds: one recovery, a few terms with one ballot each, one snapshot, and one witness file that may be lost with the restore.
//!
//! Not modelled: what happens within a ballot, take-overs, and validators that meet a start one by one (see
//! [`Recovery`](crate::Recovery)); the periodic write, which only makes more restores noticeable. An etcd without a quorum is a time in
//! which no replica takes a step.

use axolotl_registry_core::kernel::failover::{
    EtcdWriteGuard, MAX_READ_GAP, ReplicaLeadershipPeriod, Revision, StorePosition,
    StoreRollbackWitness,
};
use stateright::{Model, Property};

use crate::rules::Mutant;

/// Two records of the recovery would fork the chain.
pub const ONE_RECORD: &str = "one record is signed at most";
/// The active replica may be lost together with one side.
pub const SUCCESSOR_RECOVERS: &str = "a successor that one side has met signs the record";

/// Revision of the last write at the beginning; a lagging replica has seen far less.
const FIRST: Revision = 5;

/// Which raw restores of etcd happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restores {
    /// None.
    Never,
    /// Any, unless a replica that trusts the lease saw the store last at the snapshot's last write, or the one before it.
    Noticeable,
    /// Any.
    Any,
}

/// What the registry keeps in the store. Starts are numbered, and sets of them are bit masks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Tables {
    has_lease: bool,
    starts: u8,
    /// Starts that opened a ballot.
    ballots: u8,
    is_signed: bool,
    /// The store is marked as restored, and waits for an operator.
    is_suspended: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Etcd {
    /// Revision and lease id of the leader key.
    leader: (Revision, i64),
    last_write: Revision,
    tables: Tables,
}

/// A replica that takes itself for the active one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Active {
    term: ReplicaLeadershipPeriod,
    start: u8,
    /// The store as this term has loaded and written it.
    tables: Tables,
    /// Whether both sides have met this start, and had answered no ballot that it lacks.
    is_enrolled: bool,
    /// Whether a side has sealed and staged under its ballot.
    is_acknowledged: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    witness: StoreRollbackWitness,
    /// The last write that the witness has seen.
    seen: Revision,
    /// Whether etcd was restored since the last read, which takes longer than [`MAX_READ_GAP`].
    was_away: bool,
    active: Option<Active>,
}

/// The promises of two validators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Side {
    met: u8,
    promised: Option<u8>,
}

/// A state of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FailoverState {
    etcd: Etcd,
    snapshot: Option<Etcd>,
    replicas: [Replica; 2],
    sides: [Side; 2],
    starts: u8,
    records: u8,
    has_successor_recovered: bool,
    may_snapshot: bool,
}

/// One event; numbers name replicas, then sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverEvent {
    /// A replica reads the store.
    Poll(usize),
    /// The leader key expires. A replica creates it again, loads the store and writes its start.
    Campaign(usize),
    /// A quorum meets a replica's start.
    Enrol(usize),
    /// A replica writes the intent of a recovery with its ballot, and the lease.
    Open(usize),
    /// A side meets a replica's start, seals, and stages under its ballot.
    Stage(usize, usize),
    /// A replica writes the record, and may never learn the outcome.
    Sign {
        /// The replica.
        replica: usize,
        /// Whether its witness sees the write.
        is_confirmed: bool,
    },
    /// A snapshot of etcd is taken.
    Snapshot,
    /// etcd is restored, with its old cluster id; a replica may restart without its witness file.
    Restore(Option<usize>),
}

/// The model: one world, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// Most terms of a history. Revisions can repeat in a harmful way from the fourth on.
    pub terms: u8,
    /// Which raw restores happen.
    pub restores: Restores,
    /// The broken rule.
    pub mutant: Mutant,
}

fn has(mask: u8, start: u8) -> bool {
    mask >> start & 1 == 1
}

impl Active {
    /// Has a side meet this start. Fails if the side refuses, or has answered a ballot that this store lacks.
    fn meet(&self, side: &mut Side) -> Option<()> {
        let is_known = |ballot| has(self.tables.ballots, ballot);
        (has(self.tables.starts, side.met) && side.promised.is_none_or(is_known))
            .then(|| side.met = self.start)
    }

    /// Whether the core opens a ballot: the lease or a quorum vouches for the store, or a recovery is open.
    fn may_open(&self) -> bool {
        let tables = self.tables;
        (tables.has_lease || self.is_enrolled || tables.ballots != 0)
            && !(tables.is_signed || tables.is_suspended || has(tables.ballots, self.start))
    }
}

impl Failover {
    fn holds(self, etcd: &Etcd, term: &ReplicaLeadershipPeriod) -> bool {
        let holds = |guard: EtcdWriteGuard| match guard {
            EtcdWriteGuard::LeaderKeyCreatedAt(since) => etcd.leader.0 == since,
            EtcdWriteGuard::LeaderLease(_) if self.mutant == Mutant::LeaderLeaseIgnored => true,
            EtcdWriteGuard::LeaderLease(id) => etcd.leader.1 == id,
            EtcdWriteGuard::LastWriteAt(revision) => etcd.last_write == revision,
        };
        term.guards().into_iter().all(holds) || self.mutant == Mutant::DeposedLeaderWrites
    }

    /// Shows a replica's witness a revision. Returns whether the replica goes on; otherwise it has exited.
    fn observe(self, replica: &mut Replica, last_write: Revision) -> bool {
        let found = StorePosition {
            etcd_cluster_id: 1,
            created_ms: 1,
            last_write_revision: last_write,
            has_chain: true,
        };
        let is_late = replica.was_away && self.mutant != Mutant::MissedWritesTrusted;
        let at = u64::from(is_late) * 2 * MAX_READ_GAP.as_millis() as u64;
        // The second read sets the clock back, so that states do not differ by their times.
        let observed = [at, 0].map(|at| replica.witness.observe(found, at..at));
        if observed[0].is_ok() {
            (replica.seen, replica.was_away) = (last_write, false);
        } else if self.mutant != Mutant::RollbackIgnored {
            replica.active = None;
            return false;
        }
        true
    }

    fn campaign(self, state: &mut FailoverState, replica: usize) -> Option<()> {
        let (etcd, replica) = (&mut state.etcd, &mut state.replicas[replica]);
        (state.starts < self.terms && self.observe(replica, etcd.last_write)).then_some(())?;
        let start = state.starts;
        state.starts += 1;
        if !replica.witness.trusts_lease() && self.mutant != Mutant::UnwitnessedLeaseTrusted {
            etcd.tables.has_lease = false;
            etcd.tables.is_suspended |=
                etcd.tables.ballots != 0 && self.mutant != Mutant::UnwitnessedRecoveryResumed;
        }
        etcd.tables.starts |= 1 << start;
        let term = ReplicaLeadershipPeriod {
            leader_key_revision: etcd.last_write + 2,
            lease_id: start.into(),
            last_write_revision: etcd.last_write + 3,
        };
        (etcd.leader, etcd.last_write) = (
            (term.leader_key_revision, term.lease_id),
            term.last_write_revision,
        );
        replica.active = Some(Active {
            term,
            start,
            tables: etcd.tables,
            is_enrolled: false,
            is_acknowledged: false,
        });
        self.observe(replica, term.last_write_revision);
        Some(())
    }

    /// Commits a replica's tables if its guards hold. A refused write only ends the term, as a poll does.
    fn commit(self, etcd: &mut Etcd, active: &mut Active) -> Option<()> {
        self.holds(etcd, &active.term).then(|| {
            etcd.last_write += 1;
            (etcd.tables, active.term.last_write_revision) = (active.tables, etcd.last_write);
        })
    }

    fn restore(self, state: &mut FailoverState) -> Option<()> {
        let snapshot = state.snapshot.take()?;
        let is_fooled = |replica: &Replica| {
            replica.witness.trusts_lease()
                && (replica.seen..=replica.seen + 1).contains(&snapshot.last_write)
        };
        let is_noticeable = !state.replicas.iter().any(is_fooled);
        (is_noticeable || self.restores == Restores::Any).then_some(())?;
        state.etcd = snapshot;
        for replica in &mut state.replicas {
            replica.was_away = true;
        }
        Some(())
    }
}

impl Model for Failover {
    type State = FailoverState;
    type Action = FailoverEvent;

    /// Replica 0 is active, and all validators have met it. The standby is current or lagging.
    fn init_states(&self) -> Vec<FailoverState> {
        let having_seen = |revisions: &[Revision]| {
            let mut replica = Replica::default();
            for revision in revisions {
                self.observe(&mut replica, *revision);
            }
            replica
        };
        let tables = Tables {
            has_lease: true,
            starts: 1,
            ..Tables::default()
        };
        let term = ReplicaLeadershipPeriod {
            leader_key_revision: 1,
            lease_id: 0,
            last_write_revision: FIRST,
        };
        let current = having_seen(&[1, FIRST]);
        let active = Some(Active {
            term,
            start: 0,
            tables,
            is_enrolled: true,
            is_acknowledged: false,
        });
        let state = |standby| FailoverState {
            etcd: Etcd {
                leader: (term.leader_key_revision, term.lease_id),
                last_write: FIRST,
                tables,
            },
            snapshot: None,
            replicas: [Replica { active, ..current }, standby],
            sides: Default::default(),
            starts: 1,
            records: 0,
            has_successor_recovered: false,
            may_snapshot: self.restores != Restores::Never,
        };
        [current, having_seen(&[1, 2])].map(state).into()
    }

    fn actions(&self, state: &FailoverState, events: &mut Vec<FailoverEvent>) {
        use FailoverEvent as Event;
        events.extend(state.may_snapshot.then_some(Event::Snapshot));
        if state.snapshot.is_some() {
            events.extend([None, Some(0), Some(1)].map(Event::Restore));
        }
        for (replica, own) in state.replicas.iter().enumerate() {
            events.extend([Event::Poll(replica), Event::Campaign(replica)]);
            let Some(active) = own.active else {
                continue;
            };
            if active.is_acknowledged {
                events.extend([true, false].map(|is_confirmed| Event::Sign {
                    replica,
                    is_confirmed,
                }));
            } else if has(active.tables.ballots, active.start) {
                events.push(Event::Stage(replica, 0));
                // The sides are interchangeable: A and B are the first to seal.
                events.extend(state.sides[0].promised.map(|_| Event::Stage(replica, 1)));
            } else if active.may_open() {
                events.push(Event::Open(replica));
            } else {
                events.push(Event::Enrol(replica));
            }
        }
    }

    fn next_state(&self, last: &FailoverState, event: FailoverEvent) -> Option<FailoverState> {
        let mut state = *last;
        match event {
            FailoverEvent::Poll(replica) => {
                let own = &mut state.replicas[replica];
                own.active.take_if(|own| !self.holds(&last.etcd, &own.term));
                self.observe(own, last.etcd.last_write);
            }
            FailoverEvent::Campaign(replica) => self.campaign(&mut state, replica)?,
            FailoverEvent::Enrol(replica) => {
                let active = state.replicas[replica].active.as_mut()?;
                for side in &mut state.sides {
                    active.meet(side)?;
                }
                active.is_enrolled = true;
            }
            FailoverEvent::Open(replica) => {
                let own = &mut state.replicas[replica];
                let active = own.active.as_mut()?;
                active.tables.ballots |= 1 << active.start;
                active.tables.has_lease = true;
                self.commit(&mut state.etcd, active)?;
                self.observe(own, state.etcd.last_write);
            }
            FailoverEvent::Stage(replica, side) => {
                let active = state.replicas[replica].active.as_mut()?;
                active.meet(&mut state.sides[side])?;
                state.sides[side].promised = Some(active.start);
                active.is_acknowledged = true;
            }
            FailoverEvent::Sign {
                replica,
                is_confirmed,
            } => {
                let own = &mut state.replicas[replica];
                let mut active = own.active.take()?;
                active.tables.is_signed = true;
                self.commit(&mut state.etcd, &mut active)?;
                state.records += 1;
                state.has_successor_recovered |=
                    !active.is_enrolled && active.tables.ballots == 1 << active.start;
                if is_confirmed {
                    self.observe(own, state.etcd.last_write);
                }
            }
            FailoverEvent::Snapshot => {
                (state.snapshot, state.may_snapshot) = (Some(last.etcd), false);
            }
            FailoverEvent::Restore(unwitnessed) => {
                if let Some(replica) = unwitnessed {
                    state.replicas[replica] = Replica::default();
                }
                self.restore(&mut state)?;
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_RECORD, |_, state| state.records <= 1),
            Property::<Self>::sometimes(SUCCESSOR_RECOVERS, |_, state| {
                state.has_successor_recovered
            }),
        ]
    }
}
