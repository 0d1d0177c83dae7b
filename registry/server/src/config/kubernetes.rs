//! Settings of RUNTIME=kubernetes.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use axolotl_common::{KeyPair, tokens::TokenDerivationKey};
use axolotl_registry_kubernetes::{KubernetesOptions, PodTemplate, check, parse_quantity};
use axolotl_service::user_file;
use axolotl_settings::{
    ConfigurationFaults,
    marks::{HelmValueMark, InputFileMark, UnusedByLauncherMark},
    value,
};
use clap::{ArgAction, Args};

/// Access modes that let one machine, or one pod, use a volume.
const ACCESS_MODES: [(&str, &str); 2] = [
    ("ReadWriteOnce", "ReadWriteOnce"),
    ("ReadWriteOncePod", "ReadWriteOncePod"),
];
/// Longest prefix of object names. With the node and the generation appended, a name stays below
/// the 63 characters of a Kubernetes label.
const MAX_PREFIX_LEN: usize = 30;
const EXPECTED_SIZE: &str = "a size such as 512Mi or 10Gi";

/// Arguments of RUNTIME=kubernetes.
#[derive(Clone, Debug, Args)]
pub struct KubernetesArgs {
    /// RUNTIME=kubernetes: namespace of the nodes [default: the registry's namespace].
    #[arg(long, env = "KUBERNETES_NAMESPACE", add = UnusedByLauncherMark::KUBERNETES, add = HelmValueMark("--namespace"))]
    pub kubernetes_namespace: Option<String>,
    /// RUNTIME=kubernetes: URL of an API server that needs no authentication, such as `kubectl proxy`
    /// [default: the in-cluster API server].
    #[arg(long, env = "KUBERNETES_API_URL", add = UnusedByLauncherMark::KUBERNETES)]
    pub kubernetes_api_url: Option<String>,
    /// RUNTIME=kubernetes: node image.
    #[arg(long, env = "KUBERNETES_IMAGE", default_value = "axolotl-node:latest")]
    #[arg(value_parser = value::text("the name of an image", |name| !name.is_empty()), add = UnusedByLauncherMark::KUBERNETES, add = HelmValueMark("images.node"))]
    pub kubernetes_image: String,
    /// RUNTIME=kubernetes: storage class of the nodes' volumes [default: the cluster's default class].
    #[arg(long, env = "KUBERNETES_STORAGE_CLASS")]
    #[arg(add = UnusedByLauncherMark::KUBERNETES, add = HelmValueMark("nodes.storage.className"))]
    pub kubernetes_storage_class: Option<String>,
    /// RUNTIME=kubernetes: size of each node's volume.
    #[arg(long, env = "KUBERNETES_STORAGE_SIZE", default_value = "10Gi")]
    #[arg(value_parser = value::text(EXPECTED_SIZE, is_quantity), add = UnusedByLauncherMark::KUBERNETES, add = HelmValueMark("nodes.storage.size"))]
    pub kubernetes_storage_size: String,
    /// RUNTIME=kubernetes: size up to which a node's volume is expanded as it fills, such as 500Gi [default: no expansion].
    #[arg(long = "kubernetes-storage-limit", env = "KUBERNETES_STORAGE_LIMIT")]
    #[arg(add = UnusedByLauncherMark::KUBERNETES, add = HelmValueMark("nodes.storage.limit"))]
    #[arg(
        id = "kubernetes_storage_limit",
        value_name = "KUBERNETES_STORAGE_LIMIT"
    )]
    pub kubernetes_volume_expansion_limit: Option<String>,
    /// RUNTIME=kubernetes: volume access mode: ReadWriteOnce, or ReadWriteOncePod if the storage supports it.
    #[arg(long, env = "KUBERNETES_ACCESS_MODE", default_value = "ReadWriteOnce")]
    #[arg(value_parser = value::choice(&ACCESS_MODES), add = UnusedByLauncherMark::KUBERNETES, add = HelmValueMark("nodes.storage.accessMode"))]
    pub kubernetes_access_mode: &'static str,
    /// RUNTIME=kubernetes: memory request and limit of each node.
    #[arg(long, env = "KUBERNETES_NODE_MEMORY", default_value = "512Mi")]
    #[arg(value_parser = value::text(EXPECTED_SIZE, is_quantity), add = UnusedByLauncherMark::KUBERNETES, add = HelmValueMark("nodes.memory"))]
    pub kubernetes_node_memory: String,
    /// RUNTIME=kubernetes: whether the cluster assigns the user and group ids of pods, as OpenShift does: true or false.
    #[arg(long, env = "KUBERNETES_ASSIGNED_USER_IDS", default_value = "false", value_name = "BOOL", action = ArgAction::Set)]
    #[arg(value_parser = value::boolean(), add = UnusedByLauncherMark::KUBERNETES, add = HelmValueMark("assignedUserIds"))]
    pub kubernetes_assigned_user_ids: bool,
    /// RUNTIME=kubernetes: name prefix of the objects that the registry creates.
    #[arg(
        long = "kubernetes-prefix",
        env = "KUBERNETES_PREFIX",
        default_value = "axolotl-"
    )]
    #[arg(value_parser = value::text("at most 30 lower-case letters, digits and '-', starting with a letter", is_prefix), add = UnusedByLauncherMark::KUBERNETES)]
    #[arg(id = "kubernetes_prefix", value_name = "KUBERNETES_PREFIX")]
    pub kubernetes_object_name_prefix: String,
    /// RUNTIME=kubernetes: pod template for nodes (YAML or JSON) with labels, annotations, pull secrets and scheduling fields.
    #[arg(long, env = "KUBERNETES_POD_TEMPLATE_FILE")]
    #[arg(value_parser = value::optional_path(), add = InputFileMark::File, add = UnusedByLauncherMark::KUBERNETES, add = HelmValueMark("nodes.podTemplate"))]
    pub kubernetes_pod_template_file: Option<PathBuf>,
}

