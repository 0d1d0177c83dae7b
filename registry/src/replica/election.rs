//! Who is active: each replica keeps an etcd lease, and the one whose lease holds the leader key is.
//!
//! | key under the prefix | value, deleted with its lease |
//! |---|---|
//! | `leader` | the [`Announcement`] of the active replica |
//! | `replicas/LEASE` | that of each replica |

use std::time::Duration;

use axolotl_registry_core::failover::{Revision, StorePosition};
use serde::{Deserialize, Serialize};

use crate::{
    etcd::{Compare, Etcd, EtcdError, KeyValue, LeaseId, Op, Transaction},
    store::{
        StoreError,
        shared::{HEAD, Head},
    },
};

pub(crate) const LEADER: &str = "leader";
const REPLICAS: &str = "replicas/";
/// How long a silent replica stays active. etcd starts it again after electing a leader of its own, so losing both takes about
/// twice as long.
pub(crate) const LEASE_TTL: Duration = Duration::from_secs(4);
/// Interval at which a replica renews its lease and reads the leader key.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What a replica publishes about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Announcement {
    /// Its `REPLICA_URL`.
    pub(crate) url: String,
    pub(crate) machine: String,
    /// Its runtime, which must be that of the others.
    pub(crate) runtime: String,
    /// A digest of its admin and read token.
    pub(crate) tokens: String,
}

/// A replica whose lease is alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) lease: LeaseId,
    /// When its key was created.
    pub(crate) since: Revision,
    pub(crate) announcement: Announcement,
}

impl From<&KeyValue> for Member {
    fn from(found: &KeyValue) -> Self {
        Self {
            lease: found.lease,
            since: found.created,
            announcement: serde_json::from_slice(&found.value).unwrap_or_default(),
        }
    }
}

/// The store's head and the replicas, at one revision.
#[derive(Debug)]
pub(crate) struct Roster {
    pub(crate) head: Head,
    pub(crate) position: StorePosition,
    pub(crate) leader: Option<Member>,
    pub(crate) replicas: Vec<Member>,
}

impl Roster {
    pub(crate) async fn read(etcd: &Etcd) -> Result<Self, StoreError> {
        let reads = [Op::get(HEAD), Op::get(LEADER), Op::list(REPLICAS)];
        let (cluster, [head, leader, replicas]) = etcd.read(reads).await?;
        let (head, last_write) = Head::read(&head)?;
        Ok(Self {
            head,
            position: head.position(cluster, last_write),
            leader: leader.first().map(Member::from),
            replicas: replicas.iter().map(Member::from).collect(),
        })
    }
}

/// One lease of a replica.
#[derive(Clone, Debug)]
pub(crate) struct Candidacy {
    etcd: Etcd,
    lease: LeaseId,
    announcement: Vec<u8>,
}

impl Candidacy {
    /// Gets a lease, and lists the replica under it.
    pub(crate) async fn announce(etcd: &Etcd, own: &Announcement) -> Result<Self, EtcdError> {
        let candidacy = Self {
            etcd: etcd.clone(),
            lease: etcd.grant(LEASE_TTL).await?,
            announcement: serde_json::to_vec(own).expect("strings are always JSON"),
        };
        let transaction = Transaction {
            success: vec![candidacy.put(format!("{REPLICAS}{:x}", candidacy.lease))],
            ..Transaction::default()
        };
        etcd.transact(&transaction).await?;
        Ok(candidacy)
    }

    fn put(&self, key: String) -> Op {
        let (value, lease) = (self.announcement.clone(), self.lease);
        Op::Put { key, value, lease }
    }

    pub(crate) fn lease(&self) -> LeaseId {
        self.lease
    }

    /// Renews the lease. Returns `false` if it has expired.
    pub(crate) async fn renew(&self) -> Result<bool, EtcdError> {
        self.etcd.keep_alive(self.lease).await
    }

    /// Takes the leader key if it is free. Returns the revision at which the term began, if the key is this candidacy's.
    pub(crate) async fn campaign(&self) -> Result<Option<Revision>, EtcdError> {
        let transaction = Transaction {
            compare: vec![Compare::CreatedAt(LEADER, 0)],
            success: vec![self.put(LEADER.to_owned()), Op::get(LEADER)],
            failure: vec![Op::get(LEADER)],
        };
        let found = self.etcd.transact(&transaction).await?.found.concat();
        let own = found.iter().find(|leader| leader.lease == self.lease);
        Ok(own.map(|leader| leader.created))
    }

    /// Ends the lease, and with it any term.
    pub(crate) async fn resign(self) {
        if let Err(error) = self.etcd.revoke(self.lease).await {
            tracing::debug!(%error, "the lease was not revoked; it expires by itself");
        }
    }
}
