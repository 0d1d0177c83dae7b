//! An upstream as a data source for sync, backfill and repair, which verify all that they receive.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use alloy_primitives::Bytes;
use axolotl_chain::{ServedBlock, SnapshotRequest};
use axolotl_common::{Epoch, Height, PublicKey};
use axolotl_engine::sync::{ChainDataSource, SourceError, SourceFuture};
use axolotl_jsonrpc::reasons::BLOCK_NOT_HELD;
use axolotl_network::{
    PeerFault, RequestError, SyncBlock, limits::SYNC_TIMEOUT, speed::ByteCounter,
};
use axolotl_rpc::{
    ErrorKind,
    followers::protocol::{Announcement, SyncRequest},
};
use borsh::BorshDeserialize;
use reqwest::StatusCode;
use tokio::sync::Semaphore;

use super::{
    Follower,
    endpoint::{UpstreamClient, UpstreamFailure},
};

/// The limit on concurrent requests to one upstream, which bounds the memory for its responses. It
/// allows the four parts that state sync fetches at once, plus the request that keeps the upstream
/// serving that state.
const MAX_CONCURRENT_REQUESTS: usize = 5;

pub(super) struct UpstreamSource {
    follower: Arc<Follower>,
    /// The upstream's position in the settings.
    upstream_index: usize,
    request_permits: Semaphore,
    /// Whether the upstream has refused a block that it still announces, and has not been banned
    /// for that yet.
    has_withheld_block: AtomicBool,
    /// Whether the upstream has delivered a block below the oldest that it announces, and has
    /// refused none since.
    serves_blocks_below_announced: AtomicBool,
}

pub(super) fn sync_block(served: ServedBlock) -> SyncBlock {
    SyncBlock {
        records: served.epoch_records,
        encoded_block: served.encoded_block.into(),
        finality_proof: served.proof,
    }
}

impl UpstreamSource {
    pub(super) fn new(follower: Arc<Follower>, index: usize) -> Self {
        Self {
            follower,
            upstream_index: index,
            request_permits: Semaphore::new(MAX_CONCURRENT_REQUESTS),
            has_withheld_block: AtomicBool::new(false),
            serves_blocks_below_announced: AtomicBool::new(false),
        }
    }

    fn endpoint(&self) -> &UpstreamClient {
        &self.follower.upstreams[self.upstream_index].endpoint
    }

    /// Bans the upstream, and wakes its polling task, which withdraws the upstream from sync.
    pub(super) fn strike(&self, failure: UpstreamFailure) {
        self.follower.upstream_roster.lock().strike(
            self.upstream_index,
            failure,
            self.follower.now(),
        );
        self.follower.upstreams[self.upstream_index]
            .promotion_or_ban_signal
            .notify_one();
    }

    /// Returns whether the upstream delivers a block below the oldest that it announces. A gateway
    /// announces the blocks of one of its nodes, but passes a request on to any that can answer.
    pub(super) async fn serves_older_block(&self, height: Height) -> bool {
        if self.serves_blocks_below_announced.load(Ordering::Relaxed) {
            return true;
        }

        let answer = self.block_list(SyncRequest::Blocks(height, 1), 1).await;
        let is_served = answer.is_ok_and(|blocks| !blocks.is_empty());
        self.serves_blocks_below_announced
            .store(is_served, Ordering::Relaxed);
        is_served
    }

