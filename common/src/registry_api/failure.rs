//! A node's report that consensus has stalled.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    crypto::PublicKey,
    ids::{Epoch, Height, NodeId, Round},
};

/// Body of `POST /consensus-failure`: a node reports that no block is committed although one is
/// due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsensusFailure {
    /// Label of the reporting node; absent when an operator asks the registry to check the quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<NodeId>,
    /// What the node observed, for people. Programs read the other fields.
    pub reason: String,
    /// The node's current epoch.
    #[serde(default)]
    pub epoch: Epoch,
    /// The height that consensus fails to decide.
    #[serde(rename = "height", default)]
    pub undecided_height: Height,
    /// The round that the node has reached at that height.
    #[serde(default)]
    pub round: Round,
    /// Time since the node's last commit.
    #[serde(default)]
    pub last_commit_age_ms: u64,
    /// Keys of peers that answered a ping within 5 s.
    #[serde(rename = "peers", default)]
    pub reachable_peers: Vec<PublicKey>,
}
