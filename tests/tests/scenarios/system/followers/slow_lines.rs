//! Followers and observers catch up over slow lines, and no slow source holds them up.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use alloy_consensus::TxEip1559;
use alloy_primitives::{Address, Bytes, TxKind, keccak256};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_tests::{
    Cluster, FilledChain, Options, Timers,
    cluster::START,
    filled::{COPIED, COPY_FAILS, client_of},
    followers::{Follower, genesis_hash},
    load::FEES,
    ports::free_port,
    slow_line::SlowLine,
    wait,
};
use serde_json::json;

use super::{start_chain, timing, wait_for_state};

/// A line of 1 Mbit/s, with 150 ms of delay in each direction.
const LINE_BYTES_PER_SECOND: u64 = 125_000;
const LINE_DELAY: Duration = Duration::from_millis(150);
/// A backlog of 6 MB.
const BACKLOG_BLOCKS: u64 = 200;
const BLOCK_BYTES: u64 = 30_000;
/// What a node logs about a slow line.
const SLOW_LINE: &str = "slow line";
/// The address at which a line takes connections for the same port of `127.0.0.1`.
const ENTRANCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Returns bytes that no compression would shrink.
fn noise(seed: u64, length: u64) -> Bytes {
    (0..length / 32)
        .flat_map(|index| keccak256(format!("{seed} {index}")).0)
        .collect()
}

/// Adds blocks of [`BLOCK_BYTES`] to a chain, and returns the height of the last one.
async fn add_large_blocks(node: &JsonRpcClient, count: u64) -> anyhow::Result<u64> {
    let account = SigningAccount::dev(0);
    let chain_id = node.chain_id().await?;
    let first_nonce = node.pending_nonce(account.address()).await?;

    for nonce in first_nonce..first_nonce + count {
        let signed = account.sign(TxEip1559 {
            chain_id,
            nonce,
            gas_limit: 21_000 + 40 * BLOCK_BYTES,
            max_fee_per_gas: FEES.max_fee_per_gas,
            max_priority_fee_per_gas: FEES.max_priority_fee_per_gas,
            to: TxKind::Call(account.address()),
            input: noise(nonce, BLOCK_BYTES),
            ..TxEip1559::default()
        });
        node.send_raw(&signed.raw).await?;
        wait::until("a receipt", START, async || {
            node.receipt(signed.hash).await?.context("none yet")
        })
        .await?;
    }
    Ok(node.block_number().await?)
}

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Makes `entrance` lead over a line to a server of JSON-RPC.
fn lead_to(
    line: &mut SlowLine,
    entrance: SocketAddr,
    server: &JsonRpcClient,
) -> anyhow::Result<()> {
    let port = server.url().trim_end_matches('/').rsplit(':').next();
    Ok(line.lead_out(entrance, local(port.context("no port")?.parse()?))?)
}

async fn reach_within(node: &JsonRpcClient, height: u64, deadline: Duration) -> anyhow::Result<()> {
    wait::until(&format!("height {height}"), deadline, async || {
        let reached = node.block_number().await?;
        ensure!(reached >= height, "height {reached}");
        Ok(())
    })
    .await
}

/// Checks that a node that has just started gets the backlog within twice the line's time for it.
async fn catches_up(
    role: &str,
    node: &JsonRpcClient,
    head: u64,
    line: &SlowLine,
) -> anyhow::Result<()> {
    let backlog_bytes = BACKLOG_BLOCKS * BLOCK_BYTES;
    let line_time = Duration::from_secs(backlog_bytes / LINE_BYTES_PER_SECOND);
    let started_at = Instant::now();
    reach_within(node, head, 2 * line_time).await?;

    let downloaded = line.downloaded_bytes();
    println!(
        "MEASURED {role} caught up {backlog_bytes} bytes in {:.1?}, for which the line needs \
         {line_time:?}; {downloaded} bytes travelled",
        started_at.elapsed()
    );
    ensure!(downloaded >= backlog_bytes, "the node bypassed the line");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_catches_up_within_twice_the_transfer_time_of_its_link() -> anyhow::Result<()> {
    let mut cluster = start_chain(1).await?;
    let gateway = cluster.start_gateway().await?;
    let head = add_large_blocks(&cluster.rpc("node1")?, BACKLOG_BLOCKS).await?;

    let mut line = SlowLine::new(LINE_BYTES_PER_SECOND, LINE_DELAY);
    let entrance = local(free_port()?);
    lead_to(&mut line, entrance, &gateway)?;
    let follower = Follower::new(&cluster, "follower", &[&format!("http://{entrance}")])?
        .with("GENESIS_HASH", genesis_hash(&gateway).await?)
        .with("SYNC", "full")
        .started(&mut cluster)?;
    catches_up("a follower", follower.client(), head, &line).await?;
    follower.wait_ready().await?;

    let log = cluster.log("follower")?;
    ensure!(log.contains(SLOW_LINE), "the log names no cause");
    ensure!(!log.contains("withheld"), "the upstream was banned");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joining_observer_catches_up_within_twice_the_transfer_time_of_its_link()
-> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options {
        nodes: 0,
        registry_env: Vec::new(),
    })?;

    // Every node advertises the line's address, or the observer would find a way around the line.
    let advertised = [("ADVERTISE_ADDR".to_owned(), ENTRANCE.to_string())];
    let chain =
        FilledChain::start(&mut cluster, &["--blocks", "1"], &["observer"], &advertised).await?;
    let head = add_large_blocks(&chain.validators[0].client, BACKLOG_BLOCKS).await?;

    let mut observer = chain.observer(&cluster, "observer")?;
    for (name, value) in &mut observer.env {
        if name == "BOOTSTRAP_PEERS" {
            *value = value.replace("127.0.0.1", &ENTRANCE.to_string());
        }
    }
    observer.env.extend(advertised);
    observer.env.push(("SYNC".to_owned(), "full".to_owned()));

    let mut line = SlowLine::new(LINE_BYTES_PER_SECOND, LINE_DELAY);
    line.lead_in((ENTRANCE, observer.p2p).into(), local(observer.p2p))?;
    for validator in &chain.validators {
        let port = validator.node.p2p;
        line.lead_out((ENTRANCE, port).into(), local(port))?;
    }
    cluster.start_hand(&observer)?;
    catches_up("an observer", &client_of(&observer)?, head, &line).await?;

    let log = cluster.log("observer")?;
    ensure!(log.contains(SLOW_LINE), "the log names no cause");
    ensure!(!log.contains("peer cut off"), "an honest peer was banned");
    ensure!(!log.contains("peer disconnected"), "a connection was lost");
    cluster.finish().await
}

