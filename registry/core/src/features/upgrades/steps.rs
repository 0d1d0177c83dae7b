//! Performs the steps of an upgrade, and the operator's requests about it.
//!
//! Nodes are upgraded one at a time. A node's *turn* lasts from its restart until it has proven
//! that it works. The turn is durable before the node is stopped, and the node's new release is
//! durable before the node is started (`InstanceHandler::start`).

use std::time::Duration;

use axolotl_common::{
    NodeId, SupportedVersions,
    registry_api::{UpgradePhase, UpgradeRequest},
};

use super::{
    rollout,
    types::{
        MAX_RELEASE_LEN, NODE_TIMEOUT_S, Setback, Upgrade, UpgradeDecision, UpgradeEvent,
        UpgradeStep,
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
    pub(crate) effects: &'a mut EffectCollector,
}

impl Upgrader<'_> {
    /// Stores the upgrade, and asks for a new plan.
    pub(crate) fn put(&mut self, upgrade: Upgrade) {
        self.cluster.upgrades.put(upgrade, self.effects);
        let now = self.effects.input_time.monotonic_now;
        follow_turn(self.cluster, now);
        self.effects.push(Effect::Replan);
    }

    /// Emits an event of the upgrade.
    pub(crate) fn event(&mut self, event: UpgradeEvent) {
        self.effects.event(&ClusterEvent::Upgrade(event));
    }

    /// Performs a step. Returns the command for the runtime, if there is one.
    pub(crate) fn perform(&mut self, step: UpgradeStep) -> Option<RuntimeCommand> {
        // Each step is checked against the current upgrade, because an operator may have changed
        // the upgrade since the plan was made.
        let upgrade = self.cluster.upgrades.last().cloned()?;
        match step {
            UpgradeStep::Restart(node) => return self.restart(upgrade, node),
            UpgradeStep::Revive(node) => return self.revive(upgrade, node),
            UpgradeStep::Passed(node) => {
                if upgrade.node_being_upgraded.as_ref() == Some(&node) {
                    self.put(Upgrade {
                        node_being_upgraded: None,
                        ..upgrade
                    });
                    self.event(UpgradeEvent::NodeUpgraded { node });
                }
            }
            UpgradeStep::Skip(node) => {
                if upgrade.node_being_upgraded.as_ref() == Some(&node) {
                    self.put(Upgrade {
                        node_being_upgraded: None,
                        ..upgrade
                    });
                }
            }
            UpgradeStep::Failed { node, why } => {
                if upgrade.node_being_upgraded.as_ref() == Some(&node)
                    || upgrade.nodes_upgraded_without_turn.contains(&node)
                {
                    self.fail(upgrade, node, why);
                }
            }
            UpgradeStep::Finish => self.finish(upgrade),
        }
        None
    }

    /// Starts or continues the turn of a node, and returns the command that stops the node.
    fn restart(&mut self, upgrade: Upgrade, node: NodeId) -> Option<RuntimeCommand> {
        let managed = self.cluster.kernel.managed_nodes.managed().get(&node)?;
        let runs_target = managed.record.last_started_release.as_deref() == upgrade.target();
        let may_start_turn = upgrade.phase.is_active() && upgrade.node_being_upgraded.is_none();
        let has_turn = upgrade.node_being_upgraded.as_ref() == Some(&node);
        if runs_target || !(may_start_turn || has_turn) {
            return None;
        }

        if may_start_turn {
            self.put(Upgrade {
                node_being_upgraded: Some(node.clone()),
                ..upgrade
            });
            self.event(UpgradeEvent::UpgradeRestarts { node: node.clone() });
        }

        let now = self.effects.input_time.monotonic_now;
        follow_turn(self.cluster, now);
        self.cluster.upgrades.note_stop(now);

        let fleet = &mut self.cluster.kernel.managed_nodes;
        fleet
            .order_stop(&node, self.effects)
            .map(RuntimeCommand::Stop)
    }

    /// Gives a failed node of a halted chain the target release without waiting for its turn.
    /// Returns the command that stops the node.
    fn revive(&mut self, mut upgrade: Upgrade, node: NodeId) -> Option<RuntimeCommand> {
        let managed = self.cluster.kernel.managed_nodes.managed().get(&node)?;
        let runs_target = managed.record.last_started_release.as_deref() == upgrade.target();
        if !upgrade.phase.is_active() || runs_target {
            return None;
        }

        if !upgrade.nodes_upgraded_without_turn.contains(&node) {
            upgrade.nodes_upgraded_without_turn.push(node.clone());
            self.put(upgrade);
            self.event(UpgradeEvent::UpgradeRestarts { node: node.clone() });
        }

        let fleet = &mut self.cluster.kernel.managed_nodes;
        fleet.forget_crashes(&node);
        fleet
            .order_stop(&node, self.effects)
            .map(RuntimeCommand::Stop)
    }

    /// Handles the failure of a node. The node is rolled back first, then those that were upgraded
    /// before it. If a rollback is impossible or would not help, the upgrade halts instead.
    fn fail(&mut self, upgrade: Upgrade, node: NodeId, why: Setback) {
        let is_rolling_back = upgrade.phase == UpgradePhase::RollingBack;
        let rollback_obstacle = self.rollback_obstacle(&upgrade, &node);
        let now = self.effects.input_time.monotonic_now;

        let must_halt = is_rolling_back
            || rollback_obstacle.is_some()
            || rollout::is_previous_failing(&self.cluster.kernel, &upgrade, now);
        if must_halt {
            let (node, why) = rollback_obstacle.unwrap_or((node, why));
            self.put(Upgrade {
                phase: UpgradePhase::Halted,
                node_being_upgraded: None,
                // `Upgrade::proven` takes revived nodes as evidence against the previous release.
                // Nodes that were revived during a rollback are no such evidence.
                nodes_upgraded_without_turn: if is_rolling_back {
                    Vec::new()
                } else {
                    upgrade.nodes_upgraded_without_turn
                },
                failed_node_and_setback: Some((node.clone(), why.clone())),
                ..upgrade
            });
            self.event(UpgradeEvent::UpgradeHalted { node, why });
            return;
        }

        // Give the node the full timeout for its rollback.
        self.cluster.upgrades.reset_clock();
        self.put(Upgrade {
            phase: UpgradePhase::RollingBack,
            failed_node_and_setback: Some((node.clone(), why.clone())),
            ..upgrade
        });
        self.event(UpgradeEvent::UpgradeFailed { node, why });
    }

    /// Returns why the previous release can no longer run, and the node to name in the report.
    fn rollback_obstacle(
        &self,
        upgrade: &Upgrade,
        failed_node: &NodeId,
    ) -> Option<(NodeId, Setback)> {
        let kernel = &self.cluster.kernel;

        if let Some((converted_node, found)) = rollout::node_with_newer_data_format(kernel, upgrade)
        {
            let known = upgrade.previous_release_data_format;
            return Some((converted_node, Setback::DataConverted { found, known }));
        }
        if let Some(fork) = rollout::fork_blocking_rollback(kernel, upgrade) {
            let known = upgrade.previous_release_newest_fork;
            return Some((failed_node.clone(), Setback::ForkActivated { fork, known }));
        }
        rollout::do_params_block_rollback(kernel, upgrade)
            .then(|| (failed_node.clone(), Setback::ParamsChanged))
    }

    /// Completes the upgrade or its rollback, if every node runs the target release.
    fn finish(&mut self, upgrade: Upgrade) {
        let is_done = upgrade.node_being_upgraded.is_none()
            && rollout::runs_other_release(&self.cluster.kernel, &upgrade).is_empty();

        let (phase, event) = match upgrade.phase {
            UpgradePhase::Upgrading => {
                let release = upgrade.requested_release_name.clone();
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

    /// Starts an upgrade, or resumes the open upgrade to the same release with new options.
    /// `release` is the requested release, in the form in which the runtime starts it.
    pub(crate) fn begin(
        &mut self,
        request: &UpgradeRequest,
        release: String,
    ) -> Result<UpgradeEvent, CallError> {
        validate_request(request)?;
        let kernel = &self.cluster.kernel;
        let Some(chain) = kernel.membership.chain() else {
            return Err(CallRefusal::StillForming.into());
        };

        // If the quorum needs every validator, each restart stops the chain. The operator must
        // allow that, unless the chain is already halted.
        let validator_count = chain.validators_in_force.len();
        let quorum = chain.validators_in_force.quorum();
        let is_halted = kernel.chain_progress.is_halted();
        let restart_stops_chain = validator_count <= quorum;
        let allow_stop = request.allow_chain_halt || (restart_stops_chain && is_halted);
        if restart_stops_chain && !allow_stop {
            let quorum_shortfall = QuorumShortfall::Restart {
                voting_during_restart: validator_count - 1,
                validator_count,
                quorum,
            };
            return Err(CallRefusal::UpgradeStopsChain { quorum_shortfall }.into());
        }

        let managed_nodes = kernel.managed_nodes.managed();
        let node_count = managed_nodes
            .values()
            .filter(|managed| managed.should_run())
            .count();
        if node_count == 0 {
            return Err(CallRefusal::NothingToUpgrade.into());
        }

        let last_upgrade = self.cluster.upgrades.last();
        let open_upgrade = last_upgrade
            .filter(|last| last.phase.is_active() || last.phase == UpgradePhase::Paused);
        let is_already_upgraded = open_upgrade.is_none()
            && managed_nodes
                .values()
                .filter(|managed| managed.should_run())
                .all(|managed| managed.record.last_started_release.as_ref() == Some(&release));
        if is_already_upgraded {
            let release = request.target_program_or_image.clone();
            return Err(CallRefusal::RunsRelease { release }.into());
        }

        let upgrade = match open_upgrade {
            Some(open)
                if open.target_release == release && open.phase != UpgradePhase::RollingBack =>
            {
                Upgrade {
                    phase: UpgradePhase::Upgrading,
                    ..open.clone()
                }
            }
            // A new upgrade may replace an open one only while the chain is halted.
            Some(open) if !is_halted => {
                let release = open.requested_release_name.clone();
                return Err(CallRefusal::UpgradeUnderWay { release }.into());
            }
            _ => self.new_upgrade(request, release, open_upgrade.is_some()),
        };

        self.cluster.upgrades.note_request(is_halted);
        self.put(Upgrade {
            may_stop_chain: allow_stop,
            restarted_node_vote_timeout: Duration::from_secs(request.node_must_vote_within_s),
            ..upgrade
        });
        Ok(UpgradeEvent::UpgradeStarted {
            release: request.target_program_or_image.clone(),
            nodes: node_count,
        })
    }

    /// Returns a new upgrade to `release`. It records what the nodes' current release supports,
    /// which later decides whether a rollback is possible. The caller sets `allow_stop` and
    /// `restarted_node_vote_timeout`.
    fn new_upgrade(
        &self,
        request: &UpgradeRequest,
        release: String,
        replaces_open_upgrade: bool,
    ) -> Upgrade {
        let kernel = &self.cluster.kernel;
        let last_upgrade = self.cluster.upgrades.last();

        let versions: Vec<SupportedVersions> = kernel
            .nodes
            .all()
            .values()
            .filter(|node| kernel.managed_nodes.managed_of(&node.record).is_some())
            .map(|node| node.record.supported_versions)
            .collect();
        let data_formats = versions
            .iter()
            .map(|supported| supported.data_format_version);
        let forks = versions.iter().map(|supported| supported.newest_fork);
        let params_versions = versions
            .iter()
            .map(|supported| supported.newest_params_version);

        // After an unfinished upgrade some nodes may run the release that did not work. A rollback
        // leads to the release before that one, so keep what was recorded for it.
        let unfinished_upgrade =
            last_upgrade.filter(|last| last.phase == UpgradePhase::Halted || replaces_open_upgrade);
        let (data_format, newest_fork, params_version) = match unfinished_upgrade {
            Some(last) => (
                last.previous_release_data_format,
                last.previous_release_newest_fork,
                last.previous_release_params_version,
            ),
            None => (
                data_formats.max().unwrap_or_default(),
                forks.max().unwrap_or_default(),
                params_versions.max().unwrap_or_default(),
            ),
        };

        Upgrade {
            target_release: release,
            requested_release_name: request.target_program_or_image.clone(),
            previous_release: last_upgrade.and_then(Upgrade::proven).map(str::to_owned),
            phase: UpgradePhase::Upgrading,
            may_stop_chain: false,
            restarted_node_vote_timeout: Duration::ZERO,
            previous_release_data_format: data_format,
            previous_release_newest_fork: newest_fork,
            previous_release_params_version: params_version,
            node_being_upgraded: None,
            failed_node_and_setback: None,
            nodes_upgraded_without_turn: Vec::new(),
        }
    }

    /// Pauses, resumes or aborts the upgrade.
    pub(crate) fn change(&mut self, change: UpgradeDecision) -> Result<UpgradeEvent, CallError> {
        let allows_change = |upgrade: &Upgrade| {
            matches!(
                (change, upgrade.phase),
                (UpgradeDecision::Pause, UpgradePhase::Upgrading)
                    | (UpgradeDecision::Resume, UpgradePhase::Paused)
                    | (
                        UpgradeDecision::Abort,
                        UpgradePhase::Upgrading | UpgradePhase::Paused | UpgradePhase::Halted
                    )
            )
        };
        let Some(upgrade) = self.cluster.upgrades.last().cloned().filter(allows_change) else {
            return Err(CallRefusal::NoUpgrade.into());
        };

        let (phase, event) = match change {
            UpgradeDecision::Pause => (UpgradePhase::Paused, UpgradeEvent::UpgradePaused),
            UpgradeDecision::Resume => (UpgradePhase::Upgrading, UpgradeEvent::UpgradeResumed),
            UpgradeDecision::Abort => {
                if let Some((node, found)) =
                    rollout::node_with_newer_data_format(&self.cluster.kernel, &upgrade)
                {
                    return Err(CallRefusal::NoWayBack {
                        node,
                        current_data_format: found,
                        newest_rollback_data_format: upgrade.previous_release_data_format,
                    }
                    .into());
                }
                if let Some(fork) = rollout::fork_blocking_rollback(&self.cluster.kernel, &upgrade)
                {
                    return Err(CallRefusal::ForkPreventsRollback {
                        fork,
                        previous_release_newest_fork: upgrade.previous_release_newest_fork,
                    }
                    .into());
                }
                if rollout::do_params_block_rollback(&self.cluster.kernel, &upgrade) {
                    return Err(CallRefusal::ParamsPreventRollback.into());
                }

                // The node whose turn it is gets rolled back first. Give it the full timeout.
                self.cluster.upgrades.reset_clock();
                (UpgradePhase::RollingBack, UpgradeEvent::UpgradeAborted)
            }
        };

        self.put(Upgrade { phase, ..upgrade });
        Ok(event)
    }
}

/// Updates the clock of the node whose turn it is. This is called before each plan.
pub(crate) fn follow_turn(cluster: &mut Cluster, now: Now) {
    let node_in_turn = cluster
        .upgrades
        .last()
        .and_then(|upgrade| upgrade.node_being_upgraded.as_ref());
    let is_working = node_in_turn.is_some_and(|node| rollout::works_with_target(cluster, node));

    // A node cannot prove its release while too few other validators vote, so that time must not
    // count towards its timeout.
    if node_in_turn.is_some_and(|node| rollout::awaits_quorum(cluster, node, now)) {
        cluster.upgrades.reset_clock();
    }
    cluster.upgrades.tick(is_working, now);
}

/// Checks that each field of the request is within its limits.
fn validate_request(request: &UpgradeRequest) -> Result<(), CallRefusal> {
    let invalid = |field, fault| Err(CallRefusal::Invalid { field, fault });

    let release = &request.target_program_or_image;
    if release.is_empty() {
        return invalid("release", RequestFieldFault::Missing);
    }
    if release.len() > MAX_RELEASE_LEN || release.chars().any(char::is_control) {
        let fault = RequestFieldFault::Characters {
            max_characters: MAX_RELEASE_LEN,
        };
        return invalid("release", fault);
    }

    if request.max_unavailable != 1 {
        let fault = RequestFieldFault::Count { min: 1, max: 1 };
        return invalid("max_unavailable", fault);
    }

    let (min, max) = NODE_TIMEOUT_S;
    if !(min..=max).contains(&request.node_must_vote_within_s) {
        let fault = RequestFieldFault::Count {
            min: min as usize,
            max: max as usize,
        };
        return invalid("node_timeout_s", fault);
    }
    Ok(())
}
