//! A chain that was made without Osaka follows it from the height that a record names, and so does a node that joins later.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::{
    genesis::{DEV_CHAIN_ID, chain_config, dev_alloc},
    registry_api::AcceptedChangeResponse,
};
use axolotl_tests::{Cluster, Load, Options, checks, cluster::START, wait};
use serde_json::json;

/// Timeout of each wait.
const SOON: Duration = Duration::from_mins(1);
/// Blocks from the request to the fork: some seconds under load.
const NOTICE: u64 = 30;

/// Waits until every validator follows Osaka.
async fn wait_osaka(cluster: &mut Cluster) -> anyhow::Result<()> {
    let nodes = cluster.voters().await?;
    wait::until("Osaka at every validator", SOON, async || {
        for node in &nodes {
            checks::follows_osaka(node, "latest").await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_chain_activates_a_fork() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let mut config = chain_config(DEV_CHAIN_ID);
    let schedule = config.as_object_mut().context("no object")?;
    schedule.remove("osakaTime");
    // A burst without pauses could pass the height of the fork before it is requested.
    let axolotl = json!({ "timing": { "minBlockIntervalMs": 250 } });
    let template = json!({ "config": config, "alloc": dev_alloc(), "axolotl": axolotl });
    let file = cluster.home().join("chain.json");
    fs::write(&file, template.to_string())?;
    let file = file.display().to_string();
    cluster.start_registry_with(&[("GENESIS_TEMPLATE_FILE".to_owned(), file)])?;
    cluster.wait_healthy(4, START).await?;
    cluster.wait_rpc(4, START).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;

    let height = cluster.status().await?.height.0 + NOTICE;
    let wish = json!({ "fork": "osaka", "height": height });
    let answer: AcceptedChangeResponse = cluster.post("/forks", &wish).await?;
    ensure!(answer.code == "epoch_signed", "{answer:?}");
    wait_osaka(&mut cluster).await?;
    let node = cluster.voters().await?.remove(0);
    let before = checks::follows_osaka(&node, &format!("{:#x}", height - 1)).await;
    ensure!(
        before.is_err(),
        "block {height} is not the first: {before:?}"
    );

    // The node that takes the seat learns of the fork from the state.
    let gone = cluster.validators().await?[1].clone();
    cluster.replace_validator(&gone).await?;
    wait_osaka(&mut cluster).await?;
    cluster.nothing_lost(traffic).await?;
    cluster.finish().await
}
