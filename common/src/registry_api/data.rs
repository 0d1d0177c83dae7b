//! Data of removed nodes that the registry keeps for a while.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::ids::NodeId;

/// The data of a removed node, which the registry keeps for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeptDataStatus {
    /// Label under which the node ran.
    pub node: NodeId,
    /// The data is kept at least until this time, RFC 3339.
    pub until: String,
    /// Why the registry does not delete the data now.
    pub held_by: Option<Notice>,
}
