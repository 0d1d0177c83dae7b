//! Containers of nodes, as the engine lists them; labels identify their owners.

use std::collections::HashMap;

use axolotl_common::{NodeId, registry_api::RuntimeInfo};
use axolotl_registry_core::instance::{
    CrashCause, Instance, InstanceExit, InstanceOrigin, ListedInstance, Machine,
};
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State, PortSummary};

/// Label with the network of a container or volume.
pub const NETWORK: &str = "org.axolotl.network";
/// Label with the node of a container or volume.
pub(super) const NODE: &str = "org.axolotl.node";
/// Label with the store of the registry that made a container or volume; others have no such label.
pub(super) const STORE: &str = "org.axolotl.store";
/// Label with the number of the node's start for which a container was made.
pub(super) const GENERATION: &str = "org.axolotl.generation";
/// Label with the host ports that a container publishes, also while it does not run.
pub(super) const PORTS: &str = "org.axolotl.ports";
/// Label with the digest of the settings that a container was made with.
pub(super) const SETTINGS: &str = "org.axolotl.settings";
/// Label with the image that others chose for a container which now has that of an upgrade.
pub(super) const ORIGINAL: &str = "org.axolotl.image";

/// JSON-RPC port inside a container.
pub(super) const RPC_PORT: u16 = 8545;

/// State of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Life {
    /// The container was created and never ran.
    Made,
    /// The container runs, or is paused.
    Runs,
    /// The container ended.
    Ended,
}

/// A container of a node.
#[derive(Clone, Debug)]
pub(super) struct Container {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) node: NodeId,
    pub(super) origin: InstanceOrigin,
    pub(super) life: Life,
    pub(super) image_id: String,
    /// The image that others chose, if the container has that of an upgrade.
    pub(super) original: Option<String>,
    /// Digest of its settings, if the registry of this release made it.
    pub(super) settings: Option<String>,
    /// When the container was created, in seconds since 1970.
    pub(super) created: i64,
    /// The engine's status text, such as `Exited (137) 2 minutes ago`.
    pub(super) status: String,
    /// Host ports of the container.
    pub(super) ports: Vec<u16>,
    /// Names of the networks that the container is attached to.
    pub(super) networks: Vec<String>,
    generation: u64,
    public_rpc_url: Option<String>,
    machine: Option<Machine>,
}

/// The labels of a container or volume.
pub(super) struct Labels<'a> {
    labels: &'a HashMap<String, String>,
    store: &'a str,
}

impl<'a> Labels<'a> {
    /// Returns labels as the registry with this store reads them.
    pub(super) fn new(labels: &'a HashMap<String, String>, store: &'a str) -> Self {
        Self { labels, store }
    }

    /// Returns the label of the node.
    pub(super) fn node(&self) -> Option<NodeId> {
        self.labels.get(NODE)?.parse().ok()
    }

    /// Returns whether this registry made the container or others did.
    pub(super) fn origin(&self) -> InstanceOrigin {
        match self.labels.get(STORE).is_some_and(|id| id == self.store) {
            true => InstanceOrigin::Registry,
            false => InstanceOrigin::External,
        }
    }

    /// Returns the number of the node's start; 0 when there is no label.
    pub(super) fn generation(&self) -> u64 {
        let label = self.labels.get(GENERATION);
        label.and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    fn ports(&self) -> Vec<u16> {
        let label = self.labels.get(PORTS).map_or("", String::as_str);
        label.split(',').filter_map(|p| p.parse().ok()).collect()
    }
}

impl Container {
    /// Reads an entry of the engine's list; returns `None` when the container is no node's.
    pub(super) fn read(summary: ContainerSummary, store: &str) -> Option<Self> {
        let labels = summary.labels.unwrap_or_default();
        let labels = Labels::new(&labels, store);
        let published = summary.ports.unwrap_or_default();
        let mut ports = labels.ports();
        ports.extend(published.iter().filter_map(|port| port.public_port));
        let networks = summary.network_settings.and_then(|all| all.networks);
        Some(Self {
            networks: networks.unwrap_or_default().into_keys().collect(),
            id: summary.id?,
            name: own_name(&summary.names?)?,
            node: labels.node()?,
            origin: labels.origin(),
            life: match summary.state {
                Some(State::CREATED) => Life::Made,
                Some(State::RUNNING | State::PAUSED | State::RESTARTING | State::STOPPING) => {
                    Life::Runs
                }
                _ => Life::Ended,
            },
            image_id: summary.image_id.unwrap_or_default(),
            original: labels.labels.get(ORIGINAL).cloned(),
            settings: labels.labels.get(SETTINGS).cloned(),
            created: summary.created.unwrap_or(0),
            status: summary.status.unwrap_or_default(),
            ports,
            generation: labels.generation(),
            public_rpc_url: published.iter().find_map(rpc_url),
            machine: None,
        })
    }

    /// Returns the container on its machine, where there are several: others reach its ports at the machine's address.
    pub(super) fn on(mut self, machine: Option<&Machine>) -> Self {
        if let Some(machine) = machine {
            // Its label names the port of JSON-RPC second.
            let rpc = self
                .ports
                .get(1)
                .filter(|_| self.origin == InstanceOrigin::Registry);
            self.public_rpc_url = rpc.map(|port| format!("http://{}:{port}", machine.name));
            self.machine = Some(machine.clone());
        }
        self
    }

