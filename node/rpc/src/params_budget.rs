//! The memory budget for decoded parameters.

use std::sync::Arc;

use axolotl_shares::ClientPath;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    error::RpcError,
    fair_semaphore::FairSemaphore,
    params::{MAX_DECODED_BYTES, Params},
};

/// Bytes for all calls together: two of the largest.
const BUDGET_BYTES: usize = 2 * MAX_DECODED_BYTES as usize;
/// Parameters up to this size, about a hundred values, are outside of the budget, so that usual calls never wait for it.
const FREE_DECODED_BYTES: u32 = 16 << 10;

/// Memory for decoded parameters. The budget for bodies does not bound it: the three bytes `{},` decode to several hundred.
pub(crate) struct ParamsBudget {
    bytes: Semaphore,
    /// One call at a time waits for bytes, each address in turn.
    queue: Arc<FairSemaphore>,
}

impl ParamsBudget {
    /// Creates a budget of which nothing is in use.
    pub(crate) fn new() -> Self {
        Self {
            bytes: Semaphore::new(BUDGET_BYTES),
            queue: FairSemaphore::new(1),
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
        let _turn = self.queue.take(client).await;
        let permit = self.bytes.acquire_many(bytes).await;
        Ok(Some(permit.expect("the semaphore is never closed")))
    }
}

#[cfg(test)]
mod tests;
