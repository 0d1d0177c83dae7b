//! Warnings about space: for the data of nodes, for their size budgets, and for the registry's back-up.

use std::fmt;

use axolotl_common::{NodeId, Zone, health::DiskSpace, registry_api::Notice};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use super::full_copies;
use crate::{
    Now,
    kernel::{
        nodes::{
            Node,
            disk::{DAY, free_and_total_bytes},
        },
        state::KernelState,
    },
    types::{
        policy::{AlertPolicy, HealthConditionDeclaration},
        text::join_labels,
    },
};

/// The operator is warned when a budget is exceeded by this part of it: a node overshoots a little before it prunes.
const BUDGET_SLACK_PART: u64 = 8;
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
        /// The same in whole days.
        days: u64,
    },
    /// Little space is left.
    DiskNearlyFull {
        /// Label of the node.
        node: NodeId,
        /// Its zone.
        #[serde(skip_serializing_if = "Option::is_none")]
        zone: Option<Zone>,
        /// Megabytes left.
        left_mb: u64,
    },
    /// The runtime failed to expand volumes that run short.
    VolumeNotExpanded {
        /// Labels of the nodes.
        nodes: Vec<NodeId>,
        /// The runtime's reason for the first of them.
        fault: Notice,
    },
    /// Nodes are near their size budget or above it, and may not prune.
    FullCopiesMissing {
        /// Complete full copies.
        have: usize,
        /// Those that there must be.
        wanted: usize,
        /// Whether a trusted node holds block 1, so that full copies can be made.
        first_block_held: bool,
    },
    /// A node stays above its size budget although it may prune.
    OverBudget {
        /// Label of the node.
        node: NodeId,
        /// Size of its data, MiB.
        used_mib: u64,
        /// Its budget, MiB.
        budget_mib: u64,
    },
    /// The cluster soon takes no newer back-up of the registry.
    BackupFillsUp {
        /// Size of the back-up, KiB.
        kb: usize,
        /// Largest size, KiB.
        most_kb: usize,
    },
}

impl DiskWarning {
    /// Declares each warning as a condition.
    pub fn declarations() -> Vec<HealthConditionDeclaration> {
        let node = || NodeId::numbered(3);
        let later = AlertPolicy::warning("AxolotlDiskFullWithinAWeek").with_delay_s(60);
        vec![
            // Later alerts would only be its consequences.
            AlertPolicy::warning("AxolotlDiskFullWithinADay")
                .with_delay_s(0)
                .declare(&Self::DiskNearlyFull {
                    zone: "m2".parse().ok(),
                    node: node(),
                    left_mb: 700,
                }),
            later.declare(&Self::DiskFillsUp {
                node: node(),
                hours: 130,
                days: 5,
            }),
            later.declare(&Self::VolumeNotExpanded {
                nodes: vec![node()],
                fault: Notice::new(
                    "kubernetes_volume_at_limit",
                    "it has reached KUBERNETES_STORAGE_LIMIT=500Gi; raise the limit",
                ),
            }),
            later.declare(&Self::FullCopiesMissing {
                have: 2,
                wanted: 3,
                first_block_held: true,
            }),
            later.declare(&Self::OverBudget {
                node: node(),
                used_mib: 1_400,
                budget_mib: 1_024,
            }),
            AlertPolicy::warning("AxolotlBackupOverdue").declare(&Self::BackupFillsUp {
                kb: 800,
                most_kb: SECRET_KB,
            }),
        ]
    }
}

impl fmt::Display for DiskWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskFillsUp { node, hours, days } => {
                write!(f, "{node} will run out of disk space in about ")?;
                match days {
                    0 | 1 => write!(f, "{hours} h")?,
                    _ => write!(f, "{days} days")?,
                }
                f.write_str(" at the recent rate of growth")?;
            }
            Self::DiskNearlyFull {
                node,
                zone,
                left_mb,
            } => {
                let place = zone.as_ref().map_or(node.as_str(), Zone::as_str);
                let how = if *left_mb == 0 { "full" } else { "nearly full" };
                write!(f, "the disk of {place} is {how}: ")?;
                write!(f, "{node} has {left_mb} MB left for its data")?;
            }
            Self::VolumeNotExpanded { nodes, fault } => {
                return write!(
                    f,
                    "cannot expand the volume of {}: {fault}",
                    join_labels(nodes, ", ")
                );
            }
            Self::FullCopiesMissing {
                first_block_held: false,
                ..
            } => {
                return f.write_str(
                    "no running node holds block 1, so no full copy is designated and no node prunes to its DATA_BUDGET; \
                     start a node that holds it, or use HISTORY_BLOCKS instead",
                );
            }
            Self::FullCopiesMissing { have, wanted, .. } => {
                return write!(
                    f,
                    "{have} of {wanted} full copies hold every block, so no node prunes to its DATA_BUDGET; unless one is \
                     backfilling, start the missing ones, add a node without a budget, or lower FULL_COPIES"
                );
            }
            Self::OverBudget {
                node,
                used_mib,
                budget_mib,
            } => {
                return write!(
                    f,
                    "{node} has {used_mib} MiB of data and a DATA_BUDGET of {budget_mib} MiB; it cannot prune its state, its \
                     indexes, the last 1,000 blocks or those that a validator lacks; raise DATA_BUDGET"
                );
            }
            Self::BackupFillsUp { kb, most_kb } => {
                return write!(
                    f,
                    "the registry's in-cluster backup is {kb} KiB, and is no longer updated above {most_kb} KiB; take your own \
                     backup daily: axolotl registry backup"
                );
            }
        }
        f.write_str(
            "; enlarge its disk or NODE_DISK, or retain fewer blocks (DATA_BUDGET, HISTORY_BLOCKS)",
        )
    }
}

