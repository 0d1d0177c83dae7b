//! The copy of the old chain in the directory that `HISTORY_URL` names. It takes the place of the
//! old node, and answers the same calls.

mod methods;
#[cfg(test)]
mod tests;

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use alloy_primitives::B256;
use axolotl_jsonrpc::{answers::AnswerBuffer, deadline::CallDeadline, source::EventError};
use axolotl_old_chain::{ChainCopy, ChainCopyError};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::task::spawn_blocking;

use self::methods::CopyCallError;
use super::{
    answer::{HistoryAnswerLimits, RawResult},
    old_node::CALL_TIMEOUT,
};
use crate::{
    reply::{Refused, Reply},
    warnings::HistoryFault,
};

/// A directory with a copy. It may be missing or incomplete at first, and be repaired later.
pub(super) struct OldChainCopy {
    directory: PathBuf,
    /// The open copy. Each inspection reopens it, and leaves `None` if that fails.
    open_copy: Mutex<Option<Arc<ChainCopy>>>,
    /// The files that calls have found corrupt, each with its version at that time.
    damaged_files: Mutex<Vec<(PathBuf, FileVersion)>>,
}

/// The inode of a file and its ctime (seconds, nanoseconds). Any repair changes one of them.
type FileVersion = Option<(u64, i64, i64)>;

fn version_of(path: &Path) -> FileVersion {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.ino(), metadata.ctime(), metadata.ctime_nsec()))
}

impl OldChainCopy {
    pub(super) fn new(directory: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            directory,
            open_copy: Mutex::default(),
            damaged_files: Mutex::default(),
        })
    }

    /// Reads the manifest again, which an import may have replaced. Fails if a file is missing, or
    /// is unchanged since a call found it corrupt. No blocks are read, so other corruption stays
    /// unknown until a client or `axolotl genesis verify` finds it.
    pub(super) async fn inspect(self: &Arc<Self>) -> Result<(), HistoryFault> {
        self.blocking(|this| {
            this.open_copy.lock().take();
            this.open()?.check_files()?;

            let mut damaged = this.damaged_files.lock();
            damaged.retain(|(path, version)| version.is_some() && *version == version_of(path));
            match damaged.first() {
                Some((path, _)) => Err(ChainCopyError::Damaged(path.clone())),
                None => Ok(()),
            }
        })
        .await
    }

    /// Returns the hash of the block at a height.
    pub(super) async fn hash_at(self: &Arc<Self>, height: u64) -> Result<B256, HistoryFault> {
        self.blocking(move |this| match this.open()?.hash_at(height) {
            // A restore may have added the block since the manifest was read.
            Err(ChainCopyError::Lacks(_)) => {
                this.open_copy.lock().take();
                this.open()?.hash_at(height)
            }
            found => found,
        })
        .await
    }

    /// Returns the height of the first block, unless there is none.
    pub(super) async fn first_height(self: &Arc<Self>) -> Result<Option<u64>, HistoryFault> {
        self.blocking(|this| Ok(this.open()?.heights().map(|heights| *heights.start())))
            .await
    }

    /// Answers a call as the old node did. The inner error is about the call.
    pub(super) async fn call(
        self: &Arc<Self>,
        method: &str,
        params: &Value,
        limits: &HistoryAnswerLimits,
    ) -> Result<Result<RawResult, Refused>, HistoryFault> {
        // A search must not go on after its client has gone.
        let deadline = CallDeadline::at(Instant::now() + CALL_TIMEOUT);
        let _abandon = deadline.abandon_on_drop();
        let mut out =
            AnswerBuffer::result(&limits.answer_budget, limits.max_bytes, deadline.clone());

        let method = method.to_owned();
        let params = params.clone();
        let written = self.blocking(move |this| {
            match methods::answer(&*this.open()?, &method, &params, &deadline, &mut out) {
                Ok(()) => Ok(Ok(out)),
                Err(CopyCallError::Call(error)) => Ok(Err(error)),
                Err(CopyCallError::Copy(error)) => Err(error),
            }
        });
        let result = match written.await? {
            Ok(result) => Reply::from(result),
            Err(error) => return Ok(Err(error.into())),
        };

        match result
            .read_to_end(&limits.answer_budget, limits.max_bytes)
            .await
        {
            Ok(json) => Ok(Ok(RawResult::of_json(json))),
            Err(EventError::Refused(limit)) => Ok(Err(limit.into())),
            Err(EventError::Unavailable) => Err(HistoryFault::Unreadable),
        }
    }

    fn open(&self) -> Result<Arc<ChainCopy>, ChainCopyError> {
        if let Some(copy) = &*self.open_copy.lock() {
            return Ok(Arc::clone(copy));
        }

        let copy = Arc::new(ChainCopy::open(&self.directory)?);
        *self.open_copy.lock() = Some(Arc::clone(&copy));
        Ok(copy)
    }

    /// Reads from the disk on a blocking thread, and records any file that is found corrupt.
    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Self) -> Result<T, ChainCopyError> + Send + 'static,
    ) -> Result<T, HistoryFault> {
        let this = Arc::clone(self);
        let task =
            spawn_blocking(move || read(&this).inspect_err(|error| this.record_damage(error)));

        let outcome = task.await.map_err(|_| HistoryFault::Unreadable)?;
        outcome.map_err(|error| HistoryFault::Copy {
            cause: error.to_string(),
        })
    }

    fn record_damage(&self, error: &ChainCopyError) {
        let ChainCopyError::Damaged(path) = error else {
            return;
        };
        let version = version_of(path);
        let mut damaged = self.damaged_files.lock();
        damaged.retain(|(other, _)| other != path);
        damaged.push((path.clone(), version));
    }
}
