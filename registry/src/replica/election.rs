//! Election of the active replica. Each replica keeps an etcd lease, and the replica whose lease
//! holds the leader key is active.
//!
//! | key under the prefix | value, deleted with its lease |
//! |---|---|
//! | `leader` | the [`Announcement`] of the active replica |
//! | `replicas/LEASE` | the [`Announcement`] of each replica |

use std::time::Duration;

use axolotl_registry_core::kernel::failover::{Revision, StorePosition};
use serde::{Deserialize, Serialize};

use crate::{
    etcd::{Etcd, EtcdCondition, EtcdError, EtcdOperation, EtcdTransaction, KeyValue, LeaseId},
    store::{
        StoreError,
        shared::{HEAD, Head},
    },
};

pub(crate) const LEADER: &str = "leader";
const REPLICAS: &str = "replicas/";
/// How long a silent replica stays active. etcd restarts this period after electing its own leader,
/// so a failover takes about twice as long if the active replica and etcd's leader are both lost.
pub const LEASE_TTL: Duration = Duration::from_secs(4);
/// Interval at which a replica renews its lease and reads the leader key.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What a replica publishes about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    /// Its `REPLICA_URL`.
    pub url: String,
    /// Identifies the machine that it runs on.
    #[serde(rename = "machine")]
    pub machine_id: String,
    /// Its runtime, which must be that of the others.
    #[serde(rename = "runtime")]
    pub node_runtime_name: String,
    /// A digest of its admin and read token.
    #[serde(rename = "tokens")]
    pub access_tokens_digest: String,
}

/// A replica whose lease is alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveReplica {
    /// The lease that holds its key.
    pub lease: LeaseId,
    /// The etcd revision at which the replica's key was created.
    pub created_at_revision: Revision,
    /// What it published.
    pub announcement: Announcement,
}

impl From<&KeyValue> for LiveReplica {
    fn from(entry: &KeyValue) -> Self {
        Self {
            lease: entry.lease,
            created_at_revision: entry.create_revision,
            announcement: serde_json::from_slice(&entry.value).unwrap_or_default(),
        }
    }
}

/// The store's head and the replicas, at one revision.
#[derive(Debug)]
pub struct ReplicaRoster {
    /// The head of the store.
    pub store_head: Head,
    /// The position of the store.
    pub store_position: StorePosition,
    /// The active replica.
    pub leader: Option<LiveReplica>,
    pub replicas: Vec<LiveReplica>,
}

impl ReplicaRoster {
    /// Reads the roster with one transaction.
    pub async fn read(etcd: &Etcd) -> Result<Self, StoreError> {
        let reads = [
            EtcdOperation::get(HEAD),
            EtcdOperation::get(LEADER),
            EtcdOperation::list(REPLICAS),
        ];
        let (cluster, [head, leader, replicas]) = etcd.read(reads).await?;
        let (head, last_write) = Head::read(&head)?;
        Ok(Self {
            store_head: head,
            store_position: head.position(cluster, last_write),
            leader: leader.first().map(LiveReplica::from),
            replicas: replicas.iter().map(LiveReplica::from).collect(),
        })
    }
}

/// A replica's participation in the election, which lasts as long as one etcd lease.
#[derive(Clone, Debug)]
pub struct Candidacy {
    etcd: Etcd,
    lease: LeaseId,
    encoded_announcement: Vec<u8>,
}

impl Candidacy {
    /// Obtains a lease, and publishes the replica's announcement under that lease.
    pub async fn announce(etcd: &Etcd, own: &Announcement) -> Result<Self, EtcdError> {
        let candidacy = Self {
            etcd: etcd.clone(),
            lease: etcd.grant(LEASE_TTL).await?,
            encoded_announcement: serde_json::to_vec(own).expect("strings are always JSON"),
        };

        let transaction = EtcdTransaction {
            success: vec![candidacy.put_announcement(format!("{REPLICAS}{:x}", candidacy.lease))],
            ..EtcdTransaction::default()
        };
        etcd.transact(&transaction).await?;
        Ok(candidacy)
    }

    fn put_announcement(&self, key: String) -> EtcdOperation {
        EtcdOperation::Put {
            key,
            value: self.encoded_announcement.clone(),
            lease: self.lease,
        }
    }

    /// Returns the ID of the lease.
    pub fn lease(&self) -> LeaseId {
        self.lease
    }

    /// Renews the lease. Returns `false` if it has expired.
    pub async fn renew(&self) -> Result<bool, EtcdError> {
        self.etcd.keep_alive(self.lease).await
    }

    /// Takes the leader key if it is free. If this candidacy holds the key, returns the revision at
    /// which its term as the active replica began.
    pub async fn campaign(&self) -> Result<Option<Revision>, EtcdError> {
        let transaction = EtcdTransaction {
            compare: vec![EtcdCondition::CreatedAt(LEADER, 0)],
            success: vec![
                self.put_announcement(LEADER.to_owned()),
                EtcdOperation::get(LEADER),
            ],
            failure: vec![EtcdOperation::get(LEADER)],
        };
        let leader_entries = self
            .etcd
            .transact(&transaction)
            .await?
            .read_results
            .concat();

        let own_entry = leader_entries
            .iter()
            .find(|entry| entry.lease == self.lease);
        Ok(own_entry.map(|entry| entry.create_revision))
    }

    /// Revokes the lease, which also frees the leader key if this candidacy holds it.
    pub async fn resign(self) {
        if let Err(error) = self.etcd.revoke(self.lease).await {
            tracing::debug!(%error, "the lease was not revoked; it expires by itself");
        }
    }
}
