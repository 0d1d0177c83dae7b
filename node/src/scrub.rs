//! Reads the block log through in the background, and repairs damaged blocks from peers or the consensus log. Then it reads the
//! state store, so that damage is found before a block or a client needs the damaged place. That ends the node. The genesis
//! document is checked, too.
//!
//! A pass runs once per `SCRUB_INTERVAL`, slowly, and at once and at full speed when a damaged block was met, which a
//! client or a peer had asked for.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use anyhow::Context;
use axolotl_chain::{Chain, Replacement, Scrub, ScrubCursor, Scrubbed, StorageError};
use axolotl_common::{Height, PublicKey};
use axolotl_consensus::{LogRecord, decided_block};
use axolotl_engine::sync::add_failures;
use axolotl_network::{Fault, Network};
use axolotl_storage::{ConsensusLog, DataDir};
use tokio::time::Instant;

/// The first pass begins this long after the start, if the interval is longer: a node that is restarted every day is
/// checked, too.
const FIRST: Duration = Duration::from_secs(600);
/// Bytes that are read before the next pause.
const BATCH_BYTES: usize = 1 << 20;
/// Pause between two batches: at most 4 MiB are read in a second, which takes a few per cent of a core.
const PAUSE: Duration = Duration::from_millis(250);
/// First and longest pause before the peers are asked again for a block that none of them gave.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// How long a node may run on after a reader has met damage in the state store.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Blocks that no peer has, at which a pass gives up. The next one begins when they are repaired.
const MAX_UNREPAIRED: usize = 64;

/// Blocks that no peer gave, each with a scrub that stands before it.
type Unrepaired = BTreeMap<Height, Scrub>;

/// Where a good copy of a block may be.
#[derive(Clone, Copy)]
struct Sources<'a> {
    network: &'a Network,
    consensus_dir: &'a Path,
}

/// Fails once a reader has met damage in the state store. From then on the store serves only what it has cached, and a
/// quiet chain may need nothing else for a long time: the node would look healthy while calls fail.
pub(crate) async fn watch_store(chain: Chain) -> anyhow::Result<()> {
    let mut tick = crate::ticks::every(WATCH_INTERVAL);
    loop {
        tick.tick().await;
        chain.check_store()?;
    }
}

/// Runs until the node ends, or its disk fails.
pub(crate) async fn run(
    chain: Chain,
    network: Network,
    data: Arc<DataDir>,
    interval: Duration,
) -> anyhow::Result<()> {
    let (mut damaged, mut unrepaired) = (chain.damaged(), Unrepaired::new());
    let consensus_dir = data.consensus_dir();
    let sources = Sources {
        network: &network,
        consensus_dir: &consensus_dir,
    };
    let (mut due, mut pause) = (Instant::now() + interval.min(FIRST), RETRY.0);
    loop {
        let known = damaged.borrow().clone();
        let noticed = async {
            let noticed = damaged
                .wait_for(|now| {
                    if unrepaired.is_empty() {
                        !now.is_empty()
                    } else {
                        !now.is_subset(&known)
                    }
                })
                .await;
            noticed.map(|_| ())
        };
        tokio::select! {
            () = tokio::time::sleep_until(due) => read_genesis(Arc::clone(&data)).await?,
            noticed = noticed => noticed.context("the chain is gone")?,
            () = tokio::time::sleep(pause), if !unrepaired.is_empty() => {
                unrepaired = retry(unrepaired, sources).await?;
                pause = (2 * pause).min(RETRY.1);
                continue;
            }
        }
        unrepaired = pass(&chain, sources).await?;
        (due, pause) = (Instant::now() + interval, RETRY.0);
    }
}

/// Reports a damaged genesis document; the next start refuses it. The node runs on: it votes without the file, and an edit of
/// it on all machines must not stop the chain.
async fn read_genesis(data: Arc<DataDir>) -> anyhow::Result<()> {
    let read = tokio::task::spawn_blocking(move || data.scrub_genesis());
    if let Err(error) = read.await.context("checking the genesis panicked")? {
        tracing::error!("{error}");
    }
    Ok(())
}

/// Reads every block once, and repairs what it can.
async fn pass(chain: &Chain, sources: Sources<'_>) -> anyhow::Result<Unrepaired> {
    let mut unrepaired = Unrepaired::new();
    let (damaged, mut scrub) = (chain.damaged(), Scrub::new(chain.clone()));
    loop {
        let (back, read) = blocking(scrub, read_batch).await?;
        scrub = back;
        match read? {
            Scrubbed::Whole(_) if damaged.borrow().is_empty() => tokio::time::sleep(PAUSE).await,
            Scrubbed::Whole(_) => {}
            Scrubbed::Damaged(height) => {
                tracing::error!(%height, "a block is damaged in the block log; fetching it from peers");
                if !repair(&scrub, sources, height).await? {
                    unrepaired.insert(height, scrub.clone());
                    let (back, skipped) = blocking(scrub, Scrub::skip).await?;
                    scrub = back;
                    if !skipped? || unrepaired.len() >= MAX_UNREPAIRED {
                        break;
                    }
                }
            }
            Scrubbed::End => break,
        }
    }
    read_store(chain).await?;
    Ok(unrepaired)
}

