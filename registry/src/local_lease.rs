//! Keeps the newest ballot beside the nodes' data, outside the store and its backups.
//!
//! A store that knows that ballot is the newest one, so a registry that merely restarted may recover a lost quorum. See
//! docs/decisions/0035-a-start-revives-the-chain.md.

use std::{sync::Arc, time::Duration};

use axolotl_common::recovery::Ballot;
use tokio::time::sleep;

use crate::{runtime::Runtime, service::Registry};

/// Pause before each write, which bounds their rate where the lease does not keep what is written.
const WRITE_PAUSE: Duration = Duration::from_millis(100);
/// Pause after the runtime failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the registry ends.
pub(crate) async fn keep(registry: Registry, runtime: Arc<dyn Runtime>) {
    let work = async {
        let mut has_failed = false;
        loop {
            let Err(error) = renew(&registry, &*runtime).await else {
                has_failed = false;
                continue;
            };
            if !std::mem::replace(&mut has_failed, true) {
                tracing::warn!(%error, "a lost quorum cannot be recovered until the lease can be written");
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    registry.ending().run_until_cancelled(work).await;
}

/// Blanks the lease, which would vouch for a copy of the store from before its move to etcd. Runs until the registry ends.
pub(crate) async fn void(registry: Registry, runtime: Arc<dyn Runtime>) {
    let work = async {
        while let Err(error) = runtime.store_lease("").await {
            tracing::debug!(%error, "cannot blank the lease on this machine; retrying");
            sleep(RETRY_INTERVAL).await;
        }
        std::future::pending::<()>().await;
    };
    registry.ending().run_until_cancelled(work).await;
}

/// Waits until the lease should name another ballot, and writes that.
async fn renew(registry: &Registry, runtime: &dyn Runtime) -> anyhow::Result<()> {
    let named = load(runtime).await?;
    let ballot = registry.next_local_lease(named).await?;
    sleep(WRITE_PAUSE).await;
    // Another registry may have written it meanwhile.
    if load(runtime).await? == named {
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