/// Settings of pods.
#[derive(Clone, Debug)]
pub struct KubernetesConfig {
    args: KubernetesArgs,
    pod_template: PodTemplate,
}

impl KubernetesConfig {
    pub(super) fn read(args: &KubernetesArgs, faults: &mut ConfigurationFaults) -> Self {
        let limit = args
            .kubernetes_volume_expansion_limit
            .as_deref()
            .unwrap_or_default();
        let size = &args.kubernetes_storage_size;
        if !limit.is_empty() && parse_quantity(limit) < parse_quantity(size) {
            faults.add(format!(
                "KUBERNETES_STORAGE_LIMIT={limit:?}: expected a size such as 500Gi, and at least KUBERNETES_STORAGE_SIZE ({size})"
            ));
        }

        let file = args
            .kubernetes_pod_template_file
            .as_deref()
            .filter(|file| !file.as_os_str().is_empty());
        Self {
            args: args.clone(),
            pod_template: faults
                .load("KUBERNETES_POD_TEMPLATE_FILE", file, read_template)
                .unwrap_or_default(),
        }
    }

    /// Returns the settings of the runtime. A variable that is set to nothing counts as not set.
    pub fn options(
        &self,
        store_id: String,
        registry_url: String,
        tokens: TokenDerivationKey,
        environment: Vec<(String, String)>,
    ) -> KubernetesOptions {
        let args = self.args.clone();
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        KubernetesOptions {
            unauthenticated_api_url: given(args.kubernetes_api_url),
            namespace: given(args.kubernetes_namespace),
            node_image: args.kubernetes_image,
            storage_class: given(args.kubernetes_storage_class),
            volume_size: args.kubernetes_storage_size,
            volume_expansion_limit_bytes: args
                .kubernetes_volume_expansion_limit
                .as_deref()
                .and_then(parse_quantity),
            volume_access_mode: args.kubernetes_access_mode.to_owned(),
            pod_memory_size: args.kubernetes_node_memory,
            cpu_limit_cores: None,
            may_use_ipv6: false,
            has_cluster_assigned_user_ids: args.kubernetes_assigned_user_ids,
            name_prefix: args.kubernetes_object_name_prefix,
            registry_store_id: store_id,
            registry_url,
            token_derivation_key: tokens,
            extra_node_environment: environment,
            secret_variable_names: BTreeSet::new(),
            node_files: Vec::new(),
            pod_template: self.pod_template.clone(),
        }
    }
}

