//! A node in a container, among the processes of a cluster.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use anyhow::Context;
use tokio::process::Command;

use super::{Cluster, START, hand_env};
use crate::{HandNode, docker, processes, wait};

/// The user of the image.
const IMAGE_USER: &str = "65532:65532";
/// The limits of `docker-compose.registry.yml`. The network is the machine's, so that the node
/// meets the cluster on loopback.
const RUN_ARGUMENTS: &str = "run --rm --network host --read-only --cap-drop ALL --security-opt no-new-privileges \
                   --pids-limit 256 --memory 512m --memory-swap 512m --env BIND_ADDR=127.0.0.1";
/// Shorter than a node's start. Each poll reads all of `/proc`, which takes CPU time from the
/// engine.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Cluster {
    /// Starts a node in a container, with its directory and genesis mounted at their host paths.
    /// Returns the node's process id, or the id of the exited Docker client if the node ended at
    /// once.
    ///
    /// # Errors
    /// When there is no engine, or this user is not root.
    pub async fn start_in_container(&mut self, node: &HandNode) -> anyhow::Result<u32> {
        docker::images().await?;
        docker::run(
            Command::new("chown")
                .args(["-R", IMAGE_USER])
                .arg(&node.data),
        )
        .await?;
        let (env, label) = hand_env(node);
        let mut arguments: Vec<String> = RUN_ARGUMENTS.split(' ').map(str::to_owned).collect();
        for (name, value) in env {
            match name.as_str() {
                "DATA_DIR" => arguments.push(format!("--volume={value}:{value}")),
                "GENESIS_FILE" => {
                    fs::set_permissions(&value, fs::Permissions::from_mode(0o644))?;
                    arguments.push(format!("--volume={value}:{value}:ro"));
                }
                _ => {}
            }
            arguments.push(format!("--env={name}={value}"));
        }
        arguments.push(docker::node_image());
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();

        let env: Vec<_> = ["PATH", "DOCKER_HOST"]
            .into_iter()
            .filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?)))
            .collect();
        let log = format!("{label}.log");
        let child = self.spawn(Path::new("docker"), &arguments, &env, &log)?;
        let docker_client_pid = child.id().context("docker ended at once")?;
        self.own_children.push(child);

        wait::until_polling("a container", START, POLL_INTERVAL, async || {
            let pid = self.node_processes().remove(&label).map(|node| node.pid);
            let ended = || (!processes::is_alive(docker_client_pid)).then_some(docker_client_pid);
            pid.or_else(ended).context("it has no process yet")
        })
        .await
    }
}
