//! What the shell observes of the registry's own replicas and of etcd.

use axolotl_common::registry_api::ReplicaStatus;

use crate::Now;

/// A member of the etcd cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreMember {
    /// Its name in etcd, or its URL if it has never started.
    pub name: String,
    /// The URL at which its peers reach it.
    pub url: String,
    /// Whether it counts towards etcd's quorum: it is no learner.
    pub votes: bool,
    /// Its health.
    pub health: MemberHealth,
}

impl StoreMember {
    /// Whether the member is known to be down.
    pub fn is_down(&self) -> bool {
        matches!(self.health, MemberHealth::Down { .. })
    }
}

/// The result of probing a member of etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberHealth {
    /// It responds, and follows a leader.
    Up,
    /// It does not.
    Down {
        /// Why, for people.
        cause: String,
    },
    /// `STORE_URL` does not name it, and its own address is out of reach, as behind a proxy.
    Unknown,
}

/// The registry's replicas and their store; empty for a single registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlPlane {
    /// The replicas that are alive.
    pub replicas: Vec<ReplicaStatus>,
    /// The members of etcd; none until they have been listed.
    pub store: Vec<StoreMember>,
    /// When the probe of these members started.
    pub probed_at: Now,
}
