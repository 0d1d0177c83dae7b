//! One address for clients, while the nodes behind it are replaced.

use std::{
    fs,
    net::TcpStream,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use axolotl_client::{
    accounts::{DEV_SECRETS, SigningAccount},
    json_rpc::JsonRpcClient,
};
use axolotl_test_host::open_files::raise_open_files;
use axolotl_tests::{
    Cluster, checks,
    cluster::START,
    ethers::Ethers,
    load,
    processes::{self, Signal},
    python, times, wait,
};
use serde_json::{Value, json};
use tokio::process::Command;

/// A validator that was stopped is replaced within this.
const REPLACED: Duration = Duration::from_mins(1);
/// Requests of each kind that are timed.
const TIMED: usize = 1_000;
/// Connections that do nothing.
const IDLE: usize = 2_000;

/// Stops a validator, and waits until another one votes in its place.
async fn replace(cluster: &mut Cluster, label: &str) -> anyhow::Result<()> {
    cluster.refresh().await?;
    processes::signal(cluster.pid(label)?, Signal::TERM)?;
    let this = &*cluster;
    wait::until(&format!("{label} to be replaced"), REPLACED, async || {
        let validators = this.validators().await?;
        let status: axolotl_common::registry_api::StatusResponse = this.get("/status").await?;
        let voting = status.nodes.values().filter(|node| node.is_voting).count();
        ensure!(
            !validators.iter().any(|known| known == label) && voting == validators.len(),
            "{validators:?}, {voting} vote"
        );
        Ok(())
    })
    .await
}

/// Sends transfers as a wallet does, one after the other, until the file `stop` is there. Returns how many; no call may fail,
/// and each transfer must use one nonce.
async fn pay(gateway: &JsonRpcClient, stop: &Path) -> anyhow::Result<u64> {
    let account = SigningAccount::dev(4);
    let (address, to) = (account.address(), SigningAccount::random().address());
    let first = gateway.nonce(address).await?;
    let mut wallet = Ethers::new(gateway.url(), account)?;
    let mut sent = 0;
    while !stop.exists() {
        let paid = wallet.transfer(to).await;
        paid.with_context(|| format!("after {sent} transfers"))?;
        sent += 1;
    }
    let used = gateway.nonce(address).await? - first;
    ensure!(used == sent, "{sent} transfers used {used} nonces");
    Ok(sent)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_and_a_wallet_keep_working_while_every_node_is_replaced() -> anyhow::Result<()> {
    let python = python::environment().await?.join("bin/python");
    let mut cluster = Cluster::start(4).await?;
    let gateway = cluster.start_gateway().await?;
    let (started, stop) = (cluster.home().join("started"), cluster.home().join("stop"));
    let key = format!("0x{}", alloy_primitives::hex::encode(DEV_SECRETS[3]));
    let program = Command::new(python)
        .arg(python::clients().join("steady.py"))
        .env("AXOLOTL_URL", gateway.url())
        .env("AXOLOTL_KEY", key)
        .env("AXOLOTL_STOP", &stop)
        .env("AXOLOTL_STARTED", &started)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    wait::until("the first transfer", START, async || {
        ensure!(started.exists(), "there is none yet");
        Ok(())
    })
    .await?;
    let replace_all = async {
        let before = cluster.validators().await?;
        for label in &before {
            replace(&mut cluster, label).await?;
        }
        let after = cluster.validators().await?;
        ensure!(
            !after.iter().any(|label| before.contains(label)),
            "{before:?} became {after:?}"
        );
        fs::write(&stop, "")?;
        anyhow::Ok(before.len() as u64)
    };
    let (replaced, paid) = tokio::try_join!(replace_all, pay(&gateway, &stop))?;
    println!("MEASURED a wallet while all nodes are replaced: {paid} transfers, no failed call");
    ensure!(paid > replaced, "{paid} transfers");
    let output = tokio::time::timeout(START, program.wait_with_output()).await;
    let output = output.context("the program does not end")??;
    let seen: Value = serde_json::from_slice(&output.stdout)?;
    println!("MEASURED a client while all nodes are replaced: {seen}");
    ensure!(
        seen["failed"] == json!([]) && seen["back"] == json!([]),
        "{seen}"
    );
    ensure!(
        seen["nonces_are_right"] == true && seen["sent"].as_u64() > Some(replaced),
        "{seen}"
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_hangs_or_crashes_is_skipped() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let gateway = cluster.start_gateway().await?;
    for (label, from) in [("node1", 0), ("node2", 1)] {
        // It takes connections, and answers none.
        cluster.pause(label)?;
        for sender in [from, from + 4] {
            load::transact(&gateway, sender, START).await?;
        }
        cluster.resume(label)?;
        cluster.wait_healthy(4, START).await?;
    }
    cluster.kill("node3").await?;
    load::transact(&gateway, 2, START).await?;
    // The registry is not needed.
    cluster.kill_registry().await?;
    load::transact(&gateway, 3, START).await?;
    checks::goes_on(&gateway, 1).await?;
    cluster.restart_registry().await?;
    cluster.finish().await
}

/// Times one call after the other; returns the median.
async fn median(node: &JsonRpcClient) -> anyhow::Result<Duration> {
    let mut times = Vec::with_capacity(TIMED);
    for _ in 0..TIMED {
        let begun = Instant::now();
        node.block_number().await?;
        times.push(begun.elapsed());
    }
    Ok(times::median(&mut times))
}

/// How many calls of 16 clients a process answers.
#[derive(Clone, Copy)]
struct Rate {
    /// In a second.
    per_second: f64,
    /// In a second of one core's time that the process uses.
    per_core: f64,
}

/// Measures the process behind an address.
async fn rate(node: &JsonRpcClient, pid: u32) -> anyhow::Result<Rate> {
    let (began, cpu) = (Instant::now(), processes::cpu_time(pid)?);
    let clients = (0..16).map(|_| {
        let node = node.clone();
        tokio::spawn(async move {
            for _ in 0..TIMED {
                node.block_number().await?;
            }
            anyhow::Ok(())
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await??;
    }
    let calls = (16 * TIMED) as f64;
    let cpu = processes::cpu_time(pid)?.saturating_sub(cpu);
    ensure!(!cpu.is_zero(), "process {pid} answers nothing");
    Ok(Rate {
        per_second: calls / began.elapsed().as_secs_f64(),
        per_core: calls / cpu.as_secs_f64(),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_costs_little() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let (gateway, node) = (cluster.start_gateway().await?, cluster.rpc("node1")?);
    let (direct, through) = (median(&node).await?, median(&gateway).await?);
    println!(
        "MEASURED eth_blockNumber, median: {direct:.2?} at a node, {through:.2?} through the gateway"
    );
    ensure!(
        through < direct + Duration::from_millis(3),
        "{direct:?} became {through:?}"
    );
    let processes = cluster.processes();
    let is_gateway = |process: &&processes::Process| process.program == "axolotl-gateway";
    let pid = processes.iter().find(is_gateway).context("no gateway")?.pid;
    let direct = rate(&node, cluster.pid("node1")?).await?;
    let through = rate(&gateway, pid).await?;
    println!(
        "MEASURED eth_blockNumber per second: {:.0} at a node, {:.0} through the gateway",
        direct.per_second, through.per_second
    );
    println!(
        "MEASURED eth_blockNumber per second of one core: a node {:.0}, the gateway {:.0}, ratio {:.2}",
        direct.per_core,
        through.per_core,
        through.per_core / direct.per_core
    );

    let address = gateway.url().trim_start_matches("http://").to_owned();
    raise_open_files(IDLE as u64 + 100)?;
    let mut connections = Vec::new();
    for _ in 0..IDLE {
        let mut connection = TcpStream::connect(&address)?;
        let request = "GET /livez HTTP/1.1\r\nhost: a\r\n\r\n";
        std::io::Write::write_all(&mut connection, request.as_bytes())?;
        std::io::Read::read(&mut connection, &mut [0; 1_024])?;
        connections.push(connection);
    }
    let memory = processes::memory(pid, "VmRSS:")? / 1_000_000;
    println!("MEASURED memory of the gateway with {IDLE} idle connections: {memory} MB");
    ensure!(memory < 180, "{memory} MB");
    gateway.block_number().await?;
    drop(connections);
    cluster.finish().await
}
