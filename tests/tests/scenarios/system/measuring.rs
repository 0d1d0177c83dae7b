//! `axolotl bench` against real clusters: every workload, the search for the highest rate, and filled chains.

use std::{
    collections::BTreeMap,
    process::Stdio,
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use anyhow::{Context, ensure};
use axolotl_bench::{BenchRunReport, LoadArgs, fill::BlockWriter, measure};
use axolotl_chain::Chain;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{FinalityProof, Height, KeyPair, PublicKey};
use axolotl_ledger::BlockAttributes;
use axolotl_storage::DataDir;
use axolotl_tests::{
    Cluster, FilledChain, Options, binaries, cluster::START, filled::CONTRACT, hostile::Honest,
    load, processes, rounds, wait,
};
use axolotl_tools::local::gateway_at;
use clap::Parser;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::Command,
};

/// Blocks of a real chain that are written once more and compared.
const COMPARED: u64 = 200;
/// Timeout for a command that measures or fills.
const COMMAND: Duration = Duration::from_mins(2);
/// A node pings every 30 s, and closes a connection that has not answered until the next ping.
const PINGS: Duration = Duration::from_secs(61);

/// Blocks of the chain that nodes continue.
const FILLED_BLOCKS: u64 = 20_000;
/// Time for which transfers are sent, with and without traces beside them.
const TRACED: Duration = Duration::from_secs(3);
/// Most time until half of the transfers are final beside traces: ten times as long as expected.
const BESIDE_TRACES: Duration = Duration::from_secs(1);

#[derive(Parser)]
struct Bench {
    #[command(flatten)]
    args: LoadArgs,
}

