//! The growth of disks, volumes that run short, and the events about them.

use std::fmt;

use axolotl_common::{BlockRanges, NodeId};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

/// Rates of growth, bytes a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Growth {
    /// Of everything on the node's disk.
    pub disk: u64,
    /// Of the node's data.
    pub data: u64,
}

impl Growth {
    /// Whether a rate differs by more than a quarter from that of `stored`, which is worth a write.
    pub(crate) fn differs_from(self, stored: Self) -> bool {
        let differs = |new: u64, old: u64| new.abs_diff(old) > old / 4;
        differs(self.disk, stored.disk) || differs(self.data, stored.data)
    }
}

/// A volume that the runtime should expand if it can.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShortVolume {
    /// Label under which the runtime runs the node.
    pub node: NodeId,
    /// Size of the file system as the node sees it, bytes; `None` if the node has exited because it is full.
    pub size: Option<u64>,
}

/// A decision about the space for a node's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum DiskEvent {
    /// A node is to keep every block.
    FullCopyDesignated {
        /// Label of the node.
        node: NodeId,
    },
    /// The runtime accepted a request for a larger volume.
    VolumeExpanding {
        /// Label of the node.
        node: NodeId,
        /// The requested size, MiB.
        mib: u64,
    },
    /// An operator gave up blocks that no running node holds.
    HistoryLossAccepted {
        /// The blocks.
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
            Self::VolumeExpanding { node, mib } => {
                write!(f, "expanding the volume of {node} to {mib} MiB")
            }
        }
    }
}
