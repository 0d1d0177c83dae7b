//! Writes the verified parts of a state sync in batches, on a separate thread, while further parts
//! arrive.
//!
//! One batch is written at a time, in one transaction with the progress up to its last part. So the
//! saved progress never includes a part that the store lacks.

use std::{
    collections::BTreeSet,
    mem,
    sync::Arc,
    thread::{self, JoinHandle},
};

use alloy_primitives::B256;
use axolotl_ledger::{FlatState, StateDiff, StateError};
use axolotl_storage::state_store::{CheckpointView, StateStore, StateStoreError, diff_bytes};

use crate::{FatalFault, StorageError};

/// Owns the download store, and the parts that are not written to it yet.
#[derive(Debug)]
pub(super) struct StateSyncWriter {
    store: Arc<StateStore>,
    /// The parts of the next batch. They have no key in common, so they need no merging.
    next_batch_diffs: Vec<StateDiff>,
    /// Size of those parts in memory.
    next_batch_bytes: usize,
    /// Size at which the next batch is full.
    full_batch_bytes: usize,
    /// Hashes of the contract code in the next batch.
    next_batch_code_hashes: BTreeSet<B256>,
    /// The batch that was started last, until its thread is joined.
    batch_in_progress: Option<BatchBeingWritten>,
}

/// A batch that was handed to a writing thread.
#[derive(Debug)]
struct BatchBeingWritten {
    thread: JoinHandle<Result<(), StateStoreError>>,
    /// Hashes of the contract code in the batch.
    code_hashes: BTreeSet<B256>,
}

impl StateSyncWriter {
    pub(super) fn new(store: StateStore, batch_bytes: usize) -> Self {
        Self {
            store: Arc::new(store),
            next_batch_diffs: Vec::new(),
            next_batch_bytes: 0,
            full_batch_bytes: batch_bytes,
            next_batch_code_hashes: BTreeSet::new(),
            batch_in_progress: None,
        }
    }

    pub(super) fn store(&self) -> Arc<StateStore> {
        Arc::clone(&self.store)
    }

    /// Returns whether the contract code with this hash is in the store or in an unwritten batch.
    ///
    /// The result decides which code is requested, and must not depend on the progress of the
    /// writing thread: a snapshot file holds the answers to one fixed series of requests.
    pub(super) fn has_code(
        &self,
        store_view: &CheckpointView,
        hash: &B256,
    ) -> Result<bool, StateError> {
        let is_in_batch = self.next_batch_code_hashes.contains(hash)
            || self
                .batch_in_progress
                .iter()
                .any(|batch| batch.code_hashes.contains(hash));
        Ok(is_in_batch || store_view.code(hash)?.is_some())
    }

    /// Adds a part to the next batch.
    pub(super) fn add(&mut self, part: StateDiff) {
        self.next_batch_bytes += size_of::<StateDiff>() + diff_bytes(&part);
        self.next_batch_code_hashes.extend(part.code.keys());
        self.next_batch_diffs.push(part);
    }

    /// Returns whether the next batch is large enough to be written.
    pub(super) fn is_full(&self) -> bool {
        self.next_batch_bytes >= self.full_batch_bytes
    }

    /// Waits for the previous batch, then starts to write the next one together with `progress`.
    pub(super) fn start_batch(&mut self, progress: Vec<u8>) -> Result<(), StorageError> {
        self.wait()?;

        let store = self.store();
        let parts = mem::take(&mut self.next_batch_diffs);
        let thread = thread::Builder::new()
            .name("state-sync".into())
            .spawn(move || store.add_copied(&parts, &progress))
            .map_err(|error| StorageError::fatal(FatalFault::ThreadSpawn(error)))?;

        self.batch_in_progress = Some(BatchBeingWritten {
            thread,
            code_hashes: mem::take(&mut self.next_batch_code_hashes),
        });
        self.next_batch_bytes = 0;
        Ok(())
    }

    /// Waits until the batch that was started last is durable.
    pub(super) fn wait(&mut self) -> Result<(), StorageError> {
        let Some(batch) = self.batch_in_progress.take() else {
            return Ok(());
        };
        match batch.thread.join() {
            Ok(write_result) => Ok(write_result?),
            Err(_) => Err(StorageError::fatal(FatalFault::ThreadPanic)),
        }
    }
}

impl Drop for StateSyncWriter {
    /// Waits for the writing thread, because the next state sync opens the same file.
    fn drop(&mut self) {
        if let Err(error) = self.wait() {
            tracing::warn!(%error, "cannot write the last parts of an abandoned state sync");
        }
    }
}
