//! Fetches the [failures](axolotl_ledger::failures) of blocks that this node did not execute.
//!
//! Nothing proves them, so validators are asked before other peers. A peer lacks those of the blocks that it stored under an earlier
//! release.

use std::{collections::BTreeMap, sync::Arc};

use alloy_primitives::Bytes;
use axolotl_chain::{Chain, MAX_FAILURE_BLOCKS, Replacement, SnapshotAnswer, SnapshotRequest};
use axolotl_common::Height;
use axolotl_ledger::failures;
use axolotl_network::limits::MAX_SYNC_REQUEST_BYTES;
use axolotl_storage::block_log::{decode_receipts, failed_count};

use super::{Source, SourceError, Sources, repeat_declined};

const _: () = assert!(MAX_FAILURE_BLOCKS * size_of::<Height>() < MAX_SYNC_REQUEST_BYTES);
/// Most peers that are asked beside the source: nobody has the failures of blocks from before an upgrade.
const MAX_OTHER_PEERS: usize = 4;

/// Adds their failures to blocks that `source` gave.
///
/// # Errors
/// When some are missing and `source` did not answer. It may have them.
pub async fn add_failures(
    chain: &Chain,
    sources: &Sources,
    source: &Arc<dyn Source>,
    blocks: &mut [Replacement],
) -> Result<(), SourceError> {
    let receipts = blocks
        .iter()
        .filter_map(|block| Some((block.proof.height(), block.receipts.clone()?)));
    let mut found = fetch(chain, sources, source, receipts.collect()).await?;
    for block in blocks {
        block.failures = found.remove(&block.proof.height());
    }
    Ok(())
}

/// Returns the failures that peers know of the blocks with these stored receipts.
pub(super) async fn fetch(
    chain: &Chain,
    sources: &Sources,
    source: &Arc<dyn Source>,
    receipts: Vec<(Height, Bytes)>,
) -> Result<BTreeMap<Height, Vec<u8>>, SourceError> {
    let mut search = Search::default();
    for (height, receipts) in receipts {
        if failed_count(&receipts) > 0 {
            search.wanted.insert(height, receipts);
        }
        tokio::task::yield_now().await;
    }
    let head = chain.head();
    let is_validator = |source: &Arc<dyn Source>| {
        source
            .peer()
            .is_some_and(|peer| head.validators.contains(&peer))
    };
    let mut peers = sources.connected();
    peers.retain(|peer| Some(*peer) != source.peer());
    peers.sort_by_key(|peer| !head.validators.contains(peer));
    peers.truncate(MAX_OTHER_PEERS);
    let mut asked: Vec<_> = peers.into_iter().map(|peer| sources.peer(peer)).collect();
    // The registry vouches for a source that is not a peer.
    let place = if is_validator(source) || source.peer().is_none() {
        0
    } else {
        asked.partition_point(is_validator)
    };
    asked.insert(place, Arc::clone(source));
    let mut of_source = Ok(());
    for (index, asked) in asked.iter().enumerate() {
        let outcome = search.ask(&**asked).await;
        if search.wanted.is_empty() {
            return Ok(search.found);
        }
        if index == place {
            of_source = outcome;
        }
    }
    of_source.map(|()| search.found)
}

#[derive(Default)]
struct Search {
    /// Stored receipts of the blocks whose failures are missing.
    wanted: BTreeMap<Height, Bytes>,
    found: BTreeMap<Height, Vec<u8>>,
}

impl Search {
    async fn ask(&mut self, source: &dyn Source) -> Result<(), SourceError> {
        let mut next = Height(0);
        loop {
            let heights: Vec<Height> = self
                .wanted
                .range(next..)
                .map(|(height, _)| *height)
                .take(MAX_FAILURE_BLOCKS)
                .collect();
            if heights.is_empty() {
                return Ok(());
            }
            let request = borsh::to_vec(&SnapshotRequest::Failures(heights.clone()))
                .expect("writing to a Vec does not fail");
            let answer = repeat_declined(|| source.state(request.clone().into())).await?;
            let answers = match answer.and_then(|bytes| borsh::from_slice(&bytes).ok()) {
                Some(SnapshotAnswer::Failures(answers)) if !answers.is_empty() => answers,
                _ => return Ok(()),
            };
            for (height, encoded) in heights.into_iter().zip(answers) {
                next = height.next();
                let fits = |encoded: &Vec<u8>| {
                    decode_receipts(&self.wanted[&height])
                        .is_ok_and(|mut receipts| failures::attach(&mut receipts, encoded))
                };
                if let Some(encoded) = encoded.filter(fits) {
                    self.wanted.remove(&height);
                    self.found.insert(height, encoded);
                }
                tokio::task::yield_now().await;
            }
        }
    }
}
