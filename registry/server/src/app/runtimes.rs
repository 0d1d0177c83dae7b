//! Builds the node runtime that the settings select.

use std::{net::SocketAddr, sync::Arc};

use axolotl_common::tokens::TokenDerivationKey;
use axolotl_registry::{
    runtime::{NoRuntime, ProcessLimits, ProcessOptions, ProcessRuntime, Runtime, RuntimeChange},
    service::Registry,
};
use axolotl_registry_docker::{DockerOptions, DockerRuntime, MultiEngineDockerRuntime};
use axolotl_registry_kubernetes::{KubernetesOptions, KubernetesRuntime};

use tokio::{sync::mpsc, task::JoinSet};

use crate::{
    cluster_backup::AuthorityIdentityFiles,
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
                Arc::new(MultiEngineDockerRuntime::new(
                    engines,
                    &known_instances,
                    &changes,
                ))
            }
        }
        RuntimeKind::Kubernetes => {
            let url = config.docker.registry_url();
            let NodeSettings {
                environment,
                files,
                secret_variable_names: secret_variables,
            } = config.node_settings.clone();
            let options = KubernetesOptions {
                secret_variable_names: secret_variables,
                cpu_limit_cores: config.node_limits.node_cpus,
                may_use_ipv6: config.listen_address.is_ipv6(),
                node_files: files,
                ..config
                    .kubernetes
                    .options(store_id, url, tokens, environment)
            };
            let runtime = Arc::new(KubernetesRuntime::new(options, changes)?);

            let identity_files = AuthorityIdentityFiles::of(config);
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
    let host = config.listen_address.ip();
    let host = if host.is_unspecified() {
        [127, 0, 0, 1].into()
    } else {
        host
    };
    let NodeSettings {
        environment, files, ..
    } = config.node_settings.clone();
    let own_url = format!("http://{}", SocketAddr::new(host, address.port()));

    ProcessOptions {
        node_binary: config.process_runtime.node_binary.clone(),
        nodes_dir: config.process_runtime.nodes_dir.clone(),
        store_id,
        listen_ip: host,
        port_bases: config.process_runtime.first_node_ports,
        registry_url: config
            .docker
            .registry_urls_for_nodes
            .clone()
            .unwrap_or(own_url),
        token_key: tokens,
        limits: ProcessLimits {
            // Without privileges, a process can only be limited to a whole number of cores.
            cpu_cores: config
                .node_limits
                .node_cpus
                .map(|cpus| cpus.ceil() as usize),
            memory_bytes: config.node_limits.process_node_memory_bytes,
        },
        extra_environment: environment,
        files_named_in_settings: files,
    }
}

fn docker_options(config: &Config, store_id: String, tokens: TokenDerivationKey) -> DockerOptions {
    let docker = config.docker.clone();
    let NodeSettings {
        environment, files, ..
    } = config.node_settings.clone();
    DockerOptions {
        engine_address: docker.engine_address,
        tls_certificate_dir: docker.tls_certificate_dir,
        machine: None,
        network: docker.network,
        node_image: docker.node_image,
        image_id_file: config.data_dir.join("node_image"),
        token_derivation_key: tokens,
        name_prefix: docker.name_prefix,
        registry_store_id: store_id,
        registry_url: config.docker.registry_url(),
        first_p2p_port: docker.first_p2p_port,
        first_rpc_port: docker.first_rpc_port,
        memory_limit_bytes: docker.memory_limit_bytes,
        cpu_limit_cores: config.node_limits.node_cpus,
        extra_node_environment: environment,
        node_files: files,
    }
}

/// Returns the options for each engine of DOCKER_HOSTS.
fn options_per_engine(config: &Config, options: &DockerOptions) -> Vec<DockerOptions> {
    config
        .docker
        .engines
        .iter()
        .map(|engine| DockerOptions {
            engine_address: engine.engine_address.clone(),
            // Each engine has the image under an id of its own.
            image_id_file: config.data_dir.join(format!(
                "node_image_{}",
                engine.machine.name.replace('.', "-")
            )),
            machine: Some(engine.machine.clone()),
            ..options.clone()
        })
        .collect()
}
