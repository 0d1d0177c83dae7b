//! The rules by which registry replicas share one store in etcd; see
//! docs/decisions/0041-registry-replicas.md.
//!
//! The *active* replica is the one that holds the *leader key* in etcd. A failover is a restart of
//! the registry on the same store, so two things must hold:
//!
//! - **There is one writer.** Every write carries the [`EtcdWriteGuard`]s of its [`ReplicaLeadershipPeriod`],
//!   and etcd commits it only if they hold.
//! - **The store is the newest.** The registry's *lease*, which names the newest ballot, normally
//!   proves that. But this lease is in etcd too, so a restored snapshot of etcd would vouch for
//!   itself. Each replica therefore keeps a [`StoreRollbackWitness`] outside etcd: its own record of what it
//!   last saw there. The active replica writes to the store every [`WRITE_INTERVAL`].
//!
//! A witness cannot detect a snapshot that ends exactly where its own knowledge ends.
//! docs/reliability.md states that assumption.

use std::{ops::Range, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    mutant,
    types::{
        recovery_state::{RecoveryBallotState, StoreProvenance},
        stored::StoreWrite,
    },
};

/// Longest time for which the active replica leaves the store unwritten. A new replica trusts the
/// lease once it has seen such a write, and the writes put every witness ahead of a snapshot.
pub const WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// A replica counts as watching the store while its reads are at most this far apart. That is long
/// enough for an election in etcd, and too short for a recovery followed by a restore of etcd.
pub const MAX_READ_GAP: Duration = Duration::from_secs(10);
/// How long a replica that does not trust the lease waits before it campaigns for the leader key.
/// That gives the replicas that do trust it a head start of several polls.
const CAMPAIGN_DELAY: Duration = Duration::from_secs(2);
/// Revisions that a replica may miss and still trust the lease. One write may be in flight when
/// etcd loses its quorum or its power.
const MAX_MISSED_REVISIONS: Revision = 1;

const _: () = assert!(WRITE_INTERVAL.as_millis() < MAX_READ_GAP.as_millis());

/// A revision of etcd. It grows with every transaction that writes.
pub type Revision = u64;

/// A condition on which etcd commits a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdWriteGuard {
    /// The leader key exists, and was created at this revision.
    LeaderKeyCreatedAt(Revision),
    /// The leader key is attached to the etcd lease with this id. Revisions repeat after a restore
    /// of etcd, but these ids do not.
    LeaderLease(i64),
    /// The store's last write has this revision.
    LastWriteAt(Revision),
}

/// One period in which a replica holds the leader key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaLeadershipPeriod {
    /// Revision at which this replica created the leader key.
    pub leader_key_revision: Revision,
    /// Id of the etcd lease to which the leader key is attached.
    pub lease_id: i64,
    /// Revision of the last write that this replica loaded or made.
    pub last_write_revision: Revision,
}

impl ReplicaLeadershipPeriod {
    /// Returns the conditions of the next write.
    pub fn guards(&self) -> Vec<EtcdWriteGuard> {
        if mutant!(DeposedLeaderWrites) {
            return Vec::new();
        }

        vec![
            EtcdWriteGuard::LeaderKeyCreatedAt(self.leader_key_revision),
            EtcdWriteGuard::LeaderLease(self.lease_id),
            // If etcd was restored from a snapshot, it may still have this replica's leader key and
            // lease. Only the revision of the last write then reveals the rollback.
            EtcdWriteGuard::LastWriteAt(self.last_write_revision),
        ]
    }
}

/// The identity and revision of a store in etcd, from a linearizable read or a committed write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StorePosition {
    #[serde(rename = "cluster")]
    pub etcd_cluster_id: u64,
    /// When `axolotl` created, moved or restored the store, in milliseconds since 1970. Each of
    /// these operations deletes the lease.
    #[serde(rename = "created_ms")]
    pub store_created_unix_ms: u64,
    /// Revision of the store's last write. Unlike etcd's own revision, it is raised neither by
    /// other clients nor by `--bump-revision`.
    #[serde(rename = "last_write")]
    pub last_write_revision: Revision,
    /// Whether the store has a genesis.
    #[serde(rename = "has_chain")]
    pub has_genesis: bool,
}

/// Why a store cannot be a continuation of the one that a replica saw before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreRollback {
    /// The store has no genesis, although the earlier one had.
    #[error("it holds no chain, but the store that this replica used before does")]
    ChainMissing,
    /// The store predates a move or a restore that the replica has already seen.
    #[error("it is older than the store that this replica used before")]
    Superseded,
    /// The store is in another etcd cluster.
    #[error("etcd's cluster id changed from {previous_cluster_id:x} to {current_cluster_id:x}")]
    OtherCluster {
        /// The id that the replica has seen.
        previous_cluster_id: u64,
        /// The id that the replica finds now.
        current_cluster_id: u64,
    },
    /// The store lacks writes that the replica has seen.
    #[error("its revision fell from {previous_revision} to {current_revision}")]
    RevisionFell {
        /// The revision that the replica has seen.
        previous_revision: Revision,
        /// The revision that the replica finds now.
        current_revision: Revision,
    },
}

