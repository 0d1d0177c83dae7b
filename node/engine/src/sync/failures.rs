//! Fetches the [failures](axolotl_ledger::failures) of blocks that this node did not execute.
//!
//! The *failures* of a block say why its failed transactions failed. No header commits to them, so
//! they cannot be verified, and validators are asked before other peers. A peer may lack the
//! failures of old blocks.

use std::{collections::BTreeMap, sync::Arc};

use alloy_primitives::Bytes;
use axolotl_chain::{Chain, MAX_FAILURE_BLOCKS, SnapshotAnswer, SnapshotRequest, UnverifiedBlock};
use axolotl_common::Height;
use axolotl_ledger::failures;
use axolotl_network::{limits::MAX_SYNC_REQUEST_BYTES, speed::MinSpeed};
use axolotl_storage::block_log::{decode_receipts, failed_count};

use super::{ChainDataSource, ChainDataSources, SourceError, require_speed, retry_while_declined};

const _: () = assert!(MAX_FAILURE_BLOCKS * size_of::<Height>() < MAX_SYNC_REQUEST_BYTES);
/// Limit on the peers that are asked besides the source of the blocks. Asking all peers could be
/// futile: no node has the failures of blocks from before an upgrade.
const MAX_OTHER_PEERS: usize = 4;

/// Fetches the failures of blocks that came from `source`, and adds them to those blocks.
///
/// # Errors
/// If some failures are still missing and `source`, which may have them, did not answer.
pub async fn add_failures(
    chain: &Chain,
    sources: &ChainDataSources,
    source: &Arc<dyn ChainDataSource>,
    blocks: &mut [UnverifiedBlock],
) -> Result<(), SourceError> {
    let receipts = blocks
        .iter()
        .filter_map(|block| Some((block.proof.height(), block.receipts.clone()?)));
    let mut failures_by_height = fetch(chain, sources, source, receipts.collect()).await?;

    for block in blocks {
        block.revert_reasons = failures_by_height.remove(&block.proof.height());
    }
    Ok(())
}

/// Returns the encoded failures of blocks, as far as `source` or other peers have them. The blocks
/// are given by their heights and stored receipts.
///
/// # Errors
/// As [`add_failures`].
pub(super) async fn fetch(
    chain: &Chain,
    sources: &ChainDataSources,
    source: &Arc<dyn ChainDataSource>,
    receipts_by_height: Vec<(Height, Bytes)>,
) -> Result<BTreeMap<Height, Vec<u8>>, SourceError> {
    let mut search = RevertReasonFetch::default();
    for (height, receipts) in receipts_by_height {
        if failed_count(&receipts) > 0 {
            search
                .receipts_lacking_revert_reasons
                .insert(height, receipts);
        }
        // Scanning the receipts of many blocks must not starve other tasks.
        tokio::task::yield_now().await;
    }

    // Choose a few other peers to ask, validators first.
    let head = chain.head();
    let mut other_peers = sources.connected();
    other_peers.retain(|peer| Some(*peer) != source.peer());
    other_peers.sort_by_key(|peer| !head.next_block_validators.contains(peer));
    other_peers.truncate(MAX_OTHER_PEERS);
    let mut candidates: Vec<_> = other_peers
        .into_iter()
        .map(|peer| sources.peer(peer))
        .collect();

    // Ask the source of the blocks first if it is a validator, or if it is not a peer, in which
    // case the registry vouches for it. Otherwise ask it right after the validators.
    let is_validator = |candidate: &Arc<dyn ChainDataSource>| {
        candidate
            .peer()
            .is_some_and(|peer| head.next_block_validators.contains(&peer))
    };
    let source_index = if is_validator(source) || source.peer().is_none() {
        0
    } else {
        candidates.partition_point(is_validator)
    };
    candidates.insert(source_index, Arc::clone(source));

    // Only an error of the source of the blocks is reported. The other peers are best effort.
    let mut source_result = Ok(());
    for (index, candidate) in candidates.iter().enumerate() {
        let requests = search.request_missing(&**candidate);
        if index == source_index {
            source_result = requests.await;
        } else {
            let _ = require_speed(&**candidate, MinSpeed::PREFERRED, requests).await;
        }

        if search.receipts_lacking_revert_reasons.is_empty() {
            return Ok(search.revert_reasons_by_height);
        }
    }
    source_result?;
    Ok(search.revert_reasons_by_height)
}

/// The progress of collecting the failures of some blocks from several sources.
#[derive(Default)]
struct RevertReasonFetch {
    /// The stored receipts of the blocks whose failures are still missing.
    receipts_lacking_revert_reasons: BTreeMap<Height, Bytes>,
    /// The encoded failures that have arrived.
    revert_reasons_by_height: BTreeMap<Height, Vec<u8>>,
}

impl RevertReasonFetch {
    /// Asks one source for all failures that are still missing, in order of height.
    async fn request_missing(&mut self, source: &dyn ChainDataSource) -> Result<(), SourceError> {
        let mut next_height = Height(0);
        loop {
            let heights: Vec<Height> = self
                .receipts_lacking_revert_reasons
                .range(next_height..)
                .map(|(height, _)| *height)
                .take(MAX_FAILURE_BLOCKS)
                .collect();
            if heights.is_empty() {
                return Ok(());
            }

            let request = borsh::to_vec(&SnapshotRequest::Failures(heights.clone()))
                .expect("writing to a Vec does not fail");
            let answer = retry_while_declined(|| source.state(request.clone().into())).await?;
            let block_failures = match answer.and_then(|bytes| borsh::from_slice(&bytes).ok()) {
                Some(SnapshotAnswer::Failures(list)) if !list.is_empty() => list,
                // The source serves no failures, or its answer is unusable.
                _ => return Ok(()),
            };

            // The answer may cover only the first heights. The next request asks for the others.
            for (height, encoded) in heights.into_iter().zip(block_failures) {
                next_height = height.next();

                let matches_receipts = |encoded: &Vec<u8>| {
                    decode_receipts(&self.receipts_lacking_revert_reasons[&height])
                        .is_ok_and(|mut receipts| failures::attach(&mut receipts, encoded))
                };
                if let Some(encoded) = encoded.filter(matches_receipts) {
                    self.receipts_lacking_revert_reasons.remove(&height);
                    self.revert_reasons_by_height.insert(height, encoded);
                }
                tokio::task::yield_now().await;
            }
        }
    }
}
