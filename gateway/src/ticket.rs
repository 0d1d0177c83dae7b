//! Counts transactions as in flight for as long as their calls last.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};

use parking_lot::{Mutex, MutexGuard};

use crate::shedder::{ClientAddress, Outcome, Shedder};

/// A handle of the gateway's [`Shedder`].
#[derive(Clone, Debug)]
pub(crate) struct SharedShedder(Arc<Mutex<Shedder>>);

impl SharedShedder {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Shedder::new(Instant::now()))))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Shedder> {
        self.0.lock()
    }

    pub(crate) fn enter(&self, client: ClientAddress, tip: u128) -> Ticket {
        self.lock().enter(client, tip);
        Ticket {
            shedder: self.clone(),
            client,
            is_returned: AtomicBool::new(false),
        }
    }
}

/// Counts a transaction as in flight until it is released or dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    shedder: SharedShedder,
    client: ClientAddress,
    is_returned: AtomicBool,
}

impl Ticket {
    /// Returns the client's address, if a node should be asked for a place in its reserve.
    pub(crate) fn reserve_for(&self) -> Option<IpAddr> {
        self.client
            .filter(|_| self.shedder.lock().may_use_reserve(self.client))
    }

    pub(crate) fn release(&self, outcome: Outcome) {
        if !self.is_returned.swap(true, Relaxed) {
            self.shedder
                .lock()
                .leave(Instant::now(), self.client, outcome);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.release(Outcome::Failed);
    }
}