/// Asks the peers again; returns the blocks that are still damaged, and not pruned.
async fn retry(unrepaired: Unrepaired, sources: Sources<'_>) -> anyhow::Result<Unrepaired> {
    let mut left = Unrepaired::new();
    for (height, scrub) in unrepaired {
        let (scrub, read) = blocking(scrub, Scrub::step).await?;
        if read? == Scrubbed::Damaged(height) && !repair(&scrub, sources, height).await? {
            left.insert(height, scrub);
        }
    }
    Ok(left)
}

/// Reads the state store once, at the pace of the blocks. That can take hours, so it gives way to the repair of a block.
async fn read_store(chain: &Chain) -> anyhow::Result<()> {
    let (damaged, mut cursor) = (chain.damaged(), ScrubCursor::default());
    while damaged.borrow().is_empty() {
        let chain = chain.clone();
        let read = tokio::task::spawn_blocking(move || chain.scrub_store(cursor, BATCH_BYTES));
        let Some(next) = read.await.context("checking the state store panicked")?? else {
            tracing::info!("scrub finished: the blocks and the state store are intact");
            break;
        };
        cursor = next;
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Reads blocks until there is something to do, or enough for now.
fn read_batch(scrub: &mut Scrub) -> Result<Scrubbed, StorageError> {
    let mut bytes = 0;
    loop {
        match scrub.step()? {
            Scrubbed::Whole(size) if bytes + size < BATCH_BYTES => bytes += size,
            scrubbed => return Ok(scrubbed),
        }
    }
}

async fn blocking<T: Send + 'static>(
    mut scrub: Scrub,
    work: impl FnOnce(&mut Scrub) -> T + Send + 'static,
) -> anyhow::Result<(Scrub, T)> {
    let done = tokio::task::spawn_blocking(move || {
        let result = work(&mut scrub);
        (scrub, result)
    });
    done.await.context("checking the block log panicked")
}

/// Asks each peer for a block, and then the consensus log; returns whether it was replaced.
async fn repair(scrub: &Scrub, sources: Sources<'_>, height: Height) -> anyhow::Result<bool> {
    let (network, mut without_receipts) = (sources.network, None);
    for peer in network.connected() {
        let Some(found) = fetch(scrub.chain(), network, peer, height).await else {
            continue;
        };
        if found.receipts.is_none() {
            without_receipts.get_or_insert((peer, found));
        } else if offer(scrub, network, peer, found).await? {
            tracing::info!(%height, %peer, "a damaged block was replaced");
            return Ok(true);
        }
    }
    let dir = sources.consensus_dir.to_owned();
    let regain = move |scrub: &mut Scrub| Some(scrub.repair(&logged(scrub, &dir, height)?));
    match blocking(scrub.clone(), regain).await?.1 {
        Some(Ok(())) => {
            tracing::info!(%height, "a damaged block was replaced from the consensus log");
            return Ok(true);
        }
        Some(Err(error @ StorageError::Repair { .. })) => {
            tracing::warn!(%error, "the consensus log holds no valid replacement for a damaged block");
        }
        Some(Err(error)) => return Err(error.into()),
        None => {}
    }
    if let Some((peer, found)) = without_receipts
        && offer(scrub, network, peer, found).await?
    {
        tracing::warn!(%height, %peer, "a damaged block was replaced, but no peer has its receipts");
        return Ok(true);
    }
    tracing::warn!(%height, "no peer provided the damaged block; retrying");
    Ok(false)
}

/// Returns a block from the consensus log, if its receipts can be computed again. Otherwise a peer may yet provide both.
fn logged(scrub: &Scrub, dir: &Path, height: Height) -> Option<Replacement> {
    // The log is being written, and may be damaged too: what can be read is verified.
    let readable = ConsensusLog::read_all(dir).ok()?.flatten();
    let records: Vec<_> = readable
        .take_while(|record| record.height <= height)
        .filter(|record| record.height == height)
        .filter_map(|record| LogRecord::decode(&record.bytes).ok())
        .collect();
    let chain = &scrub.chain().spec().chain;
    let (certificate, block) = decided_block(chain, scrub.validators(), height, &records)?;
    scrub.with_receipts(block.into(), certificate.into())
}

async fn fetch(
    chain: &Chain,
    network: &Network,
    peer: PublicKey,
    height: Height,
) -> Option<Replacement> {
    let blocks = network.request_blocks(peer, height, 1).await;
    let block = blocks.ok()?.pop()?;
    let receipts = network.request_receipts(peer, height, 1).await;
    let mut found = Replacement {
        block: block.block,
        proof: block.proof,
        receipts: receipts.unwrap_or_default().pop(),
        failures: None,
    };
    add_failures(chain, network, peer, std::slice::from_mut(&mut found))
        .await
        .ok()?;
    Some(found)
}

/// Replaces the damaged block, unless the peer gave another one.
async fn offer(
    scrub: &Scrub,
    network: &Network,
    peer: PublicKey,
    found: Replacement,
) -> anyhow::Result<bool> {
    let (_, outcome) = blocking(scrub.clone(), move |scrub| scrub.repair(&found)).await?;
    match outcome {
        Ok(()) => Ok(true),
        Err(error @ StorageError::Repair { .. }) => {
            tracing::warn!(%peer, %error, "a peer sent an invalid replacement for a damaged block");
            network.report(peer, Fault::InvalidBlock);
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}
