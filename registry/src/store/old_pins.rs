//! Drops the pins of programs that are too old for this registry.
//!
//! A *pin* is a program or image that the store names for managed nodes, in place of the one in the
//! settings. It survives a stop of the chain, so the data of an old release would otherwise start
//! that release's nodes again.

use std::collections::BTreeSet;

use axolotl_common::{NodeId, registry_api::UpgradePhase};
use axolotl_registry_core::{
    features::upgrades::types::{SeenReleases, Upgrade},
    instance::StoredManagedNode,
    types::node::NodeRecord,
};

use super::{
    Store, StoreError,
    backend::{StoreTable, StoreWriteBatch},
};

/// The pinned releases, by what their nodes announced when they last registered.
#[derive(Debug, Default)]
struct PinnedReleases {
    too_old: BTreeSet<String>,
    supported: BTreeSet<String>,
}

impl PinnedReleases {
    fn judge(
        managed_nodes: &[StoredManagedNode],
        nodes: &[NodeRecord],
        upgrade: Option<&Upgrade>,
        baseline: Option<&String>,
    ) -> Self {
        // The record of such a node may be from before its release changed.
        let unfinished = upgrade.filter(|upgrade| {
            !matches!(
                upgrade.phase,
                UpgradePhase::Completed | UpgradePhase::RolledBack
            )
        });
        let is_changing_release = |label: &NodeId| {
            unfinished.is_some_and(|upgrade| {
                let failure = upgrade.failed_node_and_setback.as_ref();
                upgrade.node_being_upgraded.as_ref() == Some(label)
                    || upgrade.nodes_upgraded_without_turn.contains(label)
                    || failure.is_some_and(|(node, _)| node == label)
            })
        };

        let mut pins = Self::default();
        for managed in managed_nodes {
            let newest_record = nodes
                .iter()
                .filter(|node| node.instance_label.as_ref() == Some(&managed.label))
                .max_by_key(|node| node.node_number);
            if let Some(release) = managed.last_started_release.as_ref().or(baseline)
                && let Some(node) = newest_record
                && !is_changing_release(&managed.label)
            {
                if node.supported_versions.is_too_old() {
                    pins.too_old.insert(release.clone());
                } else {
                    pins.supported.insert(release.clone());
                }
            }
        }

        // If a release's nodes disagree, its file was replaced since the older ones started.
        pins.too_old = &pins.too_old - &pins.supported;
        pins
    }

    fn is_too_old(&self, release: Option<&str>) -> bool {
        release.is_some_and(|release| self.too_old.contains(release))
    }
}

impl Store {
    /// Drops every pin whose nodes announced a release that is too old, in one write.
    pub(crate) fn drop_old_pins(&mut self) -> Result<(), StoreError> {
        let managed_nodes: Vec<StoredManagedNode> = self
            .values(StoreTable::Managed, &[])
            .collect::<Result<_, _>>()?;
        let nodes: Vec<NodeRecord> = self
            .values(StoreTable::Nodes, &[])
            .collect::<Result<_, _>>()?;
        let upgrade: Option<Upgrade> = self.get_meta("upgrade")?;
        let seen: Option<SeenReleases> = self.get_meta("seen_releases")?;

        let baseline = seen.as_ref().map(|seen| &seen.first_seen_release);
        let pins = PinnedReleases::judge(&managed_nodes, &nodes, upgrade.as_ref(), baseline);
        if pins.too_old.is_empty() {
            return Ok(());
        }

        let mut batch = StoreWriteBatch::default();
        for mut managed in managed_nodes {
            if pins.is_too_old(managed.last_started_release.as_deref()) {
                managed.last_started_release = None;
                batch.put(StoreTable::Managed, managed.label.as_str(), &managed);
            }
        }

        if let Some(mut upgrade) = upgrade {
            if pins.too_old.contains(&upgrade.target_release) {
                batch.remove(StoreTable::Meta, "upgrade");
            } else if pins.is_too_old(upgrade.previous_release.as_deref()) {
                upgrade.previous_release = None;
                batch.put_meta("upgrade", &upgrade);
            }
        }

        // Nodes without a pin run the baseline, which may be older still. Keep the last declared
        // release if it is supported: without it, a newly declared one would start no upgrade.
        match seen {
            Some(mut seen) if pins.supported.contains(&seen.last_handled_release) => {
                seen.first_seen_release = seen.last_handled_release.clone();
                batch.put_meta("seen_releases", &seen);
            }
            _ => batch.remove(StoreTable::Meta, "seen_releases"),
        }
        self.commit(batch)?;

        for release in &pins.too_old {
            tracing::warn!(%release, "dropped the pin of a release that is too old; its nodes start with the configured release");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
