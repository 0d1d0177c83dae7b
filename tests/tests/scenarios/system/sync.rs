//! Nodes that come late, were away, or lost parts of their files catch up while the others go on.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    slice,
    time::{Duration, Instant},
};

use alloy_primitives::{B256, U256};
use anyhow::{Context, ensure};
use axolotl_client::{
    accounts::{DEV_SECRETS, SigningAccount},
    json_rpc::JsonRpcClient,
};
use axolotl_storage::DataDir;
use axolotl_tests::{
    Cluster, Dice, Hands, Load, checks,
    cluster::CALL,
    damage::{HOLE, damage, files},
    files::copy_tree,
    filled::client_of,
    processes, rounds, soak, wait,
};
use serde_json::{Value, json};

/// Timeout for a long chain to be made.
const GROW: Duration = Duration::from_mins(30);
/// Timeout for a node to catch up.
const CATCH_UP: Duration = Duration::from_mins(2);
/// Blocks per second that a node with an empty disk takes in, at least.
const BLOCKS_PER_SECOND: f64 = 1_000.0;
/// Settings of a node that checks its files all the time.
const SCRUBBING: &[(&str, &str)] = &[("SCRUB_INTERVAL", "1s")];

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_an_empty_disk_catches_up() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let clients = cluster.rpcs()?;
    let goal = rounds(300, 10_000) as u64;
    let load = Load::start(&clients, 6).await?;
    load.unthrottle();
    wait::until(&format!("{goal} blocks"), GROW, async || {
        let height = clients[0].block_number().await?;
        ensure!(height >= goal, "height {height}");
        Ok(())
    })
    .await?;
    let acknowledged = load.stop().await?;

    let late = cluster.hand("late")?;
    let client = JsonRpcClient::new(&format!("http://127.0.0.1:{}", late.rpc), CALL)?;
    let goal = clients[0].block_number().await?;
    let pid = cluster.start_hand(&late)?;
    let begun = Instant::now();
    wait::until("the late node to answer", CATCH_UP, async || {
        Ok(client.block_number().await?)
    })
    .await?;
    let answered = begun.elapsed();
    checks::reach(&client, goal).await?;
    let caught_up = begun.elapsed();
    let rate = goal as f64 / caught_up.as_secs_f64();
    println!(
        "MEASURED {goal} blocks from an empty disk: {caught_up:.2?} ({rate:.0} blocks/s) after the \
         start of the process, which answered after {answered:.2?}"
    );
    let mut all = clients.clone();
    all.push(client.clone());
    checks::all_present(&all, &acknowledged).await?;
    checks::same_chain(&all).await?;
    if soak() {
        ensure!(rate >= BLOCKS_PER_SECOND, "{rate:.0} blocks/s");
    }

    // Away for a while, then back, under load.
    processes::kill(pid).await?;
    let load = Load::start(&clients, 4).await?;
    load.unthrottle();
    load.wait_for_more(rounds(100, 1_000), CATCH_UP).await?;
    cluster.start_hand(&late)?;
    let goal = clients[0].block_number().await?;
    checks::reach(&client, goal).await?;
    let acknowledged = load.stop().await?;
    checks::all_present(&all, &acknowledged).await?;
    checks::same_chain(&all).await?;
    cluster.finish().await
}

/// Starts of a node on damaged files: one that ends at a damaged place of its state builds it again at the next.
const STARTS: usize = 3;
/// How a node reports a damaged genesis document.
const DAMAGED_GENESIS: &str = "genesis.json is damaged";

/// How often each kind of file was damaged. Files whose paths differ only in digits, like the segments of a log, are one kind.
#[derive(Default)]
struct Coverage(BTreeMap<String, usize>);

impl Coverage {
    fn is_complete(&self) -> bool {
        self.0.values().all(|count| *count > 0)
    }

    /// Chooses a file among the kinds that were damaged least: chance alone leaves some out even in a long run.
    fn choose(&mut self, dice: &mut Dice, directory: &Path) -> anyhow::Result<PathBuf> {
        let mut candidates = Vec::new();
        // Temporary files come and go.
        self.0.retain(|_, count| *count > 0);
        for path in files(directory)? {
            let name = path.strip_prefix(directory)?.to_string_lossy();
            let kind = name.replace(char::is_numeric, "");
            let count = *self.0.entry(kind.clone()).or_default();
            candidates.push((count, dice.below(u64::MAX), kind, path));
        }
        let (count, _, kind, path) = candidates.into_iter().min().context("no files")?;
        self.0.insert(kind, count + 1);
        Ok(path)
    }
}

