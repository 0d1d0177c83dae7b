//! Containers of nodes, as the engine lists them; labels identify their owners.

use std::collections::HashMap;

use axolotl_common::{NodeId, registry_api::RuntimeInfo};
use axolotl_registry_core::instance::{
    CrashCause, Instance, InstanceExit, InstanceOrigin, ListedInstance, Machine,
};
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as EngineState, PortSummary};

/// Label with the network of a container or volume.
pub const NETWORK_LABEL: &str = "org.axolotl.network";
/// Label with the node of a container or volume.
pub(super) const NODE_LABEL: &str = "org.axolotl.node";
/// Label with the store id of the registry that created a container or volume. It is absent if no
/// registry did.
pub(super) const STORE_LABEL: &str = "org.axolotl.store";
/// Label with a container's generation: the number of the spawn attempt that created it.
pub(super) const GENERATION_LABEL: &str = "org.axolotl.generation";
/// Label with the host ports that a container publishes, also while it does not run.
pub(super) const PORTS_LABEL: &str = "org.axolotl.ports";
/// Label with the digest of the settings that a container was made with.
pub(super) const SETTINGS_LABEL: &str = "org.axolotl.settings";
/// Label with the image that an external container had before an upgrade replaced it.
pub(super) const ORIGINAL_IMAGE_LABEL: &str = "org.axolotl.image";

/// JSON-RPC port inside a container.
pub(super) const RPC_PORT: u16 = 8545;

/// State of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContainerState {
    /// The container was created and never ran.
    Created,
    /// The container runs, or is paused.
    Running,
    /// The container ended.
    Exited,
}

/// A container of a node.
#[derive(Clone, Debug)]
pub(super) struct NodeContainer {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) node: NodeId,
    pub(super) origin: InstanceOrigin,
    pub(super) state: ContainerState,
    pub(super) image_id: String,
    /// The image that this external container had before it was upgraded, if it was.
    pub(super) image_before_upgrade: Option<String>,
    /// Digest of its settings, if the registry of this release made it.
    pub(super) settings_digest: Option<String>,
    /// When the container was created, in seconds since 1970.
    pub(super) created_at_s: i64,
    /// The engine's status text, such as `Exited (137) 2 minutes ago`.
    pub(super) status_text: String,
    /// Host ports of the container.
    pub(super) host_ports: Vec<u16>,
    /// Names of the networks that the container is attached to.
    pub(super) networks: Vec<String>,
    spawn_attempt: u64,
    public_rpc_url: Option<String>,
    machine: Option<Machine>,
}

/// The labels of a container or volume.
pub(super) struct DockerLabels<'a> {
    labels: &'a HashMap<String, String>,
    own_store_id: &'a str,
}

impl<'a> DockerLabels<'a> {
    /// Wraps labels for reading by the registry whose store has the id `own_store_id`.
    pub(super) fn new(labels: &'a HashMap<String, String>, own_store_id: &'a str) -> Self {
        Self {
            labels,
            own_store_id,
        }
    }

    /// Returns the node that the container or volume belongs to.
    pub(super) fn node(&self) -> Option<NodeId> {
        self.labels.get(NODE_LABEL)?.parse().ok()
    }

    /// Returns whether this registry or something else created the container or volume.
    pub(super) fn origin(&self) -> InstanceOrigin {
        if self
            .labels
            .get(STORE_LABEL)
            .is_some_and(|id| id == self.own_store_id)
        {
            InstanceOrigin::Registry
        } else {
            InstanceOrigin::External
        }
    }

    /// Returns the number of the spawn attempt that created the container, or 0 without that label.
    pub(super) fn generation(&self) -> u64 {
        self.labels
            .get(GENERATION_LABEL)
            .and_then(|text| text.parse().ok())
            .unwrap_or(0)
    }

    fn ports(&self) -> Vec<u16> {
        let label = self.labels.get(PORTS_LABEL).map_or("", String::as_str);
        label.split(',').filter_map(|p| p.parse().ok()).collect()
    }
}

