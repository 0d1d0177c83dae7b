//! The settings that decisions depend on.

use std::{collections::BTreeSet, time::Duration};

use axolotl_common::{FaultModel, PublicKey, Zone};

use super::{platform::Platform, timings::Timings};
use crate::{
    Now,
    features::{backups::types::BackupRules, scaling::types::ObserverRules},
};

/// A report is recent when it is no older than the heartbeat interval and this slack.
const SILENCE_SLACK: Duration = Duration::from_secs(2);

/// Settings that the rules depend on.
#[derive(Clone, Debug)]
pub struct Rules {
    /// Lower bound for scaling.
    pub min_nodes: usize,
    /// Upper bound for scaling.
    pub max_nodes: usize,
    /// Desired number of voting members.
    pub target_nodes: usize,
    /// Synced nodes that are kept to replace validators. They come on top of `max_nodes`.
    pub spare_nodes: usize,
    /// Nodes that must register before the genesis is built.
    pub genesis_nodes: usize,
    /// Timers of failure detection and recovery.
    pub timings: Timings,
    /// Nothing is started for the genesis before this time when others start its nodes; zero when the
    /// registry does.
    pub genesis_timeout: Duration,
    /// How far the survivors of a lost quorum are trusted.
    pub trust: FaultModel,
    /// Whether unknown keys may register without the join token.
    pub open_registration: bool,
    /// Whether other machines can call by plain HTTP although no operator has said that they are meant to.
    pub plain_http: bool,
    /// Where the template in the settings differs from the genesis in the store.
    pub template_differences: Option<String>,
    /// Keys that may become validators although the registry does not run their nodes.
    pub approved_keys: BTreeSet<PublicKey>,
    /// For how long the data of a replaced validator is kept.
    pub keep_replaced: Duration,
    /// When a backup is overdue.
    pub backups: BackupRules,
    /// How many observers there are, and what they bear.
    pub observers: ObserverRules,
    /// Space that the data of one node may take, bytes: the registry warns before it is used up.
    pub node_disk: Option<u64>,
    /// Whether the runtime keeps the data of all its nodes on one disk.
    pub shares_disk: bool,
    /// Time that the trend of a disk covers.
    pub disk_forecast_window: Duration,
    /// Nodes that keep every block once others prune to a size budget; `None`: as many as a quorum.
    pub full_copies: Option<usize>,
    /// Zones in which the runtime can start nodes; none where it has no choice.
    pub zones: BTreeSet<Zone>,
    /// Whether a lease decides which of several running registries may act: see
    /// [`LeaseInputs::hold`](crate::LeaseInputs::hold).
    pub takes_lease: bool,
    /// Who runs the nodes.
    pub platform: Platform,
}

impl Rules {
    /// Returns the rules of a network with `n` validators, which has neither observers nor zones: what tests and simulations
    /// begin with.
    pub fn for_validators(n: usize) -> Self {
        Self {
            min_nodes: 1,
            max_nodes: 10,
            target_nodes: n,
            spare_nodes: 0,
            genesis_nodes: n,
            timings: Timings::PRODUCTION,
            genesis_timeout: Duration::ZERO,
            trust: FaultModel::Crash,
            open_registration: false,
            plain_http: false,
            template_differences: None,
            approved_keys: BTreeSet::new(),
            keep_replaced: Duration::from_secs(3_600),
            backups: BackupRules::DEFAULT,
            observers: ObserverRules::default(),
            node_disk: None,
            shares_disk: false,
            disk_forecast_window: Duration::from_secs(6 * 3_600),
            full_copies: None,
            zones: BTreeSet::new(),
            takes_lease: false,
            platform: Platform::Processes,
        }
    }

    /// Returns how many nodes may be alive, besides observers and one replacement.
    pub fn max_living(&self) -> usize {
        self.max_nodes + self.spare_nodes
    }

    /// Whether a report of this time is no older than a heartbeat, with some slack.
    pub fn is_news(&self, at: Now, now: Now) -> bool {
        now.saturating_sub(at) < self.timings.heartbeat_interval + SILENCE_SLACK
    }
}