/// Damages the block log of a stopped node in three places; returns how.
fn damage_blocks(dice: &mut Dice, directory: &Path) -> anyhow::Result<String> {
    let path = directory.join("blocks").join(format!("{:020}.log", 0));
    let log = OpenOptions::new().write(true).open(&path)?;
    let length = log.metadata()?.len();
    let places: Vec<u64> = (0..3).map(|_| dice.below(length - 1_000)).collect();
    for place in &places {
        log.write_all_at(&HOLE, *place)?;
    }
    Ok(format!("holes at {places:?} of {length} bytes of blocks"))
}

/// Reads from a node until it answers; `None` when its process has ended.
async fn read<T, F>(pid: u32, what: &str, from: impl Fn() -> F) -> anyhow::Result<Option<T>>
where
    F: Future<Output = anyhow::Result<T>>,
{
    wait::until(what, CATCH_UP, async || {
        if !processes::is_alive(pid) {
            return Ok(None);
        }
        from().await.map(Some)
    })
    .await
}

/// A block with its receipts. Fails while the node has not got them back.
async fn block(node: &JsonRpcClient, height: u64) -> anyhow::Result<[Value; 2]> {
    let height = format!("0x{height:x}");
    let block = node.call("eth_getBlockByNumber", json!([height, true]));
    let receipts = node.call("eth_getBlockReceipts", json!([height]));
    let found = [block.await?, receipts.await?];
    ensure!(!found.contains(&Value::Null), "{found:?}");
    Ok(found)
}

/// Balances of the development accounts, which change only while there are transfers.
async fn balances(node: &JsonRpcClient) -> anyhow::Result<Vec<U256>> {
    let mut balances = Vec::new();
    for index in 0..DEV_SECRETS.len() {
        balances.push(node.balance(SigningAccount::dev(index).address()).await?);
    }
    Ok(balances)
}

/// Reads every block and the state from a node that was started on damaged files. Returns whether it served all of it;
/// if not, it has ended.
///
/// # Errors
/// When an answer is wrong, or none comes.
async fn serves(
    pid: u32,
    damaged: &JsonRpcClient,
    undamaged: &JsonRpcClient,
) -> anyhow::Result<bool> {
    let head = undamaged.block_number().await?;
    let caught_up = read(pid, "the node to catch up, or to end", async || {
        let height = damaged.block_number().await?;
        ensure!(height >= head, "height {height} of {head}");
        Ok(())
    });
    if caught_up.await?.is_none() {
        return Ok(false);
    }
    for height in 1..=head {
        let expected = block(undamaged, height).await?;
        let found = read(pid, &format!("block {height}"), || block(damaged, height)).await?;
        let Some(found) = found else {
            return Ok(false);
        };
        ensure!(found == expected, "WRONG: {found:?} is not {expected:?}");
    }
    let expected = balances(undamaged).await?;
    let found = read(pid, "the balances", || balances(damaged)).await?;
    let is_wrong = found.as_ref().is_some_and(|found| *found != expected);
    ensure!(!is_wrong, "WRONG: {found:?} is not {expected:?}");
    Ok(found.is_some())
}

