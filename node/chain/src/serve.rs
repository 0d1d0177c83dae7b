//! Answers nodes that copy the state ([`crate::StateCopy`]).
//!
//! What is copied is the state of a checkpoint, from the view of the store that each checkpoint leaves anyway: serving it
//! costs nothing but reading. While a view is held, the store's file cannot reuse the pages that it shows, so it is held for
//! a short time only, and at most [`MAX_SERVED`] are.

use std::{
    io,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use axolotl_common::{BlockProof, Height, SignedRecord};
use axolotl_ledger::snapshot::{Part, PartLimits, PartRequest, read_part};
use axolotl_storage::state_store::Base;
use borsh::{BorshDeserialize, BorshSerialize};

use super::{Chain, RawBlock, StorageError, priority::at_low_priority};

/// Checkpoints that are served at a time; further nodes ask elsewhere. The oldest view alone decides how far the file of the
/// store grows. As many nodes copy as a machine serves without being slower for the chain.
const MAX_SERVED: usize = 8;
/// A checkpoint is served for so long after it was last asked for: a node that was restarted goes on with its copy.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A checkpoint is served for no longer than this, unless an approved node is copying it: 10 million accounts take some minutes.
const SERVED_MAX: Duration = Duration::from_secs(30 * 60);
/// Gas above the last checkpoint that a joiner is left to execute: 2,000 transfers. A checkpoint stores changes much faster than a
/// joiner executes them, since that has seen none of their signatures.
pub(super) const MAX_REPLAYED_GAS: u64 = 42_000_000;
/// Time for which a joiner's first request waits for a newer checkpoint: well below the 8 s after which the request fails.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which that checkpoint is requested again: it cannot start while another one is being written.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(10);
/// Blocks with records are sent until an answer has so many bytes, and one at least.
const EPOCHS_BYTES: usize = 2 << 20;
/// Most blocks whose failures are asked for at once.
pub const MAX_FAILURE_BLOCKS: usize = 256;
/// Failures are sent until an answer has so many bytes.
const FAILURES_BYTES: usize = 1 << 20;
/// Most blocks with records that are looked up for one answer.
const MAX_EPOCHS: usize = 512;

/// A request of a node that copies the state.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum SnapshotRequest {
    /// The block whose state can be copied: the one at this height if its state is still served, else a newer one.
    Head(Option<Height>),
    /// The blocks above `after` that begin epochs, in order; none above the block whose state is served.
    Epochs {
        /// Height of the block whose state is served.
        head: Height,
        /// Height of the last one that is known.
        after: Height,
    },
    /// A part of the state.
    Part {
        /// Height of the block whose state is served.
        head: Height,
        /// The part.
        part: PartRequest,
    },
    /// The [failures](axolotl_ledger::failures) of these blocks, whichever state is served. Earlier releases give no answer.
    Failures(Vec<Height>),
}

/// The answer. There is none where the state is not served any more.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum SnapshotAnswer {
    /// The block whose state can be copied.
    Head(ServedBlock),
    /// Blocks that begin epochs; none after the last.
    Epochs(Vec<ServedBlock>),
    /// The part of the state.
    Part(Part),
    /// The encoded failures of the first blocks that were asked for, and at least of one; `None` where they are unknown.
    Failures(#[borsh(deserialize_with = "bounded_failures")] Vec<Option<Vec<u8>>>),
}

/// Refuses a longer list than can be asked for: one byte of it decodes to 24.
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
    /// The records that took force between the block before and this one, in order. With the block whose state is served come
    /// those above it, if there are any: they name it, which proves it in their epoch before that has a block.
    pub records: Vec<SignedRecord>,
    /// The encoded block.
    pub block: Vec<u8>,
    /// Proof of finality.
    pub proof: BlockProof,
}

impl From<RawBlock> for ServedBlock {
    fn from(raw: RawBlock) -> Self {
        let records = raw.records.iter().map(|signed| (**signed).clone());
        Self {
            records: records.collect(),
            block: raw.block.to_vec(),
            proof: raw.proof,
        }
    }
}

