//! Validators that were replaced return from a snapshot, beside a registry that has lost nothing.

use std::{fs, time::Duration};

use anyhow::ensure;
use axolotl_common::registry_api::StatusResponse;
use axolotl_tests::{
    Hands, binaries, checks, cluster::START, docker::run, files::copy_tree, load, processes, wait,
};
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn replaced_validators_sign_nothing_in_their_old_epoch() -> anyhow::Result<()> {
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
        let mut drain = Command::new(binaries::axolotl()?);
        drain.args([
            "nodes",
            "drain",
            label,
            "--yes",
            "--registry",
            &hands.cluster.registry_url(),
        ]);
        run(drain.env(
            "ADMIN_TOKEN_FILE",
            hands.cluster.registry_data().join("admin_token"),
        ))
        .await?;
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

    for label in &old {
        // The disk stays in the home, so that its votes are compared with those of the copy.
        fs::rename(hands.data(label), hands.data(&format!("{label}.lost")))?;
        fs::rename(hands.data(&format!("{label}.copy")), hands.data(label))?;
        hands.run(label)?;
    }
    let copy = wait::until("an old copy", START, async || {
        let copy = hands.cluster.rpcs()?.swap_remove(3);
        copy.chain_id().await?;
        Ok(copy)
    })
    .await?;
    // A node refuses transactions until it has peers, which would prove nothing.
    let patience = Duration::from_secs(20);
    let forked = wait::until("a fork", patience, async || {
        load::transact(&copy, 1, patience).await
    })
    .await;
    ensure!(
        forked.is_err(),
        "the old copies have acknowledged {forked:?}"
    );

    for label in ["node5", "node6", "node7"] {
        hands.run(label)?;
    }
    let next = load::transact(&gateway, 2, START).await?;
    checks::all_present(&hands.cluster.rpcs()?[3..4], &[last, next]).await?;
    hands.cluster.stop().await?;
    checks::never_signed_twice(hands.cluster.home())?;
    hands.cluster.finish().await
}
