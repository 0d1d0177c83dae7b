//! Repairs damaged blocks as soon as they are noted: from the consensus log, or else from other sources. Restores lost receipts, too.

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
use axolotl_network::{Fault, speed::MinSpeed};
use tokio::time::timeout;

/// First and longest pause before the peers are asked again for a block that none of them gave.
const RETRY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(60));
/// Interval at which the sources are asked for lost receipts.
const RECEIPTS_INTERVAL: Duration = Duration::from_secs(5);
/// Pause between two blocks whose receipts are asked for: a peer bans a node that exceeds its rate.
const RECEIPTS_PAUSE: Duration = Duration::from_millis(25);

/// Runs until the node ends, or its disk fails.
pub(crate) async fn run(
    chain: Chain,
    sources: ChainDataSources,
    consensus_dir: PathBuf,
) -> anyhow::Result<()> {
    let (mut damaged, mut pause) = (chain.repairs().subscribe_damaged(), RETRY.0);
    // Blocks that await a retry, and have been logged.
    let mut logged = BTreeSet::new();
    loop {
        let found = damaged.wait_for(|now| !now.is_empty()).await;
        let found = found.context("the chain is gone")?.clone();
        if let Some(height) = found.difference(&logged).next() {
            tracing::error!(%height, blocks = found.len(), "a block is damaged in the block log; repairing it");
        }
        let dir = consensus_dir.clone();
        blocking(&chain, move |chain| repair_from_log(chain, &dir)).await??;
        // Upwards, since the proof of a block is verified by the block that began its epoch.
        let noted = damaged.borrow().clone();
        for &height in &noted {
            // A noted block may have been pruned or fetched meanwhile.
            if is_damaged(&chain, height).await? {
                from_sources(&chain, &sources, height).await?;
            }
        }
        // Only so many blocks are noted at a time, and a long stretch of damage continues beyond them.
        let ends = noted.first().zip(noted.last());
        for height in ends
            .into_iter()
            .flat_map(|(first, last)| [Height(first.0 - 1), last.next()])
        {
            is_damaged(&chain, height).await?;
        }
        logged = found.intersection(&damaged.borrow()).copied().collect();
        let left = damaged.borrow().intersection(&noted).next().copied();
        let Some(height) = left else {
            pause = RETRY.0;
            continue;
        };
        tracing::warn!(%height, "no peer provided the damaged block; retrying");
        drop(timeout(pause, damaged.wait_for(|now| !now.is_subset(&noted))).await);
        pause = (2 * pause).min(RETRY.1);
    }
}

/// Fetches the receipts of blocks that were stored without them, once a source has them. Runs until the node ends, or its disk fails.
pub(crate) async fn restore_receipts(
    chain: Chain,
    sources: ChainDataSources,
) -> anyhow::Result<()> {
    loop {
        tokio::time::sleep(RECEIPTS_INTERVAL).await;
        let mut left = chain.repairs().without_receipts();
        // Steps grow after each miss, so that a long stretch that no source has costs few requests.
        let mut step = 1;
        while !left.is_empty() {
            let among = left.clone();
            let found = blocking(&chain, move |chain| {
                chain.repairs().find_without_receipts(&among)
            })
            .await??;
            let Some(height) = found else {
                break;
            };
            let offers = sources
                .offers()
                .into_iter()
                .filter(|offer| offer.held_blocks.contains(height));
            let mut is_restored = false;
            let mut candidates = Candidates::new(offers.map(|offer| offer.source));
            while let Some((source, found)) = candidates.next_copy(&chain, &sources, height).await {
                if found.receipts.is_some() {
                    is_restored = offer(&chain, &*source, height, found).await?;
                }
                if is_restored {
                    tracing::info!(%height, %source, "restored the receipts of a block");
                    break;
                }
            }
            step = if is_restored { 1 } else { 2 * step };
            let asked = Height(height.0.saturating_sub(step / 4));
            left = chain
                .repairs()
                .without_receipts()
                .intersection(&left)
                .without(&BlockRanges::of(asked, Height(u64::MAX)));
            tokio::time::sleep(RECEIPTS_PAUSE).await;
        }
    }
}

async fn blocking<T: Send + 'static>(
    chain: &Chain,
    work: impl FnOnce(&Chain) -> T + Send + 'static,
) -> anyhow::Result<T> {
    let chain = chain.clone();
    tokio::task::spawn_blocking(move || work(&chain))
        .await
        .context("repairing the block log panicked")
}

/// Reads a block, which updates the list of damaged ones.
async fn is_damaged(chain: &Chain, height: Height) -> anyhow::Result<bool> {
    let read = blocking(chain, move |chain| {
        BlockLogScrub::at(chain.clone(), height).step()
    })
    .await??;
    Ok(read == BlockScrubOutcome::Damaged(height))
}

/// Asks each source for a block, and prefers a copy with receipts.
async fn from_sources(
    chain: &Chain,
    sources: &ChainDataSources,
    height: Height,
) -> anyhow::Result<()> {
    let mut without_receipts = None;
    // Also those that claim only newer blocks: every node has the blocks that begin epochs.
    let mut candidates = Candidates::new(sources.offers().into_iter().map(|offer| offer.source));
    while let Some((source, found)) = candidates.next_copy(chain, sources, height).await {
        if found.receipts.is_none() {
            without_receipts.get_or_insert((source, found));
        } else if offer(chain, &*source, height, found).await? {
            tracing::info!(%height, peer = %source, "a damaged block was replaced");
            return Ok(());
        }
    }
    if let Some((source, found)) = without_receipts
        && offer(chain, &*source, height, found).await?
    {
        tracing::warn!(%height, peer = %source, "a damaged block was replaced, but no peer has its receipts");
    }
    Ok(())
}

/// The sources that have yet to be asked for a block, each with the speed that it must keep.
struct Candidates(VecDeque<(Arc<dyn ChainDataSource>, MinSpeed)>);

impl Candidates {
    fn new(sources: impl Iterator<Item = Arc<dyn ChainDataSource>>) -> Self {
        Self(
            sources
                .map(|source| (source, MinSpeed::PREFERRED))
                .collect(),
        )
    }

    /// Returns the next copy of a block that a source delivers. A slow source is asked again after
    /// the others, at a lower speed: it may have the only copy, or this node's line may be slow.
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
        block: block.block,
        proof: block.proof,
        receipts: receipts.unwrap_or_default().pop(),
        revert_reasons: None,
    };
    add_failures(chain, sources, source, std::slice::from_mut(&mut found))
        .await
        .ok()?;
    Some(found)
}

/// Replaces the stored block, unless the source gave another one.
async fn offer(
    chain: &Chain,
    source: &dyn ChainDataSource,
    height: Height,
    found: UnverifiedBlock,
) -> anyhow::Result<bool> {
    match blocking(chain, move |chain| chain.repairs().repair(height, &found)).await? {
        Ok(()) => Ok(true),
        Err(error @ StorageError::Repair { .. }) => {
            tracing::warn!(peer = %source, %error, "a peer sent an invalid replacement for a damaged block");
            source.charge(Fault::InvalidBlock);
            Ok(false)
        }
        // The block that began this epoch is noted now, and comes first in the next round.
        Err(StorageError::Damaged { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
