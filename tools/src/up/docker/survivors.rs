//! Starts the surviving validators of a halted chain whose registry still runs. A restore's plan
//! counts on every validator that still has its volume.

use std::collections::BTreeMap;

use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::registry_api::{NodeState, Role};
use axolotl_settings::plan::nodes_inherit;
use serde_json::json;

use super::project::{ComposeRunner, LockedComposeProject, NODE_SERVICES};
use crate::{local::docker::client, settings::ProcessSettings};

/// Starts the validators that were stopped, or whose containers were removed. `variables` are the
/// variables of the Compose file.
pub(super) async fn start(
    project: &LockedComposeProject,
    compose: &ComposeRunner,
    registry: &RegistryClient,
    settings: &ProcessSettings,
    mut variables: BTreeMap<String, String>,
) -> anyhow::Result<()> {
    let status = registry.status().await?;
    if status.is_consensus_possible {
        return Ok(());
    }

    let containers = project.containers(&[])?;
    let volumes = project.volumes()?;
    let managed_volumes = project.labelled_node_volumes()?;

    // Compose has to recreate removed containers, because the registry cannot create a container
    // on a volume of the Compose file.
    let removed: Vec<String> = (1..=NODE_SERVICES)
        .map(|number| format!("node{number}"))
        .filter(|service| {
            let volume = project.volume(&format!("{service}_data"));
            volumes.contains(&volume)
                && !managed_volumes.contains(&volume)
                && !containers.contains(&project.container(service))
        })
        .collect();
    if !removed.is_empty() {
        // The caller's shell may lack variables that the chain was started with, such as its
        // tokens, so take them from the running registry.
        let is_for_nodes = |name: &str| {
            nodes_inherit(&settings.sources.catalogue, name)
                || ["NODE_ENV", "DOCKER_IMAGE", "DOCKER_NODE_MEMORY"].contains(&name)
        };
        let running = client::variables(&project.container("registry"))?;
        variables.extend(running.into_iter().filter(|(name, _)| is_for_nodes(name)));

        let arguments = [vec!["--no-deps".to_owned()], removed.clone()].concat();
        compose.up(settings, &variables, &arguments)?;
    }

    // The registry starts the validators that are only stopped.
    for node in status.nodes.values() {
        let is_stopped = node.role == Role::Validator && node.state == NodeState::Stopped;
        if is_stopped && node.is_managed_by_registry && !removed.contains(&node.id.to_string()) {
            let path = format!("/nodes/{}/start", node.id);
            let request = registry.command(reqwest::Method::POST, &path, Some(json!({})));
            if let Err(error) = request.await {
                output::note(&format!("warning: starting {}: {error:#}", node.id));
            }
        }
    }
    Ok(())
}