/// Returns the warnings about space, each for the node that it concerns most.
pub(crate) fn disk_warnings(
    state: &KernelState,
    now: Now,
    backup_bytes: usize,
    unexpanded: &[(NodeId, Notice)],
) -> Vec<DiskWarning> {
    let is_current = |node: &&Node| {
        let beat = node.volatile.last_heartbeat.as_ref();
        beat.is_some_and(|(at, _)| now.saturating_sub(*at) < state.rules.timings.unhealthy_after)
    };
    let nodes = state.nodes.all().values().filter(is_current);
    let nodes: Vec<&Node> = nodes
        .filter(|node| state.is_trusted(&node.record))
        .collect();
    let volumes = unexpanded
        .first()
        .map(|(_, fault)| DiskWarning::VolumeNotExpanded {
            nodes: unexpanded.iter().map(|(node, _)| node.clone()).collect(),
            fault: fault.clone(),
        });
    let kb = backup_bytes.div_ceil(1 << 10);
    let backup = (kb > LARGE_BACKUP_KB).then_some(DiskWarning::BackupFillsUp {
        kb,
        most_kb: SECRET_KB,
    });
    let warnings = [
        nearly_full(state, &nodes),
        fills_up(&nodes),
        volumes,
        copies_missing(state, now).or_else(|| over_budget(&nodes)),
        backup,
    ];
    warnings.into_iter().flatten().collect()
}

fn nearly_full(state: &KernelState, nodes: &[&Node]) -> Option<DiskWarning> {
    let short = nodes.iter().filter_map(|node| {
        let (_, beat) = node.volatile.last_heartbeat.as_ref()?;
        let (left, total) = free_and_total_bytes(&beat.resources?, state.disk_limit(&node.record));
        let space = DiskSpace {
            free_bytes: left,
            total_bytes: total,
        };
        space.is_nearly_full().then_some((left, &node.record.label))
    });
    // A full disk ends the heartbeats, and must not end the warning.
    let all = state.nodes.all();
    let is_in_use = |node: &Node| {
        node.record.requested_departure.is_none()
            && node.record.superseded_by.is_none()
            && !state
                .nodes
                .successors_by_label(&node.record)
                .any(|later| state.is_trusted(later))
    };
    let full = all.iter().filter_map(|(label, node)| {
        Some((
            node.free_bytes_if_disk_full()
                .filter(|_| state.is_trusted(&node.record) && is_in_use(node))?,
            label,
        ))
    });
    short
        .chain(full)
        .min()
        .map(|(left, node)| DiskWarning::DiskNearlyFull {
            zone: state.zone_of(&all[node].record).cloned(),
            node: node.clone(),
            left_mb: left / 1_000_000,
        })
}

fn fills_up(nodes: &[&Node]) -> Option<DiskWarning> {
    let filling = nodes
        .iter()
        .filter(|node| node.volatile.disk_trend.will_be_full_soon());
    let times =
        filling.filter_map(|node| Some((node.volatile.disk_trend.full_in()?, &node.record.label)));
    times.min().map(|(time, node)| DiskWarning::DiskFillsUp {
        node: node.clone(),
        hours: time.as_secs() / 3_600,
        days: time.as_secs() / DAY.as_secs(),
    })
}

fn copies_missing(state: &KernelState, now: Now) -> Option<DiskWarning> {
    if !full_copies::are_needed(state) {
        return None;
    }
    let have = full_copies::complete(state, &state.liveness_verdicts(now)).len();
    let wanted = full_copies::wanted(state);
    (have < wanted).then(|| DiskWarning::FullCopiesMissing {
        have,
        wanted,
        first_block_held: full_copies::is_first_block_held(state),
    })
}

fn over_budget(nodes: &[&Node]) -> Option<DiskWarning> {
    let budgets = nodes
        .iter()
        .filter_map(|node| Some((node.budget()?, &node.record.label)));
    let over = budgets
        .filter(|(budget, _)| budget.excess_bytes() > budget.limit_bytes / BUDGET_SLACK_PART);
    let (budget, node) = over.max_by_key(|(budget, _)| budget.excess_bytes())?;
    Some(DiskWarning::OverBudget {
        node: node.clone(),
        used_mib: budget.used_bytes >> 20,
        budget_mib: budget.limit_bytes >> 20,
    })
}

#[cfg(test)]
mod tests;
