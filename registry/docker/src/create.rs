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
    Inner, Life,
    container::{Container, GENERATION, NETWORK, NODE, PORTS, SETTINGS, STORE, later_image},
    engine::EngineError,
    reach::{Ports, Reach},
};

/// Most ports that are tried.
const PORT_ATTEMPTS: usize = 64;
/// User and group of the images.
pub(super) const USER_ID: u64 = 65_532;
/// Directory of a node's data in its container.
pub(super) const DATA_DIR: &str = "/data";
/// Most processes and threads in a container.
const MAX_PIDS: i64 = 256;
/// Interval of the engine's health check; each check costs 70 ms of a processor.
const HEALTH_INTERVAL: Duration = Duration::from_secs(30);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// Failed health checks in a row before the engine shows a container as unhealthy.
const HEALTH_RETRIES: i64 = 3;
/// Log limits of a container, for `json-file`: size and number of files.
const LOG_LIMITS: [(&str, &str); 2] = [("max-size", "10m"), ("max-file", "3")];
/// Characters of the store's id in the name of a volume whose short name is taken.
const STORE_LETTERS: usize = 8;

impl Inner {
    /// Starts a node: in its existing container, or in a new one.
    pub(super) async fn spawn(&self, spec: &SpawnSpec) -> Result<Instance, RuntimeFault> {
        let _turn = self.making.lock().await;
        let containers = self.inspected_containers(&spec.node).await?;
        if let Some(running) = containers.iter().find(|c| c.life == Life::Runs) {
            return Ok(running.instance());
        }
        if let Some(given) = newest(&containers, InstanceOrigin::External) {
            let renewal = self.renew(&containers, given, spec.program_path_or_image.as_deref());
            // Boxed: it creates a container, as the rest of this function does.
            let id = Box::pin(renewal).await?;
            self.hand_token(&id, &spec.node).await?;
            match self.start(&id).await {
                Err(e) if e.is_port_taken() => {
                    return Err(RuntimeFault::PortTaken {
                        container: given.name.clone(),
                        detail: e.to_string(),
                    });
                }
                started => started?,
            }
            if id != given.id {
                // What stays is removed before the next start.
                let removed = self.supersede(&given.id).await;
                removed.unwrap_or_else(|error| tracing::warn!(%error, "{} stays", given.name));
            }
            return self.started(&spec.node).await;
        }
        let release =
            later_image(&containers, spec.spawn_attempt).or(spec.program_path_or_image.as_ref());
        let wanted_image = match release {
            Some(release) => self.pinned.resolve(&self.engine, release).await,
            None => self.wanted_image().await,
        };
        // At most one of our containers is kept: one with the wanted image and settings that has run before.
        let digest = self.options.digest();
        let best = newest(&containers, InstanceOrigin::Registry).filter(|c| {
            c.life == Life::Ended
                // Without its image it could not be made again.
                && (c.settings.as_ref() == Some(&digest) || wanted_image.is_err())
                && match &wanted_image {
                    Ok(image) => *image == c.image_id,
                    // A container starts without its image, but must not pass for another release.
                    Err(_) => release.is_none_or(|id| *id == c.image_id),
                }
        });
        let ours = containers
            .iter()
            .filter(|c| c.origin == InstanceOrigin::Registry);
        for old in ours.filter(|c| best.is_none_or(|best| best.id != c.id)) {
            self.supersede(&old.id).await?;
        }
        if let Some(best) = best {
            self.hand_token(&best.id, &spec.node).await?;
            self.hand_files(&best.id).await?;
            match self.start(&best.id).await {
                Ok(()) => return self.started(&spec.node).await,
                Err(e) if e.is_open() => return Err(e.into()),
                // Its ports were taken meanwhile, or the container cannot be started any more.
                Err(error) => {
                    tracing::info!(node = %spec.node, %error, "{} is recreated on its volume", spec.node);
                    self.supersede(&best.id).await?;
                }
            }
        }
        let image = wanted_image?;
        self.make_network().await?;
        let volume = self.make_volume(&spec.node).await?;
        Box::pin(self.make_container(spec, &image, &volume)).await?;
        self.started(&spec.node).await
    }