impl NodeContainer {
    /// Converts an entry of the engine's list. Returns `None` if the container belongs to no node.
    pub(super) fn from_summary(summary: ContainerSummary, own_store_id: &str) -> Option<Self> {
        let labels = summary.labels.unwrap_or_default();
        let labels = DockerLabels::new(&labels, own_store_id);

        let published = summary.ports.unwrap_or_default();
        let mut host_ports = labels.ports();
        host_ports.extend(published.iter().filter_map(|port| port.public_port));

        let networks = summary.network_settings.and_then(|all| all.networks);
        Some(Self {
            networks: networks.unwrap_or_default().into_keys().collect(),
            id: summary.id?,
            name: own_name(&summary.names?)?,
            node: labels.node()?,
            origin: labels.origin(),
            state: match summary.state {
                Some(EngineState::CREATED) => ContainerState::Created,
                Some(
                    EngineState::RUNNING
                    | EngineState::PAUSED
                    | EngineState::RESTARTING
                    | EngineState::STOPPING,
                ) => ContainerState::Running,
                _ => ContainerState::Exited,
            },
            image_id: summary.image_id.unwrap_or_default(),
            image_before_upgrade: labels.labels.get(ORIGINAL_IMAGE_LABEL).cloned(),
            settings_digest: labels.labels.get(SETTINGS_LABEL).cloned(),
            created_at_s: summary.created.unwrap_or(0),
            status_text: summary.status.unwrap_or_default(),
            host_ports,
            spawn_attempt: labels.generation(),
            public_rpc_url: published.iter().find_map(rpc_url),
            machine: None,
        })
    }

    /// Assigns the container to its machine, if there are several engines. The container's ports
    /// are then reached at the machine's address.
    pub(super) fn on_machine(mut self, machine: Option<&Machine>) -> Self {
        if let Some(machine) = machine {
            // In the ports label, which the registry writes, the JSON-RPC port comes second.
            let rpc_port = self
                .host_ports
                .get(1)
                .filter(|_| self.origin == InstanceOrigin::Registry);
            self.public_rpc_url = rpc_port.map(|port| format!("http://{}:{port}", machine.name));
            self.machine = Some(machine.clone());
        }
        self
    }

    /// Returns the container as an instance.
    pub(super) fn instance(&self) -> Instance {
        Instance {
            node: self.node.clone(),
            spawn_attempt: self.spawn_attempt,
            runtime_info: RuntimeInfo::Docker {
                container: self.name.clone(),
            },
            runtime_handle: self.id.clone(),
            public_rpc_url: self.public_rpc_url.clone(),
            machine: self.machine.clone(),
        }
    }

    /// Returns the container as an entry of a listing. `observed_exit` is the exit that the
    /// engine's events showed, if any.
    pub(super) fn listed_instance(&self, observed_exit: Option<&InstanceExit>) -> ListedInstance {
        let assumed_exit = || {
            InstanceExit::Crash(match self.state {
                ContainerState::Created => CrashCause::NeverStarted,
                _ => CrashCause::ExitedUnmonitored {
                    status: self.status_text.clone(),
                },
            })
        };
        ListedInstance {
            instance: self.instance(),
            created_by: self.origin,
            exit: (self.state != ContainerState::Running)
                .then(|| observed_exit.cloned().unwrap_or_else(assumed_exit)),
        }
    }
}

/// Keeps all running containers. For a node that has none, keeps its newest container, preferring
/// one that has run to one that never started.
pub(super) fn current_containers(mut containers: Vec<NodeContainer>) -> Vec<NodeContainer> {
    containers.sort_by_key(|c| {
        let rank = match c.state {
            ContainerState::Running => 0,
            ContainerState::Exited => 1,
            ContainerState::Created => 2,
        };
        (c.node.number(), c.node.clone(), rank, -c.created_at_s)
    });

    let mut kept: Vec<NodeContainer> = Vec::new();
    for container in containers {
        let is_first_of_node = kept.last().is_none_or(|last| last.node != container.node);
        if container.state == ContainerState::Running || is_first_of_node {
            kept.push(container);
        }
    }
    kept
}

