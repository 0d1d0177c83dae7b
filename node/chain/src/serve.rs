//! Serves [state sync](crate::StateSyncDownload) to other nodes, called *joiners* here.
//!
//! A joiner downloads the state of a checkpoint, whose block is its *target block*. Each checkpoint
//! leaves a read-only *view* of the store anyway, so serving it costs nothing but reads. However,
//! the store cannot reuse the pages that a view refers to, and its file grows while a view is held.
//! So views expire, and at most [`MAX_SERVED_CHECKPOINTS`] are held at once.

use std::{
    io,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use axolotl_common::{FinalityProof, Height, SignedRecord};
use axolotl_ledger::snapshot::{Part, PartRequest, StatePartLimits, read_part};
use axolotl_storage::state_store::CheckpointView;
use borsh::{BorshDeserialize, BorshSerialize};

use super::{Chain, RawBlock, StorageError, priority::at_low_priority};

/// Limit on the checkpoints that are served at once; further joiners must ask another node. Only
/// the oldest view determines how far the store's file grows, so the limit is about load: a machine
/// can serve this many joiners without slowing the chain down.
const MAX_SERVED_CHECKPOINTS: usize = 8;
/// How long a checkpoint is served after its last request, so that a restarted joiner can resume.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a checkpoint is served at most, unless an approved node is downloading it. A state of
/// 10 million accounts takes a few minutes.
const SERVED_CHECKPOINT_TTL: Duration = Duration::from_mins(30);
/// Limit on the gas above the last checkpoint that a joiner is left to execute: 2,000 transfers.
/// Writing a newer checkpoint is much faster, because the joiner must verify every signature.
pub(super) const MAX_REPLAYED_GAS: u64 = 42_000_000;
/// How long a joiner's first request waits for a newer checkpoint: well below the 8 s after which
/// the request fails.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which that checkpoint is requested again, since it cannot start while another one is
/// being written.
const CHECKPOINT_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Limit on an answer with blocks that begin epochs. Only a single block may exceed it.
const MAX_EPOCHS_ANSWER_BYTES: usize = 2 << 20;
/// Limit on the blocks whose failures are requested at once.
pub const MAX_FAILURE_BLOCKS: usize = 256;
/// An answer with failures ends with the first block that takes it past this size.
const FAILURES_ANSWER_BYTES: usize = 1 << 20;
/// Limit on the blocks that begin epochs in one answer.
const MAX_EPOCHS_ANSWER_BLOCKS: usize = 512;

/// A request of the state sync protocol.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum SnapshotRequest {
    /// Asks for the target block, whose state will be served. That is the block at the given height
    /// if its state is still served, and otherwise a newer one.
    Head(Option<Height>),
    /// Asks for the next blocks that begin epochs, in ascending order up to the target block.
    Epochs {
        /// Height of the target block.
        target_height: Height,
        /// Height of the last such block that the joiner already has.
        last_known_epoch_block: Height,
    },
    /// Asks for a part of the state.
    Part {
        /// Height of the target block.
        target_height: Height,
        /// Identifies the part.
        part: PartRequest,
    },
    /// Asks for the [failures](axolotl_ledger::failures) of these blocks, regardless of which state
    /// is served.
    Failures(Vec<Height>),
}

/// The answer to a [`SnapshotRequest`]. There is none if the state is no longer served.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum SnapshotAnswer {
    /// The target block.
    Head(ServedBlock),
    /// The next blocks that begin epochs. The list is empty when the joiner has them all.
    Epochs(Vec<ServedBlock>),
    /// The requested part of the state.
    Part(Part),
    /// The encoded failures of the first requested blocks, and of one at least. An item is `None`
    /// if the block's failures are unknown.
    Failures(#[borsh(deserialize_with = "bounded_failures")] Vec<Option<Vec<u8>>>),
}

/// Decodes a list of failures, but refuses one that is longer than any request allows. One byte can
/// decode to an item of 24 bytes, so a peer could otherwise waste this node's memory.
fn bounded_failures(reader: &mut impl io::Read) -> io::Result<Vec<Option<Vec<u8>>>> {
    let count = u32::deserialize_reader(reader)? as usize;
    if count > MAX_FAILURE_BLOCKS {
        return Err(io::ErrorKind::InvalidData.into());
    }
    (0..count)
        .map(|_| Option::deserialize_reader(reader))
        .collect()
}

