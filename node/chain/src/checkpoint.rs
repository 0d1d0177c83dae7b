//! Writes checkpoints: moves the *overlay*, the state changes in memory, to the state store.
//!
//! A checkpoint is written on its own thread, and is *paced*: the thread pauses between slices of
//! work, to leave the CPU to consensus. Pacing stops as soon as anything depends on the checkpoint.
//! A *joiner* is a node that copies the state of a checkpoint by state sync.

use std::{
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use axolotl_common::{Height, crypto::random_bytes};
use axolotl_storage::{
    schema::Checkpoint,
    state_store::{PendingChanges, StateStoreError},
};

use super::{
    CpuBudget, FatalFault, SharedChainState, StorageError, StorageOptions,
    layers::{LayeredState, OverlaySize},
    priority::at_low_priority,
};

/// Waiting this long for a checkpoint causes a warning: a third of the default propose timeout.
const WAIT_WARNING_THRESHOLD: Duration = Duration::from_millis(200);
/// CPU time after which a paced checkpoint pauses.
const WORK_SLICE: Duration = Duration::from_millis(4);
/// Length of each pause, which leaves a checkpoint about a sixth of a core. A low thread priority
/// alone does not protect other processes or containers.
const PAUSE: Duration = Duration::from_millis(24);

type WriterThread = JoinHandle<Result<(), StorageError>>;

/// The thread that writes a checkpoint, if there is one, and the schedule for the next checkpoint.
#[derive(Debug)]
pub(super) struct Checkpointer {
    writer_thread: Option<WriterThread>,
    /// The writer thread pauses between slices of work until this sender is dropped.
    write_throttle: Option<mpsc::SyncSender<()>>,
    /// Start of the current checkpoint interval.
    interval_started_at: Instant,
    /// Height of the checkpoint that was started last.
    last_checkpoint_height: u64,
    /// Whether a new checkpoint is needed at once, for example by a joiner.
    is_checkpoint_requested: bool,
    /// When a checkpoint was last granted to joiners, and at which height.
    last_state_sync_checkpoint: Option<(Instant, Height)>,
    /// Percentage of the overlay's size limit at which a checkpoint is due.
    due_at_percent_of_overlay_limit: usize,
    /// Percentage of the checkpoint interval after which the next checkpoint is due.
    due_at_percent_of_interval: u32,
}

impl Checkpointer {
    /// Creates the schedule for a chain whose last checkpoint is at `height`.
    pub(super) fn new(height: u64) -> Self {
        // All validators apply the same blocks, so they would all write their checkpoints at the
        // same time, and slow down every quorum. Stagger them at random: a checkpoint is due up to
        // 25% before the in-memory state changes (the overlay) reach their size limit, and the
        // first interval is shortened.
        let overlay_due_percent = 100 - usize::from_le_bytes(random_bytes()) % 25;
        let interval_due_percent = 100 - u32::from_le_bytes(random_bytes()) % 75;

        Self {
            writer_thread: None,
            write_throttle: None,
            interval_started_at: Instant::now(),
            last_checkpoint_height: height,
            is_checkpoint_requested: false,
            last_state_sync_checkpoint: None,
            due_at_percent_of_overlay_limit: overlay_due_percent,
            due_at_percent_of_interval: interval_due_percent,
        }
    }

    /// Makes a checkpoint due, however little has changed since the last one.
    pub(super) fn make_due(&mut self) {
        self.is_checkpoint_requested = true;
        self.stop_pacing();
    }

    /// Returns the height of the checkpoint that a joiner may wait for. That height advances to
    /// `head` only once per `interval`, or a peer could keep this node writing checkpoints at full
    /// speed.
    pub(super) fn height_for_joiner(
        &mut self,
        head: Height,
        now: Instant,
        interval: Duration,
    ) -> Height {
        if let Some((granted_at, height)) = self.last_state_sync_checkpoint
            && now.saturating_duration_since(granted_at) < interval
        {
            return height;
        }

        self.last_state_sync_checkpoint = Some((now, head));
        head
    }

    /// Lets the checkpoint that is being written finish without pauses.
    pub(super) fn stop_pacing(&mut self) {
        self.write_throttle = None;
    }

    /// Returns the height of the checkpoint that was started last.
    pub(super) fn height(&self) -> u64 {
        self.last_checkpoint_height
    }

    /// Returns whether no checkpoint is being written.
    pub(super) fn is_idle(&self) -> bool {
        self.writer_thread
            .as_ref()
            .is_none_or(JoinHandle::is_finished)
    }

    /// Notes a new checkpoint at this height, and starts a full interval.
    pub(super) fn note_checkpoint(&mut self, height: u64) {
        self.last_checkpoint_height = height;
        self.interval_started_at = Instant::now();
        self.is_checkpoint_requested = false;
        self.due_at_percent_of_interval = 100;
    }

    /// Stops the pacing, waits for the writer thread, and returns its result.
    pub(super) fn join(&mut self) -> Result<(), StorageError> {
        self.stop_pacing();
        match self.writer_thread.take() {
            None => Ok(()),
            Some(thread) => thread
                .join()
                .unwrap_or_else(|_| Err(StorageError::fatal(FatalFault::ThreadPanic))),
        }
    }

    /// Returns whether a request, the overlay's size or the elapsed time calls for a checkpoint.
    fn is_due(
        &self,
        overlay: OverlaySize,
        overlay_limit_bytes: usize,
        options: &StorageOptions,
    ) -> bool {
        if overlay.blocks == 0 {
            return false;
        }

        let due_at_bytes = overlay_limit_bytes / 100 * self.due_at_percent_of_overlay_limit;
        let due_after = options.checkpoint_interval / 100 * self.due_at_percent_of_interval;
        self.is_checkpoint_requested
            || overlay.blocks >= options.blocks_per_checkpoint
            || overlay.bytes >= due_at_bytes
            || self.interval_started_at.elapsed() >= due_after
    }

    /// Waits for the writer thread, and warns if that has held up the chain for long.
    fn join_and_warn_if_slow(&mut self) -> Result<(), StorageError> {
        let started_at = Instant::now();
        self.join()?;

        let waited = started_at.elapsed();
        if waited >= WAIT_WARNING_THRESHOLD {
            let waited_ms = waited.as_millis();
            tracing::warn!(
                waited_ms,
                "blocks were delayed by a checkpoint: the state changes faster than this machine can store it"
            );
        }
        Ok(())
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        if let Err(error) = self.join() {
            tracing::error!(%error, "the last checkpoint failed; the next start replays more blocks");
        }
    }
}

/// Decides when a checkpoint is due, and writes it. Returned by
/// [`Chain::checkpoints`](crate::Chain::checkpoints).
#[derive(Clone, Copy, Debug)]
pub struct CheckpointScheduler<'a> {
    pub(super) shared: &'a SharedChainState,
}

