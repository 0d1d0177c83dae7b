//! Stops a chain of containers, those that the registry started included.

use std::time::{Duration, Instant};

use anyhow::ensure;
use axolotl_client::output;
use axolotl_files::{At, remove_if_exists};
use axolotl_settings::SettingSources;
use tokio::time::sleep;

use super::{existing, project::LockedComposeProject};
use crate::local::{
    SiteArgs,
    docker::{
        NETWORK,
        client::{docker, each, list},
    },
    home::{PIPED_TEMPLATE, RESTORED, STAGING, SUPERSEDED, WORK},
    site::{PORTS, REMEMBERED},
};

/// Time for all nodes to exit; each takes 8 s at most.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval at which stopping nodes are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Removes the chain's containers, and with `wipe` its volumes.
pub(in crate::up) async fn run(
    site: &SiteArgs,
    sources: &SettingSources,
    wipe: bool,
    is_confirmed: bool,
) -> anyhow::Result<()> {
    let project = LockedComposeProject::lock(sources)?;
    let network = &project.network_name;
    let containers = all_containers(&project)?;
    let volumes = project.volumes()?;

    if wipe
        && !is_confirmed
        && !volumes.is_empty()
        && let Some(chain) = existing::real_chain(&project).await?
    {
        chain.confirm_wipe(&format!("the Docker network {network}"))?;
    }

    if containers.is_empty() && (!wipe || volumes.is_empty()) {
        output::print(&format!(
            "Nothing was running: no container of the network {network}.\n"
        ))?;
        warn_of_others()?;
    } else {
        shut_down(&project).await?;
        remove_containers(&project)?;
        // Ignore a failure: somebody else's container may still be attached to the network.
        let _ = docker(&["network", "rm", network]);
        if wipe {
            remove_volumes(&project)?;
        }
        output::print("Stopped; no container is left.\n")?;
    }

    if wipe {
        let directory = site.directory()?;
        for name in REMEMBERED
            .into_iter()
            .chain([PORTS, "docker-compose.yml", PIPED_TEMPLATE])
        {
            remove_if_exists(&directory.join(name))?;
        }
        for name in [STAGING, SUPERSEDED, WORK, RESTORED] {
            let path = directory.join(name);
            if path.exists() {
                std::fs::remove_dir_all(&path).at("remove", &path)?;
            }
        }

        // The directory and its parent stay if anything else is in them.
        let _ = std::fs::remove_dir(&directory)
            .and_then(|()| std::fs::remove_dir(directory.with_file_name("")));
    } else if !volumes.is_empty() {
        output::print(
            "The chain is kept in volumes named axolotl_…; start it again, or delete it with --wipe.\n",
        )?;
    }
    Ok(())
}

/// Returns the chain's containers, including that of the `settings` service.
fn all_containers(project: &LockedComposeProject) -> anyhow::Result<Vec<String>> {
    let mut containers = project.containers(&[])?;
    let settings = format!("label=org.axolotl.settings-of={}", project.network_name);
    containers.extend(list(&[
        "ps",
        "--all",
        "--format",
        "{{.Names}}",
        "--filter",
        &settings,
    ])?);
    Ok(containers)
}

/// Removes the chain's containers. The registry goes first, since it would replace the others.
pub(super) fn remove_containers(project: &LockedComposeProject) -> anyhow::Result<()> {
    if project.runs("registry")? {
        docker(&["rm", "--force", &project.container("registry")])?;
    }
    each(&["rm", "--force"], &all_containers(project)?)
}

/// Stops the nodes through the registry, which would otherwise replace them.
pub(super) async fn shut_down(project: &LockedComposeProject) -> anyhow::Result<()> {
    let running_nodes = || project.containers(&["label=org.axolotl.node", "status=running"]);
    let registry = project.container("registry");

    if project.runs("registry")? {
        output::note("Stopping the nodes …");
        let deadline = Instant::now() + STOP_TIMEOUT;
        match docker(&["exec", &registry, "axolotl", "registry", "shutdown"]) {
            Ok(_) => {
                while !running_nodes()?.is_empty() && Instant::now() < deadline {
                    sleep(POLL_INTERVAL).await;
                }
            }
            Err(error) => output::note(&format!("warning: {error}; stopping the nodes directly")),
        }
    }

    if project.containers(&[])?.contains(&registry) {
        docker(&["stop", "-t", "10", &registry])?;
    }
    each(&["stop", "-t", "8"], &running_nodes()?)
}

fn remove_volumes(project: &LockedComposeProject) -> anyhow::Result<()> {
    let volumes = project.volumes()?;
    check_unused(&volumes)?;
    each(&["volume", "rm"], &volumes)
}

/// Fails if a container mounts one of these volumes.
pub(super) fn check_unused(volumes: &[String]) -> anyhow::Result<()> {
    let mut users = Vec::new();
    for volume in volumes {
        let filter = format!("volume={volume}");
        let format = format!("{{{{.Names}}}} has {volume}");
        users.extend(list(&[
            "ps", "--all", "--filter", &filter, "--format", &format,
        ])?);
    }

    ensure!(
        users.is_empty(),
        "volumes of the chain are in use; none was removed:\n  {}\nRemove those containers (docker rm -f NAME), then run this again",
        users.join("\n  ")
    );
    Ok(())
}

/// Prints the networks of other running chains, since the user may have meant to stop one of them.
fn warn_of_others() -> anyhow::Result<()> {
    let format = format!("{{{{.Label \"{NETWORK}\"}}}}");
    let mut networks = list(&[
        "ps",
        "--filter",
        &format!("label={NETWORK}"),
        "--format",
        &format,
    ])?;
    networks.sort();
    networks.dedup();
    for network in networks {
        output::note(&format!(
            "Another chain runs, and was left alone: DOCKER_NETWORK={network}"
        ));
    }
    Ok(())
}
