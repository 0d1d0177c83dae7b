//! The state of the kernel together with that of the features.
//!
//! The state machine of recoveries is not part of it: [`RegistryCore`](crate::RegistryCore) keeps that separately.

use std::mem::take;

use axolotl_common::genesis::GenesisError;

use crate::{
    features::{
        backups::{Backups, lag::ArchiveLag},
        history::{
            floor::HistoryFloorState, restoration::BlockRestoration, retention::DataRetention,
        },
        maintenance::Maintenance,
        scaling::{autoscaler::ObserverScaling, stalls::Spares},
        upgrades::Upgrades,
    },
    kernel::{feature_requests::FeaturePlannerRequests, state::KernelState},
    types::{rules::ClusterRules, stored::StoreContents},
};

/// The registry's knowledge of the cluster: the state of the kernel and of the features.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Membership, nodes and their instances.
    pub kernel: KernelState,
    /// The zone under maintenance.
    pub maintenance: Maintenance,
    /// The current or last upgrade.
    pub upgrades: Upgrades,
    /// The desired number of observers.
    pub observer_scaling: ObserverScaling,
    /// Which nodes are kept as spares, and which spares have stalled.
    pub(crate) spares: Spares,
    /// The data of removed nodes that is still on disk.
    pub(crate) removed_node_data_retention: DataRetention,
    /// How far back the chain's blocks are meant to be available.
    pub(crate) history_floor: HistoryFloorState,
    /// The restoration of missing blocks, and the losses that were accepted.
    pub(crate) block_restoration: BlockRestoration,
    /// The newest verified backups.
    pub(crate) backups: Backups,
    /// How far the backup archive is behind the chain.
    pub(crate) archive_lag: ArchiveLag,
}

impl Cluster {
    /// Rebuilds the state from the contents of the store.
    pub(crate) fn restored(
        mut stored: StoreContents,
        rules: &ClusterRules,
        wall_ms: u64,
    ) -> Result<Self, GenesisError> {
        let managed_observers = stored
            .managed_nodes
            .values()
            .filter(|record| record.is_observer)
            .count();

        // Each feature takes its part out of `stored`. The kernel comes last and consumes the rest.
        let mut cluster = Self {
            maintenance: Maintenance::restored(stored.zone_maintenance.take(), wall_ms),
            upgrades: Upgrades::restored(
                stored.upgrade.take(),
                stored.configured_node_releases.take(),
            ),
            observer_scaling: ObserverScaling::restored(
                stored.requested_observer_count,
                managed_observers,
                &rules.observers,
            ),
            spares: Spares::default(),
            removed_node_data_retention: DataRetention::restored(
                take(&mut stored.removed_nodes_kept_data).into_values(),
                rules.replaced_validator_data_ttl,
                wall_ms,
            ),
            history_floor: HistoryFloorState::restored(
                stored.block_retention_floor.take(),
                stored.nodes.values(),
            ),
            block_restoration: BlockRestoration::restored(take(&mut stored.accepted_block_loss)),
            backups: Backups::restored(take(&mut stored.newest_backups)),
            archive_lag: ArchiveLag::default(),
            kernel: KernelState::restored(stored, rules, wall_ms)?,
        };

        cluster.publish_feature_requests();
        Ok(cluster)
    }

    /// Copies the features' current requests into the kernel, which cannot read the features. This
    /// must be called after each change of a feature, or the kernel would act on stale requests.
    pub(crate) fn publish_feature_requests(&mut self) {
        self.kernel.planner_requests_from_features = FeaturePlannerRequests {
            zone_cordon: self.maintenance.cordon_request(),
            restarting_instance: self
                .upgrades
                .last()
                .and_then(|upgrade| upgrade.node_being_upgraded.clone()),
            restart_protected_until: self.upgrades.excused(),
            spares: self.spares.kept().to_vec(),
            stalled_spares: self.spares.stalled().cloned().collect(),
            removed_instances_with_data: self
                .removed_node_data_retention
                .all()
                .keys()
                .cloned()
                .collect(),
        };
    }
}

#[cfg(test)]
pub(crate) mod tests;
