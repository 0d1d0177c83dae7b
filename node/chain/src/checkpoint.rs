//! Checkpoints: writes the state changes since the last one to the store, on a separate thread.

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
    CpuBudget, FatalFault, Inner, StorageError, layers::Layers, priority::at_low_priority,
};

/// A wait for a checkpoint that is logged: a third of the default propose timeout.
const LONG_WAIT: Duration = Duration::from_millis(200);
/// CPU time after which a checkpoint pauses.
const WORK_SLICE: Duration = Duration::from_millis(4);
/// Leaves a checkpoint about a sixth of a core. A low priority alone does not protect other processes or containers.
const PAUSE: Duration = Duration::from_millis(24);

/// The thread that writes a checkpoint, if one runs.
#[derive(Debug)]
pub(super) struct Checkpointer {
    running: Option<JoinHandle<Result<(), StorageError>>>,
    /// The thread pauses between slices of work until this is dropped.
    leisure: Option<mpsc::SyncSender<()>>,
    last: Instant,
    height: u64,
    /// A node that joins needs a newer one.
    is_wanted: bool,
    /// When one was last wanted to spare joiners the blocks above the last one, and of which height.
    for_joiners: Option<(Instant, Height)>,
    /// Share of the overlay after which one is due, percent.
    due_percent: usize,
    /// Share of the interval after which the next one is due, percent.
    interval_percent: u32,
}

impl Checkpointer {
    /// A checkpoint is there at `height`. The next ones are due up to a quarter before the overlay is full: all validators apply
    /// the same blocks, and while all of them write a checkpoint, no quorum is fast. For the same reason the first interval is
    /// shorter by a random part.
    pub(super) fn new(height: u64) -> Self {
        let random = usize::from_le_bytes(random_bytes());
        Self {
            running: None,
            leisure: None,
            last: Instant::now(),
            height,
            is_wanted: false,
            for_joiners: None,
            due_percent: 100 - random % 25,
            interval_percent: 100 - u32::from_le_bytes(random_bytes()) % 75,
        }
    }

    /// Makes a checkpoint due, whatever has changed since the last one.
    pub(super) fn want(&mut self) {
        self.is_wanted = true;
        self.hurry();
    }

    /// Returns the height of the checkpoint that a joiner may wait for: the head, once in each `interval`. Otherwise a peer could
    /// keep this node writing checkpoints at full speed.
    pub(super) fn for_joiner(&mut self, head: Height, now: Instant, interval: Duration) -> Height {
        self.for_joiners
            .take_if(|(since, _)| now.saturating_duration_since(*since) >= interval);
        self.for_joiners.get_or_insert((now, head)).1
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

    /// Notes a new checkpoint at this height.
    pub(super) fn restart(&mut self, height: u64) {
        (self.height, self.last) = (height, Instant::now());
        (self.is_wanted, self.interval_percent) = (false, 100);
    }

    /// Waits for the thread and takes its result.
    pub(super) fn join(&mut self) -> Result<(), StorageError> {
        self.hurry();
        match self.running.take() {
            None => Ok(()),
            Some(thread) => thread
                .join()
                .unwrap_or_else(|_| Err(StorageError::fatal(FatalFault::Panic))),
        }
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        if let Err(error) = self.join() {
            tracing::error!(%error, "the last checkpoint failed; the next start replays more blocks");
        }
    }
}

/// Decides when a checkpoint is due, and writes it. Returned by [`Chain::checkpoints`](crate::Chain::checkpoints).
#[derive(Clone, Copy, Debug)]
pub struct Checkpoints<'a> {
    pub(super) inner: &'a Inner,
}

