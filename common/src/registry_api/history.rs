//! Which blocks and historical state the nodes keep, and how they fetch old blocks from readers.
//!
//! A *reader* is a process that serves the blocks in a backup or in the data of a stopped node. It
//! polls the registry, which relays the requests of nodes to it. A *full copy* is a node that has
//! promised to keep every block.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    BlockRanges, Origin,
    ids::{Hash, Height, NodeId, ProcessId},
};

/// Path at which readers offer their blocks and poll for requests.
pub const HISTORY_OFFERS_PATH: &str = "/history/offers";
/// Size limit of a reader's answer. It exceeds the size of the largest block.
pub const MAX_HISTORY_ANSWER_BYTES: usize = 16 << 20;

/// The lowest block that a chain is meant to keep. It does not depend on which nodes run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HistoryFloor {
    /// The chain's first block, or the first block above those whose loss an operator accepted.
    pub oldest_block: Height,
    /// Present if every node has `HISTORY_BLOCKS` set. The floor then rises with the head, and
    /// stays at least this many blocks below it.
    #[serde(
        rename = "history_blocks",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub blocks_kept_below_head: Option<u64>,
}

impl HistoryFloor {
    /// Returns the lowest block that the chain is meant to keep when its head is at `head`.
    pub fn at(self, head: Height) -> Height {
        let retained_blocks = self.blocks_kept_below_head.unwrap_or(u64::MAX);
        let oldest_retained = Height(head.0.saturating_sub(retained_blocks));
        self.oldest_block.max(oldest_retained)
    }
}

/// The offer of a reader: a process that serves old blocks from a backup, or from the data of a
/// stopped node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = HistoryOffer)]
pub struct OldBlocksOffer {
    /// ID of the reader's process.
    #[serde(rename = "reader")]
    pub serving_process_id: ProcessId,
    /// The node whose data the reader serves; absent for a backup.
    #[serde(rename = "node", default, skip_serializing_if = "Option::is_none")]
    pub data_source_node: Option<NodeId>,
    /// The blocks that the reader holds with their receipts; absent while it cannot take requests.
    #[serde(rename = "holds", default, skip_serializing_if = "Option::is_none")]
    pub offered_blocks: Option<BlockRanges>,
}

/// Answer to `POST /history/offers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = HistoryWork)]
pub struct OldBlocksOfferResponse {
    /// Hash of the chain's genesis document.
    pub genesis_hash: Hash,
    /// Height of the chain's genesis block.
    #[serde(rename = "origin")]
    pub genesis_height: Origin,
    /// The blocks that no running node holds. Empty if the registry has no use for this reader.
    #[serde(rename = "missing")]
    pub blocks_no_node_holds: BlockRanges,
    /// A node's request for the reader to answer. Absent if none arrived in time.
    #[serde(rename = "request", default, skip_serializing_if = "Option::is_none")]
    pub relayed_block_request: Option<RelayedBlockRequest>,
}

/// A node's request for blocks, which the registry relays to a reader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RelayedRequest)]
pub struct RelayedBlockRequest {
    /// ID of the request. The reader answers with `PUT /history/answers/{id}`.
    pub id: ProcessId,
    /// The request, in hexadecimal. The registry does not interpret it.
    #[serde(rename = "data")]
    pub request_hex: String,
}

/// The range of historical state that a node has, in its heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = StateReport)]
pub struct StateHistoryReport {
    /// The lowest height whose state the node can read.
    #[serde(rename = "oldest")]
    pub oldest_readable_state_height: Height,
    /// Height of the state that the node began with. It is above 0 after state sync or a restore.
    #[serde(rename = "first")]
    pub initial_state_height: Height,
}

/// How a node retains blocks, in its heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = HistoryReport)]
pub struct BlockRetentionReport {
    /// The size budget of the node's data directory, if it has one.
    #[serde(rename = "budget", default, skip_serializing_if = "Option::is_none")]
    pub data_size_budget: Option<DataBudget>,
    /// Whether the node has durably promised to keep every block. It may still be backfilling.
    #[serde(rename = "full_copy")]
    pub keeps_every_block: bool,
    /// Whether the node knows of damaged blocks that it has not repaired yet.
    #[serde(rename = "damaged")]
    pub has_damaged_blocks: bool,
}

impl BlockRetentionReport {
    /// Returns the budget, unless the node is a full copy and so ignores it.
    pub fn applied_budget(&self) -> Option<DataBudget> {
        self.data_size_budget.filter(|_| !self.keeps_every_block)
    }
}

/// The size budget of a data directory, and how much of it is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataBudget {
    /// The size that the data directory is meant to stay within.
    pub limit_bytes: u64,
    /// Total size of the files in the data directory.
    pub used_bytes: u64,
}

impl DataBudget {
    /// Returns whether at least three quarters of the budget are used. The node then stops
    /// backfilling, and the chain needs full copies.
    pub fn is_nearly_used_up(&self) -> bool {
        self.used_bytes >= self.limit_bytes / 4 * 3
    }

    /// Returns by how many bytes the budget is exceeded.
    pub fn excess_bytes(&self) -> u64 {
        self.used_bytes.saturating_sub(self.limit_bytes)
    }
}

/// Body of `POST /history/loss`, with which an operator accepts that old blocks are lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HistoryLoss {
    /// The lost blocks, as the warning `history_missing` names them.
    #[serde(rename = "blocks")]
    pub lost_blocks: BlockRanges,
}