    /// Finds out whether the upstream withholds a block that it has refused. Its last announcement
    /// cannot tell, because the upstream may have pruned the block since.
    async fn examine_refusal(&self, refused: Height) -> Result<(), SourceError> {
        self.serves_blocks_below_announced
            .store(false, Ordering::Relaxed);

        let request = SyncRequest::Head {
            height: Height(0),
            epoch: Epoch(0),
            wants_blocks: false,
        };
        let answer = self.ask(request).await?.unwrap_or_default();
        let announced = Announcement::try_from_slice(&answer)
            .map_err(|_| self.handle_failure(UpstreamFailure::Malformed))?;

        if (announced.oldest_height..=announced.head_height).contains(&refused) {
            self.has_withheld_block.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Converts a failure into an error for sync. Bans the upstream if its response was oversized
    /// or malformed.
    fn handle_failure(&self, failure: UpstreamFailure) -> SourceError {
        let is_busy = match &failure {
            UpstreamFailure::Refused(refusal) => refusal.code == ErrorKind::Limit as i64,
            UpstreamFailure::Status { status, .. } => *status == StatusCode::TOO_MANY_REQUESTS,
            _ => false,
        };

        if matches!(
            failure,
            UpstreamFailure::TooLarge | UpstreamFailure::Malformed
        ) {
            self.strike(failure.clone());
        }

        if is_busy {
            RequestError::Busy.into()
        } else {
            SourceError::Other(Arc::new(failure))
        }
    }

    /// Returns the Borsh-encoded answer to a request, or `None` if the upstream lacks the block.
    async fn ask(&self, request: SyncRequest) -> Result<Option<Vec<u8>>, SourceError> {
        let _permit = self.request_permits.acquire().await;
        match self.endpoint().sync_bytes(&request, SYNC_TIMEOUT).await {
            Err(UpstreamFailure::Refused(refusal))
                if refusal.reason.as_deref() == Some(BLOCK_NOT_HELD) =>
            {
                Ok(None)
            }
            answer => answer
                .map(Some)
                .map_err(|failure| self.handle_failure(failure)),
        }
    }

    /// Requests a list of at most `max_items` items.
    async fn list<T: BorshDeserialize>(
        &self,
        request: SyncRequest,
        max_items: u32,
    ) -> Result<Vec<T>, SourceError> {
        let Some(bytes) = self.ask(request).await? else {
            return Ok(Vec::new());
        };

        // Check Borsh's length prefix before decoding, because short items take more space in
        // memory than on the wire.
        let has_too_many_items = bytes
            .first_chunk()
            .is_some_and(|length| u32::from_le_bytes(*length) > max_items);
        if has_too_many_items {
            return Err(self.handle_failure(UpstreamFailure::TooLarge));
        }
        borsh::from_slice(&bytes).map_err(|_| self.handle_failure(UpstreamFailure::Malformed))
    }

    fn block_list(&self, request: SyncRequest, max_items: u32) -> SourceFuture<'_, Vec<SyncBlock>> {
        Box::pin(async move {
            let blocks: Vec<ServedBlock> = self.list(request, max_items).await?;
            Ok(blocks.into_iter().map(sync_block).collect())
        })
    }
}

impl fmt::Display for UpstreamSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.endpoint().fmt(f)
    }
}

impl ChainDataSource for UpstreamSource {
    fn peer(&self) -> Option<PublicKey> {
        Some(self.endpoint().key())
    }

    fn blocks(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<SyncBlock>> {
        Box::pin(async move {
            let blocks = self
                .block_list(SyncRequest::Blocks(first, count), count)
                .await?;
            if blocks.is_empty() {
                self.examine_refusal(first).await?;
            }
            Ok(blocks)
        })
    }

    fn old_blocks(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<SyncBlock>> {
        self.block_list(SyncRequest::OldBlocks(first, count), count)
    }

    fn receipts(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<Bytes>> {
        Box::pin(async move {
            let receipts: Vec<Vec<u8>> = self
                .list(SyncRequest::Receipts(first, count), count)
                .await?;
            Ok(receipts.into_iter().map(Bytes::from).collect())
        })
    }

    fn state(&self, request: Bytes) -> SourceFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let request =
                SnapshotRequest::try_from_slice(&request).expect("state sync has encoded it");
            let answer = self
                .ask(SyncRequest::State(request))
                .await?
                .map(Bytes::from);

            // The answer is a Borsh-encoded `Option`, whose first byte is 1 for `Some`.
            Ok(answer
                .filter(|bytes| bytes.first() == Some(&1))
                .map(|bytes| bytes.slice(1..)))
        })
    }

    fn received_bytes(&self) -> Option<&ByteCounter> {
        Some(&self.endpoint().received_sync_bytes)
    }

    fn charge(&self, fault: PeerFault) {
        // Sync charges every empty answer, even for a block that the upstream has pruned, so
        // an empty answer leads to a ban only if `examine_refusal` found the block withheld.
        if fault != PeerFault::Unanswered {
            self.strike(UpstreamFailure::Invalid);
        } else if self.has_withheld_block.swap(false, Ordering::Relaxed) {
            self.strike(UpstreamFailure::Withheld);
        }
    }
}
