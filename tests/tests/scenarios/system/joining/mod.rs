//! Nodes that join a long chain copy the state of a peer, vote or serve reads at once, and fetch the older blocks
//! afterwards. So do those that replace its validators.

mod faults;
mod replacements;

use std::{
    fs,
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use anyhow::{Context, bail, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{Height, registry_api::NodeSelfStatus};
use axolotl_tests::{
    Cluster, FilledChain, HandNode, Load, Options, checks,
    cluster::START,
    filled::{CONTRACT, client_of},
    limit,
    processes::{self, Signal},
    rounds, soak, wait,
};
use serde_json::{Value, json};

/// Timeout for a node to join: to copy the state, and to execute the blocks since.
const JOIN: Duration = Duration::from_secs(10);
/// Storage slots of the chain. Each block writes to one of them, in turn, and its contract logs that.
const SLOTS: u64 = 2_000;
/// Timeout for a node to give up a peer that gives no answer.
const GIVEN_UP: Duration = Duration::from_mins(1);
/// Short, since tests act while a copy lasts.
const POLL: Duration = Duration::from_millis(2);

/// Timeout for the older blocks, which four nodes fetch at the same time beside the load: each some hundred in a second.
fn filling(blocks: u64) -> Duration {
    Duration::from_secs(40 + blocks / 100)
}

/// Status of a node, by itself.
async fn status(cluster: &Cluster, node: &HandNode) -> anyhow::Result<NodeSelfStatus> {
    let url = format!("http://127.0.0.1:{}/status", node.http);
    cluster.own_status_at(&url).await
}

/// Waits until a node stands at a height.
async fn joined(
    cluster: &Cluster,
    node: &HandNode,
    height: u64,
    deadline: Duration,
) -> anyhow::Result<()> {
    wait::until("the node to join", deadline, async || {
        let status = status(cluster, node).await?;
        ensure!(status.height >= Height(height), "{status:?}");
        Ok(())
    })
    .await
}

/// What a node answers about the old blocks: the first with its receipts, one of the middle, and all logs about one slot.
async fn history(node: &JsonRpcClient, blocks: u64) -> anyhow::Result<Vec<Value>> {
    let mut answers = Vec::new();
    for height in [1, blocks / 2] {
        let height = format!("{height:#x}");
        answers.push(
            node.call("eth_getBlockByNumber", json!([height, true]))
                .await?,
        );
        answers.push(node.call("eth_getBlockReceipts", json!([height])).await?);
    }
    let old = node.block(blocks / 3).await?.context("no such block")?;
    let hash = *old.transaction_hashes.first().context("an empty block")?;
    let receipt = node.by_hash("eth_getTransactionReceipt", hash).await?;
    answers.push(receipt.context("no receipt")?);
    // The first slot of the contract.
    let filter = json!({
        "address": CONTRACT,
        "topics": [B256::ZERO],
        "fromBlock": "0x1",
        "toBlock": format!("{blocks:#x}"),
    });
    let logs = node.call("eth_getLogs", json!([filter])).await?;
    let count = logs.as_array().map_or(0, Vec::len) as u64;
    ensure!(count == blocks.div_ceil(SLOTS), "{count} logs");
    answers.push(logs);
    Ok(answers)
}

/// Starts a node, and stops it (SIGSTOP) as soon as it writes the state of a peer. Returns its process.
async fn stops_while_it_copies(cluster: &mut Cluster, node: &HandNode) -> anyhow::Result<u32> {
    let pid = cluster.start_hand(node)?;
    let copy = node.data.join("copy.redb");
    wait::until_polling("the copy to begin", START, POLL, async || {
        ensure!(copy.exists(), "no {}", copy.display());
        Ok(())
    })
    .await?;
    processes::signal(pid, Signal::STOP)?;
    ensure!(copy.exists(), "the copy ended before the node was stopped");
    Ok(pid)
}

/// Lets an observer go on that was stopped, and ends it once it has reached a height.
async fn arrives(
    cluster: &Cluster,
    (node, pid): (HandNode, u32),
    height: u64,
) -> anyhow::Result<()> {
    processes::signal(pid, Signal::CONT)?;
    joined(cluster, &node, height, START).await?;
    processes::kill(pid).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_while_its_peer_checkpoints_and_prunes() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    // Blocks are dropped once a minute, in whole segments. Only the long run fills segments of the real size.
    let segment = rounds(128 << 10, 256 << 20);
    let blocks = rounds(2_000, 220_000);
    let arguments = format!(
        "--blocks {blocks} --accounts 40000 --slots {SLOTS} --transactions 2 --segment-bytes {segment}"
    );
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let labels = &["first", "second", "third", "fourth", "fifth"][..rounds(1, 5)];
    let env = [("HISTORY_BLOCKS".to_owned(), "1000".to_owned())];
    let chain = FilledChain::start(&mut cluster, &arguments, labels, &env).await?;
    let load = Load::start(&chain.clients(), 2).await?;
    let mut stopped = Vec::new();
    for label in labels {
        let node = chain.observer(&cluster, label)?;
        let pid = stops_while_it_copies(&mut cluster, &node).await?;
        stopped.push((node, pid));
    }
    // Checkpoints, and the oldest block, of each validator.
    let progress = async || {
        let mut all = Vec::new();
        for one in &chain.validators {
            let url = format!("http://127.0.0.1:{}", one.node.http);
            let checkpoints = cluster.metric_at(&url, "axolotl_chain_checkpoint_seconds_count");
            let oldest = status(&cluster, &one.node).await?.oldest_block;
            all.push((checkpoints.await?, oldest));
        }
        anyhow::Ok(all)
    };
    let before = progress().await?;
    wait::until("the validators to move on", 3 * GIVEN_UP, async || {
        let now = progress().await?;
        let mut both = before.iter().zip(&now);
        let have_moved = both.all(|(was, is)| is.0 > was.0 && is.1 > was.1);
        ensure!(have_moved, "{before:?}, now {now:?}");
        Ok(())
    })
    .await?;
    let head = chain.clients()[0].block_number().await?;
    for observer in stopped {
        arrives(&cluster, observer, head).await?;
    }
    checks::all_present(&chain.clients(), &load.stop().await?).await?;
    cluster.finish().await
}