    /// Returns the container as an instance.
    pub(super) fn instance(&self) -> Instance {
        Instance {
            node: self.node.clone(),
            spawn_attempt: self.generation,
            runtime_info: RuntimeInfo::Docker {
                container: self.name.clone(),
            },
            runtime_handle: self.id.clone(),
            public_rpc_url: self.public_rpc_url.clone(),
            machine: self.machine.clone(),
        }
    }

    /// Returns the container as it was found; `seen` is its end, where one was observed.
    pub(super) fn found(&self, seen: Option<&InstanceExit>) -> ListedInstance {
        let unseen = || {
            InstanceExit::Crash(match self.life {
                Life::Made => CrashCause::NeverStarted,
                _ => CrashCause::ExitedUnmonitored {
                    status: self.status.clone(),
                },
            })
        };
        ListedInstance {
            instance: self.instance(),
            created_by: self.origin,
            exit: (self.life != Life::Runs).then(|| seen.cloned().unwrap_or_else(unseen)),
        }
    }
}

/// Keeps all containers that run, and for each other node the newest container among those that got furthest.
pub(super) fn one_each(mut containers: Vec<Container>) -> Vec<Container> {
    containers.sort_by_key(|c| {
        let rank = match c.life {
            Life::Runs => 0,
            Life::Ended => 1,
            Life::Made => 2,
        };
        (c.node.number(), c.node.clone(), rank, -c.created)
    });
    let mut kept: Vec<Container> = Vec::new();
    for container in containers {
        let another = kept.last().is_some_and(|last| last.node == container.node);
        if container.life == Life::Runs || !another {
            kept.push(container);
        }
    }
    kept
}

/// Returns the image of a container that this registry made for a later generation. The late call of a paused registry, or one from
/// an older copy of the store, must not undo an upgrade.
pub(super) fn later_image(containers: &[Container], generation: u64) -> Option<&String> {
    let ours = containers
        .iter()
        .filter(|c| c.origin == InstanceOrigin::Registry);
    let newest = ours.max_by_key(|c| c.generation)?;
    (newest.generation > generation).then_some(&newest.image_id)
}

/// Returns a container's own name: names with a second slash are links of others.
fn own_name(names: &[String]) -> Option<String> {
    let mut names = names.iter().filter_map(|name| name.strip_prefix('/'));
    names.find(|name| !name.contains('/')).map(str::to_owned)
}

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

    fn container(node: &str, life: Life, created: i64) -> Container {
        Container {
            id: format!("{node}-{created}"),
            name: node.to_owned(),
            node: node.parse().unwrap(),
            origin: InstanceOrigin::External,
            life,
            image_id: String::new(),
            original: None,
            settings: None,
            created,
            status: "Exited (0)".to_owned(),
            ports: Vec::new(),
            networks: Vec::new(),
            generation: 0,
            public_rpc_url: None,
            machine: None,
        }
    }

    #[test]
    fn of_a_node_that_does_not_run_the_newest_container_counts() {
        let kept = one_each(vec![
            container("node10", Life::Runs, 1),
            container("node2", Life::Ended, 1),
            container("node2", Life::Made, 3),
            container("node2", Life::Ended, 2),
            container("node1", Life::Ended, 5),
            container("node1", Life::Runs, 1),
            container("node1", Life::Runs, 2),
        ]);
        let ids: Vec<&str> = kept.iter().map(|c| c.id.as_str()).collect();
        assert_eq!(ids, ["node1-2", "node1-1", "node2-2", "node10-1"]);
    }

    #[test]
    fn an_end_that_nobody_saw_is_a_crash_whatever_its_code() {
        let ended = container("node1", Life::Ended, 1);
        let found = ended.found(None).exit;
        let status = "Exited (0)".to_owned();
        assert_eq!(
            found,
            Some(InstanceExit::Crash(CrashCause::ExitedUnmonitored {
                status
            }))
        );
        assert_eq!(
            ended.found(Some(&InstanceExit::Clean)).exit,
            Some(InstanceExit::Clean)
        );
        let runs = container("node1", Life::Runs, 1);
        assert_eq!(runs.found(Some(&InstanceExit::Clean)).exit, None);
    }

    #[test]
    fn a_late_start_keeps_the_image_of_a_later_generation() {
        let upgraded = [Container {
            origin: InstanceOrigin::Registry,
            generation: 3,
            image_id: "new".to_owned(),
            ..container("node1", Life::Ended, 1)
        }];
        let image = |generation| later_image(&upgraded, generation).map(String::as_str);
        assert_eq!([2, 3, 4].map(image), [Some("new"), None, None]);
    }

    #[test]
    fn links_of_other_containers_are_not_a_name() {
        let names = ["/other/node1".to_owned(), "/axolotl-node1".to_owned()];
        assert_eq!(own_name(&names).as_deref(), Some("axolotl-node1"));
    }
}
