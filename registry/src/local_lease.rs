//! The local lease: a copy of the newest recovery ballot, kept beside the nodes' data and therefore
//! outside the store and its backups.
//!
//! A store that knows the ballot in the lease is the newest copy of the store. A registry that has
//! merely restarted can thus prove that it may recover a lost quorum. See
//! docs/decisions/0035-a-start-revives-the-chain.md.

use std::{sync::Arc, time::Duration};

use axolotl_common::recovery::Ballot;
use tokio::time::sleep;

use crate::{runtime::Runtime, service::Registry};

/// The pause before each write. It bounds the write rate if the lease does not retain its value.
const WRITE_PAUSE: Duration = Duration::from_millis(100);
/// The pause after the runtime has failed to read or write the lease.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps the lease up to date until the registry shuts down.
pub(crate) async fn keep(registry: Registry, runtime: Arc<dyn Runtime>) {
    let work = async {
        let mut has_failed = false;
        loop {
            let Err(error) = renew(&registry, &*runtime).await else {
                has_failed = false;
                continue;
            };

            // Warn only once for each run of failures.
            if !std::mem::replace(&mut has_failed, true) {
                tracing::warn!(%error, "a lost quorum cannot be recovered until the lease can be written");
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    registry.shutdown_token().run_until_cancelled(work).await;
}

/// Blanks the lease, which would otherwise vouch for a copy of the store from before its move to
/// etcd. Runs until the registry shuts down.
pub(crate) async fn void(registry: Registry, runtime: Arc<dyn Runtime>) {
    let work = async {
        while let Err(error) = runtime.store_lease("").await {
            tracing::debug!(%error, "cannot blank the lease on this machine; retrying");
            sleep(RETRY_INTERVAL).await;
        }
        std::future::pending::<()>().await;
    };
    registry.shutdown_token().run_until_cancelled(work).await;
}

/// Waits until the lease should name another ballot, and writes that ballot.
async fn renew(registry: &Registry, runtime: &dyn Runtime) -> anyhow::Result<()> {
    let stored_ballot = load(runtime).await?;
    let ballot = registry.next_local_lease(stored_ballot).await?;
    sleep(WRITE_PAUSE).await;

    // Read the lease again, because another registry may have written it in the meantime.
    if load(runtime).await? == stored_ballot {
        runtime
            .store_lease(&serde_json::to_string(&ballot)?)
            .await?;
    }
    Ok(())
}

/// Returns the ballot in the lease. A damaged lease proves nothing, like a missing one.
async fn load(runtime: &dyn Runtime) -> anyhow::Result<Option<Ballot>> {
    Ok(runtime
        .load_lease()
        .await?
        .and_then(|text| serde_json::from_str(&text).ok()))
}
