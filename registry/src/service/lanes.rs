//! The queues in front of the core's lock. However many untrusted nodes and readers are waiting, a
//! trusted node's heartbeat waits for at most one of each.

use std::{any::Any, sync::Arc};

use tokio::{
    sync::Semaphore,
    task::{JoinError, spawn_blocking},
};
use tokio_util::task::AbortOnDropHandle;

/// How many trusted inputs may hold or wait for the lock at once. Together with the other lanes,
/// they leave some threads of the blocking pool free.
const TRUSTED_LANE_PERMITS: usize = 3;

/// The origin of an input.
#[derive(Clone, Copy, Debug)]
pub(super) enum InputLane {
    /// The registry's own decisions, operators, and nodes that have or may get a seat.
    Trusted,
    /// Nodes with any other key.
    Strangers,
    /// Views of the state, which anybody may ask for.
    Readers,
    /// Readiness probes, which must not wait behind costly views.
    Probes,
}

/// One queue for each [`InputLane`]. An input whose caller is gone leaves its queue.
pub(super) struct InputLanes([Arc<Semaphore>; 4]);

impl InputLanes {
    pub(super) fn new() -> Self {
        Self([TRUSTED_LANE_PERMITS, 1, 1, 1].map(|permits| Arc::new(Semaphore::new(permits))))
    }

    /// Runs `work` on the blocking pool once its lane has a free permit. Work that has started
    /// keeps the permit until it finishes.
    ///
    /// # Errors
    /// When the runtime shuts down.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        lane: InputLane,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let done = self.run_boxed(lane, Box::new(|| Box::new(work()))).await?;
        Ok(*done.downcast().expect("the work returned a `T`"))
    }

    /// Implements [`Self::run`] without generics. Otherwise each caller would get its own copy of
    /// tokio's task code, which adds up to a fifth of the crate.
    async fn run_boxed(
        &self,
        lane: InputLane,
        work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
    ) -> Result<Box<dyn Any + Send>, JoinError> {
        let semaphore = Arc::clone(&self.0[lane as usize]);
        // Wait in a separate task. A stream whose client reads nothing is not polled, and would
        // otherwise hold a permit without using it.
        let waiting = tokio::spawn(async move {
            let permit = semaphore
                .acquire_owned()
                .await
                .expect("lanes are never closed");
            spawn_blocking(move || {
                let _permit = permit;
                work()
            })
            .await
        });
        AbortOnDropHandle::new(waiting).await?
    }
}

#[cfg(test)]
mod tests;
