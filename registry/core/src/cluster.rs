//! The kernel's state together with each feature's. [`Core`](crate::Core) keeps the recovery machine beside it.

use std::mem::take;

use axolotl_common::genesis::GenesisError;

use crate::{
    features::{
        backups::{Backups, lag::ArchiveLag},
        history::{floor::Floor, restoration::Restoration, retention::Retention},
        maintenance::Maintenance,
        scaling::{autoscaler::Scaling, stalls::Spares},
        upgrades::Upgrades,
    },
    kernel::{feature_requests::FeatureRequests, state::KernelState},
    types::{rules::Rules, stored::Stored},
};

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Membership, nodes and their instances.
    pub kernel: KernelState,
    /// The zone under maintenance.
    pub maintenance: Maintenance,
    /// The last upgrade.
    pub upgrades: Upgrades,
    /// The desired number of observers.
    pub scaling: Scaling,
    pub(crate) spares: Spares,
    pub(crate) retention: Retention,
    pub(crate) floor: Floor,
    pub(crate) restoration: Restoration,
    pub(crate) backups: Backups,
    pub(crate) archive_lag: ArchiveLag,
}

impl Cluster {
    /// Returns the state that a store holds.
    pub(crate) fn restored(
        mut stored: Stored,
        rules: &Rules,
        wall_ms: u64,
    ) -> Result<Self, GenesisError> {
        let observers = stored
            .managed
            .values()
            .filter(|record| record.observer)
            .count();
        let mut cluster = Self {
            maintenance: Maintenance::restored(stored.maintenance.take()),
            upgrades: Upgrades::restored(stored.upgrade.take(), stored.seen_releases.take()),
            scaling: Scaling::restored(stored.observers, observers, &rules.observers),
            spares: Spares::default(),
            retention: Retention::restored(
                take(&mut stored.kept).into_values(),
                rules.keep_replaced,
                wall_ms,
            ),
            floor: Floor::restored(stored.floor.take(), stored.nodes.values()),
            restoration: Restoration::restored(take(&mut stored.accepted_loss)),
            backups: Backups::restored(take(&mut stored.backup)),
            archive_lag: ArchiveLag::default(),
            kernel: KernelState::restored(stored, rules, wall_ms)?,
        };
        cluster.publish_feature_requests();
        Ok(cluster)
    }

    /// Hands the features' claims to the kernel. It must follow each change of a feature, or the kernel would act on old claims.
    pub(crate) fn publish_feature_requests(&mut self) {
        self.kernel.feature_requests = FeatureRequests {
            cordon: self.maintenance.cordon_request(),
            restarting: self
                .upgrades
                .last()
                .and_then(|upgrade| upgrade.turn.clone()),
            excused: self.upgrades.excused(),
            spares: self.spares.kept().to_vec(),
            stalled: self.spares.stalled().cloned().collect(),
            removed: self.retention.all().keys().cloned().collect(),
        };
    }
}

#[cfg(test)]
pub(crate) mod tests;
