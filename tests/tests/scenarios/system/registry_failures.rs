//! The registry is needed to join and to heal, never to order transactions.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    time::{Duration, SystemTime},
};

use alloy_primitives::U256;
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::{
    Epoch,
    registry_api::{AcceptedChangeResponse, EventKind, NodeSelfStatus, StatusResponse},
};
use axolotl_tests::{
    Cluster, Dice, HandNode, Load, Options, binaries, checks,
    cluster::START,
    load,
    loss::{self, Timeline},
    lost_registry::{self, adopt, as_documented, heals},
    monitoring::Monitoring,
    ports::free_port,
    processes, rounds, wait,
};
use rcgen::CertificateParams;
use serde_json::json;

/// Timeout for blocks after any fault.
const AGAIN: Duration = Duration::from_mins(1);

#[tokio::test(flavor = "multi_thread")]
async fn without_a_registry_the_chain_goes_on_and_nodes_come_back() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let clients = cluster.rpcs()?;
    let load = Load::start(&clients, 4).await?;
    load.wait_for_more(10, AGAIN).await?;
    cluster.kill_registry().await?;
    load.wait_for_more(50, AGAIN).await?;

    // Only its peer book gives the restarted node the addresses of the others.
    let node = cluster.node_processes().remove("node3");
    let node = node.context("node3 does not run")?;
    processes::kill(node.pid).await?;
    load.wait_for_more(20, AGAIN).await?;
    cluster.start_again(&node)?;
    let client = cluster.rpc("node3")?;
    let goal = cluster.rpc("node1")?.block_number().await?;
    checks::reach(&client, goal).await?;
    let acknowledged = load.stop().await?;
    checks::all_present(&clients, &acknowledged).await?;
    load::transact(&client, 9, AGAIN).await?;
    checks::same_chain(&clients).await?;

    // The registry comes back and finds everybody alive.
    let before: Vec<u32> = pids(&cluster);
    cluster.start_registry()?;
    cluster.wait_healthy(4, START).await?;
    ensure!(
        before == pids(&cluster),
        "{before:?} became {:?}",
        pids(&cluster)
    );
    cluster.finish().await
}

