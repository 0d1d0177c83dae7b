//! The requests that state sync sends to the peer whose state it downloads.
//!
//! The *served block* is the block whose state the peer serves.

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

/// Limit on the requests for a served block while the peer's checkpoint is from an old epoch. The
/// peer writes a new checkpoint once it has a block of the new epoch, which takes up to 5 s on an
/// idle chain.
const MAX_CHECKPOINT_ATTEMPTS: u32 = 20;
/// Interval between those requests.
const CHECKPOINT_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Sends the requests of one attempt at state sync to one peer, and counts the bytes received.
#[derive(Clone)]
pub(super) struct Session {
    /// All sources of this node, for data that the peer may lack.
    pub(super) sources: Sources,
    /// The peer, as a source.
    pub(super) source: Arc<dyn Source>,
    pub(super) peer: PublicKey,
    /// Size of the peer's answers so far, shared by all clones.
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

    /// Returns the size of the peer's answers so far.
    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Sends a request, and returns the decoded but unverified answer.
    pub(super) async fn ask(&self, request: &SnapshotRequest) -> Result<SnapshotAnswer, Failure> {
        let encoded = Bytes::from(borsh::to_vec(request).expect("writing to a Vec does not fail"));
        let answer = repeat_declined(|| self.source.state(encoded.clone()))
            .await
            .map_err(Failure::Request)?
            .ok_or(Failure::NotServed)?;

        self.received
            .fetch_add(answer.len() as u64, Ordering::Relaxed);
        SnapshotAnswer::try_from_slice(&answer).map_err(|_| Failure::Unreadable)
    }

    /// Returns the unverified served block: the one at `resume_height` if the peer still serves
    /// that state, and otherwise a newer one.
    ///
    /// If the block states an epoch before `trusted_epoch`, waits a while for a newer checkpoint.
    pub(super) async fn head(
        &self,
        spec: &ChainSpec,
        resume_height: Option<Height>,
        trusted_epoch: Epoch,
    ) -> Result<RawBlock, Failure> {
        let mut preferred_height = resume_height;
        let mut attempts = 1;
        loop {
            let request = SnapshotRequest::Head(preferred_height);
            let SnapshotAnswer::Head(answer) = self.ask(&request).await? else {
                return Err(Failure::Unreadable);
            };

            let served_block = RawBlock::from(answer);
            let served_epoch = served_block.epoch(spec);
            if served_epoch >= trusted_epoch {
                return Ok(served_block);
            }
            if attempts == MAX_CHECKPOINT_ATTEMPTS {
                return Err(Failure::Copy(CopyFault::OldEpoch {
                    height: served_block.proof.height(),
                    found: served_epoch,
                    trusted: trusted_epoch,
                }));
            }

            // This state is too old to be accepted, so stop trying to resume its download.
            preferred_height = None;
            attempts += 1;
            tokio::time::sleep(CHECKPOINT_RETRY_INTERVAL).await;
        }
    }

    /// Returns the next blocks above `after` that start epochs, up to `served_height`. Returns
    /// `None` if there are no more.
    pub(super) async fn epochs(
        &self,
        served_height: Height,
        after: Height,
    ) -> Result<Option<Vec<RawBlock>>, Failure> {
        let request = SnapshotRequest::Epochs {
            head: served_height,
            after,
        };
        let SnapshotAnswer::Epochs(blocks) = self.ask(&request).await? else {
            return Err(Failure::Unreadable);
        };

        if blocks.is_empty() {
            return Ok(None);
        }
        Ok(Some(blocks.into_iter().map(RawBlock::from).collect()))
    }

    /// Returns up to `count` unverified blocks from `first` on.
    pub(super) async fn blocks(
        &self,
        first: Height,
        count: u32,
    ) -> Result<Vec<SyncBlock>, Failure> {
        let blocks = repeat_declined(|| self.source.blocks(first, count))
            .await
            .map_err(Failure::Request)?;

        let bytes: usize = blocks.iter().map(|fetched| fetched.block.len()).sum();
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(blocks)
    }

    /// Returns the unverified receipts of one block, if the peer has them.
    pub(super) async fn receipts(&self, height: Height) -> Result<Option<Bytes>, Failure> {
        let mut receipts = repeat_declined(|| self.source.receipts(height, 1))
            .await
            .map_err(Failure::Request)?;
        Ok(receipts.pop())
    }

    /// Checks that the peer's chain starts from this node's genesis, unless the peer has pruned its
    /// first block. The genesis validators have signed that block, which commits to the hash of the
    /// genesis block, and thus to the genesis state root.
    pub(super) async fn check_genesis(&self, spec: &Arc<ChainSpec>) -> Result<(), Failure> {
        let Some(fetched) = self.blocks(spec.origin().first_block(), 1).await?.pop() else {
            return Ok(());
        };
        let first_block = RawBlock {
            records: fetched.records.into_iter().map(Arc::new).collect(),
            block: fetched.block,
            proof: fetched.proof,
        };

        let mut survey = EpochSurvey::new(Arc::clone(spec));
        let verify_task = tokio::task::spawn_blocking(move || survey.follow(&first_block));
        verify_task.await?.map_err(|_| Failure::OtherGenesis)
    }
}
