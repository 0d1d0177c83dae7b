//! Downloads the genesis from an upstream. Nothing is stored before it has the expected hash.

use std::{
    io::{self, Write},
    path::Path,
    time::Duration,
};

use axolotl_chain::{EpochWalkDryRun, RawBlock, ServedBlock};
use axolotl_common::{
    genesis::GenesisDocument,
    health::{NoGenesis, Unready},
};
use axolotl_engine::sync::SyncMode;
use axolotl_files::remove_if_exists;
use axolotl_ledger::ChainSpec;
use axolotl_network::{
    limits::SYNC_TIMEOUT,
    speed::{MinSpeed, TransferTooSlow},
};
use axolotl_rpc::followers::protocol::{GenesisPart, SyncRequest};
use axolotl_service::telemetry::LogThrottle;
use axolotl_storage::{
    DataDir,
    genesis_file::{GenesisHead, GenesisSummary, MAX_DOCUMENT_BYTES, read_genesis},
};
use borsh::BorshDeserialize;
use tokio::{
    sync::watch,
    task::{block_in_place, spawn_blocking},
    time::sleep,
};

use super::{
    Follower,
    endpoint::{UpstreamClient, UpstreamFailure},
};
use crate::{admin::Readiness, config::Config};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A longer document is downloaded only if no upstream gives a shorter one or a summary. Otherwise
/// a dishonest upstream could delay the others with a huge document.
const SMALL_DOCUMENT_BYTES: u64 = 32 << 20;
/// Each part but the last must have at least this length, so that an upstream cannot drag out a
/// download with tiny parts.
const MIN_PART_BYTES: usize = 1 << 20;

