//! Followers that come late or come back, and what they trust at their first start.

use alloy_primitives::B256;
use anyhow::{Context, ensure};
use axolotl_tests::{
    cluster::START,
    filled::COPIED,
    followers::{Follower, genesis_hash, stay_unready},
    load,
};

use super::{LONG, grow, start_chain, wait_for_state};

#[tokio::test(flavor = "multi_thread")]
async fn a_late_follower_syncs_the_state_through_a_gateway_and_continues() -> anyhow::Result<()> {
    let mut cluster = start_chain(4).await?;
    let (gateway, node) = (cluster.start_gateway().await?, cluster.rpc("node1")?);
    grow(&node).await?;
    for node in cluster.rpcs()? {
        wait_for_state(&node).await?;
    }
    let mut late = Follower::new(&cluster, "late", &[gateway.url()])?
        .with("GENESIS_HASH", genesis_hash(&gateway).await?)
        .with("SYNC", "snapshot")
        .started(&mut cluster)?;
    late.answers_like(&node).await?;
    ensure!(cluster.log("late")?.contains(COPIED), "no state was copied");

    late.stop().await?;
    load::transact(&node, 1, START).await?;
    late.start(&mut cluster)?;
    late.answers_like(&node).await?;
    let copies = cluster.log("late")?.matches(COPIED).count();
    ensure!(copies == 1, "the state was copied {copies} times");

    late.kill().await?;
    load::transact(&node, 1, START).await?;
    late.start(&mut cluster)?;
    late.answers_like(&node).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trusted_block_is_enough_and_a_wrong_one_is_never_ready() -> anyhow::Result<()> {
    let mut cluster = start_chain(1).await?;
    let node = cluster.rpc("node1")?;
    grow(&node).await?;
    let height = LONG / 2;
    let hash = node.block(height).await?.context("no block")?.hash;
    let wrong = Follower::new(&cluster, "wrong", &[node.url()])?
        .with(
            "TRUSTED_BLOCK",
            format!("{height}:{}", B256::repeat_byte(1)),
        )
        .started(&mut cluster)?;
    let mut right = Follower::new(&cluster, "right", &[node.url()])?
        .with("TRUSTED_BLOCK", format!("{height}:{hash}"))
        .started(&mut cluster)?;
    // The wrong one is watched from its start, and for longer than the right one takes.
    tokio::try_join!(right.answers_like(&node), async {
        stay_unready(&[&wrong], &node, 3).await
    })?;
    stay_unready(&[&wrong], &node, 3).await?;
    if let Ok(head) = wrong.client().block_number().await {
        ensure!(head < height, "it has passed the trusted block: {head}");
    }
    ensure!(!cluster.log("right")?.contains(COPIED), "it copied a state");

    right.stop().await?;
    right.start(&mut cluster)?;
    right.answers_like(&node).await?;
    cluster.finish().await
}
