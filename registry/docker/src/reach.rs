//! How others reach the node in a container: by the container's name on the network of a single engine, or, where there are
//! several engines, at ports of its machine.

use std::collections::BTreeSet;

use axolotl_registry_core::instance::Machine;

use super::{DockerOptions, container::RPC_PORT};

/// libp2p port inside a container.
const P2P_PORT: u16 = 50_051;

/// Ports of a machine that belong to one container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ports {
    pub(super) p2p: u16,
    pub(super) rpc: u16,
    /// Port of status and metrics, which other machines need.
    pub(super) http: Option<u16>,
}

impl Ports {
    /// Returns the ports, libp2p first and JSON-RPC second.
    pub(super) fn all(self) -> Vec<u16> {
        let all = [Some(self.p2p), Some(self.rpc), self.http];
        all.into_iter().flatten().collect()
    }

    /// Chooses the first ports that are not taken, from those of the options on.
    pub(super) fn choose(options: &DockerOptions, taken: &BTreeSet<u16>) -> Option<Self> {
        let mut taken = taken.clone();
        let mut next = |start: u16| {
            let port = (start..=u16::MAX).find(|port| !taken.contains(port))?;
            taken.insert(port);
            Some(port)
        };
        Some(Self {
            p2p: next(options.p2p_port)?,
            rpc: next(options.rpc_port)?,
            http: match options.machine {
                Some(_) => Some(next(options.rpc_port)?),
                None => None,
            },
        })
    }
}

/// The settings by which a container's node is reached.
pub(super) struct Reach {
    /// Environment of the node.
    pub(super) environment: Vec<(&'static str, String)>,
    /// Ports inside of the container, each with that of the machine.
    pub(super) published: Vec<(u16, u16)>,
    /// Address of the machine at which the ports are published.
    pub(super) address: &'static str,
}

impl Reach {
    /// Returns the settings of a container with this name.
    pub(super) fn of(machine: Option<&Machine>, name: &str, ports: Ports) -> Self {
        let Some(machine) = machine else {
            return Self {
                environment: vec![
                    ("PORT", P2P_PORT.to_string()),
                    ("RPC_PORT", RPC_PORT.to_string()),
                    ("ADVERTISE_ADDR", name.to_owned()),
                ],
                published: vec![(P2P_PORT, ports.p2p), (RPC_PORT, ports.rpc)],
                address: "127.0.0.1",
            };
        };
        // A node advertises the ports that it listens on: they are the same inside and outside.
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
            published: ports.all().into_iter().map(|port| (port, port)).collect(),
            address: "0.0.0.0",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_has_the_ports_on_which_the_node_listens() {
        let machine = Machine {
            name: "10.0.0.1".to_owned(),
            zone: "eu-1".parse().ok(),
        };
        let ports = Ports {
            p2p: 50_054,
            rpc: 8_550,
            http: Some(8_551),
        };
        let reach = Reach::of(Some(&machine), "node5", ports);
        assert_eq!(
            reach.published,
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