/// A block with the proof that it is final, without receipts.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct ServedBlock {
    /// The records that took effect between the previous block and this one, in order.
    ///
    /// A target block instead comes with the records directly above it, if there are any. They name
    /// the block as their base, and so prove it in an epoch that has no block yet.
    pub epoch_records: Vec<SignedRecord>,
    pub encoded_block: Vec<u8>,
    /// Proof of finality.
    pub proof: FinalityProof,
}

impl From<RawBlock> for ServedBlock {
    fn from(raw: RawBlock) -> Self {
        let records = raw.epoch_records.iter().map(|signed| (**signed).clone());
        Self {
            epoch_records: records.collect(),
            encoded_block: raw.encoded_block.to_vec(),
            proof: raw.proof,
        }
    }
}

impl From<ServedBlock> for RawBlock {
    fn from(served: ServedBlock) -> Self {
        Self {
            epoch_records: served.epoch_records.into_iter().map(Arc::new).collect(),
            encoded_block: served.encoded_block.into(),
            proof: served.proof,
        }
    }
}

/// The checkpoints that are being served, newest last.
#[derive(Debug, Default)]
pub(super) struct ServedCheckpoints(Vec<ServedCheckpointView>);

/// The view of one checkpoint, and the times that decide when it expires.
#[derive(Debug)]
struct ServedCheckpointView {
    checkpoint_state: Arc<CheckpointView>,
    /// The time from which [`SERVED_CHECKPOINT_TTL`] is counted.
    ttl_started_at: Instant,
    /// When any node last asked for this checkpoint.
    last_request_at: Instant,
    /// When an approved node last asked for this checkpoint.
    last_approved_peer_request_at: Option<Instant>,
}

/// The priority of a node that requests state sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateSyncPriority {
    /// A node that has a seat or may get one. Healing may be waiting for this node, so it displaces
    /// other joiners, and has no time limit as long as it keeps downloading.
    Approved,
    /// Any other peer.
    Other,
}

impl ServedCheckpointView {
    /// Records a request for this checkpoint, and returns the view to answer it from.
    fn serve(&mut self, requester: StateSyncPriority, now: Instant) -> Arc<CheckpointView> {
        self.last_request_at = now;
        if requester == StateSyncPriority::Approved {
            self.last_approved_peer_request_at = Some(now);
        }
        Arc::clone(&self.checkpoint_state)
    }

    fn is_used_by_approved_node(&self, now: Instant) -> bool {
        self.last_approved_peer_request_at
            .is_some_and(|requested_at| now - requested_at < IDLE_TIMEOUT)
    }
}

impl ServedCheckpoints {
    /// Returns the view of the checkpoint at `height`, if it is still served.
    pub(super) fn at(
        &mut self,
        height: Height,
        requester: StateSyncPriority,
        now: Instant,
    ) -> Option<Arc<CheckpointView>> {
        Some(self.find_view(height)?.serve(requester, now))
    }

    /// Returns the view like [`Self::at`], for a request that advances a download. Such a request
    /// from an approved node restarts the view's time limit.
    pub(super) fn advance(
        &mut self,
        height: Height,
        requester: StateSyncPriority,
        now: Instant,
    ) -> Option<Arc<CheckpointView>> {
        let view = self.find_view(height)?;
        if requester == StateSyncPriority::Approved {
            view.ttl_started_at = now;
        }
        Some(view.serve(requester, now))
    }

    fn find_view(&mut self, height: Height) -> Option<&mut ServedCheckpointView> {
        self.0
            .iter_mut()
            .find(|view| view.checkpoint_state.height() == height.0)
    }

