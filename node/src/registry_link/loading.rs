//! Keeps a node `starting` at the registry while it loads a large genesis.
//!
//! A heartbeat needs an open chain, so the node repeats its registration instead. It does so only
//! for a time proportional to the size of the genesis, so that a node that hangs falls silent and
//! is replaced like any other.

use std::{fs, path::PathBuf, time::Duration};

use axolotl_common::{NodeId, genesis::GenesisDocument, registry_api::RegisterRequest};
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{RegistryClient, RegistryLink};

/// A genesis up to this size loads well within the registry's failure timeout.
const SMALL_GENESIS_BYTES: u64 = 2 << 20;
/// Time allowed for downloading, verifying and storing one MiB of the genesis.
const SECONDS_PER_MIB: u64 = 10;

impl RegistryLink {
    /// Repeats the registration in the background until the guard is dropped. The largest of
    /// `files` gives the size of the genesis, which grows during a download.
    pub(crate) fn register_while_loading(
        &self,
        label: &NodeId,
        genesis: &GenesisDocument,
        files: [PathBuf; 2],
    ) -> DropGuard {
        let request = self.request(Some(label.clone()), Some(genesis));
        let client = self.client.clone();
        let interval = self.settings.heartbeat_interval;

        let loaded = CancellationToken::new();
        let guard = loaded.clone().drop_guard();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = loaded.cancelled() => {}
                () = keep_registering(&client, &request, &files, interval) => {}
            }
        });
        guard
    }
}

async fn keep_registering(
    client: &RegistryClient,
    request: &RegisterRequest,
    files: &[PathBuf],
    interval: Duration,
) {
    let started_at = Instant::now();
    let mut genesis_bytes: u64 = 0;
    loop {
        sleep(interval).await;

        // A retried download truncates its file, which must not shorten the allowed time.
        genesis_bytes = genesis_bytes.max(largest_size(files));
        if started_at.elapsed() >= allowed_loading_time(genesis_bytes) {
            continue;
        }

        // Only log a refusal here. The node acts on it when it registers again after loading.
        if let Err(error) = client.register(request).await {
            tracing::warn!(%error, "registration failed while loading the genesis; retrying");
        }
    }
}

fn largest_size(files: &[PathBuf]) -> u64 {
    files
        .iter()
        .filter_map(|path| fs::metadata(path).ok())
        .map(|file| file.len())
        .max()
        .unwrap_or_default()
}

/// Returns for how long a node that loads a genesis of this size keeps registering.
fn allowed_loading_time(bytes: u64) -> Duration {
    if bytes <= SMALL_GENESIS_BYTES {
        return Duration::ZERO;
    }
    Duration::from_secs((bytes >> 20) * SECONDS_PER_MIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_genesis_gets_time_to_load_in_proportion_to_its_size() {
        let table = [
            (0, 0),
            (SMALL_GENESIS_BYTES, 0),
            (SMALL_GENESIS_BYTES + 1, 20),
            (100 << 20, 1_000),
        ];
        for (bytes, seconds) in table {
            assert_eq!(
                allowed_loading_time(bytes).as_secs(),
                seconds,
                "{bytes} bytes"
            );
        }
    }
}
