//! Nodes as pods of a Kubernetes cluster, each with a volume of its own.
//!
//! The registry manages pods and volume claims directly, without a StatefulSet: any node must be
//! removable, and a node whose machine is gone must be replaced although its pod stays. Labels say
//! which object belongs to which node, and the registry keeps no other state about the objects.
//! `observe.rs` defines when a node and its process count as ended.
//!
//! - Only one process uses a volume: a pod is created only after the previous one has terminated.
//! - An upgraded node runs the image that an annotation of its pod names. Any other node runs the
//!   configured image.
//! - Nothing is deleted by force. A pod on an unreachable machine is left alone, and gets the role
//!   `retired`. When the machine returns, the node follows the chain without a seat until its data
//!   is removed.
//! - The registry stops pods by eviction, so its stops count against the disruption budget like any
//!   drain.
//!
//! Deviations from the contract of [`Runtime`]: a process cannot be killed from outside its pod, so
//! `kill` deletes the pod with the shortest grace period. The key of a removed node stays in its
//! volume for as long as its pod is left alone.

mod backup;
mod blocked;
mod check;
mod cluster;
mod disruptions;
mod events;
mod keys;
mod lease;
mod machines;
mod objects;
mod observe;
mod readers;
mod rights;
mod settings;
mod template;
mod tokens;
mod volumes;
mod watch;
mod zones;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axolotl_common::{NodeId, Zone, registry_api::RuntimeInfo, tokens::TokenDerivationKey};
use axolotl_registry_core::features::upgrades::setting::ReleaseSetting;
use axolotl_registry_core::{
    instance::{Instance, ListedInstance, RuntimeCapabilities, RuntimeChange, SpawnSpec},
    types::disks::VolumeToExpand,
};
use axolotl_registry_runtime::{
    BlockReaderSpec, NodeFile, Runtime, RuntimeError, RuntimeFault, RuntimeOperation,
};
use futures::future::{BoxFuture, FutureExt, ready};
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    jiff::Timestamp,
};
use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, mpsc},
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use self::{
    cluster::{CLAIMS, CONFIG_MAPS, KubernetesApiError, KubernetesClient, Listed, PODS, SECRETS},
    objects::{
        GRACE_S, NODE, PodRoleLabel, avoiding_machines, deletion, eviction, is_placed, role_patch,
    },
    observe::{
        PodProcessState, PodStartPlan, is_deleted, is_retired, name_and_uid, pod_name,
        process_state,
    },
};
pub use backup::{BackupFiles, read_backup};
pub use check::{ClusterCheckReport, check};
pub use disruptions::DisruptionBudgetWriter;
pub use keys::destroy_key;
pub use lease::{KubernetesLease, LeaseRenewalOutcome};
pub use template::{PodTemplate, PodTemplateError};
pub use volumes::parse_quantity;

/// Time in which a stopping pod must end: its grace period, plus a margin for the kubelet.
const STOP_TIMEOUT: Duration = Duration::from_secs(GRACE_S as u64 + 5);
/// Time in which an earlier pod must free the volume before a start fails, and is tried again.
const VOLUME_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time in which the disruption budget must allow an eviction. The budget is lowered a moment after
/// the registry's rules allow the stop.
const BUDGET_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a pod is polled while it is about to end.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time in which a machine must answer for its pod's address.
const MACHINE_TIMEOUT: Duration = Duration::from_secs(2);
/// Shortest grace period; 0 would remove the pod without asking its machine.
const KILL_GRACE_S: u32 = 1;

