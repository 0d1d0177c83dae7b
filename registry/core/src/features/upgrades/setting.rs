//! Upgrades the nodes to the release that the deployment declares in the registry's settings, as
//! the Helm chart does with `images.node` (decision 78).
//!
//! The first value of that setting is the *baseline*. Nodes that no upgrade has touched keep the
//! baseline, whatever the setting says later. Each further value starts at most one rolling
//! upgrade and is then *settled*, so an upgrade that was rolled back or aborted is not tried again.

use std::fmt;

use axolotl_common::registry_api::{DEFAULT_NODE_TIMEOUT_S, Notice, UpgradePhase, UpgradeRequest};
use serde::Serialize;

use super::{steps::Upgrader, types::SeenReleases};
use crate::{
    cluster::Cluster,
    types::{
        call::CallError, effect::EffectCollector, plan::QuorumShortfall, refusal::CallRefusal,
        stored::StoreWrite,
    },
};

/// The release in the settings of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseSetting {
    /// The release that the runtime starts if a command names none.
    pub release: String,
    /// Whether the deployment still declares this release. While the registry itself is rolled out,
    /// a replica of the previous revision still has the previous value.
    pub is_still_declared: bool,
}

/// The declared release, and the values that it has had. See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct DeclaredRelease {
    seen_releases: Option<SeenReleases>,
    runtime_default_release: Option<ReleaseSetting>,
    /// Why the upgrade to a newly declared release has not started.
    upgrade_obstacle: Option<Notice>,
}

impl DeclaredRelease {
    pub(super) fn restored(seen_releases: Option<SeenReleases>) -> Self {
        Self {
            seen_releases,
            ..Self::default()
        }
    }

    /// Returns the release to request from the runtime: `release` if given, or else the baseline.
    /// Returns `None` if the runtime's default will do.
    pub(super) fn for_runtime(&self, release: Option<&str>) -> Option<String> {
        let runtime_default = self
            .runtime_default_release
            .as_ref()
            .map(|setting| &setting.release);
        let baseline = self
            .seen_releases
            .as_ref()
            .map(|seen| &seen.first_seen_release);
        let pinned_baseline = baseline
            .filter(|_| baseline != runtime_default)
            .map(String::as_str);

        release.or(pinned_baseline).map(str::to_owned)
    }

    /// Returns the release in this process's settings, if the deployment still declares it.
    fn current_release(&self) -> Option<&str> {
        self.runtime_default_release
            .as_ref()
            .filter(|setting| setting.is_still_declared)
            .map(|setting| setting.release.as_str())
    }

    /// Marks the declared release as handled, so that it starts no further upgrade.
    pub(crate) fn settle(&mut self, out: &mut EffectCollector) {
        if let Some((seen, release)) = self.seen_releases.as_ref().zip(self.current_release()) {
            let updated = SeenReleases {
                first_seen_release: seen.first_seen_release.clone(),
                last_handled_release: release.to_owned(),
            };
            self.store(updated, out);
        }
    }

    /// Clears the obstacle, and persists `seen` if it differs from what is stored.
    fn store(&mut self, seen: SeenReleases, out: &mut EffectCollector) {
        self.upgrade_obstacle = None;

        if self.seen_releases.as_ref() != Some(&seen) {
            out.persist(StoreWrite::SeenReleases(seen.clone()));
            self.seen_releases = Some(seen);
        }
    }
}

/// Records the setting, and starts the upgrade to a newly declared release if nothing prevents it.
/// This is called repeatedly, so a refused upgrade is tried again.
pub(crate) fn follow(upgrader: &mut Upgrader<'_>, setting: ReleaseSetting) {
    let is_forming = upgrader.cluster.kernel.membership.chain().is_none();
    let declared = &mut upgrader.cluster.upgrades.declared_release;
    declared.runtime_default_release = Some(setting);
    let Some(release) = declared.current_release().map(str::to_owned) else {
        return;
    };

    // The first value becomes the baseline. So does every value before the genesis, because no
    // release has proven itself yet, and the operator must be able to correct a mistyped one.
    let Some(seen) = declared.seen_releases.as_ref().filter(|_| !is_forming) else {
        let first_seen = SeenReleases {
            first_seen_release: release.clone(),
            last_handled_release: release,
        };
        declared.store(first_seen, upgrader.effects);
        return;
    };
    if seen.last_handled_release == release {
        declared.upgrade_obstacle = None;
        return;
    }

    let needs_upgrade = !other_releases(upgrader.cluster, &release).is_empty()
        || has_open_upgrade(upgrader.cluster);
    let outcome = if needs_upgrade {
        start_upgrade(upgrader, release)
    } else {
        Ok(())
    };

    // Settle the release only after its upgrade is stored. If the registry crashes between the two
    // writes, the next process finds that upgrade open, and does not start a second one.
    let declared = &mut upgrader.cluster.upgrades.declared_release;
    match outcome {
        Ok(()) => declared.settle(upgrader.effects),
        Err(CallError::Refused(refusal)) => {
            declared.upgrade_obstacle = Some(Notice::from(&refusal));
        }
        Err(error) => declared.upgrade_obstacle = Some(Notice::new("refused", error.to_string())),
    }
}

