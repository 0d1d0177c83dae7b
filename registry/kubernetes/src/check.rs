//! `axolotl registry kubernetes check`: what a cluster lacks, before anything is started.

use std::fmt;

use axolotl_common::NodeId;
use axolotl_registry_core::instance::SpawnSpec;
use axolotl_registry_runtime::RuntimeFault;
use futures::future::{BoxFuture, FutureExt};
use serde_json::Value;

use super::{
    KubernetesOptions,
    cluster::{
        BUDGETS, CLAIMS, Cluster, ClusterError, EVENTS, PODS, Resource, SECRETS, Verb, core, named,
    },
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
    fn tried(&mut self, what: &str, answer: Result<Value, ClusterError>) {
        match answer {
            Err(error) if !error.is_taken() => {
                self.add(Mark::Missing, format!("{what}: {error}"));
            }
            _ => self.add(Mark::Good, format!("{what}: accepted")),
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
        true => report.add(Mark::Good, "the Role has every verb that is needed"),
        false => report.add(Mark::Missing, format!("the Role lacks {}", named(&missing))),
    }
    if !cluster.may(Verb::Create, EVENTS).await? {
        let line = "the Role lacks create on events: kubectl describe will not say why a node was replaced";
        report.add(Mark::Unknown, line);
    }
    let policy = cluster.policy_version().await?;
    match policy {
        Some(version) => report.add(Mark::Good, format!("disruption budgets: policy/{version}")),
        None => report.add(
            Mark::Missing,
            "disruption budgets: the cluster has no policy API, so a drain could take the quorum",
        ),
    }
    storage(&cluster, options, &mut report).await;

    let spec = SpawnSpec {
        node: NodeId::numbered(1),
        number: 1,
        generation: 1,
        leader: true,
        observer: false,
        home: None,
        zones: Vec::new(),
        release: None,
    };
    let claim = options.claim(&spec.node);
    report.tried("a volume", cluster.try_create(CLAIMS, &claim).await);
    let secret = options.secret(&spec.node, "check", "check");
    report.tried("a secret", cluster.try_create(SECRETS, &secret).await);
    let pod = options.pod(&spec, "check");
    report.tried("a node", cluster.try_create(PODS, &pod).await);
    if let Some(version) = policy {
        let budget = options.budget(version, 3);
        let budgets = Resource { version, ..BUDGETS };
        report.tried("a budget", cluster.try_create(budgets, &budget).await);
    }
    Ok(report)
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
        (Ok(_), Some(name)) => report.add(Mark::Good, format!("storage class {name}")),
        (Err(error), Some(name)) if error.is_missing() => {
            let line =
                format!("storage class {name}: KUBERNETES_STORAGE_CLASS must name one that exists");
            report.add(Mark::Missing, line);
        }
        (Ok(all), None) => {
            let mut classes = all["items"].as_array().into_iter().flatten();
            match classes.any(is_default) {
                true => report.add(Mark::Good, "a default storage class"),
                false => report.add(
                    Mark::Missing,
                    "there is no default storage class: name one in KUBERNETES_STORAGE_CLASS",
                ),
            }
        }
        (Err(ClusterError::Forbidden { .. }), _) => report.add(
            Mark::Unknown,
            "the storage class: this account may not read them, and need not; see: kubectl get storageclasses",
        ),
        (Err(error), _) => {
            report.add(Mark::Unknown, format!("the storage class: {error}"));
        }
    }
}