    /// Starts to serve the newest checkpoint to a joiner, and returns its view. Returns `None` if
    /// too many other checkpoints are being served.
    pub(super) fn begin(
        &mut self,
        newest: &Arc<CheckpointView>,
        requester: StateSyncPriority,
        now: Instant,
    ) -> Option<Arc<CheckpointView>> {
        self.expire(now);

        // If this checkpoint is already being served, restart its time limit for the new requester.
        // The limit exists because an old view makes the store's file grow, but the chain keeps the
        // view of its newest checkpoint open anyway.
        let height = Height(newest.height());
        if let Some(view) = self.find_view(height) {
            view.ttl_started_at = now;
            return Some(view.serve(requester, now));
        }

        // At the limit, only an approved node (a current or potential validator) is still served.
        // It evicts the oldest checkpoint that no other approved node is downloading.
        if self.0.len() >= MAX_SERVED_CHECKPOINTS {
            if requester != StateSyncPriority::Approved {
                return None;
            }
            let evicted_index = self
                .0
                .iter()
                .position(|view| !view.is_used_by_approved_node(now))?;
            self.0.remove(evicted_index);
        }

        self.0.push(ServedCheckpointView {
            checkpoint_state: Arc::clone(newest),
            ttl_started_at: now,
            last_request_at: now,
            last_approved_peer_request_at: None,
        });
        self.at(height, requester, now)
    }

    /// Returns the lowest height whose state is served. The blocks above it must not be pruned,
    /// because its joiners will need them.
    pub(super) fn lowest_height(&mut self, now: Instant) -> Option<Height> {
        self.expire(now);
        self.0
            .iter()
            .map(|view| Height(view.checkpoint_state.height()))
            .min()
    }

    /// Releases the views that are idle or past their time limit. Calling this after each
    /// checkpoint is enough, because a view costs nothing while the store is not written.
    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|view| {
            now - view.last_request_at < IDLE_TIMEOUT
                && now - view.ttl_started_at < SERVED_CHECKPOINT_TTL
        });
    }
}

/// Answers a request of the state sync protocol. Returns `None` if the joiner must start over, at
/// this node or another. The answer to its first request may wait for a checkpoint.
///
/// # Errors
/// If the store or the block log cannot be read.
pub fn serve_snapshot(
    chain: &Chain,
    request: &SnapshotRequest,
    requester: StateSyncPriority,
) -> Result<Option<SnapshotAnswer>, StorageError> {
    let now = Instant::now();
    match request {
        SnapshotRequest::Head(resumed_height) => {
            let Some(base) = select_checkpoint(chain, *resumed_height, requester, now)? else {
                return Ok(None);
            };
            let target_block = chain
                .shared
                .raw_block_for_state_sync(Height(base.height()))?;
            start_checkpoint_if_epoch_has_ended(chain, target_block.as_ref())?;
            Ok(target_block.map(|block| SnapshotAnswer::Head(block.into())))
        }

        SnapshotRequest::Failures(_) => {
            serve_from(chain, &chain.shared.layered_state.base(), request)
        }

        SnapshotRequest::Epochs {
            target_height: head,
            ..
        }
        | SnapshotRequest::Part {
            target_height: head,
            ..
        } => {
            let Some(base) = chain
                .shared
                .served_checkpoints
                .lock()
                .advance(*head, requester, now)
            else {
                return Ok(None);
            };
            serve_from(chain, &base, request)
        }
    }
}

/// Returns the view to serve to a joiner: that at `resumed_height` if it is still served, and
/// otherwise that of the newest checkpoint. Returns `None` if this node cannot serve a state now.
fn select_checkpoint(
    chain: &Chain,
    resumed_height: Option<Height>,
    requester: StateSyncPriority,
    now: Instant,
) -> Result<Option<Arc<CheckpointView>>, StorageError> {
    let served = &chain.shared.served_checkpoints;
    let resumed_view = resumed_height.and_then(|height| served.lock().at(height, requester, now));
    if resumed_view.is_some() {
        return Ok(resumed_view);
    }

    await_recent_checkpoint(chain)?;
    let newest = chain.shared.layered_state.base();
    if newest.height() == chain.origin().height().0 {
        // There is no checkpoint above the genesis yet. Request one now, so that the syncing peer's
        // next attempt need not wait for the first periodic checkpoint.
        chain.checkpoints().request(chain.head().height())?;
        return Ok(None);
    }

    Ok(served.lock().begin(&newest, requester, Instant::now()))
}

