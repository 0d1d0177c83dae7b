//! Performs the steps of an upgrade. The turn of a node is durable before the node is stopped, and its release before it
//! is started (`InstanceHandler::start`).

use std::time::Duration;

use axolotl_common::{
    NodeId, SupportedVersions,
    registry_api::{UpgradePhase, UpgradeRequest},
};

use super::{
    rollout,
    types::{
        MAX_RELEASE_LEN, NODE_TIMEOUT_S, Setback, Upgrade, UpgradeChange, UpgradeEvent, UpgradeStep,
    },
};
use crate::{
    Now,
    cluster::Cluster,
    types::{
        call::CallError,
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
        instance::RuntimeCommand,
        plan::QuorumShortfall,
        refusal::{CallRefusal, RequestFieldFault},
    },
};

/// Performs steps of an upgrade.
pub(crate) struct Upgrader<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) out: &'a mut EffectCollector,
}

impl Upgrader<'_> {
    /// Stores the upgrade.
    pub(crate) fn put(&mut self, upgrade: Upgrade) {
        self.cluster.upgrades.put(upgrade, self.out);
        let now = self.out.input_time.now;
        follow_turn(self.cluster, now);
        self.out.push(Effect::Replan);
    }

    pub(crate) fn event(&mut self, event: UpgradeEvent) {
        self.out.event(&ClusterEvent::Upgrade(event));
    }

    /// Performs a step. Returns the command for the runtime, if there is one.
    pub(crate) fn perform(&mut self, step: UpgradeStep) -> Option<RuntimeCommand> {
        // An operator may have decided otherwise since the plan was made.
        let upgrade = self.cluster.upgrades.last().cloned()?;
        match step {
            UpgradeStep::Restart(node) => return self.restart(upgrade, node),
            UpgradeStep::Revive(node) => return self.revive(upgrade, node),
            UpgradeStep::Passed(node) => {
                if upgrade.turn.as_ref() == Some(&node) {
                    self.put(Upgrade {
                        turn: None,
                        ..upgrade
                    });
                    self.event(UpgradeEvent::NodeUpgraded { node });
                }
            }
            UpgradeStep::Skip(node) => {
                if upgrade.turn.as_ref() == Some(&node) {
                    self.put(Upgrade {
                        turn: None,
                        ..upgrade
                    });
                }
            }
            UpgradeStep::Failed { node, why } => {
                if upgrade.turn.as_ref() == Some(&node) || upgrade.revived.contains(&node) {
                    self.fail(upgrade, node, why);
                }
            }
            UpgradeStep::Finish => self.finish(upgrade),
        }
        None
    }

    fn restart(&mut self, upgrade: Upgrade, node: NodeId) -> Option<RuntimeCommand> {
        let managed = self.cluster.kernel.fleet.managed().get(&node)?;
        let is_other = managed.record.last_started_release.as_deref() != upgrade.target();
        let may_begin = upgrade.phase.is_active() && upgrade.turn.is_none();
        let has_turn = upgrade.turn.as_ref() == Some(&node);
        if !is_other || !(may_begin || has_turn) {
            return None;
        }
        if may_begin {
            self.put(Upgrade {
                turn: Some(node.clone()),
                ..upgrade
            });
            let node = node.clone();
            self.event(UpgradeEvent::UpgradeRestarts { node });
        }
        follow_turn(self.cluster, self.out.input_time.now);
        self.cluster.upgrades.note_stop(self.out.input_time.now);
        self.cluster
            .kernel
            .fleet
            .order_stop(&node, self.out)
            .map(RuntimeCommand::Stop)
    }

    fn revive(&mut self, mut upgrade: Upgrade, node: NodeId) -> Option<RuntimeCommand> {
        let managed = self.cluster.kernel.fleet.managed().get(&node)?;
        if !upgrade.phase.is_active()
            || managed.record.last_started_release.as_deref() == upgrade.target()
        {
            return None;
        }
        if !upgrade.revived.contains(&node) {
            upgrade.revived.push(node.clone());
            self.put(upgrade);
            self.event(UpgradeEvent::UpgradeRestarts { node: node.clone() });
        }
        self.cluster.kernel.fleet.forget_crashes(&node);
        self.cluster
            .kernel
            .fleet
            .order_stop(&node, self.out)
            .map(RuntimeCommand::Stop)
    }

    /// Ends a turn that went badly: the node goes back first, then those before it.
    fn fail(&mut self, upgrade: Upgrade, node: NodeId, why: Setback) {
        let is_back = upgrade.phase == UpgradePhase::RollingBack;
        let converted = rollout::converted(&self.cluster.kernel, &upgrade).map(|(node, found)| {
            let known = upgrade.data_format;
            (node, Setback::DataConverted { found, known })
        });
        let barrier = converted.or_else(|| {
            let (fork, known) = (
                rollout::fork_between(&self.cluster.kernel, &upgrade)?,
                upgrade.fork,
            );
            Some((node.clone(), Setback::ForkActivated { fork, known }))
        });
        let barrier = barrier.or_else(|| {
            rollout::params_between(&self.cluster.kernel, &upgrade)
                .then(|| (node.clone(), Setback::ParamsChanged))
        });
        if is_back
            || barrier.is_some()
            || rollout::is_previous_failing(&self.cluster.kernel, &upgrade, self.out.input_time.now)
        {
            let (node, why) = barrier.unwrap_or((node, why));
            self.put(Upgrade {
                phase: UpgradePhase::Halted,
                turn: None,
                // Those of a rollback say nothing against the previous release.
                revived: if is_back { Vec::new() } else { upgrade.revived },
                fault: Some((node.clone(), why.clone())),
                ..upgrade
            });
            self.event(UpgradeEvent::UpgradeHalted { node, why });
            return;
        }
        // The time for its way back begins now.
        self.cluster.upgrades.reset_clock();
        self.put(Upgrade {
            phase: UpgradePhase::RollingBack,
            fault: Some((node.clone(), why.clone())),
            ..upgrade
        });
        self.event(UpgradeEvent::UpgradeFailed { node, why });
    }

    fn finish(&mut self, upgrade: Upgrade) {
        let is_done = upgrade.turn.is_none()
            && rollout::runs_other_release(&self.cluster.kernel, &upgrade).is_empty();
        let (phase, event) = match upgrade.phase {
            UpgradePhase::Upgrading => {
                let release = upgrade.name.clone();
                let event = UpgradeEvent::UpgradeCompleted { release };
                (UpgradePhase::Completed, event)
            }
            UpgradePhase::RollingBack => {
                (UpgradePhase::RolledBack, UpgradeEvent::UpgradeRolledBack)
            }
            _ => return,
        };
        if is_done {
            self.put(Upgrade { phase, ..upgrade });
            self.event(event);
        }
    }

    /// Begins an upgrade, or changes the terms of the one under way. `release` is the requested one, as the runtime starts
    /// it.
    pub(crate) fn begin(
        &mut self,
        request: &UpgradeRequest,
        release: String,
    ) -> Result<UpgradeEvent, CallError> {
        check(request)?;
        let Some(chain) = self.cluster.kernel.membership.chain() else {
            return Err(CallRefusal::StillForming.into());
        };
        let (n, quorum) = (chain.validators.len(), chain.validators.quorum());
        let is_halted = self.cluster.kernel.chain_progress.is_halted();
        let is_needed = n <= quorum;
        let allow_stop = request.allow_chain_halt || (is_needed && is_halted);
        if is_needed && !allow_stop {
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
        let managed = self
            .cluster
            .kernel
            .fleet
            .managed()
            .values()
            .filter(|m| m.should_run());
        let nodes = managed.count();
        if nodes == 0 {
            return Err(CallRefusal::NothingToUpgrade.into());
        }
        let last = self.cluster.upgrades.last();
        let open = last.filter(|last| last.phase.is_active() || last.phase == UpgradePhase::Paused);
        let is_same =
            |open: &Upgrade| open.release == release && open.phase != UpgradePhase::RollingBack;
        let terms = |upgrade: Upgrade| Upgrade {
            allow_stop,
            node_timeout: Duration::from_secs(request.node_timeout_s),
            ..upgrade
        };
        let mut wanted = self
            .cluster
            .kernel
            .fleet
            .managed()
            .values()
            .filter(|m| m.should_run());
        if open.is_none()
            && wanted.all(|m| m.record.last_started_release.as_ref() == Some(&release))
        {
            let release = request.release.clone();
            return Err(CallRefusal::RunsRelease { release }.into());
        }
        let upgrade = match open {
            Some(open) if is_same(open) => Upgrade {
                phase: UpgradePhase::Upgrading,
                ..open.clone()
            },
            Some(open) if !is_halted => {
                let release = open.name.clone();
                return Err(CallRefusal::UpgradeUnderWay { release }.into());
            }
            _ => {
                let versions = self.cluster.kernel.nodes.all().values().filter_map(|node| {
                    self.cluster.kernel.fleet.managed_of(&node.record)?;
                    Some(node.record.supported_versions)
                });
                let versions: Vec<SupportedVersions> = versions.collect();
                let formats = versions.iter().map(|versions| versions.data_format);
                let forks = versions.iter().map(|versions| versions.newest_fork);
                let params = versions
                    .iter()
                    .map(|versions| versions.newest_params_version);
                Upgrade {
                    release,
                    name: request.release.clone(),
                    previous: last.and_then(Upgrade::proven).map(str::to_owned),
                    phase: UpgradePhase::Upgrading,
                    allow_stop: false,
                    node_timeout: Duration::ZERO,
                    data_format: match last {
                        // Some nodes may run the release that did not work, and the way back leads to the one before it.
                        Some(last) if last.phase == UpgradePhase::Halted || open.is_some() => {
                            last.data_format
                        }
                        _ => formats.max().unwrap_or_default(),
                    },
                    fork: forks.max().unwrap_or_default(),
                    params: params.max().unwrap_or_default(),
                    turn: None,
                    fault: None,
                    revived: Vec::new(),
                }
            }
        };
        self.cluster.upgrades.note_request(is_halted);
        self.put(terms(upgrade));
        let release = request.release.clone();
        Ok(UpgradeEvent::UpgradeStarted { release, nodes })
    }

    /// Pauses, resumes or aborts the upgrade.
    pub(crate) fn change(&mut self, change: UpgradeChange) -> Result<UpgradeEvent, CallError> {
        let fits = |upgrade: &Upgrade| {
            matches!(
                (change, upgrade.phase),
                (UpgradeChange::Pause, UpgradePhase::Upgrading)
                    | (UpgradeChange::Resume, UpgradePhase::Paused)
                    | (
                        UpgradeChange::Abort,
                        UpgradePhase::Upgrading | UpgradePhase::Paused | UpgradePhase::Halted
                    )
            )
        };
        let Some(upgrade) = self.cluster.upgrades.last().cloned().filter(fits) else {
            return Err(CallRefusal::NoUpgrade.into());
        };
        let (phase, event) = match change {
            UpgradeChange::Pause => (UpgradePhase::Paused, UpgradeEvent::UpgradePaused),
            UpgradeChange::Resume => (UpgradePhase::Upgrading, UpgradeEvent::UpgradeResumed),
            UpgradeChange::Abort => {
                if let Some((node, found)) = rollout::converted(&self.cluster.kernel, &upgrade) {
                    let known = upgrade.data_format;
                    return Err(CallRefusal::NoWayBack {
                        node,
                        current_data_format: found,
                        newest_rollback_data_format: known,
                    }
                    .into());
                }
                if let Some(fork) = rollout::fork_between(&self.cluster.kernel, &upgrade) {
                    let known = upgrade.fork;
                    return Err(CallRefusal::ForkPreventsRollback {
                        fork,
                        previous_release_newest_fork: known,
                    }
                    .into());
                }
                if rollout::params_between(&self.cluster.kernel, &upgrade) {
                    return Err(CallRefusal::ParamsPreventRollback.into());
                }
                // The node whose turn it is goes back first, and has the whole time for it.
                self.cluster.upgrades.reset_clock();
                (UpgradePhase::RollingBack, UpgradeEvent::UpgradeAborted)
            }
        };
        self.put(Upgrade { phase, ..upgrade });
        Ok(event)
    }
}

