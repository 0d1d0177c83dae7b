//! What the shell observes of the registry's own replicas and of etcd.

use axolotl_common::registry_api::ReplicaStatus;

use crate::Now;

/// A member of the etcd cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdMember {
    /// The member's name in etcd, or its URL if it has never started.
    pub name: String,
    /// The URL at which the other members reach this one.
    pub peer_url: String,
    /// Whether the member counts towards etcd's quorum, which a learner does not.
    pub is_voter: bool,
    /// The result of the last probe.
    pub health: EtcdMemberHealth,
}

impl EtcdMember {
    /// Returns whether the member is known to be down.
    pub fn is_down(&self) -> bool {
        matches!(self.health, EtcdMemberHealth::Down { .. })
    }
}

/// The result of probing a member of etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdMemberHealth {
    /// The member responds, and has a leader.
    Up,
    /// The member does not respond, or has no leader.
    Down {
        /// The cause, as text for people.
        cause: String,
    },
    /// The member cannot be probed: `STORE_URL` does not name it, and its own address is not
    /// reachable from the registry, for example because etcd is behind a proxy.
    Unknown,
}

/// The registry's replicas and the members of their etcd. Both are empty for a single registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlPlane {
    /// The replicas that are alive.
    pub replicas: Vec<ReplicaStatus>,
    /// The members of etcd. The list is empty until etcd has been asked for them.
    pub etcd_members: Vec<EtcdMember>,
    /// When the probe of these members started.
    pub probed_at: Now,
}
