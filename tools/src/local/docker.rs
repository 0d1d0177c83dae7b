//! Finds chains of containers.

pub(crate) mod client;
pub(crate) mod running;

use axolotl_settings::{Role, Sources};

/// Label with the network of a container or volume.
pub(crate) const NETWORK: &str = "org.axolotl.network";
/// The network without `DOCKER_NETWORK`.
pub(crate) const DEFAULT_NETWORK: &str = "axolotl_blockchain";

/// Returns the network that the settings name.
pub(crate) fn network(sources: &Sources) -> String {
    sources
        .get(Role::Registry, "DOCKER_NETWORK")
        .map_or(DEFAULT_NETWORK.to_owned(), |name| name.text)
}
