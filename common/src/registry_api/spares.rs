//! Spares: synced nodes that are kept to replace validators.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Most spares that `SPARE_NODES` may ask for. Each is a full node, and a peer of every validator.
pub const MAX_SPARES: u8 = 16;

/// Spares, in `GET /status`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpareStatus {
    /// Desired number (`SPARE_NODES`).
    pub target: usize,
    /// Synced nodes that could replace a validator now.
    pub ready: usize,
}
