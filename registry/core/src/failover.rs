//! The rules by which registry replicas share one store in etcd; see docs/decisions/0041-registry-replicas.md.
//!
//! A failover is a restart on the same store, so two things must hold:
//!
//! - **One writer.** Every write carries the [`Guard`]s of its [`Term`], and etcd commits it only if they hold.
//! - **The store is the newest.** The lease that names the newest ballot lies in etcd too, so a snapshot of etcd would vouch for
//!   itself. Each replica therefore keeps a [`Witness`] outside etcd.

use serde::{Deserialize, Serialize};

use crate::mutant;

/// A revision of etcd. It grows with every transaction that writes.
pub type Revision = u64;

/// A condition on which etcd commits a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// The leader key exists, and was created at this revision.
    LeaderSince(Revision),
    /// The store's last write has this revision.
    LastWriteAt(Revision),
}

/// The time for which one replica is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term {
    /// Revision at which this replica created the leader key.
    pub since: Revision,
    /// Revision of the last write that this replica loaded or made.
    pub last_write: Revision,
}

impl Term {
    /// Returns the conditions of the next write. The second one catches a restored snapshot that contains this term's leader key.
    pub fn guards(&self) -> Vec<Guard> {
        match mutant!(DeposedLeaderWrites) {
            true => Vec::new(),
            false => vec![
                Guard::LeaderSince(self.since),
                Guard::LastWriteAt(self.last_write),
            ],
        }
    }
}

/// How far a store in etcd has come, according to a linearizable read or a committed write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    highest: Option<StorePosition>,
    /// Whether the store was written while this replica knew it. A snapshot can contain a leader key, but cannot write.
    saw_write: bool,
}

impl Witness {
    /// Records a position of the store.
    ///
    /// # Errors
    /// When the store is not the one seen before, or a successor that `axolotl` made. The replica must exit.
    pub fn observe(&mut self, found: StorePosition) -> Result<(), Rollback> {
        if let Some(seen) = self.highest {
            if !mutant!(RollbackIgnored) {
                check(seen, found)?;
            }
            self.saw_write = found.created_ms == seen.created_ms
                && (self.saw_write || found.last_write > seen.last_write);
        }
        self.highest = Some(found);
        Ok(())
    }

    /// Whether this replica may rely on the lease when it becomes active. Otherwise it cannot tell the store from a restored
    /// snapshot, and its first write must delete the lease: a quorum of validators then has to meet it before it recovers.
    pub fn trusts_lease(&self) -> bool {
        self.saw_write || mutant!(UnwitnessedLeaseTrusted)
    }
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
