//! Repairs damaged blocks as soon as they are noted: from the consensus log, or else from peers.

use std::{path::PathBuf, time::Duration};

use anyhow::Context;
use axolotl_chain::{Chain, Replacement, Scrub, Scrubbed, StorageError};
use axolotl_common::{Height, PublicKey};
use axolotl_engine::{engine::repair_from_log, sync::add_failures};
use axolotl_network::{Fault, Network};
use tokio::time::timeout;

/// First and longest pause before the peers are asked again for a block that none of them gave.
const RETRY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(60));

/// Runs until the node ends, or its disk fails.
pub(crate) async fn run(
    chain: Chain,
    network: Network,
    consensus_dir: PathBuf,
) -> anyhow::Result<()> {
    let (mut damaged, mut pause) = (chain.damaged(), RETRY.0);
    loop {
        damaged
            .wait_for(|now| !now.is_empty())
            .await
            .context("the chain is gone")?;
        let dir = consensus_dir.clone();
        blocking(&chain, move |chain| repair_from_log(chain, &dir)).await??;
        // Upwards, since the proof of a block is verified by the block that began its epoch.
        let noted = damaged.borrow().clone();
        for &height in &noted {
            // A noted block may have been pruned or fetched meanwhile.
            if is_damaged(&chain, height).await? {
                from_peers(&chain, &network, height).await?;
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
    let read = blocking(chain, move |chain| Scrub::at(chain.clone(), height).step()).await??;
    Ok(read == Scrubbed::Damaged(height))
}

/// Asks each peer for a block, and prefers a copy with receipts.
async fn from_peers(chain: &Chain, network: &Network, height: Height) -> anyhow::Result<()> {
    let mut without_receipts = None;
    for peer in network.connected() {
        let Some(found) = fetch(chain, network, peer, height).await else {
            continue;
        };
        if found.receipts.is_none() {
            without_receipts.get_or_insert((peer, found));
        } else if offer(chain, network, peer, height, found).await? {
            tracing::info!(%height, %peer, "a damaged block was replaced");
            return Ok(());
        }
    }
    if let Some((peer, found)) = without_receipts
        && offer(chain, network, peer, height, found).await?
    {
        tracing::warn!(%height, %peer, "a damaged block was replaced, but no peer has its receipts");
    }
    Ok(())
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
    chain: &Chain,
    network: &Network,
    peer: PublicKey,
    height: Height,
    found: Replacement,
) -> anyhow::Result<bool> {
    match blocking(chain, move |chain| chain.repair(height, &found)).await? {
        Ok(()) => Ok(true),
        Err(error @ StorageError::Repair { .. }) => {
            tracing::warn!(%peer, %error, "a peer sent an invalid replacement for a damaged block");
            network.report(peer, Fault::InvalidBlock);
            Ok(false)
        }
        // The block that began this epoch is noted now, and comes first in the next round.
        Err(StorageError::Damaged { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
