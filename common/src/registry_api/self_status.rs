//! The state of a node, as it sees itself.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ChangeReport, Halt, LatencyReport, Notice, ProposalFaultReport, VoteReport};
use crate::{
    crypto::PublicKey,
    forks::ForkSchedule,
    ids::{ChainRef, Epoch, Hash, Height, NodeId, Round, VolumeId},
    origin::Origin,
    versions::Versions,
};

/// `GET /status` of a node's own HTTP port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeSelfStatus {
    /// Label, once assigned.
    pub node_id: Option<NodeId>,
    /// Key.
    pub public_key: PublicKey,
    /// libp2p peer id.
    pub peer_id: String,
    /// Data directory.
    pub volume_id: VolumeId,
    /// Number of starts of the data directory.
    pub incarnation: u64,
    /// Version of the program.
    #[serde(deserialize_with = "crate::text::read")]
    pub version: String,
    /// Versions of the protocol and of data that the program knows.
    #[serde(default)]
    pub versions: Versions,
    /// Chain, once the genesis is known.
    pub chain_id: Option<u64>,
    /// Hash of the genesis document.
    pub genesis_hash: Option<Hash>,
    /// Head.
    pub height: Height,
    /// Hash of the head block.
    pub head: Option<Hash>,
    /// Epoch that governs the next block.
    pub epoch: Epoch,
    /// Forks of Ethereum that the chain follows and activates.
    #[serde(default)]
    pub forks: ForkSchedule,
    /// Round of the height being decided.
    pub round: Round,
    /// Builder of the head block.
    pub leader: Option<PublicKey>,
    /// Whether this node is a validator of the epoch.
    pub is_validator: bool,
    /// Whether the node votes in the epoch: its volume is the one that the epoch names, and it has passed its amnesia
    /// check.
    #[serde(default)]
    pub voting: bool,
    /// Why the node must never vote with this volume, if it must not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfit: Option<Notice>,
    /// The node is sealed in this epoch and all before it: it votes there no more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<Epoch>,
    /// Epoch of the planned record that waits for a block, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_epoch: Option<Epoch>,
    /// All planned records that wait for a block.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ChangeReport>,
    /// Validators that this process saw sign two conflicting messages; the authority's key, if it signed two records
    /// of one number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub misbehaving: Vec<PublicKey>,
    /// Proposals that this process could not vote for, by validator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub proposal_faults: Vec<ProposalFaultReport>,
    /// Height of the genesis block; omitted when 0.
    #[serde(default, skip_serializing_if = "Origin::is_zero")]
    pub origin: Origin,
    /// Lowest height from which on this node holds every block.
    #[serde(default)]
    pub oldest_block: Height,
    /// Lowest height whose state this node can read.
    #[serde(default)]
    pub oldest_state: Height,
    /// Stored blocks that were found damaged and wait for a peer that has them.
    #[serde(default)]
    pub damaged_blocks: usize,
    /// Whether the node is fetching blocks.
    pub syncing: bool,
    /// Whether a transaction that is sent to the node now would get into a block.
    #[serde(default)]
    pub ready: bool,
    /// Present while this node gets no new blocks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub halted: Option<Box<Halt>>,
    /// Connected peers.
    pub peers: usize,
    /// Keys of peers that answered a ping within 5 s.
    pub reachable: Vec<PublicKey>,
    /// Transactions in the pool.
    pub tx_pool_size: usize,
    /// Age of the last block decided by votes, if one was decided since the start.
    pub last_commit_age_ms: Option<u64>,
    /// Votes that the node has received of each other validator of the epoch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub votes: Vec<VoteReport>,
    /// Distances to the other validators of the epoch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latencies: Vec<LatencyReport>,
}

/// Identifies one chain in a status answer.
impl NodeSelfStatus {
    /// Chain id and genesis hash, once known.
    pub fn chain(&self) -> Option<ChainRef> {
        Some(ChainRef {
            id: self.chain_id?.into(),
            genesis: self.genesis_hash?,
        })
    }
}
