//! Reconciles the observed state with the desired state, in passes that observe, plan and act.
//!
//! A pass runs on every change that the runtime reports, on every request or heartbeat that changes
//! something, at the end of a grace period or back-off, and on a periodic tick.
//!
//! The reconciler has no durable state of its own. After a crash at any instruction, it observes
//! again and continues. If the runtime does not answer, the reconciler retries at the next tick,
//! and starts nothing in the meantime.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axolotl_common::{NodeId, registry_api::Notice};
use axolotl_registry_core::{
    Now,
    instance::{Instance, RuntimeCommand},
    kernel::nodes::Node,
    plan::PlanAction,
};
use axolotl_registry_runtime::retries::NodeFailureCounts;
use tokio::{sync::mpsc, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    runtime::{BlockReaderSpec, Runtime, RuntimeChange, RuntimeError},
    service::{Registry, ServiceError},
};

/// The limit on queued runtime changes that are handled before the next plan.
const CHANGES_PER_PASS: usize = 64;

/// How often the runtime is asked for nodes with outdated settings. The warning about such a node
/// should clear soon after its restart, but each check inspects every node.
const STALE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How often readers are started and removed. A reader is a process that searches the retained data
/// of a node for missing blocks.
const READERS_INTERVAL: Duration = Duration::from_secs(2);

/// The reconciler's task.
pub struct Reconciler {
    registry: Registry,
    runtime: Arc<dyn Runtime>,
    runtime_changes: mpsc::Receiver<RuntimeChange>,
    tick_interval: Duration,
    /// When the runtime last listed its instances. `None` forces a listing in the next pass.
    instances_last_listed_at: Option<Now>,
    /// When the runtime is next asked for nodes with outdated settings.
    next_stale_check_at: Now,
    /// The actions of the previous plan. A plan that repeats them is followed by a pause.
    previous_actions: Vec<PlanAction>,
    stop_retries: NodeFailureCounts,
    /// Stops of processes that are hung, or did not exit at the first attempt. They run in the
    /// background, so that they do not delay other actions.
    background_stops: BTreeMap<NodeId, (Instance, StopTask)>,
    removal_retries: NodeFailureCounts,
}

type StopTask = AbortOnDropHandle<Result<(), RuntimeError>>;

/// The pause before the same actions are tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

impl Reconciler {
    /// Returns a reconciler that runs at least every `tick`.
    ///
    /// # Errors
    /// When the registry has ended.
    pub async fn new(
        registry: Registry,
        runtime: Arc<dyn Runtime>,
        changes: mpsc::Receiver<RuntimeChange>,
        tick: Duration,
    ) -> Result<Self, ServiceError> {
        // Report the capabilities at once. Requests can arrive before the first listing, and would
        // otherwise be answered as if `RUNTIME=none` were set.
        let capabilities = runtime.capabilities();
        registry
            .input(move |core, at| core.runtime().set_capabilities(at, capabilities))
            .await?;

        Ok(Self {
            registry,
            runtime,
            runtime_changes: changes,
            tick_interval: tick,
            instances_last_listed_at: None,
            next_stale_check_at: Now::ZERO,
            previous_actions: Vec::new(),
            stop_retries: NodeFailureCounts::default(),
            background_stops: BTreeMap::new(),
            removal_retries: NodeFailureCounts::default(),
        })
    }

    /// Runs until the registry ends. The nodes that it started continue to run.
    pub async fn run(self) {
        // The loops run concurrently, so that a slow call about a volume never delays healing.
        let volumes = expand_volumes(
            self.registry.clone(),
            Arc::clone(&self.runtime),
            self.tick_interval,
        );
        let readers = run_readers(self.registry.clone(), Arc::clone(&self.runtime));
        tokio::select! {
            () = self.reconcile() => {}
            Err(error) = readers => tracing::debug!(%error, "the reconciler ends with the registry"),
            Err(error) = volumes => tracing::debug!(%error, "the reconciler ends with the registry"),
        }
    }

