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
        ApiResourceType, BUDGETS, CLAIMS, EVENTS, KubernetesApiError, KubernetesClient, PODS,
        RbacVerb, SECRETS, core, format_permissions,
    },
    volumes::new_claim,
};

/// Annotation of the storage class that claims without a class get.
const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckStatus {
    Good,
    Missing,
    Unknown,
}

/// What was found in a cluster, line by line.
#[derive(Debug, Default)]
pub struct ClusterCheckReport(Vec<(CheckStatus, String)>);

impl ClusterCheckReport {
    /// Returns whether a chain can be started.
    pub fn is_complete(&self) -> bool {
        self.0
            .iter()
            .all(|(status, _)| *status != CheckStatus::Missing)
    }

    fn add(&mut self, status: CheckStatus, line: impl Into<String>) {
        self.0.push((status, line.into()));
    }

    /// Adds a line that says whether the API server accepted an object in a dry run.
    fn add_dry_run(&mut self, subject: &str, answer: Result<(), KubernetesApiError>) {
        match answer {
            Err(error) => {
                self.add(CheckStatus::Missing, format!("{subject}: {error}"));
            }
            Ok(()) => self.add(CheckStatus::Good, format!("{subject}: accepted")),
        }
    }
}

impl fmt::Display for ClusterCheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (status, line) in &self.0 {
            let status = match status {
                CheckStatus::Good => "ok     ",
                CheckStatus::Missing => "MISSING",
                CheckStatus::Unknown => "unknown",
            };
            writeln!(f, "{status}  {line}")?;
        }
        Ok(())
    }
}

/// Checks rights, versions and storage, and has the API server check one object of each kind
/// without making it.
///
/// # Errors
/// When no API server answers.
pub fn check(
    options: &KubernetesOptions,
) -> BoxFuture<'_, Result<ClusterCheckReport, RuntimeFault>> {
    async move { examine(options).await.map_err(RuntimeFault::from) }.boxed()
}

async fn examine(options: &KubernetesOptions) -> Result<ClusterCheckReport, KubernetesApiError> {
    let cluster = KubernetesClient::connect(
        options.unauthenticated_api_url.as_deref(),
        options.namespace.as_deref(),
    )?;
    let mut report = ClusterCheckReport::default();

    let version = cluster.read(core("version"), "/version").await?;
    let version = version["gitVersion"]
        .as_str()
        .unwrap_or("unknown")
        .to_owned();
    let namespace = cluster.namespace();
    report.add(
        CheckStatus::Good,
        format!("Kubernetes {version}, namespace {namespace}"),
    );

    let missing = cluster.missing_rights().await?;
    if missing.is_empty() {
        report.add(CheckStatus::Good, "the Role has all required permissions");
    } else {
        report.add(
            CheckStatus::Missing,
            format!("the Role lacks {}", format_permissions(&missing)),
        );
    }
    if !cluster.may(RbacVerb::Create, EVENTS).await? {
        let line = "the Role lacks create on events: kubectl describe will not show why a node was replaced";
        report.add(CheckStatus::Unknown, line);
    }
    if options.volume_expansion_limit_bytes.is_some()
        && !cluster.may(RbacVerb::Patch, CLAIMS).await?
    {
        let line =
            "the Role lacks patch on persistentvolumeclaims, which KUBERNETES_STORAGE_LIMIT needs";
        report.add(CheckStatus::Missing, line);
    }

    let policy_version = cluster.policy_version().await?;
    match policy_version {
        Some(version) => report.add(
            CheckStatus::Good,
            format!("disruption budgets: policy/{version}"),
        ),
        None => report.add(
            CheckStatus::Missing,
            "disruption budgets: the cluster has no policy API, so a drain could break the quorum",
        ),
    }

    check_storage_class(&cluster, options, &mut report).await;

    for (subject, answer) in try_node(&cluster, options, None).await {
        report.add_dry_run(subject, answer);
    }
    if let Some(version) = policy_version {
        let budget = options.budget(version, 3);
        let budgets = ApiResourceType { version, ..BUDGETS };
        report.add_dry_run(
            "PodDisruptionBudget",
            cluster.dry_run_create(budgets, &budget).await,
        );
    }
    Ok(report)
}

/// Dry-runs the objects of one more node, which applies quotas and admission policies. Returns the
/// answer for each.
pub(super) async fn try_node(
    cluster: &KubernetesClient,
    options: &KubernetesOptions,
    release: Option<&str>,
) -> Vec<(&'static str, Result<(), KubernetesApiError>)> {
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
    let dry_runs = objects.map(|(subject, resource, object)| async move {
        (subject, cluster.dry_run_create(resource, &object).await)
    });
    join_all(dry_runs).await
}

/// Reports whether the storage class exists. Storage classes are cluster-scoped, so the
/// ServiceAccount of a namespace usually cannot read them.
async fn check_storage_class(
    cluster: &KubernetesClient,
    options: &KubernetesOptions,
    report: &mut ClusterCheckReport,
) {
    let classes = ApiResourceType {
        api_group: "storage.k8s.io",
        ..core("storageclasses")
    };
    let path = "/apis/storage.k8s.io/v1/storageclasses";
    let class_name = options.storage_class.as_deref();
    let path = class_name.map_or_else(|| path.to_owned(), |name| format!("{path}/{name}"));
    let is_default =
        |class: &Value| class["metadata"]["annotations"][DEFAULT_CLASS_ANNOTATION] == "true";

    match (cluster.read(classes, &path).await, class_name) {
        (Ok(class), Some(name)) => {
            report.add(CheckStatus::Good, format!("storage class {name}"));
            check_volume_expansion(&class, options, report);
        }
        (Err(error), Some(name)) if error.is_missing() => {
            let line =
                format!("storage class {name} not found; check KUBERNETES_STORAGE_CLASS");
            report.add(CheckStatus::Missing, line);
        }
        (Ok(all), None) => {
            let mut classes = all["items"].as_array().into_iter().flatten();
            match classes.find(|class| is_default(class)) {
                Some(class) => {
                    report.add(CheckStatus::Good, "default storage class");
                    check_volume_expansion(class, options, report);
                }
                None => report.add(
                    CheckStatus::Missing,
                    "no default storage class; set KUBERNETES_STORAGE_CLASS",
                ),
            }
        }
        (Err(KubernetesApiError::Forbidden { .. }), _) => report.add(
            CheckStatus::Unknown,
            "storage class: not readable by this ServiceAccount (optional); check with `kubectl get storageclasses`",
        ),
        (Err(error), _) => {
            report.add(CheckStatus::Unknown, format!("storage class: {error}"));
        }
    }
}

/// Reports a storage class that cannot expand volumes although the settings ask for that.
fn check_volume_expansion(
    class: &Value,
    options: &KubernetesOptions,
    report: &mut ClusterCheckReport,
) {
    if options.volume_expansion_limit_bytes.is_some() && class["allowVolumeExpansion"] != true {
        let line =
            "the storage class lacks allowVolumeExpansion, which KUBERNETES_STORAGE_LIMIT needs";
        report.add(CheckStatus::Missing, line);
    }
}
