//! Starts the surviving validators of a halted chain whose registry still runs. A restore's plan counts on every such volume.

use std::collections::BTreeMap;

use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::registry_api::{NodeState, Role};
use axolotl_settings::plan::nodes_inherit;
use serde_json::json;

use super::project::{Compose, Project, SERVICES};
use crate::{local::docker::client, settings::Settings};

/// Starts the validators that were stopped, or whose containers were removed. `variables` are those of the Compose file.
pub(super) async fn start(
    project: &Project,
    compose: &Compose,
    registry: &RegistryClient,
    settings: &Settings,
    mut variables: BTreeMap<String, String>,
) -> anyhow::Result<()> {
    let status = registry.status().await?;
    if status.consensus_possible {
        return Ok(());
    }
    let (containers, volumes) = (project.containers(&[])?, project.volumes()?);
    let managed = project.labelled_node_volumes()?;
    // The registry cannot create a container on a volume of the Compose file.
    let removed: Vec<String> = (1..=SERVICES)
        .map(|number| format!("node{number}"))
        .filter(|service| {
            let volume = project.volume(&format!("{service}_data"));
            volumes.contains(&volume)
                && !managed.contains(&volume)
                && !containers.contains(&project.container(service))
        })
        .collect();
    if !removed.is_empty() {
        // This shell may lack the variables that the chain was started with, such as its tokens.
        let is_for_nodes = |name: &str| {
            nodes_inherit(&settings.sources.catalogue, name)
                || ["NODE_ENV", "DOCKER_IMAGE", "DOCKER_NODE_MEMORY"].contains(&name)
        };
        let running = client::variables(&project.container("registry"))?;
        variables.extend(running.into_iter().filter(|(name, _)| is_for_nodes(name)));
        let alone = [vec!["--no-deps".to_owned()], removed.clone()].concat();
        compose.up(settings, &variables, &alone)?;
    }
    for node in status.nodes.values() {
        let is_stopped = node.role == Role::Validator && node.state == NodeState::Stopped;
        if is_stopped && node.is_managed_by_registry && !removed.contains(&node.id.to_string()) {
            let path = format!("/nodes/{}/start", node.id);
            let started = registry.command(reqwest::Method::POST, &path, Some(json!({})));
            if let Err(error) = started.await {
                output::note(&format!("warning: starting {}: {error:#}", node.id));
            }
        }
    }
    Ok(())
}
