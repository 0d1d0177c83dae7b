//! Long computations that votes must not wait behind.

use std::thread;

use rustix::process::nice;

use super::{FatalFault, StorageError};

/// Leaves a thread a third of the share of another one. With less, checkpoints would fall behind where several nodes use one
/// machine, and publishing waits for them then.
const NICENESS: i32 = 5;

/// Runs `work` on a thread of its own with low priority, and waits for it. The caller keeps its priority for the locks that it
/// shares with the threads of consensus.
///
/// # Errors
/// A fatal one when the thread cannot be started, or panics.
pub(super) fn at_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, StorageError> {
    let lowered = || {
        // Where that is refused, the thread only delays the others.
        let _ = nice(NICENESS);
        work()
    };
    let outcome = thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, lowered);
        let thread = thread.map_err(FatalFault::Thread)?;
        thread.join().map_err(|_| FatalFault::Panic)
    });
    outcome.map_err(StorageError::fatal)
}
