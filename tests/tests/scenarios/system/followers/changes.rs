//! Followers of a chain that has changed its EVM fork and its whole validator set since its genesis.

use anyhow::ensure;
use axolotl_common::registry_api::AcceptedChangeResponse;
use axolotl_tests::{
    Cluster, Timers, checks,
    cluster::START,
    followers::{Follower, genesis_hash},
    load,
    processes::{self, Signal},
    wait,
};
use serde_json::json;

use super::timing;

/// Blocks from the request to the fork.
const NOTICE: u64 = 10;
/// Creation code that returns the number of leading zeros of zero, which needs Osaka (EIP-7939).
const CLZ: &str = "0x5f1e5f5260205ff3";

/// Stops each validator in turn, and waits until its successor votes.
async fn replace_validators(cluster: &mut Cluster) -> anyhow::Result<()> {
    for gone in cluster.validators().await? {
        processes::signal(cluster.pid(&gone)?, Signal::TERM)?;
        let present = &*cluster;
        wait::until(&format!("a successor of {gone}"), START, async || {
            let now = present.validators().await?;
            ensure!(now.len() == 4 && !now.contains(&gone), "{now:?}");
            Ok(())
        })
        .await?;
        cluster.wait_healthy(4, START).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_cross_a_fork_and_the_replacement_of_every_validator() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_template(4, Timers::Short, |template| {
        template["axolotl"] = json!({ "timing": timing(), "development": true });
        if let Some(forks) = template["config"].as_object_mut() {
            forks.remove("osakaTime");
        }
    })
    .await?;
    let gateway = cluster.start_gateway().await?;
    let [running, mut stopped] = Follower::two_tiers(&mut cluster, &gateway).await?;
    stopped.stop().await?;
    let count_zeros = || json!([{ "input": CLZ }, "latest"]);
    let early = running.client().call("eth_call", count_zeros()).await;
    ensure!(early.is_err(), "Osaka is active already: {early:?}");

    let height = gateway.block_number().await? + NOTICE;
    let fork = json!({ "fork": "osaka", "height": height });
    let answer: AcceptedChangeResponse = cluster.post("/forks", &fork).await?;
    ensure!(answer.code == "epoch_signed", "{answer:?}");
    checks::reach(&gateway, height).await?;
    replace_validators(&mut cluster).await?;
    load::transact(running.client(), 0, START).await?;

    stopped.start(&mut cluster)?;
    let new = Follower::new(&cluster, "new", &[gateway.url()])?
        .with("GENESIS_HASH", genesis_hash(&gateway).await?)
        .started(&mut cluster)?;
    for follower in [&running, &stopped, &new] {
        follower.answers_like(&gateway).await?;
        let zeros = follower.client().call("eth_call", count_zeros()).await?;
        ensure!(zeros == json!(format!("0x{:064x}", 256)), "{zeros}");
    }
    cluster.finish().await
}
