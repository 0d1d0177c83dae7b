//! The queues in front of the core's lock. However many strangers and readers wait, a heartbeat waits for one of each.

use std::{any::Any, sync::Arc};

use tokio::{
    sync::Semaphore,
    task::{JoinError, spawn_blocking},
};
use tokio_util::task::AbortOnDropHandle;

/// Trusted inputs that may be at the lock at once. With those of the other lanes they leave threads of the blocking pool free.
const TRUSTED_INPUTS: usize = 3;

/// The origin of an input.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lane {
    /// The registry's own decisions, operators, and nodes that have or may get a seat.
    Trusted,
    /// Other keys.
    Strangers,
    /// Views of the state, which anybody may ask for.
    Readers,
    /// Readiness probes, which must not wait behind costly views.
    Probes,
}

/// One queue for each [`Lane`]. An input whose caller is gone leaves its queue.
pub(super) struct Lanes([Arc<Semaphore>; 4]);

impl Lanes {
    pub(super) fn new() -> Self {
        Self([TRUSTED_INPUTS, 1, 1, 1].map(|permits| Arc::new(Semaphore::new(permits))))
    }

    /// Runs `work` on the blocking pool when its turn has come. Once started, it keeps the turn to its end.
    ///
    /// # Errors
    /// When the runtime shuts down.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        lane: Lane,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let done = self.run_boxed(lane, Box::new(|| Box::new(work()))).await?;
        Ok(*done.downcast().expect("the work returned a `T`"))
    }

    /// Not generic: each caller would otherwise get its own copy of tokio's task code, a fifth of the crate in all.
    async fn run_boxed(
        &self,
        lane: Lane,
        work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
    ) -> Result<Box<dyn Any + Send>, JoinError> {
        let turns = Arc::clone(&self.0[lane as usize]);
        // A task of its own: a stream whose client reads nothing is not polled, and would sit on its turn.
        let waiting = tokio::spawn(async move {
            let turn = turns.acquire_owned().await.expect("lanes are never closed");
            spawn_blocking(move || {
                let _turn = turn;
                work()
            })
            .await
        });
        AbortOnDropHandle::new(waiting).await?
    }
}

#[cfg(test)]
mod tests;
