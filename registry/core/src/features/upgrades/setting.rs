//! Follows a release that the deployment declares, as the Helm chart does with `images.node` (decision 78).
//!
//! The first value is the baseline: nodes that no upgrade has touched keep it, whatever the setting says later. Each further value
//! starts at most one rolling upgrade, so one that was rolled back or aborted is not tried again.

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
    /// What the runtime starts where no release is named.
    pub release: String,
    /// Whether the deployment still declares it. During a rollout, a replica of the last revision has the last value.
    pub is_current: bool,
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct Declared {
    seen: Option<SeenReleases>,
    setting: Option<ReleaseSetting>,
    /// Why the upgrade to a new value has not started.
    obstacle: Option<Notice>,
}

impl Declared {
    pub(super) fn restored(seen: Option<SeenReleases>) -> Self {
        Self {
            seen,
            ..Self::default()
        }
    }

    /// Returns what to ask the runtime for, so that it starts `release`, or else the baseline.
    pub(super) fn for_runtime(&self, release: Option<&str>) -> Option<String> {
        let own = self.setting.as_ref().map(|setting| &setting.release);
        let baseline = self.seen.as_ref().map(|seen| &seen.baseline);
        let pinned = baseline.filter(|_| baseline != own).map(String::as_str);
        release.or(pinned).map(str::to_owned)
    }

    fn current(&self) -> Option<&str> {
        let setting = self.setting.as_ref().filter(|setting| setting.is_current);
        setting.map(|setting| setting.release.as_str())
    }

    /// Notes that the current value is to start no upgrade any more.
    pub(crate) fn settle(&mut self, out: &mut EffectCollector) {
        if let Some((seen, release)) = self.seen.as_ref().zip(self.current()) {
            let (baseline, settled) = (seen.baseline.clone(), release.to_owned());
            self.put(SeenReleases { baseline, settled }, out);
        }
    }

    fn put(&mut self, seen: SeenReleases, out: &mut EffectCollector) {
        self.obstacle = None;
        if self.seen.as_ref() != Some(&seen) {
            out.persist(StoreWrite::SeenReleases(seen.clone()));
            self.seen = Some(seen);
        }
    }
}

/// Takes the setting, and starts the upgrade to a new value if nothing is in its way. Called again and again.
pub(crate) fn follow(upgrader: &mut Upgrader<'_>, setting: ReleaseSetting) {
    let is_forming = upgrader.cluster.kernel.membership.chain().is_none();
    let declared = &mut upgrader.cluster.upgrades.declared;
    declared.setting = Some(setting);
    let Some(release) = declared.current().map(str::to_owned) else {
        return;
    };
    // Before the genesis no release has proven itself, and a mistyped one must be correctable.
    let Some(seen) = declared.seen.as_ref().filter(|_| !is_forming) else {
        let (baseline, settled) = (release.clone(), release);
        return declared.put(SeenReleases { baseline, settled }, upgrader.out);
    };
    if seen.settled == release {
        declared.obstacle = None;
        return;
    }
    let outcome = match others(upgrader.cluster, &release).is_empty() && !is_open(upgrader.cluster)
    {
        true => Ok(()),
        false => start(upgrader, release),
    };
    // After the upgrade is durable. A crash between the two writes finds that upgrade open, and starts no second one.
    let declared = &mut upgrader.cluster.upgrades.declared;
    match outcome {
        Ok(()) => declared.settle(upgrader.out),
        Err(CallError::Refused(refusal)) => declared.obstacle = Some(Notice::from(&refusal)),
        Err(error) => declared.obstacle = Some(Notice::new("refused", error.to_string())),
    }
}

fn start(upgrader: &mut Upgrader<'_>, release: String) -> Result<(), CallError> {
    let chain = upgrader.cluster.kernel.membership.chain();
    let sizes = chain.map(|chain| (chain.validators.len(), chain.validators.quorum()));
    // A request on a halted chain would imply --allow-stop, which only an operator may give.
    if let Some((n, quorum)) = sizes.filter(|(n, quorum)| n <= quorum) {
        let voting = n - 1;
        let lack = QuorumShortfall::Restart {
            voting_during_restart: voting,
            validator_count: n,
            quorum,
        };
        return Err(CallRefusal::UpgradeStopsChain {
            quorum_shortfall: lack,
        }
        .into());
    }
    let last = upgrader.cluster.upgrades.last();
    // An operator may have paused it, or allowed it to stop the chain.
    if is_open(upgrader.cluster) && last.and_then(|last| last.target()) == Some(&release) {
        return Ok(());
    }
    let request = UpgradeRequest {
        release: release.clone(),
        max_unavailable: 1,
        allow_chain_halt: false,
        node_timeout_s: DEFAULT_NODE_TIMEOUT_S,
    };
    let event = upgrader.begin(&request, release)?;
    upgrader.event(event);
    Ok(())
}

fn is_open(cluster: &Cluster) -> bool {
    let last = cluster.upgrades.last();
    last.is_some_and(|last| last.phase.is_active() || last.phase == UpgradePhase::Paused)
}

/// Returns the other releases that nodes run, or would be restarted with.
fn others(cluster: &Cluster, release: &str) -> Vec<String> {
    let upgrades = &cluster.upgrades;
    let baseline = upgrades.declared.seen.as_ref().map(|seen| &seen.baseline);
    let wanted = cluster.kernel.fleet.managed().values();
    let mut found: Vec<String> = wanted
        .filter(|managed| managed.should_run())
        .filter_map(|managed| upgrades.release_for(&managed.record).or(baseline.cloned()))
        .filter(|other| other != release)
        .collect();
    found.sort();
    found.dedup();
    found
}

/// The nodes do not run the declared release, and no upgrade is taking them there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Drift {
    /// The declared release.
    pub release: String,
    /// What the nodes run.
    pub running: Vec<String>,
    /// Why the upgrade has not started; `None` if it was rolled back, or one by command came later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Notice>,
}

impl Drift {
    pub(crate) fn of(cluster: &Cluster) -> Option<Self> {
        let declared = &cluster.upgrades.declared;
        let release = declared.current()?;
        let running = others(cluster, release);
        let is_due = declared.obstacle.is_some() || !is_open(cluster);
        (is_due && !running.is_empty()).then(|| Self {
            release: release.to_owned(),
            running,
            obstacle: declared.obstacle.clone(),
        })
    }
}

impl fmt::Display for Drift {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (release, running) = (&self.release, self.running.join(", "));
        write!(
            f,
            "KUBERNETES_IMAGE (in Helm, images.node) is {release}, but nodes run {running}"
        )?;
        match &self.obstacle {
            Some(obstacle) => write!(f, "; the upgrade cannot start: {obstacle}"),
            None => write!(
                f,
                " after a rollback or an upgrade by command; change the setting, or run `axolotl upgrade {release}`"
            ),
        }
    }
}