/// Starts the upgrade to `release`, unless that upgrade is already open.
fn start_upgrade(upgrader: &mut Upgrader<'_>, release: String) -> Result<(), CallError> {
    // Refuse here if the quorum needs every validator. On a halted chain `Upgrader::begin` would
    // imply `--allow-stop`, which only an operator may give.
    if let Some(chain) = upgrader.cluster.kernel.membership.chain() {
        let validator_count = chain.validators_in_force.len();
        let quorum = chain.validators_in_force.quorum();
        if validator_count <= quorum {
            let quorum_shortfall = QuorumShortfall::Restart {
                voting_during_restart: validator_count - 1,
                validator_count,
                quorum,
            };
            return Err(CallRefusal::UpgradeStopsChain { quorum_shortfall }.into());
        }
    }

    // Leave an open upgrade to the same release as it is. An operator may have paused it, or
    // allowed it to stop the chain, and a new request would undo that.
    let last_upgrade = upgrader.cluster.upgrades.last();
    let is_already_open = has_open_upgrade(upgrader.cluster)
        && last_upgrade.and_then(|last| last.target()) == Some(&release);
    if is_already_open {
        return Ok(());
    }

    let request = UpgradeRequest {
        target_program_or_image: release.clone(),
        max_unavailable: 1,
        allow_chain_halt: false,
        node_must_vote_within_s: DEFAULT_NODE_TIMEOUT_S,
    };
    let event = upgrader.begin(&request, release)?;
    upgrader.event(event);
    Ok(())
}

/// Returns whether an upgrade is in progress or paused.
fn has_open_upgrade(cluster: &Cluster) -> bool {
    cluster
        .upgrades
        .last()
        .is_some_and(|last| last.phase.is_active() || last.phase == UpgradePhase::Paused)
}

/// Returns the releases other than `release` that managed nodes run, or would be restarted with.
fn other_releases(cluster: &Cluster, release: &str) -> Vec<String> {
    let upgrades = &cluster.upgrades;
    let seen_releases = upgrades.declared_release.seen_releases.as_ref();
    let baseline = seen_releases.map(|seen| &seen.first_seen_release);

    let mut releases: Vec<String> = cluster
        .kernel
        .managed_nodes
        .managed()
        .values()
        .filter(|managed| managed.should_run())
        .filter_map(|managed| upgrades.release_for(&managed.record).or(baseline.cloned()))
        .filter(|other| other != release)
        .collect();
    releases.sort();
    releases.dedup();
    releases
}

/// A difference between the declared release and what the nodes run, which no upgrade is resolving.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReleaseDrift {
    #[serde(rename = "release")]
    pub declared_release: String,
    /// The other releases that nodes run.
    #[serde(rename = "running")]
    pub other_running_releases: Vec<String>,
    /// Why the upgrade has not started; `None` if it was rolled back, or if an operator later
    /// requested another upgrade.
    #[serde(rename = "obstacle", skip_serializing_if = "Option::is_none")]
    pub upgrade_obstacle: Option<Notice>,
}

impl ReleaseDrift {
    /// Returns the drift of this cluster, if there is any.
    pub(crate) fn of(cluster: &Cluster) -> Option<Self> {
        let declared = &cluster.upgrades.declared_release;
        let release = declared.current_release()?;
        let running = other_releases(cluster, release);

        // Mixed releases are expected during an upgrade, unless the declared release is blocked.
        let should_warn = declared.upgrade_obstacle.is_some() || !has_open_upgrade(cluster);
        (should_warn && !running.is_empty()).then(|| Self {
            declared_release: release.to_owned(),
            other_running_releases: running,
            upgrade_obstacle: declared.upgrade_obstacle.clone(),
        })
    }
}

impl fmt::Display for ReleaseDrift {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let release = &self.declared_release;
        let running = self.other_running_releases.join(", ");
        write!(
            f,
            "KUBERNETES_IMAGE (in Helm, images.node) is {release}, but nodes run {running}"
        )?;

        match &self.upgrade_obstacle {
            Some(obstacle) => write!(f, "; the upgrade cannot start: {obstacle}"),
            None => write!(
                f,
                " after a rollback or an upgrade by command; change the setting, or run `axolotl upgrade {release}`"
            ),
        }
    }
}
