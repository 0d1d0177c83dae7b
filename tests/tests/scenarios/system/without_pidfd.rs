//! A registry on a kernel without `pidfd_open`, which strace simulates.

use std::fs::{self, File};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{AcceptedChangeResponse, EventKind};
use axolotl_tests::{Cluster, Timers, binaries, cluster::START, processes, wait};
use serde_json::{Value, json};
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn nodes_are_found_killed_and_stopped_without_pidfds() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(2, Timers::Short).await?;
    let (first, second) = (cluster.pid("node1")?, cluster.pid("node2")?);
    cluster.kill_registry().await?;
    let calls = cluster.home().join("calls");
    let _registry = Command::new("strace")
        .args(["-D", "-f", "--seccomp-bpf", "--trace=pidfd_open"])
        .args(["--inject=pidfd_open:error=ENOSYS", "-o"])
        .args([&calls, &binaries::axolotl()?])
        .args(["registry", "serve"])
        .env_clear()
        .envs(cluster.registry_env())
        .stderr(File::create(cluster.home().join("traced.log"))?)
        .kill_on_drop(true)
        .spawn()
        .context("starting strace")?;
    cluster.wait_healthy(2, START).await?;

    wait::until("the kill to be accepted", START, async || {
        cluster
            .post::<AcceptedChangeResponse>("/nodes/node2/kill", &json!({}))
            .await
    })
    .await?;
    processes::wait_gone(second).await?;
    let restarted = wait::until("a restart", START, async || cluster.pid("node2")).await?;
    let events = cluster.events().await?.into_iter();
    let exits: Vec<_> = events
        .filter(|event| event.kind == EventKind::Exited)
        .collect();
    ensure!(exits.len() == 1 && processes::is_alive(first), "{exits:?}");

    cluster.post::<Value>("/shutdown", &json!({})).await?;
    for pid in [first, restarted] {
        processes::wait_gone(pid).await?;
    }
    ensure!(fs::read_to_string(calls)?.contains("INJECTED"));
    cluster.finish().await
}
