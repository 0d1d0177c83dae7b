//! The part of the registry's status that a gateway needs for routing. Unlike the full status, it
//! does not change with every block or heartbeat.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{HistoryFloor, NodeState, Role, StatusResponse};
use crate::{Hash, NodeId};

/// Answer to `GET /status` with `Prefer: return=minimal`. A full status also decodes as this type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeList {
    /// Hash of the genesis document, once it is formed.
    pub genesis_hash: Option<Hash>,
    /// The lowest block that the chain is meant to keep; absent until a node has sent a heartbeat.
    #[serde(
        rename = "history_floor",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub block_retention_floor: Option<HistoryFloor>,
    /// The nodes, keyed by label.
    pub nodes: BTreeMap<NodeId, NodeRoute>,
    /// The owners of the seats. Releases up to 0.7 name them only in the full status.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<ListedOwner>,
}

/// The part of an owner's status that does not change with its nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedOwner {
    /// Name of the owner.
    pub name: crate::owners::OwnerName,
}

/// The fields of [`super::NodeStatus`] that a gateway needs for routing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRoute {
    /// Label of the node.
    pub id: NodeId,
    /// Whether the node's state is `healthy`.
    pub is_healthy: bool,
    /// Whether the node's state is `failed`; absent in releases up to 0.7.
    #[serde(rename = "failed", default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
    /// Whether the node's state is `stopped`; absent in releases up to 0.7.
    #[serde(
        rename = "stopped",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_stopped: bool,
    /// libp2p peer id.
    pub peer_id: String,
    /// URL of the node's JSON-RPC API, as other nodes reach it.
    pub rpc_url: String,
    /// URL of the node's JSON-RPC API, as the host machine reaches it.
    pub public_rpc_url: Option<String>,
    /// Role of the node.
    pub role: Role,
    /// Whether a gateway may send calls and tokens to the node.
    #[serde(rename = "approved")]
    pub is_approved_for_traffic: bool,
    /// Whether the registry starts and stops the node; only in the full status up to release 0.7.
    #[serde(
        rename = "managed",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_managed_by_registry: bool,
}

impl From<StatusResponse> for NodeList {
    fn from(status: StatusResponse) -> Self {
        let nodes = status.nodes.into_iter().map(|(label, node)| {
            let route = NodeRoute {
                id: node.id,
                is_healthy: node.is_healthy,
                has_failed: node.state == NodeState::Failed,
                is_stopped: node.state == NodeState::Stopped,
                peer_id: node.peer_id,
                rpc_url: node.rpc_url,
                public_rpc_url: node.public_rpc_url,
                role: node.role,
                is_approved_for_traffic: node.is_approved_for_seat
                    && !node.is_excluded_from_gateways,
                is_managed_by_registry: node.is_managed_by_registry,
            };
            (label, route)
        });

        Self {
            genesis_hash: status.genesis_hash,
            block_retention_floor: status.block_retention_floor,
            nodes: nodes.collect(),
            owners: Vec::from_iter(
                status
                    .owners
                    .into_iter()
                    .map(|owner| ListedOwner { name: owner.name }),
            ),
        }
    }
}
