//! Writes the verified parts of a copy in batches, on a thread of its own, while the next parts arrive.
//!
//! One batch is written at a time, in one transaction with the progress up to its last part. So the stored progress never names
//! a part that the store lacks.

use std::{
    collections::BTreeSet,
    mem,
    sync::Arc,
    thread::{self, JoinHandle},
};

use alloy_primitives::B256;
use axolotl_ledger::{FlatState, StateDiff, StateError};
use axolotl_storage::state_store::{Base, StateStore, StoreError, diff_bytes};

use crate::{FatalFault, StorageError};

/// The store of a copy, and the parts on their way into it.
#[derive(Debug)]
pub(super) struct CopyWriter {
    store: Arc<StateStore>,
    /// The parts of the next batch. They have no key in common, so they need no merging.
    parts: Vec<StateDiff>,
    bytes: usize,
    batch_bytes: usize,
    /// Hashes of the codes in the next batch.
    codes: BTreeSet<B256>,
    /// The batch that was started last.
    writing: Option<Batch>,
}

#[derive(Debug)]
struct Batch {
    thread: JoinHandle<Result<(), StoreError>>,
    /// Hashes of its codes.
    codes: BTreeSet<B256>,
}

impl CopyWriter {
    pub(super) fn new(store: StateStore, batch_bytes: usize) -> Self {
        Self {
            store: Arc::new(store),
            parts: Vec::new(),
            bytes: 0,
            batch_bytes,
            codes: BTreeSet::new(),
            writing: None,
        }
    }

    pub(super) fn store(&self) -> Arc<StateStore> {
        Arc::clone(&self.store)
    }

    /// Returns whether a code is stored, or on its way. The answer must not depend on how far the thread has come: a snapshot
    /// file holds the answers to one fixed series of requests.
    pub(super) fn has_code(&self, stored: &Base, hash: &B256) -> Result<bool, StateError> {
        let is_writing = |batch: &Batch| batch.codes.contains(hash);
        let is_on_its_way = self.codes.contains(hash) || self.writing.iter().any(is_writing);
        Ok(is_on_its_way || stored.code(hash)?.is_some())
    }

    /// Adds a part to the next batch.
    pub(super) fn add(&mut self, part: StateDiff) {
        self.bytes += size_of::<StateDiff>() + diff_bytes(&part);
        self.codes.extend(part.code.keys());
        self.parts.push(part);
    }

    /// Returns whether the next batch is due.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= self.batch_bytes
    }

    /// Waits for the last batch, and starts to write the next one with this progress.
    pub(super) fn start(&mut self, progress: Vec<u8>) -> Result<(), StorageError> {
        self.wait()?;
        let (store, parts) = (self.store(), mem::take(&mut self.parts));
        let thread = thread::Builder::new()
            .name("state-sync".into())
            .spawn(move || store.add_copied(&parts, &progress))
            .map_err(|error| StorageError::fatal(FatalFault::Thread(error)))?;
        let codes = mem::take(&mut self.codes);
        self.writing = Some(Batch { thread, codes });
        self.bytes = 0;
        Ok(())
    }

    /// Waits until the batch that was started last is durable.
    pub(super) fn wait(&mut self) -> Result<(), StorageError> {
        match self.writing.take().map(|batch| batch.thread.join()) {
            None => Ok(()),
            Some(Ok(written)) => Ok(written?),
            Some(Err(_)) => Err(StorageError::fatal(FatalFault::Panic)),
        }
    }
}

impl Drop for CopyWriter {
    /// The next copy opens the same file.
    fn drop(&mut self) {
        if let Err(error) = self.wait() {
            tracing::warn!(%error, "cannot write the last parts of an abandoned state sync");
        }
    }
}
