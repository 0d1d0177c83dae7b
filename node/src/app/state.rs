//! The state of a node that starts: read from disk, taken from a peer, or built.
//!
//! A node that joins needs no accounts of the genesis, however many there are: it copies the state of a peer. A node that has lost
//! its state and has a long chain does the same, and keeps its blocks. Only when no peer gives a state is it built here.

use std::{
    fs, future,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_chain::{CacheWarmUp, Chain, GenesisState, StorageOptions};
use axolotl_common::health::Unready;
use axolotl_engine::sync::SyncMode;
use axolotl_ledger::ChainSpec;
use axolotl_storage::DataDir;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::genesis::{download, executes_all};
use crate::{admin::Readiness, config::Config, node::Node, registry_link::RegistryLink};

/// Genesis documents above this size, bytes, are not read by a node that joins: their accounts take seconds to write, or minutes.
const LARGE_GENESIS: u64 = 32 << 20;
/// Blocks that a node without a state executes again in ten to twenty seconds. A longer chain takes more time than the copy of a
/// state.
const LONG_CHAIN: u64 = 20_000;
/// Replayed blocks between two log lines.
const REPLAY_LOG_INTERVAL: u64 = 1_000;
/// Time without a copy under way after which a node builds its state itself. A young chain has a state to give after half a minute.
const PEERS_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which it is checked whether the state is there.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns the number of logged blocks from which on a chain without a state awaits that of a peer, if it ever does.
fn awaits_state_from(config: &Config, spec: &ChainSpec, data: &DataDir) -> Option<u64> {
    if config.sync == SyncMode::Full {
        return None;
    }
    let size = fs::metadata(data.genesis_path()).map_or(0, |found| found.len());
    let is_first = executes_all(config, &spec.genesis, &data.key().public());
    Some(match size > LARGE_GENESIS && !is_first {
        true => 0,
        false => LONG_CHAIN,
    })
}

/// Opens the chain on the blocking pool, and reports the progress of the replay. Returns `None`
/// when the node is stopped.
pub(super) async fn open_chain(
    config: &Config,
    spec: &Arc<ChainSpec>,
    data: &DataDir,
    mut loading: Option<DropGuard>,
    readiness: &watch::Sender<Readiness>,
    shutdown: &CancellationToken,
) -> anyhow::Result<Option<Chain>> {
    let (dir, spec, readiness) = (config.data_dir.clone(), Arc::clone(spec), readiness.clone());
    let genesis = GenesisState::File(data.genesis_path());
    let is_development = spec.genesis.axolotl().has_development_defaults;
    let state_history = config.lookups.state_history(is_development);
    let address_index = config.lookups.address_index(is_development);
    tracing::info!(?state_history, address_index, "opening the chain");
    let options = StorageOptions {
        min_blocks_for_state_sync: awaits_state_from(config, &spec, data),
        state_history,
        indexes_by_address: Some(address_index),
        block_log_segment_bytes: config.retention.segment_bytes(),
        ..StorageOptions::for_memory_budget(config.memory_budget)
    };
    let opened = tokio::task::spawn_blocking(move || {
        Chain::open(&dir, spec, genesis, options, &mut |replay| {
            // The genesis is loaded. A replay can take far longer than replacing this node.
            drop(loading.take());
            let progress = Unready::ReplayingBlocks {
                done: replay.replayed_blocks,
                total: replay.total_blocks,
            };
            if replay.replayed_blocks % REPLAY_LOG_INTERVAL == 0 {
                tracing::info!("{progress}");
            }
            readiness.send_replace(Readiness::Starting(progress));
        })
    });
    tokio::select! {
        opened = opened => Ok(Some(opened??)),
        // What is left of the replay is done again at the next start.
        () = shutdown.cancelled() => Ok(None),
    }
}

/// Builds the state of a node that gets none from its peers, and needs the accounts of the genesis for that.
pub(super) async fn build_missing(
    node: Arc<Node>,
    data: Arc<DataDir>,
    registry: Option<RegistryLink>,
) -> anyhow::Result<()> {
    let mut copied = Instant::now();
    while node.chain.lacks_state() {
        tokio::time::sleep(INTERVAL).await;
        if node.sync.status().borrow().state_sync_progress.is_some() {
            copied = Instant::now();
        }
        // A follower with only the summary of the genesis has no other way.
        let must_wait = node.follower.is_some() && !data.genesis_path().exists();
        if copied.elapsed() < PEERS_TIMEOUT || must_wait {
            continue;
        }
        tracing::warn!(
            "no peer serves its state; rebuilding it from the genesis and this node's blocks"
        );
        if let Some(registry) = registry.as_ref().filter(|_| !data.genesis_path().exists()) {
            download(registry, &data, node.chain.spec().chain.genesis_hash).await?;
        }
        let (engine, genesis) = (node.engine.clone(), data.genesis_path());
        tokio::task::spawn_blocking(move || engine.build_state(genesis)).await?;
    }
    // The end of this task would end the process.
    future::pending().await
}

/// Warms the caches once the node has its state and has caught up, so that a replacement does not wait for it.
pub(super) async fn warm_up(node: Arc<Node>) -> anyhow::Result<()> {
    let (mut heads, mut sync) = (node.chain.subscribe(), node.sync.status());
    while node.chain.lacks_state() || node.is_syncing() {
        tokio::select! {
            Ok(()) = heads.changed() => {}
            Ok(()) = sync.changed() => {}
            else => return future::pending().await,
        }
    }
    let mut warm_up = CacheWarmUp::new(node.chain.clone());
    loop {
        let step = tokio::task::spawn_blocking(move || (warm_up.step(), warm_up));
        let (is_left, back) = step.await?;
        warm_up = back;
        if !is_left? {
            // The end of this task would end the process.
            return future::pending().await;
        }
    }
}