fn pids(cluster: &Cluster) -> Vec<u32> {
    let nodes = cluster.node_processes().into_values();
    nodes.map(|process| process.pid).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_killed_while_the_genesis_forms_makes_one_genesis() -> anyhow::Result<()> {
    let mut dice = Dice::new("a_registry_killed_while_the_genesis_forms_makes_one_genesis");
    let mut early_in_all = 0;
    for round in 0..rounds(3, 20) {
        let mut cluster = Cluster::prepare(Options::default())?;
        let (kills, mut early) = (1 + dice.below(4), 0);
        // One kill is certain to come before the genesis: the registry waits for a node that cannot run.
        if round == 0 {
            kill_while_forming(&mut cluster).await?;
            early += u64::from(!has_formed(&cluster));
        }
        for _ in 0..kills {
            cluster.start_registry()?;
            // On an idle machine all is formed 50 ms after the start: most moments are about there.
            let longest = [40, 80, 80, 1_000][usize::try_from(dice.below(4))?];
            wait::span(dice.moment(Duration::from_millis(longest))).await;
            cluster.kill_registry().await?;
            early += u64::from(!has_formed(&cluster));
        }
        early_in_all += early;
        cluster.start_registry()?;
        let status = cluster.wait_healthy(4, START).await?;
        let genesis = status.genesis_hash.context("no genesis hash")?;
        ensure!(
            cluster.node_processes().len() == 4,
            "{:?}",
            cluster.processes()
        );
        for node in status.nodes.values() {
            let url = format!("{}/status", node.http_url);
            let own: NodeSelfStatus = get(&url).await?;
            ensure!(own.genesis_hash == Some(genesis), "{} has {own:?}", node.id);
        }
        let client = cluster.rpc("node1")?;
        load::transact(&client, 0, AGAIN).await?;
        println!("round {round}: killed {kills} times, {early} before it was formed; {genesis}");
        cluster.finish().await?;
    }
    ensure!(
        early_in_all >= rounds(1, 11) as u64,
        "only {early_in_all} kills came before the genesis"
    );
    Ok(())
}

/// Kills the registry when three of the four founders have registered.
async fn kill_while_forming(cluster: &mut Cluster) -> anyhow::Result<()> {
    let (wrapper, program) = (cluster.home().join("all-but-node4"), binaries::axolotl()?);
    let script = format!("#!/bin/sh\n[ \"$NODE_ID\" != node4 ] && exec {program:?} \"$@\"\n");
    fs::write(&wrapper, script)?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
    cluster.start_registry_with(&[("NODE_BINARY".to_owned(), wrapper.display().to_string())])?;
    let this = &*cluster;
    wait::until("three founders", START, async || {
        let events = this.events().await?;
        let registered = events
            .iter()
            .filter(|event| event.kind == EventKind::Registered);
        ensure!(registered.count() >= 3, "{events:?}");
        Ok(())
    })
    .await?;
    cluster.kill_registry().await
}

/// Whether the registry's log reports a genesis.
fn has_formed(cluster: &Cluster) -> bool {
    let log = cluster.log("registry");
    log.is_ok_and(|log| log.contains("formed genesis"))
}

async fn get<T: serde::de::DeserializeOwned>(url: &str) -> anyhow::Result<T> {
    let client = axolotl_service::http_client::builder().no_proxy().build()?;
    Ok(client
        .get(url)
        .send()
        .await?
        .error_for_status()?
        .json()
        .await?)
}

async fn lose_the_registry(cluster: &mut Cluster) -> anyhow::Result<()> {
    let genesis = cluster
        .registry_data()
        .join("nodes/node1/data/genesis.json");
    lost_registry::lose(cluster, &genesis).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_store_that_meets_a_chain_forms_no_second_one() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let client = cluster.rpc("node1")?;
    load::transact(&client, 0, AGAIN).await?;
    let monitoring = Monitoring::of_registry(&cluster.registry_url(), 4).await?;
    cluster.kill_registry().await?;

    // The same address, the same admin token, but nothing remembered.
    let token = cluster.registry_data().join("admin_token");
    let empty = cluster.home().join("empty-registry");
    let env = [
        ("DATA_DIR", empty.display().to_string()),
        ("RUNTIME", "none".to_owned()),
        ("ADMIN_TOKEN_FILE", token.display().to_string()),
    ];
    let env: Vec<(String, String)> = env
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
    cluster.start_registry_with(&env)?;
    let url = cluster.registry_url();
    let this = &cluster;
    let status = wait::until("the registry to see the chain", START, async || {
        let status: StatusResponse = this.get("/status").await?;
        ensure!(
            status
                .warnings
                .iter()
                .any(|warning| warning.code == "foreign_genesis"),
            "no warning: {status:?}"
        );
        Ok(status)
    })
    .await?;
    println!("{:?}", status.warnings);
    monitoring.fired(&["AxolotlRegistryFenced"]).await?;
    ensure!(
        status.genesis_hash.is_none(),
        "it formed a genesis: {status:?}"
    );
    let http = axolotl_service::http_client::builder().no_proxy().build()?;
    let genesis = http.get(format!("{url}/genesis")).send().await?;
    ensure!(
        genesis.status() == 404,
        "GET /genesis: {}",
        genesis.status()
    );
    let ready = http.get(format!("{url}/readyz")).send().await?;
    ensure!(!ready.status().is_success(), "it says that it is ready");
    load::transact(&client, 0, AGAIN).await?;

    // With its own store back, all is as before.
    cluster.kill_registry().await?;
    cluster.start_registry()?;
    cluster.wait_healthy(4, START).await?;

    // If that is lost for good, another one adopts the chain, and goes on to heal it.
    heals(&mut cluster).await?;
    lose_the_registry(&mut cluster).await?;
    adopt(&mut cluster, Epoch(1), &[]).await?;
    heals(&mut cluster).await?;
    load::transact(&client, 0, AGAIN).await?;
    cluster.finish_after_take_over().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuilt_registry_adopts_the_chain_using_the_epoch_records_from_a_snapshot()
-> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    heals(&mut cluster).await?;
    let (client, pid) = (cluster.rpc("node1")?, cluster.pid("node4")?);
    load::transact(&cluster.rpc("node4")?, 0, AGAIN).await?;
    lose_the_registry(&mut cluster).await?;
    processes::kill(pid).await?;
    let data = cluster.registry_data().join("nodes/node4/data");
    fs::rename(data, cluster.home().join("data"))?;
    as_documented(&cluster, "--records records.json", &[]).await?;
    adopt(&mut cluster, Epoch(1), &["--records", "records.json"]).await?;
    loss::recovered(&cluster, &["node4".to_owned()], 4, &mut Timeline::begin()).await?;
    load::transact(&client, 0, AGAIN).await?;
    cluster.finish_after_take_over().await
}

/// In place of the node's program: the fifth node hangs at its start, all others crash.
const BROKEN: &str = "#!/bin/sh\n[ \"$NODE_ID\" = node5 ] && exec /bin/sleep 600\nexit 1\n";

/// Sends what a full pool refuses until its alert fires.
async fn fill_pool(node: &JsonRpcClient, monitoring: &Monitoring) -> anyhow::Result<()> {
    let (from, to) = (SigningAccount::dev(0), SigningAccount::dev(1).address());
    // The nonce before it is missing: it cannot be in a block.
    let waits = from.transfer(node.chain_id().await?, 1, to, U256::from(1), load::FEES);
    wait::until("the alert about a full pool", AGAIN, async || {
        let answer = node.send_raw(&waits.raw).await;
        ensure!(answer.is_err(), "the pool took it");
        let has_fired = monitoring.has_fired("AxolotlPoolFull").await?;
        ensure!(has_fired, "refused: {answer:?}");
        Ok(())
    })
    .await
}

/// Writes a self-signed certificate that expires in a day, and its key. Returns the file's path.
fn write_expiring_certificate(cluster: &Cluster) -> anyhow::Result<String> {
    let key = rcgen::KeyPair::generate()?;
    let mut certificate = CertificateParams::new(["localhost".to_owned(), "127.0.0.1".to_owned()])?;
    certificate.not_after = (SystemTime::now() + Duration::from_hours(24)).into();

    let path = cluster.home().join("tls.pem");
    let pem = certificate.self_signed(&key)?.pem() + &key.serialize_pem();
    fs::write(&path, pem)?;
    Ok(path.display().to_string())
}

fn observer_with_certificate(cluster: &Cluster, file: &str) -> anyhow::Result<HandNode> {
    let mut node = cluster.hand("observer")?;
    node.env.push(("ROLE".to_owned(), "observer".to_owned()));
    for setting in ["TLS_CERT_FILE", "TLS_KEY_FILE"] {
        node.env.push((setting.to_owned(), file.to_owned()));
    }
    Ok(node)
}

/// The other alerts fire in the tests of their faults: lost quorum, wrong clock, lying validator, engine that is away.
#[tokio::test(flavor = "multi_thread")]
async fn faults_fire_their_alerts() -> anyhow::Result<()> {
    let small_pool = "MEMPOOL_MAX_TRANSACTIONS=1".to_owned();
    let mut cluster = Cluster::prepare(Options {
        registry_env: vec![("NODE_ENV".to_owned(), small_pool)],
        ..Options::default()
    })?;
    cluster.start_registry()?;
    cluster.wait_healthy(4, START).await?;
    cluster.wait_rpc(4, START).await?;
    let certificate = write_expiring_certificate(&cluster)?;
    let monitoring =
        Monitoring::of_registry_trusting(&cluster.registry_url(), 4, Some(&certificate)).await?;
    fill_pool(&cluster.rpc("node1")?, &monitoring).await?;

    // At this rate any disk is full within a day.
    let written = cluster.home().join("written");
    let mut write = tokio::process::Command::new("fallocate");
    let write = write.args(["--length", "1G"]).arg(&written).status();
    ensure!(
        write.await?.success(),
        "{} is not written",
        written.display()
    );
    monitoring.fired(&["AxolotlDiskFullWithinADay"]).await?;
    fs::remove_file(written)?;

    cluster.kill_registry().await?;
    monitoring.fired(&["AxolotlRegistryDown"]).await?;

    let program = cluster.home().join("broken");
    fs::write(&program, BROKEN)?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    let broken = ("NODE_BINARY".to_owned(), program.display().to_string());
    cluster.start_registry_with(&[broken])?;
    cluster.wait_healthy(4, START).await?;
    cluster.kill("node4").await?;
    let alerts = [
        "AxolotlNoFailureTolerated",
        "AxolotlNodeNotReplaced",
        "AxolotlCrashLoop",
        "AxolotlJoinStuck",
    ];
    monitoring.fired(&alerts).await?;

    let observer = observer_with_certificate(&cluster, &certificate)?;
    cluster.start_hand(&observer)?;
    // Prometheus is sent to approved nodes only.
    wait::until("the observer to be approved", START, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        let waiting = status
            .nodes
            .values()
            .find(|node| !node.is_approved_for_seat);
        let label = &waiting.context("it has not registered")?.id;
        let path = format!("/nodes/{label}/approve");
        cluster
            .post::<AcceptedChangeResponse>(&path, &json!({}))
            .await
    })
    .await?;
    monitoring.fired(&["AxolotlCertificateExpiresSoon"]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_in_use_is_reported() -> anyhow::Result<()> {
    let cluster = Cluster::prepare(Options::default())?;
    let port = free_port()?;
    let listener = tokio::net::TcpListener::bind(("0.0.0.0", port)).await?;
    let output = tokio::process::Command::new(axolotl_tests::binaries::axolotl()?)
        .args(["registry", "serve"])
        .env_clear()
        .env("PORT", port.to_string())
        .env("RUNTIME", "none")
        .env("DATA_DIR", cluster.home().join("taken"))
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(START, output).await??;
    drop(listener);
    ensure!(!output.status.success(), "{output:?}");
    let said = String::from_utf8_lossy(&output.stderr).into_owned()
        + &String::from_utf8_lossy(&output.stdout);
    ensure!(said.contains(&port.to_string()), "{said}");
    cluster.finish().await
}