impl From<ServedBlock> for RawBlock {
    fn from(served: ServedBlock) -> Self {
        Self {
            records: served.records.into_iter().map(Arc::new).collect(),
            block: served.block.into(),
            proof: served.proof,
        }
    }
}

/// The checkpoints that are served, the newest last.
#[derive(Debug, Default)]
pub(super) struct Served(Vec<View>);

#[derive(Debug)]
struct View {
    base: Arc<Base>,
    since: Instant,
    used: Instant,
    /// When an approved node last asked for it.
    approved: Option<Instant>,
}

/// Who copies the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// A node that has or may get a seat. Healing may wait for it, so it displaces others and has no time limit while it progresses.
    Approved,
    /// Any other peer.
    Other,
}

impl View {
    fn serve(&mut self, requester: Requester, now: Instant) -> Arc<Base> {
        self.used = now;
        if requester == Requester::Approved {
            self.approved = Some(now);
        }
        Arc::clone(&self.base)
    }

    fn is_approved(&self, now: Instant) -> bool {
        self.approved.is_some_and(|at| now - at < IDLE_TIMEOUT)
    }
}

impl Served {
    /// Returns the view at a height, if it is still served.
    pub(super) fn at(
        &mut self,
        head: Height,
        requester: Requester,
        now: Instant,
    ) -> Option<Arc<Base>> {
        Some(self.view(head)?.serve(requester, now))
    }

    /// As [`Self::at`], for the next part of a copy. That restarts the time limit of an approved node.
    pub(super) fn advance(
        &mut self,
        head: Height,
        requester: Requester,
        now: Instant,
    ) -> Option<Arc<Base>> {
        let view = self.view(head)?;
        if requester == Requester::Approved {
            view.since = now;
        }
        Some(view.serve(requester, now))
    }

    fn view(&mut self, head: Height) -> Option<&mut View> {
        self.0.iter_mut().find(|view| view.base.height() == head.0)
    }

    /// Returns the view of the last checkpoint for a node that begins, unless too many others are served.
    pub(super) fn begin(
        &mut self,
        newest: &Arc<Base>,
        requester: Requester,
        now: Instant,
    ) -> Option<Arc<Base>> {
        self.expire(now);
        if let Some(known) = self.view(Height(newest.height())) {
            // It costs nothing while it is the last one.
            known.since = now;
            return Some(known.serve(requester, now));
        }
        if self.0.len() >= MAX_SERVED {
            let displaced = self.0.iter().position(|view| !view.is_approved(now));
            self.0
                .remove(displaced.filter(|_| requester == Requester::Approved)?);
        }
        self.0.push(View {
            base: Arc::clone(newest),
            since: now,
            used: now,
            approved: None,
        });
        self.at(Height(newest.height()), requester, now)
    }

    /// Returns the lowest height whose state is served: who copies it needs the blocks above.
    pub(super) fn lowest(&mut self, now: Instant) -> Option<Height> {
        self.expire(now);
        let heights = self.0.iter().map(|view| Height(view.base.height()));
        heights.min()
    }

    /// Ends what nobody asks for any more. Called after each checkpoint: a view costs nothing while nothing is written.
    pub(super) fn expire(&mut self, now: Instant) {
        self.0
            .retain(|view| now - view.used < IDLE_TIMEOUT && now - view.since < SERVED_MAX);
    }
}