    async fn reconcile(mut self) {
        let ending = self.registry.shutdown_token().clone();
        loop {
            let next_pass_at = match self.run_pass().await {
                Ok(next_pass_at) => next_pass_at,
                Err(error) => {
                    tracing::debug!(%error, "the reconciler ends with the registry");
                    return;
                }
            };

            let pause = next_pass_at
                .map_or(self.tick_interval, |at| {
                    at.saturating_sub(self.registry.now())
                })
                .min(self.tick_interval)
                .min(STALE_CHECK_INTERVAL);
            let handled = tokio::select! {
                biased;
                () = ending.cancelled() => return,
                change = self.runtime_changes.recv() => self.handle_change(change).await,
                () = self.registry.reconcile_requested() => Ok(()),
                () = sleep(pause) => Ok(()),
            };
            if handled.is_err() {
                return;
            }
        }
    }

    /// Handles one change from the runtime, and then the changes that are queued behind it.
    async fn handle_change(&mut self, change: Option<RuntimeChange>) -> Result<(), ServiceError> {
        match change {
            Some(RuntimeChange::Relist) | None => self.instances_last_listed_at = None,
            Some(change) => {
                self.registry
                    .input(move |core, at| core.runtime().instance_changed(at, change))
                    .await?;
            }
        }
        self.handle_queued_changes().await
    }