/// Why an upstream gave no genesis.
#[derive(Debug, thiserror::Error)]
enum GenesisFetchError {
    #[error(transparent)]
    Upstream(#[from] UpstreamFailure),
    #[error("sends the genesis too slowly: {0}")]
    TooSlow(#[from] TransferTooSlow),
    #[error("has no genesis to give; set GENESIS_FILE, or add another upstream")]
    Absent,
    #[error("has a chain that does not begin below TRUSTED_BLOCK")]
    AboveTrusted,
    #[error("sends a genesis that is invalid")]
    Invalid,
    #[error("sends a genesis that cannot be stored: {0}")]
    Disk(#[from] io::Error),
}

/// Stores the genesis of the first upstream that has the right one. Retries until one does.
/// `download` is the path of the temporary file.
pub(crate) async fn fetch(
    follower: &Follower,
    config: &Config,
    data: &DataDir,
    download: &Path,
    readiness: &watch::Sender<Readiness>,
) -> anyhow::Result<GenesisHead> {
    let mut warnings = LogThrottle::default();

    // A slow upstream is given up only if there is another one to ask.
    let has_several_upstreams = follower.upstreams.len() > 1;
    let mut min_speed = has_several_upstreams.then_some(MinSpeed::PREFERRED);
    loop {
        let mut failures = Vec::new();

        // The first pass accepts only small documents. Only the last pass's failures are reported.
        for max_bytes in [SMALL_DOCUMENT_BYTES, MAX_DOCUMENT_BYTES] {
            failures.clear();
            for upstream in follower.upstreams.iter().map(|upstream| &upstream.endpoint) {
                let downloaded =
                    download_document(upstream, download, data.path(), max_bytes, min_speed).await;
                let checked = downloaded
                    .and_then(|head| check_provable(&head.document, config).map(|()| head));
                let failure = match checked {
                    Ok(head) => {
                        block_in_place(|| data.import_genesis(download, &head))?;
                        remove_if_exists(download)?;
                        return Ok(head);
                    }
                    Err(GenesisFetchError::Absent) if config.sync_mode != SyncMode::Full => {
                        // A node that may use state sync can start without the genesis accounts.
                        match fetch_summary(upstream, config, min_speed).await {
                            Ok(summary) => {
                                return Ok(block_in_place(|| data.set_summary(&summary))?);
                            }
                            Err(failure) => failure,
                        }
                    }
                    Err(failure) => failure,
                };
                remove_if_exists(download)?;
                upstream.retire_connections();

                // Lower the minimum speed, because the cause may be this node's own connection,
                // over which no upstream would be faster.
                if matches!(failure, GenesisFetchError::TooSlow(_)) {
                    min_speed = min_speed.map(MinSpeed::lowered);
                }
                failures.push(format!("{upstream} {failure}"));
            }
        }

        let why = Unready::AwaitingGenesis(NoGenesis::Upstreams {
            upstreams: failures,
        });
        warnings.log(|| tracing::warn!("{why}"));
        readiness.send_replace(Readiness::Starting(why));
        sleep(RETRY_INTERVAL).await;
    }
}

/// Checks that the operator's settings can prove a genesis, which may lack its accounts.
///
/// Without a pinned hash, the proof is the blocks from the origin up to the trusted block. No block
/// could disprove a chain that begins at or above that block.
fn check_provable(genesis: &GenesisDocument, config: &Config) -> Result<(), GenesisFetchError> {
    match (config.pinned_genesis_hash, config.trusted_block) {
        (Some(pinned), _) if pinned != genesis.hash() => {
            Err(UpstreamFailure::OtherChain(genesis.hash()).into())
        }
        (None, Some(trusted)) if genesis.origin().height() >= trusted.height => {
            Err(GenesisFetchError::AboveTrusted)
        }
        _ => Ok(()),
    }
}

/// Sends a request, whose answer must keep `min_speed` if one is given.
async fn ask<T: BorshDeserialize>(
    upstream: &UpstreamClient,
    request: SyncRequest,
    min_speed: Option<MinSpeed>,
) -> Result<T, GenesisFetchError> {
    let answer = upstream.sync(&request, SYNC_TIMEOUT);
    match min_speed {
        Some(speed) => Ok(speed
            .enforce(&upstream.received_sync_bytes, answer)
            .await??),
        None => Ok(answer.await?),
    }
}

/// Downloads the whole document to `path`, unless it is longer than `max_bytes`.
async fn download_document(
    upstream: &UpstreamClient,
    path: &Path,
    scratch: &Path,
    max_bytes: u64,
    min_speed: Option<MinSpeed>,
) -> Result<GenesisHead, GenesisFetchError> {
    let mut file = axolotl_files::create_private_file(path)?;
    let mut offset = 0;
    loop {
        let part: Option<GenesisPart> =
            ask(upstream, SyncRequest::Genesis(offset), min_speed).await?;
        let GenesisPart {
            total_bytes: length,
            bytes,
        } = part
            .filter(|part| part.total_bytes <= max_bytes)
            .ok_or(GenesisFetchError::Absent)?;

        block_in_place(|| file.write_all(&bytes))?;
        offset += bytes.len() as u64;
        if offset >= length {
            break;
        }
        if bytes.len() < MIN_PART_BYTES {
            return Err(UpstreamFailure::Malformed.into());
        }
    }

    let path = path.to_owned();
    let scratch = scratch.to_owned();
    let read = spawn_blocking(move || read_genesis(&path, &scratch)).await;
    read.map_err(io::Error::other)?
        .map_err(|_| GenesisFetchError::Invalid)
}

/// Returns the genesis without its accounts. The genesis hash does not cover the summary's state
/// root, so the root is checked against the first block, which validators signed.
async fn fetch_summary(
    upstream: &UpstreamClient,
    config: &Config,
    min_speed: Option<MinSpeed>,
) -> Result<GenesisSummary, GenesisFetchError> {
    let text: Option<Vec<u8>> = ask(upstream, SyncRequest::GenesisSummary, min_speed).await?;
    let summary: GenesisSummary =
        axolotl_common::json::from_slice(&text.ok_or(GenesisFetchError::Absent)?)
            .map_err(|_| GenesisFetchError::Invalid)?;
    let document = summary.check().map_err(|_| GenesisFetchError::Invalid)?;
    check_provable(&document, config)?;
    let spec = ChainSpec::with_state_root(document, summary.state_root())
        .map_err(|_| GenesisFetchError::Invalid)?;

    let height = spec.origin().first_block();
    let mut blocks: Vec<ServedBlock> =
        ask(upstream, SyncRequest::Blocks(height, 1), min_speed).await?;
    let first = blocks.pop().filter(|block| block.proof.height() == height);
    let first = RawBlock::from(first.ok_or(GenesisFetchError::Invalid)?);
    EpochWalkDryRun::new(spec)
        .follow(&first)
        .map_err(|_| GenesisFetchError::Invalid)?;

    Ok(summary)
}
