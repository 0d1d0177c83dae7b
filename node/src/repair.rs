//! Repairs damaged blocks as soon as they are found, from the consensus log if possible, and
//! otherwise from other sources such as peers. Also restores lost receipts.

use std::{
    collections::{BTreeSet, VecDeque},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use axolotl_chain::{BlockLogScrub, BlockScrubOutcome, Chain, StorageError, UnverifiedBlock};
use axolotl_common::{BlockRanges, Height};
use axolotl_engine::{
    engine::repair_from_log,
    sync::{ChainDataSource, ChainDataSources, add_failures, require_speed},
};
use axolotl_network::{PeerFault, speed::MinSpeed};
use backon::{BackoffBuilder, ExponentialBuilder};
use tokio::time::timeout;

/// First pause before the peers are asked again for a block that none of them provided.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The pause between retries doubles up to this limit.
const MAX_RETRY_PAUSE: Duration = Duration::from_mins(1);
/// Interval at which the sources are asked for lost receipts.
const RECEIPTS_INTERVAL: Duration = Duration::from_secs(5);
/// Pause between requests for receipts, because a peer bans a node that exceeds its rate limit.
const RECEIPTS_PAUSE: Duration = Duration::from_millis(25);

/// Repairs damaged blocks until the node exits or its disk fails.
pub(crate) async fn run(
    chain: Chain,
    sources: ChainDataSources,
    consensus_dir: PathBuf,
) -> anyhow::Result<()> {
    let mut damaged = chain.repairs().subscribe_damaged();
    let backoff = ExponentialBuilder::new()
        .with_min_delay(FIRST_RETRY_PAUSE)
        .with_max_delay(MAX_RETRY_PAUSE)
        .without_max_times();
    let mut pauses = backoff.build();
    // Damaged blocks that have been logged and await a retry.
    let mut logged_heights = BTreeSet::new();
    loop {
        let found = damaged.wait_for(|heights| !heights.is_empty()).await;
        let found = found.context("the chain is gone")?.clone();
        if let Some(height) = found.difference(&logged_heights).next() {
            tracing::error!(%height, blocks = found.len(), "a block is damaged in the block log; repairing it");
        }

        let dir = consensus_dir.clone();
        run_blocking(&chain, move |chain| repair_from_log(chain, &dir)).await??;

        // Fetch the rest in ascending order, because verifying a block's proof needs the block that
        // started its epoch.
        let heights_to_fetch = damaged.borrow().clone();
        for &height in &heights_to_fetch {
            // The block may have been pruned or fetched meanwhile.
            if check_for_damage(&chain, height).await? {
                repair_from_sources(&chain, &sources, height).await?;
            }
        }

        // The list of damaged blocks is bounded, so a long damaged range may extend beyond it.
        // Reading the block on either side adds that block to the list if it is damaged too.
        if let Some((first, last)) = heights_to_fetch.first().zip(heights_to_fetch.last()) {
            for height in [Height(first.0 - 1), last.next()] {
                check_for_damage(&chain, height).await?;
            }
        }

        logged_heights = found.intersection(&damaged.borrow()).copied().collect();
        let first_unrepaired = damaged
            .borrow()
            .intersection(&heights_to_fetch)
            .next()
            .copied();
        let Some(height) = first_unrepaired else {
            pauses = backoff.build();
            continue;
        };

        // Retry after the pause, or as soon as another block is found to be damaged.
        tracing::warn!(%height, "no peer provided the damaged block; retrying");
        let new_damage = damaged.wait_for(|heights| !heights.is_subset(&heights_to_fetch));
        let pause = pauses.next().unwrap_or(MAX_RETRY_PAUSE);
        drop(timeout(pause, new_damage).await);
    }
}

/// Fetches the receipts of blocks that were stored without them, once a source has them. Runs until
/// the node exits or its disk fails.
pub(crate) async fn restore_receipts(
    chain: Chain,
    sources: ChainDataSources,
) -> anyhow::Result<()> {
    loop {
        tokio::time::sleep(RECEIPTS_INTERVAL).await;

        let mut remaining_blocks = chain.repairs().without_receipts();
        // The step doubles after each miss, so that a long range that no source has costs few
        // requests.
        let mut step = 1;
        while !remaining_blocks.is_empty() {
            let blocks_to_search = remaining_blocks.clone();
            let next_height = run_blocking(&chain, move |chain| {
                chain.repairs().find_without_receipts(&blocks_to_search)
            })
            .await??;
            let Some(height) = next_height else {
                break;
            };

            let offers = sources
                .offers()
                .into_iter()
                .filter(|offer| offer.held_blocks.contains(height));
            let mut is_restored = false;
            let mut candidates = UntriedBlockSources::new(offers.map(|offer| offer.source));
            while let Some((source, found)) = candidates.next_copy(&chain, &sources, height).await {
                if found.receipts.is_some() {
                    is_restored = try_replace_block(&chain, &*source, height, found).await?;
                }
                if is_restored {
                    tracing::info!(%height, %source, "restored the receipts of a block");
                    break;
                }
            }

            // Continue downwards, and skip more blocks the more misses there were in a row.
            step = if is_restored { 1 } else { 2 * step };
            let lowest_skipped = Height(height.0.saturating_sub(step / 4));
            remaining_blocks = chain
                .repairs()
                .without_receipts()
                .intersection(&remaining_blocks)
                .without(&BlockRanges::of(lowest_skipped, Height(u64::MAX)));
            tokio::time::sleep(RECEIPTS_PAUSE).await;
        }
    }
}

async fn run_blocking<T: Send + 'static>(
    chain: &Chain,
    work: impl FnOnce(&Chain) -> T + Send + 'static,
) -> anyhow::Result<T> {
    let chain = chain.clone();
    tokio::task::spawn_blocking(move || work(&chain))
        .await
        .context("repairing the block log panicked")
}