/// Settings of pods.
#[derive(Clone, Debug)]
pub struct KubernetesOptions {
    /// Address of an API server that needs no authentication, such as `kubectl proxy`. If `None`,
    /// the API server of the ServiceAccount is used.
    pub unauthenticated_api_url: Option<String>,
    /// Namespace of all objects. If `None`, the namespace of the ServiceAccount is used.
    pub namespace: Option<String>,
    pub node_image: String,
    /// Storage class of volumes; `None`: the default one.
    pub storage_class: Option<String>,
    /// Size of a volume, such as `10Gi`.
    pub volume_size: String,
    /// Size in bytes up to which volumes are expanded. `None` disables expansion.
    pub volume_expansion_limit_bytes: Option<u64>,
    pub volume_access_mode: String,
    /// Memory of a pod, such as `512Mi`.
    pub pod_memory_size: String,
    /// CPU limit of a pod.
    pub cpu_limit_cores: Option<f64>,
    /// Whether pods may have IPv6 addresses.
    pub may_use_ipv6: bool,
    /// Whether the cluster assigns the user and group ids of pods.
    pub has_cluster_assigned_user_ids: bool,
    /// Prefix of all names.
    pub name_prefix: String,
    /// Random id of the registry's store, which marks the objects that this registry created.
    pub registry_store_id: String,
    /// URL at which pods reach this registry.
    pub registry_url: String,
    /// Derives the token of each node.
    pub token_derivation_key: TokenDerivationKey,
    /// Additional environment variables of nodes.
    pub extra_node_environment: Vec<(String, String)>,
    /// Names of the variables that contain credentials. Pods get their values from a Secret.
    pub secret_variable_names: BTreeSet<String>,
    /// Files that node settings name; each node's Secret holds a copy.
    pub node_files: Vec<NodeFile>,
    /// What the operator adds to every pod.
    pub pod_template: PodTemplate,
}

struct KubernetesRuntimeState {
    options: KubernetesOptions,
    api_client: KubernetesClient,
    /// Pods by name, as the watch last showed them.
    pods_by_name: Mutex<BTreeMap<String, Pod>>,
    /// The zone label of each machine by name; `None` if the label is missing or cannot be read.
    machine_zones: Mutex<BTreeMap<String, Option<Zone>>>,
    /// Version of the policy API. Holds `None` if the cluster lacks that API.
    policy_api_version: OnceCell<Option<&'static str>>,
    /// Whether the registry's RBAC Role was found complete, and no call has been forbidden since.
    has_verified_rbac_role: AtomicBool,
    has_listed_pods: AtomicBool,
    changes: mpsc::Sender<RuntimeChange>,
}

/// Starts nodes as pods.
pub struct KubernetesRuntime {
    inner: Arc<KubernetesRuntimeState>,
    _watcher: AbortOnDropHandle<()>,
}

impl KubernetesRuntime {
    /// Returns a runtime that reports changes of pods through `changes`. Must be called inside a
    /// tokio runtime.
    ///
    /// # Errors
    /// When this process has no ServiceAccount and no address of an API server.
    pub fn new(
        options: KubernetesOptions,
        changes: mpsc::Sender<RuntimeChange>,
    ) -> Result<Self, RuntimeFault> {
        let cluster = KubernetesClient::connect(
            options.unauthenticated_api_url.as_deref(),
            options.namespace.as_deref(),
        )?;
        let inner = Arc::new(KubernetesRuntimeState {
            options,
            api_client: cluster,
            pods_by_name: Mutex::default(),
            machine_zones: Mutex::default(),
            policy_api_version: OnceCell::new(),
            has_verified_rbac_role: AtomicBool::new(false),
            has_listed_pods: AtomicBool::new(false),
            changes: changes.clone(),
        });

        let watcher = tokio::spawn(watch::run(Arc::clone(&inner), changes));
        Ok(Self {
            inner,
            _watcher: AbortOnDropHandle::new(watcher),
        })
    }
}

impl KubernetesRuntimeState {
    /// Fetches the pods of a node from the API server, including retired ones.
    async fn pods_of(&self, node: &NodeId) -> Result<Vec<Pod>, KubernetesApiError> {
        let labels = format!("{},{NODE}={node}", self.options.pod_selector());
        let listed: Listed<Pod> = self.api_client.list(PODS, &labels).await?;
        Ok(listed.items)
    }

