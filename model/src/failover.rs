//! Two registry replicas share a store in etcd, which may be restored from a snapshot without their
//! knowledge.
//!
//! Four validators form two sides, A and B against C and D. Either side can recover alone, and only
//! both together are a quorum. Any replica may be paused or killed between any two steps, so its
//! writes and directives may come at any later time. The write guards and the witnesses (each
//! replica's own record of what it last saw in etcd) are the product's code.
//!
//! A *term* is a period in which one replica holds the leader key. Each term is one *start* of the
//! registry, and a validator *meets* a start when it accepts it.
//!
//! Bounds: one recovery, a few terms with one ballot each, one snapshot, and one witness file that
//! may be lost with the restore.
//!
//! Not modelled: what happens within a ballot, take-overs, and validators that meet a start one by
//! one (see [`RecoveryModel`](crate::RecoveryModel)); the periodic write, which only makes more restores
//! noticeable. An etcd without a quorum appears as a period in which no replica takes a step.

use axolotl_registry_core::kernel::failover::{
    EtcdWriteGuard, MAX_READ_GAP, ReplicaLeadershipPeriod, Revision, StorePosition,
    StoreRollbackWitness,
};
use stateright::{Model, Property};

use crate::rules::Mutant;

/// At most one record of the recovery is signed, because two would fork the chain.
pub const ONE_RECORD: &str = "one record is signed at most";
/// A recovery can complete although the active replica is lost together with one side.
pub const SUCCESSOR_RECOVERS: &str = "a successor that one side has met signs the record";

/// Revision of the last write at the beginning; a lagging replica has seen far less.
const INITIAL_REVISION: Revision = 5;

/// Which raw restores of etcd happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdRestoreScenario {
    /// etcd is never restored.
    Never,
    /// Only restores that the witnesses can notice. A replica that trusts the lease is fooled if
    /// the last write that it saw is the snapshot's last write, or the write before that.
    Noticeable,
    /// Any restore, even one that no witness can notice.
    Any,
}

/// What the registry keeps in the store. Starts are numbered, and sets of them are bit masks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct StoreTables {
    has_lease: bool,
    registry_start_mask: u8,
    /// Starts that opened a ballot.
    starts_with_ballot_mask: u8,
    is_record_signed: bool,
    /// The store is marked as restored, and waits for an operator.
    is_suspended_after_restore: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Etcd {
    /// Revision and lease id of the leader key.
    leader_key: (Revision, i64),
    last_write_revision: Revision,
    tables: StoreTables,
}

/// The state of a replica that believes it is the active one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ActiveReplica {
    term: ReplicaLeadershipPeriod,
    registry_start_index: u8,
    /// The store as this term has loaded and written it.
    tables: StoreTables,
    /// Whether both sides have met this start, and had answered no ballot that its store lacks.
    has_met_both_validator_pairs: bool,
    /// Whether a side has sealed and staged under this start's ballot.
    is_draft_acknowledged: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    rollback_witness: StoreRollbackWitness,
    /// The last write that the witness has seen.
    last_seen_revision: Revision,
    /// Whether etcd was restored since the last read. A restore takes longer than [`MAX_READ_GAP`].
    was_etcd_restored_since_read: bool,
    active_state: Option<ActiveReplica>,
}

/// The promises of two validators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct ValidatorPairPromises {
    last_met_registry_start: u8,
    promised_ballot: Option<u8>,
}

/// A state of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FailoverState {
    etcd: Etcd,
    etcd_snapshot: Option<Etcd>,
    replicas: [Replica; 2],
    validator_pairs: [ValidatorPairPromises; 2],
    registry_start_count: u8,
    signed_record_count: u8,
    has_successor_recovered: bool,
    may_take_etcd_snapshot: bool,
}