/// The genesis, the state and the old blocks each need more than 10 s of the line in one answer.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_genesis_a_state_and_old_blocks_cross_a_slow_link() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_template(1, Timers::Short, |template| {
        template["axolotl"] = json!({ "timing": timing(), "development": true });
        for number in 1..=44 {
            let address = format!("{:#x}", Address::repeat_byte(number));
            let code = Bytes::from([&[0], &noise(number.into(), 24_000)[..]].concat());
            template["alloc"][address] = json!({ "balance": "0x1", "code": code });
        }
    })
    .await?;
    let gateway = cluster.start_gateway().await?;
    let node = cluster.rpc("node1")?;
    add_large_blocks(&node, 40).await?;
    wait_for_state(&node).await?;

    let mut line = SlowLine::new(LINE_BYTES_PER_SECOND, LINE_DELAY);
    let entrance = local(free_port()?);
    lead_to(&mut line, entrance, &gateway)?;
    let started_at = Instant::now();
    let follower = Follower::new(&cluster, "follower", &[&format!("http://{entrance}")])?
        .with("GENESIS_HASH", genesis_hash(&gateway).await?)
        .with("SYNC", "snapshot")
        .started(&mut cluster)?;
    reach_within(follower.client(), node.block_number().await?, 2 * START).await?;
    follower.answers_like(&node).await?;
    println!(
        "MEASURED genesis, state and old blocks in {:.1?}; {} bytes travelled",
        started_at.elapsed(),
        line.downloaded_bytes()
    );

    let log = cluster.log("follower")?;
    ensure!(log.contains(COPIED), "no state was copied");
    ensure!(!log.contains(COPY_FAILS), "the upstream was given up");
    cluster.finish().await
}

/// The first upstream stays above the floor of speed, so none of its requests fails.
#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_that_drips_blocks_does_not_hold_a_follower_up() -> anyhow::Result<()> {
    const DRIP_BYTES_PER_SECOND: u64 = 12_000;
    const BLOCKS: u64 = 60;

    let mut cluster = start_chain(1).await?;
    let node = cluster.rpc("node1")?;
    let head = add_large_blocks(&node, BLOCKS).await?;

    let mut dripping = SlowLine::new(DRIP_BYTES_PER_SECOND, Duration::ZERO);
    let dripping_entrance = local(free_port()?);
    let fast_entrance = local(free_port()?);
    lead_to(&mut dripping, dripping_entrance, &node)?;
    let urls = [dripping_entrance, fast_entrance].map(|entrance| format!("http://{entrance}"));
    let follower = Follower::new(&cluster, "follower", &[&urls[0], &urls[1]])?
        .with("GENESIS_HASH", genesis_hash(&node).await?)
        .with("SYNC", "full")
        .started(&mut cluster)?;

    // The fast upstream appears only once the other one is sending the blocks.
    wait::until("the first blocks to drip", START, async || {
        let downloaded = dripping.downloaded_bytes();
        ensure!(downloaded > 2 * BLOCK_BYTES, "{downloaded} bytes");
        Ok(())
    })
    .await?;
    let mut fast = SlowLine::new(1_000 * LINE_BYTES_PER_SECOND, Duration::ZERO);
    lead_to(&mut fast, fast_entrance, &node)?;

    let started_at = Instant::now();
    let dripping_time = Duration::from_secs(BLOCKS * BLOCK_BYTES / DRIP_BYTES_PER_SECOND);
    reach_within(follower.client(), head, dripping_time / 5).await?;
    println!(
        "MEASURED beside an upstream that needs {dripping_time:?}: caught up in {:.1?}",
        started_at.elapsed()
    );
    follower.wait_ready().await?;
    cluster.finish().await
}