    async fn claims(&self) -> Result<Vec<PersistentVolumeClaim>, KubernetesApiError> {
        let listed = self
            .api_client
            .list(CLAIMS, &self.options.selector())
            .await?;
        Ok(listed.items)
    }

    async fn list(&self) -> Result<Vec<ListedInstance>, KubernetesApiError> {
        self.check_rights().await?;

        let pods: Listed<Pod> = self
            .api_client
            .list(PODS, &self.options.pod_selector())
            .await?;
        let claims = self.claims().await?;
        let mut instances =
            observe::instances(&pods.items, &claims, &self.options.registry_store_id);

        self.read_zones(&pods.items).await;
        for instance in &mut instances {
            self.locate(instance, &pods.items);
        }

        let is_first_listing = !self.has_listed_pods.swap(true, Ordering::Relaxed);
        if is_first_listing {
            self.delete_blocked(&pods.items, &claims).await;
        }
        self.report_blocked(&claims);
        Ok(instances)
    }

    /// Deletes the pods that an earlier registry process created and that never started. The
    /// settings that blocked them may have been corrected since.
    async fn delete_blocked(&self, pods: &[Pod], claims: &[PersistentVolumeClaim]) {
        for pod in pods {
            if blocked::blocking_fault(pod, claims, Timestamp::now()).is_some()
                && let Err(error) = self.delete(pod, GRACE_S).await
            {
                tracing::warn!(pod = pod_name(pod), %error, "cannot delete a pod that failed to start");
            }
        }
    }

    /// Reports for each pod whether it is blocked from starting. Uses the watch's copies of the
    /// pods, so that an outdated report cannot follow a newer one.
    fn report_blocked(&self, claims: &[PersistentVolumeClaim]) {
        let now = Timestamp::now();
        for pod in self.pods_by_name.lock().values() {
            if let Some(change) =
                blocked::blocked_report(pod, blocked::blocking_fault(pod, claims, now))
            {
                // Do not wait for room in the queue, because the receiver is waiting for this
                // listing. If the queue is full, the next listing reports again.
                let _ = self.changes.try_send(change);
            }
        }
    }

    /// Returns the uid of the ConfigMap that owns the pods, and creates it if necessary. The uid is
    /// not cached, because the garbage collector deletes every object whose owner has been deleted.
    async fn owner_uid(&self) -> Result<String, KubernetesApiError> {
        let name = self.options.owner_name();
        let mut owner = self.api_client.get(CONFIG_MAPS, &name).await;
        if owner.as_ref().is_err_and(KubernetesApiError::is_missing) {
            owner = match self
                .api_client
                .create(CONFIG_MAPS, &self.options.owner())
                .await
            {
                Err(error) if error.is_already_exists() => {
                    self.api_client.get(CONFIG_MAPS, &name).await
                }
                created => created,
            };
        }

        let metadata = &owner?["metadata"];
        if metadata["deletionTimestamp"].is_null() {
            Ok(metadata["uid"].as_str().unwrap_or_default().to_owned())
        } else {
            Err(KubernetesApiError::OwnerDeleted { name })
        }
    }

