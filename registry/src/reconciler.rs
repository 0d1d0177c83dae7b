//! Reconciles the observed state with the desired state: observe, plan, act. It does so again on every change
//! that the runtime reports, on every request and heartbeat that changes something, when a grace period or
//! back-off is over, and on a tick.
//!
//! The reconciler has no durable state of its own: killed at any instruction and started again, it observes
//! and continues. A runtime that does not answer is asked again at the next tick; nothing is started
//! meanwhile.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use axolotl_common::{NodeId, registry_api::Notice};
use axolotl_registry_core::{
    Now,
    instance::{Instance, RuntimeCommand},
    kernel::nodes::Node,
    plan::PlanAction,
};
use axolotl_registry_runtime::retries::Retries;
use tokio::{sync::mpsc, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    runtime::{ReaderSpec, Runtime, RuntimeChange, RuntimeError},
    service::{Registry, ServiceError},
};

/// Most changes handled before the next plan.
const CHANGES_PER_PASS: usize = 64;

/// How often the runtime is asked for nodes with outdated settings: the warning should clear soon after a restart, but each
/// check inspects every node.
const STALE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How often the readers of kept data are checked.
const READERS_INTERVAL: Duration = Duration::from_secs(2);

/// The reconciler's task.
pub struct Reconciler {
    registry: Registry,
    runtime: Arc<dyn Runtime>,
    changes: mpsc::Receiver<RuntimeChange>,
    tick: Duration,
    /// When the runtime last listed its instances; `None` when it must list them now.
    looked: Option<Now>,
    /// When the runtime is next asked for nodes with outdated settings.
    stale_check_due: Now,
    /// The last actions: repeating the same ones may wait.
    last: Vec<PlanAction>,
    stops: Retries,
    /// Stops of processes that are hung, or did not exit at the first attempt. No other action waits for them.
    lingering: BTreeMap<NodeId, (Instance, Stopping)>,
    removals: Retries,
}

type Stopping = AbortOnDropHandle<Result<(), RuntimeError>>;