/// Runs the bench; everything that it offers must become final.
async fn bench(cluster: &Cluster, arguments: &str) -> anyhow::Result<BenchRunReport> {
    let url = cluster.registry_url();
    let fixed = ["bench", "--registry-url", &url];
    let arguments = fixed.iter().copied().chain(arguments.split_whitespace());
    let report = measure(&Bench::try_parse_from(arguments)?.args, gateway_at).await?;
    println!("MEASURED\n{}", report.text());
    let unfinished = &report.unfinished;
    ensure!(report.is_clean(), "accepted and not final: {unfinished:?}");
    ensure!(
        report.finalised == report.accepted && report.finalised > 0,
        "{report:?}"
    );
    ensure!(
        report.accepted == report.offered_count,
        "{:?}",
        report.refusals
    );
    Ok(report)
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_through_the_gateway_become_final_and_its_cpu_is_reported() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let gateway = cluster.start_gateway().await?;
    let load = format!(
        "--rpc {} --rate 200 --batch 20 --duration 1s",
        gateway.url()
    );
    let report = bench(&cluster, &load).await?;
    let names: Vec<&str> = report.processes.iter().map(|p| &*p.name).collect();
    ensure!(names.contains(&"gateway"), "{names:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_workload_becomes_final() -> anyhow::Result<()> {
    let cluster = Cluster::start(4).await?;
    let seconds = rounds(2, 30);
    for load in [
        "--rate 10",
        "--rate 200 --batch 10",
        "--workload transfer-random --holders 1000000 --rate 100",
        "--workload erc20 --holders 300 --rate 100 --reads 0.5",
        "--workload erc20-hot --rate 100",
        "--workload swap --in-flight 20 --batch 4 --reads 0.5",
        "--workload create --in-flight 4",
    ] {
        let report = bench(&cluster, &format!("{load} --duration {seconds}s")).await?;
        let names: Vec<&str> = report.processes.iter().map(|p| &*p.name).collect();
        for name in ["node1", "node2", "node3", "node4", "registry", "bench"] {
            ensure!(names.contains(&name), "no {name} in {names:?}");
        }
        ensure!(
            report.signature_limit.nodes_sharing_cores == 4,
            "{report:?}"
        );
        let gas_each = report.mgas_per_s * 1e6 / report.finalised_per_s;
        let is_transfer = !load.contains("--workload") || load.contains("transfer");
        ensure!(
            (gas_each.round() == 21_000.0) == is_transfer,
            "{load}: {gas_each} gas each"
        );
        if load.contains("--reads") {
            let reads = report.reads.context("there were no reads")?;
            ensure!(
                reads.failures_by_reason.is_empty() && reads.latency_ms.len() == 4,
                "{reads:?}"
            );
        }
    }
    cluster.finish().await
}

/// Subscribes to new heads and then reads nothing for a minute; returns what the node has sent until it closed the
/// connection.
async fn read_nothing(node: &JsonRpcClient) -> anyhow::Result<String> {
    let address = node.url().trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).await?;
    let hello = "GET / HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                 sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    stream.write_all(hello.as_bytes()).await?;
    let mut first = [0; 12];
    stream.read_exact(&mut first).await?;
    ensure!(&first == b"HTTP/1.1 101", "{}", first.escape_ascii());
    let call = br#"{"jsonrpc":"2.0","id":1,"method":"eth_subscribe","params":["newHeads"]}"#;
    // A whole text message, masked with zeros (RFC 6455, section 5.2).
    let head = [0x81, 0x80 | u8::try_from(call.len())?, 0, 0, 0, 0];
    stream.write_all(&[&head[..], call].concat()).await?;
    wait::span(PINGS).await;
    let mut sent = Vec::new();
    let end = stream.read_to_end(&mut sent);
    tokio::time::timeout(START, end)
        .await
        .context("the connection stays open")??;
    Ok(String::from_utf8_lossy(&sent).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_subscriber_receives_everything_once_and_a_silent_one_is_disconnected()
-> anyhow::Result<()> {
    let cluster = Cluster::start(4).await?;
    let node = cluster.rpc("node1")?;
    let seconds = rounds(4, 60);
    let load = format!("--workload erc20 --rate 20 --subscribers 50 --duration {seconds}s");
    let (report, silent) = tokio::join!(bench(&cluster, &load), read_nothing(&node));
    let (report, silent) = (report?, silent?);
    let received = report.subscribers.context("there were no subscribers")?;
    // Each transfer has a log.
    let least = 50 * (report.finalised + report.blocks) as u64;
    ensure!(
        received.is_clean()
            && received.connections == 50
            && received.received_notification_count >= least,
        "{least} frames at least: {received:?}"
    );
    ensure!(received.notification_delay_ms.is_some(), "{received:?}");
    ensure!(silent.contains("eth_subscription"), "{silent}");
    let (_, reason) = silent.rsplit_once('}').context("no event")?;
    println!("MEASURED a client that reads nothing is cut: {reason:?}");
    ensure!(reason.ends_with("no answer to a ping"), "{reason:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_benchmark_search_for_the_maximum_rate_reports_its_completed_steps()
-> anyhow::Result<()> {
    let cluster = Cluster::start(4).await?;
    let plot = cluster.home().join("steps.svg");
    let mut search = Command::new(binaries::axolotl()?)
        .args(["bench", "--find-max", "--rate", "500", "--duration", "1s"])
        .args(["--json", "--registry", &cluster.registry_url(), "--plot"])
        .arg(&plot)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let pid = search.id().context("it has ended")?;
    let mut notes = BufReader::new(search.stderr.take().context("no standard error")?).lines();
    let measured = async {
        while let Some(note) = notes.next_line().await? {
            println!("{note}");
            if note.starts_with("step 1:") {
                processes::signal(pid, processes::Signal::INT)?;
            }
        }
        let mut text = String::new();
        let stdout = search.stdout.as_mut().context("no standard output")?;
        stdout.read_to_string(&mut text).await?;
        search.wait().await?;
        anyhow::Ok(text)
    };
    let text = tokio::time::timeout(COMMAND, measured).await??;
    let highest: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
    let steps = highest["steps"].as_array().context("no steps")?;
    ensure!(steps.len() == 1 && steps[0]["rate"] == 500.0, "{text}");
    let plot = std::fs::read_to_string(plot)?;
    ensure!(plot.contains("<polyline"), "{plot}");
    cluster.finish().await
}

/// Writes the blocks of a chain once more, from their transactions, times and signers.
fn write_again(real: &Chain, copy: &BlockWriter, keys: &[KeyPair]) -> anyhow::Result<()> {
    let keys: BTreeMap<PublicKey, &KeyPair> = keys.iter().map(|key| (key.public(), key)).collect();
    for height in 1..=COMPARED {
        let stored = real.block(Height(height))?.context("no such block")?;
        let block = &stored.block;
        let Some(FinalityProof::Certificate(certificate)) = &stored.proof else {
            anyhow::bail!("block {height} was not decided by votes");
        };
        let key_of = |(signer, _): &(PublicKey, _)| keys.get(signer).map(|key| (*key).clone());
        let signers: Option<Vec<KeyPair>> = certificate.signatures.iter().map(key_of).collect();
        let attributes = BlockAttributes {
            timestamp_secs: block.header.timestamp,
            builder_key: block.builder(),
            requests: block.requests.clone(),
        };
        copy.append(
            attributes,
            block.transactions.clone(),
            certificate.round,
            &signers.context("a signer that is no node of the cluster")?,
        )?;
    }
    copy.publish()
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_from_the_offline_block_writer_match_those_of_a_four_node_cluster()
-> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let client = cluster.rpc("node1")?;
    while client.block_number().await? < COMPARED {
        bench(&cluster, "--workload swap --in-flight 3 --duration 2s").await?;
    }
    cluster.stop().await?;

    let directory = |label: &str| DataDir::open(&cluster.node_data(label));
    let mut keys = Vec::new();
    for label in ["node2", "node3", "node4"] {
        keys.push(directory(label)?.key().clone());
    }
    let first = directory("node1")?;
    keys.push(first.key().clone());
    let genesis = first.genesis()?.context("node1 has no genesis")?;
    let real = BlockWriter::open(first.path(), genesis.clone())?;
    let copy = BlockWriter::open(&cluster.home().join("copy"), genesis)?;
    write_again(real.chain(), &copy, &keys)?;

    let (count, bytes) = (usize::try_from(COMPARED)?, usize::MAX);
    let blocks = real.chain().raw_blocks(Height(1), count, bytes)?;
    ensure!(blocks.len() == count, "{} blocks", blocks.len());
    let written = copy.chain().raw_blocks(Height(1), count, bytes)?;
    for (height, (real_block, block)) in (1..).map(Height).zip(blocks.iter().zip(&written)) {
        ensure!(real_block == block, "block {height} differs");
        let receipts = real.chain().raw_receipts(height)?;
        ensure!(
            receipts.is_some() && receipts == copy.chain().raw_receipts(height)?,
            "the receipts of block {height} differ"
        );
    }
    cluster.finish().await
}

/// Searches the logs of the whole chain: of one contract with one topic, the same in vain, of one contract, and all.
async fn search_logs(node: &JsonRpcClient) -> anyhow::Result<()> {
    let contract = |more: Value| json!({ "fromBlock": "0x0", "address": CONTRACT, "topics": more });
    // Every second block has a log, and the slots take turns.
    let all = FILLED_BLOCKS as usize / 2;
    for (filter, count, most) in [
        (contract(json!([B256::ZERO])), all / 2_000, 200),
        (contract(json!([B256::repeat_byte(0xee)])), 0, 50),
        (contract(json!([])), all / 10, 2_000),
        (json!({ "fromBlock": "0x0" }), all, 5_000),
    ] {
        let (mut best, most) = (Duration::MAX, Duration::from_millis(most));
        for _ in 0..3 {
            let asked = Instant::now();
            let found = node.call("eth_getLogs", json!([filter])).await?;
            best = best.min(asked.elapsed());
            let found = found.as_array().map_or(0, Vec::len);
            ensure!(found == count, "{found} logs, not {count}: {filter}");
        }
        println!("MEASURED {count} logs of {FILLED_BLOCKS} blocks after {best:.1?}");
        ensure!(best <= most, "{best:?}: {filter}");
    }
    Ok(())
}

/// Half of the time in which transfers become final, with and without 50 traces at once that only their limit ends.
async fn trace_beside_transfers(nodes: &[JsonRpcClient]) -> anyhow::Result<()> {
    let (traced, others) = nodes.split_last().context("no nodes")?;
    let transfers = Honest::start(others, START).await?;
    wait::span(TRACED).await;
    let alone = transfers.stop().await?.percentile(50);

    // All wait for the same places, so that the last ones are answered late.
    let traced = JsonRpcClient::new(traced.url(), START)?;
    let to = "0x00000000000000000000000000000000000000c1";
    // JUMPDEST, PUSH0, JUMP
    let code = json!({ to: { "code": "0x5b5f56" } });
    let options = json!({ "tracer": "callTracer", "timeout": "20ms", "stateOverrides": code });
    let params = json!([{ "to": to }, "latest", options]);
    let transfers = Honest::start(others, START).await?;
    let (started, mut ended) = (Instant::now(), 0);
    while started.elapsed() < TRACED {
        let calls = (0..50).map(|_| traced.call("debug_traceCall", params.clone()));
        for answer in join_all(calls).await {
            let text = answer.err().map(|error| error.to_string());
            let text = text.context("a trace without an end has ended")?;
            ensure!(text.starts_with("execution timeout"), "{text}");
            ended += 1;
        }
    }
    let beside = transfers.stop().await?.percentile(50);
    println!("MEASURED transfers: {alone:.1?}; beside {ended} traces: {beside:.1?}");
    ensure!(beside <= BESIDE_TRACES, "{beside:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_continue_a_filled_chain() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let blocks = FILLED_BLOCKS;
    let arguments = format!("--blocks {blocks} --accounts 100 --slots 2000");
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let chain = FilledChain::start(&mut cluster, &arguments, &[], &[]).await?;
    let clients = chain.clients();
    let mut old = Vec::new();
    for client in &clients {
        let block = wait::until("the filled blocks", START, async || {
            let block = client.block(blocks / 2).await?;
            block.context("no such block")
        });
        old.push(block.await?);
    }
    ensure!(old.iter().all(|block| *block == old[0]), "{old:?}");
    ensure!(old[0].transaction_hashes.len() == 1, "{:?}", old[0]);
    let receipt = clients[1].receipt(old[0].transaction_hashes[0]).await?;
    ensure!(
        receipt.is_some_and(|receipt| receipt.is_success),
        "no receipt"
    );
    let next = load::transact(&clients[0], 0, START).await?;
    ensure!(next.block_number > blocks, "{next:?}");
    search_logs(&clients[2]).await?;
    trace_beside_transfers(&clients).await?;
    cluster.finish().await
}
