//! Reads the block log through in the background, and notes damaged blocks for their [repair](crate::repair). Then it reads the state
//! store, so that damage is found before a block or a client needs the damaged place. That ends the node. The genesis document is
//! checked, too.
//!
//! A pass runs once per `SCRUB_INTERVAL`, slowly. Damage seldom comes alone, so a new damaged block starts one at once.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Context;
use axolotl_chain::{BlockLogScrub, BlockScrubOutcome, Chain, ScrubCursor, StorageError};
use axolotl_common::Height;

use axolotl_storage::DataDir;
use tokio::time::Instant;

/// The first pass begins this long after the start, if the interval is longer: a node that is restarted every day is
/// checked, too.
const FIRST: Duration = Duration::from_secs(600);
/// Bytes that are read before the next pause.
const BATCH_BYTES: usize = 1 << 20;
/// Pause between two batches: at most 4 MiB are read in a second, which takes a few per cent of a core.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a node may run on after a reader has met damage in the state store.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Fails once a reader has met damage in the state store. From then on the store serves only what it has cached, and a
/// quiet chain may need nothing else for a long time: the node would look healthy while calls fail.
pub(crate) async fn watch_store(chain: Chain) -> anyhow::Result<()> {
    let mut tick = crate::ticks::every(WATCH_INTERVAL);
    loop {
        tick.tick().await;
        chain.repairs().check_store()?;
    }
}

/// Runs until the node ends, or its disk fails.
pub(crate) async fn run(
    chain: Chain,
    data: Arc<DataDir>,
    interval: Duration,
) -> anyhow::Result<()> {
    let (mut damaged, mut known) = (chain.repairs().subscribe_damaged(), BTreeSet::new());
    let mut due = Instant::now() + interval.min(FIRST);
    // A repair may be over before this task looks, so the time of the last find counts too.
    let mut found = None;
    loop {
        let is_news = |now: &BTreeSet<Height>| {
            !now.is_subset(&known)
                || (known.is_empty() && chain.repairs().damage_found_at() != found)
        };
        let noticed = async { damaged.wait_for(is_news).await.map(drop) };
        tokio::select! {
            () = tokio::time::sleep_until(due) => read_genesis(Arc::clone(&data)).await?,
            noticed = noticed => noticed.context("the chain is gone")?,
        }
        read_blocks(&chain).await?;
        (known, found) = (damaged.borrow().clone(), chain.repairs().damage_found_at());
        read_store(&chain).await?;
        due = Instant::now() + interval;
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

/// Reads every block once; at full speed while one is damaged.
async fn read_blocks(chain: &Chain) -> anyhow::Result<()> {
    let (damaged, mut scrub) = (
        chain.repairs().subscribe_damaged(),
        BlockLogScrub::new(chain.clone()),
    );
    loop {
        let read = tokio::task::spawn_blocking(move || (read_batch(&mut scrub), scrub));
        let (read, back) = read.await.context("checking the block log panicked")?;
        scrub = back;
        match read? {
            BlockScrubOutcome::Intact(_) if damaged.borrow().is_empty() => {
                tokio::time::sleep(PAUSE).await;
            }
            BlockScrubOutcome::Intact(_) => {}
            BlockScrubOutcome::Damaged(_) => scrub.skip(),
            BlockScrubOutcome::End => return Ok(()),
        }
    }
}

/// Reads the state store once, at the pace of the blocks. That can take hours, so it gives way to the repair of a block.
async fn read_store(chain: &Chain) -> anyhow::Result<()> {
    let (damaged, mut cursor) = (chain.repairs().subscribe_damaged(), ScrubCursor::default());
    while damaged.borrow().is_empty() {
        let chain = chain.clone();
        let read =
            tokio::task::spawn_blocking(move || chain.repairs().scrub_store(cursor, BATCH_BYTES));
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
fn read_batch(scrub: &mut BlockLogScrub) -> Result<BlockScrubOutcome, StorageError> {
    let mut bytes = 0;
    loop {
        match scrub.step()? {
            BlockScrubOutcome::Intact(size) if bytes + size < BATCH_BYTES => bytes += size,
            scrubbed => return Ok(scrubbed),
        }
    }
}
