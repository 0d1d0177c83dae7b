//! The rules by which registry replicas share one store in etcd; see docs/decisions/0041-registry-replicas.md.
//!
//! A failover is a restart on the same store, so two things must hold:
//!
//! - **One writer.** Every write carries the [`Guard`]s of its [`Term`], and etcd commits it only if they hold.
//! - **The store is the newest.** The lease that names the newest ballot lies in etcd too, so a snapshot of etcd would vouch for
//!   itself. Each replica therefore keeps a [`Witness`] outside etcd, and the active one writes every [`WRITE_INTERVAL`].
//!
//! A witness cannot notice a snapshot that ends where its own knowledge ends: docs/reliability.md states that assumption.

use std::{ops::Range, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    mutant,
    types::{
        recovery_state::{BallotState, StoreProvenance},
        stored::Write,
    },
};

/// Longest time for which the active replica leaves the store unwritten. New standbys come to trust the lease by these writes, and
/// any snapshot is soon behind every witness.
pub const WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// Longest time between two reads in which a replica counts as watching the store: enough for an election in etcd, and too short
/// for both a recovery and a restore.
pub const MAX_READ_GAP: Duration = Duration::from_secs(10);
/// Head start in a campaign for the replicas that trust the lease: several of their polls.
const CAMPAIGN_DELAY: Duration = Duration::from_secs(2);
/// Revisions that a replica may miss and still trust the lease: one write may be in flight when etcd loses its quorum or power.
const MAX_MISSED_REVISIONS: Revision = 1;

const _: () = assert!(WRITE_INTERVAL.as_millis() < MAX_READ_GAP.as_millis());

/// A revision of etcd. It grows with every transaction that writes.
pub type Revision = u64;

/// A condition on which etcd commits a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// The leader key exists, and was created at this revision.
    LeaderSince(Revision),
    /// The leader key is attached to the etcd lease with this id. Revisions repeat after a restore, and these ids do not.
    LeaderLease(i64),
    /// The store's last write has this revision.
    LastWriteAt(Revision),
}

/// The time for which one replica is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Term {
    /// Revision at which this replica created the leader key.
    pub since: Revision,
    /// Id of the etcd lease with which it did so.
    pub lease_id: i64,
    /// Revision of the last write that this replica loaded or made.
    pub last_write: Revision,
}

impl Term {
    /// Returns the conditions of the next write. The last one catches a restored snapshot that contains this term's leader key.
    pub fn guards(&self) -> Vec<Guard> {
        match mutant!(DeposedLeaderWrites) {
            true => Vec::new(),
            false => vec![
                Guard::LeaderSince(self.since),
                Guard::LeaderLease(self.lease_id),
                Guard::LastWriteAt(self.last_write),
            ],
        }
    }
}

/// How far a store in etcd has come, according to a linearizable read or a committed write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StorePosition {
    /// Id of the etcd cluster.
    pub cluster: u64,
    /// When `axolotl` created, moved or restored the store, milliseconds since 1970. Each of these drops the lease.
    pub created_ms: u64,
    /// Revision of the last write. Unlike etcd's own revision, neither other clients nor `--bump-revision` raise it.
    pub last_write: Revision,
    /// Whether the store has a genesis.
    pub has_chain: bool,
}

/// Why a store is not the one that a replica has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rollback {
    /// It has no chain.
    #[error("it holds no chain, but the store that this replica used before does")]
    ChainMissing,
    /// It was superseded by a move or a restore.
    #[error("it is older than the store that this replica used before")]
    Superseded,
    /// It is in another cluster.
    #[error("etcd's cluster id changed from {seen:x} to {found:x}")]
    OtherCluster {
        /// The id that the replica has seen.
        seen: u64,
        /// The id now.
        found: u64,
    },
    /// It lacks writes.
    #[error("its revision fell from {seen} to {found}")]
    RevisionFell {
        /// The revision that the replica has seen.
        seen: Revision,
        /// The revision now.
        found: Revision,
    },
}

