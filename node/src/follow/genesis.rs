//! The genesis from an upstream. Nothing is stored before it has the expected hash.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    time::Duration,
};

use axolotl_chain::{EpochWalkDryRun, RawBlock, ServedBlock};
use axolotl_common::{
    Hash,
    health::{NoGenesis, Unready},
};
use axolotl_engine::sync::SyncMode;
use axolotl_files::remove_if_there;
use axolotl_ledger::ChainSpec;
use axolotl_network::{
    limits::SYNC_TIMEOUT,
    speed::{MinSpeed, TooSlow},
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
    endpoint::{Endpoint, Trouble},
};
use crate::{admin::Readiness, config::Config};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A longer document is downloaded only if no upstream gives a shorter one or a summary, so that a liar cannot delay the others.
const SMALL_BYTES: u64 = 32 << 20;
/// Each part but the last has at least this length, so that a download ends.
const MIN_PART_BYTES: usize = 1 << 20;

/// Why an upstream gave no genesis.
#[derive(Debug, thiserror::Error)]
enum Miss {
    #[error(transparent)]
    Upstream(#[from] Trouble),
    #[error("sends the genesis too slowly: {0}")]
    TooSlow(#[from] TooSlow),
    #[error("has no genesis to give; set GENESIS_FILE, or add another upstream")]
    Absent,
    #[error("has a chain that does not begin below TRUSTED_BLOCK")]
    AboveTrusted,
    #[error("sends a genesis that is invalid")]
    Invalid,
    #[error("sends a genesis that cannot be stored: {0}")]
    Disk(#[from] io::Error),
}

/// Stores the genesis of the first upstream that has the right one. `download` is a file for it.
pub(crate) async fn fetch(
    follower: &Follower,
    config: &Config,
    data: &DataDir,
    download: &Path,
    readiness: &watch::Sender<Readiness>,
) -> anyhow::Result<GenesisHead> {
    let mut warnings = LogThrottle::default();
    let expected = |hash: Hash| match config.genesis_hash {
        Some(pinned) if pinned != hash => Err(Miss::from(Trouble::OtherChain(hash))),
        _ => Ok(()),
    };
    // Without a hash, only the blocks from its origin up to the trusted one can prove a genesis.
    let provable = |head: GenesisHead| {
        expected(head.document.hash())?;
        let origin = head.document.origin().height();
        match (config.genesis_hash, config.trusted_block) {
            (None, Some(trusted)) if origin >= trusted.height => Err(Miss::AboveTrusted),
            _ => Ok(head),
        }
    };

    // A slow upstream is given up only if there is another one to ask.
    let has_choice = follower.upstreams.len() > 1;
    let mut min_speed = has_choice.then_some(MinSpeed::PREFERRED);
    loop {
        let mut misses = Vec::new();
        for max_bytes in [SMALL_BYTES, MAX_DOCUMENT_BYTES] {
            misses.clear();
            for upstream in follower.upstreams.iter().map(|upstream| &upstream.endpoint) {
                let whole = document(upstream, download, data.path(), max_bytes, min_speed).await;
                let miss = match whole.and_then(provable) {
                    Ok(head) => {
                        block_in_place(|| data.take_genesis(download, &head))?;
                        remove_if_there(download)?;
                        return Ok(head);
                    }
                    Err(Miss::Absent) if config.sync != SyncMode::Full => {
                        match summary(upstream, min_speed)
                            .await
                            .and_then(|summary| expected(summary.hash()).map(|()| summary))
                        {
                            Ok(summary) => {
                                return Ok(block_in_place(|| data.set_summary(&summary))?);
                            }
                            Err(miss) => miss,
                        }
                    }
                    Err(miss) => miss,
                };
                remove_if_there(download)?;

                // The cause may be this node's own line, over which no upstream would be faster.
                if matches!(miss, Miss::TooSlow(_)) {
                    min_speed = min_speed.map(MinSpeed::lowered);
                }
                misses.push(format!("{upstream} {miss}"));
            }
        }
        let why = Unready::AwaitingGenesis(NoGenesis::Upstreams { upstreams: misses });
        warnings.log(|| tracing::warn!("{why}"));
        readiness.send_replace(Readiness::Starting(why));
        sleep(RETRY_INTERVAL).await;
    }
}

/// Sends a request, whose answer must keep `min_speed` if one is given.
async fn ask<T: BorshDeserialize>(
    upstream: &Endpoint,
    request: SyncRequest,
    min_speed: Option<MinSpeed>,
) -> Result<T, Miss> {
    let answer = upstream.sync(&request, SYNC_TIMEOUT);
    match min_speed {
        Some(speed) => Ok(speed.enforce(&upstream.received_bytes, answer).await??),
        None => Ok(answer.await?),
    }
}

/// Downloads the whole document to `path`, unless it is longer than `max_bytes`.
async fn document(
    upstream: &Endpoint,
    path: &Path,
    scratch: &Path,
    max_bytes: u64,
    min_speed: Option<MinSpeed>,
) -> Result<GenesisHead, Miss> {
    let (mut file, mut offset) = (File::create(path)?, 0);
    loop {
        let part: Option<GenesisPart> =
            ask(upstream, SyncRequest::Genesis(offset), min_speed).await?;
        let GenesisPart { length, bytes } = part
            .filter(|part| part.length <= max_bytes)
            .ok_or(Miss::Absent)?;
        block_in_place(|| file.write_all(&bytes))?;
        offset += bytes.len() as u64;
        if offset >= length {
            break;
        }
        if bytes.len() < MIN_PART_BYTES {
            return Err(Trouble::Malformed.into());
        }
    }
    let (path, scratch) = (path.to_owned(), scratch.to_owned());
    let read = spawn_blocking(move || read_genesis(&path, &scratch)).await;
    read.map_err(io::Error::other)?.map_err(|_| Miss::Invalid)
}

/// Returns the genesis without its accounts. The hash does not cover its state root; the first block does, which validators signed.
async fn summary(upstream: &Endpoint, min_speed: Option<MinSpeed>) -> Result<GenesisSummary, Miss> {
    let text: Option<Vec<u8>> = ask(upstream, SyncRequest::GenesisSummary, min_speed).await?;
    let summary: GenesisSummary =
        axolotl_common::json::from_slice(&text.ok_or(Miss::Absent)?).map_err(|_| Miss::Invalid)?;
    let document = summary.check().map_err(|_| Miss::Invalid)?;
    let spec =
        ChainSpec::with_state_root(document, summary.state_root()).map_err(|_| Miss::Invalid)?;
    let height = spec.origin().first_block();
    let mut blocks: Vec<ServedBlock> =
        ask(upstream, SyncRequest::Blocks(height, 1), min_speed).await?;
    let first = blocks.pop().filter(|block| block.proof.height() == height);
    let first = RawBlock::from(first.ok_or(Miss::Invalid)?);
    EpochWalkDryRun::new(spec)
        .follow(&first)
        .map_err(|_| Miss::Invalid)?;
    Ok(summary)
}