    /// Returns the instance of a node that has been started.
    async fn started(&self, node: &NodeId) -> Result<Instance, RuntimeFault> {
        let containers = self.containers(Some(node)).await?;
        match newest(&containers, InstanceOrigin::Registry)
            .or_else(|| newest(&containers, InstanceOrigin::External))
        {
            // A container that has ended by now was started nevertheless; its end is reported.
            Some(container) => Ok(container.instance()),
            None => Err(RuntimeFault::Vanished),
        }
    }

    async fn make_network(&self) -> Result<(), EngineError> {
        let name = self.options.network.clone();
        let looked = self
            .engine
            .call(|docker| async move {
                docker
                    .inspect_network(&name, None::<InspectNetworkOptions>)
                    .await
            })
            .await;
        match looked {
            Ok(_) => return Ok(()),
            Err(error) if error.is_missing() => {}
            Err(error) => return Err(error),
        }
        let network = NetworkCreateRequest {
            name: self.options.network.clone(),
            driver: Some("bridge".to_owned()),
            labels: Some(HashMap::from([(
                NETWORK.to_owned(),
                self.options.network.clone(),
            )])),
            ..NetworkCreateRequest::default()
        };
        let made = self
            .engine
            .call(|docker| async move { docker.create_network(network).await })
            .await;
        match made {
            // Another caller created it first.
            Err(error) if error.is_conflict() => Ok(()),
            made => made.map(drop),
        }
    }

