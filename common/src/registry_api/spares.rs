//! Spares: synced nodes that are kept to replace validators.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Limit on `SPARE_NODES`. Each spare costs a full node, and a connection to every validator.
pub const MAX_SPARES: u8 = 16;

/// The spares in `GET /status`: synced nodes that are kept to replace validators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpareStatus {
    /// Desired number of spares (`SPARE_NODES`).
    #[serde(rename = "target")]
    pub desired_count: usize,
    /// Number of synced nodes that could replace a validator now.
    #[serde(rename = "ready")]
    pub ready_count: usize,
}
