//! Nodes as pods of a Kubernetes cluster, each with a volume of its own.
//!
//! The registry manages pods and claims directly, without a StatefulSet: any node must be removable, and a node whose
//! machine is gone must be replaced although its pod stays. Labels say what belongs to which node; the registry keeps no
//! other state about them. See `observe.rs` for what counts as the end of a node and of its process.
//!
//! - A volume is used by one process: a pod is made only when the last one has terminated.
//! - A node has the image of its upgrade, which an annotation of the pod names; without one it has that of the settings.
//! - Nothing is deleted by force. A pod on a machine that does not answer is left alone, with the role `retired`; when the
//!   machine returns, its node follows the chain without a seat until its data is removed.
//! - The registry's own stops are evictions, and so count against the disruption budget like any drain.
//!
//! Deviations: a process cannot be killed from outside of its pod, so `kill` deletes the pod with the shortest grace
//! period. The key in the data of a removed node stays while its pod is left alone.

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
    Attempt, NodeFile, ReaderSpec, Runtime, RuntimeError, RuntimeFault,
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
    cluster::{CLAIMS, CONFIG_MAPS, Cluster, ClusterError, Listed, PODS, SECRETS},
    objects::{GRACE_S, NODE, Role, avoiding, deletion, eviction, is_placed, role},
    observe::{Process, Start, identity, is_deleted, is_retired, process},
};
pub use backup::{BackupFiles, read_backup};
pub use check::{Report, check};
pub use disruptions::PodBudget;
pub use keys::destroy_key;
pub use lease::{Lease, Renewal};
pub use template::{PodTemplate, PodTemplateError};
pub use volumes::parse_quantity;

/// Time after which a pod that is being stopped must have ended: its grace period, and what the kubelet needs.
const STOP_TIMEOUT: Duration = Duration::from_secs(GRACE_S as u64 + 5);
/// Time in which an earlier pod must free the volume before a start fails, and is tried again.
const FREE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time in which the disruption budget must allow a stop: the budget is lowered a moment after the rules allow it.
const BUDGET_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a pod is looked at that is about to end.
const POLL: Duration = Duration::from_millis(250);
/// Time in which a machine must answer for its pod's address.
const MACHINE_TIMEOUT: Duration = Duration::from_secs(2);
/// Shortest grace period; 0 would remove the pod without asking its machine.
const KILL_GRACE_S: u32 = 1;

/// Settings of pods.
#[derive(Clone, Debug)]
pub struct KubernetesOptions {
    /// Address of an API server without authentication, such as that of `kubectl proxy`; `None`: the one of the
    /// ServiceAccount.
    pub api: Option<String>,
    /// Namespace; `None`: that of the ServiceAccount.
    pub namespace: Option<String>,
    /// Image of nodes.
    pub image: String,
    /// Storage class of volumes; `None`: the default one.
    pub storage_class: Option<String>,
    /// Size of a volume, such as `10Gi`.
    pub storage_size: String,
    /// Size up to which volumes are expanded, bytes; `None`: they are not.
    pub storage_limit: Option<u64>,
    /// Access mode of volumes.
    pub access_mode: String,
    /// Memory of a pod, such as `512Mi`.
    pub memory: String,
    /// Most processors of a pod.
    pub cpus: Option<f64>,
    /// Whether pods may have IPv6 addresses.
    pub ipv6: bool,
    /// Whether the cluster assigns the user and group ids of pods.
    pub assigned_user_ids: bool,
    /// Prefix of all names.
    pub prefix: String,
    /// Random name of the store: identifies what this registry made.
    pub store_id: String,
    /// URL at which pods reach this registry.
    pub registry_url: String,
    /// Derives the token of each node.
    pub tokens: TokenDerivationKey,
    /// Further environment of nodes.
    pub environment: Vec<(String, String)>,
    /// The names of those variables whose values have credentials. Pods get them from their Secret.
    pub secret_variables: BTreeSet<String>,
    /// Files that node settings name; each node's Secret holds a copy.
    pub files: Vec<NodeFile>,
    /// What the operator adds to every pod.
    pub template: PodTemplate,
}

struct Inner {
    options: KubernetesOptions,
    cluster: Cluster,
    /// Pods by name, as the watch last showed them.
    pods: Mutex<BTreeMap<String, Pod>>,
    /// Zones of machines, as far as this process may read them.
    zones: Mutex<BTreeMap<String, Option<Zone>>>,
    /// Version of the policy API; `None` inside: the cluster has none.
    policy: OnceCell<Option<&'static str>>,
    /// Whether the Role was found to be complete, and no call was forbidden since.
    has_rights: AtomicBool,
    /// Whether this process has listed the pods before.
    has_listed: AtomicBool,
    changes: mpsc::Sender<RuntimeChange>,
}

