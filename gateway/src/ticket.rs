//! Counts transactions as in flight for as long as their calls last.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};

use axolotl_shares::ClientPath;
use parking_lot::{Mutex, MutexGuard};

use crate::shedder::{InFlightOutcome, LoadShedder};

/// A handle of the gateway's [`LoadShedder`].
#[derive(Clone, Debug)]
pub(crate) struct SharedShedder(Arc<Mutex<LoadShedder>>);

impl SharedShedder {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(LoadShedder::new(Instant::now()))))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LoadShedder> {
        self.0.lock()
    }

    pub(crate) fn enter(&self, client: ClientPath, tip: u128) -> InFlightTicket {
        self.lock().enter(client, tip);
        InFlightTicket {
            shedder: self.clone(),
            client_address_chain: client,
            is_released: AtomicBool::new(false),
        }
    }
}

/// Counts a transaction as in flight until it is released or dropped.
#[derive(Debug)]
pub(crate) struct InFlightTicket {
    shedder: SharedShedder,
    client_address_chain: ClientPath,
    is_released: AtomicBool,
}

impl InFlightTicket {
    /// Returns the client, if a node should be asked for a place in the reserve that its full pool
    /// keeps for other addresses.
    pub(crate) fn reserve_for(&self) -> Option<ClientPath> {
        let client = self.client_address_chain.non_empty()?;
        self.shedder
            .lock()
            .claim_second_call(client)
            .then_some(client)
    }

    /// Reports the transaction's outcome to the shedder. Only the first call has an effect.
    pub(crate) fn release(&self, outcome: InFlightOutcome) {
        if !self.is_released.swap(true, Relaxed) {
            self.shedder
                .lock()
                .leave(Instant::now(), self.client_address_chain, outcome);
        }
    }
}

impl Drop for InFlightTicket {
    fn drop(&mut self) {
        self.release(InFlightOutcome::Failed);
    }
}