/// One event. The first number is the index of a replica, and the second that of a side.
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
pub struct FailoverModel {
    /// Maximum number of terms in a history. Revisions can repeat in a harmful way from the fourth
    /// on.
    pub max_leadership_terms: u8,
    /// Which raw restores happen.
    pub restore_scenario: EtcdRestoreScenario,
    /// The broken rule.
    pub mutant: Mutant,
}

/// Returns whether a set of starts, given as a bit mask, contains `start`.
fn contains_start(mask: u8, start: u8) -> bool {
    mask >> start & 1 == 1
}

impl ActiveReplica {
    /// Introduces this start to a side. Fails if the side refuses, or has answered a ballot that
    /// this store lacks.
    fn meet(&self, side: &mut ValidatorPairPromises) -> Option<()> {
        let is_known = |ballot| contains_start(self.tables.starts_with_ballot_mask, ballot);
        let may_meet = contains_start(
            self.tables.registry_start_mask,
            side.last_met_registry_start,
        ) && side.promised_ballot.is_none_or(is_known);
        if !may_meet {
            return None;
        }

        side.last_met_registry_start = self.registry_start_index;
        Some(())
    }

    /// Returns whether the registry opens a ballot: the lease or a quorum vouches for the store, or
    /// a recovery is open.
    fn may_open(&self) -> bool {
        let tables = self.tables;
        let is_store_trusted = tables.has_lease
            || self.has_met_both_validator_pairs
            || tables.starts_with_ballot_mask != 0;
        let has_own_ballot =
            contains_start(tables.starts_with_ballot_mask, self.registry_start_index);
        is_store_trusted
            && !tables.is_record_signed
            && !tables.is_suspended_after_restore
            && !has_own_ballot
    }
}

impl FailoverModel {
    /// Returns whether etcd would accept a write of this term.
    fn guards_hold(self, etcd: &Etcd, term: &ReplicaLeadershipPeriod) -> bool {
        let holds = |guard: EtcdWriteGuard| match guard {
            EtcdWriteGuard::LeaderKeyCreatedAt(since) => etcd.leader_key.0 == since,
            EtcdWriteGuard::LeaderLease(_) if self.mutant == Mutant::LeaderLeaseIgnored => true,
            EtcdWriteGuard::LeaderLease(id) => etcd.leader_key.1 == id,
            EtcdWriteGuard::LastWriteAt(revision) => etcd.last_write_revision == revision,
        };
        term.guards().into_iter().all(holds) || self.mutant == Mutant::DeposedLeaderWrites
    }

    /// Shows a replica's witness a revision. Returns `false` if the witness detects a rollback and
    /// the replica exits.
    fn observe(self, replica: &mut Replica, last_write_revision: Revision) -> bool {
        let position = StorePosition {
            etcd_cluster_id: 1,
            store_created_unix_ms: 1,
            last_write_revision,
            has_genesis: true,
        };
        let is_late =
            replica.was_etcd_restored_since_read && self.mutant != Mutant::MissedWritesTrusted;
        let read_at_ms = u64::from(is_late) * 2 * MAX_READ_GAP.as_millis() as u64;

        // The second read sets the clock back, so that states do not differ by their times.
        let observed = [read_at_ms, 0]
            .map(|now_ms| replica.rollback_witness.observe(position, now_ms..now_ms));
        if observed[0].is_ok() {
            replica.last_seen_revision = last_write_revision;
            replica.was_etcd_restored_since_read = false;
        } else if self.mutant != Mutant::RollbackIgnored {
            replica.active_state = None;
            return false;
        }
        true
    }

