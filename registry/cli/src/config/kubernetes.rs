//! Settings of RUNTIME=kubernetes.

use std::path::{Path, PathBuf};

use axolotl_common::tokens::TokenKey;
use axolotl_registry_kubernetes::{KubernetesOptions, PodTemplate, parse_quantity};
use axolotl_service::user_file;
use clap::{Args, Subcommand};

use super::Faults;

/// Access modes that let one machine, or one pod, use a volume.
const ACCESS_MODES: [(&str, &str); 2] = [
    ("ReadWriteOnce", "ReadWriteOnce"),
    ("ReadWriteOncePod", "ReadWriteOncePod"),
];
/// Longest prefix of names: with node and generation they stay below the 63 characters of a label.
const MAX_PREFIX: usize = 30;

/// What to do on a Kubernetes cluster.
#[derive(Debug, Subcommand)]
pub enum KubernetesCommand {
    /// Check the cluster's permissions, storage class and API versions without creating anything.
    #[command(after_help = "Example, in the registry's pod:
  kubectl exec deploy/registry -- axolotl registry kubernetes check")]
    Check(Box<CheckArgs>),
    /// Destroy the key in a removed node's volume; the registry runs this in a pod.
    #[command(hide = true)]
    DestroyKey {
        /// Directory of the node's data.
        data_dir: PathBuf,
    },
}

/// Arguments of RUNTIME=kubernetes, as they were written.
#[derive(Clone, Debug, Args)]
pub struct KubernetesArgs {
    /// RUNTIME=kubernetes: namespace of the nodes [default: the registry's namespace].
    #[arg(long, env = "KUBERNETES_NAMESPACE")]
    pub kubernetes_namespace: Option<String>,
    /// RUNTIME=kubernetes: URL of an API server that needs no authentication, such as `kubectl proxy`
    /// [default: the in-cluster API server].
    #[arg(long, env = "KUBERNETES_API_URL")]
    pub kubernetes_api_url: Option<String>,
    /// RUNTIME=kubernetes: node image.
    #[arg(long, env = "KUBERNETES_IMAGE", default_value = "axolotl-node:latest")]
    pub kubernetes_image: String,
    /// RUNTIME=kubernetes: storage class of the nodes' volumes [default: the cluster's default class].
    #[arg(long, env = "KUBERNETES_STORAGE_CLASS")]
    pub kubernetes_storage_class: Option<String>,
    /// RUNTIME=kubernetes: size of each node's volume.
    #[arg(long, env = "KUBERNETES_STORAGE_SIZE", default_value = "10Gi")]
    pub kubernetes_storage_size: String,
    /// RUNTIME=kubernetes: size up to which a node's volume is expanded as it fills, such as 500Gi [default: no expansion].
    #[arg(long, env = "KUBERNETES_STORAGE_LIMIT")]
    pub kubernetes_storage_limit: Option<String>,
    /// RUNTIME=kubernetes: volume access mode: ReadWriteOnce, or ReadWriteOncePod if the storage supports it.
    #[arg(long, env = "KUBERNETES_ACCESS_MODE", default_value = "ReadWriteOnce")]
    pub kubernetes_access_mode: String,
    /// RUNTIME=kubernetes: memory request and limit of each node.
    #[arg(long, env = "KUBERNETES_NODE_MEMORY", default_value = "512Mi")]
    pub kubernetes_node_memory: String,
    /// RUNTIME=kubernetes: name prefix of the objects that the registry creates.
    #[arg(long, env = "KUBERNETES_PREFIX", default_value = "axolotl-")]
    pub kubernetes_prefix: String,
    /// RUNTIME=kubernetes: pod template for nodes (YAML or JSON) with labels, annotations, pull secrets and scheduling fields.
    #[arg(long, env = "KUBERNETES_POD_TEMPLATE_FILE")]
    pub kubernetes_pod_template_file: Option<String>,
}

/// Arguments of `kubernetes check`.
#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// Settings of the nodes' pods.
    #[command(flatten)]
    pub kubernetes: KubernetesArgs,
}

/// Settings of pods.
#[derive(Clone, Debug)]
pub struct KubernetesConfig {
    args: KubernetesArgs,
    template: PodTemplate,
}