    /// Returns the node's volume: the existing one, or a new one under a name that nobody else uses.
    async fn make_volume(&self, node: &NodeId) -> Result<String, EngineError> {
        if let Some(volume) = self.volume_of(node).await? {
            return Ok(volume);
        }
        let options = &self.options;
        let short = format!("axolotl_{}{node}_data", options.name_prefix);
        let looked = {
            let name = short.clone();
            self.engine
                .call(|docker| async move { docker.inspect_volume(&name).await })
                .await
        };
        let name = match looked {
            // The data of another chain, whose node may still need it.
            Ok(_) => {
                let store: String = options.store_id.chars().take(STORE_LETTERS).collect();
                format!("{short}_{store}")
            }
            Err(error) if error.is_missing() => short,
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

    pub(super) fn labels(&self, node: &NodeId) -> HashMap<String, String> {
        let options = &self.options;
        [
            (NETWORK, options.network.clone()),
            (NODE, node.to_string()),
            (STORE, options.store_id.clone()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into()
    }

    /// Returns the host ports that containers have or may want back.
    async fn taken_ports(&self) -> Result<BTreeSet<u16>, EngineError> {
        let own = self.containers(None).await?;
        let running = self
            .engine
            .call(
                |docker| async move { docker.list_containers(None::<ListContainersOptions>).await },
            )
            .await?;
        let published = running
            .into_iter()
            .flat_map(|c| c.ports.unwrap_or_default());
        let published = published.filter_map(|port| port.public_port);
        Ok(own
            .into_iter()
            .flat_map(|c| c.ports)
            .chain(published)
            .collect())
    }

    /// Creates and starts a container; tries the next ports while others use these.
    async fn make_container(
        &self,
        spec: &SpawnSpec,
        image: &str,
        volume: &str,
    ) -> Result<(), RuntimeFault> {
        let mut taken = self.taken_ports().await?;
        for _ in 0..PORT_ATTEMPTS {
            let Some(ports) = Ports::choose(&self.options, &taken) else {
                break;
            };
            let id = self.create(spec, image, volume, ports).await?;
            self.hand_token(&id, &spec.node).await?;
            self.hand_files(&id).await?;
            let Err(error) = self.start(&id).await else {
                return Ok(());
            };
            if error.is_open() {
                // The container may be starting: the next call or listing finds it by its labels.
                return Err(error.into());
            }
            self.supersede(&id).await?;
            if !error.is_port_taken() {
                return Err(error.into());
            }
            tracing::info!(node = %spec.node, %error, "a port is in use; trying the next ones");
            taken.extend(ports_in(&error.to_string(), ports));
        }
        Err(RuntimeFault::NoPort {
            p2p: self.options.p2p_port,
            rpc: self.options.rpc_port,
        })
    }

    /// Creates a container under the node's own name or, if others use that name, with the network as a
    /// prefix.
    async fn create(
        &self,
        spec: &SpawnSpec,
        image: &str,
        volume: &str,
        ports: Ports,
    ) -> Result<String, EngineError> {
        let own = format!("{}{}", self.options.name_prefix, spec.node);
        let long = format!("{}-{}", self.options.network, spec.node);
        for name in [&own, &long] {
            let body = self.body(spec, image, name, volume, ports);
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

    fn body(
        &self,
        spec: &SpawnSpec,
        image: &str,
        name: &str,
        volume: &str,
        ports: Ports,
    ) -> ContainerCreateBody {
        let options = &self.options;
        let reach = Reach::of(options.machine.as_ref(), name, ports);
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
        .chain(reach.environment)
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
        environment.extend(node_settings(spec, &options.environment));
        let copies = options.files.iter();
        environment.extend(
            copies.map(|file| (file.setting.clone(), format!("{DATA_DIR}/{}", file.name()))),
        );
        let environment = environment.iter().map(|(k, v)| format!("{k}={v}"));
        let published = reach.published.iter();
        let mut labels = self.labels(&spec.node);
        labels.insert(GENERATION.to_owned(), spec.spawn_attempt.to_string());
        labels.insert(SETTINGS.to_owned(), options.digest());
        let all = ports.all().iter().map(u16::to_string).collect::<Vec<_>>();
        labels.insert(PORTS.to_owned(), all.join(","));
        let nanos = |duration: Duration| i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
        let memory = i64::try_from(options.memory).unwrap_or(i64::MAX);
        ContainerCreateBody {
            image: Some(image.to_owned()),
            user: Some(format!("{USER_ID}:{USER_ID}")),
            env: Some(environment.collect()),
            labels: Some(labels),
            exposed_ports: Some(
                published
                    .clone()
                    .map(|(inner, _)| format!("{inner}/tcp"))
                    .collect(),
            ),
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
                port_bindings: Some(
                    published
                        .map(|(inner, outer)| {
                            let binding = PortBinding {
                                host_ip: Some(reach.address.to_owned()),
                                host_port: Some(outer.to_string()),
                            };
                            (format!("{inner}/tcp"), Some(vec![binding]))
                        })
                        .collect(),
                ),
                mounts: Some(vec![data_mount(volume)]),
                restart_policy: Some(RestartPolicy {
                    name: Some(RestartPolicyNameEnum::NO),
                    maximum_retry_count: None,
                }),
                readonly_rootfs: Some(true),
                cap_drop: Some(vec!["ALL".to_owned()]),
                security_opt: Some(vec!["no-new-privileges:true".to_owned()]),
                memory: Some(memory),
                nano_cpus: options.cpus.map(|cpus| (cpus * 1e9) as i64),
                // No swap in addition.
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
fn newest(containers: &[Container], origin: InstanceOrigin) -> Option<&Container> {
    let ours = containers.iter().filter(|c| c.origin == origin);
    ours.max_by_key(|c| (c.life != Life::Made, c.created))
}

/// Returns the ports that the engine reports as taken; all, when the message names none.
fn ports_in(message: &str, ports: Ports) -> Vec<u16> {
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
    fn only_the_port_that_is_taken_is_given_up() {
        let ports = Ports {
            p2p: 50_054,
            rpc: 8_549,
            http: None,
        };
        let words = "Bind for 127.0.0.1:8549 failed: port is already allocated";
        assert_eq!(ports_in(words, ports), [8_549]);
        assert_eq!(
            ports_in("port is already allocated", ports),
            [50_054, 8_549]
        );
    }
}