/// What one replica has seen of the store. It is durable before the replica acts on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Witness {
    highest: Option<StorePosition>,
    /// When the request was sent that found this position, milliseconds since 1970.
    asked_ms: u64,
    /// Whether this replica watched the store being written, and has missed nothing since. A snapshot can contain a leader key, but
    /// cannot write.
    saw_write: bool,
}

impl Witness {
    /// Records a position of the store. `request_ms` runs from before the request to after its response, by the wall clock, which
    /// also counts while a machine is off or suspended.
    ///
    /// # Errors
    /// When the store is not the one seen before, or a successor that `axolotl` made. The replica must exit.
    pub fn observe(
        &mut self,
        found: StorePosition,
        request_ms: Range<u64>,
    ) -> Result<(), Rollback> {
        if let Some(seen) = self.highest {
            if !mutant!(RollbackIgnored) {
                check(seen, found)?;
            }
            let gap = Duration::from_millis(request_ms.end.abs_diff(self.asked_ms));
            let advance = found.last_write.saturating_sub(seen.last_write);
            self.saw_write = found.created_ms == seen.created_ms
                && match gap <= MAX_READ_GAP || mutant!(MissedWritesTrusted) {
                    true => self.saw_write || advance > 0,
                    // A snapshot from the time of this replica's absence is ahead of it, too.
                    false => self.saw_write && advance <= MAX_MISSED_REVISIONS,
                };
        }
        (self.highest, self.asked_ms) = (Some(found), request_ms.start);
        Ok(())
    }

    /// Whether this replica may rely on the lease when it becomes active. Otherwise it cannot tell the store from a restored
    /// snapshot, and its first write must delete the lease: a quorum of validators then has to meet it before it recovers.
    pub fn trusts_lease(&self) -> bool {
        self.saw_write || mutant!(UnwitnessedLeaseTrusted)
    }

    /// Returns what must be written together with that deletion. A recovery that is open in a snapshot may have signed its record
    /// since, so only a take-over may continue it.
    pub fn suspend_recovery(&self, ledger: &BallotState) -> Option<Write> {
        let is_doubtful = ledger.intent.is_some() && !self.trusts_lease();
        (is_doubtful && !mutant!(UnwitnessedRecoveryResumed)).then(|| {
            Write::Ledger(BallotState {
                provenance: StoreProvenance::Restored,
                ..ledger.clone()
            })
        })
    }

    /// Returns how long the leader key must be vacant before this replica campaigns, so that the lease is not deleted while another
    /// replica could vouch for it.
    pub fn campaign_delay(&self) -> Duration {
        match self.highest.is_some_and(|seen| seen.has_chain) && !self.trusts_lease() {
            true => CAMPAIGN_DELAY,
            false => Duration::ZERO,
        }
    }
}

/// Returns the first write to an embedded store that has `found` writes, if a counter outside it has `witnessed` more. A lost write
/// may have been a revocation or a signed record, so the store counts as restored.
pub fn fence_lost_writes(ledger: &BallotState, found: u64, witnessed: u64) -> Option<Write> {
    (found < witnessed && !mutant!(LostWritesIgnored)).then(|| {
        Write::Ledger(BallotState {
            provenance: StoreProvenance::Restored,
            lost_writes: true,
            ..ledger.clone()
        })
    })
}

fn check(seen: StorePosition, found: StorePosition) -> Result<(), Rollback> {
    if seen.has_chain && !found.has_chain {
        Err(Rollback::ChainMissing)
    } else if found.created_ms > seen.created_ms {
        Ok(())
    } else if found.created_ms < seen.created_ms {
        Err(Rollback::Superseded)
    } else if found.cluster != seen.cluster {
        Err(Rollback::OtherCluster {
            seen: seen.cluster,
            found: found.cluster,
        })
    } else if found.last_write < seen.last_write {
        Err(Rollback::RevisionFell {
            seen: seen.last_write,
            found: found.last_write,
        })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
