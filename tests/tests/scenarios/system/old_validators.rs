//! Validators that were replaced return from a snapshot, beside a registry that has lost nothing.

use std::{fs, time::Duration};

use anyhow::ensure;
use axolotl_common::registry_api::{StatusCheckStrictness, StatusResponse};
use axolotl_tests::{
    Hands, binaries, checks, clock::Clock, cluster::START, docker::run, files::copy_tree, load,
    processes, wait,
};
use serde_json::json;
use tokio::process::Command;

/// Why the registry refuses the replaced validators when they return.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// The operator has revoked and removed them.
    Barred,
    /// Their clocks are ten minutes behind.
    Clock,
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_validators_sign_nothing_in_their_old_epoch() -> anyhow::Result<()> {
    return_from_snapshots(None).await
}

#[tokio::test(flavor = "multi_thread")]
async fn barred_validators_sign_nothing_and_are_reported() -> anyhow::Result<()> {
    return_from_snapshots(Some(Obstacle::Barred)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_validators_restored_with_old_clocks_sign_nothing_and_are_reported()
-> anyhow::Result<()> {
    return_from_snapshots(Some(Obstacle::Clock)).await
}

/// Runs `axolotl nodes` with these arguments.
async fn nodes(hands: &Hands, arguments: &[&str]) -> anyhow::Result<()> {
    let token = hands.cluster.registry_data().join("admin_token");
    let mut command = Command::new(binaries::axolotl()?);
    command
        .arg("nodes")
        .args(arguments)
        .args(["--yes", "--registry", &hands.cluster.registry_url()])
        .env("ADMIN_TOKEN_FILE", token);

    run(&mut command).await.map(drop)
}

/// Waits until the registry reports that exactly these former validators are back.
async fn reported(hands: &Hands, labels: &[String]) -> anyhow::Result<()> {
    wait::until("the former validators in the status", START, async || {
        let status: StatusResponse = hands.cluster.get("/status").await?;
        let mut conditions = status.health_conditions.iter();
        let back = conditions.find(|one| one.code == "former_validator_back");

        let is_reported = back.is_some_and(|one| {
            one.data == Some(json!({ "nodes": labels }))
                && one.fails_status_check_from == Some(StatusCheckStrictness::Strict)
        });
        ensure!(is_reported, "{:?}", status.health_conditions);
        Ok(())
    })
    .await
}

/// Replaces three of four validators, and then brings all four back from an earlier snapshot.
async fn return_from_snapshots(obstacle: Option<Obstacle>) -> anyhow::Result<()> {
    let mut hands = Hands::start(4).await?;
    let (old, gateway) = (
        hands.cluster.labels()?,
        hands.cluster.start_gateway().await?,
    );
    load::transact(&gateway, 0, START).await?;
    old.iter()
        .try_for_each(|label| hands.cluster.pause(label))?;
    old.iter().try_for_each(|label| {
        copy_tree(&hands.data(label), &hands.data(&format!("{label}.copy")))
    })?;
    old.iter()
        .try_for_each(|label| hands.cluster.resume(label))?;

    for (label, successor) in old.iter().zip(["node5", "node6", "node7"]) {
        load::transact(&gateway, 0, START).await?;
        hands.run(successor)?;
        wait::until("the successor", START, async || {
            let status: StatusResponse = hands.cluster.get("/status").await?;
            ensure!(
                status
                    .nodes
                    .get(&successor.parse()?)
                    .is_some_and(|node| node.is_healthy),
                "{status:?}"
            );
            Ok(())
        })
        .await?;
        nodes(&hands, &["drain", label]).await?;
    }
    let replaced = &old[..3];
    if obstacle == Some(Obstacle::Barred) {
        for label in replaced {
            nodes(&hands, &["revoke", label]).await?;
            nodes(&hands, &["remove", label]).await?;
        }
    }

    let last = load::transact(&gateway, 0, START).await?;
    wait::until("the registry to see the block", START, async || {
        let status: StatusResponse = hands.cluster.get("/status").await?;
        ensure!(
            status.epoch.0 >= 3 && status.height.0 >= last.block_number,
            "{status:?}"
        );
        Ok(())
    })
    .await?;

    for process in hands.cluster.node_processes().values() {
        processes::kill(process.pid).await?;
    }

    let clock = Clock::new(hands.cluster.home().join("clock"))?;
    clock.set(-600)?;
    for label in &old {
        // The disk stays in the home, so that its votes are compared with those of the copy.
        fs::rename(hands.data(label), hands.data(&format!("{label}.lost")))?;
        fs::rename(hands.data(&format!("{label}.copy")), hands.data(label))?;

        if obstacle == Some(Obstacle::Clock) && replaced.contains(label) {
            hands.run_by(&clock, label)?;
        } else {
            hands.run(label)?;
        }
    }

    // The fourth validator is not refused, and would take no part in a fork of the other three.
    let asked = if obstacle.is_some() { 0 } else { 3 };
    let copy = wait::until("an old copy", START, async || {
        let copy = hands.cluster.rpcs()?.swap_remove(asked);
        copy.chain_id().await?;
        Ok(copy)
    })
    .await?;
    // A node refuses transactions until it has peers, which would prove nothing.
    let timeout = Duration::from_secs(20);
    let forked = wait::until("a fork", timeout, async || {
        load::transact(&copy, 1, timeout).await
    })
    .await;
    ensure!(
        forked.is_err(),
        "the old copies have acknowledged {forked:?}"
    );
    if obstacle.is_some() {
        reported(&hands, replaced).await?;
    }

    for label in ["node5", "node6", "node7"] {
        hands.run(label)?;
    }
    let next = load::transact(&gateway, 2, START).await?;
    checks::all_present(&hands.cluster.rpcs()?[3..4], &[last, next]).await?;
    hands.cluster.stop().await?;
    checks::never_signed_twice(hands.cluster.home())?;
    hands.cluster.finish().await
}
