//! What clients may cost a container: its memory is limited, and the engine kills what takes more.

use std::time::{Duration, Instant};

use anyhow::ensure;
use axolotl_test_host::{
    open_files::raise_open_files,
    silent_readers::{AHEAD, OUTPUT_BYTES, SilentReaders},
};
use axolotl_tests::{
    DockerCluster, checks,
    docker::docker,
    soak,
    strangers::{ATTACKED, Attack, RPC_PORT, SURVIVORS, Strangers, lives, withstands},
    wait,
};

/// The compose file's limit of a node.
const LIMIT_BYTES: u64 = 512 << 20;
/// So many connections are ended by the node, and opened again, before the test ends.
const ENDED: usize = 50;
/// Deadline for that, beside other tests. It takes up to 90 s alone.
const DEADLINE: Duration = Duration::from_mins(4);
/// What a short run tries alone: one attack on a node, one on the registry. All of them together are in `under_siege`.
const ALONE: [Attack; 2] = [Attack::HeavyCalls, Attack::UnfinishedRequests];

#[tokio::test(flavor = "multi_thread")]
async fn a_container_survives_clients_that_read_nothing() -> anyhow::Result<()> {
    raise_open_files(4_096)?;
    let cluster = DockerCluster::start().await?;
    let container = cluster.container(ATTACKED);
    let limit = docker(&["inspect", "-f", "{{.HostConfig.Memory}}", &container]).await?;
    ensure!(limit == LIMIT_BYTES.to_string(), "{limit}");
    let before = lives(&cluster, &SURVIVORS).await?;

    let rpc = cluster.rpc(ATTACKED).await?;
    let height = rpc.block_number().await?;
    let address = cluster.socket(ATTACKED, RPC_PORT).await?;
    let mut silent = SilentReaders::connect(address).await?;
    let started = Instant::now();
    let (mut ended, mut slowest) = (0, Duration::ZERO);
    while ended < ENDED {
        ensure!(started.elapsed() < DEADLINE, "{ended} connections ended");
        let asked = Instant::now();
        rpc.block_number().await?;
        slowest = slowest.max(asked.elapsed());
        ended += silent.renew().await?;
        wait::span(wait::backoff(started.elapsed())).await;
    }
    let usage = docker(&[
        "stats",
        "--no-stream",
        "--format",
        "{{.MemUsage}}",
        &container,
    ])
    .await?;
    println!(
        "MEASURED a hundred connections that read nothing of {AHEAD} answers of {} MiB and more: {usage}; honest \
         calls in {slowest:?} at most",
        (2 * OUTPUT_BYTES) >> 20,
    );
    drop(silent);
    let after = lives(&cluster, &SURVIVORS).await?;
    ensure!(before == after, "{before:?}, then {after:?}");
    checks::reach(&rpc, height + 3).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_survive_each_kind_of_load_alone() -> anyhow::Result<()> {
    raise_open_files(4_096)?;
    let cluster = DockerCluster::start().await?;
    let before = lives(&cluster, &SURVIVORS).await?;
    let rpc = cluster.rpc(ATTACKED).await?;
    let height = rpc.block_number().await?;
    let address = cluster.socket(ATTACKED, RPC_PORT).await?;
    let mut silent = SilentReaders::connect(address).await?;
    let span = Duration::from_secs(if soak() { 60 } else { 5 });
    withstands(&cluster, "SilentReaders", span, async || {
        silent.renew().await.map(drop)
    })
    .await?;
    drop(silent);
    let attacks = Attack::ALL.into_iter();
    for attack in attacks.filter(|attack| soak() || ALONE.contains(attack)) {
        let mut strangers = Strangers::default();
        strangers.begin(&cluster, attack).await?;
        withstands(&cluster, &format!("{attack:?}"), span, async || Ok(())).await?;
        let after = lives(&cluster, &SURVIVORS).await?;
        ensure!(before == after, "{attack:?}: {before:?}, then {after:?}");
    }
    checks::reach(&rpc, height + 3).await?;
    cluster.finish().await
}