/// Starts nodes as pods.
pub struct KubernetesRuntime {
    inner: Arc<Inner>,
    _watcher: AbortOnDropHandle<()>,
}

impl KubernetesRuntime {
    /// Returns a runtime that reports what happens through `changes`. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// When this process has no ServiceAccount and no address of an API server.
    pub fn new(
        options: KubernetesOptions,
        changes: mpsc::Sender<RuntimeChange>,
    ) -> Result<Self, RuntimeFault> {
        let cluster = Cluster::connect(options.api.as_deref(), options.namespace.as_deref())?;
        let inner = Arc::new(Inner {
            options,
            cluster,
            pods: Mutex::default(),
            zones: Mutex::default(),
            policy: OnceCell::new(),
            has_rights: AtomicBool::new(false),
            has_listed: AtomicBool::new(false),
            changes: changes.clone(),
        });
        let watcher = tokio::spawn(watch::run(Arc::clone(&inner), changes));
        Ok(Self {
            inner,
            _watcher: AbortOnDropHandle::new(watcher),
        })
    }
}

impl Inner {
    /// Returns the pods of a node as the API server has them now, those that were left alone included.
    async fn pods_of(&self, node: &NodeId) -> Result<Vec<Pod>, ClusterError> {
        let labels = format!("{},{NODE}={node}", self.options.pods());
        let listed: Listed<Pod> = self.cluster.list(PODS, &labels).await?;
        Ok(listed.items)
    }

    async fn claims(&self) -> Result<Vec<PersistentVolumeClaim>, ClusterError> {
        let listed = self.cluster.list(CLAIMS, &self.options.selector()).await?;
        Ok(listed.items)
    }

    async fn list(&self) -> Result<Vec<ListedInstance>, ClusterError> {
        self.check_rights().await?;
        let pods: Listed<Pod> = self.cluster.list(PODS, &self.options.pods()).await?;
        let claims = self.claims().await?;
        let store = &self.options.store_id;
        let mut found = observe::instances(&pods.items, &claims, store);
        self.read_zones(&pods.items).await;
        for found in &mut found {
            self.locate(found, &pods.items);
        }
        if !self.has_listed.swap(true, Ordering::Relaxed) {
            self.delete_blocked(&pods.items, &claims).await;
        }
        self.report_blocked(&claims);
        Ok(found)
    }

    /// Deletes the pods that never started under an earlier process, whose settings may have been corrected since.
    async fn delete_blocked(&self, pods: &[Pod], claims: &[PersistentVolumeClaim]) {
        for pod in pods {
            if blocked::fault(pod, claims, Timestamp::now()).is_some()
                && let Err(error) = self.delete(pod, GRACE_S).await
            {
                tracing::warn!(pod = identity(pod).0, %error, "cannot delete a pod that failed to start");
            }
        }
    }

    /// Reports for each pod whether it is blocked. Uses the watch's copies, so that no report overtakes a newer one.
    fn report_blocked(&self, claims: &[PersistentVolumeClaim]) {
        let now = Timestamp::now();
        for pod in self.pods.lock().values() {
            if let Some(change) = blocked::report(pod, blocked::fault(pod, claims, now)) {
                // The receiver is waiting for this listing. If its queue is full, the next listing reports again.
                let _ = self.changes.try_send(change);
            }
        }
    }

    /// Returns the uid of the ConfigMap that owns the pods, and creates it if necessary. Not cached: the garbage collector
    /// deletes every object that names the uid of a deleted one.
    async fn owner(&self) -> Result<String, ClusterError> {
        let name = self.options.owner_name();
        let mut owner = self.cluster.get(CONFIG_MAPS, &name).await;
        if owner.as_ref().is_err_and(ClusterError::is_missing) {
            owner = match self
                .cluster
                .create(CONFIG_MAPS, &self.options.owner())
                .await
            {
                Err(error) if error.is_taken() => self.cluster.get(CONFIG_MAPS, &name).await,
                created => created,
            };
        }
        let metadata = &owner?["metadata"];
        match metadata["deletionTimestamp"].is_null() {
            true => Ok(metadata["uid"].as_str().unwrap_or_default().to_owned()),
            false => Err(ClusterError::OwnerDeleted { name }),
        }
    }