impl KubernetesArgs {
    /// Returns a report of what the Kubernetes cluster lacks. Fails if the chain needs any of it.
    pub async fn check_cluster(&self) -> anyhow::Result<String> {
        let config = self.read()?;
        let tokens = TokenDerivationKey::derive(&KeyPair::generate());
        let options = config.options("check".to_owned(), String::new(), tokens, Vec::new());

        let report = check(&options).await?;
        anyhow::ensure!(
            report.is_complete(),
            "the cluster does not meet the requirements:\n{report}"
        );
        Ok(report.to_string())
    }

    /// Reads and checks the settings.
    ///
    /// # Errors
    /// Lists every fault.
    pub fn read(&self) -> Result<KubernetesConfig, ConfigurationFaults> {
        ConfigurationFaults::collect(|faults| Some(KubernetesConfig::read(self, faults)))
    }
}

fn read_template(path: &Path) -> anyhow::Result<PodTemplate> {
    Ok(PodTemplate::parse(&user_file::read(path)?)?)
}

fn is_quantity(text: &str) -> bool {
    parse_quantity(text).is_some()
}

/// Returns whether the names of Kubernetes objects may begin with `text`.
fn is_prefix(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let first = text.chars().next();
    first.is_none_or(|c| c.is_ascii_lowercase())
        && text.chars().all(plain)
        && text.len() <= MAX_PREFIX_LEN
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Check {
        #[command(flatten)]
        args: KubernetesArgs,
    }

    #[test]
    fn a_pod_template_file_may_have_a_bom_and_crlf_but_a_missing_or_invalid_one_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pod.yaml");
        let file = path.to_str().unwrap();
        let args = Check::parse_from(["check", "--kubernetes-pod-template-file", file]).args;
        let fault = || args.read().unwrap_err().to_string();
        assert!(
            fault().contains("KUBERNETES_POD_TEMPLATE_FILE="),
            "{}",
            fault()
        );

        fs::write(&path, "spec: {hostNetwork: true}").unwrap();
        assert!(fault().contains("spec.hostNetwork"), "{}", fault());

        fs::write(&path, "\u{feff}spec:\r\n  priorityClassName: high\r\n").unwrap();
        let expected = PodTemplate::parse("spec: {priorityClassName: high}").unwrap();
        assert_eq!(args.read().unwrap().pod_template, expected);
    }

    #[test]
    fn the_storage_limit_must_be_a_valid_quantity_no_smaller_than_the_initial_volume_size() {
        for (limit, is_valid) in [
            ("", true),
            ("10Gi", true),
            ("1Ti", true),
            ("9Gi", false),
            ("1tb", false),
        ] {
            let args = Check::parse_from(["check", "--kubernetes-storage-limit", limit]).args;
            assert_eq!(args.read().is_ok(), is_valid, "{limit}");
        }
    }

    #[test]
    fn user_ids_are_left_to_the_cluster_only_on_request() {
        let assigned = |line: &[&str]| {
            let config = Check::parse_from(line.iter().copied()).args.read().unwrap();
            let tokens = TokenDerivationKey::derive(&KeyPair::generate());
            let options = config.options(String::new(), String::new(), tokens, Vec::new());
            options.has_cluster_assigned_user_ids
        };
        assert!(!assigned(&["check"]));
        assert!(assigned(&["check", "--kubernetes-assigned-user-ids=true"]));
    }

    #[test]
    fn prefixes_and_sizes_follow_the_rules_of_kubernetes() {
        assert!(is_prefix("") && is_prefix("a-1-"));
        assert!(
            !is_prefix("A") && !is_prefix("-a") && !is_prefix("a_b") && !is_prefix(&"a".repeat(31))
        );

        assert!(is_quantity("512Mi") && is_quantity("10G") && is_quantity("100"));
        assert!(
            !is_quantity("Mi")
                && !is_quantity("1.5Gi")
                && !is_quantity("5 Gi")
                && !is_quantity("1mb")
        );
    }
}
