//! `axolotl registry kubernetes check`: what a cluster lacks, before anything is started.

use std::fmt;

use axolotl_common::NodeId;
use axolotl_registry_core::instance::SpawnSpec;
use axolotl_registry_runtime::RuntimeFault;
use futures::future::{BoxFuture, FutureExt, join_all};
use serde_json::Value;

use super::{
    KubernetesOptions,
    cluster::{
        BUDGETS, CLAIMS, Cluster, ClusterError, EVENTS, PODS, Resource, SECRETS, Verb, core, named,
    },
    volumes::new_claim,
};

/// Annotation of the storage class that claims without a class get.
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mark {
    Good,
    Missing,
    Unknown,
}

/// What was found in a cluster, line by line.
#[derive(Debug, Default)]
pub struct Report(Vec<(Mark, String)>);

impl Report {
    /// Whether a chain can be started.
    pub fn is_complete(&self) -> bool {
        self.0.iter().all(|(mark, _)| *mark != Mark::Missing)
    }

    fn add(&mut self, mark: Mark, line: impl Into<String>) {
        self.0.push((mark, line.into()));
    }

    /// Notes whether the API server would take an object.
    fn tried(&mut self, what: &str, answer: Result<(), ClusterError>) {
        match answer {
            Err(error) => {
                self.add(Mark::Missing, format!("{what}: {error}"));
            }
            Ok(()) => self.add(Mark::Good, format!("{what}: accepted")),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (mark, line) in &self.0 {
            let mark = match mark {
                Mark::Good => "ok     ",
                Mark::Missing => "MISSING",
                Mark::Unknown => "unknown",
            };
            writeln!(f, "{mark}  {line}")?;
        }
        Ok(())
    }
}

/// Checks rights, versions and storage, and has the API server check one object of each kind without making it.
///
/// # Errors
/// When no API server answers.
pub fn check(options: &KubernetesOptions) -> BoxFuture<'_, Result<Report, RuntimeFault>> {
    async move { examine(options).await.map_err(RuntimeFault::from) }.boxed()
}

async fn examine(options: &KubernetesOptions) -> Result<Report, ClusterError> {
    let cluster = Cluster::connect(options.api.as_deref(), options.namespace.as_deref())?;
    let mut report = Report::default();
    let version = cluster.read(core("version"), "/version").await?;
    let version = version["gitVersion"]
        .as_str()
        .unwrap_or("unknown")
        .to_owned();
    let namespace = cluster.namespace();
    report.add(
        Mark::Good,
        format!("Kubernetes {version}, namespace {namespace}"),
    );

    let missing = cluster.missing_rights().await?;
    match missing.is_empty() {
        true => report.add(Mark::Good, "the Role has all required permissions"),
        false => report.add(Mark::Missing, format!("the Role lacks {}", named(&missing))),
    }
    if !cluster.may(Verb::Create, EVENTS).await? {
        let line = "the Role lacks create on events: kubectl describe will not show why a node was replaced";
        report.add(Mark::Unknown, line);
    }
    if options.storage_limit.is_some() && !cluster.may(Verb::Patch, CLAIMS).await? {
        let line =
            "the Role lacks patch on persistentvolumeclaims, which KUBERNETES_STORAGE_LIMIT needs";
        report.add(Mark::Missing, line);
    }
    let policy = cluster.policy_version().await?;
    match policy {
        Some(version) => report.add(Mark::Good, format!("disruption budgets: policy/{version}")),
        None => report.add(
            Mark::Missing,
            "disruption budgets: the cluster has no policy API, so a drain could break the quorum",
        ),
    }
    storage(&cluster, options, &mut report).await;

    for (what, answer) in try_node(&cluster, options, None).await {
        report.tried(what, answer);
    }
    if let Some(version) = policy {
        let budget = options.budget(version, 3);
        let budgets = Resource { version, ..BUDGETS };
        report.tried(
            "PodDisruptionBudget",
            cluster.try_create(budgets, &budget).await,
        );
    }
    Ok(report)
}

/// Dry-runs the objects of one more node, which applies quotas and admission policies. Returns the answer for each.
pub(super) async fn try_node(
    cluster: &Cluster,
    options: &KubernetesOptions,
    release: Option<&str>,
) -> Vec<(&'static str, Result<(), ClusterError>)> {
    let spec = SpawnSpec {
        node: NodeId::numbered(1),
        node_number: 1,
        spawn_attempt: 1,
        is_first_genesis_validator: true,
        is_observer: false,
        is_archive_node: false,
        machine_with_node_data: None,
        zone_under_maintenance: None,
        preferred_zones: Vec::new(),
        program_path_or_image: release.map(str::to_owned),
    };
    let files = match options.read_files() {
        Ok(files) => files,
        Err(error) => return vec![("node files", Err(error))],
    };
    let claim = match new_claim(cluster, options, &spec.node).await {
        Ok(claim) => claim,
        Err(error) => return vec![("PersistentVolumeClaim", Err(error))],
    };
    let secret = options.secret(&spec.node, "check", "check", &files);
    let objects = [
        ("PersistentVolumeClaim", CLAIMS, claim),
        ("Secret", SECRETS, secret),
        ("Pod", PODS, options.pod(&spec, "check", "check")),
    ];
    let tried = objects.map(|(what, resource, object)| async move {
        (what, cluster.try_create(resource, &object).await)
    });
    join_all(tried).await
}

/// Notes whether there is a storage class. Classes belong to the cluster, so an account of one namespace mostly cannot
/// read them.
async fn storage(cluster: &Cluster, options: &KubernetesOptions, report: &mut Report) {
    let classes = Resource {
        group: "storage.k8s.io",
        ..core("storageclasses")
    };
    let path = "/apis/storage.k8s.io/v1/storageclasses";
    let named = options.storage_class.as_deref();
    let path = named.map_or_else(|| path.to_owned(), |name| format!("{path}/{name}"));
    let is_default = |class: &Value| class["metadata"]["annotations"][DEFAULT_CLASS] == "true";
    match (cluster.read(classes, &path).await, named) {
        (Ok(class), Some(name)) => {
            report.add(Mark::Good, format!("storage class {name}"));
            expansion(&class, options, report);
        }
        (Err(error), Some(name)) if error.is_missing() => {
            let line =
                format!("storage class {name} not found; check KUBERNETES_STORAGE_CLASS");
            report.add(Mark::Missing, line);
        }
        (Ok(all), None) => {
            let mut classes = all["items"].as_array().into_iter().flatten();
            match classes.find(|class| is_default(class)) {
                Some(class) => {
                    report.add(Mark::Good, "default storage class");
                    expansion(class, options, report);
                }
                None => report.add(
                    Mark::Missing,
                    "no default storage class; set KUBERNETES_STORAGE_CLASS",
                ),
            }
        }
        (Err(ClusterError::Forbidden { .. }), _) => report.add(
            Mark::Unknown,
            "storage class: not readable by this ServiceAccount (optional); check with `kubectl get storageclasses`",
        ),
        (Err(error), _) => {
            report.add(Mark::Unknown, format!("storage class: {error}"));
        }
    }
}

/// Notes a storage class that cannot expand volumes although the settings ask for that.
fn expansion(class: &Value, options: &KubernetesOptions, report: &mut Report) {
    if options.storage_limit.is_some() && class["allowVolumeExpansion"] != true {
        let line =
            "the storage class lacks allowVolumeExpansion, which KUBERNETES_STORAGE_LIMIT needs";
        report.add(Mark::Missing, line);
    }
}
