//! What goes wrong while a node copies a state: it is killed, its peer is, its disk is full, its peers lie.

use std::{
    fs::File,
    io::{ErrorKind, Write},
    path::PathBuf,
};

use axolotl_common::PublicKey;
use axolotl_storage::DataDir;
use axolotl_test_host::tmpfs::Tmpfs;
use axolotl_tests::{
    Dice,
    filled::{COPIED, COPY_BEGINS, COPY_FAILS},
    middleman::Deceit,
};

use super::*;

/// What is left on a full disk, bytes: enough to start, and less than the copied state takes.
const ROOM: u64 = 512 << 10;
/// Why a node gives up a peer that changes the state.
const WRONG_PART: &str = "invalid state chunk";
/// The nodes of each round that the validators admit.
const ADMITTED: [&str; 6] = ["killed", "bereft", "crowded", "liar", "staller", "honest"];

/// Where a node that joins runs.
#[derive(Clone, Copy, Debug)]
enum Host {
    Process,
    Container,
}

/// An observer that joins a filled chain.
#[derive(Clone)]
struct Joiner {
    node: HandNode,
    host: Host,
    /// Blocks that the chain was filled with.
    blocks: u64,
}

impl Joiner {
    /// Starts it, and returns its process.
    async fn start(&self, cluster: &mut Cluster) -> anyhow::Result<u32> {
        match self.host {
            Host::Process => cluster.start_hand(&self.node),
            Host::Container => cluster.start_in_container(&self.node).await,
        }
    }

    /// Starts it. Returns its process, and the line that it logs when it begins to copy a state; none if it has one.
    async fn start_copying(&self, cluster: &mut Cluster) -> anyhow::Result<(u32, Option<String>)> {
        let before = self.logged(COPY_BEGINS).len();
        let pid = self.start(cluster).await?;
        wait::until_polling("a copy, or a state", START, POLL, async || {
            let begun = || self.logged(COPY_BEGINS).into_iter().nth(before);
            if let Some(line) = begun() {
                return Ok((pid, Some(line)));
            }
            let height = status(cluster, &self.node).await?.height;
            ensure!(height >= Height(self.blocks), "it is at {height}");
            // A whole copy may lie between the two looks.
            Ok((pid, begun()))
        })
        .await
    }

    /// Its log, of all its starts.
    fn log(&self) -> String {
        fs::read_to_string(self.node.data.with_extension("log")).unwrap_or_default()
    }

    /// The lines of its log with this message.
    fn logged(&self, message: &str) -> Vec<String> {
        let log = self.log();
        let lines = log.lines().filter(|line| line.contains(message));
        lines.map(str::to_owned).collect()
    }

    /// Waits for a line with this message about a peer, and returns it.
    async fn logs(&self, message: &str, peer: PublicKey) -> anyhow::Result<String> {
        let (what, key) = (format!("`{message}` about {peer}"), peer.to_string());
        wait::until_polling(&what, GIVEN_UP, POLL, async || {
            let log = self.log();
            let mut lines = log.lines();
            let line = lines.find(|line| line.contains(message) && line.contains(&key));
            line.map(str::to_owned).context(log)
        })
        .await
    }

    /// Waits until it has joined, and checks that it has copied a state for that.
    async fn joined(&self, cluster: &Cluster) -> anyhow::Result<()> {
        joined(cluster, &self.node, self.blocks, limit(JOIN)).await?;
        wait::until("the end of a copy", START, async || {
            ensure!(!self.logged(COPIED).is_empty(), "{}", self.log());
            Ok(())
        })
        .await
    }

    /// Its key. It must not be running.
    fn key(&self) -> anyhow::Result<PublicKey> {
        Ok(DataDir::open(&self.node.data)?.key().public())
    }

    /// Sets a variable of its next start.
    fn set(&mut self, name: &str, value: String) {
        self.node.env.retain(|(known, _)| known != name);
        self.node.env.push((name.to_owned(), value));
    }
}

