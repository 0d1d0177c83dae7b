//! When the space for a node's data is used up, by the trend of the last hours, and that for the registry's back-up.

use std::{fmt, time::Duration};

use axolotl_common::NodeId;
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use crate::{nodes::disk::space, state::State};

/// The operator is warned when the space lasts for less than this, as by the alert `AxolotlDiskFullWithinADay`.
const WARN_BEFORE: Duration = Duration::from_secs(24 * 3_600);
/// The operator is warned when less than this part of the space is left, whatever the trend is.
const LEAST_PART: u64 = 20;
/// Most data of a Secret, in which a Kubernetes cluster keeps the registry's back-up, KiB.
const SECRET_KB: usize = 1_024;
/// The operator is warned when the back-up is larger, KiB: the rest lasts for hundreds of changes of the validators.
const LARGE_BACKUP_KB: usize = 768;

/// A warning about the space for a node's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum DiskWarning {
    /// By the trend, the space is used up soon.
    DiskFillsUp {
        /// Label of the node.
        node: NodeId,
        /// Whole hours until then.
        hours: u64,
    },
    /// Little space is left.
    DiskNearlyFull {
        /// Label of the node.
        node: NodeId,
        /// Megabytes left.
        left_mb: u64,
    },
    /// The cluster soon takes no newer back-up of the registry.
    BackupFillsUp {
        /// Size of the back-up, KiB.
        kb: usize,
        /// Largest size, KiB.
        most_kb: usize,
    },
}

impl fmt::Display for DiskWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskFillsUp { node, hours } => {
                write!(
                    f,
                    "{node} will run out of disk space in about {hours} h at the recent rate of growth"
                )?;
            }
            Self::DiskNearlyFull { node, left_mb } => {
                write!(f, "{node} has {left_mb} MB left for its data")?;
            }
            Self::BackupFillsUp { kb, most_kb } => {
                return write!(
                    f,
                    "the registry's in-cluster backup is {kb} KiB, and is no longer updated above {most_kb} KiB; take your own \
                     backup daily: axolotl registry backup"
                );
            }
        }
        f.write_str("; enlarge its disk or NODE_DISK, or retain fewer blocks (HISTORY_BLOCKS)")
    }
}

/// Returns the warnings about space.
pub(crate) fn disk_warnings(state: &State, backup_bytes: usize) -> Vec<DiskWarning> {
    let kb = backup_bytes.div_ceil(1 << 10);
    let backup = (kb > LARGE_BACKUP_KB).then_some(DiskWarning::BackupFillsUp {
        kb,
        most_kb: SECRET_KB,
    });
    disk_warning(state).into_iter().chain(backup).collect()
}

/// Returns the warning about the node whose space is used up first, if one is near that.
fn disk_warning(state: &State) -> Option<DiskWarning> {
    let reports = state.nodes.all().values().filter_map(|node| {
        let (_, beat) = node.live.beat.as_ref()?;
        let (left, total) = space(&beat.resources?, state.disk_limit(&node.record));
        let is_short = left < total / LEAST_PART;
        let full_in = node.live.disk.full_in().unwrap_or(Duration::MAX);
        let is_near = is_short || full_in < WARN_BEFORE;
        is_near.then_some((!is_short, full_in, left, &node.record.label))
    });
    let (is_trend, full_in, left, node) = reports.min()?;
    let node = node.clone();
    Some(match is_trend {
        true => DiskWarning::DiskFillsUp {
            node,
            hours: full_in.as_secs() / 3_600,
        },
        false => DiskWarning::DiskNearlyFull {
            node,
            left_mb: left / 1_000_000,
        },
    })
}

#[cfg(test)]
mod tests;