impl Checkpoints<'_> {
    /// Returns whether the last checkpoint includes this block, and otherwise asks for one without waiting for it. To be
    /// repeated: another checkpoint may be under way.
    ///
    /// # Errors
    /// Every error is final: the process must end.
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

    /// Returns how many bytes of changes may lie over the last checkpoint.
    pub(super) fn overlay_bytes(&self) -> usize {
        self.inner
            .options
            .overlay_bytes(self.inner.layers.base().leaves())
    }

    /// Starts a checkpoint when one is due and every applied block is published.
    pub(super) fn start_if_due(&self) -> Result<(), StorageError> {
        let mut checkpointer = self.inner.checkpointer.lock();
        let (size, overlay_bytes) = (self.inner.layers.size(), self.overlay_bytes());
        let due = size.blocks > 0
            && (checkpointer.is_wanted
                || size.blocks >= self.inner.options.checkpoint_blocks
                || size.bytes >= overlay_bytes / 100 * checkpointer.due_percent
                || checkpointer.last.elapsed()
                    >= self.inner.options.checkpoint_interval / 100
                        * checkpointer.interval_percent);
        if due || size.bytes >= overlay_bytes / 2 {
            checkpointer.hurry();
        }
        let ended = checkpointer.running.is_some() && checkpointer.finished();
        if !due && !ended {
            return Ok(());
        }
        if !checkpointer.finished() && size.bytes < 2 * overlay_bytes {
            return Ok(());
        }
        let began = Instant::now();
        checkpointer.join()?;
        let waited = began.elapsed();
        if waited >= LONG_WAIT {
            let waited_ms = waited.as_millis();
            tracing::warn!(
                waited_ms,
                "blocks were delayed by a checkpoint: the state changes faster than this machine can store it"
            );
        }
        self.inner.served.lock().expire(Instant::now());
        if !due {
            return Ok(());
        }
        let Some((frozen, checkpoint)) = self.freeze()? else {
            return Ok(());
        };
        let (leisure, hurry) = mpsc::sync_channel(0);
        checkpointer.leisure = (!checkpointer.is_wanted).then_some(leisure);
        checkpointer.restart(checkpoint.height());
        let (layers, blocks) = (
            Arc::clone(&self.inner.layers),
            Arc::clone(&self.inner.blocks),
        );
        let metrics = self.inner.metrics.clone();
        let thread = thread::Builder::new()
            .name("checkpoint".into())
            .spawn(move || {
                let began = Instant::now();
                blocks.sync_index()?;
                at_low_priority(|| {
                    layers
                        .store()
                        .commit_paced(&frozen, &checkpoint, &mut pacer(hurry, PAUSE))
                })??;
                show(&layers)?;
                metrics.checkpointed(began.elapsed());
                Ok(())
            })
            .map_err(|e| StorageError::fatal(FatalFault::Thread(e)))?;
        checkpointer.running = Some(thread);
        Ok(())
    }

    /// Writes a checkpoint of the head on the calling thread.
    pub(super) fn write_now(&self) -> Result<(), StorageError> {
        let mut checkpointer = self.inner.checkpointer.lock();
        checkpointer.join()?;
        if let Some((frozen, checkpoint)) = self.freeze()? {
            self.inner.blocks.sync_index()?;
            self.inner.layers.store().commit(&frozen, &checkpoint)?;
            show(&self.inner.layers)?;
            checkpointer.restart(checkpoint.height());
        }
        checkpointer.last = Instant::now();
        Ok(())
    }

    /// Returns the contents of a checkpoint of the tip, or `None` while an applied block is
    /// unpublished: a checkpoint must not run ahead of the log.
    fn freeze(&self) -> Result<Option<(Arc<Pending>, Checkpoint)>, StorageError> {
        let _tip_stays = self.inner.tip_lock.read();
        let tip = self.inner.tip();
        if tip.head.place() != self.inner.head.borrow().place() {
            return Ok(None);
        }
        let Some(frozen) = self.inner.layers.freeze() else {
            return Ok(None);
        };
        let log_position = self.log_position(tip.head.height());
        Ok(Some((
            frozen,
            tip.checkpoint(&self.inner.spec, log_position),
        )))
    }

    /// Returns from where on the next open reads the log after a checkpoint at this height. While blocks above it lie in the
    /// log, it must find them again.
    pub(super) fn log_position(&self, height: Height) -> u64 {
        let (logged, scanned_from) = self.inner.logged;
        if height >= logged {
            self.inner.blocks.end()
        } else {
            scanned_from
        }
    }
}

/// Returns a function that pauses the calling thread after each slice of work, until the channel closes.
fn pacer(hurry: mpsc::Receiver<()>, pause: Duration) -> impl FnMut() {
    let mut slice = CpuBudget::new(WORK_SLICE);
    move || {
        if slice.left().is_zero() {
            // Nothing is ever sent.
            let _ = hurry.recv_timeout(pause);
            slice = CpuBudget::new(WORK_SLICE);
        }
    }
}

/// Lets a checkpoint that was written take the place of the changes in memory.
fn show(layers: &Layers) -> Result<(), StoreError> {
    // Index entries that are added meanwhile are in this view, or in the one that follows them.
    let _order = layers.order_views();
    let (_, base) = layers.store().base()?;
    layers.thaw(base);
    Ok(())
}

#[cfg(test)]
mod tests;
