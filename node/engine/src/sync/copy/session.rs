//! What is asked of the peer whose state is copied.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use alloy_primitives::Bytes;
use axolotl_chain::{CopyFault, EpochSurvey, RawBlock, SnapshotAnswer, SnapshotRequest};
use axolotl_common::{Epoch, Height, PublicKey};
use axolotl_ledger::ChainSpec;
use axolotl_network::SyncBlock;
use borsh::BorshDeserialize;

use super::Failure;
use crate::sync::{Source, Sources, repeat_declined};

/// A peer whose checkpoint is of an old epoch writes a new one, once it has a block of the new epoch: within 5 s on an idle
/// chain. It is asked again so often, at this interval.
const EPOCH_ATTEMPTS: u32 = 20;
const EPOCH_INTERVAL: Duration = Duration::from_millis(500);

/// A copy from one peer.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) sources: Sources,
    pub(super) source: Arc<dyn Source>,
    pub(super) peer: PublicKey,
    /// Bytes of its answers so far.
    received: Arc<AtomicU64>,
}

impl Session {
    pub(super) fn new(sources: Sources, peer: PublicKey) -> Self {
        Self {
            source: sources.peer(peer),
            sources,
            peer,
            received: Arc::default(),
        }
    }

    /// Bytes of its answers so far.
    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub(super) async fn ask(&self, request: &SnapshotRequest) -> Result<SnapshotAnswer, Failure> {
        let request = borsh::to_vec(request).expect("writing to a Vec does not fail");
        let request = Bytes::from(request);
        let answer = repeat_declined(|| self.source.state(request.clone())).await;
        let answer = answer.map_err(Failure::Request)?;
        let answer = answer.ok_or(Failure::NotServed)?;
        self.received
            .fetch_add(answer.len() as u64, Ordering::Relaxed);
        SnapshotAnswer::try_from_slice(&answer).map_err(|_| Failure::Unreadable)
    }

    /// Returns the block whose state is served: the one at height `former`, if it still is. Waits for a newer one where it is of
    /// an epoch before `trusted`, as far as the peer says.
    pub(super) async fn head(
        &self,
        spec: &ChainSpec,
        former: Option<Height>,
        trusted: Epoch,
    ) -> Result<RawBlock, Failure> {
        let (mut wanted, mut attempts) = (former, 1);
        loop {
            let SnapshotAnswer::Head(head) = self.ask(&SnapshotRequest::Head(wanted)).await? else {
                return Err(Failure::Unreadable);
            };
            let head = RawBlock::from(head);
            let (height, found) = (head.proof.height(), head.epoch(spec));
            if found >= trusted {
                return Ok(head);
            }
            if attempts == EPOCH_ATTEMPTS {
                return Err(Failure::Copy(CopyFault::OldEpoch {
                    height,
                    found,
                    trusted,
                }));
            }
            (wanted, attempts) = (None, attempts + 1);
            tokio::time::sleep(EPOCH_INTERVAL).await;
        }
    }

    /// Returns the next blocks that begin epochs; `None` after the last one up to the served block.
    pub(super) async fn epochs(
        &self,
        head: Height,
        after: Height,
    ) -> Result<Option<Vec<RawBlock>>, Failure> {
        let request = SnapshotRequest::Epochs { head, after };
        let SnapshotAnswer::Epochs(blocks) = self.ask(&request).await? else {
            return Err(Failure::Unreadable);
        };
        let blocks: Vec<RawBlock> = blocks.into_iter().map(RawBlock::from).collect();
        Ok((!blocks.is_empty()).then_some(blocks))
    }

    pub(super) async fn blocks(
        &self,
        first: Height,
        count: u32,
    ) -> Result<Vec<SyncBlock>, Failure> {
        let blocks = repeat_declined(|| self.source.blocks(first, count)).await;
        let blocks = blocks.map_err(Failure::Request)?;
        let bytes: usize = blocks.iter().map(|one| one.block.len()).sum();
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(blocks)
    }

    pub(super) async fn receipts(&self, block: Height) -> Result<Option<Bytes>, Failure> {
        let receipts = repeat_declined(|| self.source.receipts(block, 1)).await;
        Ok(receipts.map_err(Failure::Request)?.pop())
    }

    /// Checks that the chain of the peer begins with the genesis of this node, if the peer still has its first block. The first
    /// validators have signed that block, which names the hash of block 0 and so the root of its state.
    pub(super) async fn check_genesis(&self, spec: &Arc<ChainSpec>) -> Result<(), Failure> {
        let Some(first) = self.blocks(spec.origin().first_block(), 1).await?.pop() else {
            return Ok(());
        };
        let first = RawBlock {
            records: first.records.into_iter().map(Arc::new).collect(),
            block: first.block,
            proof: first.proof,
        };
        let mut survey = EpochSurvey::new(Arc::clone(spec));
        let followed = tokio::task::spawn_blocking(move || survey.follow(&first));
        followed.await?.map_err(|_| Failure::OtherGenesis)
    }
}
