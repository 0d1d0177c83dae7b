//! The chains of containers that an engine has.

use std::net::SocketAddr;

use anyhow::Context;
use axolotl_client::{options::asked_at, registry::RegistryClient};
use axolotl_service::http_client::Trust;

use super::{
    NETWORK,
    client::{docker, list},
};

/// The services of one Compose project. One that does not run has no address.
#[derive(Clone, Debug)]
pub(crate) struct Containers {
    pub(crate) network: String,
    /// What their names start with.
    pub(crate) prefix: String,
    pub(crate) registry: Option<SocketAddr>,
    pub(crate) gateway: Option<SocketAddr>,
}

impl Containers {
    /// Lists the chains that have a registry's container.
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
                network: (*network).to_owned(),
                prefix: prefix.to_owned(),
                registry: published(ports, "->9090/tcp"),
                gateway: gateway.and_then(|[.., ports]| published(ports, "->8545/tcp")),
            })
        });
        Ok(chains.collect())
    }
}

/// Finds a port in a list such as `8080/tcp, 127.0.0.1:9190->9090/tcp`.
fn published(ports: &str, target: &str) -> Option<SocketAddr> {
    let address: SocketAddr = ports
        .split(", ")
        .find_map(|port| port.strip_suffix(target)?.parse().ok())?;
    Some((asked_at(address.ip()), address.port()).into())
}

/// Returns a client of the registry in a container, with its admin token.
pub(crate) fn operator(container: &str, address: SocketAddr) -> anyhow::Result<RegistryClient> {
    let token = docker(&["exec", container, "axolotl-registry", "admin-token"])?;
    RegistryClient::new(
        format!("http://{address}").parse()?,
        Trust::System,
        Some(token.parse().context("the admin token")?),
    )
}
