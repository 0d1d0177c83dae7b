//! Builds the node runtime that the settings select.

use std::{net::SocketAddr, sync::Arc};

use axolotl_common::tokens::TokenDerivationKey;
use axolotl_registry::{
    runtime::{NoRuntime, ProcessLimits, ProcessOptions, ProcessRuntime, Runtime, RuntimeChange},
    service::Registry,
};
use axolotl_registry_docker::{DockerEngines, DockerOptions, DockerRuntime};
use axolotl_registry_kubernetes::{KubernetesOptions, KubernetesRuntime};

use tokio::{sync::mpsc, task::JoinSet};

use crate::{
    cluster_backup::IdentityFiles,
    cluster_duties,
    config::{Config, NodeSettings, RuntimeKind},
};

/// Returns the runtime, which reports to `changes`. `address` is where the registry listens.
/// Background tasks that accompany the runtime are spawned on `tasks`.
///
/// # Errors
/// When the runtime cannot be used, or the registry ends.
pub(super) async fn make(
    config: &Config,
    store_id: String,
    address: SocketAddr,
    registry: &Registry,
    changes: &mpsc::Sender<RuntimeChange>,
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<Arc<dyn Runtime>> {
    let tokens = registry.token_key().clone();
    let changes = changes.clone();

    let runtime: Arc<dyn Runtime> = match config.runtime {
        RuntimeKind::None => Arc::new(NoRuntime),
        RuntimeKind::Process => {
            let options = process_options(config, store_id, address, tokens);
            Arc::new(ProcessRuntime::new(options, changes))
        }
        RuntimeKind::Docker => {
            let options = docker_options(config, store_id, tokens);
            let engines = options_per_engine(config, &options);
            if engines.is_empty() {
                Arc::new(DockerRuntime::new(options, changes))
            } else {
                let known_instances = registry.instances().await?;
                Arc::new(DockerEngines::new(engines, &known_instances, &changes))
            }
        }
        RuntimeKind::Kubernetes => {
            let url = config.docker.registry_url();
            let NodeSettings {
                environment,
                files,
                secret_variables,
            } = config.nodes.clone();
            let options = KubernetesOptions {
                secret_variables,
                cpus: config.limits.node_cpus,
                ipv6: config.listen.is_ipv6(),
                files,
                ..config
                    .kubernetes
                    .options(store_id, url, tokens, environment)
            };
            let runtime = Arc::new(KubernetesRuntime::new(options, changes)?);

            let identity_files = IdentityFiles::of(config);
            tasks.spawn(cluster_duties::perform(
                Arc::clone(&runtime),
                registry.clone(),
                identity_files,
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
    tokens: TokenDerivationKey,
) -> ProcessOptions {
    let host = config.listen.ip();
    let host = if host.is_unspecified() {
        [127, 0, 0, 1].into()
    } else {
        host
    };
    let NodeSettings {
        environment, files, ..
    } = config.nodes.clone();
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
            // Without privileges, a process can only be limited to a whole number of cores.
            cores: config.limits.node_cpus.map(|cpus| cpus.ceil() as usize),
            memory: config.limits.process_node_memory,
        },
        environment,
        files,
    }
}

fn docker_options(config: &Config, store_id: String, tokens: TokenDerivationKey) -> DockerOptions {
    let docker = config.docker.clone();
    let NodeSettings {
        environment, files, ..
    } = config.nodes.clone();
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
        cpus: config.limits.node_cpus,
        environment,
        files,
    }
}

/// Returns the options for each engine of DOCKER_HOSTS.
fn options_per_engine(config: &Config, options: &DockerOptions) -> Vec<DockerOptions> {
    config
        .docker
        .engines
        .iter()
        .map(|engine| DockerOptions {
            host: engine.host.clone(),
            // Each engine has the image under an id of its own.
            image_file: config.data_dir.join(format!(
                "node_image_{}",
                engine.machine.name.replace('.', "-")
            )),
            machine: Some(engine.machine.clone()),
            ..options.clone()
        })
        .collect()
}
