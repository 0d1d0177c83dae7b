//! What a node keeps of the chain's blocks and historical state.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::Height;

/// Which historical state a node has, in its heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StateReport {
    /// Lowest height whose state it can read.
    pub oldest: Height,
    /// Height of the state that it began with: above 0 after state sync or a restore.
    pub first: Height,
}

/// How a node retains blocks, in its heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HistoryReport {
    /// The node's size budget, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<DataBudget>,
    /// Whether the node has durably promised to keep every block. It may still be backfilling.
    pub full_copy: bool,
    /// Whether the node knows of damaged blocks that it has not repaired yet.
    pub damaged: bool,
}

impl HistoryReport {
    /// Returns the budget, unless the node is a full copy and so ignores it.
    pub fn applied_budget(&self) -> Option<DataBudget> {
        self.budget.filter(|_| !self.full_copy)
    }
}

/// The size budget of a data directory, and its use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataBudget {
    /// The budget, bytes.
    pub limit_bytes: u64,
    /// Size of the files in the data directory, bytes.
    pub used_bytes: u64,
}

impl DataBudget {
    /// Whether three quarters are used. From then on the node stops backfilling, and the chain needs full copies.
    pub fn is_tight(&self) -> bool {
        self.used_bytes >= self.limit_bytes / 4 * 3
    }

    /// Returns the bytes above the budget.
    pub fn excess(&self) -> u64 {
        self.used_bytes.saturating_sub(self.limit_bytes)
    }
}
