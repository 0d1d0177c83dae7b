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
    expires_at: Instant,
    is_abandoned: Arc<AtomicBool>,
}

impl CallDeadline {
    /// Creates the deadline of a call that must end at this time.
    pub fn at(expires_at: Instant) -> Self {
        Self {
            expires_at,
            is_abandoned: Arc::default(),
        }
    }

    /// Returns a deadline for the same call that is at most `max_duration` from now.
    pub fn within(&self, max_duration: Duration) -> Self {
        Self {
            expires_at: self.expires_at.min(Instant::now() + max_duration),
            is_abandoned: Arc::clone(&self.is_abandoned),
        }
    }

    /// Returns when the call must end.
    pub fn instant(&self) -> Instant {
        self.expires_at
    }

    /// Returns whether the deadline has passed or the client is gone.
    pub fn is_expired(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed) || Instant::now() >= self.expires_at
    }

    /// Checks that the call may continue.
    ///
    /// # Errors
    /// [`RpcError::timeout`] if [`Self::is_expired`].
    pub fn check(&self) -> Result<(), RpcError> {
        if self.is_expired() {
            return Err(RpcError::timeout("request timed out".into()));
        }
        Ok(())
    }

    /// Returns a guard that ends the call when it is dropped, which is when the client is gone or
    /// has its answer.
    pub fn abandon_on_drop(&self) -> AbandonGuard {
        AbandonGuard(Arc::clone(&self.is_abandoned))
    }

    /// Returns the time left; zero once the client is gone.
    pub fn remaining(&self) -> Duration {
        if self.is_abandoned.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        self.expires_at.saturating_duration_since(Instant::now())
    }
}

/// Marks a call as abandoned on drop.
pub struct AbandonGuard(Arc<AtomicBool>);

impl Drop for AbandonGuard {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
