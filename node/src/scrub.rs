//! Checks the node's data for corruption in the background.
//!
//! A pass reads the whole block log, and marks damaged blocks for [repair](crate::repair). It then
//! reads the state store, to find damage before a block or a client needs the damaged data. Damage
//! in the state store stops the node. The genesis document is checked too.
//!
//! A pass runs slowly, once per `SCRUB_INTERVAL`. Damage seldom comes alone, so a newly damaged
//! block starts a pass at once.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Context;
use axolotl_chain::{BlockLogScrub, BlockScrubOutcome, Chain, ScrubCursor, StorageError};
use axolotl_common::Height;

use axolotl_storage::DataDir;
use tokio::time::Instant;

/// The longest delay between startup and the first pass. With a full interval instead, a node that
/// is restarted every day might never be checked.
const MAX_FIRST_PASS_DELAY: Duration = Duration::from_mins(10);
/// Bytes that are read before the next pause.
const BATCH_BYTES: usize = 1 << 20;
/// Pause between two batches. It limits reading to 4 MiB per second, which takes a few per cent of
/// a core.
const BATCH_PAUSE: Duration = Duration::from_millis(250);
/// How long a node may keep running after a read has found damage in the state store.
const STORE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Fails once any read has found damage in the state store.
///
/// A damaged store serves only what it has cached, and a quiet chain may need nothing else for a
/// long time. Without this check, the node would look healthy while calls fail.
pub(crate) async fn watch_store(chain: Chain) -> anyhow::Result<()> {
    let mut tick = crate::ticks::every(STORE_CHECK_INTERVAL);
    loop {
        tick.tick().await;
        chain.repairs().check_store()?;
    }
}

/// Runs a pass every `interval`, and after new damage, until the node exits or its disk fails.
pub(crate) async fn run(
    chain: Chain,
    data: Arc<DataDir>,
    interval: Duration,
) -> anyhow::Result<()> {
    let mut damaged = chain.repairs().subscribe_damaged();
    let mut known_damaged_heights = BTreeSet::new();
    let mut next_pass_at = Instant::now() + interval.min(MAX_FIRST_PASS_DELAY);
    // A block may be repaired before this task sees it in the list, so also track when damage was
    // last found.
    let mut known_damage_found_at = None;
    loop {
        let is_new_damage = |heights: &BTreeSet<Height>| {
            !heights.is_subset(&known_damaged_heights)
                || (known_damaged_heights.is_empty()
                    && chain.repairs().damage_found_at() != known_damage_found_at)
        };
        let new_damage = async { damaged.wait_for(is_new_damage).await.map(drop) };
        tokio::select! {
            () = tokio::time::sleep_until(next_pass_at) => read_genesis(Arc::clone(&data)).await?,
            outcome = new_damage => outcome.context("the chain is gone")?,
        }

        read_blocks(&chain).await?;

        // The list stays locked until the end of this statement, and so while the time is read.
        (known_damaged_heights, known_damage_found_at) =
            (damaged.borrow().clone(), chain.repairs().damage_found_at());

        read_store(&chain).await?;
        next_pass_at = Instant::now() + interval;
    }
}

/// Checks the genesis document, and logs an error if it is damaged. The next start will refuse it.
///
/// The node keeps running, because it votes without the file, and an edit of the file on all
/// machines must not stop the chain.
async fn read_genesis(data: Arc<DataDir>) -> anyhow::Result<()> {
    let read = tokio::task::spawn_blocking(move || data.scrub_genesis());
    if let Err(error) = read.await.context("checking the genesis panicked")? {
        tracing::error!("{error}");
    }
    Ok(())
}

/// Reads every block once. Skips the pauses while any block is known to be damaged.
async fn read_blocks(chain: &Chain) -> anyhow::Result<()> {
    let damaged = chain.repairs().subscribe_damaged();
    let mut scrub = BlockLogScrub::new(chain.clone());
    loop {
        let task = tokio::task::spawn_blocking(move || (read_batch(&mut scrub), scrub));
        let (outcome, advanced_scrub) = task.await.context("checking the block log panicked")?;
        scrub = advanced_scrub;

        match outcome? {
            BlockScrubOutcome::Intact(_) if damaged.borrow().is_empty() => {
                tokio::time::sleep(BATCH_PAUSE).await;
            }
            BlockScrubOutcome::Intact(_) => {}
            BlockScrubOutcome::Damaged(_) => scrub.skip(),
            BlockScrubOutcome::End => return Ok(()),
        }
    }
}

/// Reads the state store once, at the same pace as the blocks. That can take hours, so it stops
/// early when a block needs repair.
async fn read_store(chain: &Chain) -> anyhow::Result<()> {
    let damaged = chain.repairs().subscribe_damaged();
    let mut cursor = ScrubCursor::default();
    while damaged.borrow().is_empty() {
        let chain = chain.clone();
        let read =
            tokio::task::spawn_blocking(move || chain.repairs().scrub_store(cursor, BATCH_BYTES));
        let Some(next) = read.await.context("checking the state store panicked")?? else {
            tracing::info!("scrub finished: the blocks and the state store are intact");
            break;
        };
        cursor = next;
        tokio::time::sleep(BATCH_PAUSE).await;
    }
    Ok(())
}

/// Reads blocks until one is damaged, the log ends, or [`BATCH_BYTES`] have been read.
fn read_batch(scrub: &mut BlockLogScrub) -> Result<BlockScrubOutcome, StorageError> {
    let mut bytes = 0;
    loop {
        match scrub.step()? {
            BlockScrubOutcome::Intact(size) if bytes + size < BATCH_BYTES => bytes += size,
            scrubbed => return Ok(scrubbed),
        }
    }
}
