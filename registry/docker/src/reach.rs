//! How others reach the node in a container: by the container's name on the network of a single
//! engine, or, where there are several engines, at ports of its machine.

use std::collections::BTreeSet;

use axolotl_registry_core::instance::Machine;

use super::{DockerOptions, container::RPC_PORT};

/// libp2p port inside a container.
const P2P_PORT: u16 = 50_051;

/// Ports of a machine that belong to one container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HostPorts {
    pub(super) p2p: u16,
    pub(super) rpc: u16,
    /// Port of status and metrics. It is published only if there are several machines.
    pub(super) http: Option<u16>,
}

impl HostPorts {
    /// Returns the ports, libp2p first and JSON-RPC second.
    pub(super) fn all(self) -> Vec<u16> {
        let all = [Some(self.p2p), Some(self.rpc), self.http];
        all.into_iter().flatten().collect()
    }

    /// Chooses the first ports that are not taken, counting up from the first ports in `options`.
    pub(super) fn choose(options: &DockerOptions, taken: &BTreeSet<u16>) -> Option<Self> {
        let mut taken = taken.clone();
        let mut take_free_port = |start: u16| {
            let port = (start..=u16::MAX).find(|port| !taken.contains(port))?;
            taken.insert(port);
            Some(port)
        };
        Some(Self {
            p2p: take_free_port(options.first_p2p_port)?,
            rpc: take_free_port(options.first_rpc_port)?,
            http: match options.machine {
                Some(_) => Some(take_free_port(options.first_rpc_port)?),
                None => None,
            },
        })
    }
}

/// The settings by which a container's node is reached.
pub(super) struct ContainerNetworkSettings {
    pub(super) environment: Vec<(&'static str, String)>,
    /// The published ports, as pairs of container port and host port.
    pub(super) container_to_host_ports: Vec<(u16, u16)>,
    /// Address of the machine at which the ports are published.
    pub(super) host_ip: &'static str,
}

impl ContainerNetworkSettings {
    /// Returns the settings of a container with this name.
    pub(super) fn of(machine: Option<&Machine>, name: &str, ports: HostPorts) -> Self {
        let Some(machine) = machine else {
            return Self {
                environment: vec![
                    ("PORT", P2P_PORT.to_string()),
                    ("RPC_PORT", RPC_PORT.to_string()),
                    ("ADVERTISE_ADDR", name.to_owned()),
                ],
                container_to_host_ports: vec![(P2P_PORT, ports.p2p), (RPC_PORT, ports.rpc)],
                host_ip: "127.0.0.1",
            };
        };

        // A node advertises the ports that it listens on, so container and host ports must match.
        let mut environment = vec![
            ("PORT", ports.p2p.to_string()),
            ("RPC_PORT", ports.rpc.to_string()),
            ("ADVERTISE_ADDR", machine.name.clone()),
        ];
        environment.extend(ports.http.map(|port| ("HTTP_PORT", port.to_string())));
        let zone = machine.zone.as_ref();
        environment.extend(zone.map(|zone| ("ZONE", zone.to_string())));

        Self {
            environment,
            container_to_host_ports: ports.all().into_iter().map(|port| (port, port)).collect(),
            host_ip: "0.0.0.0",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_a_configured_docker_host_a_nodes_host_ports_equal_its_container_ports() {
        let machine = Machine {
            name: "10.0.0.1".to_owned(),
            zone: "eu-1".parse().ok(),
        };
        let ports = HostPorts {
            p2p: 50_054,
            rpc: 8_550,
            http: Some(8_551),
        };
        let reach = ContainerNetworkSettings::of(Some(&machine), "node5", ports);
        assert_eq!(
            reach.container_to_host_ports,
            [50_054, 8_550, 8_551].map(|port| (port, port))
        );
        for (name, value) in [
            ("PORT", "50054"),
            ("RPC_PORT", "8550"),
            ("HTTP_PORT", "8551"),
            ("ADVERTISE_ADDR", "10.0.0.1"),
            ("ZONE", "eu-1"),
        ] {
            let variable = (name, value.to_owned());
            assert!(reach.environment.contains(&variable), "{name}");
        }
    }
}
