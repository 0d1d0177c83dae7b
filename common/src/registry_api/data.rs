//! Data of removed nodes that the registry keeps for a while.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::ids::NodeId;

/// The data of a removed node, which the registry keeps for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = KeptDataStatus)]
pub struct RemovedNodeDataStatus {
    /// Label under which the node ran.
    pub node: NodeId,
    /// The data is kept at least until this time, RFC 3339.
    #[serde(rename = "until")]
    pub retained_until: String,
    /// Why the registry does not delete the data now.
    #[serde(rename = "held_by")]
    pub retention_reason: Option<Notice>,
}
