//! Finds the chains that have containers on the Docker engine.

use std::net::SocketAddr;

use anyhow::Context;
use axolotl_client::{options::connect_address, registry::RegistryClient};
use axolotl_service::http_client::TlsTrust;

use super::{
    NETWORK,
    client::{docker, list},
};

/// The services of one Compose project. A service that is not running has no address.
#[derive(Clone, Debug)]
pub(crate) struct ComposeServices {
    pub(crate) network_name: String,
    /// The common prefix of the containers' names.
    pub(crate) name_prefix: String,
    pub(crate) registry_address: Option<SocketAddr>,
    pub(crate) gateway_address: Option<SocketAddr>,
}

impl ComposeServices {
    /// Lists the chains that have a registry container, running or not.
    pub(crate) fn all() -> anyhow::Result<Vec<Self>> {
        let format = format!("{{{{.Names}}}}|{{{{.Label \"{NETWORK}\"}}}}|{{{{.Ports}}}}");
        let lines = list(&[
            "ps",
            "--all",
            "--filter",
            &format!("label={NETWORK}"),
            "--format",
            &format,
        ])?;
        let rows: Vec<[&str; 3]> = lines
            .iter()
            .filter_map(|line| line.split('|').collect::<Vec<_>>().try_into().ok())
            .collect();

        let chains = rows.iter().filter_map(|[name, network, ports]| {
            let prefix = name.strip_suffix("registry")?;
            let gateway = rows
                .iter()
                .find(|[name, ..]| name.strip_suffix("gateway") == Some(prefix));
            Some(Self {
                network_name: (*network).to_owned(),
                name_prefix: prefix.to_owned(),
                registry_address: published_address(ports, "->9090/tcp"),
                gateway_address: gateway
                    .and_then(|[.., ports]| published_address(ports, "->8545/tcp")),
            })
        });
        Ok(chains.collect())
    }
}

/// Returns the host address at which a container's port is published. `ports` is Docker's list,
/// such as `8080/tcp, 127.0.0.1:9190->9090/tcp`.
fn published_address(ports: &str, container_port_suffix: &str) -> Option<SocketAddr> {
    let address: SocketAddr = ports
        .split(", ")
        .find_map(|port| port.strip_suffix(container_port_suffix)?.parse().ok())?;
    Some((connect_address(address.ip()), address.port()).into())
}

/// Returns a client of the registry in a container, with its admin token.
pub(crate) fn operator(container: &str, address: SocketAddr) -> anyhow::Result<RegistryClient> {
    let token = docker(&["exec", container, "axolotl", "registry", "admin-token"])?;
    RegistryClient::new(
        format!("http://{address}").parse()?,
        TlsTrust::System,
        Some(token.parse().context("the admin token")?),
    )
}
