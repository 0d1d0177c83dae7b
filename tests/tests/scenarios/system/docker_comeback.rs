//! A chain of containers with intact volumes comes back, and there is never a second one.

use std::time::Duration;

use anyhow::ensure;
use axolotl_common::{membership::RecordKind, registry_api::NodeState};
use axolotl_tests::{DockerCluster, Timers, docker::docker, membership, wait};

/// Timeout of each wait.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Too many for a recovery, so they keep their seats.
const STOPPED: [&str; 3] = ["node2", "node3", "node4"];

async fn stop_three(cluster: &DockerCluster) -> anyhow::Result<()> {
    let containers = STOPPED.map(|label| cluster.container(label));
    // One call, so that the first is not replaced before the last has stopped.
    docker(&["stop", &containers[0], &containers[1], &containers[2]]).await?;
    for label in STOPPED {
        cluster
            .wait_node(label, "to be stopped", |node| {
                node.state == NodeState::Stopped
            })
            .await?;
    }
    Ok(())
}

async fn at_rest(cluster: &DockerCluster) -> anyhow::Result<()> {
    membership::wait_at_rest(TIMEOUT, async || cluster.status().await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_containers_come_back_and_a_lost_store_creates_no_second_chain()
-> anyhow::Result<()> {
    let cluster = DockerCluster::start_with(Timers::Short).await?;
    let traffic = cluster.load(2).await?;
    let operate = async |words: &[&str]| {
        cluster
            .exec("registry", &[&["axolotl"], words].concat())
            .await
    };

    // A start after a shutdown starts every validator.
    stop_three(&cluster).await?;
    operate(&["registry", "shutdown"]).await?;
    cluster.do_to(&["restart"], "registry").await?;
    for label in STOPPED {
        cluster.wait_voting(label, 2, TIMEOUT).await?;
    }
    at_rest(&cluster).await?;

    // So does an operator, one at a time. The last may have lost its seat by then.
    stop_three(&cluster).await?;
    for label in STOPPED {
        operate(&["nodes", "start", label, "--no-wait"]).await?;
    }
    for label in STOPPED {
        cluster
            .wait_node(label, "to run", |node| node.node_start_count >= 3)
            .await?;
    }
    at_rest(&cluster).await?;

    // The lease in the engine lets a restarted registry recover a quorum that it has not met.
    let lost = cluster.validators().await?.split_off(2);
    let earlier = cluster.membership().await?.epoch;
    cluster.stop(&["registry"]).await?;
    cluster.lose(&lost).await?;
    cluster.start_again(&["registry"]).await?;
    wait::until("the record of a recovery", TIMEOUT, async || {
        let records = cluster.membership().await?.records;
        let recovery = cluster.status().await?.recovery;
        ensure!(
            records
                .iter()
                .filter(|signed| Some(signed.record.number) > earlier)
                .any(|signed| signed.record.kind == RecordKind::Recovery),
            "{recovery:?}"
        );
        Ok(())
    })
    .await?;
    cluster
        .settled("the new validators to vote", |now| {
            now.len() == 4 && !lost.iter().any(|label| now.contains(label))
        })
        .await?;
    cluster.scale(5).await?;
    cluster.follow(&traffic).await?;
    traffic.wait_for_more(2, TIMEOUT).await?;
    cluster.nothing_lost(traffic).await?;

    // `down -v` deletes the store and Compose's volumes, but not those of the nodes that the registry added.
    cluster.stop(&["registry"]).await?;
    for label in cluster.present().await? {
        cluster.do_to(&["rm", "-f"], &label).await?;
    }
    cluster.compose(&["down", "-v"]).await?;
    cluster.up(&[]).await?;
    let status = cluster.wait("four new nodes and orphaned data", TIMEOUT, |status| {
        let registered = status
            .nodes
            .values()
            .filter(|node| !node.peer_id.is_empty());
        let warns = status
            .warnings
            .iter()
            .any(|warning| warning.code == "orphaned_data");
        ensure!(warns && registered.count() == 4, "{:?}", status.warnings);
        Ok(())
    });
    ensure!(status.await?.genesis_hash.is_none(), "a second chain");
    cluster.finish().await
}
