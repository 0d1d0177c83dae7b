//! Whatever strangers may open and send, all of it at once, against containers whose memory is limited.

use std::time::Duration;

use anyhow::ensure;
use axolotl_test_host::{open_files::raise_open_files, silent_readers::SilentReaders};
use axolotl_tests::{
    DockerCluster, checks,
    hostile::Honest,
    soak,
    strangers::{ATTACKED, Attack, RPC_PORT, SURVIVORS, Strangers, lives, withstands},
};

/// Time for an honest transfer to be final.
const FINAL: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn a_docker_cluster_survives_all_unauthenticated_attacks_at_once_and_heals_meanwhile()
-> anyhow::Result<()> {
    raise_open_files(8_192)?;
    let cluster = DockerCluster::start().await?;
    let before = lives(&cluster, &SURVIVORS).await?;
    let honest = cluster.rpcs(&["node1", "node3"]).await?;

    let mut strangers = Strangers::default();
    for attack in Attack::ALL {
        strangers.begin(&cluster, attack).await?;
    }
    let mut silent = SilentReaders::connect(cluster.socket(ATTACKED, RPC_PORT).await?).await?;

    let transfers = Honest::start(&honest, FINAL).await?;
    let span = Duration::from_secs(if soak() { 300 } else { 20 });
    withstands(&cluster, "all at once", span, async || {
        silent.renew().await.map(drop)
    })
    .await?;
    let latencies = transfers.stop().await?;
    println!(
        "MEASURED all at once: {} honest transfers final after p50 {:?}, p99 {:?}",
        latencies.count(),
        latencies.percentile(50),
        latencies.percentile(99),
    );
    let after = lives(&cluster, &SURVIVORS).await?;
    ensure!(before == after, "{before:?}, then {after:?}");
    // The siege lasts longer than a node counts as one that votes without a heartbeat.
    for label in ["node1", "node2", "node3"] {
        cluster
            .wait_node(label, "to be heard meanwhile", |node| node.is_voting)
            .await?;
    }
    drop((strangers, silent));
    checks::same_chain(&cluster.rpcs(&["node1", "node2", "node3"]).await?).await?;
    cluster.finish().await
}
