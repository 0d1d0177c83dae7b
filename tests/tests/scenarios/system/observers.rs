//! Observers that come with the reads of clients, and go after them.

use std::time::Duration;

use alloy_primitives::Address;
use anyhow::ensure;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{NodeStatus, ReadLoad, Role, StatusResponse};
use axolotl_tests::{Cluster, Options, cluster::START, monitoring::Monitoring, wait};
use tokio::{task::JoinSet, time::sleep};

/// Most observers.
const MOST: usize = 2;
/// Time in which they answer, from the first read; and in which they are gone, from the last.
const GROWN: Duration = Duration::from_secs(30);
const GONE: Duration = Duration::from_secs(20);
/// Clients that read, and the pause of each: some 150 reads a second.
const CLIENTS: usize = 3;
const PAUSE: Duration = Duration::from_millis(20);

/// Reads until the task is dropped.
async fn read(client: JsonRpcClient) -> anyhow::Result<()> {
    loop {
        client.balance(Address::ZERO).await?;
        // More would keep the processors from the nodes.
        sleep(PAUSE).await;
    }
}

fn observers(status: &StatusResponse) -> Vec<&NodeStatus> {
    let nodes = status.nodes.values();
    nodes.filter(|node| node.role == Role::Observer).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn observers_scale_with_the_read_load() -> anyhow::Result<()> {
    let most = MOST.to_string();
    let settings = [
        ("MAX_OBSERVERS", most.as_str()),
        ("OBSERVER_TARGET_RPS", "20"),
        ("OBSERVER_COOL_DOWN", "3s"),
        ("HEALTH_CHECK_INTERVAL", "1s"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut cluster = Cluster::prepare(Options {
        registry_env: settings.into(),
        ..Options::default()
    })?;
    cluster.start_registry()?;
    cluster.wait_healthy(4, START).await?;
    let validators = cluster.validators().await?;
    let monitoring = Monitoring::of_registry(&cluster.registry_url(), 4).await?;
    let gateway = cluster.start_gateway().await?;

    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        clients.spawn(read(gateway.clone()));
    }
    let this = &cluster;
    let loads: Vec<ReadLoad> = wait::until("observers that answer", GROWN, async || {
        let status: StatusResponse = this.get("/status").await?;
        let resources = observers(&status)
            .into_iter()
            .filter_map(|node| node.resource_usage);
        let loads: Vec<ReadLoad> = resources.filter_map(|used| used.read_load).collect();
        let shown = &status.observers;
        let is_grown = loads.len() == MOST && shown.healthy_count == MOST;
        ensure!(
            is_grown,
            "{loads:?}, {shown:?}, plan {:?}",
            status.planned_work
        );
        Ok(loads)
    })
    .await?;
    println!("MEASURED reads of {MOST} observers: {loads:?}");
    let status = cluster.status().await?;
    let silent = observers(&status)[0].id.to_string();
    cluster.pause(&silent)?;
    monitoring.fired(&["AxolotlObserversMissing"]).await?;
    cluster.resume(&silent)?;
    if let Some(ended) = clients.try_join_next() {
        ended??;
    }
    clients.shutdown().await;

    let this = &cluster;
    wait::until("no observer", GONE, async || {
        let status: StatusResponse = this.get("/status").await?;
        let left = observers(&status);
        ensure!(left.is_empty(), "{left:?}, {:?}", status.observers);
        Ok(())
    })
    .await?;
    // Once up, then only down.
    let events = cluster.events().await?;
    let scaled = events
        .iter()
        .filter(|event| event.code == "observers_scaled");
    let wanted: Vec<Option<u64>> = scaled
        .map(|event| event.data.as_ref()?.get("wanted")?.as_u64())
        .collect();
    let falls = wanted.is_sorted_by(|one, next| one > next);
    let ends = (wanted.first(), wanted.last());
    ensure!(
        falls && ends == (Some(&Some(MOST as u64)), Some(&Some(0))),
        "{wanted:?}"
    );
    ensure!(cluster.validators().await? == validators, "a seat changed");
    cluster.finish().await
}
