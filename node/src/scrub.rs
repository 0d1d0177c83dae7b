//! Reads the block log through in the background, and replaces damaged blocks by those of peers. Then it reads the state
//! store, so that damage is found before a block or a client needs the damaged place. That ends the node. The genesis
//! document is checked, too.
//!
//! A pass runs once per `SCRUB_INTERVAL`, slowly, and at once and at full speed when a damaged block was met, which a
//! client or a peer had asked for.

use std::{sync::Arc, time::Duration};

use anyhow::Context;
use axolotl_chain::{Chain, Replacement, Scrub, ScrubCursor, Scrubbed, StorageError};
use axolotl_common::{Height, PublicKey};
use axolotl_engine::sync::add_failures;
use axolotl_network::{Fault, Network};
use axolotl_storage::DataDir;
use backon::{BackoffBuilder, ExponentialBuilder};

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
    let mut damaged = chain.damaged();
    let mut wait = interval.min(FIRST);
    loop {
        let noticed = async {
            let noticed = damaged.wait_for(|known| !known.is_empty()).await;
            noticed.map(|_| ())
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => read_genesis(Arc::clone(&data)).await?,
            noticed = noticed => noticed.context("the chain is gone")?,
        }
        pass(&chain, &network).await?;
        wait = interval;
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

/// Reads every block once, and repairs what is damaged.
async fn pass(chain: &Chain, network: &Network) -> anyhow::Result<()> {
    let (damaged, mut scrub) = (chain.damaged(), Scrub::new(chain.clone()));
    loop {
        let (back, read) = blocking(scrub, read_batch).await?;
        scrub = back;
        match read? {
            Scrubbed::Whole(_) if damaged.borrow().is_empty() => tokio::time::sleep(PAUSE).await,
            Scrubbed::Whole(_) => {}
            Scrubbed::Damaged(height) => scrub = repair(scrub, network, height).await?,
            Scrubbed::End => break,
        }
    }
    read_store(chain).await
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

/// Asks the peers for a block until one of them has it, or this node has pruned it.
async fn repair(mut scrub: Scrub, network: &Network, height: Height) -> anyhow::Result<Scrub> {
    tracing::error!(%height, "a block is damaged in the block log; fetching it from peers");
    let mut pauses = ExponentialBuilder::default()
        .with_min_delay(RETRY.0)
        .with_max_delay(RETRY.1)
        .without_max_times()
        .build();
    loop {
        let mut without_receipts = None;
        for peer in network.connected() {
            let Some(found) = fetch(scrub.chain(), network, peer, height).await else {
                continue;
            };
            if found.receipts.is_none() {
                without_receipts.get_or_insert((peer, found));
                continue;
            }
            let (back, repaired) = offer(scrub, network, peer, found).await?;
            scrub = back;
            if repaired {
                tracing::info!(%height, %peer, "a damaged block was replaced");
                return Ok(scrub);
            }
        }
        if let Some((peer, found)) = without_receipts {
            let (back, repaired) = offer(scrub, network, peer, found).await?;
            scrub = back;
            if repaired {
                tracing::warn!(%height, %peer, "a damaged block was replaced, but no peer has its receipts");
                return Ok(scrub);
            }
        }
        let pause = pauses.next().unwrap_or(RETRY.1);
        tracing::warn!(%height, ?pause, "no peer provided the damaged block; retrying");
        tokio::time::sleep(pause).await;
        let (back, read) = blocking(scrub, Scrub::step).await?;
        scrub = back;
        if read? != Scrubbed::Damaged(height) {
            return Ok(scrub);
        }
    }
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
    scrub: Scrub,
    network: &Network,
    peer: PublicKey,
    found: Replacement,
) -> anyhow::Result<(Scrub, bool)> {
    let (scrub, outcome) = blocking(scrub, move |scrub| scrub.repair(&found)).await?;
    match outcome {
        Ok(()) => Ok((scrub, true)),
        Err(error @ StorageError::Repair { .. }) => {
            tracing::warn!(%peer, %error, "a peer sent an invalid replacement for a damaged block");
            network.report(peer, Fault::InvalidBlock);
            Ok((scrub, false))
        }
        Err(error) => Err(error.into()),
    }
}