/// Kills a node (-9) at a random moment of its copy, many times in a row; each start goes on with what the one before has
/// copied, or begins again. A node that gets its state before the series is over loses it, and the next series has earlier moments.
async fn joins_although_killed(
    cluster: &mut Cluster,
    joiner: &Joiner,
    dice: &mut Dice,
    mut latest: Duration,
) -> anyhow::Result<()> {
    let files = || -> std::io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(&joiner.node.data)?;
        entries.map(|entry| Ok(entry?.path())).collect()
    };
    let (identity, mut moments) = (files()?, Vec::new());
    loop {
        let (pid, copy) = joiner.start_copying(cluster).await?;
        if copy.is_none() {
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
            let host = joiner.host;
            println!("MEASURED {host:?} killed during its copy: after {moments:.2?}");
            return joiner.joined(cluster).await;
        }
    }
}

/// Kills the validator whose state a node copies.
async fn joins_without_its_peer(
    cluster: &mut Cluster,
    chain: &mut FilledChain,
    joiner: &Joiner,
) -> anyhow::Result<()> {
    let (_, copy) = joiner.start_copying(cluster).await?;
    let line = copy.context("it copies no state")?;
    let mut validators = chain.validators.iter();
    let peer = validators.position(|one| line.contains(&one.key.to_string()));
    let peer = peer.context(line)?;
    chain.kill(peer).await?;
    joiner.joined(cluster).await?;
    chain.start_again(cluster, peer)
}

/// Starts a node on a full disk: it says so, and joins by the state of a peer once there is room.
async fn joins_once_there_is_room(cluster: &mut Cluster, joiner: &Joiner) -> anyhow::Result<()> {
    // Without peers it only writes the accounts of the genesis.
    let mut alone = joiner.clone();
    alone.node.env.retain(|(name, _)| name != "BOOTSTRAP_PEERS");
    let pid = alone.start(cluster).await?;
    joined(cluster, &alone.node, 0, START).await?;
    processes::kill(pid).await?;

    let ballast = joiner.node.data.join("ballast");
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

    let pid = joiner.start(cluster).await?;
    wait::until("the node to say that its disk is full", START, async || {
        let log = joiner.log();
        ensure!(log.contains("the disk is full"), "{log}");
        Ok(())
    })
    .await?;
    // The node may exit by itself at any moment, and in a container it is reaped at once.
    let _ = processes::signal(pid, Signal::KILL);
    processes::wait_gone(pid).await?;
    fs::remove_file(&ballast)?;
    let pid = joiner.start(cluster).await?;
    joiner.joined(cluster).await?;
    processes::kill(pid).await
}

