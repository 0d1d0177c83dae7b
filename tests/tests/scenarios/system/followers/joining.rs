//! Followers that come late or come back, and what they trust at their first start.

use std::time::Duration;

use alloy_primitives::B256;
use anyhow::{Context, ensure};
use axolotl_tests::{
    Cluster, Timers, checks,
    cluster::START,
    filled::COPIED,
    followers::{Follower, genesis_hash, stay_unready},
    load,
};
use serde_json::json;
use tokio::time::timeout;

use super::{
    LONG, STATE_SYNC_LAG, grow, proxy::Proxy, start_chain, timing, wait_for_state,
    wait_for_state_from,
};

/// A call counts as unanswered after this time.
const UNANSWERED: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
async fn a_late_follower_syncs_the_state_through_a_gateway_and_continues() -> anyhow::Result<()> {
    let mut cluster = start_chain(4).await?;
    let (gateway, node) = (cluster.start_gateway().await?, cluster.rpc("node1")?);
    grow(&node).await?;
    for node in cluster.rpcs()? {
        wait_for_state(&node).await?;
    }
    let genesis = genesis_hash(&gateway).await?;
    let trusted = node.block(2).await?.context("no block")?.hash;
    let mut start = |label, trusted: B256| {
        Follower::new(&cluster, label, &[gateway.url()])?
            .with("GENESIS_HASH", &genesis)
            .with("TRUSTED_BLOCK", format!("2:{trusted}"))
            .with("SYNC", "snapshot")
            .started(&mut cluster)
    };
    let (mut late, misled) = (
        start("late", trusted)?,
        start("misled", B256::repeat_byte(1))?,
    );
    late.answers_like(&node).await?;
    stay_unready(&[&misled], &node, 3).await?;
    ensure!(
        !cluster.log("misled")?.contains(COPIED),
        "a state was copied past a wrong block"
    );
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
async fn a_follower_syncs_with_only_a_trusted_block_and_is_never_ready_if_its_hash_is_wrong()
-> anyhow::Result<()> {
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
    // It has executed blocks that nothing proves, and must not show them.
    let shown = timeout(UNANSWERED, wrong.client().block_number()).await;
    ensure!(!matches!(shown, Ok(Ok(_))), "it answers {shown:?}");
    ensure!(!cluster.log("right")?.contains(COPIED), "it copied a state");

    right.stop().await?;
    right.start(&mut cluster)?;
    right.answers_like(&node).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_below_the_trusted_block_is_synced_only_if_it_leads_to_that_block()
-> anyhow::Result<()> {
    let mut cluster = start_chain(1).await?;
    let node = cluster.rpc("node1")?;
    let genesis = genesis_hash(&node).await?;
    grow(&node).await?;
    let checkpoint = wait_for_state_from(&node, STATE_SYNC_LAG).await?;
    let upstream = Proxy::keeping_checkpoint(&node, checkpoint).await?;

    let height = load::transact(&node, 1, START).await?.block_number + 1;
    checks::reach(&node, height).await?;
    let hash = node.block(height).await?.context("no block")?.hash;
    let mut start = |label, trusted: B256| {
        Follower::new(&cluster, label, &[upstream.url()])?
            .with("GENESIS_HASH", &genesis)
            .with("TRUSTED_BLOCK", format!("{height}:{trusted}"))
            .with("SYNC", "snapshot")
            .started(&mut cluster)
    };
    let right = start("right", hash)?;
    let wrong = start("wrong", B256::repeat_byte(1))?;

    right.answers_like(&node).await?;
    ensure!(
        cluster.log("right")?.contains(COPIED),
        "it executed every block"
    );

    wrong.wait_refused("contradict TRUSTED_BLOCK").await?;
    stay_unready(&[&wrong], &node, 3).await?;
    ensure!(
        !cluster.log("wrong")?.contains(COPIED),
        "it adopted a state of another chain"
    );
    let shown = timeout(UNANSWERED, wrong.client().block_number()).await;
    ensure!(!matches!(shown, Ok(Ok(_))), "it answers {shown:?}");
    cluster.finish().await
}

/// No block of such a chain could disprove the trusted one.
#[tokio::test(flavor = "multi_thread")]
async fn a_chain_that_begins_above_the_trusted_block_is_refused() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_template(1, Timers::Short, |template| {
        template["axolotl"] = json!({ "timing": timing(), "development": true });
        template["number"] = json!("0x3e8");
        template["parentHash"] = json!(B256::repeat_byte(2));
    })
    .await?;
    let node = cluster.rpc("node1")?;
    let withholding = Proxy::withholding_genesis(&node).await?;

    for (label, upstream, expected) in [
        ("document", node.url(), "does not begin below TRUSTED_BLOCK"),
        ("summary", withholding.url(), "has no genesis to give"),
    ] {
        let follower = Follower::new(&cluster, label, &[upstream])?
            .with("TRUSTED_BLOCK", format!("999:{}", B256::repeat_byte(1)))
            .started(&mut cluster)?;
        follower.wait_unready("awaiting_genesis").await?;
        stay_unready(&[&follower], &node, 3).await?;

        let why = json!(follower.unready().await?);
        let cause = why["data"]["upstreams"][0].as_str().unwrap_or_default();
        ensure!(cause.contains(expected), "{label}: {why}");
    }
    cluster.finish().await
}