impl CheckpointScheduler<'_> {
    /// Returns whether the last checkpoint includes the block at `height`. If not, requests a new
    /// checkpoint without waiting for it. The caller must repeat the call, because the new
    /// checkpoint cannot start while another one is being written.
    ///
    /// # Errors
    /// Every error is fatal: the process must end.
    pub fn request(&self, height: Height) -> Result<bool, StorageError> {
        self.shared.ensure_not_failed()?;
        if self.shared.layered_state.base().height() >= height.0 {
            return Ok(true);
        }

        let mut checkpointer = self.shared.checkpointer.lock();
        checkpointer.stop_pacing();
        if checkpointer.height() < height.0 {
            checkpointer.make_due();
        }
        drop(checkpointer);

        self.shared.remember_if_fatal(self.start_if_due())?;
        Ok(false)
    }

    /// Returns the size limit of the overlay, which grows with the state.
    pub(super) fn overlay_limit_bytes(&self) -> usize {
        self.shared
            .options
            .overlay_limit_bytes(self.shared.layered_state.base().leaves())
    }

    /// Starts a checkpoint if one is due and every applied block is published. Also reports the
    /// error of a writer thread that has finished.
    pub(super) fn start_if_due(&self) -> Result<(), StorageError> {
        let mut checkpointer = self.shared.checkpointer.lock();
        let overlay = self.shared.layered_state.active_size();
        let overlay_limit_bytes = self.overlay_limit_bytes();
        let is_due = checkpointer.is_due(overlay, overlay_limit_bytes, &self.shared.options);

        // The next checkpoint is due or will be soon, and cannot start before the running one ends.
        // So let the running one finish at full speed, without its pauses.
        if is_due || overlay.bytes >= overlay_limit_bytes / 2 {
            checkpointer.stop_pacing();
        }

        let has_finished_thread = checkpointer.writer_thread.is_some() && checkpointer.is_idle();
        if !is_due && !has_finished_thread {
            return Ok(());
        }

        // Waiting for the running checkpoint to finish would delay new blocks. Wait only when the
        // state changes in memory have reached twice their limit, to keep memory use bounded.
        if !checkpointer.is_idle() && overlay.bytes < 2 * overlay_limit_bytes {
            return Ok(());
        }
        checkpointer.join_and_warn_if_slow()?;

        // Release the old checkpoints that peers in state sync no longer download, so that the
        // state store can reuse their disk pages.
        self.shared.served_checkpoints.lock().expire(Instant::now());

        if !is_due {
            return Ok(());
        }
        let Some((changes, checkpoint)) = self.freeze()? else {
            return Ok(());
        };

        // The writer thread pauses between slices of work for as long as `pacing_sender` lives.
        // Someone is waiting for an explicitly requested checkpoint, so in that case drop the
        // sender at once.
        let (pacing_sender, pacing_receiver) = mpsc::sync_channel(0);
        let is_paced = !checkpointer.is_checkpoint_requested;
        checkpointer.write_throttle = is_paced.then_some(pacing_sender);
        checkpointer.note_checkpoint(checkpoint.height());
        checkpointer.writer_thread =
            Some(self.spawn_writer(changes, checkpoint, pacing_receiver)?);
        Ok(())
    }

    /// Starts the thread that writes a checkpoint. It is paced until the channel is closed.
    fn spawn_writer(
        &self,
        changes: Arc<PendingChanges>,
        checkpoint: Checkpoint,
        pacing_receiver: mpsc::Receiver<()>,
    ) -> Result<WriterThread, StorageError> {
        let layers = Arc::clone(&self.shared.layered_state);
        let block_log = Arc::clone(&self.shared.block_log);
        let metrics = self.shared.metrics.clone();

        let write_checkpoint = move || -> Result<(), StorageError> {
            let started_at = Instant::now();

            // Make the block log's index durable first. On restart the node does not rescan the log
            // below the checkpoint, and finds those blocks only through the index.
            block_log.sync_index()?;
            at_low_priority(|| {
                let mut pace = pacer(pacing_receiver, PAUSE);
                layers
                    .store()
                    .commit_paced(&changes, &checkpoint, &mut pace)
            })??;
            switch_to_new_checkpoint(&layers)?;

            metrics.observe_checkpoint(started_at.elapsed());
            Ok(())
        };

        thread::Builder::new()
            .name("checkpoint".into())
            .spawn(write_checkpoint)
            .map_err(|error| StorageError::fatal(FatalFault::ThreadSpawn(error)))
    }

    /// Writes a checkpoint of the head on the calling thread.
    pub(super) fn write_now(&self) -> Result<(), StorageError> {
        let mut checkpointer = self.shared.checkpointer.lock();
        checkpointer.join()?;

        if let Some((changes, checkpoint)) = self.freeze()? {
            self.shared.block_log.sync_index()?;
            self.shared
                .layered_state
                .store()
                .commit(&changes, &checkpoint)?;
            switch_to_new_checkpoint(&self.shared.layered_state)?;
            checkpointer.note_checkpoint(checkpoint.height());
        }
        checkpointer.interval_started_at = Instant::now();
        Ok(())
    }

    /// Freezes the overlay, and returns its changes with a checkpoint of the tip. Returns `None` if
    /// there is nothing to write, or the tip is not published yet.
    fn freeze(&self) -> Result<Option<(Arc<PendingChanges>, Checkpoint)>, StorageError> {
        let _tip_guard = self.shared.tip_lock.read();
        let tip = self.shared.tip();

        // Do not checkpoint a tip that is not published (synced to disk) yet. A crash could lose
        // its block, and leave the checkpoint ahead of the block log.
        if tip.head.height_and_epoch() != self.shared.durable_head.borrow().height_and_epoch() {
            return Ok(None);
        }
        let Some(changes) = self.shared.layered_state.freeze() else {
            return Ok(None);
        };

        let log_position = self.log_position(tip.head.height());
        let checkpoint = tip.checkpoint(&self.shared.spec, log_position);
        Ok(Some((changes, checkpoint)))
    }

    /// Returns the position from which the next start must scan the block log, given a checkpoint
    /// at this height.
    pub(super) fn log_position(&self, height: Height) -> u64 {
        if height >= self.shared.block_log_height_at_open {
            self.shared.block_log.end()
        } else {
            // The block log holds blocks above this checkpoint that are not replayed yet. The next
            // start must scan from the same position as this start did, or it would miss them.
            self.shared.block_log_scan_offset_at_open
        }
    }
}

/// Returns a function that pauses the calling thread after each slice of work, until the channel is
/// closed.
fn pacer(pacing_receiver: mpsc::Receiver<()>, pause: Duration) -> impl FnMut() {
    let mut slice = CpuBudget::new(WORK_SLICE);
    move || {
        if slice.remaining().is_zero() {
            // Nothing is ever sent. This is a sleep that ends as soon as the sender is dropped.
            let _ = pacing_receiver.recv_timeout(pause);
            slice = CpuBudget::new(WORK_SLICE);
        }
    }
}

/// Makes readers use the checkpoint that was just written, instead of the frozen changes in memory.
fn switch_to_new_checkpoint(layers: &LayeredState) -> Result<(), StateStoreError> {
    // Backfill and block repair add index entries to the store from other threads. The lock keeps a
    // stale read view from hiding those entries: either the view opened here includes them, or the
    // other thread installs a newer view afterwards.
    let _view_order_guard = layers.lock_view_order();
    let (_, base) = layers.store().checkpoint_view()?;
    layers.finish_checkpoint(base);
    Ok(())
}

#[cfg(test)]
mod tests;