    /// Makes a replica the active one in a new term. Fails if no term is left, or if the replica
    /// detects a rollback.
    fn campaign(self, state: &mut FailoverState, replica: usize) -> Option<()> {
        let etcd = &mut state.etcd;
        let replica = &mut state.replicas[replica];
        if state.registry_start_count >= self.max_leadership_terms
            || !self.observe(replica, etcd.last_write_revision)
        {
            return None;
        }

        let start = state.registry_start_count;
        state.registry_start_count += 1;

        // If the witness cannot vouch for the store, the store may be a restored snapshot. The
        // replica then drops the lease, and leaves an open recovery to an operator.
        if !replica.rollback_witness.trusts_lease()
            && self.mutant != Mutant::UnwitnessedLeaseTrusted
        {
            etcd.tables.has_lease = false;
            etcd.tables.is_suspended_after_restore |= etcd.tables.starts_with_ballot_mask != 0
                && self.mutant != Mutant::UnwitnessedRecoveryResumed;
        }
        etcd.tables.registry_start_mask |= 1 << start;

        // The old leader key expires, the new key is created, and the start is written. Each of
        // these takes one revision.
        let term = ReplicaLeadershipPeriod {
            leader_key_revision: etcd.last_write_revision + 2,
            lease_id: start.into(),
            last_write_revision: etcd.last_write_revision + 3,
        };
        etcd.leader_key = (term.leader_key_revision, term.lease_id);
        etcd.last_write_revision = term.last_write_revision;

        replica.active_state = Some(ActiveReplica {
            term,
            registry_start_index: start,
            tables: etcd.tables,
            has_met_both_validator_pairs: false,
            is_draft_acknowledged: false,
        });
        self.observe(replica, term.last_write_revision);
        Some(())
    }

    /// Commits a replica's tables if its guards hold. A refused write only ends the term, as a poll
    /// does.
    fn commit(self, etcd: &mut Etcd, active: &mut ActiveReplica) -> Option<()> {
        if !self.guards_hold(etcd, &active.term) {
            return None;
        }

        etcd.last_write_revision += 1;
        etcd.tables = active.tables;
        active.term.last_write_revision = etcd.last_write_revision;
        Some(())
    }

    /// Replaces etcd's contents with the snapshot, if this world allows that restore.
    fn restore(self, state: &mut FailoverState) -> Option<()> {
        let snapshot = state.etcd_snapshot.take()?;
        let is_fooled = |replica: &Replica| {
            replica.rollback_witness.trusts_lease()
                && (replica.last_seen_revision..=replica.last_seen_revision + 1)
                    .contains(&snapshot.last_write_revision)
        };
        let is_noticeable = !state.replicas.iter().any(is_fooled);
        if !is_noticeable && self.restore_scenario != EtcdRestoreScenario::Any {
            return None;
        }

        state.etcd = snapshot;
        for replica in &mut state.replicas {
            replica.was_etcd_restored_since_read = true;
        }
        Some(())
    }
}

impl Model for FailoverModel {
    type State = FailoverState;
    type Action = FailoverEvent;

    /// Returns the states in which replica 0 is active, and all validators have met it. The standby
    /// replica is either up to date or lagging.
    fn init_states(&self) -> Vec<FailoverState> {
        let having_seen = |revisions: &[Revision]| {
            let mut replica = Replica::default();
            for revision in revisions {
                self.observe(&mut replica, *revision);
            }
            replica
        };
        let tables = StoreTables {
            has_lease: true,
            registry_start_mask: 1,
            ..StoreTables::default()
        };
        let term = ReplicaLeadershipPeriod {
            leader_key_revision: 1,
            lease_id: 0,
            last_write_revision: INITIAL_REVISION,
        };
        let up_to_date = having_seen(&[1, INITIAL_REVISION]);
        let active = Some(ActiveReplica {
            term,
            registry_start_index: 0,
            tables,
            has_met_both_validator_pairs: true,
            is_draft_acknowledged: false,
        });

        let state = |standby| FailoverState {
            etcd: Etcd {
                leader_key: (term.leader_key_revision, term.lease_id),
                last_write_revision: INITIAL_REVISION,
                tables,
            },
            etcd_snapshot: None,
            replicas: [
                Replica {
                    active_state: active,
                    ..up_to_date
                },
                standby,
            ],
            validator_pairs: Default::default(),
            registry_start_count: 1,
            signed_record_count: 0,
            has_successor_recovered: false,
            may_take_etcd_snapshot: self.restore_scenario != EtcdRestoreScenario::Never,
        };
        [up_to_date, having_seen(&[1, 2])].map(state).into()
    }

