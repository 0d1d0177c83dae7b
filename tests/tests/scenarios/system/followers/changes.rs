//! Followers of a chain that has changed its EVM fork and its whole validator set since its genesis.

use anyhow::ensure;
use axolotl_common::registry_api::AcceptedChangeResponse;
use axolotl_tests::{
    Cluster, Timers, checks,
    cluster::START,
    followers::{Follower, genesis_hash},
    load,
};
use serde_json::json;

use super::timing;

/// Blocks from the request to the fork.
const NOTICE: u64 = 10;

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
    let early = checks::follows_osaka(running.client(), "latest").await;
    ensure!(early.is_err(), "Osaka is active already");

    let height = gateway.block_number().await? + NOTICE;
    let fork = json!({ "fork": "osaka", "height": height });
    let answer: AcceptedChangeResponse = cluster.post("/forks", &fork).await?;
    ensure!(answer.code == "epoch_signed", "{answer:?}");
    checks::reach(&gateway, height).await?;
    for validator in cluster.validators().await? {
        cluster.replace_validator(&validator).await?;
    }
    load::transact(running.client(), 0, START).await?;

    stopped.start(&mut cluster)?;
    let new = Follower::new(&cluster, "new", &[gateway.url()])?
        .with("GENESIS_HASH", genesis_hash(&gateway).await?)
        .started(&mut cluster)?;
    for follower in [&running, &stopped, &new] {
        follower.answers_like(&gateway).await?;
        checks::follows_osaka(follower.client(), "latest").await?;
    }
    cluster.finish().await
}