/// Starts a checkpoint if a newer epoch proves the head than proves `target_block`.
///
/// A joiner refuses the state of an epoch that has ended, and asks again. The newer checkpoint must
/// not wait for the next block: a chain without a quorum decides none until such nodes have joined.
fn start_checkpoint_if_epoch_has_ended(
    chain: &Chain,
    target_block: Option<&RawBlock>,
) -> Result<(), StorageError> {
    let head_block = chain
        .shared
        .raw_block_for_state_sync(chain.head().height())?;
    let target_epoch = target_block.map(|block| block.vouching_epoch(chain.spec()));
    let head_epoch = head_block.map(|block| block.vouching_epoch(chain.spec()));

    if target_epoch < head_epoch {
        chain.shared.ensure_not_failed()?;
        chain.shared.checkpointer.lock().make_due();
        chain
            .shared
            .remember_if_fatal(chain.checkpoints().start_if_due())?;
    }
    Ok(())
}

/// Waits a limited time for a newer checkpoint, if the blocks above the last one would take a
/// joiner long to execute.
fn await_recent_checkpoint(chain: &Chain) -> Result<(), StorageError> {
    let is_stale = || chain.shared.layered_state.gas_above_base() > MAX_REPLAYED_GAS;
    if !is_stale() {
        return Ok(());
    }

    // Syncing peers may trigger only one checkpoint per interval. If one already did, its height is
    // used again, so `checkpoint_height` may be below the head.
    let head = chain.head().height();
    let started_at = Instant::now();
    let interval = chain.shared.options.checkpoint_interval;
    let checkpoint_height = chain
        .shared
        .checkpointer
        .lock()
        .height_for_joiner(head, started_at, interval);

    while is_stale() {
        let is_written = chain.checkpoints().request(checkpoint_height)?;
        if is_written || started_at.elapsed() >= CHECKPOINT_TIMEOUT {
            break;
        }
        #[expect(clippy::disallowed_methods, reason = "on a thread for blocking work")]
        thread::sleep(CHECKPOINT_RETRY_INTERVAL);
    }
    Ok(())
}

/// Answers a request from the view `base`, and ignores the target height that the request names.
pub(super) fn serve_from(
    chain: &Chain,
    base: &CheckpointView,
    request: &SnapshotRequest,
) -> Result<Option<SnapshotAnswer>, StorageError> {
    match request {
        SnapshotRequest::Head(_) => {
            let target_block = chain
                .shared
                .raw_block_for_state_sync(Height(base.height()))?;
            Ok(target_block.map(|block| SnapshotAnswer::Head(block.into())))
        }

        SnapshotRequest::Epochs {
            last_known_epoch_block: after,
            ..
        } => {
            let mut blocks: Vec<ServedBlock> = Vec::new();
            let mut total_bytes = 0;
            for height in base.epoch_blocks(after.0, MAX_EPOCHS_ANSWER_BLOCKS)? {
                let Some(raw) = chain.shared.raw_block(Height(height))? else {
                    return Ok(None);
                };
                total_bytes += raw.size();
                if total_bytes > MAX_EPOCHS_ANSWER_BYTES && !blocks.is_empty() {
                    break;
                }
                blocks.push(raw.into());
            }
            Ok(Some(SnapshotAnswer::Epochs(blocks)))
        }

        SnapshotRequest::Failures(heights) => {
            let mut failures = Vec::new();
            let mut total_bytes = 0;
            for height in heights.iter().take(MAX_FAILURE_BLOCKS) {
                let encoded = chain.shared.block_log.failures(*height)?;
                total_bytes += encoded.as_ref().map_or(0, Vec::len);
                failures.push(encoded);
                if total_bytes > FAILURES_ANSWER_BYTES {
                    break;
                }
            }
            Ok(Some(SnapshotAnswer::Failures(failures)))
        }

        SnapshotRequest::Part { part, .. } => {
            // Read at low priority, so that on a busy machine the syncing peer waits, not
            // consensus.
            let contents = at_low_priority(|| read_part(base, part, StatePartLimits::default()))??;
            Ok(contents.map(SnapshotAnswer::Part))
        }
    }
}
