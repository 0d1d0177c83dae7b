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
    state_store::{Pending, StoreError},
};

use super::{
    CpuBudget, FatalFault, Inner, StorageError, StorageOptions,
    layers::{Layers, Size},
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
    running: Option<WriterThread>,
    /// The writer thread pauses between slices of work until this sender is dropped.
    leisure: Option<mpsc::SyncSender<()>>,
    /// Start of the current checkpoint interval.
    last: Instant,
    /// Height of the checkpoint that was started last.
    height: u64,
    /// Whether a new checkpoint is needed at once, for example by a joiner.
    is_wanted: bool,
    /// When a checkpoint was last granted to joiners, and at which height.
    for_joiners: Option<(Instant, Height)>,
    /// Percentage of the overlay's size limit at which a checkpoint is due.
    due_percent: usize,
    /// Percentage of the checkpoint interval after which the next checkpoint is due.
    interval_percent: u32,
}

impl Checkpointer {
    /// Creates the schedule for a chain whose last checkpoint is at `height`.
    pub(super) fn new(height: u64) -> Self {
        // All validators apply the same blocks. If they all wrote their checkpoints at the same
        // time, every quorum would be slow. So checkpoints are due up to a quarter before the
        // overlay is full, and the first interval is shortened, both by random amounts.
        let overlay_due_percent = 100 - usize::from_le_bytes(random_bytes()) % 25;
        let interval_due_percent = 100 - u32::from_le_bytes(random_bytes()) % 75;

        Self {
            running: None,
            leisure: None,
            last: Instant::now(),
            height,
            is_wanted: false,
            for_joiners: None,
            due_percent: overlay_due_percent,
            interval_percent: interval_due_percent,
        }
    }

    /// Makes a checkpoint due, however little has changed since the last one.
    pub(super) fn want(&mut self) {
        self.is_wanted = true;
        self.hurry();
    }

    /// Returns the height of the checkpoint that a joiner may wait for. That height advances to
    /// `head` only once per `interval`, or a peer could keep this node writing checkpoints at full
    /// speed.
    pub(super) fn for_joiner(&mut self, head: Height, now: Instant, interval: Duration) -> Height {
        if let Some((granted_at, height)) = self.for_joiners
            && now.saturating_duration_since(granted_at) < interval
        {
            return height;
        }

        self.for_joiners = Some((now, head));
        head
    }

    /// Lets the checkpoint that is being written finish without pauses.
    pub(super) fn hurry(&mut self) {
        self.leisure = None;
    }

    /// Returns the height of the checkpoint that was started last.
    pub(super) fn height(&self) -> u64 {
        self.height
    }