    async fn spawn(&self, spec: &SpawnSpec) -> Result<Instance, KubernetesApiError> {
        let started_at = Instant::now();
        loop {
            let pods = self.pods_of(&spec.node).await?;
            let release = observe::release_to_start(
                &pods,
                spec.spawn_attempt,
                spec.program_path_or_image.as_deref(),
            );

            match observe::plan_start(&pods, spec.spawn_attempt, release) {
                PodStartPlan::Keep(pod) => {
                    if is_retired(pod) {
                        let follower = role_patch(PodRoleLabel::Follower, None);
                        let name = pod_name(pod);
                        self.api_client.patch(PODS, name, &follower).await?;
                    }
                    return Ok(observe::instance(pod, spec.node.clone()));
                }
                PodStartPlan::Blocked(pod) => {
                    let pod = pod_name(pod).to_owned();
                    return Err(KubernetesApiError::MayRun { pod });
                }
                PodStartPlan::StopFirst(busy) => {
                    for pod in busy.iter().filter(|pod| !is_deleted(pod)) {
                        self.delete(pod, GRACE_S).await?;
                    }

                    if started_at.elapsed() >= VOLUME_RELEASE_TIMEOUT {
                        let pod = busy.first().map(|pod| pod_name(pod).to_owned());
                        let pod = pod.unwrap_or_default();
                        return Err(KubernetesApiError::StillRuns { pod });
                    }
                    sleep(POLL_INTERVAL).await;
                }
                PodStartPlan::Create {
                    generation,
                    ended_pods,
                } => {
                    for pod in ended_pods {
                        self.delete(pod, GRACE_S).await?;
                    }

                    let spec = SpawnSpec {
                        spawn_attempt: generation,
                        program_path_or_image: release.map(str::to_owned),
                        ..spec.clone()
                    };
                    return self.create_instance(&spec).await;
                }
            }
        }
    }

    /// Creates a node's volume claim unless it exists, then its Secret and its pod.
    async fn create_instance(&self, spec: &SpawnSpec) -> Result<Instance, KubernetesApiError> {
        let node = &spec.node;
        let owner = &self.owner_uid().await?;
        let mut pod = self.options.pod(spec, owner, &self.options.digest());

        let claim = volumes::new_claim(&self.api_client, &self.options, node).await?;
        let claim = match self.api_client.create(CLAIMS, &claim).await {
            Err(error) if error.is_already_exists() => {
                let name = self.options.claim_name(node);
                self.api_client.get(CLAIMS, &name).await?
            }
            created => created?,
        };

        // Restrict scheduling only while the volume has no place yet. A volume may be tied to its
        // machine, and a pod that must avoid that machine would never start.
        if !is_placed(&claim) {
            let other_pods: Vec<Pod> = self.pods_by_name.lock().values().cloned().collect();
            let under_maintenance =
                self.unlabelled_machines_in(spec.zone_under_maintenance.as_ref());
            let mut avoided = machines::unreachable(&other_pods).await;
            avoided.extend(under_maintenance.iter().map(String::as_str));

            pod = avoiding_machines(pod, &avoided);
            pod = objects::avoiding_zone(pod, spec.zone_under_maintenance.as_ref());
        }

        self.write_token(node, owner).await?;
        let created = self.api_client.create(PODS, &pod).await?;

        let name = created["metadata"]["name"].as_str().unwrap_or_default();
        let uid = created["metadata"]["uid"].as_str().unwrap_or_default();
        Ok(Instance {
            node: node.clone(),
            spawn_attempt: spec.spawn_attempt,
            runtime_info: RuntimeInfo::Kubernetes {
                pod: name.to_owned(),
            },
            runtime_handle: format!("{name}/{uid}"),
            public_rpc_url: None,
            machine: None,
        })
    }

    /// Requests the deletion of a pod, regardless of the disruption budget.
    async fn delete(&self, pod: &Pod, grace_s: u32) -> Result<(), KubernetesApiError> {
        let (name, uid) = name_and_uid(pod);
        let options = deletion(uid, grace_s);
        match self.api_client.delete(PODS, name, &options).await {
            // The uid does not match: the pod is gone, and a later pod has its name.
            Err(KubernetesApiError::Conflict { .. }) => Ok(()),
            deleted => deleted,
        }
    }

    /// Returns the pod of an instance, if it is still there.
    async fn pod(&self, instance: &Instance) -> Result<Option<Pod>, KubernetesApiError> {
        let (name, uid) = instance.runtime_handle.split_once('/').unwrap_or_default();
        if name.is_empty() {
            return Ok(None);
        }
        let pod = self.api_client.pod(name).await?;
        Ok(pod.filter(|pod| name_and_uid(pod).1 == uid))
    }

