//! Inputs that matter only where replicas share the store.

use std::time::Duration;

use axolotl_registry_core::Now;
use axolotl_service::bearer::BearerToken;
use tokio::time::sleep;

use super::{Registry, ServiceError};
use crate::replica;

/// Interval at which the core is asked for a newer ballot.
const LEASE_INTERVAL: Duration = Duration::from_millis(200);

impl Registry {
    /// Fails unless this process still is the store's writer. It precedes each call that changes the runtime, which no store can
    /// fence.
    pub(super) async fn confirm_writer(&self) -> Result<(), ServiceError> {
        self.run(|owned, _| Ok(owned.store.confirm_writer()?)).await
    }

    /// Commits a write that changes nothing.
    pub async fn touch_store(&self) -> Result<(), ServiceError> {
        self.run(|owned, _| Ok(owned.store.touch()?)).await
    }

    /// Returns the secret by which a standby vouches for a call on its control socket.
    pub(crate) fn replica_secret(&self) -> BearerToken {
        replica::secret(&self.0.outside.token_key)
    }

    /// Passes the core the lease in the store, and has it name the newest ballot.
    pub(crate) async fn renew_stored_lease(&self) -> Result<(), ServiceError> {
        self.run(|owned, outside| {
            loop {
                let named = owned.store.lease()?;
                // The guards of each write decide who holds it, so it never lapses.
                let outcome = owned.core.lease().hold(outside.at(), Now::MAX, named);
                match owned.settle(outside, outcome)?? {
                    Some(wanted) if Some(wanted) != named => owned.store.set_lease(wanted)?,
                    _ => return Ok(()),
                }
            }
        })
        .await
    }

    /// Renews the lease in the store until the registry ends.
    pub(crate) async fn keep_stored_lease(self) {
        while !self.ending().is_cancelled() && self.renew_stored_lease().await.is_ok() {
            sleep(LEASE_INTERVAL).await;
        }
    }
}