/// Returns the image of a container that this registry made for a later generation. A late call
/// from a paused registry, or a call based on an older copy of the store, must not undo an upgrade.
pub(super) fn image_of_later_generation(
    containers: &[NodeContainer],
    generation: u64,
) -> Option<&String> {
    let newest = containers
        .iter()
        .filter(|c| c.origin == InstanceOrigin::Registry)
        .max_by_key(|c| c.spawn_attempt)?;
    (newest.spawn_attempt > generation).then_some(&newest.image_id)
}

/// Returns a container's own name: names with a second slash are links from other containers.
fn own_name(names: &[String]) -> Option<String> {
    names
        .iter()
        .filter_map(|name| name.strip_prefix('/'))
        .find(|name| !name.contains('/'))
        .map(str::to_owned)
}

/// Returns the URL on the host of a published port, if it is the JSON-RPC port.
fn rpc_url(port: &PortSummary) -> Option<String> {
    let public = port.public_port.filter(|_| port.private_port == RPC_PORT)?;
    let host = match port.ip.as_deref() {
        None | Some("" | "0.0.0.0" | "::") => "127.0.0.1",
        Some(ip) => ip,
    };
    Some(format!("http://{host}:{public}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(node: &str, state: ContainerState, created_at_s: i64) -> NodeContainer {
        NodeContainer {
            id: format!("{node}-{created_at_s}"),
            name: node.to_owned(),
            node: node.parse().unwrap(),
            origin: InstanceOrigin::External,
            state,
            image_id: String::new(),
            image_before_upgrade: None,
            settings_digest: None,
            created_at_s,
            status_text: "Exited (0)".to_owned(),
            host_ports: Vec::new(),
            networks: Vec::new(),
            spawn_attempt: 0,
            public_rpc_url: None,
            machine: None,
        }
    }

    #[test]
    fn a_stopped_node_is_listed_with_its_newest_container() {
        let kept = current_containers(vec![
            container("node10", ContainerState::Running, 1),
            container("node2", ContainerState::Exited, 1),
            container("node2", ContainerState::Created, 3),
            container("node2", ContainerState::Exited, 2),
            container("node1", ContainerState::Exited, 5),
            container("node1", ContainerState::Running, 1),
            container("node1", ContainerState::Running, 2),
        ]);
        let ids: Vec<&str> = kept.iter().map(|c| c.id.as_str()).collect();
        assert_eq!(ids, ["node1-2", "node1-1", "node2-2", "node10-1"]);
    }

    #[test]
    fn an_unobserved_exit_is_a_crash_whatever_its_code() {
        let ended = container("node1", ContainerState::Exited, 1);
        let found = ended.listed_instance(None).exit;
        let status = "Exited (0)".to_owned();
        assert_eq!(
            found,
            Some(InstanceExit::Crash(CrashCause::ExitedUnmonitored {
                status
            }))
        );
        assert_eq!(
            ended.listed_instance(Some(&InstanceExit::Clean)).exit,
            Some(InstanceExit::Clean)
        );
        let runs = container("node1", ContainerState::Running, 1);
        assert_eq!(runs.listed_instance(Some(&InstanceExit::Clean)).exit, None);
    }

    #[test]
    fn a_delayed_start_request_keeps_the_image_of_a_container_from_a_later_start() {
        let upgraded = [NodeContainer {
            origin: InstanceOrigin::Registry,
            spawn_attempt: 3,
            image_id: "new".to_owned(),
            ..container("node1", ContainerState::Exited, 1)
        }];
        let image =
            |generation| image_of_later_generation(&upgraded, generation).map(String::as_str);
        assert_eq!([2, 3, 4].map(image), [Some("new"), None, None]);
    }

    #[test]
    fn a_link_alias_from_another_container_is_not_taken_as_the_containers_name() {
        let names = ["/other/node1".to_owned(), "/axolotl-node1".to_owned()];
        assert_eq!(own_name(&names).as_deref(), Some("axolotl-node1"));
    }
}