/// Pause before the same actions are tried again.
const AGAIN: Duration = Duration::from_millis(500);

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
        // Requests arrive before the first listing, and must not be answered as with RUNTIME=none.
        let capabilities = runtime.capabilities();
        registry
            .input(move |core, at| core.runtime().set_capabilities(at, capabilities))
            .await?;
        Ok(Self {
            registry,
            runtime,
            changes,
            tick,
            looked: None,
            stale_check_due: Now::ZERO,
            last: Vec::new(),
            stops: Retries::default(),
            lingering: BTreeMap::new(),
            removals: Retries::default(),
        })
    }

    /// Runs until the registry ends. The nodes that it started continue to run.
    pub async fn run(self) {
        // Side by side, so that a slow call about a volume never delays healing.
        let volumes = expand_volumes(self.registry.clone(), Arc::clone(&self.runtime), self.tick);
        let readers = run_readers(self.registry.clone(), Arc::clone(&self.runtime));
        tokio::select! {
            () = self.reconcile() => {}
            Err(error) = readers => tracing::debug!(%error, "the reconciler ends with the registry"),
            Err(error) = volumes => tracing::debug!(%error, "the reconciler ends with the registry"),
        }
    }

    async fn reconcile(mut self) {
        let ending = self.registry.ending().clone();
        loop {
            let next = match self.pass().await {
                Ok(next) => next,
                Err(error) => {
                    tracing::debug!(%error, "the reconciler ends with the registry");
                    return;
                }
            };
            let pause = next
                .map_or(self.tick, |at| at.saturating_sub(self.registry.now()))
                .min(self.tick)
                .min(STALE_CHECK_INTERVAL);
            let heard = tokio::select! {
                biased;
                () = ending.cancelled() => return,
                change = self.changes.recv() => self.take(change).await,
                () = self.registry.woken() => Ok(()),
                () = sleep(pause) => Ok(()),
            };
            if heard.is_err() {
                return;
            }
        }
    }

    async fn take(&mut self, change: Option<RuntimeChange>) -> Result<(), ServiceError> {
        match change {
            Some(RuntimeChange::Relist) | None => self.looked = None,
            Some(change) => {
                self.registry
                    .input(move |core, at| core.runtime().instance_changed(at, change))
                    .await?;
            }
        }
        self.take_waiting().await
    }

    /// Handles all waiting changes, so that the plan considers them.
    async fn take_waiting(&mut self) -> Result<(), ServiceError> {
        for _ in 0..CHANGES_PER_PASS {
            match self.changes.try_recv() {
                Ok(RuntimeChange::Relist) => self.looked = None,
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

    /// Runs one round; returns when the next one is due.
    async fn pass(&mut self) -> Result<Option<Now>, ServiceError> {
        if !self.look().await? {
            return Ok(None);
        }
        let plan = self.registry.plan().await?;
        let again = plan.actions == self.last;
        let next = match plan.actions.is_empty() {
            true => plan.replan_at,
            // Actions change the state behind the plan: plan again, at once unless nothing changed.
            false if again => Some(self.registry.now() + AGAIN),
            false => Some(self.registry.now()),
        };
        self.last.clone_from(&plan.actions);
        for action in plan.actions {
            self.act(action).await?;
        }
        self.check_stale().await;
        Ok(next)
    }

    async fn act(&mut self, action: PlanAction) -> Result<(), ServiceError> {
        if matches!(action, PlanAction::Spawn { .. }) {
            self.check().await?;
        }
        if let PlanAction::Start(node) | PlanAction::Erase(node) = &action
            && let Some((_, stopping)) = self.lingering.remove(node)
        {
            // The process has exited, and the call must not reach its successor.
            if let Ok(stopped) = stopping.await {
                self.stops.lasting(node, &stopped);
            }
        }
        match self.registry.begin(action).await? {
            Some(RuntimeCommand::Spawn(spec)) => match self.runtime.spawn(&spec).await {
                Ok(instance) => {
                    self.registry
                        .input(move |core, at| core.runtime().spawned(at, instance))
                        .await
                }
                Err(error) => {
                    self.count(&error);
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
                instance_to_stop: running,
            }) => self.remove(node, running).await,
            Some(RuntimeCommand::DestroyKey(node)) => match self.runtime.destroy_key(&node).await {
                Ok(()) => {
                    self.registry
                        .input(move |core, at| core.runtime().key_destroyed(at, &node))
                        .await
                }
                Err(error) => self.leave_data(node, &error).await,
            },
            Some(RuntimeCommand::Erase(node)) => match self.runtime.erase(&node).await {
                Ok(()) => {
                    // First, or a lack of space that has ended would cost the next data too.
                    self.check().await?;
                    self.registry
                        .input(move |core, at| core.runtime().erased(at, &node))
                        .await
                }
                Err(error) => self.leave_data(node, &error).await,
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
            .lingering
            .get_mut(&instance.node)
            .filter(|(earlier, _)| earlier == instance)
        {
            Some((_, stopping)) if !stopping.is_finished() => return false,
            Some((_, stopping)) => stopping.await.expect("a stop does not panic"),
            None if is_hung || self.stops.has_failed(&instance.node) => {
                self.stop_in_background(instance);
                return false;
            }
            None => self.runtime.stop(instance).await,
        };
        self.lingering.remove(&instance.node);
        if let Err(error) = &stopped {
            self.count(error);
        }
        if let Some(error) = self.stops.lasting(&instance.node, &stopped) {
            tracing::warn!(node = %instance.node, %error, "cannot stop {}; will retry", instance.node);
        }
        stopped.is_ok()
    }

    fn stop_in_background(&mut self, instance: &Instance) {
        let (runtime, own) = (Arc::clone(&self.runtime), instance.clone());
        let stopping =
            AbortOnDropHandle::new(tokio::spawn(async move { runtime.stop(&own).await }));
        self.lingering
            .insert(instance.node.clone(), (instance.clone(), stopping));
    }

    async fn remove(
        &mut self,
        label: NodeId,
        running: Option<Instance>,
    ) -> Result<(), ServiceError> {
        if let Some(instance) = running
            && !self.stop(&instance).await
        {
            return Ok(());
        }
        let removed = self.runtime.remove(&label).await;
        if let Some(error) = self.removals.lasting(&label, &removed) {
            tracing::warn!(node = %label, %error, "cannot remove {label}; will retry");
        }
        match removed {
            Ok(has_data) => {
                self.registry
                    .input(move |core, at| core.runtime().removed(at, &label, has_data))
                    .await
            }
            Err(error) => {
                self.count(&error);
                Ok(())
            }
        }
    }

    async fn leave_data(&self, label: NodeId, error: &RuntimeError) -> Result<(), ServiceError> {
        self.count(error);
        tracing::warn!(node = %label, %error, "cannot clean up the data of {label}; retrying in a minute");
        self.registry
            .input(move |core, at| core.runtime().disposal_failed(at, &label))
            .await
    }

    /// Asks the runtime whether it could start a new node, so that a fault shows before a validator fails.
    async fn check(&self) -> Result<(), ServiceError> {
        let release = self
            .registry
            .with_core(|core, _| core.cluster().upgrades.proven())
            .await?;
        let fault = self.runtime.check(release.as_deref()).await.err();
        let fault = fault.map(|error| error.notice());
        self.registry
            .input(move |core, at| core.runtime().preflight_checked(at, fault))
            .await
    }

    /// Reports the nodes that run with outdated settings, if a check is due. A failed check leaves the last result in place.
    async fn check_stale(&mut self) {
        let now = self.registry.now();
        if now < self.stale_check_due {
            return;
        }
        self.stale_check_due = now + STALE_CHECK_INTERVAL;
        match self.runtime.stale().await {
            Ok(nodes) => {
                self.registry
                    .note(move |core| core.monitoring().set_stale_nodes(nodes))
                    .await;
            }
            Err(error) => tracing::debug!(%error, "cannot check the settings of running nodes"),
        }
    }

    fn count(&self, error: &RuntimeError) {
        self.registry.metrics().runtime_error(error.fault.code());
    }

    /// Lists the runtime's instances at the start, after a tick, and when changes were missed; returns
    /// `false` when the runtime does not answer.
    async fn look(&mut self) -> Result<bool, ServiceError> {
        let due = |looked: Now| self.registry.now().saturating_sub(looked) >= self.tick;
        if self.looked.is_some_and(|looked| !due(looked)) {
            return Ok(true);
        }
        let missed = self.looked.is_none();
        // Changes reported before are older than what is seen now; those reported meanwhile are newer,
        // or the same once more.
        self.take_waiting().await?;
        let listing = async {
            let data = self.runtime.chain_data().await?;
            Ok::<_, RuntimeError>((self.runtime.list().await?, data))
        };
        let (found, data) = match listing.await {
            Ok(listing) => listing,
            Err(error) => {
                self.count(&error);
                self.registry.metrics().runtime_answers(false);
                self.looked = None;
                let text = format!("the {} runtime: {error}", self.runtime.name());
                let fault = Notice::new(error.fault.code(), text);
                self.registry
                    .input(move |core, at| core.runtime().set_fault(at, Some(fault)))
                    .await?;
                return Ok(false);
            }
        };
        self.registry.metrics().runtime_answers(true);
        self.registry
            .input(move |core, at| core.runtime().set_fault(at, None))
            .await?;
        for double in self.registry.observe(found, data, missed).await? {
            tracing::warn!(node = %double.node, "stopping an unexpected instance of {}", double.node);
            self.stop(&double).await;
        }
        // Before the first start of a node, which would otherwise take a new value without an upgrade.
        if let Some(setting) = self.runtime.declared_release().await {
            self.registry
                .input(move |core, at| core.runtime().declare_release(at, setting))
                .await?;
        }
        self.check().await?;
        self.looked = Some(self.registry.now());
        Ok(true)
    }
}

/// Asks the runtime at every tick to expand the volumes that run short, and reports those that it does not.
async fn expand_volumes(
    registry: Registry,
    runtime: Arc<dyn Runtime>,
    tick: Duration,
) -> Result<Infallible, ServiceError> {
    loop {
        sleep(tick).await;
        let mut faults = Vec::new();
        for volume in registry
            .with_core(|core, at| core.runtime().volumes_to_expand(at.now))
            .await?
        {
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

/// Keeps a reader running beside each node's data that may hold missing blocks.
async fn run_readers(
    registry: Registry,
    runtime: Arc<dyn Runtime>,
) -> Result<Infallible, ServiceError> {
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
            let spec = ReaderSpec {
                node,
                token: registry.reader_token(),
                release: release.clone(),
            };
            if let Err(error) = runtime.start_reader(&spec).await {
                tracing::warn!(node = %spec.node, %error, "cannot read the data of {}", spec.node);
                let (fault, now) = (
                    Notice::new(error.fault.code(), &error.fault),
                    registry.now(),
                );
                registry
                    .note(move |core| core.history().reader_failed(now, spec.node, fault))
                    .await;
            }
        }
        running = wanted;
    }
}