    /// Returns whether no checkpoint is being written.
    pub(super) fn finished(&self) -> bool {
        self.running.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Notes a new checkpoint at this height, and starts a full interval.
    pub(super) fn restart(&mut self, height: u64) {
        self.height = height;
        self.last = Instant::now();
        self.is_wanted = false;
        self.interval_percent = 100;
    }

    /// Stops the pacing, waits for the writer thread, and returns its result.
    pub(super) fn join(&mut self) -> Result<(), StorageError> {
        self.hurry();
        match self.running.take() {
            None => Ok(()),
            Some(thread) => thread
                .join()
                .unwrap_or_else(|_| Err(StorageError::fatal(FatalFault::Panic))),
        }
    }

    /// Returns whether a request, the overlay's size or the elapsed time calls for a checkpoint.
    fn is_due(&self, overlay: Size, overlay_limit_bytes: usize, options: &StorageOptions) -> bool {
        if overlay.blocks == 0 {
            return false;
        }

        let due_at_bytes = overlay_limit_bytes / 100 * self.due_percent;
        let due_after = options.checkpoint_interval / 100 * self.interval_percent;
        self.is_wanted
            || overlay.blocks >= options.checkpoint_blocks
            || overlay.bytes >= due_at_bytes
            || self.last.elapsed() >= due_after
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
pub struct Checkpoints<'a> {
    pub(super) inner: &'a Inner,
}

impl Checkpoints<'_> {
    /// Returns whether the last checkpoint includes the block at `height`. If not, requests a new
    /// checkpoint without waiting for it. The caller must repeat the call, because the new
    /// checkpoint cannot start while another one is being written.
    ///
    /// # Errors
    /// Every error is fatal: the process must end.
    pub fn request(&self, height: Height) -> Result<bool, StorageError> {
        self.inner.check()?;
        if self.inner.layers.base().height() >= height.0 {
            return Ok(true);
        }

        let mut checkpointer = self.inner.checkpointer.lock();
        checkpointer.hurry();
        if checkpointer.height() < height.0 {
            checkpointer.want();
        }
        drop(checkpointer);

        self.inner.keep_failure(self.start_if_due())?;
        Ok(false)
    }

    /// Returns the size limit of the overlay, which grows with the state.
    pub(super) fn overlay_bytes(&self) -> usize {
        self.inner
            .options
            .overlay_bytes(self.inner.layers.base().leaves())
    }

    /// Starts a checkpoint if one is due and every applied block is published. Also reports the
    /// error of a writer thread that has finished.
    pub(super) fn start_if_due(&self) -> Result<(), StorageError> {
        let mut checkpointer = self.inner.checkpointer.lock();
        let overlay = self.inner.layers.size();
        let overlay_limit_bytes = self.overlay_bytes();
        let is_due = checkpointer.is_due(overlay, overlay_limit_bytes, &self.inner.options);

        // A running checkpoint should be finished by the time the next one is needed.
        if is_due || overlay.bytes >= overlay_limit_bytes / 2 {
            checkpointer.hurry();
        }

        let has_finished_thread = checkpointer.running.is_some() && checkpointer.finished();
        if !is_due && !has_finished_thread {
            return Ok(());
        }

        // Waiting for a running checkpoint delays blocks. Do so only to bound the memory, when the
        // overlay has reached twice its limit.
        if !checkpointer.finished() && overlay.bytes < 2 * overlay_limit_bytes {
            return Ok(());
        }
        checkpointer.join_and_warn_if_slow()?;

        // Release the checkpoints that joiners no longer read, so that their pages can be reused.
        self.inner.served.lock().expire(Instant::now());

        if !is_due {
            return Ok(());
        }
        let Some((changes, checkpoint)) = self.freeze()? else {
            return Ok(());
        };

        // A requested checkpoint is not paced: its sender is dropped at once.
        let (pacing_sender, pacing_receiver) = mpsc::sync_channel(0);
        let is_paced = !checkpointer.is_wanted;
        checkpointer.leisure = is_paced.then_some(pacing_sender);
        checkpointer.restart(checkpoint.height());
        checkpointer.running = Some(self.spawn_writer(changes, checkpoint, pacing_receiver)?);
        Ok(())
    }

    /// Starts the thread that writes a checkpoint. It is paced until the channel is closed.
    fn spawn_writer(
        &self,
        changes: Arc<Pending>,
        checkpoint: Checkpoint,
        pacing_receiver: mpsc::Receiver<()>,
    ) -> Result<WriterThread, StorageError> {
        let layers = Arc::clone(&self.inner.layers);
        let block_log = Arc::clone(&self.inner.blocks);
        let metrics = self.inner.metrics.clone();

        let write_checkpoint = move || -> Result<(), StorageError> {
            let started_at = Instant::now();

            // The next start does not scan the log below the checkpoint, and relies on the index.
            block_log.sync_index()?;
            at_low_priority(|| {
                let mut pace = pacer(pacing_receiver, PAUSE);
                layers
                    .store()
                    .commit_paced(&changes, &checkpoint, &mut pace)
            })??;
            switch_to_new_checkpoint(&layers)?;

            metrics.checkpointed(started_at.elapsed());
            Ok(())
        };

        thread::Builder::new()
            .name("checkpoint".into())
            .spawn(write_checkpoint)
            .map_err(|error| StorageError::fatal(FatalFault::Thread(error)))
    }

    /// Writes a checkpoint of the head on the calling thread.
    pub(super) fn write_now(&self) -> Result<(), StorageError> {
        let mut checkpointer = self.inner.checkpointer.lock();
        checkpointer.join()?;

        if let Some((changes, checkpoint)) = self.freeze()? {
            self.inner.blocks.sync_index()?;
            self.inner.layers.store().commit(&changes, &checkpoint)?;
            switch_to_new_checkpoint(&self.inner.layers)?;
            checkpointer.restart(checkpoint.height());
        }
        checkpointer.last = Instant::now();
        Ok(())
    }

    /// Freezes the overlay, and returns its changes with a checkpoint of the tip. Returns `None` if
    /// there is nothing to write, or the tip is not published yet.
    fn freeze(&self) -> Result<Option<(Arc<Pending>, Checkpoint)>, StorageError> {
        let _tip_guard = self.inner.tip_lock.read();
        let tip = self.inner.tip();

        // An unpublished block may be lost in a crash. A checkpoint must not be ahead of the log.
        if tip.head.place() != self.inner.head.borrow().place() {
            return Ok(None);
        }
        let Some(changes) = self.inner.layers.freeze() else {
            return Ok(None);
        };

        let log_position = self.log_position(tip.head.height());
        let checkpoint = tip.checkpoint(&self.inner.spec, log_position);
        Ok(Some((changes, checkpoint)))
    }

    /// Returns the position from which the next start must scan the block log, given a checkpoint
    /// at this height.
    pub(super) fn log_position(&self, height: Height) -> u64 {
        if height >= self.inner.logged_height_at_open {
            self.inner.blocks.end()
        } else {
            // The log holds blocks that are not replayed yet. The next start must find them again.
            self.inner.log_scan_start_at_open
        }
    }
}

/// Returns a function that pauses the calling thread after each slice of work, until the channel is
/// closed.
fn pacer(pacing_receiver: mpsc::Receiver<()>, pause: Duration) -> impl FnMut() {
    let mut slice = CpuBudget::new(WORK_SLICE);
    move || {
        if slice.left().is_zero() {
            // Nothing is ever sent. This is a sleep that ends as soon as the sender is dropped.
            let _ = pacing_receiver.recv_timeout(pause);
            slice = CpuBudget::new(WORK_SLICE);
        }
    }
}

/// Makes readers use the checkpoint that was just written, instead of the frozen changes in memory.
fn switch_to_new_checkpoint(layers: &Layers) -> Result<(), StoreError> {
    // Backfill and repair add index entries to the store concurrently. With this lock, either this
    // view includes those entries, or their writer installs a newer view afterwards.
    let _view_order_guard = layers.order_views();
    let (_, base) = layers.store().base()?;
    layers.thaw(base);
    Ok(())
}

#[cfg(test)]
mod tests;
