//! Creates containers: network, volume and ports first, then the container, then its start.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use axolotl_common::NodeId;
use axolotl_registry_core::instance::{Instance, InstanceOrigin, SpawnSpec};
use axolotl_registry_runtime::{RuntimeFault, node_settings};
use bollard::{
    models::{
        ContainerCreateBody, HealthConfig, HostConfig, HostConfigLogConfig, Mount, MountType,
        NetworkCreateRequest, PortBinding, RestartPolicy, RestartPolicyNameEnum,
        VolumeCreateRequest,
    },
    query_parameters::{CreateContainerOptions, InspectNetworkOptions, ListContainersOptions},
};

use super::{
    ContainerState, DockerRuntimeState,
    container::{
        GENERATION_LABEL, NETWORK_LABEL, NODE_LABEL, NodeContainer, PORTS_LABEL, SETTINGS_LABEL,
        STORE_LABEL, image_of_later_generation,
    },
    engine::EngineError,
    reach::{ContainerNetworkSettings, HostPorts},
};

/// How many sets of host ports are tried for a new container.
const PORT_ATTEMPTS: usize = 64;
/// User and group of the images.
pub(super) const USER_ID: u64 = 65_532;
/// Directory of a node's data in its container.
pub(super) const DATA_DIR: &str = "/data";
/// The maximum number of processes and threads in a container.
const MAX_PIDS: i64 = 256;
/// Interval of the engine's health check; each check costs 70 ms of a processor.
const HEALTH_INTERVAL: Duration = Duration::from_secs(30);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// Failed health checks in a row before the engine shows a container as unhealthy.
const HEALTH_RETRIES: i64 = 3;
/// Log limits of a container, for `json-file`: size and number of files.
const LOG_LIMITS: [(&str, &str); 2] = [("max-size", "10m"), ("max-file", "3")];
/// How many characters of the store's id are appended to a volume's name if the name is taken.
const STORE_ID_SUFFIX_LEN: usize = 8;

impl DockerRuntimeState {
    /// Starts a node: in its existing container, or in a new one.
    pub(super) async fn spawn(&self, spec: &SpawnSpec) -> Result<Instance, RuntimeFault> {
        let _creation_guard = self.container_creation_lock.lock().await;
        let containers = self.inspected_containers(&spec.node).await?;
        if let Some(running) = containers
            .iter()
            .find(|c| c.state == ContainerState::Running)
        {
            return Ok(running.instance());
        }

        // If the node has an external container, such as one of the Compose file, start that
        // container, or a copy of it with the requested image.
        if let Some(external) = newest(&containers, InstanceOrigin::External) {
            let renewal = self.renew(&containers, external, spec.program_path_or_image.as_deref());
            // Box the future to keep this one small: like `create_and_start` below, it creates a
            // container.
            let id = Box::pin(renewal).await?;

            self.install_token(&id, &spec.node).await?;
            match self.start(&id).await {
                Err(e) if e.is_port_taken() => {
                    return Err(RuntimeFault::PortTaken {
                        container: external.name.clone(),
                        detail: e.to_string(),
                    });
                }
                started => started?,
            }

            if id != external.id {
                // If this removal fails, the node's next start removes the old container.
                let removed = self.supersede(&external.id).await;
                removed.unwrap_or_else(|error| tracing::warn!(%error, "{} stays", external.name));
            }
            return self.started_instance(&spec.node).await;
        }

        let release = image_of_later_generation(&containers, spec.spawn_attempt)
            .or(spec.program_path_or_image.as_ref());
        let wanted_image = match release {
            Some(release) => self.pinned_images.resolve(&self.engine, release).await,
            None => self.wanted_image().await,
        };

        // Keep at most one of our containers: the newest, if it has run before and has the wanted
        // image and settings.
        let digest = self.options.digest();
        let reusable = newest(&containers, InstanceOrigin::Registry).filter(|c| {
            // Outdated settings are accepted if the image is unavailable, because the container
            // could not be recreated.
            let has_usable_settings =
                c.settings_digest.as_ref() == Some(&digest) || wanted_image.is_err();
            let has_usable_image = match &wanted_image {
                Ok(image) => *image == c.image_id,
                // An existing container can start even if its image is gone, but must not run in
                // place of another release.
                Err(_) => release.is_none_or(|id| *id == c.image_id),
            };
            c.state == ContainerState::Exited && has_usable_settings && has_usable_image
        });
        let obsolete = containers
            .iter()
            .filter(|c| c.origin == InstanceOrigin::Registry)
            .filter(|c| reusable.is_none_or(|reusable| reusable.id != c.id));
        for container in obsolete {
            self.supersede(&container.id).await?;
        }

        if let Some(reusable) = reusable {
            self.install_token(&reusable.id, &spec.node).await?;
            self.install_files(&reusable.id).await?;
            match self.start(&reusable.id).await {
                Ok(()) => return self.started_instance(&spec.node).await,
                Err(e) if e.is_outcome_unknown() => return Err(e.into()),
                // The container's ports were taken meanwhile, or it cannot be started any more.
                Err(error) => {
                    tracing::info!(node = %spec.node, %error, "{} is recreated on its volume", spec.node);
                    self.supersede(&reusable.id).await?;
                }
            }
        }

        let image = wanted_image?;
        self.ensure_network().await?;
        let volume = self.ensure_volume(&spec.node).await?;
        Box::pin(self.create_and_start(spec, &image, &volume)).await?;
        self.started_instance(&spec.node).await
    }

