//! Limits the total size of the messages in an *inbox*, a channel of messages from peers.
//!
//! A channel limits only the number of messages, and peers choose the size of each.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Messages up to this size are exempt from the budget, so that large messages never displace
/// votes. If the engine's inbox is full of exempt messages, they take 8 MiB.
const MAX_EXEMPT_BYTES: usize = 2 << 10;

/// The bytes that the messages in an inbox may occupy. Clones share one budget.
#[derive(Clone, Debug)]
pub(crate) struct InboxBudget(Arc<Semaphore>);

/// The bytes that one message occupies. Dropping this value returns them to the budget.
#[derive(Debug, Default)]
pub(crate) struct InboxReservation {
    /// `None` for a message that is exempt.
    _permit: Option<OwnedSemaphorePermit>,
}

impl InboxBudget {
    /// Creates a budget of `max_bytes`.
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(max_bytes)))
    }

    /// Reserves room for a message. Returns `None` if there is none, and the message must then be
    /// dropped.
    pub(crate) fn reserve(&self, message_bytes: usize) -> Option<InboxReservation> {
        if message_bytes <= MAX_EXEMPT_BYTES {
            return Some(InboxReservation::default());
        }

        let permits = u32::try_from(message_bytes).ok()?;
        let permit = Arc::clone(&self.0).try_acquire_many_owned(permits).ok()?;
        Some(InboxReservation {
            _permit: Some(permit),
        })
    }
}

#[cfg(test)]
mod tests;
