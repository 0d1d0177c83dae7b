//! Nodes that join a long chain copy the state of a peer, vote or serve reads at once, and fetch the older blocks
//! afterwards. So do those that replace its validators.

mod replacements;
#[path = "../../../axolotl/tests/program/tmpfs.rs"]
mod tmpfs;

use std::{
    fs::{self, File},
    io::{ErrorKind, Write},
    path::PathBuf,
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use anyhow::{Context, bail, ensure};
use axolotl_common::{Height, registry_api::NodeSelfStatus};
use axolotl_tests::{
    Cluster, Dice, FilledChain, HandNode, Load, Options, checks,
    cluster::START,
    filled::{CONTRACT, client_of},
    limit,
    middleman::{Deceit, Middleman},
    processes::{self, Signal},
    rounds, soak, wait,
};
use axolotl_tools::json_rpc::JsonRpc;
use serde_json::{Value, json};
use tmpfs::Tmpfs;

/// Timeout for a node to join: to copy the state, and to execute the blocks since.
const JOIN: Duration = Duration::from_secs(20);
/// Storage slots of the chain. Each block writes to one of them, in turn, and its contract logs that.
const SLOTS: u64 = 2_000;
/// What is left on a full disk, bytes: enough to start, and less than the copied state takes.
const ROOM: u64 = 512 << 10;
/// Timeout for a node to give up a peer that gives no answer.
const GIVEN_UP: Duration = Duration::from_secs(60);
/// What a node logs when a peer does not give its state, with the key of the peer.
const COPY_FAILS: &str = "the state of a peer could not be copied";
/// What it logs when a peer has given it, with the key of the peer.
const COPIED: &str = "the state of the peer is copied";
/// What a node logs when it begins to copy, with the key of the peer.
const COPY_BEGINS: &str = "it copies the state of a peer";

/// Where a node that joins runs.
#[derive(Clone, Copy, Debug)]
enum Host {
    Process,
    Container,
}

impl Host {
    /// Starts a node, and returns its process.
    async fn start(self, cluster: &mut Cluster, node: &HandNode) -> anyhow::Result<u32> {
        match self {
            Self::Process => cluster.start_hand(node),
            Self::Container => cluster.start_in_container(node).await,
        }
    }
}

/// Timeout for the older blocks, which four nodes fetch at the same time beside the load: each some hundred in a second.
fn filling(blocks: u64) -> Duration {
    Duration::from_secs(40 + blocks / 100)
}

/// Status of a node, by itself.
async fn status(cluster: &Cluster, node: &HandNode) -> anyhow::Result<NodeSelfStatus> {
    let url = format!("http://127.0.0.1:{}/status", node.http);
    cluster.own_status_at(&url).await
}

/// Waits until a node stands at a height, and returns its oldest block then.
async fn joined(cluster: &Cluster, node: &HandNode, height: u64) -> anyhow::Result<Height> {
    joined_within(limit(JOIN), cluster, node, height).await
}

async fn joined_within(
    deadline: Duration,
    cluster: &Cluster,
    node: &HandNode,
    height: u64,
) -> anyhow::Result<Height> {
    wait::until("the node to join", deadline, async || {
        let status = status(cluster, node).await?;
        ensure!(status.height >= Height(height), "{status:?}");
        Ok(status.oldest_block)
    })
    .await
}

/// The validator whose state a node copies, by its number.
async fn source(cluster: &Cluster, label: &str, chain: &FilledChain) -> anyhow::Result<usize> {
    let path = cluster.home().join(format!("{label}.log"));
    let poll = Duration::from_millis(2);
    wait::until_polling("the copy to begin", START, poll, async || {
        let log = fs::read_to_string(&path)?;
        let line = log.lines().rev().find(|line| line.contains(COPY_BEGINS));
        let line = line.context("no copy yet")?;
        let mut validators = chain.validators.iter();
        let found = validators.position(|one| line.contains(&one.key.to_string()));
        found.with_context(|| line.to_owned())
    })
    .await
}

/// What a node answers about the old blocks: the first with its receipts, one of the middle, and all logs about one slot.
async fn history(node: &JsonRpc, blocks: u64) -> anyhow::Result<Vec<Value>> {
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
    let hash = *old.transactions.first().context("an empty block")?;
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

/// Starts a node on a full disk: it says so, and joins by the state of a peer once there is room.
async fn joins_once_there_is_room(
    host: Host,
    cluster: &mut Cluster,
    chain: &FilledChain,
    label: &str,
    blocks: u64,
) -> anyhow::Result<()> {
    let node = chain.observer(cluster, label)?;
    // Without peers it only writes the accounts of the genesis.
    let mut alone = node.clone();
    alone.env.retain(|(name, _)| name != "BOOTSTRAP_PEERS");
    let pid = host.start(cluster, &alone).await?;
    joined(cluster, &alone, 0).await?;
    processes::kill(pid).await?;

    let ballast = node.data.join("ballast");
    let mut file = File::create(&ballast)?;
    let chunk = vec![1; 64 << 10];
    let full = loop {
        if let Err(error) = file.write_all(&chunk) {
            break error;
        }
    };
    ensure!(full.kind() == ErrorKind::StorageFull, "{full}");
    file.set_len(file.metadata()?.len().saturating_sub(ROOM))?;
    drop(file);

    let pid = host.start(cluster, &node).await?;
    let log = cluster.home().join(format!("{label}.log"));
    wait::until("the node to say that its disk is full", START, async || {
        let log = fs::read_to_string(&log)?;
        ensure!(log.contains("the disk is full"), "{log}");
        Ok(())
    })
    .await?;
    if processes::is_alive(pid) {
        processes::kill(pid).await?;
    }
    fs::remove_file(&ballast)?;
    let pid = host.start(cluster, &node).await?;
    let oldest = joined(cluster, &node, blocks).await?;
    ensure!(oldest > Height(blocks / 2), "it executed the old blocks");
    processes::kill(pid).await
}

/// Starts a node that knows a peer with a changed state and one that falls silent: it takes the state of neither. Then it knows a
/// third one, which is killed while it gives its state: it joins once that is back.
async fn joins_despite_liars(
    host: Host,
    cluster: &mut Cluster,
    chain: &mut FilledChain,
    (label, liar, staller): (&str, &str, &str),
    blocks: u64,
) -> anyhow::Result<()> {
    let mut node = chain.observer(cluster, label)?;
    let lies = [(liar, Deceit::Lies), (staller, Deceit::Stalls)];
    let (mut liars, mut peers) = (Vec::new(), Vec::new());
    for (name, deceit) in lies {
        let pair = (name, label);
        let liar = chain.middleman(cluster, pair, Height(blocks), deceit);
        let liar = liar.await?;
        peers.push(liar.address.clone());
        liars.push(liar);
    }
    let known = node.env.iter_mut();
    let mut known = known.filter(|(name, _)| name == "BOOTSTRAP_PEERS");
    let (_, addresses) = known.next().context("it knows no peers")?;
    let honest = std::mem::replace(addresses, peers.join(","));
    let pid = host.start(cluster, &node).await?;
    let log = cluster.home().join(format!("{label}.log"));
    // It may hear of honest peers from them, and join by one of those.
    wait::until(
        "the state of an honest peer, or of none",
        GIVEN_UP,
        async || {
            let log = fs::read_to_string(&log)?;
            let is_noted = |what: &str, liar: &Middleman| {
                let key = liar.key.to_string();
                let mut lines = log.lines().filter(|line| line.contains(what));
                lines.any(|line| line.contains(&key))
            };
            let mut all = liars.iter();
            ensure!(
                !all.clone().any(|liar| is_noted(COPIED, liar)),
                "it took a false state: {log}"
            );
            let is_done = log.contains(COPIED) || all.all(|liar| is_noted(COPY_FAILS, liar));
            ensure!(is_done, "{log}");
            Ok(())
        },
    )
    .await?;
    processes::kill(pid).await?;
    if fs::read_to_string(&log)?.contains(COPIED) {
        println!("{label} joined by a peer that it heard of");
        return Ok(());
    }

    let third = honest.rsplit(',').next().context("no validator")?;
    let known = format!("{},{third}", peers.join(","));
    node.env.push(("BOOTSTRAP_PEERS".to_owned(), known));
    let pid = host.start(cluster, &node).await?;
    let third = source(cluster, label, chain).await?;
    chain.kill(third).await?;
    chain.start_again(cluster, third)?;
    // The silent one may be asked once more.
    joined_within(2 * GIVEN_UP, cluster, &node, blocks).await?;
    processes::kill(pid).await
}

/// Starts a node. Returns its process, and whether it begins to copy a state: otherwise it has one.
async fn starts_copying(
    host: Host,
    cluster: &mut Cluster,
    node: &HandNode,
    blocks: u64,
) -> anyhow::Result<(u32, bool)> {
    let log = node.data.with_extension("log");
    let copies = || fs::read_to_string(&log).map_or(0, |log| log.matches(COPY_BEGINS).count());
    let before = copies();
    let pid = host.start(cluster, node).await?;
    let poll = Duration::from_millis(2);
    wait::until_polling("a copy, or a state", START, poll, async || {
        if copies() == before {
            let height = status(cluster, node).await?.height;
            ensure!(height >= Height(blocks), "it is at {height}");
        }
        Ok((pid, copies() > before))
    })
    .await
}

/// Kills a node (-9) at a random moment of its copy, many times in a row; each start goes on with what the one before has
/// copied, or begins again. A node that gets its state before the series is over loses it, and the next series has earlier moments.
async fn joins_although_killed(
    host: Host,
    cluster: &mut Cluster,
    node: &HandNode,
    dice: &mut Dice,
    mut latest: Duration,
    blocks: u64,
) -> anyhow::Result<()> {
    let files = || -> std::io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(&node.data)?;
        entries.map(|entry| Ok(entry?.path())).collect()
    };
    let (identity, mut moments) = (files()?, Vec::new());
    loop {
        let (pid, is_copying) = starts_copying(host, cluster, node, blocks).await?;
        if !is_copying {
            println!("it has the state, killed after {moments:.2?}");
            processes::kill(pid).await?;
            for path in files()?.iter().filter(|path| !identity.contains(path)) {
                fs::remove_file(path).or_else(|_| fs::remove_dir_all(path))?;
            }
            (latest, moments) = (latest * 2 / 3, Vec::new());
            ensure!(latest >= Duration::from_millis(1), "no kill meets a copy");
        } else if moments.len() < rounds(5, 20) {
            let moment = dice.moment(latest);
            moments.push(moment);
            wait::span(moment).await;
            processes::kill(pid).await?;
        } else {
            println!("MEASURED {host:?} killed during its copy: after {moments:.2?}");
            return joined(cluster, node, blocks).await.map(drop);
        }
    }
}

/// Kills the peer whose state a node copies.
async fn joins_without_its_peer(
    host: Host,
    cluster: &mut Cluster,
    chain: &mut FilledChain,
    label: &str,
    blocks: u64,
) -> anyhow::Result<HandNode> {
    let node = chain.observer(cluster, label)?;
    host.start(cluster, &node).await?;
    let peer = source(cluster, label, chain).await?;
    chain.kill(peer).await?;
    let oldest = joined(cluster, &node, blocks).await?;
    println!(
        "the peer was validator {}; the blocks from {oldest} on",
        peer + 1
    );
    ensure!(oldest > Height(blocks / 2), "it executed the old blocks");
    chain.start_again(cluster, peer)?;
    Ok(node)
}

/// Ends the observers of a cluster.
async fn end_observers(cluster: &Cluster) -> anyhow::Result<()> {
    for process in cluster.node_processes().into_values() {
        if process.variable("ROLE") == Some("observer") {
            processes::kill(process.pid).await?;
        }
    }
    Ok(())
}

/// Observers of each round.
const OBSERVERS: [&str; 6] = ["killed", "bereft", "crowded", "deceived", "liar", "staller"];

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_by_the_state_of_a_peer_whatever_is_killed() -> anyhow::Result<()> {
    joins_whatever_is_killed(Host::Process).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_joins_by_the_state_of_a_peer_whatever_is_killed() -> anyhow::Result<()> {
    joins_whatever_is_killed(Host::Container).await
}

async fn joins_whatever_is_killed(host: Host) -> anyhow::Result<()> {
    let mut dice = Dice::new(&format!("{host:?} joins whatever is killed"));
    let mut cluster = Cluster::prepare(Options::default()).await?;
    let blocks = rounds(5_000, 20_000) as u64;
    // A copy is saved every 50,000 accounts: only in the long run can a start go on with one.
    let accounts = rounds(20_000, 120_000);
    let arguments =
        format!("--blocks {blocks} --accounts {accounts} --slots {SLOTS} --transactions 2");
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let (mut labels, mut disks) = (vec!["undisturbed".to_owned()], Vec::new());
    for round in 1..=rounds(1, 5) {
        labels.extend(OBSERVERS.map(|name| format!("{name}{round}")));
        let crowded = cluster.home().join(format!("crowded{round}"));
        disks.push(Tmpfs::mount(crowded, "128m")?);
    }
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let mut chain = FilledChain::start(&mut cluster, &arguments, &labels, &[]).await?;
    let validators = chain.clients();
    let load = Load::start(&validators, 2).await?;
    load.wait_for_more(1, START).await?;

    let undisturbed = chain.observer(&cluster, "undisturbed")?;
    starts_copying(host, &mut cluster, &undisturbed, blocks).await?;
    let started = Instant::now();
    let oldest = joined(&cluster, &undisturbed, blocks).await?;
    let took = started.elapsed();
    println!(
        "MEASURED joined a chain of {blocks} blocks {took:.2?} after its copy began, with the blocks from {oldest} on"
    );
    ensure!(oldest > Height(blocks / 2), "it executed the old blocks");

    let mut nodes = vec![undisturbed];
    for round in labels[1..].chunks(OBSERVERS.len()) {
        let &[killed, bereft, crowded, deceived, liar, staller] = round else {
            bail!("not the observers of a round: {round:?}");
        };
        if nodes.len() > 1 {
            end_observers(&cluster).await?;
            nodes.clear();
        }
        let killed = chain.observer(&cluster, killed)?;
        joins_although_killed(host, &mut cluster, &killed, &mut dice, took, blocks).await?;
        nodes.push(killed);
        nodes.push(joins_without_its_peer(host, &mut cluster, &mut chain, bereft, blocks).await?);
        joins_once_there_is_room(host, &mut cluster, &chain, crowded, blocks).await?;
        // Mostly a wait for the silent peer, which is the same in a container.
        if soak() || matches!(host, Host::Process) {
            let deceived = (deceived, liar, staller);
            joins_despite_liars(host, &mut cluster, &mut chain, deceived, blocks).await?;
        }
    }
    drop(disks);

    let acknowledged = load.stop().await?;
    let mut all = validators.clone();
    for node in &nodes {
        all.push(client_of(node)?);
    }
    checks::all_present(&all, &acknowledged).await?;
    checks::same_chain(&all).await?;

    let expected = history(&validators[0], blocks).await?;
    for node in &nodes {
        wait::until("the older blocks", filling(blocks), async || {
            let oldest = status(&cluster, node).await?.oldest_block;
            ensure!(oldest == Height(1), "the blocks from {oldest} on");
            Ok(())
        })
        .await?;
        let found = history(&client_of(node)?, blocks).await?;
        ensure!(found == expected, "{found:?} is not {expected:?}");
    }
    cluster.finish().await
}

/// Starts a node, and stops it (SIGSTOP) as soon as it writes the state of a peer. Returns its process.
async fn stops_while_it_copies(cluster: &mut Cluster, node: &HandNode) -> anyhow::Result<u32> {
    let pid = cluster.start_hand(node)?;
    let (copy, state) = (node.data.join("copy.redb"), async || {
        status(cluster, node).await
    });
    let poll = Duration::from_millis(2);
    wait::until_polling("the copy to begin", START, poll, async || {
        // On a busy machine the test may miss the whole copy.
        let is_over = async || !soak() && state().await.is_ok_and(|now| now.height > Height(0));
        ensure!(copy.exists() || is_over().await, "no {}", copy.display());
        Ok(())
    })
    .await?;
    processes::signal(pid, Signal::STOP)?;
    Ok(pid)
}

/// Lets an observer go on that was stopped, and ends it once it has reached a height.
async fn arrives(
    cluster: &Cluster,
    (node, pid): (HandNode, u32),
    height: u64,
) -> anyhow::Result<()> {
    processes::signal(pid, Signal::CONT)?;
    joined_within(START, cluster, &node, height).await?;
    processes::kill(pid).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_while_its_peer_checkpoints_and_prunes() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options::default()).await?;
    // Blocks are dropped in segments of 256 MiB, once a minute: only the long run has that many, and waits for it.
    let blocks = rounds(2_000, 220_000);
    let arguments = format!("--blocks {blocks} --accounts 40000 --slots {SLOTS} --transactions 2");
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
        let have_moved = both.all(|(was, is)| is.0 > was.0 && (is.1 > was.1 || !soak()));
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
