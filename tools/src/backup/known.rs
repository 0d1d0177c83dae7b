//! The archives that the registry remembers. An unmounted network share looks like an empty
//! directory. Without this memory, the archiver would start a new archive there.

use std::{
    path::{self, Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{anyhow, bail};
use axolotl_archive::{Archive, ArchiveError, ArchiveStore, BucketCredentials};
use axolotl_client::{
    options::OutputArgs,
    output,
    registry::{RegistryClient, RegistryRefusal},
};
use axolotl_common::{
    Hash,
    registry_api::{BackupArchiveIdentity, StatusResponse},
};
use axolotl_service::backup_url::BackupUrl;
use axolotl_settings::SettingSources;
use clap::Args;
use reqwest::{Method, StatusCode};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{ChainArgs, ChainSearchPurpose};

const PATH: &str = "/backup/archives";
/// Time for a failing archiver to try again, and to report that it works.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Arguments of `axolotl backup start-over`.
#[derive(Args, Clone, Debug)]
pub(super) struct StartOverArgs {
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    pub(super) chain: ChainArgs,
}

/// Returns the hash by which the registry identifies an archive's location. Does not resolve
/// symbolic links, since they may disappear with the share.
pub(super) fn location_hash(url: &BackupUrl, mounted_from: Option<&Path>) -> Hash {
    let name = match url {
        BackupUrl::Bucket(bucket) => {
            let server = bucket
                .endpoint
                .as_deref()
                .unwrap_or_default()
                .trim_end_matches('/');
            format!("s3:{server}/{}/{}", bucket.bucket_name, bucket.prefix)
        }
        BackupUrl::Directory(directory) => {
            let directory = mounted_from.unwrap_or(directory);
            let absolute = path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
            PathBuf::from_iter(absolute.components())
                .display()
                .to_string()
        }
    };
    Hash::sha256(name.as_bytes())
}

/// Returns the key fingerprint of the last archive that worked at a location.
pub(super) async fn fingerprint_at(
    registry: &RegistryClient,
    location: Hash,
) -> anyhow::Result<Option<Hash>> {
    // This is the first call of a backup that needs the admin token.
    let known: Vec<BackupArchiveIdentity> = registry.read(PATH).await.map_err(|error| {
        match error.downcast_ref::<RegistryRefusal>() {
            Some(refusal) if refusal.code == StatusCode::UNAUTHORIZED => anyhow!(
                "the registry at {} refuses the admin token; `axolotl registry admin-token` prints it on its machine",
                refusal.url
            ),
            _ => error,
        }
    })?;
    Ok(known
        .iter()
        .rfind(|archive| archive.location_hash == location)
        .map(|archive| archive.encryption_key_fingerprint))
}

/// Opens a location for writing. Creates nothing if the registry remembers an archive there.
pub(super) fn store(
    url: &BackupUrl,
    credentials: &BucketCredentials,
    known_fingerprint: Option<Hash>,
) -> Result<ArchiveStore, ArchiveError> {
    if known_fingerprint.is_none() {
        return ArchiveStore::create(url, credentials);
    }
    match ArchiveStore::append(url, credentials) {
        Ok(store) if Archive::exists(&store)? => Ok(store),
        Ok(_) | Err(ArchiveError::NoArchive) => Err(ArchiveError::Vanished),
        Err(error) => Err(error),
    }
}

/// Makes the registry forget its archives. Fails if the archiver still reports a failure
/// afterwards.
pub(super) async fn start_over(
    args: &StartOverArgs,
    sources: &SettingSources,
) -> anyhow::Result<ExitCode> {
    let registry = args
        .chain
        .operator(&args.chain.find(sources, ChainSearchPurpose::Backup)?)?;
    let known: Vec<BackupArchiveIdentity> = registry.read(PATH).await?;
    registry.command(Method::DELETE, PATH, None).await?;
    await_archiver(&registry).await?;

    if args.output.json {
        output::print_json(&json!({ "forgotten": known.len() }))?;
    } else if known.is_empty() {
        output::print("The chain has had no archive, so none prevents a new one.\n")?;
    } else {
        output::print(
            "The archiver may now start a new archive. `axolotl status` shows when it has a restorable block.\n",
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Waits until the archiver reports no failure.
async fn await_archiver(registry: &RegistryClient) -> anyhow::Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let status: StatusResponse = registry.status().await?;
        match status
            .backup_archive
            .and_then(|archive| archive.current_error)
        {
            None => return Ok(()),
            Some(failure) if Instant::now() >= deadline => {
                bail!("a new archive is allowed, but the archiver still fails: {failure}")
            }
            Some(_) => sleep(POLL_INTERVAL).await,
        }
    }
}