    /// Handles up to [`CHANGES_PER_PASS`] queued changes, so that the next plan considers them.
    async fn handle_queued_changes(&mut self) -> Result<(), ServiceError> {
        for _ in 0..CHANGES_PER_PASS {
            match self.runtime_changes.try_recv() {
                Ok(RuntimeChange::Relist) => self.instances_last_listed_at = None,
                Ok(change) => {
                    self.registry
                        .input(move |core, at| core.runtime().instance_changed(at, change))
                        .await?;
                }
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// Observes, plans and acts once. Returns the time at which the next pass is due, if any.
    async fn run_pass(&mut self) -> Result<Option<Now>, ServiceError> {
        if !self.observe_if_due().await? {
            return Ok(None);
        }

        // Actions change the state that the plan is based on, so plan again at once. If the plan
        // only repeats the previous one, nothing has changed, and a pause avoids a busy loop.
        let plan = self.registry.plan().await?;
        let next_pass_at = if plan.actions.is_empty() {
            plan.replan_at
        } else if plan.actions == self.previous_actions {
            Some(self.registry.now() + RETRY_INTERVAL)
        } else {
            Some(self.registry.now())
        };

        self.previous_actions.clone_from(&plan.actions);
        for action in plan.actions {
            self.act(action).await?;
        }

        self.check_stale().await;
        Ok(next_pass_at)
    }

    /// Performs one action of a plan, and reports the outcome to the core.
    async fn act(&mut self, action: PlanAction) -> Result<(), ServiceError> {
        if matches!(action, PlanAction::Spawn { .. }) {
            self.check_preflight().await?;
        }

        if let PlanAction::Start(node) | PlanAction::Erase(node) = &action
            && let Some((_, stop_task)) = self.background_stops.remove(node)
        {
            // The old process has exited. Let the background stop finish first, so that it cannot
            // hit the node's next process.
            if let Ok(stopped) = stop_task.await {
                self.stop_retries.record_attempt(node, &stopped);
            }
        }

        match self.registry.start_action(action).await? {
            Some(RuntimeCommand::Spawn(spec)) => match self.runtime.spawn(&spec).await {
                Ok(instance) => {
                    self.registry
                        .input(move |core, at| core.runtime().spawned(at, instance))
                        .await
                }
                Err(error) => {
                    self.count_error(&error);
                    let fault = error.notice();
                    self.registry
                        .input(move |core, at| core.runtime().spawn_failed(at, &spec.node, fault))
                        .await
                }
            },
            Some(RuntimeCommand::Stop(instance)) => {
                self.stop(&instance).await;
                Ok(())
            }
            Some(RuntimeCommand::Remove {
                node,
                instance_to_stop,
            }) => self.remove(node, instance_to_stop).await,
            Some(RuntimeCommand::DestroyKey(node)) => match self.runtime.destroy_key(&node).await {
                Ok(()) => {
                    self.registry
                        .input(move |core, at| core.runtime().key_destroyed(at, &node))
                        .await
                }
                Err(error) => self.report_disposal_failure(node, &error).await,
            },
            Some(RuntimeCommand::Erase(node)) => match self.runtime.erase(&node).await {
                Ok(()) => {
                    // Check the disk before reporting the erasure. If the core still saw a shortage
                    // of space that this erasure has resolved, it would erase more data.
                    self.check_preflight().await?;
                    self.registry
                        .input(move |core, at| core.runtime().erased(at, &node))
                        .await
                }
                Err(error) => self.report_disposal_failure(node, &error).await,
            },
            None => Ok(()),
        }
    }

    /// Stops an instance. Returns whether it is gone.
    async fn stop(&mut self, instance: &Instance) -> bool {
        let node = instance.node.clone();
        let is_hung = self
            .registry
            .with_core(move |core, _| {
                core.state()
                    .nodes
                    .node_run_by(&node)
                    .is_some_and(Node::is_hung)
            })
            .await
            .unwrap_or(false);

        let stopped = match self
            .background_stops
            .get_mut(&instance.node)
            .filter(|(earlier, _)| earlier == instance)
        {
            Some((_, stop_task)) if !stop_task.is_finished() => return false,
            Some((_, stop_task)) => stop_task.await.expect("a stop does not panic"),
            None if is_hung || self.stop_retries.has_failed(&instance.node) => {
                self.stop_in_background(instance);
                return false;
            }
            None => self.runtime.stop(instance).await,
        };
        self.background_stops.remove(&instance.node);

        if let Err(error) = &stopped {
            self.count_error(error);
        }
        if let Some(error) = self.stop_retries.record_attempt(&instance.node, &stopped) {
            tracing::warn!(node = %instance.node, %error, "cannot stop {}; will retry", instance.node);
        }
        stopped.is_ok()
    }

    fn stop_in_background(&mut self, instance: &Instance) {
        let runtime = Arc::clone(&self.runtime);
        let target = instance.clone();
        let stop_task =
            AbortOnDropHandle::new(tokio::spawn(async move { runtime.stop(&target).await }));
        self.background_stops
            .insert(instance.node.clone(), (instance.clone(), stop_task));
    }

    /// Removes a node from the runtime, once its instance has stopped.
    async fn remove(
        &mut self,
        label: NodeId,
        instance_to_stop: Option<Instance>,
    ) -> Result<(), ServiceError> {
        if let Some(instance) = instance_to_stop
            && !self.stop(&instance).await
        {
            return Ok(());
        }

        let removed = self.runtime.remove(&label).await;
        if let Some(error) = self.removal_retries.record_attempt(&label, &removed) {
            tracing::warn!(node = %label, %error, "cannot remove {label}; will retry");
        }
        match removed {
            Ok(has_data) => {
                self.registry
                    .input(move |core, at| core.runtime().removed(at, &label, has_data))
                    .await
            }
            Err(error) => {
                self.count_error(&error);
                Ok(())
            }
        }
    }

    /// Reports that a node's key or data could not be deleted, so that the core retries later.
    async fn report_disposal_failure(
        &self,
        label: NodeId,
        error: &RuntimeError,
    ) -> Result<(), ServiceError> {
        self.count_error(error);
        tracing::warn!(node = %label, %error, "cannot clean up the data of {label}; retrying in a minute");
        self.registry
            .input(move |core, at| core.runtime().disposal_failed(at, &label))
            .await
    }

    /// Asks the runtime whether it could start a new node, so that a fault is visible before a
    /// validator needs replacing.
    async fn check_preflight(&self) -> Result<(), ServiceError> {
        let release = self
            .registry
            .with_core(|core, _| core.cluster().upgrades.proven())
            .await?;
        let error = self.runtime.check(release.as_deref()).await.err();
        let fault = error.map(|error| error.notice());
        self.registry
            .input(move |core, at| core.runtime().preflight_checked(at, fault))
            .await
    }

    /// Reports the nodes that run with outdated settings, if a check is due. A failed check leaves
    /// the last result in place.
    async fn check_stale(&mut self) {
        let now = self.registry.now();
        if now < self.next_stale_check_at {
            return;
        }
        self.next_stale_check_at = now + STALE_CHECK_INTERVAL;

        match self.runtime.stale().await {
            Ok(nodes) => {
                self.registry
                    .note(move |core| core.monitoring().set_stale_nodes(nodes))
                    .await;
            }
            Err(error) => tracing::debug!(%error, "cannot check the settings of running nodes"),
        }
    }

    fn count_error(&self, error: &RuntimeError) {
        self.registry.metrics().runtime_error(error.fault.code());
    }

    /// Lists the runtime's instances at startup, once per tick, and after changes were missed.
    /// Returns `false` if the runtime does not answer.
    async fn observe_if_due(&mut self) -> Result<bool, ServiceError> {
        let is_listing_fresh = self.instances_last_listed_at.is_some_and(|listed_at| {
            self.registry.now().saturating_sub(listed_at) < self.tick_interval
        });
        if is_listing_fresh {
            return Ok(true);
        }
        let may_have_missed_changes = self.instances_last_listed_at.is_none();

        // Handle the queued changes first, because they are older than the listing. Changes that
        // arrive from here on are newer than the listing, or repeat what it shows.
        self.handle_queued_changes().await?;

        let listing = async {
            let nodes_with_data = self.runtime.chain_data().await?;
            Ok::<_, RuntimeError>((self.runtime.list().await?, nodes_with_data))
        };
        let (instances, nodes_with_data) = match listing.await {
            Ok(listing) => listing,
            Err(error) => {
                self.count_error(&error);
                self.registry.metrics().set_runtime_responded(false);
                self.instances_last_listed_at = None;
                let text = format!("the {} runtime: {error}", self.runtime.name());
                let fault = Notice::new(error.fault.code(), text);
                self.registry
                    .input(move |core, at| core.runtime().set_fault(at, Some(fault)))
                    .await?;
                return Ok(false);
            }
        };
        self.registry.metrics().set_runtime_responded(true);
        self.registry
            .input(move |core, at| core.runtime().set_fault(at, None))
            .await?;

        let unexpected_instances = self
            .registry
            .observe(instances, nodes_with_data, may_have_missed_changes)
            .await?;
        for instance in unexpected_instances {
            tracing::warn!(node = %instance.node, "stopping an unexpected instance of {}", instance.node);
            self.stop(&instance).await;
        }

        // Report the configured release before any node is started. Otherwise a node would run a
        // newly configured release without going through an upgrade.
        if let Some(setting) = self.runtime.declared_release().await {
            self.registry
                .input(move |core, at| core.runtime().declare_release(at, setting))
                .await?;
        }

        self.check_preflight().await?;
        self.instances_last_listed_at = Some(self.registry.now());
        Ok(true)
    }
}

/// Asks the runtime at every tick to expand the volumes that are short of space, and reports the
/// failures to the core.
async fn expand_volumes(
    registry: Registry,
    runtime: Arc<dyn Runtime>,
    tick: Duration,
) -> Result<!, ServiceError> {
    loop {
        sleep(tick).await;

        let volumes = registry
            .with_core(|core, at| core.runtime().volumes_to_expand(at.monotonic_now))
            .await?;
        let mut faults = Vec::new();
        for volume in volumes {
            match runtime.expand(&volume).await {
                Ok(Some(bytes)) => {
                    registry
                        .input(move |core, at| {
                            core.runtime().volume_expanding(at, volume.node, bytes)
                        })
                        .await?;
                }
                Ok(None) => {}
                Err(fault) => faults.push((volume.node, Notice::new(fault.code(), &fault))),
            }
        }

        registry
            .note(move |core| core.runtime().set_expansion_faults(faults))
            .await;
    }
}

/// Keeps a reader process running on each node's retained data that may hold missing blocks.
async fn run_readers(registry: Registry, runtime: Arc<dyn Runtime>) -> Result<!, ServiceError> {
    let mut running: Vec<NodeId> = Vec::new();
    loop {
        sleep(READERS_INTERVAL).await;
        let (wanted, release) = registry.wanted_readers().await?;

        for node in running.iter().filter(|node| !wanted.contains(node)) {
            if let Err(error) = runtime.remove_reader(node).await {
                tracing::warn!(%node, %error, "cannot remove a reader; it exits by itself");
            }
        }

        for node in wanted.iter().cloned() {
            if !running.contains(&node) {
                tracing::info!(%node, "reading the data of {node} for blocks that no running node holds");
            }
            let spec = BlockReaderSpec {
                node,
                block_offer_token: registry.reader_token(),
                program_or_image: release.clone(),
            };
            if let Err(error) = runtime.start_reader(&spec).await {
                tracing::warn!(node = %spec.node, %error, "cannot read the data of {}", spec.node);
                let fault = Notice::new(error.fault.code(), &error.fault);
                let now = registry.now();
                registry
                    .note(move |core| core.history().reader_failed(now, spec.node, fault))
                    .await;
            }
        }
        running = wanted;
    }
}
