//! The data of removed nodes, and why it is retained.

use std::{collections::BTreeMap, fmt, time::Duration};

use axolotl_common::{BlockRanges, Epoch, Height, NodeId, PublicKey, registry_api::EventKind};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

/// Whether an operator released data before its time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Release {
    /// The data has not been released.
    #[default]
    None,
    /// The retention period is waived. The data is still kept while something needs it.
    Time,
    /// The data is erased even if something needs it.
    Forced,
}

/// A step in the disposal of retained data. A later step includes the earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeptStep {
    /// The key is destroyed.
    DestroyKey,
    /// The data is removed.
    Erase,
}

/// Data of a removed node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptData {
    /// Label under which the runtime ran the node.
    pub node: NodeId,
    /// Whether an epoch named the node's key.
    #[serde(rename = "voted")]
    pub was_validator: bool,
    /// Whether the node's chain contradicts a record of the authority.
    #[serde(rename = "conflict")]
    pub contradicts_authority_record: bool,
    /// The node's head, as last reported.
    #[serde(rename = "head")]
    pub head_height: Height,
    /// Lowest height from which on the node held every block, as last reported.
    #[serde(rename = "oldest", default)]
    pub oldest_held_height: Height,
    /// Wall clock of the removal, milliseconds since 1970.
    #[serde(rename = "removed_ms")]
    pub removed_at_unix_ms: u64,
    /// Whether the node's key was destroyed.
    #[serde(rename = "key_destroyed")]
    pub is_key_destroyed: bool,
    /// Whether an operator released the data.
    #[serde(rename = "release")]
    pub operator_release_state: Release,
    /// Whether the node was an archive.
    #[serde(rename = "archive", default)]
    pub was_archive_node: bool,
    /// The step that the runtime was asked to take and may still take. It is stored before the
    /// call, so that the next registry process can finish it.
    #[serde(rename = "ordered", default, skip_serializing_if = "Option::is_none")]
    pub ordered_step: Option<KeptStep>,
    /// The file system that holds the data, as the node last reported it.
    #[serde(rename = "disk", default, skip_serializing_if = "Option::is_none")]
    pub file_system_id: Option<u32>,
}

/// Blocks that are known to be lost, so that their absence raises no warning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedLoss {
    /// The blocks: an operator gave them up, or a restore did not have them.
    pub blocks: BlockRanges,
    /// The epoch of the last restore that is included.
    #[serde(rename = "restart")]
    pub last_included_restore_epoch: Epoch,
}

/// How much history a node is configured to keep. A longer history compares greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Depth {
    /// At least so many blocks below the head.
    Blocks(u64),
    /// Every block, or what its size budget allows while full copies keep the rest.
    All,
}

/// The state that, with the [`AcceptedLoss`], determines the chain's floor: the oldest block that
/// nodes are expected to hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFloor {
    /// The depth that each node last reported, whether or not it still runs.
    #[serde(rename = "depths")]
    pub history_depth_by_node: BTreeMap<PublicKey, Depth>,
    /// Whether the registry only presumes the accepted loss, after a restart that came without a
    /// plan.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_loss_presumed: bool,
}

impl StoredFloor {
    /// Returns the floor for a restarted chain, whose nodes are all new.
    ///
    /// If the chain had both full and pruning nodes, the full nodes still count, because the new
    /// validators get the settings of the pruning nodes. If all nodes were alike, the settings of
    /// the new nodes alone determine the floor.
    pub fn after_restart(&self) -> Self {
        let has_pruning_node = self
            .history_depth_by_node
            .values()
            .any(|depth| *depth != Depth::All);
        let mut depths = self.history_depth_by_node.clone();
        depths.retain(|_, depth| has_pruning_node && *depth == Depth::All);

        Self {
            history_depth_by_node: depths,
            is_loss_presumed: false,
        }
    }
}

impl KeptData {
    /// Returns whether the data is to be erased even if something needs it.
    pub(crate) fn is_doomed(&self) -> bool {
        self.operator_release_state == Release::Forced || self.ordered_step == Some(KeptStep::Erase)
    }

    /// Returns for how long the data is kept even if nothing needs it.
    pub(crate) fn lifetime(&self, keep_replaced: Duration) -> Duration {
        if self.was_validator && self.operator_release_state == Release::None {
            keep_replaced
        } else {
            Duration::ZERO
        }
    }
}

/// What happened to kept data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum KeptDataEvent {
    /// The key of a replaced validator was destroyed.
    KeyDestroyed { node: NodeId },
    /// The data of a replaced validator was removed.
    DataRemoved { node: NodeId },
    /// An operator released the data of a removed node.
    DataReleased { node: NodeId },
}

impl KeptDataEvent {
    /// Returns the kind of the event.
    pub fn kind(&self) -> EventKind {
        match self {
            Self::DataReleased { .. } => EventKind::Decision,
            Self::KeyDestroyed { .. } | Self::DataRemoved { .. } => EventKind::Removed,
        }
    }

    /// Returns the node that the event concerns.
    pub fn node(&self) -> &NodeId {
        match self {
            Self::KeyDestroyed { node }
            | Self::DataRemoved { node }
            | Self::DataReleased { node } => node,
        }
    }
}

impl fmt::Display for KeptDataEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeyDestroyed { node } => write!(
                f,
                "destroyed the key of {node}: it can no longer vote, and its data is kept"
            ),
            Self::DataRemoved { node } => write!(f, "deleted the data of {node}"),
            Self::DataReleased { node } => {
                write!(f, "deleting the data of {node} at the operator's request")
            }
        }
    }
}

/// Why the data of a removed node is kept, whatever its age.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum RetentionReason {
    /// A quorum of the validators is missing, or its recovery is open.
    OpenRecovery,
    /// The epoch in force has not finalised a block.
    FirstBlock,
    /// The chain of a node contradicts a record of the authority.
    OpenConflict { node: NodeId },
    /// Too few other nodes hold the blocks.
    FewCopies {
        /// The number of live nodes that hold the blocks.
        have: usize,
        /// The number of nodes that must hold the blocks.
        needed: usize,
    },
    /// The node was an archive node, and no other archive node has caught up.
    LastArchive,
}

impl fmt::Display for RetentionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LastArchive => {
                f.write_str("it is the last archive: no running node has the state of every block")
            }
            Self::OpenRecovery => f.write_str("quorum is lost, and the recovery may need the data"),
            Self::FirstBlock => f.write_str("the current epoch has not finalised a block yet"),
            Self::OpenConflict { node } => write!(
                f,
                "the chain of {node} contradicts a record of the authority, so its data is evidence; after the investigation, \
                 run: axolotl nodes prune {node}"
            ),
            Self::FewCopies { have, needed } => write!(
                f,
                "{have} other live nodes hold its blocks, {needed} required"
            ),
        }
    }
}
