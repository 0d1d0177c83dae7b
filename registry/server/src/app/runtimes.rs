//! Builds the node runtime that the settings select.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use axolotl_common::tokens::TokenDerivationKey;
use axolotl_registry::{
    runtime::{
        NoRuntime, NodeFile, ProcessLimits, ProcessOptions, ProcessRuntime, Runtime, RuntimeChange,
    },
    service::Registry,
};
use axolotl_registry_docker::{DockerOptions, DockerRuntime, MultiEngineDockerRuntime};
use axolotl_registry_kubernetes::{KubernetesOptions, KubernetesRuntime};

use tokio::{sync::mpsc, task::JoinSet};

use super::access_tokens::DEFAULT_READ_TOKEN_FILE;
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

/// Gives the default read token to the nodes that the registry starts, if they have none and other
/// machines can reach them. One token then serves Prometheus at the registry and at its targets.
pub(super) fn share_read_token(config: &mut Config) {
    const SETTING: &str = "READ_TOKEN_FILE";

    let own_address = config.listen_address.ip();
    let nodes_address = match config.runtime {
        RuntimeKind::Process if !own_address.is_unspecified() => own_address,
        RuntimeKind::Docker if !config.docker.engines.is_empty() => Ipv4Addr::UNSPECIFIED.into(),
        _ => return,
    };
    let readers = config.anonymous_readers.as_ref();
    let needs_token = readers.is_some_and(|readers| readers.may_exclude_callers_of(nodes_address));

    let settings = &mut config.node_settings;
    let has_token = settings.environment.iter().any(|(name, _)| name == SETTING)
        || settings
            .files
            .iter()
            .any(|file| file.environment_variable_name == SETTING);

    let file = config.data_dir.join(DEFAULT_READ_TOKEN_FILE);
    if needs_token && !has_token && file.is_file() {
        settings.files.push(NodeFile {
            environment_variable_name: SETTING.to_owned(),
            source_path: file,
            is_hot_reloaded: false,
        });
    }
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

#[cfg(test)]
mod tests {
    use axolotl_settings::Service;

    use super::*;
    use crate::config::ServeArgs;

    #[test]
    fn only_nodes_of_a_real_chain_that_other_machines_reach_get_the_default_read_token() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(DEFAULT_READ_TOKEN_FILE), "").unwrap();

        for (address, is_development, expected) in [
            ("10.0.0.5", false, 1),
            ("10.0.0.5", true, 0),
            ("127.0.0.1", false, 0),
            ("0.0.0.0", false, 0),
        ] {
            let data_dir = directory.path().to_str().unwrap();
            let flags = ["--bind-addr", address, "--data-dir", data_dir];
            let mut config = ServeArgs::from_flags(&flags).unwrap();
            config.runtime = RuntimeKind::Process;
            config
                .anonymous_readers
                .as_ref()
                .unwrap()
                .learn_chain(is_development);

            share_read_token(&mut config);
            assert_eq!(
                config.node_settings.files.len(),
                expected,
                "{address} {is_development}"
            );
        }
    }
}