/// Starts a node with three peers; the validators do not admit it. One peer changes the state, one falls silent, and the third is
/// killed while it serves. The node logs why it gives up each, and joins once the third is back.
async fn joins_despite_liars(
    cluster: &mut Cluster,
    chain: &FilledChain,
    (label, mut joiner): (&str, Joiner),
    [liar, staller]: [&str; 2],
    mut honest: Joiner,
) -> anyhow::Result<()> {
    // Who claims the greatest height is asked first.
    let height = Height(chain.clients()[0].block_number().await? + 10_000);
    let liar = chain.middleman(cluster, (liar, label), height, Deceit::Lies);
    let liar = liar.await?;
    let staller = chain.middleman(cluster, (staller, label), height, Deceit::Stalls);
    let staller = staller.await?;
    let (key, port) = (honest.key()?, honest.node.p2p);
    honest.set("ALLOW_PEERS", joiner.key()?.peer_id());
    let address = format!("/ip4/127.0.0.1/tcp/{port}/p2p/{}", key.peer_id());
    let peers = format!("{},{},{address}", liar.address, staller.address);
    joiner.set("BOOTSTRAP_PEERS", peers);

    // The third answers only once the node waits for the silent one: otherwise it might be the only one that is asked.
    let (peer, _) = honest.start_copying(cluster).await?;
    honest.joined(cluster).await?;
    processes::signal(peer, Signal::STOP)?;
    let pid = joiner.start(cluster).await?;
    joiner.logs(COPY_BEGINS, staller.key).await?;
    processes::signal(peer, Signal::CONT)?;
    joiner.logs(COPY_BEGINS, key).await?;
    processes::kill(peer).await?;
    println!("{}", joiner.logs(WRONG_PART, liar.key).await?);
    println!("{}", joiner.logs(COPY_FAILS, staller.key).await?);
    // On a busy machine the copy of the short run's small state may be over before the kill.
    if soak() {
        println!("{}", joiner.logs(COPY_FAILS, key).await?);
    }

    // No peer has given a state, so it may take blocks now.
    let peer = honest.start(cluster).await?;
    let head = chain.clients()[0].block_number().await?;
    joined(cluster, &joiner.node, head, 2 * GIVEN_UP).await?;
    let copied = joiner.logged(COPIED);
    let is_honest = |line: &String| line.contains(&key.to_string());
    ensure!(copied.iter().all(is_honest), "{copied:?}");
    processes::kill(pid).await?;
    processes::kill(peer).await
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

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_by_state_sync_even_if_it_or_its_peer_is_killed() -> anyhow::Result<()> {
    joins_whatever_is_killed(Host::Process).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_joins_by_state_sync_even_if_it_or_its_peer_is_killed() -> anyhow::Result<()> {
    joins_whatever_is_killed(Host::Container).await
}

async fn joins_whatever_is_killed(host: Host) -> anyhow::Result<()> {
    let mut dice = Dice::new(&format!("{host:?} joins whatever is killed"));
    let mut cluster = Cluster::prepare(Options::default())?;
    let blocks = rounds(5_000, 20_000) as u64;
    // A copy is saved about every 40,000 accounts: only in the long run can a start go on with one.
    let accounts = rounds(20_000, 120_000);
    let arguments =
        format!("--blocks {blocks} --accounts {accounts} --slots {SLOTS} --transactions 2");
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let (mut labels, mut disks) = (vec!["undisturbed".to_owned()], Vec::new());
    for round in 1..=rounds(1, 5) {
        labels.extend(ADMITTED.map(|name| format!("{name}{round}")));
        let crowded = cluster.home().join(format!("crowded{round}"));
        disks.push(Tmpfs::mount(crowded, "128m")?);
    }
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let mut chain = FilledChain::start(&mut cluster, &arguments, &labels, &[]).await?;
    let validators = chain.clients();
    let load = Load::start(&validators, 2).await?;
    load.wait_for_more(1, START).await?;
    let observer = |cluster: &Cluster, chain: &FilledChain, label: &str| {
        let node = chain.observer(cluster, label);
        node.map(|node| Joiner { node, host, blocks })
    };

    let undisturbed = observer(&cluster, &chain, "undisturbed")?;
    undisturbed.start_copying(&mut cluster).await?;
    let started = Instant::now();
    undisturbed.joined(&cluster).await?;
    let took = started.elapsed();
    println!("MEASURED joined a chain of {blocks} blocks {took:.2?} after its copy began");

    let mut nodes = vec![undisturbed.node];
    for (round, labels) in labels[1..].chunks(ADMITTED.len()).enumerate() {
        let &[killed, bereft, crowded, liar, staller, honest] = labels else {
            bail!("not the nodes of a round: {labels:?}");
        };
        if round > 0 {
            end_observers(&cluster).await?;
            nodes.clear();
        }
        let killed = observer(&cluster, &chain, killed)?;
        joins_although_killed(&mut cluster, &killed, &mut dice, took).await?;
        let bereft = observer(&cluster, &chain, bereft)?;
        joins_without_its_peer(&mut cluster, &mut chain, &bereft).await?;
        nodes.extend([killed.node, bereft.node]);
        let crowded = observer(&cluster, &chain, crowded)?;
        joins_once_there_is_room(&mut cluster, &crowded).await?;
        // Mostly a wait for the silent peer, which is the same in a container.
        if soak() || matches!(host, Host::Process) {
            let label = format!("deceived{round}");
            let deceived = (label.as_str(), observer(&cluster, &chain, &label)?);
            let honest = observer(&cluster, &chain, honest)?;
            joins_despite_liars(&mut cluster, &chain, deceived, [liar, staller], honest).await?;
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