    async fn spawn(&self, spec: &SpawnSpec) -> Result<Instance, ClusterError> {
        let begin = Instant::now();
        loop {
            let pods = self.pods_of(&spec.node).await?;
            let release = observe::release_to_start(
                &pods,
                spec.spawn_attempt,
                spec.program_path_or_image.as_deref(),
            );
            match observe::start(&pods, spec.spawn_attempt, release) {
                Start::Keep(pod) => {
                    if is_retired(pod) {
                        let follower = role(Role::Other, None);
                        let name = identity(pod).0;
                        self.cluster.patch(PODS, name, &follower).await?;
                    }
                    return Ok(observe::instance(pod, spec.node.clone()));
                }
                Start::Blocked(pod) => {
                    let pod = identity(pod).0.to_owned();
                    return Err(ClusterError::MayRun { pod });
                }
                Start::Free(busy) => {
                    for pod in busy.iter().filter(|pod| !is_deleted(pod)) {
                        self.delete(pod, GRACE_S).await?;
                    }
                    if begin.elapsed() >= FREE_TIMEOUT {
                        let pod = busy.first().map(|pod| identity(pod).0.to_owned());
                        let pod = pod.unwrap_or_default();
                        return Err(ClusterError::StillRuns { pod });
                    }
                    sleep(POLL).await;
                }
                Start::Make { generation, remove } => {
                    for pod in remove {
                        self.delete(pod, GRACE_S).await?;
                    }
                    let spec = SpawnSpec {
                        spawn_attempt: generation,
                        program_path_or_image: release.map(str::to_owned),
                        ..spec.clone()
                    };
                    return self.make(&spec).await;
                }
            }
        }
    }

