//! Finds chains that run in Docker containers.

pub(crate) mod client;
pub(crate) mod running;

use axolotl_settings::{Role, SettingSources};

/// The Docker label that names the network to which a container or volume belongs.
pub(crate) const NETWORK: &str = "org.axolotl.network";
/// The network that is used if `DOCKER_NETWORK` is not set.
pub(crate) const DEFAULT_NETWORK: &str = "axolotl_blockchain";

/// Returns the network that the settings name.
pub(crate) fn network(sources: &SettingSources) -> String {
    sources
        .get(Role::Registry, "DOCKER_NETWORK")
        .map_or(DEFAULT_NETWORK.to_owned(), |name| name.text)
}
