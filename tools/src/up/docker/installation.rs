//! Finds Compose and the engine's socket on this machine, and refuses a Docker installation that
//! cannot run a chain.
//!
//! `docker_obstacle` in scripts/lib/common.sh applies the same rules before this program is built.

use std::{path::Path, process::Command};

use anyhow::{bail, ensure};
use axolotl_client::output;

use crate::local::docker::client::{self, docker};

const DEFAULT_SOCKET: &str = "/var/run/docker.sock";
const INSTALL_COMPOSE: &str = "install the package docker-compose-v2 (Ubuntu), docker-compose-plugin (Docker's repository) \
                               or docker-compose (elsewhere)";
/// The last major version of the engine that fully works with Compose 1. Later engines omit an
/// image's `ContainerConfig`, without which Compose 1 crashes when it recreates a container.
const LAST_ENGINE_FOR_COMPOSE_1: u32 = 25;

/// Returns the command that runs Compose. The plugin is preferred, because a `docker-compose` that
/// is installed beside it is often Compose 1.
pub(super) fn compose() -> anyhow::Result<&'static str> {
    if docker(&["compose", "version"]).is_ok() {
        return Ok("docker compose");
    }

    let Ok(version) = client::output(Command::new("docker-compose").args(["version", "--short"]))
    else {
        bail!("Docker Compose is missing; {INSTALL_COMPOSE}");
    };
    if version.starts_with("1.") {
        let engine = docker(&["version", "--format", "{{.Server.Version}}"])?;
        let major = engine
            .split_once('.')
            .and_then(|(major, _)| major.parse::<u32>().ok());
        // Only warn: Compose 1 still works if `down` removes the containers before each change.
        if major.is_some_and(|major| major > LAST_ENGINE_FOR_COMPOSE_1) {
            output::note(&format!(
                "warning: docker-compose {version} cannot recreate containers on Docker {engine}. Take the chain down before \
                 you change an image or a setting, or {INSTALL_COMPOSE}"
            ));
        }
    }
    Ok("docker-compose")
}

/// Returns the socket to mount into the registry's container: the `given` socket, or else that of
/// the engine that the Docker client uses.
pub(super) fn socket(given: Option<String>, docker_host: Option<&str>) -> anyhow::Result<String> {
    // Other clients named `docker`, such as Podman's, lack these fields.
    let engine = docker(&[
        "info",
        "--format",
        "{{.OperatingSystem}} {{.DockerRootDir}}",
    ])
    .unwrap_or_default();
    ensure!(
        !engine.contains(" /var/snap/docker/"),
        "Docker from the snap starts no container with no-new-privileges; install the package docker.io instead"
    );

    if engine.starts_with("Docker Desktop") {
        // The socket is inside Docker Desktop's virtual machine, so it cannot be checked here.
        return Ok(given.unwrap_or_else(|| DEFAULT_SOCKET.to_owned()));
    }

    let socket = given.map_or_else(|| client_socket(docker_host), Ok)?;
    ensure!(
        Path::new(&socket).exists(),
        "there is no socket {socket}, through which the registry starts containers; set DOCKER_SOCKET"
    );
    Ok(socket)
}

/// Returns the socket of the engine that the Docker client uses. As in the client, `DOCKER_HOST`
/// overrides the current context.
fn client_socket(docker_host: Option<&str>) -> anyhow::Result<String> {
    let host = match docker_host {
        Some(host) if !host.is_empty() => host.to_owned(),
        _ => docker(&[
            "context",
            "inspect",
            "--format",
            "{{.Endpoints.docker.Host}}",
        ])
        .unwrap_or_default(),
    };
    if let Some(path) = host.strip_prefix("unix://") {
        return Ok(path.to_owned());
    }

    let is_loopback = ["tcp://127.", "tcp://localhost:", "tcp://[::1]:"]
        .iter()
        .any(|prefix| host.starts_with(*prefix));
    ensure!(
        host.is_empty() || is_loopback,
        "the engine at {host} would publish the chain's ports on another machine; choose a local one with DOCKER_HOST or \
         `docker context use`, or set DOCKER_SOCKET if it is local"
    );
    Ok(DEFAULT_SOCKET.to_owned())
}
