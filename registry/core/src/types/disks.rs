//! Disk space: how fast it is used up, which volumes should be expanded, and the related events.

use std::fmt;

use axolotl_common::{BlockRanges, NodeId};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

/// How fast a node's disk fills up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskGrowth {
    /// Growth of everything on the node's disk, in bytes per day.
    #[serde(rename = "disk")]
    pub disk_bytes_per_day: u64,
    /// Growth of the node's own data, in bytes per day.
    #[serde(rename = "data")]
    pub data_bytes_per_day: u64,
}

impl DiskGrowth {
    /// Returns whether either rate differs from the stored one by more than a quarter. A smaller
    /// change is not worth a write to the store.
    pub(crate) fn differs_from(self, stored: Self) -> bool {
        let differs = |new: u64, old: u64| new.abs_diff(old) > old / 4;
        differs(self.disk_bytes_per_day, stored.disk_bytes_per_day)
            || differs(self.data_bytes_per_day, stored.data_bytes_per_day)
    }
}

/// A volume that is running out of space, and that the runtime should expand if it can.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeToExpand {
    /// Label under which the runtime runs the node.
    pub node: NodeId,
    /// Size of the file system as the node sees it, in bytes. `None` if the node has exited because
    /// the file system is full.
    pub current_size_bytes: Option<u64>,
}

/// A decision about the space for a node's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum DiskEvent {
    /// A node was designated as a full copy, which keeps every block so that others may prune.
    FullCopyDesignated { node: NodeId },
    /// The runtime accepted a request for a larger volume.
    VolumeExpanding {
        node: NodeId,
        /// The requested size, MiB.
        #[serde(rename = "mib")]
        requested_size_mib: u64,
    },
    /// An operator accepted the loss of blocks that no running node holds.
    HistoryLossAccepted {
        /// The lost blocks.
        blocks: BlockRanges,
    },
}

impl DiskEvent {
    /// Returns the node that the event concerns, if any.
    pub fn node(&self) -> Option<&NodeId> {
        match self {
            Self::FullCopyDesignated { node } | Self::VolumeExpanding { node, .. } => Some(node),
            Self::HistoryLossAccepted { .. } => None,
        }
    }
}

impl fmt::Display for DiskEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FullCopyDesignated { node } => write!(
                f,
                "{node} is now a full copy: it keeps every block, whatever its DATA_BUDGET"
            ),
            Self::HistoryLossAccepted { blocks } => {
                write!(f, "the operator accepted the loss of {blocks}")
            }
            Self::VolumeExpanding {
                node,
                requested_size_mib: mib,
            } => {
                write!(f, "expanding the volume of {node} to {mib} MiB")
            }
        }
    }
}