/// Starts a node on damaged files. Returns why it votes no more, if so: its code, or the error with which it ended.
async fn refusal(
    hands: &mut Hands,
    label: &str,
    damaged: &JsonRpcClient,
) -> anyhow::Result<Option<String>> {
    let undamaged = hands.cluster.rpcs()?.swap_remove(0);
    let mut last = None;
    for _ in 0..STARTS {
        let logged = hands.cluster.log(label)?.len();
        let pid = hands.run_with(label, SCRUBBING)?;
        // The reads need not meet the damage.
        let scrubbed = read(pid, "a whole scrub", async || {
            let text = hands.cluster.log(label)?;
            ensure!(text[logged..].contains("scrub finished"), "none is logged");
            Ok(())
        });
        if serves(pid, damaged, &undamaged).await? && scrubbed.await?.is_some() {
            if hands.cluster.log(label)?[logged..].contains(DAMAGED_GENESIS) {
                // The scrub has found it, and the next start must refuse it.
                hands.stop(label).await?;
                continue;
            }
            let this = &hands.cluster;
            let own = wait::until("the node to vote, or to refuse to", CATCH_UP, async || {
                let own = this.own_status(label).await?;
                ensure!(
                    own.is_voting || own.unfit_to_vote_reason.is_some(),
                    "{own:?}"
                );
                Ok(own)
            })
            .await?;
            ensure!(own.damaged_block_count == 0, "{own:?}");
            return Ok(own.unfit_to_vote_reason.map(|why| why.code));
        }
        let text = hands.cluster.log(label)?;
        let mut lines = text[logged..].lines().rev();
        let error = lines.find(|line| line.contains("ERROR"));
        let error = error.context("it ended without a reason")?.to_owned();
        // Errors are written as `subject: cause; remedy`.
        ensure!(error.contains("; "), "no remedy: {error}");
        println!("it ended: {error}");
        last = Some(error);
    }
    last.context("it reports damage, and starts all the same")
        .map(Some)
}

/// Puts back a copy of a stopped node's files. It counts as started more often than the damaged ones: the registry
/// refuses an older copy.
fn restore(copy: &Path, data: &Path) -> anyhow::Result<()> {
    fs::remove_dir_all(data)?;
    fs::rename(copy, data)?;
    for _ in 0..=STARTS {
        DataDir::open(data)?.mark_stopped()?;
    }
    Ok(())
}