    async fn stop(&self, instance: &Instance) -> Result<(), KubernetesApiError> {
        let Some(pod) = self.pod(instance).await? else {
            return Ok(());
        };
        let (name, uid) = name_and_uid(&pod);

        if process_state(&pod).may_run() && !machines::answers(&pod, MACHINE_TIMEOUT).await {
            tracing::warn!(
                node = %instance.node,
                pod = name,
                "the host of pod {name} is unreachable; keeping the pod and its data"
            );
            return self.mark_retired(name).await;
        }

        if process_state(&pod) == PodProcessState::Running {
            let policy = self.policy().await?.unwrap_or("v1");
            let eviction = eviction(policy, name, uid);
            let started_at = Instant::now();
            loop {
                match self.api_client.evict(name, &eviction).await {
                    Err(KubernetesApiError::BudgetUsedUp)
                        if started_at.elapsed() < BUDGET_TIMEOUT =>
                    {
                        sleep(POLL_INTERVAL).await;
                    }
                    evicted => break evicted?,
                }
            }
        } else {
            self.delete(&pod, GRACE_S).await?;
        }

        self.wait_for_end(instance).await
    }

    /// Labels a pod as `retired`: the registry neither counts it as an instance nor stops it.
    async fn mark_retired(&self, pod: &str) -> Result<(), KubernetesApiError> {
        let retired = role_patch(PodRoleLabel::Retired, None);
        self.api_client.patch(PODS, pod, &retired).await.map(drop)
    }

    async fn wait_for_end(&self, instance: &Instance) -> Result<(), KubernetesApiError> {
        let started_at = Instant::now();
        while let Some(pod) = self.pod(instance).await? {
            if !process_state(&pod).may_run() {
                break;
            }
            if started_at.elapsed() >= STOP_TIMEOUT {
                let pod = pod_name(&pod).to_owned();
                return Err(KubernetesApiError::StillRuns { pod });
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Deletes the ended pods of a node, and retires the pods whose process is in an unknown state.
    /// Returns whether the node's volume still exists.
    async fn retire(&self, node: &NodeId) -> Result<bool, RuntimeFault> {
        for pod in self.pods_of(node).await? {
            if is_retired(&pod) {
                continue;
            }
            if process_state(&pod) == PodProcessState::Unknown {
                self.mark_retired(pod_name(&pod)).await?;
                continue;
            }
            if process_state(&pod).may_run() {
                let instance = format!("pod {}", pod_name(&pod));
                return Err(RuntimeFault::Running { instance });
            }
            self.delete(&pod, GRACE_S).await?;
        }
        Ok(self.has_claim(node).await?)
    }

    async fn has_claim(&self, node: &NodeId) -> Result<bool, KubernetesApiError> {
        let name = self.options.claim_name(node);
        match self.api_client.get(CLAIMS, &name).await {
            Err(error) if error.is_missing() => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// Deletes all objects of a node. If its machine is gone, the deletion completes only when the
    /// machine returns. Until then the API server keeps the pod, and the claim that the pod uses.
    async fn erase(&self, node: &NodeId) -> Result<(), KubernetesApiError> {
        readers::remove(self, node).await?;
        for pod in self.pods_of(node).await? {
            self.delete(&pod, GRACE_S).await?;
        }

        let options = serde_json::json!({ "apiVersion": "v1", "kind": "DeleteOptions" });
        let claim = self.options.claim_name(node);
        self.api_client.delete(CLAIMS, &claim, &options).await?;
        let secret = self.options.secret_name(node);
        self.api_client.delete(SECRETS, &secret, &options).await
    }
}

impl Runtime for KubernetesRuntime {
    fn name(&self) -> &'static str {
        "kubernetes"
    }

    fn capabilities(&self) -> RuntimeCapabilities {
        RuntimeCapabilities {
            starts_nodes: true,
            creates_genesis_nodes: true,
        }
    }

    fn spawn<'a>(&'a self, spec: &'a SpawnSpec) -> BoxFuture<'a, Result<Instance, RuntimeError>> {
        async move {
            let started = Box::pin(self.inner.spawn(spec)).await;
            let started =
                started.inspect_err(|error| self.inner.recheck_rights_if_forbidden(error));
            started.map_err(|error| RuntimeOperation::Start(spec.node.clone()).failed(error))
        }
        .boxed()
    }

    /// Accepts any name. Whether an image exists is not known until it is pulled for a pod.
    fn find_release<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<String, RuntimeError>> {
        ready(Ok(name.to_owned())).boxed()
    }

    fn check<'a>(&'a self, release: Option<&'a str>) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            check::try_node(&self.inner.api_client, &self.inner.options, release)
                .await
                .into_iter()
                .try_for_each(|(_, answer)| answer)
                .inspect_err(|error| self.inner.recheck_rights_if_forbidden(error))
                .map_err(|error| RuntimeOperation::Check.failed(error))
        }
        .boxed()
    }

    fn chain_data(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeError>> {
        async move {
            let claims = self.inner.claims().await;
            let claims = claims.map_err(|error| RuntimeOperation::List.failed(error))?;
            Ok(claims.iter().filter_map(observe::node_of_claim).collect())
        }
        .boxed()
    }

    fn start_reader<'a>(
        &'a self,
        spec: &'a BlockReaderSpec,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let started = Box::pin(readers::start(&self.inner, spec)).await;
            started.map_err(|fault| RuntimeOperation::Read(spec.node.clone()).failed(fault))
        }
        .boxed()
    }

    fn remove_reader<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let removed = Box::pin(readers::remove(&self.inner, node)).await;
            removed.map_err(|error| RuntimeOperation::Read(node.clone()).failed(error))
        }
        .boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedInstance>, RuntimeError>> {
        async move {
            let listed = self.inner.list().await;
            listed.map_err(|error| RuntimeOperation::List.failed(error))
        }
        .boxed()
    }

