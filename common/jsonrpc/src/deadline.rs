//! The deadline of a call.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use crate::error::RpcError;

/// When a call must end, and whether its client still waits for it.
#[derive(Clone, Debug)]
pub struct CallDeadline {
    at: Instant,
    abandoned: Arc<AtomicBool>,
}

impl CallDeadline {
    /// A call that must end at this time.
    pub fn at(at: Instant) -> Self {
        Self {
            at,
            abandoned: Arc::default(),
        }
    }

    /// The same, but no later than after `most`.
    pub fn within(&self, most: Duration) -> Self {
        Self {
            at: self.at.min(Instant::now() + most),
            abandoned: Arc::clone(&self.abandoned),
        }
    }

    /// When the call must end.
    pub fn instant(&self) -> Instant {
        self.at
    }

    /// Returns whether the deadline has passed or the client is gone.
    pub fn is_over(&self) -> bool {
        self.abandoned.load(Ordering::Relaxed) || Instant::now() >= self.at
    }

    /// Refuses when [`Self::is_over`].
    ///
    /// # Errors
    /// [`RpcError::timeout`].
    pub fn check(&self) -> Result<(), RpcError> {
        match self.is_over() {
            true => Err(RpcError::timeout("request timed out".into())),
            false => Ok(()),
        }
    }

    /// Ends the call when the guard is dropped: its client is gone or has its answer.
    pub fn abandon_on_drop(&self) -> AbandonGuard {
        AbandonGuard(Arc::clone(&self.abandoned))
    }

    /// Returns the time left; zero once the client is gone.
    pub fn left(&self) -> Duration {
        if self.abandoned.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        self.at.saturating_duration_since(Instant::now())
    }
}

/// Marks a call as abandoned on drop.
pub struct AbandonGuard(Arc<AtomicBool>);

impl Drop for AbandonGuard {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
