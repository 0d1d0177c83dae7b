//! Rolling upgrades: restarts each managed node in turn with another release and its existing data.
//!
//! ```text
//! Upgrading ⇄ Paused          all run the release ──> Completed
//!     │ a node ends, hangs or does not vote; or the operator aborts
//! RollingBack                 all run the earlier one ──> RolledBack
//!     │ a node cannot go back, or does not vote with the earlier release either
//! Halted                      such a node is replaced like any other that failed
//! ```
//!
//! The upgrade is durable, with the node whose turn it is; each node's record names the release
//! that it was last started with. So a registry that starts continues where the last one ended.
//! `turns` decides whose turn it is and when, `rollout` judges the node whose turn it is, and
//! `steps` performs the steps.
//!
//! During its turn a node is expected to be down: it is not replaced, and no optional change of the
//! validators is made. The turn ends after a time that the operator may set, and earlier when
//! another validator fails meanwhile.

pub(crate) mod rollout;
pub mod setting;
pub(crate) mod steps;
pub(crate) mod turns;
pub mod types;

use axolotl_common::{NodeId, registry_api::UpgradePhase};

use self::{setting::DeclaredRelease, types::SeenReleases, types::Upgrade};
use crate::{
    Now,
    types::{effect::EffectCollector, instance::StoredManagedNode, stored::StoreWrite},
};

/// The last upgrade, and the clock of the node whose turn it is.
#[derive(Clone, Debug)]
pub struct Upgrades {
    last_upgrade: Option<Upgrade>,
    node_turn_clock: Option<TurnClock>,
    was_requested_during_halt: bool,
    pub(crate) declared_release: DeclaredRelease,
}

impl Upgrades {
    pub(crate) fn restored(upgrade: Option<Upgrade>, seen: Option<SeenReleases>) -> Self {
        Self {
            last_upgrade: upgrade,
            node_turn_clock: None,
            was_requested_during_halt: false,
            declared_release: DeclaredRelease::restored(seen),
        }
    }

    /// Returns the last upgrade, under way or over.
    pub fn last(&self) -> Option<&Upgrade> {
        self.last_upgrade.as_ref()
    }

    /// Returns the release of a node that is added now, or `None` for the release in the settings.
    pub fn proven(&self) -> Option<String> {
        self.for_runtime(self.last().and_then(Upgrade::proven))
    }

    /// Returns what to ask the runtime for, so that it starts a node of this release.
    pub(crate) fn for_runtime(&self, release: Option<&str>) -> Option<String> {
        self.declared_release.for_runtime(release)
    }

    /// Returns whether the operator asked this process for the upgrade while the chain was halted.
    pub(crate) fn began_in_halt(&self) -> bool {
        self.was_requested_during_halt
    }

    pub(crate) fn note_request(&mut self, is_halted: bool) {
        self.was_requested_during_halt = is_halted;
    }

    pub(crate) fn clock(&self) -> Option<&TurnClock> {
        self.node_turn_clock.as_ref()
    }

    /// Returns the release with which a managed node is started now, or `None` for the release in
    /// the settings.
    pub(crate) fn release_for(&self, record: &StoredManagedNode) -> Option<String> {
        let Some(upgrade) = &self.last_upgrade else {
            return record.last_started_release.clone();
        };

        let has_turn = upgrade.node_being_upgraded.as_ref() == Some(&record.label);
        let is_revived = upgrade.phase.is_active()
            && upgrade.nodes_upgraded_without_turn.contains(&record.label);
        let is_over = matches!(
            upgrade.phase,
            UpgradePhase::Completed | UpgradePhase::RolledBack
        );

        let release = if has_turn || is_over || is_revived {
            upgrade.target()
        } else if record.spawn_attempts == 0 {
            upgrade.proven()
        } else {
            record.last_started_release.as_deref()
        };
        release.map(str::to_owned)
    }

    /// Returns the instance whose turn it is, and until when it may be away.
    pub(crate) fn excused(&self) -> Option<(NodeId, Now)> {
        let (clock, upgrade) = self.node_turn_clock.as_ref().zip(self.last())?;
        Some((
            clock.node.clone(),
            clock.started_at + upgrade.turn_timeout(),
        ))
    }

    pub(crate) fn put(&mut self, upgrade: Upgrade, out: &mut EffectCollector) {
        out.persist(StoreWrite::Upgrade(Box::new(upgrade.clone())));
        self.last_upgrade = Some(upgrade);
    }

    /// Gives the node whose turn it is its full timeout again.
    pub(crate) fn reset_clock(&mut self) {
        self.node_turn_clock = None;
    }

    /// Starts the timeout of the turn at the first attempt to stop its node. A process that cannot
    /// be killed gets no extension.
    pub(crate) fn note_stop(&mut self, now: Now) {
        if let Some(clock) = self
            .node_turn_clock
            .as_mut()
            .filter(|clock| !clock.is_stop_sent)
        {
            clock.started_at = now;
            clock.is_stop_sent = true;
        }
    }

    /// Records whether the node whose turn it is `works` with its new release.
    pub(crate) fn tick(&mut self, works: bool, now: Now) {
        let node = self
            .last()
            .and_then(|upgrade| upgrade.node_being_upgraded.clone());

        // The clock keeps running only while the turn stays with the same node.
        let before = self
            .node_turn_clock
            .take()
            .filter(|clock| Some(&clock.node) == node.as_ref());
        self.node_turn_clock = node.map(|node| TurnClock {
            node,
            started_at: before.as_ref().map_or(now, |clock| clock.started_at),
            is_stop_sent: before.as_ref().is_some_and(|clock| clock.is_stop_sent),
            voting_or_synced_since: works.then(|| {
                before
                    .and_then(|clock| clock.voting_or_synced_since)
                    .unwrap_or(now)
            }),
        });
    }
}

/// The timing of a turn. It is not stored, so it restarts with the registry process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TurnClock {
    /// The managed node.
    pub node: NodeId,
    /// When the turn began, or when this process started.
    pub started_at: Now,
    /// Whether the runtime was asked to stop the node.
    pub is_stop_sent: bool,
    /// Since when the node says that it votes, or has caught up where it has no seat.
    pub voting_or_synced_since: Option<Now>,
}

#[cfg(test)]
mod tests;