/// Answers a node that copies the state; `None` when it has to begin again, here or elsewhere. The first answer may wait
/// for a checkpoint.
///
/// # Errors
/// When the store or the block log cannot be read.
pub fn serve_snapshot(
    chain: &Chain,
    request: &SnapshotRequest,
    requester: Requester,
) -> Result<Option<SnapshotAnswer>, StorageError> {
    let now = Instant::now();
    let at = |head: Height| chain.inner.served.lock().advance(head, requester, now);
    match request {
        SnapshotRequest::Head(wanted) => {
            let served = || chain.inner.served.lock();
            let base = match wanted.and_then(|height| served().at(height, requester, now)) {
                Some(known) => Some(known),
                None => {
                    await_recent_checkpoint(chain)?;
                    let newest = chain.inner.layers.base();
                    if newest.height() == chain.origin().height().0 {
                        // The node asks again, and must not wait for the first periodic checkpoint.
                        chain.checkpoints().request(chain.head().height())?;
                        return Ok(None);
                    }
                    served().begin(&newest, requester, Instant::now())
                }
            };
            let Some(base) = base else {
                return Ok(None);
            };
            let block = chain.inner.served_block(Height(base.height()))?;
            let newest = chain.inner.served_block(chain.head().height())?;
            let epoch = |block: Option<&RawBlock>| block.map(|block| block.epoch(chain.spec()));
            // A node that joins takes no state of an epoch that has ended: it asks again. The checkpoint does not wait for
            // the next block: a chain without a quorum has none before such nodes have joined.
            if epoch(block.as_ref()) < epoch(newest.as_ref()) {
                chain.inner.check()?;
                chain.inner.checkpointer.lock().want();
                chain
                    .inner
                    .keep_failure(chain.checkpoints().start_if_due())?;
            }
            Ok(block.map(|block| SnapshotAnswer::Head(block.into())))
        }
        SnapshotRequest::Failures(_) => serve_from(chain, &chain.inner.layers.base(), request),
        SnapshotRequest::Epochs { head, .. } | SnapshotRequest::Part { head, .. } => {
            at(*head).map_or(Ok(None), |base| serve_from(chain, &base, request))
        }
    }
}

/// Waits for a checkpoint of the head, if the blocks above the last one would take a joiner long to execute.
fn await_recent_checkpoint(chain: &Chain) -> Result<(), StorageError> {
    let is_stale = || chain.inner.layers.gas_above_base() > MAX_REPLAYED_GAS;
    if !is_stale() {
        return Ok(());
    }
    let (head, began) = (chain.head().height(), Instant::now());
    let interval = chain.inner.options.checkpoint_interval;
    let wanted = chain
        .inner
        .checkpointer
        .lock()
        .for_joiner(head, began, interval);
    while is_stale()
        && !chain.checkpoints().request(wanted)?
        && began.elapsed() < CHECKPOINT_TIMEOUT
    {
        #[expect(clippy::disallowed_methods, reason = "on a thread for blocking work")]
        thread::sleep(CHECKPOINT_INTERVAL);
    }
    Ok(())
}

/// Answers a request from a view that the caller holds, whichever height the request names.
pub(super) fn serve_from(
    chain: &Chain,
    base: &Base,
    request: &SnapshotRequest,
) -> Result<Option<SnapshotAnswer>, StorageError> {
    match request {
        SnapshotRequest::Head(_) => {
            let block = chain.inner.served_block(Height(base.height()))?;
            Ok(block.map(|block| SnapshotAnswer::Head(block.into())))
        }
        SnapshotRequest::Epochs { after, .. } => {
            let (mut blocks, mut bytes): (Vec<ServedBlock>, _) = (Vec::new(), 0);
            for height in base.epoch_blocks(after.0, MAX_EPOCHS)? {
                let Some(raw) = chain.inner.raw_block(Height(height))? else {
                    return Ok(None);
                };
                bytes += raw.size();
                if bytes > EPOCHS_BYTES && !blocks.is_empty() {
                    break;
                }
                blocks.push(raw.into());
            }
            Ok(Some(SnapshotAnswer::Epochs(blocks)))
        }
        SnapshotRequest::Failures(heights) => {
            let (mut found, mut bytes) = (Vec::new(), 0);
            for height in heights.iter().take(MAX_FAILURE_BLOCKS) {
                let encoded = chain.inner.blocks.failures(*height)?;
                bytes += encoded.as_ref().map_or(0, Vec::len);
                found.push(encoded);
                if bytes > FAILURES_BYTES {
                    break;
                }
            }
            Ok(Some(SnapshotAnswer::Failures(found)))
        }
        SnapshotRequest::Part { part, .. } => {
            // On a busy machine the copy takes longer, and the chain keeps its pace.
            let part = at_low_priority(|| read_part(base, part, PartLimits::default()))??;
            Ok(part.map(SnapshotAnswer::Part))
        }
    }
}