    /// Returns the instance of a node that has been started.
    async fn started_instance(&self, node: &NodeId) -> Result<Instance, RuntimeFault> {
        let containers = self.containers(Some(node)).await?;
        match newest(&containers, InstanceOrigin::Registry)
            .or_else(|| newest(&containers, InstanceOrigin::External))
        {
            // The start succeeded even if the container has exited since. The exit is reported
            // separately.
            Some(container) => Ok(container.instance()),
            None => Err(RuntimeFault::Vanished),
        }
    }

    /// Creates the Docker network, unless it exists.
    async fn ensure_network(&self) -> Result<(), EngineError> {
        let name = self.options.network.clone();
        let inspected = self
            .engine
            .call(|docker| async move {
                docker
                    .inspect_network(&name, None::<InspectNetworkOptions>)
                    .await
            })
            .await;
        match inspected {
            Ok(_) => return Ok(()),
            Err(error) if error.is_missing() => {}
            Err(error) => return Err(error),
        }

        let network = NetworkCreateRequest {
            name: self.options.network.clone(),
            driver: Some("bridge".to_owned()),
            labels: Some(HashMap::from([(
                NETWORK_LABEL.to_owned(),
                self.options.network.clone(),
            )])),
            ..NetworkCreateRequest::default()
        };
        let created = self
            .engine
            .call(|docker| async move { docker.create_network(network).await })
            .await;
        match created {
            // Another caller created the network first.
            Err(error) if error.is_conflict() => Ok(()),
            created => created.map(drop),
        }
    }

    /// Returns the node's volume: the existing one, or a new one under a name that nobody else
    /// uses.
    async fn ensure_volume(&self, node: &NodeId) -> Result<String, EngineError> {
        if let Some(volume) = self.volume_of(node).await? {
            return Ok(volume);
        }

        let options = &self.options;
        let short_name = format!("axolotl_{}{node}_data", options.name_prefix);
        let inspected = {
            let name = short_name.clone();
            self.engine
                .call(|docker| async move { docker.inspect_volume(&name).await })
                .await
        };
        let name = match inspected {
            // A volume of this name holds the data of another chain, whose node may still need it.
            Ok(_) => {
                let store: String = options
                    .registry_store_id
                    .chars()
                    .take(STORE_ID_SUFFIX_LEN)
                    .collect();
                format!("{short_name}_{store}")
            }
            Err(error) if error.is_missing() => short_name,
            Err(error) => return Err(error),
        };

        let volume = VolumeCreateRequest {
            name: Some(name.clone()),
            labels: Some(self.labels(node)),
            ..VolumeCreateRequest::default()
        };
        self.engine
            .call(|docker| async move { docker.create_volume(volume).await })
            .await?;
        Ok(name)
    }

