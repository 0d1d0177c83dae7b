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
    /// Fails unless this process is still the store's writer. Call this before each change to the
    /// runtime, because the store cannot fence such changes.
    pub(super) async fn confirm_writer(&self) -> Result<(), ServiceError> {
        self.run(|owned, _| Ok(owned.store.confirm_writer()?)).await
    }

    /// Commits a write that changes nothing.
    pub async fn touch_store(&self) -> Result<(), ServiceError> {
        self.run(|owned, _| Ok(owned.store.touch()?)).await
    }

    /// Returns the secret by which a standby vouches for a call on its control socket.
    pub(crate) fn replica_secret(&self) -> BearerToken {
        replica::secret(&self.0.unlocked.token_key)
    }

    /// Passes the stored lease to the core, and updates the lease until it names the newest ballot.
    pub(crate) async fn renew_stored_lease(&self) -> Result<(), ServiceError> {
        self.run(|owned, outside| {
            loop {
                let ballot_in_lease = owned.store.lease()?;
                // The lease never expires, because the guards of each write decide who holds it.
                let outcome = owned
                    .core
                    .lease()
                    .hold(outside.clocks(), Now::MAX, ballot_in_lease);
                match owned.settle(outside, outcome)?? {
                    Some(wanted) if Some(wanted) != ballot_in_lease => {
                        owned.store.set_lease(wanted)?;
                    }
                    _ => return Ok(()),
                }
            }
        })
        .await
    }

    /// Renews the lease in the store until the registry ends.
    pub(crate) async fn keep_stored_lease(self) {
        while !self.shutdown_token().is_cancelled() && self.renew_stored_lease().await.is_ok() {
            sleep(LEASE_INTERVAL).await;
        }
    }
}