/// Damages files of a stopped node at random places, in turn the block log and any. What was damaged comes back from the
/// peers, or the node refuses to vote or to start, with the reason; no answer of it is wrong.
#[tokio::test(flavor = "multi_thread")]
async fn damaged_files_are_repaired_or_refused() -> anyhow::Result<()> {
    let mut dice = Dice::new("damaged_files_are_repaired_or_refused");
    let mut hands = Hands::start(4).await?;
    let traffic = Load::start(&hands.cluster.rpcs()?, 4).await?;
    traffic.wait_for_more(200, CATCH_UP).await?;
    let acknowledged = traffic.stop().await?;
    let label = "node3";
    let (data, copy) = (hands.data(label), hands.cluster.home().join("copy"));
    let node = client_of(&hands.node(label)?)?;
    let (least, mut round, mut refused) = (rounds(5, 50), 0, 0);
    let mut coverage = Coverage::default();
    while round < least || !coverage.is_complete() {
        round += 1;
        ensure!(round <= least + 40, "never damaged: {:?}", coverage.0);
        hands.stop(label).await?;
        copy_tree(&data, &copy)?;
        let only_blocks = round <= least && round % 2 == 0;
        let how = match only_blocks {
            true => damage_blocks(&mut dice, &data)?,
            false => {
                let path = coverage.choose(&mut dice, &data)?;
                damage(&mut dice, &path)?
            }
        };
        println!("round {round}: {how}");
        let Some(why) = refusal(&mut hands, label, &node).await? else {
            checks::all_present(slice::from_ref(&node), &acknowledged).await?;
            fs::remove_dir_all(&copy)?;
            continue;
        };
        println!("round {round}: refused: {why}");
        refused += 1;
        ensure!(!only_blocks, "damaged blocks were not repaired: {why}");
        if hands.cluster.node_processes().contains_key(label) {
            hands.stop(label).await?;
        }
        if why.contains(DAMAGED_GENESIS) {
            // The node may have voted until the scrub came: with the whole copy it would have forgotten those votes.
            for name in ["genesis.json", "genesis.hash"] {
                fs::copy(copy.join(name), data.join(name))?;
            }
            fs::remove_dir_all(&copy)?;
        } else {
            restore(&copy, &data)?;
        }
        let again = refusal(&mut hands, label, &node).await?;
        ensure!(again.is_none(), "the copy is refused: {again:?}");
    }
    println!(
        "MEASURED {round} damaged nodes: {refused} refused with the reason, the others served nothing wrong"
    );
    println!("damaged: {:?}", coverage.0);
    checks::all_present(&hands.cluster.rpcs()?, &acknowledged).await?;
    hands.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_reports_and_repairs_a_block_that_nobody_reads() -> anyhow::Result<()> {
    let mut hands = Hands::start(4).await?;
    let rpcs = hands.cluster.rpcs()?;
    let traffic = Load::start(&rpcs, 4).await?;
    checks::reach(&rpcs[2], 30).await?;
    let acknowledged = traffic.stop().await?;
    hands.stop("node3").await?;
    hands.run_with("node3", SCRUBBING)?;
    let node = hands.node("node3")?;
    let client = client_of(&node)?;
    checks::reach(&client, 30).await?;
    // While the node runs: a start reads blocks, too.
    let path = node.data.join("blocks").join(format!("{:020}.log", 0));
    let blocks = OpenOptions::new().write(true).open(path)?;
    blocks.write_all_at(&[0xa5; 16], blocks.metadata()?.len() / 4)?;
    wait::until(
        "the damage to be reported and repaired",
        CATCH_UP,
        async || {
            let log = hands.cluster.log("node3")?;
            for line in ["a block is damaged", "a damaged block was replaced"] {
                ensure!(log.contains(line), "not logged: {line}");
            }
            Ok(())
        },
    )
    .await?;
    checks::all_present(&[client], &acknowledged).await?;
    hands.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_genesis_that_rots_on_disk_is_reported_and_refused() -> anyhow::Result<()> {
    let (mut hands, label) = (Hands::start(4).await?, "node3");
    let node = client_of(&hands.node(label)?)?;
    hands.stop(label).await?;
    let path = hands.data(label).join("genesis.json");
    let file = OpenOptions::new().write(true).open(&path)?;
    let modified = file.metadata()?.modified()?;
    file.write_all_at(&HOLE, 0)?;
    file.set_modified(modified)?;
    let why = refusal(&mut hands, label, &node).await?;
    let why = why.context("the damage was not found")?;
    ensure!(why.contains(DAMAGED_GENESIS), "{why}");
    fs::copy(hands.data("node1").join("genesis.json"), &path)?;
    let why = refusal(&mut hands, label, &node).await?;
    ensure!(why.is_none(), "another node's copy is refused: {why:?}");
    hands.cluster.finish().await
}

/// Damages the leaves of a state store that index this hash, by its prefix. A start reads none of them.
fn damage_index(store: &Path, hash: B256) -> anyhow::Result<()> {
    // Source: redb's `docs/design.md`, "B-tree pages".
    const PAGE_BYTES: usize = 4_096;
    const LEAF: u8 = 1;
    let prefix = &hash[..7];
    let (mut bytes, mut damaged) = (fs::read(store)?, 0);
    for page in bytes.chunks_mut(PAGE_BYTES).filter(|page| page[0] == LEAF) {
        if let Some(place) = page.windows(prefix.len()).position(|key| key == prefix) {
            page[place] ^= 1;
            damaged += 1;
        }
    }
    ensure!(damaged > 0, "{hash} is not in {}", store.display());
    Ok(fs::write(store, bytes)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_index_is_rebuilt_however_the_damage_is_found() -> anyhow::Result<()> {
    let mut hands = Hands::start(4).await?;
    let traffic = Load::start(&hands.cluster.rpcs()?, 4).await?;
    // More than one leaf holds.
    traffic.wait_for_more(600, CATCH_UP).await?;
    let acknowledged = traffic.stop().await?;
    let (label, hash) = ("node3", acknowledged[0].hash);
    let node = client_of(&hands.node(label)?)?;
    checks::all_present(slice::from_ref(&node), &acknowledged).await?;
    for by_client in [true, false] {
        hands.stop(label).await?;
        damage_index(&hands.data(label).join("state.redb"), hash)?;
        let logged = hands.cluster.log(label)?.len();
        let pid = hands.run_with(label, if by_client { &[] } else { SCRUBBING })?;
        if by_client {
            checks::reach(&node, 1).await?;
            let receipt = node.receipt(hash).await;
            ensure!(receipt.is_err(), "served from a damaged index: {receipt:?}");
        }
        processes::wait_gone(pid).await?;
        let text = &hands.cluster.log(label)?[logged..];
        ensure!(text.contains("state.redb is damaged"), "{text}");
        hands.run(label)?;
        checks::all_present(slice::from_ref(&node), &acknowledged).await?;
    }
    hands.cluster.finish().await
}