    fn actions(&self, state: &FailoverState, events: &mut Vec<FailoverEvent>) {
        use FailoverEvent as Event;
        events.extend(state.may_take_etcd_snapshot.then_some(Event::Snapshot));
        if state.etcd_snapshot.is_some() {
            events.extend([None, Some(0), Some(1)].map(Event::Restore));
        }

        for (replica, replica_state) in state.replicas.iter().enumerate() {
            events.extend([Event::Poll(replica), Event::Campaign(replica)]);
            let Some(active) = replica_state.active_state else {
                continue;
            };
            if active.is_draft_acknowledged {
                events.extend([true, false].map(|is_confirmed| Event::Sign {
                    replica,
                    is_confirmed,
                }));
            } else if contains_start(
                active.tables.starts_with_ballot_mask,
                active.registry_start_index,
            ) {
                events.push(Event::Stage(replica, 0));
                // The sides are interchangeable: A and B are the first to seal.
                events.extend(
                    state.validator_pairs[0]
                        .promised_ballot
                        .map(|_| Event::Stage(replica, 1)),
                );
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
                let replica_state = &mut state.replicas[replica];
                // The replica steps down if its term has ended.
                replica_state
                    .active_state
                    .take_if(|active| !self.guards_hold(&last.etcd, &active.term));
                self.observe(replica_state, last.etcd.last_write_revision);
            }
            FailoverEvent::Campaign(replica) => self.campaign(&mut state, replica)?,
            FailoverEvent::Enrol(replica) => {
                let active = state.replicas[replica].active_state.as_mut()?;
                for side in &mut state.validator_pairs {
                    active.meet(side)?;
                }
                active.has_met_both_validator_pairs = true;
            }
            FailoverEvent::Open(replica) => {
                let replica_state = &mut state.replicas[replica];
                let active = replica_state.active_state.as_mut()?;
                active.tables.starts_with_ballot_mask |= 1 << active.registry_start_index;
                active.tables.has_lease = true;
                self.commit(&mut state.etcd, active)?;
                self.observe(replica_state, state.etcd.last_write_revision);
            }
            FailoverEvent::Stage(replica, side) => {
                let active = state.replicas[replica].active_state.as_mut()?;
                active.meet(&mut state.validator_pairs[side])?;
                state.validator_pairs[side].promised_ballot = Some(active.registry_start_index);
                active.is_draft_acknowledged = true;
            }
            FailoverEvent::Sign {
                replica,
                is_confirmed,
            } => {
                let replica_state = &mut state.replicas[replica];
                let mut active = replica_state.active_state.take()?;
                active.tables.is_record_signed = true;
                self.commit(&mut state.etcd, &mut active)?;

                state.signed_record_count += 1;
                state.has_successor_recovered |= !active.has_met_both_validator_pairs
                    && active.tables.starts_with_ballot_mask == 1 << active.registry_start_index;
                if is_confirmed {
                    self.observe(replica_state, state.etcd.last_write_revision);
                }
            }
            FailoverEvent::Snapshot => {
                state.etcd_snapshot = Some(last.etcd);
                state.may_take_etcd_snapshot = false;
            }
            FailoverEvent::Restore(replica_without_witness) => {
                if let Some(replica) = replica_without_witness {
                    state.replicas[replica] = Replica::default();
                }
                self.restore(&mut state)?;
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_RECORD, |_, state| state.signed_record_count <= 1),
            Property::<Self>::sometimes(SUCCESSOR_RECOVERS, |_, state| {
                state.has_successor_recovered
            }),
        ]
    }
}