    /// Makes volume, token and pod of a node.
    async fn make(&self, spec: &SpawnSpec) -> Result<Instance, ClusterError> {
        let node = &spec.node;
        let owner = &self.owner().await?;
        let mut pod = self.options.pod(spec, owner, &self.options.digest());
        let claim = volumes::new_claim(&self.cluster, &self.options, node).await?;
        let claim = match self.cluster.create(CLAIMS, &claim).await {
            Err(error) if error.is_taken() => {
                let name = self.options.claim_name(node);
                self.cluster.get(CLAIMS, &name).await?
            }
            made => made?,
        };
        // A volume may be tied to its machine, and a pod that avoids that would never start.
        if !is_placed(&claim) {
            let others: Vec<Pod> = self.pods.lock().values().cloned().collect();
            let reserved = self.hosts_named(spec.zone_under_maintenance.as_ref());
            let mut avoided = machines::unreachable(&others).await;
            avoided.extend(reserved.iter().map(String::as_str));
            pod = avoiding(pod, &avoided);
            pod = objects::outside(pod, spec.zone_under_maintenance.as_ref());
        }
        self.write_token(node, owner).await?;
        let made = self.cluster.create(PODS, &pod).await?;
        let text = |name: &str| made["metadata"][name].as_str().unwrap_or_default();
        let (name, uid) = (text("name"), text("uid"));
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

    /// Asks for the end of a pod, whatever the disruption budget says.
    async fn delete(&self, pod: &Pod, grace_s: u32) -> Result<(), ClusterError> {
        let (name, uid) = identity(pod);
        let options = deletion(uid, grace_s);
        match self.cluster.delete(PODS, name, &options).await {
            // A later pod has this name.
            Err(ClusterError::Conflict { .. }) => Ok(()),
            deleted => deleted,
        }
    }

    /// Returns the pod of an instance, if it is still there.
    async fn pod(&self, instance: &Instance) -> Result<Option<Pod>, ClusterError> {
        let (name, uid) = instance.runtime_handle.split_once('/').unwrap_or_default();
        if name.is_empty() {
            return Ok(None);
        }
        let pod = self.cluster.pod(name).await?;
        Ok(pod.filter(|pod| identity(pod).1 == uid))
    }

    async fn stop(&self, instance: &Instance) -> Result<(), ClusterError> {
        let Some(pod) = self.pod(instance).await? else {
            return Ok(());
        };
        let (name, uid) = identity(&pod);
        if process(&pod).may_run() && !machines::answers(&pod, MACHINE_TIMEOUT).await {
            tracing::warn!(
                node = %instance.node,
                pod = name,
                "the host of pod {name} is unreachable; keeping the pod and its data"
            );
            return self.leave_alone(name).await;
        }
        if process(&pod) == Process::Runs {
            let policy = self.policy().await?.unwrap_or("v1");
            let eviction = eviction(policy, name, uid);
            let begin = Instant::now();
            loop {
                match self.cluster.evict(name, &eviction).await {
                    Err(ClusterError::BudgetUsedUp) if begin.elapsed() < BUDGET_TIMEOUT => {
                        sleep(POLL).await;
                    }
                    evicted => break evicted?,
                }
            }
        } else {
            self.delete(&pod, GRACE_S).await?;
        }
        self.wait_for_end(instance).await
    }

    /// Marks a pod as one that its registry no longer counts, and does not stop.
    async fn leave_alone(&self, pod: &str) -> Result<(), ClusterError> {
        let retired = role(Role::Retired, None);
        self.cluster.patch(PODS, pod, &retired).await.map(drop)
    }

    async fn wait_for_end(&self, instance: &Instance) -> Result<(), ClusterError> {
        let begin = Instant::now();
        while let Some(pod) = self.pod(instance).await? {
            if !process(&pod).may_run() {
                break;
            }
            if begin.elapsed() >= STOP_TIMEOUT {
                let pod = identity(&pod).0.to_owned();
                return Err(ClusterError::StillRuns { pod });
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Removes the pods of a node that have ended; returns whether its volume is left.
    async fn retire(&self, node: &NodeId) -> Result<bool, RuntimeFault> {
        for pod in self.pods_of(node).await? {
            if is_retired(&pod) {
                continue;
            }
            if process(&pod) == Process::Unknown {
                self.leave_alone(identity(&pod).0).await?;
                continue;
            }
            if process(&pod).may_run() {
                let instance = format!("pod {}", identity(&pod).0);
                return Err(RuntimeFault::Running { instance });
            }
            self.delete(&pod, GRACE_S).await?;
        }
        Ok(self.has_claim(node).await?)
    }

    async fn has_claim(&self, node: &NodeId) -> Result<bool, ClusterError> {
        let name = self.options.claim_name(node);
        match self.cluster.get(CLAIMS, &name).await {
            Err(error) if error.is_missing() => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// Removes everything of a node. On a machine that is gone this happens when the machine returns: until then the API
    /// server keeps the pod, and the claim while a pod uses it.
    async fn erase(&self, node: &NodeId) -> Result<(), ClusterError> {
        readers::remove(self, node).await?;
        for pod in self.pods_of(node).await? {
            self.delete(&pod, GRACE_S).await?;
        }
        let options = serde_json::json!({ "apiVersion": "v1", "kind": "DeleteOptions" });
        let claim = self.options.claim_name(node);
        self.cluster.delete(CLAIMS, &claim, &options).await?;
        let secret = self.options.secret_name(node);
        self.cluster.delete(SECRETS, &secret, &options).await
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
            let started = started.inspect_err(|error| self.inner.note(error));
            started.map_err(|error| Attempt::Start(spec.node.clone()).failed(error))
        }
        .boxed()
    }

    /// The image is pulled when a pod needs it: whether it exists is not known before.
    fn find_release<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<String, RuntimeError>> {
        ready(Ok(name.to_owned())).boxed()
    }

    fn check<'a>(&'a self, release: Option<&'a str>) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let tried = check::try_node(&self.inner.cluster, &self.inner.options, release).await;
            let checked = tried.into_iter().try_for_each(|(_, answer)| answer);
            let checked = checked.inspect_err(|error| self.inner.note(error));
            checked.map_err(|error| Attempt::Check.failed(error))
        }
        .boxed()
    }

    fn chain_data(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeError>> {
        async move {
            let claims = self.inner.claims().await;
            let claims = claims.map_err(|error| Attempt::List.failed(error))?;
            Ok(claims.iter().filter_map(observe::claimant).collect())
        }
        .boxed()
    }

    fn start_reader<'a>(&'a self, spec: &'a ReaderSpec) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let started = Box::pin(readers::start(&self.inner, spec)).await;
            started.map_err(|fault| Attempt::Read(spec.node.clone()).failed(fault))
        }
        .boxed()
    }

    fn remove_reader<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let removed = Box::pin(readers::remove(&self.inner, node)).await;
            removed.map_err(|error| Attempt::Read(node.clone()).failed(error))
        }
        .boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedInstance>, RuntimeError>> {
        async move {
            let listed = self.inner.list().await;
            listed.map_err(|error| Attempt::List.failed(error))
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
        volumes::expand(&self.inner.cluster, &self.inner.options, volume).boxed()
    }

    fn stop<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let stopped = Box::pin(self.inner.stop(instance)).await;
            let stopped = stopped.inspect_err(|error| self.inner.note(error));
            stopped.map_err(|error| Attempt::Stop(instance.node.clone()).failed(error))
        }
        .boxed()
    }

    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let killed = match self.inner.pod(instance).await {
                Ok(Some(pod)) => self.inner.delete(&pod, KILL_GRACE_S).await,
                found => found.map(drop),
            };
            killed.map_err(|error| Attempt::Kill(instance.node.clone()).failed(error))
        }
        .boxed()
    }

    fn remove<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<bool, RuntimeError>> {
        async move {
            let retired = self.inner.retire(node).await;
            retired.map_err(|fault| Attempt::Remove(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn destroy_key<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let emptied = Box::pin(self.inner.empty_key(node)).await;
            emptied.map_err(|fault| Attempt::DestroyKey(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn erase<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let removed = self.inner.erase(node).await;
            removed.map_err(|error| Attempt::Erase(node.clone()).failed(error))
        }
        .boxed()
    }
}