impl KubernetesConfig {
    /// Reads and checks the settings; `None` when one is wrong.
    pub(super) fn read(args: &KubernetesArgs, faults: &mut Faults) -> Option<Self> {
        let before = faults.0.len();
        let prefix = &args.kubernetes_prefix;
        if !is_prefix(prefix) {
            faults.add(format!(
                "KUBERNETES_PREFIX={prefix:?}: expected at most {MAX_PREFIX} lower-case letters, digits and '-', starting \
                 with a letter"
            ));
        }
        for (name, text) in [
            ("KUBERNETES_STORAGE_SIZE", &args.kubernetes_storage_size),
            ("KUBERNETES_NODE_MEMORY", &args.kubernetes_node_memory),
        ] {
            if parse_quantity(text).is_none() {
                faults.add(format!(
                    "{name}={text:?}: expected a size such as 512Mi or 10Gi"
                ));
            }
        }
        let limit = args.kubernetes_storage_limit.as_deref().unwrap_or_default();
        let size = &args.kubernetes_storage_size;
        if !limit.is_empty() && parse_quantity(limit) < parse_quantity(size) {
            faults.add(format!(
                "KUBERNETES_STORAGE_LIMIT={limit:?}: expected a size such as 500Gi, and at least KUBERNETES_STORAGE_SIZE ({size})"
            ));
        }
        let mode = &args.kubernetes_access_mode;
        faults.choice("KUBERNETES_ACCESS_MODE", mode, &ACCESS_MODES);
        if args.kubernetes_image.trim().is_empty() {
            faults.add("KUBERNETES_IMAGE is empty: expected an image name".to_owned());
        }
        let file = args.kubernetes_pod_template_file.as_deref();
        let mut template = PodTemplate::default();
        if let Some(file) = file.filter(|file| !file.is_empty()) {
            match read_template(Path::new(file)) {
                Ok(read) => template = read,
                Err(error) => faults.add(format!("KUBERNETES_POD_TEMPLATE_FILE={file:?}: {error}")),
            }
        }
        (faults.0.len() == before).then(|| Self {
            args: args.clone(),
            template,
        })
    }

    /// Returns the settings of the runtime. A variable that is set to nothing counts as not set.
    pub fn options(
        &self,
        store_id: String,
        registry_url: String,
        tokens: TokenKey,
        environment: Vec<(String, String)>,
    ) -> KubernetesOptions {
        let args = self.args.clone();
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        KubernetesOptions {
            api: given(args.kubernetes_api_url),
            namespace: given(args.kubernetes_namespace),
            image: args.kubernetes_image.trim().to_owned(),
            storage_class: given(args.kubernetes_storage_class),
            storage_size: args.kubernetes_storage_size,
            storage_limit: args
                .kubernetes_storage_limit
                .as_deref()
                .and_then(parse_quantity),
            access_mode: args.kubernetes_access_mode.trim().to_owned(),
            memory: args.kubernetes_node_memory,
            cpus: None,
            prefix: args.kubernetes_prefix,
            store_id,
            registry_url,
            tokens,
            environment,
            files: Vec::new(),
            template: self.template.clone(),
        }
    }
}

impl CheckArgs {
    /// Reads and checks the settings.
    ///
    /// # Errors
    /// Lists every fault.
    pub fn read(&self) -> Result<KubernetesConfig, Faults> {
        let mut faults = Faults(Vec::new());
        let config = KubernetesConfig::read(&self.kubernetes, &mut faults);
        config.ok_or(faults)
    }
}

fn read_template(path: &Path) -> anyhow::Result<PodTemplate> {
    Ok(PodTemplate::parse(&user_file::read(path)?)?)
}

/// Whether names may begin with a text.
fn is_prefix(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let first = text.chars().next();
    first.is_none_or(|c| c.is_ascii_lowercase())
        && text.chars().all(plain)
        && text.len() <= MAX_PREFIX
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Check {
        #[command(flatten)]
        args: CheckArgs,
    }

    #[test]
    fn a_pod_template_is_read_as_saved_or_stops_the_start() {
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
        assert_eq!(args.read().unwrap().template, expected);
    }

    #[test]
    fn a_storage_limit_is_a_size_that_volumes_can_grow_to() {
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
    fn names_and_sizes_are_those_of_kubernetes() {
        assert!(is_prefix("") && is_prefix("a-1-"));
        assert!(
            !is_prefix("A") && !is_prefix("-a") && !is_prefix("a_b") && !is_prefix(&"a".repeat(31))
        );
        let is_quantity = |text| parse_quantity(text).is_some();
        assert!(is_quantity("512Mi") && is_quantity("10G") && is_quantity("100"));
        assert!(
            !is_quantity("Mi")
                && !is_quantity("1.5Gi")
                && !is_quantity("5 Gi")
                && !is_quantity("1mb")
        );
    }
}
