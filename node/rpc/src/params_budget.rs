//! The memory budget for decoded parameters.

use std::sync::Arc;

use axolotl_shares::ClientPath;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    error::RpcError,
    fair_semaphore::FairSemaphore,
    params::{MAX_DECODED_BYTES, Params},
};

/// The budget for all calls together: enough for two calls with the largest parameters.
const BUDGET_BYTES: usize = 2 * MAX_DECODED_BYTES as usize;
/// Parameters up to this size, about a hundred values, are not charged to the budget, so that
/// ordinary calls never wait for it.
const FREE_DECODED_BYTES: u32 = 16 << 10;

/// Bounds the memory for decoded parameters. The budget for request bodies is not enough for that,
/// because the three bytes `{},` decode to several hundred.
pub(crate) struct ParamsBudget {
    free_bytes: Semaphore,
    /// Lets one call at a time wait for `free_bytes`, each client address in turn.
    turn_to_wait_permit: Arc<FairSemaphore>,
}

impl ParamsBudget {
    /// Creates a budget of which nothing is in use.
    pub(crate) fn new() -> Self {
        Self {
            free_bytes: Semaphore::new(BUDGET_BYTES),
            turn_to_wait_permit: FairSemaphore::new(1),
        }
    }

    /// Waits until there is memory to decode `params`, and holds it until the permit is dropped.
    ///
    /// # Errors
    /// As [`Params::decoded_bytes`].
    pub(crate) async fn reserve(
        &self,
        client: ClientPath,
        params: &Params<'_>,
    ) -> Result<Option<SemaphorePermit<'_>>, RpcError> {
        let bytes = params.decoded_bytes()?;
        if bytes <= FREE_DECODED_BYTES {
            return Ok(None);
        }

        let _turn = self.turn_to_wait_permit.acquire(client).await;
        let permit = self.free_bytes.acquire_many(bytes).await;
        Ok(Some(permit.expect("the semaphore is never closed")))
    }
}

#[cfg(test)]
mod tests;