/// Reads a block and returns whether it is damaged. This also updates the list of damaged blocks.
async fn check_for_damage(chain: &Chain, height: Height) -> anyhow::Result<bool> {
    let outcome = run_blocking(chain, move |chain| {
        BlockLogScrub::at(chain.clone(), height).step()
    })
    .await??;
    Ok(outcome == BlockScrubOutcome::Damaged(height))
}

/// Asks each source for a block to replace the damaged one, and prefers a copy with receipts.
async fn repair_from_sources(
    chain: &Chain,
    sources: &ChainDataSources,
    height: Height,
) -> anyhow::Result<()> {
    let mut without_receipts = None;

    // Ask even the sources that offer only newer blocks, because every node keeps the blocks that
    // start epochs.
    let mut candidates =
        UntriedBlockSources::new(sources.offers().into_iter().map(|offer| offer.source));
    while let Some((source, found)) = candidates.next_copy(chain, sources, height).await {
        if found.receipts.is_none() {
            without_receipts.get_or_insert((source, found));
        } else if try_replace_block(chain, &*source, height, found).await? {
            tracing::info!(%height, peer = %source, "a damaged block was replaced");
            return Ok(());
        }
    }

    if let Some((source, found)) = without_receipts
        && try_replace_block(chain, &*source, height, found).await?
    {
        tracing::warn!(%height, peer = %source, "a damaged block was replaced, but no peer has its receipts");
    }
    Ok(())
}

/// The sources that have yet to be asked for a block, each with the speed that it must keep.
struct UntriedBlockSources(VecDeque<(Arc<dyn ChainDataSource>, MinSpeed)>);

impl UntriedBlockSources {
    fn new(sources: impl Iterator<Item = Arc<dyn ChainDataSource>>) -> Self {
        Self(
            sources
                .map(|source| (source, MinSpeed::PREFERRED))
                .collect(),
        )
    }

    /// Returns the next copy of a block that a source delivers. A slow source is asked again after
    /// the others, at a lower speed: it may have the only copy, or this node's link may be slow.
    async fn next_copy(
        &mut self,
        chain: &Chain,
        sources: &ChainDataSources,
        height: Height,
    ) -> Option<(Arc<dyn ChainDataSource>, UnverifiedBlock)> {
        while let Some((source, speed)) = self.0.pop_front() {
            let requests = fetch(chain, sources, &source, height);
            match require_speed(&*source, speed, requests).await {
                Ok(Some(found)) => return Some((source, found)),
                Ok(None) => {}
                Err(_) => self.0.push_back((source, speed.lowered())),
            }
        }
        None
    }
}

async fn fetch(
    chain: &Chain,
    sources: &ChainDataSources,
    source: &Arc<dyn ChainDataSource>,
    height: Height,
) -> Option<UnverifiedBlock> {
    let block = source.blocks(height, 1).await.ok()?.pop()?;
    let receipts = source.receipts(height, 1).await;
    let mut found = UnverifiedBlock {
        encoded_block: block.encoded_block,
        proof: block.finality_proof,
        receipts: receipts.unwrap_or_default().pop(),
        revert_reasons: None,
    };
    add_failures(chain, sources, source, std::slice::from_mut(&mut found))
        .await
        .ok()?;
    Some(found)
}

/// Replaces the stored block with `found`, unless the source sent a different block. Returns
/// whether the block was replaced.
async fn try_replace_block(
    chain: &Chain,
    source: &dyn ChainDataSource,
    height: Height,
    found: UnverifiedBlock,
) -> anyhow::Result<bool> {
    match run_blocking(chain, move |chain| chain.repairs().repair(height, &found)).await? {
        Ok(()) => Ok(true),
        Err(error @ StorageError::Repair { .. }) => {
            tracing::warn!(peer = %source, %error, "a peer sent an invalid replacement for a damaged block");
            source.charge(PeerFault::InvalidBlock);
            Ok(false)
        }
        // The block that started this epoch is damaged too. The failed attempt has added it to the
        // list, so the next pass repairs it first.
        Err(StorageError::Damaged { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
