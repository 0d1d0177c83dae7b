//! The requests that state sync sends to the peer whose state it downloads.
//!
//! The *served block* is the block whose state the peer serves.

use std::{sync::Arc, time::Duration};

use alloy_primitives::Bytes;
use axolotl_chain::{EpochWalkDryRun, RawBlock, SnapshotAnswer, SnapshotRequest, StateSyncFault};
use axolotl_common::{Epoch, Height, PublicKey};
use axolotl_ledger::ChainSpec;
use axolotl_network::{
    SyncBlock,
    speed::{ByteCounter, MinSpeed},
};
use borsh::BorshDeserialize;

use super::StateSyncAttemptError;
use crate::sync::{
    ChainDataSource, ChainDataSources, SourceError, require_speed, retry_while_declined,
};

/// Limit on the requests for a served block while the peer's checkpoint is from an old epoch. The
/// peer writes a new checkpoint once it has a block of the new epoch, which takes up to 5 s on an
/// idle chain.
const MAX_CHECKPOINT_ATTEMPTS: u32 = 20;
/// Interval between those requests.
const CHECKPOINT_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Sends the requests of one attempt at state sync to one peer.
#[derive(Clone)]
pub(super) struct StateSyncSession {
    /// All sources of this node, for data that the peer may lack.
    pub(super) sources: ChainDataSources,
    /// The peer, as a source.
    pub(super) source: Arc<dyn ChainDataSource>,
    pub(super) peer: PublicKey,
    /// The speed that the peer must keep, over all requests together.
    pub(super) min_speed: MinSpeed,
}

impl StateSyncSession {
    pub(super) fn new(sources: ChainDataSources, peer: PublicKey, min_speed: MinSpeed) -> Self {
        Self {
            source: sources.peer(peer),
            sources,
            peer,
            min_speed,
        }
    }

    /// Returns the size of the peer's answers so far.
    pub(super) fn received_bytes(&self) -> u64 {
        self.source.received_bytes().map_or(0, ByteCounter::total)
    }

    /// Waits for an answer for as long as the peer keeps its minimum speed.
    pub(super) async fn at_min_speed<T>(
        &self,
        request: impl Future<Output = Result<T, SourceError>>,
    ) -> Result<T, StateSyncAttemptError> {
        require_speed(&*self.source, self.min_speed, Box::pin(request))
            .await?
            .map_err(StateSyncAttemptError::Request)
    }

    /// Sends a request, and returns the decoded but unverified answer.
    pub(super) async fn request(
        &self,
        request: &SnapshotRequest,
    ) -> Result<SnapshotAnswer, StateSyncAttemptError> {
        let encoded = Bytes::from(borsh::to_vec(request).expect("writing to a Vec does not fail"));
        let answer = self
            .at_min_speed(retry_while_declined(|| self.source.state(encoded.clone())))
            .await?
            .ok_or(StateSyncAttemptError::NotServed)?;

        SnapshotAnswer::try_from_slice(&answer).map_err(|_| StateSyncAttemptError::MalformedAnswer)
    }

    /// Returns the unverified served block: the one at `resume_height` if the peer still serves
    /// that state, and otherwise a newer one.
    ///
    /// If the block states an epoch before `trusted_epoch`, waits a while for a newer checkpoint.
    pub(super) async fn served_block(
        &self,
        spec: &ChainSpec,
        resume_height: Option<Height>,
        trusted_epoch: Epoch,
    ) -> Result<RawBlock, StateSyncAttemptError> {
        let mut preferred_height = resume_height;
        let mut attempts = 1;
        loop {
            let request = SnapshotRequest::Head(preferred_height);
            let SnapshotAnswer::Head(answer) = self.request(&request).await? else {
                return Err(StateSyncAttemptError::MalformedAnswer);
            };

            let served_block = RawBlock::from(answer);
            let served_epoch = served_block.vouching_epoch(spec);
            if served_epoch >= trusted_epoch {
                return Ok(served_block);
            }
            if attempts == MAX_CHECKPOINT_ATTEMPTS {
                return Err(StateSyncAttemptError::VerificationOrStorage(
                    StateSyncFault::OldEpoch {
                        height: served_block.proof.height(),
                        block_epoch: served_epoch,
                        newest_known_epoch: trusted_epoch,
                    },
                ));
            }

            // This state is too old to be accepted, so stop trying to resume its download.
            preferred_height = None;
            attempts += 1;
            tokio::time::sleep(CHECKPOINT_RETRY_INTERVAL).await;
        }
    }

    /// Returns the next blocks above `after` that start epochs, up to `served_height`. Returns
    /// `None` if there are no more.
    pub(super) async fn epoch_blocks(
        &self,
        served_height: Height,
        after: Height,
    ) -> Result<Option<Vec<RawBlock>>, StateSyncAttemptError> {
        let request = SnapshotRequest::Epochs {
            target_height: served_height,
            last_known_epoch_block: after,
        };
        let SnapshotAnswer::Epochs(blocks) = self.request(&request).await? else {
            return Err(StateSyncAttemptError::MalformedAnswer);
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
    ) -> Result<Vec<SyncBlock>, StateSyncAttemptError> {
        let request = retry_while_declined(|| self.source.blocks(first, count));
        self.at_min_speed(request).await
    }

    /// Returns the unverified receipts of one block, if the peer has them.
    pub(super) async fn receipts(
        &self,
        height: Height,
    ) -> Result<Option<Bytes>, StateSyncAttemptError> {
        let request = retry_while_declined(|| self.source.receipts(height, 1));
        let mut receipts = self.at_min_speed(request).await?;
        Ok(receipts.pop())
    }

    /// Checks that the peer's chain starts from this node's genesis, unless the peer has pruned its
    /// first block. The genesis validators have signed that block, which commits to the hash of the
    /// genesis block, and thus to the genesis state root.
    pub(super) async fn check_genesis(
        &self,
        spec: &Arc<ChainSpec>,
    ) -> Result<(), StateSyncAttemptError> {
        let Some(fetched) = self.blocks(spec.origin().first_block(), 1).await?.pop() else {
            return Ok(());
        };
        let first_block = RawBlock {
            epoch_records: fetched.records.into_iter().map(Arc::new).collect(),
            encoded_block: fetched.encoded_block,
            proof: fetched.finality_proof,
        };

        let mut survey = EpochWalkDryRun::new(Arc::clone(spec));
        let verify_task = tokio::task::spawn_blocking(move || survey.follow(&first_block));
        verify_task
            .await?
            .map_err(|_| StateSyncAttemptError::OtherGenesis)
    }
}
