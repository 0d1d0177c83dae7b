//! The runtime that the settings name, with what it needs of them.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use axolotl_common::tokens::TokenKey;
use axolotl_registry::{
    runtime::{
        Change, NoRuntime, NodeFile, ProcessLimits, ProcessOptions, ProcessRuntime, Runtime,
    },
    service::Registry,
};
use axolotl_registry_docker::{DockerEngines, DockerOptions, DockerRuntime};
use axolotl_registry_kubernetes::{KubernetesOptions, KubernetesRuntime};
use axolotl_settings::catalogue::is_input_file;
use tokio::{sync::mpsc, task::JoinSet};

use crate::{
    cluster_backup::OwnFiles,
    cluster_duties,
    config::{Config, RuntimeKind},
};

/// Returns the runtime, which reports to `changes`. `address` is that of the registry; `tasks` gets what runs beside the runtime.
///
/// # Errors
/// When the runtime cannot be used, or the registry ends.
pub(super) async fn make(
    config: &Config,
    store_id: String,
    address: SocketAddr,
    registry: &Registry,
    changes: &mpsc::Sender<Change>,
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<Arc<dyn Runtime>> {
    let (tokens, changes) = (registry.token_key().clone(), changes.clone());
    let runtime: Arc<dyn Runtime> = match config.runtime {
        RuntimeKind::None => Arc::new(NoRuntime),
        RuntimeKind::Process => {
            let options = process_options(config, store_id, address, tokens);
            Arc::new(ProcessRuntime::new(options, changes))
        }
        RuntimeKind::Docker => {
            let options = docker_options(config, store_id, tokens);
            match several(config, &options) {
                engines if engines.is_empty() => Arc::new(DockerRuntime::new(options, changes)),
                engines => {
                    let known = registry.instances().await?;
                    Arc::new(DockerEngines::new(engines, &known, &changes))
                }
            }
        }
        RuntimeKind::Kubernetes => {
            let url = config.docker.registry_url();
            let (environment, files) = node_settings(config);
            let options = KubernetesOptions {
                cpus: config.limits.cpus,
                files,
                ..config
                    .kubernetes
                    .options(store_id, url, tokens, environment)
            };
            let runtime = Arc::new(KubernetesRuntime::new(options, changes)?);
            let own = OwnFiles::of(config);
            tasks.spawn(cluster_duties::perform(
                Arc::clone(&runtime),
                registry.clone(),
                own,
                config.replica.is_some(),
            ));
            runtime
        }
    };
    Ok(runtime)
}

fn process_options(
    config: &Config,
    store_id: String,
    address: SocketAddr,
    tokens: TokenKey,
) -> ProcessOptions {
    let host = config.listen.ip();
    let host = if host.is_unspecified() {
        [127, 0, 0, 1].into()
    } else {
        host
    };
    let (environment, files) = node_settings(config);
    let own_url = format!("http://{}", SocketAddr::new(host, address.port()));
    ProcessOptions {
        binary: config.process.binary.clone(),
        nodes_dir: config.process.nodes_dir.clone(),
        store_id,
        host,
        ports: config.process.ports,
        registry_url: config.docker.node_registry_url.clone().unwrap_or(own_url),
        tokens,
        limits: ProcessLimits {
            // Without rights on the machine only whole processors can be kept from a process.
            cores: config.limits.cpus.map(|cpus| cpus.ceil() as usize),
            memory: config.limits.process_memory,
        },
        environment,
        files,
    }
}

fn docker_options(config: &Config, store_id: String, tokens: TokenKey) -> DockerOptions {
    let docker = config.docker.clone();
    let (environment, files) = node_settings(config);
    DockerOptions {
        host: docker.host,
        certificates: docker.certificates,
        machine: None,
        network: docker.network,
        image: docker.image,
        image_file: config.data_dir.join("node_image"),
        tokens,
        name_prefix: docker.name_prefix,
        store_id,
        registry_url: config.docker.registry_url(),
        p2p_port: docker.p2p_port,
        rpc_port: docker.rpc_port,
        memory: docker.memory,
        cpus: config.limits.cpus,
        environment,
        files,
    }
}

/// Returns the options for each engine of DOCKER_HOSTS.
fn several(config: &Config, options: &DockerOptions) -> Vec<DockerOptions> {
    let engines = config.docker.engines.iter();
    let engines = engines.map(|engine| DockerOptions {
        host: engine.host.clone(),
        // Each engine has the image under an id of its own.
        image_file: config.data_dir.join(format!(
            "node_image_{}",
            engine.machine.name.replace('.', "-")
        )),
        machine: Some(engine.machine.clone()),
        ..options.clone()
    });
    engines.collect()
}

/// Returns the settings of nodes of every runtime, and apart from them the files that they name. Those that the registry has
/// too are the nodes' defaults.
fn node_settings(config: &Config) -> (Vec<(String, String)>, Vec<NodeFile>) {
    let read_token = config.read_token_file.as_ref();
    let own = [
        ("LOG_FORMAT", Some(config.log_format.as_str().to_owned())),
        ("RUST_LOG", Some(config.rust_log.clone())),
        (
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            config.traces.as_ref().map(ToString::to_string),
        ),
        (
            "OTEL_TRACES_SAMPLER_ARG",
            config.trace_share.map(|share| share.to_string()),
        ),
        (
            "READ_TOKEN_FILE",
            read_token.map(|file| file.display().to_string()),
        ),
    ];
    let own = own
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let all: BTreeMap<String, String> =
        own.chain(config.node_environment.iter().cloned()).collect();
    let (mut environment, mut files) = (Vec::new(), Vec::new());
    for (setting, value) in all {
        // A file that is not here may be in the node's own volume or directory.
        match std::path::absolute(&value) {
            Ok(path) if is_input_file(&setting) && path.is_file() => {
                files.push(NodeFile { setting, path });
            }
            _ => environment.push((setting, value)),
        }
    }
    (environment, files)
}