/// What one replica has seen of the store. It is durable before the replica acts on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StoreRollbackWitness {
    /// The newest position of the store that this replica has seen.
    #[serde(rename = "highest")]
    newest_seen_position: Option<StorePosition>,
    /// When the request that found this position was sent, in milliseconds since 1970.
    #[serde(rename = "asked_ms")]
    position_requested_unix_ms: u64,
    /// Whether this replica watched the store being written, and has missed nothing since. That
    /// proves the store to be live: a snapshot can contain a leader key, but nothing writes to it.
    #[serde(rename = "saw_write")]
    has_watched_store_being_written: bool,
}

impl StoreRollbackWitness {
    /// Records the position of the store that a request to etcd has found.
    ///
    /// `request_ms` spans from before the request to after its response. It must come from the wall
    /// clock, which also advances while a machine is off or suspended.
    ///
    /// # Errors
    /// If the store is neither the one seen before nor a successor that `axolotl` made. The replica
    /// must then exit.
    pub fn observe(
        &mut self,
        found: StorePosition,
        request_ms: Range<u64>,
    ) -> Result<(), StoreRollback> {
        if let Some(previous) = self.newest_seen_position {
            if !mutant!(RollbackIgnored) {
                check_no_rollback(previous, found)?;
            }

            let read_gap =
                Duration::from_millis(request_ms.end.abs_diff(self.position_requested_unix_ms));
            let new_revisions = found
                .last_write_revision
                .saturating_sub(previous.last_write_revision);
            let is_same_store = found.store_created_unix_ms == previous.store_created_unix_ms;
            self.has_watched_store_being_written = if !is_same_store {
                false
            } else if read_gap <= MAX_READ_GAP || mutant!(MissedWritesTrusted) {
                self.has_watched_store_being_written || new_revisions > 0
            } else {
                // After a long gap between reads, a higher revision does not prove that the store
                // is live: it may be a restored snapshot that was taken during the gap. So keep the
                // earlier finding only if this replica has missed almost no write.
                self.has_watched_store_being_written && new_revisions <= MAX_MISSED_REVISIONS
            };
        }

        self.newest_seen_position = Some(found);
        self.position_requested_unix_ms = request_ms.start;
        Ok(())
    }

    /// Returns whether this replica may rely on the lease when it becomes active.
    ///
    /// Otherwise it cannot tell the store from a restored snapshot, and its first write must delete
    /// the lease. A quorum of validators then has to accept the replica before it may recover.
    pub fn trusts_lease(&self) -> bool {
        self.has_watched_store_being_written || mutant!(UnwitnessedLeaseTrusted)
    }

    /// Returns the write that must accompany the deletion of an untrusted lease while a recovery is
    /// open. The write marks the store as restored, so that only a takeover can continue the
    /// recovery: if the store is a snapshot, that recovery may have signed its record since.
    pub fn suspend_recovery(&self, ballots: &RecoveryBallotState) -> Option<StoreWrite> {
        let is_recovery_open = ballots.current_attempt.is_some();
        if !is_recovery_open || self.trusts_lease() || mutant!(UnwitnessedRecoveryResumed) {
            return None;
        }

        Some(StoreWrite::BallotState(RecoveryBallotState {
            store_provenance: StoreProvenance::Restored,
            ..ballots.clone()
        }))
    }

    /// Returns how long the leader key must be vacant before this replica campaigns for it. A
    /// replica that would have to delete the lease lets those that can trust it go first.
    pub fn campaign_delay(&self) -> Duration {
        let has_chain = self
            .newest_seen_position
            .is_some_and(|position| position.has_genesis);
        if has_chain && !self.trusts_lease() {
            CAMPAIGN_DELAY
        } else {
            Duration::ZERO
        }
    }
}

/// Returns the write that marks an embedded store as restored, if it holds fewer writes than a
/// counter outside the store has recorded. It must be the process's first write. The store must not
/// act as if it were current, because a lost write may have been a revocation or a signed record.
pub fn fence_lost_writes(
    ballots: &RecoveryBallotState,
    writes_in_store: u64,
    writes_counted_outside: u64,
) -> Option<StoreWrite> {
    if writes_in_store >= writes_counted_outside || mutant!(LostWritesIgnored) {
        return None;
    }

    Some(StoreWrite::BallotState(RecoveryBallotState {
        store_provenance: StoreProvenance::Restored,
        store_rollback_detected: true,
        ..ballots.clone()
    }))
}

/// Checks that the store which a replica has `found` continues the one that it saw before.
fn check_no_rollback(previous: StorePosition, found: StorePosition) -> Result<(), StoreRollback> {
    if previous.has_genesis && !found.has_genesis {
        return Err(StoreRollback::ChainMissing);
    }

    // A store that `axolotl` has moved or restored since may have any cluster id and revision.
    if found.store_created_unix_ms > previous.store_created_unix_ms {
        return Ok(());
    }
    if found.store_created_unix_ms < previous.store_created_unix_ms {
        return Err(StoreRollback::Superseded);
    }

    if found.etcd_cluster_id != previous.etcd_cluster_id {
        return Err(StoreRollback::OtherCluster {
            previous_cluster_id: previous.etcd_cluster_id,
            current_cluster_id: found.etcd_cluster_id,
        });
    }
    if found.last_write_revision < previous.last_write_revision {
        return Err(StoreRollback::RevisionFell {
            previous_revision: previous.last_write_revision,
            current_revision: found.last_write_revision,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
