//! Downloads a genesis that has too many accounts to fit in the answer to a registration, either
//! as a summary without the accounts, or whole.

use std::{path::Path, time::Duration};

use axolotl_common::Hash;
use axolotl_network::speed::{ByteCounter, MinSpeed};
use axolotl_storage::genesis_file::{GenesisSummary, MAX_DOCUMENT_BYTES};
use tokio::{fs::File, io::AsyncWriteExt};

use super::{Backoff, RegistryCallError, RegistryLink};

/// The speed below which a download is given up.
const MIN_SPEED: MinSpeed = MinSpeed::floor(Duration::from_secs(15));

/// Why the download of the genesis failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GenesisDownloadError {
    /// The registry does not answer, refuses, or stopped sending.
    #[error(transparent)]
    Call(#[from] RegistryCallError),
    /// The file cannot be written.
    #[error("{path}: {source}; the genesis needs free space in the data directory")]
    File {
        path: String,
        source: std::io::Error,
    },
    /// The registry sends more than a genesis may have.
    #[error("the genesis from the registry exceeds the limit of {MAX_DOCUMENT_BYTES} bytes")]
    TooLong,
}

/// Returns whether the registry is merely unreachable or busy, and may answer the same call later.
fn is_transient(error: &RegistryCallError) -> bool {
    match error {
        RegistryCallError::Unreachable { .. }
        | RegistryCallError::Unavailable { .. }
        | RegistryCallError::Late => true,
        RegistryCallError::Refused(problem) => problem.status >= 500 || problem.status == 429,
        RegistryCallError::Unreadable { .. } | RegistryCallError::TooLong(_) => false,
    }
}

impl RegistryLink {
    /// Returns the summary, without accounts, of the genesis with this hash. Returns `None` if the
    /// registry has no such summary.
    pub(crate) async fn genesis_summary(&self, hash: Hash) -> Option<GenesisSummary> {
        let mut backoff = Backoff::new();
        let summary = loop {
            match self.client.genesis_summary().await {
                Ok(summary) => break summary,
                Err(error) if !is_transient(&error) => {
                    tracing::info!(%error, "the registry provides no genesis summary");
                    return None;
                }
                Err(error) => {
                    tracing::warn!(%error, "retrying the download of the genesis summary");
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }
        };

        match summary.check() {
            Ok(document) if document.hash() == hash => Some(summary),
            Ok(document) => {
                tracing::warn!(found = %document.hash(), expected = %hash, "the registry sent the summary of another genesis");
                None
            }
            Err(fault) => {
                tracing::warn!(%fault, "the registry sent an invalid genesis summary");
                None
            }
        }
    }

    /// Streams the registry's genesis to a file. It is verified only when the file is read.
    pub(crate) async fn download_genesis(&self, path: &Path) -> Result<(), GenesisDownloadError> {
        let received = ByteCounter::default();
        let transfer = self.write_genesis(path, &received);
        MIN_SPEED
            .download(&"the registry", &received, transfer)
            .await
            .map_err(|_| RegistryCallError::Late)?
    }

    async fn write_genesis(
        &self,
        path: &Path,
        received: &ByteCounter,
    ) -> Result<(), GenesisDownloadError> {
        let file_error = |source| {
            let path = path.display().to_string();
            GenesisDownloadError::File { path, source }
        };

        let mut response = self.client.open("/genesis").await?;
        let mut file =
            File::from_std(axolotl_files::create_private_file(path).map_err(file_error)?);

        let mut remaining_allowed_bytes = MAX_DOCUMENT_BYTES;
        loop {
            let chunk = response
                .chunk()
                .await
                .map_err(|error| RegistryCallError::Unreachable {
                    detail: error.to_string(),
                })?;
            let Some(chunk) = chunk else {
                break;
            };

            received.add(chunk.len());
            remaining_allowed_bytes = remaining_allowed_bytes
                .checked_sub(chunk.len() as u64)
                .ok_or(GenesisDownloadError::TooLong)?;
            file.write_all(&chunk).await.map_err(file_error)?;
        }
        file.flush().await.map_err(file_error)
    }
}