    /// Returns the labels that mark a container or volume as created by this registry for `node`.
    pub(super) fn labels(&self, node: &NodeId) -> HashMap<String, String> {
        let options = &self.options;
        [
            (NETWORK_LABEL, options.network.clone()),
            (NODE_LABEL, node.to_string()),
            (STORE_LABEL, options.registry_store_id.clone()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into()
    }

    /// Returns the host ports that any running container publishes, or that a stopped container of
    /// this network needs in order to restart.
    async fn taken_ports(&self) -> Result<BTreeSet<u16>, EngineError> {
        let node_containers = self.containers(None).await?;
        let running = self
            .engine
            .call(
                |docker| async move { docker.list_containers(None::<ListContainersOptions>).await },
            )
            .await?;

        let published = running
            .into_iter()
            .flat_map(|c| c.ports.unwrap_or_default())
            .filter_map(|port| port.public_port);
        Ok(node_containers
            .into_iter()
            .flat_map(|c| c.host_ports)
            .chain(published)
            .collect())
    }

    /// Creates and starts a container. Retries with the next ports if the chosen ones are in use.
    async fn create_and_start(
        &self,
        spec: &SpawnSpec,
        image: &str,
        volume: &str,
    ) -> Result<(), RuntimeFault> {
        let mut taken = self.taken_ports().await?;
        for _ in 0..PORT_ATTEMPTS {
            let Some(ports) = HostPorts::choose(&self.options, &taken) else {
                break;
            };

            let id = self.create(spec, image, volume, ports).await?;
            self.install_token(&id, &spec.node).await?;
            self.install_files(&id).await?;
            let Err(error) = self.start(&id).await else {
                return Ok(());
            };

            if error.is_outcome_unknown() {
                // The container may be starting: the next call or listing finds it by its labels.
                return Err(error.into());
            }
            self.supersede(&id).await?;
            if !error.is_port_taken() {
                return Err(error.into());
            }
            tracing::info!(node = %spec.node, %error, "a port is in use; trying the next ones");
            taken.extend(taken_ports_in(&error.to_string(), ports));
        }

        Err(RuntimeFault::NoPort {
            p2p: self.options.first_p2p_port,
            rpc: self.options.first_rpc_port,
        })
    }

    /// Creates a container under the node's own name or, if others use that name, with the network
    /// as a prefix.
    async fn create(
        &self,
        spec: &SpawnSpec,
        image: &str,
        volume: &str,
        ports: HostPorts,
    ) -> Result<String, EngineError> {
        let own = format!("{}{}", self.options.name_prefix, spec.node);
        let long = format!("{}-{}", self.options.network, spec.node);
        for name in [&own, &long] {
            let body = self.container_config(spec, image, name, volume, ports);
            let options = CreateContainerOptions {
                name: Some(name.clone()),
                ..CreateContainerOptions::default()
            };
            let created = self
                .engine
                .call(|docker| async move { docker.create_container(Some(options), body).await })
                .await;
            match created {
                Ok(created) => return Ok(created.id),
                Err(error) if error.is_conflict() && *name == own => {
                    tracing::warn!(
                        node = %spec.node,
                        "a container named {own} exists outside network {}; {} becomes {long}",
                        self.options.network,
                        spec.node
                    );
                }
                Err(error) if error.is_conflict() => break,
                Err(error) => return Err(error),
            }
        }
        Err(EngineError::NamesTaken {
            own,
            long,
            network: self.options.network.clone(),
        })
    }

    /// Returns the configuration of a node's new container.
    fn container_config(
        &self,
        spec: &SpawnSpec,
        image: &str,
        name: &str,
        volume: &str,
        ports: HostPorts,
    ) -> ContainerCreateBody {
        let options = &self.options;
        let network_settings = ContainerNetworkSettings::of(options.machine.as_ref(), name, ports);

        let mut environment: Vec<(String, String)> = [
            ("NODE_ID", spec.node.to_string()),
            ("IS_LEADER", spec.is_first_genesis_validator.to_string()),
            ("ROLE", spec.role().to_owned()),
            ("REGISTRY_URL", options.registry_url.clone()),
            ("JOIN_TOKEN_FILE", format!("{DATA_DIR}/join_token")),
            ("BIND_ADDR", "0.0.0.0".to_owned()),
            ("DATA_DIR", DATA_DIR.to_owned()),
        ]
        .into_iter()
        .chain(network_settings.environment)
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
        environment.extend(node_settings(spec, &options.extra_node_environment));
        // Point the settings that name files to the copies in the node's volume.
        environment.extend(options.node_files.iter().map(|file| {
            (
                file.environment_variable_name.clone(),
                format!("{DATA_DIR}/{}", file.name()),
            )
        }));
        let environment = environment.iter().map(|(k, v)| format!("{k}={v}"));

        let mut labels = self.labels(&spec.node);
        labels.insert(GENERATION_LABEL.to_owned(), spec.spawn_attempt.to_string());
        labels.insert(SETTINGS_LABEL.to_owned(), options.digest());
        let host_ports = ports.all().iter().map(u16::to_string).collect::<Vec<_>>();
        labels.insert(PORTS_LABEL.to_owned(), host_ports.join(","));

        let exposed_ports = network_settings
            .container_to_host_ports
            .iter()
            .map(|(container_port, _)| format!("{container_port}/tcp"));
        let port_bindings =
            network_settings
                .container_to_host_ports
                .iter()
                .map(|(container_port, host_port)| {
                    let binding = PortBinding {
                        host_ip: Some(network_settings.host_ip.to_owned()),
                        host_port: Some(host_port.to_string()),
                    };
                    (format!("{container_port}/tcp"), Some(vec![binding]))
                });

        let nanos = |duration: Duration| i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
        let memory = i64::try_from(options.memory_limit_bytes).unwrap_or(i64::MAX);
        ContainerCreateBody {
            image: Some(image.to_owned()),
            user: Some(format!("{USER_ID}:{USER_ID}")),
            env: Some(environment.collect()),
            labels: Some(labels),
            exposed_ports: Some(exposed_ports.collect()),
            healthcheck: Some(HealthConfig {
                test: Some(
                    ["CMD", "/bin/axolotl", "health", "--ready"]
                        .map(str::to_owned)
                        .into(),
                ),
                interval: Some(nanos(HEALTH_INTERVAL)),
                timeout: Some(nanos(HEALTH_TIMEOUT)),
                retries: Some(HEALTH_RETRIES),
                ..HealthConfig::default()
            }),
            host_config: Some(HostConfig {
                network_mode: Some(options.network.clone()),
                port_bindings: Some(port_bindings.collect()),
                mounts: Some(vec![data_mount(volume)]),
                restart_policy: Some(RestartPolicy {
                    name: Some(RestartPolicyNameEnum::NO),
                    maximum_retry_count: None,
                }),
                readonly_rootfs: Some(true),
                cap_drop: Some(vec!["ALL".to_owned()]),
                security_opt: Some(vec!["no-new-privileges:true".to_owned()]),
                memory: Some(memory),
                nano_cpus: options.cpu_limit_cores.map(|cpus| (cpus * 1e9) as i64),
                // This limit covers memory plus swap, so the same value allows no swap.
                memory_swap: Some(memory),
                pids_limit: Some(MAX_PIDS),
                log_config: Some(HostConfigLogConfig {
                    typ: Some("json-file".to_owned()),
                    config: Some(
                        LOG_LIMITS
                            .map(|(name, value)| (name.to_owned(), value.to_owned()))
                            .into(),
                    ),
                }),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        }
    }
}

/// Returns the mount of a node's volume.
pub(super) fn data_mount(volume: &str) -> Mount {
    Mount {
        typ: Some(MountType::VOLUME),
        source: Some(volume.to_owned()),
        target: Some(DATA_DIR.to_owned()),
        ..Mount::default()
    }
}

/// Returns the newest container of this origin, preferring those that have run.
fn newest(containers: &[NodeContainer], origin: InstanceOrigin) -> Option<&NodeContainer> {
    containers
        .iter()
        .filter(|c| c.origin == origin)
        .max_by_key(|c| (c.state != ContainerState::Created, c.created_at_s))
}

/// Returns the ports that the engine's error message names as taken, or all `ports` if it names
/// none.
fn taken_ports_in(message: &str, ports: HostPorts) -> Vec<u16> {
    let all = ports.all();
    let named = all
        .iter()
        .filter(|port| message.contains(&format!(":{port}")));
    let named: Vec<u16> = named.copied().collect();
    if named.is_empty() { all } else { named }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_conflict_marks_the_port_named_in_the_error_as_taken_or_all_ports_if_none_is_named() {
        let ports = HostPorts {
            p2p: 50_054,
            rpc: 8_549,
            http: None,
        };
        let words = "Bind for 127.0.0.1:8549 failed: port is already allocated";
        assert_eq!(taken_ports_in(words, ports), [8_549]);
        assert_eq!(
            taken_ports_in("port is already allocated", ports),
            [50_054, 8_549]
        );
    }
}
