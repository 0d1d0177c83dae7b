//! Bounds an inbox in bytes. Its channel bounds only the number of messages, and a peer chooses their size.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Messages up to this size are not counted, so that large ones never displace votes: a full inbox of the engine holds 8 MiB
/// of them.
const FREE_BYTES: usize = 2 << 10;

/// Bytes that the messages in an inbox may take. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct InboxBudget(Arc<Semaphore>);

/// The bytes of one message, given back on drop.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    _permit: Option<OwnedSemaphorePermit>,
}

impl InboxBudget {
    /// Creates a budget of `max_bytes`.
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(max_bytes)))
    }

    /// Takes the bytes of a message; `None` when the message must be dropped.
    pub(crate) fn charge(&self, bytes: usize) -> Option<Charge> {
        if bytes <= FREE_BYTES {
            return Some(Charge::default());
        }
        let permit = Arc::clone(&self.0).try_acquire_many_owned(bytes.try_into().ok()?);
        Some(Charge {
            _permit: Some(permit.ok()?),
        })
    }
}

#[cfg(test)]
mod tests;
