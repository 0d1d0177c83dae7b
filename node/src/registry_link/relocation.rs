//! Follows `REGISTRY_URL` in the node's settings file, so that a validator can move to another
//! registry without a restart. After the loss of a site, the quorum may need every other validator.

use std::{path::PathBuf, time::Duration};

use super::RegistryClient;
use crate::config::registry_file::{SETTING, read_urls};

const READ_INTERVAL: Duration = Duration::from_secs(2);

/// Points the client at the registry that the settings file names, whenever that changes.
pub(crate) async fn follow_settings(path: PathBuf, client: RegistryClient) {
    let mut last_fault = None;
    loop {
        tokio::time::sleep(READ_INTERVAL).await;

        // A read may hang on a failing disk, and must not hold up the node's other tasks.
        let path = path.clone();
        let Ok(outcome) = tokio::task::spawn_blocking(move || read_urls(&path)).await else {
            return;
        };

        // Log a fault when it first appears, not at every read.
        let fault = outcome.as_ref().err().map(|error| format!("{error:#}"));
        if let Some(fault) = fault.as_ref().filter(|_| fault != last_fault) {
            tracing::warn!("{SETTING} keeps its value: {fault}");
        }
        last_fault = fault;

        if let Ok(urls) = outcome
            && urls.all() != client.urls().all()
        {
            tracing::info!(urls = ?urls.all(), "{SETTING} has changed; switching to that registry");
            client.switch_to(urls);
        }
    }
}
