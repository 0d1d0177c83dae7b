//! A chain with one empty block a minute still finds a silent validator, and recovers from exits without the full veto.

use std::time::Duration;

use anyhow::ensure;
use axolotl_tests::{
    Cluster, Load, Timers,
    loss::{self, AGAIN, Timeline},
    wait,
};
use serde_json::json;

/// Longer than two intervals of a chain that makes blocks for a reason, milliseconds.
const QUIET_MS: u64 = 11_000;
/// Shorter than the interval of empty blocks.
const WITHIN_A_BLOCK: Duration = Duration::from_secs(55);

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_chain_detects_failures_and_validator_exits_shorten_the_wait_before_recovery()
-> anyhow::Result<()> {
    // The full veto outlasts every deadline here.
    let timing = json!({ "emptyBlockIntervalMs": 60_000, "sealVetoMs": 170_000 });
    let mut cluster = Cluster::start_with_timing(4, Timers::Short, timing).await?;
    let validators = cluster.validators().await?;
    let (watcher, silent) = (&validators[0], &validators[3..]);
    let height = wait::until("blocks to become rare", 2 * AGAIN, async || {
        let own = cluster.own_status(watcher).await?;
        ensure!(own.last_commit_age_ms >= Some(QUIET_MS), "{own:?}");
        Ok(own.height)
    })
    .await?;

    // Without the registry, only the missed heartbeats can cause blocks.
    cluster.refresh().await?;
    cluster.kill_registry().await?;
    cluster.pause(&silent[0])?;
    wait::until("two more blocks", WITHIN_A_BLOCK, async || {
        let own = cluster.own_status(watcher).await?;
        ensure!(own.height.0 >= height.0 + 2, "{own:?}");
        Ok(())
    })
    .await?;
    cluster.resume(&silent[0])?;
    cluster.restart_registry().await?;
    loss::recovered(&cluster, &[], 4, &mut Timeline::begin()).await?;
    wait::until("all validators to be connected", AGAIN, async || {
        for label in &validators {
            let own = cluster.own_status(label).await?;
            ensure!(
                own.is_ready_for_transactions && own.peer_count >= 3,
                "{own:?}"
            );
        }
        Ok(())
    })
    .await?;

    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    traffic.wait_for_more(10, AGAIN).await?;
    let gone = &validators[2..];
    let mut timeline = loss::take_away(&mut cluster, gone).await?;
    loss::recovered(&cluster, gone, 4, &mut timeline).await?;
    println!("MEASURED two of four stopped: {}", timeline.text());
    loss::blocks_again(&mut cluster, &traffic).await?;
    cluster.nothing_lost(traffic).await?;
    loss::finish(cluster).await
}