    fn declared_release(&self) -> BoxFuture<'_, Option<ReleaseSetting>> {
        self.inner.release_setting().map(Some).boxed()
    }

    fn stale(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeFault>> {
        async move { self.inner.stale().await.map_err(RuntimeFault::from) }.boxed()
    }

    fn expand<'a>(
        &'a self,
        volume: &'a VolumeToExpand,
    ) -> BoxFuture<'a, Result<Option<u64>, RuntimeFault>> {
        volumes::expand(&self.inner.api_client, &self.inner.options, volume).boxed()
    }

    fn stop<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let stopped = Box::pin(self.inner.stop(instance)).await;
            let stopped =
                stopped.inspect_err(|error| self.inner.recheck_rights_if_forbidden(error));
            stopped.map_err(|error| RuntimeOperation::Stop(instance.node.clone()).failed(error))
        }
        .boxed()
    }

    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let killed = match self.inner.pod(instance).await {
                Ok(Some(pod)) => self.inner.delete(&pod, KILL_GRACE_S).await,
                found => found.map(drop),
            };
            killed.map_err(|error| RuntimeOperation::Kill(instance.node.clone()).failed(error))
        }
        .boxed()
    }

    fn remove<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<bool, RuntimeError>> {
        async move {
            let retired = self.inner.retire(node).await;
            retired.map_err(|fault| RuntimeOperation::Remove(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn destroy_key<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let destroyed = Box::pin(self.inner.destroy_key_in_volume(node)).await;
            destroyed.map_err(|fault| RuntimeOperation::DestroyKey(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn erase<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let removed = self.inner.erase(node).await;
            removed.map_err(|error| RuntimeOperation::Erase(node.clone()).failed(error))
        }
        .boxed()
    }
}
