//! Gives a standby the files that the active registry keeps beside its store: the join token, and
//! a genesis that is too large for the store.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, ensure};
use axolotl_common::Hash;
use axolotl_files::write_atomic;
use axolotl_large_genesis::staged::{GENESIS_FILE, SUMMARY_FILE};
use axolotl_registry::{
    authority::write_token,
    replica::Leadership,
    store::{Store, shared::SharedTables},
};
use axolotl_storage::genesis_file::{GenesisSummary, read_genesis};
use reqwest::{Response, Url};
use tokio::{
    fs,
    io::AsyncWriteExt,
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::Replica;

/// Shortest pause between two refreshes: each loads the whole store.
const REFRESH_PAUSE: Duration = Duration::from_secs(2);
/// Pause after a failure: the active replica may not have the genesis either.
const RETRY_PAUSE: Duration = Duration::from_mins(1);
/// A download that receives nothing for this long fails.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Refreshes the files after changes to the store, until it is dropped.
pub(super) async fn follow(
    replica: Arc<Replica>,
    http: reqwest::Client,
    mut changes: watch::Receiver<u64>,
) {
    // Only the first of consecutive failures is logged.
    let mut has_failed = false;
    while changes.changed().await.is_ok() {
        match refresh(&replica, &http).await {
            Ok(()) => has_failed = false,
            Err(error) => {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!("cannot copy the active registry's files; retrying: {error:#}");
                }
                changes.mark_changed();
                sleep(RETRY_PAUSE).await;
            }
        }
        sleep(REFRESH_PAUSE).await;
    }
}

async fn refresh(replica: &Replica, http: &reqwest::Client) -> anyhow::Result<()> {
    let store = Store::shared(SharedTables::load(&replica.etcd).await?);
    replica.check_store(&store)?;
    let data_dir = &replica.config.data_dir;

    if let (Some(readers), Some(genesis)) = (&replica.config.anonymous_readers, store.genesis()?) {
        readers.learn_chain(genesis.read()?.is_development());
    }

    if let Some(id) = store.join_token()? {
        let key = replica.derived_keys.token_key.clone();
        let token = key.with_imported(store.imported_join_token()?).token(id);
        write_token(&data_dir.join("join_token"), &token)?;
    }

    // The store holds the hash of the genesis only if the genesis is too large for the store.
    let large_genesis_hash = store
        .genesis()?
        .and_then(|genesis| genesis.full_document_hash);
    let leadership = replica.leadership.borrow().clone();
    match (large_genesis_hash, leadership) {
        (Some(hash), Leadership::Other(active, _)) if !data_dir.join(GENESIS_FILE).exists() => {
            // Fetch the summary first. Nodes can join with the summary alone, and the chain may
            // have been adopted from the summary.
            if !data_dir.join(SUMMARY_FILE).exists()
                && let Ok(response) = get(replica, http, active.join("genesis/summary")?).await
            {
                let text = timeout(READ_TIMEOUT, response.bytes()).await??;
                let found = serde_json::from_slice::<GenesisSummary>(&text)?
                    .check()?
                    .hash();
                ensure!(found == hash, "its genesis has hash {found}, not {hash}");
                write_atomic(&data_dir.join(SUMMARY_FILE), &text)?;
            }

            let part = download(replica, http, &active).await?;
            let data_dir = data_dir.clone();
            spawn_blocking(move || install(&part, &data_dir, hash)).await?
        }
        _ => Ok(()),
    }
}

/// Sends a GET request with the admin token.
async fn get(replica: &Replica, http: &reqwest::Client, url: Url) -> anyhow::Result<Response> {
    let Some(token) = replica.access_tokens.admin.outgoing() else {
        anyhow::bail!("ADMIN_TOKEN_FILE holds no valid token");
    };
    let request = http.get(url).bearer_auth(token.reveal());
    Ok(timeout(READ_TIMEOUT, request.send())
        .await??
        .error_for_status()?)
}

/// Downloads the genesis to a temporary file, and returns the file's path.
async fn download(
    replica: &Replica,
    http: &reqwest::Client,
    from: &Url,
) -> anyhow::Result<PathBuf> {
    let mut response = get(replica, http, from.join("genesis")?).await?;
    let part = replica.config.data_dir.join("genesis.part");
    let mut file = axolotl_files::create_private_file(&part)
        .map(fs::File::from_std)
        .with_context(|| part.display().to_string())?;

    while let Some(chunk) = timeout(READ_TIMEOUT, response.chunk()).await?? {
        file.write_all(&chunk).await?;
    }
    file.sync_all().await?;
    Ok(part)
}

/// Moves a downloaded genesis into place, if it has the `hash` that the store records.
fn install(part: &Path, data_dir: &Path, hash: Hash) -> anyhow::Result<()> {
    let head = read_genesis(part, data_dir)?;
    let found = head.document.hash();
    ensure!(found == hash, "its genesis has hash {found}, not {hash}");
    Ok(std::fs::rename(part, data_dir.join(GENESIS_FILE))?)
}
