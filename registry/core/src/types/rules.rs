//! The settings that decisions depend on.

use std::{collections::BTreeSet, time::Duration};

use axolotl_common::{FaultModel, PublicKey, Zone};

use super::{platform::Platform, timings::Timings};
use crate::{
    Now,
    features::{backups::types::BackupRules, scaling::types::ObserverRules},
};

/// How much older than the heartbeat interval a report may be, and still count as recent.
const RECENT_REPORT_SLACK: Duration = Duration::from_secs(2);

/// The registry's settings, as far as the decisions of this crate depend on them.
#[derive(Clone, Debug)]
pub struct ClusterRules {
    /// Lowest number of validators that an operator may scale to.
    pub min_validators: usize,
    /// Highest number of validators that an operator may scale to.
    pub max_validators: usize,
    /// Desired number of validators, unless an operator has requested another.
    pub default_target_validators: usize,
    /// Number of synced nodes that are kept to replace validators, in addition to `max_validators`.
    pub spare_node_count: usize,
    /// Number of nodes that must register before the genesis is formed.
    pub genesis_node_count: usize,
    /// Timers of failure detection and recovery.
    pub timings: Timings,
    /// How long the registry waits for another tool to start the nodes of the genesis, before it
    /// starts any itself. Zero where the registry starts them all.
    pub external_genesis_nodes_timeout: Duration,
    /// Whether a recovery assumes that the survivors of a lost quorum may lie.
    pub survivor_fault_model: FaultModel,
    /// Whether this site accepts that the registry's operator could fork a chain with owners.
    pub trusts_operator: bool,
    /// Whether unknown keys may register without the join token.
    pub is_registration_open: bool,
    /// Whether other machines can reach the API over plain HTTP, although no operator has confirmed
    /// that this is intended.
    pub exposes_unconfirmed_plain_http: bool,
    /// Whether the operator has declared that anybody may use the chain without a token.
    pub is_declared_public: bool,
    /// Whether the operator has given up the blocks before the chain's origin.
    pub is_old_history_waived: bool,
    /// How the genesis template in the settings differs from the stored genesis, if it does.
    pub genesis_template_differences: Option<String>,
    /// Protective settings that an earlier start had, and that are neither given nor waived now.
    pub lost_protective_settings: Vec<String>,
    /// Keys that may become validators although the registry does not run their nodes.
    pub approved_validator_keys: BTreeSet<PublicKey>,
    /// How long the data of a replaced validator is kept.
    pub replaced_validator_data_ttl: Duration,
    /// When a backup is overdue.
    pub backups: BackupRules,
    /// The limits on the number of observers, and the load that each should carry.
    pub observers: ObserverRules,
    /// Bytes that the data of one node may take. The registry warns before they are used up.
    pub max_data_bytes_per_node: Option<u64>,
    /// Whether the runtime keeps the data of all its nodes on one disk.
    pub nodes_share_disk: bool,
    /// The period over which the growth of a disk is measured, to forecast when it is full.
    pub disk_forecast_window: Duration,
    /// Number of nodes that keep every block once others prune to a size budget. `None` means as
    /// many as a quorum.
    pub full_history_node_count: Option<usize>,
    /// Zones in which the runtime can start nodes. Empty if the runtime has no choice.
    pub available_zones: BTreeSet<Zone>,
    /// Whether a lease decides which of several running registries may act: see
    /// [`LeaseInputs::hold`](crate::LeaseInputs::hold).
    pub uses_leadership_lease: bool,
    /// How the nodes are deployed.
    pub platform: Platform,
}

impl ClusterRules {
    /// Returns the rules of a network with `n` validators, and neither observers nor zones. Tests
    /// and simulations start from these.
    pub fn for_validators(n: usize) -> Self {
        Self {
            min_validators: 1,
            max_validators: 10,
            default_target_validators: n,
            spare_node_count: 0,
            genesis_node_count: n,
            timings: Timings::PRODUCTION,
            external_genesis_nodes_timeout: Duration::ZERO,
            survivor_fault_model: FaultModel::Crash,
            trusts_operator: false,
            is_registration_open: false,
            exposes_unconfirmed_plain_http: false,
            is_declared_public: false,
            is_old_history_waived: false,
            genesis_template_differences: None,
            lost_protective_settings: Vec::new(),
            approved_validator_keys: BTreeSet::new(),
            replaced_validator_data_ttl: Duration::from_hours(1),
            backups: BackupRules::DEFAULT,
            observers: ObserverRules::default(),
            max_data_bytes_per_node: None,
            nodes_share_disk: false,
            disk_forecast_window: Duration::from_hours(6),
            full_history_node_count: None,
            available_zones: BTreeSet::new(),
            uses_leadership_lease: false,
            platform: Platform::Processes,
        }
    }

    /// Returns how many nodes may be alive. Observers do not count, and a replacement for a
    /// validator may exceed the limit by one.
    pub fn max_live_nodes(&self) -> usize {
        self.max_validators + self.spare_node_count
    }

    /// Returns whether a report is at most one heartbeat interval old, with some slack.
    pub fn is_recent(&self, reported_at: Now, now: Now) -> bool {
        now.saturating_sub(reported_at) < self.timings.heartbeat_interval + RECENT_REPORT_SLACK
    }
}
