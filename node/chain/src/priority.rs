//! Runs long computations at low priority, so that they do not delay votes.

use std::thread;

use rustix::process::nice;

use super::{
    FatalFault, StorageError,
    cpu_budget::{add_delegated_cpu_time, measure_cpu_time},
};

/// Gives a thread a third of the CPU share of a normal one. With less, checkpoints would fall
/// behind when several nodes share a machine, and publishing would then wait for them.
const NICENESS: i32 = 5;

/// Runs `work` on a new thread with low priority, and waits for it. The calling thread keeps its
/// priority, because it takes locks for which the consensus threads may wait.
///
/// # Errors
/// A fatal error if the thread cannot be started, or panics.
pub(super) fn at_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, StorageError> {
    let work_at_low_priority = || {
        // If the system refuses, work at normal priority: that only delays other threads.
        let _ = nice(NICENESS);
        measure_cpu_time(work)
    };

    let outcome = thread::scope(|scope| {
        let worker = thread::Builder::new()
            .spawn_scoped(scope, work_at_low_priority)
            .map_err(FatalFault::ThreadSpawn)?;
        worker.join().map_err(|_| FatalFault::ThreadPanic)
    });
    let (result, cpu_time) = outcome.map_err(StorageError::fatal)?;
    add_delegated_cpu_time(cpu_time);
    Ok(result)
}