/// Follows the node whose turn it is. Called before each plan.
pub(crate) fn follow_turn(cluster: &mut Cluster, now: Now) {
    let turn = cluster
        .upgrades
        .last()
        .and_then(|upgrade| upgrade.turn.as_ref());
    let works = turn.is_some_and(|node| rollout::works_with_target(cluster, node));
    if turn.is_some_and(|node| rollout::awaits_quorum(cluster, node, now)) {
        cluster.upgrades.reset_clock();
    }
    cluster.upgrades.tick(works, now);
}

fn check(request: &UpgradeRequest) -> Result<(), CallRefusal> {
    let invalid = |field, fault| Err(CallRefusal::Invalid { field, fault });
    let release = &request.release;
    if release.is_empty() {
        return invalid("release", RequestFieldFault::Missing);
    }
    if release.len() > MAX_RELEASE_LEN || release.chars().any(char::is_control) {
        let max = MAX_RELEASE_LEN;
        return invalid(
            "release",
            RequestFieldFault::Characters {
                max_characters: max,
            },
        );
    }
    if request.max_unavailable != 1 {
        let (min, max) = (1, 1);
        return invalid("max_unavailable", RequestFieldFault::Count { min, max });
    }
    let (min, max) = NODE_TIMEOUT_S;
    if !(min..=max).contains(&request.node_timeout_s) {
        let (min, max) = (min as usize, max as usize);
        return invalid("node_timeout_s", RequestFieldFault::Count { min, max });
    }
    Ok(())
}
