//! The composition root: assembles the node, and shuts it down.
//!
//! ```text
//! listeners ──▶ storage ──▶ consensus ──▶ services
//! ports,        genesis,    network,      JSON-RPC, registry link,
//! probes        chain, pool engine, sync  backfill, pruning, scrub
//! ```
//!
//! Each part owns its tasks, and the end of any task ends the process.
//!
//! On SIGTERM or SIGINT the node reports itself unready, hands over the leadership and its clients'
//! transactions, stops voting, flushes its stores, and writes the marker of a clean exit. All of
//! that takes at most 8 s.

mod admission;
mod consensus;
mod events;
mod genesis;
mod holdings;
mod listeners;
mod meters;
mod rpc_node;
mod server_runtime;
mod services;
mod state;
mod storage;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::Context;
use axolotl_engine::engine::HANDOVER_TIMEOUT;
use axolotl_service::{password, signals};
use axolotl_storage::DataDir;
use futures::future::BoxFuture;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::{consensus::PeerComponents, listeners::Listeners, services::Services, storage::Storage};
use crate::{admin::Readiness, config::Config, registry_link::full_disk, resources::is_disk_full};

/// Longest time that an orderly shutdown may take.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// Runs a node until it is stopped.
///
/// # Errors
/// When the node cannot start or continue; the message names the cause and the remedy.
pub fn run(config: Config) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let shutdown = CancellationToken::new();
        stop_on_signals(shutdown.clone())?;
        let outcome = Box::pin(run_until_stopped(&config, shutdown.clone())).await;
        shutdown.cancel();

        if let Err(error) = &outcome
            && is_disk_full(error, &config.data_dir)
        {
            full_disk::report_exit(&config).await;
        }
        outcome
    })
}

fn stop_on_signals(shutdown: CancellationToken) -> anyhow::Result<()> {
    let stop_requested = signals::stop_requested().context("cannot install signal handlers")?;
    tokio::spawn(async move {
        stop_requested.await;
        tracing::info!("shutdown requested");
        shutdown.cancel();
    });
    Ok(())
}

/// Starts the parts in order, waits for a shutdown request or a failure, and stops the parts.
async fn run_until_stopped(config: &Config, shutdown: CancellationToken) -> anyhow::Result<()> {
    let started_at = SystemTime::now();
    let mut data = open_directory(config)?;
    let (mut listeners, rpc_listener) = Listeners::bind(config, &data, &shutdown)?;
    let registry = listeners.registry.as_ref();
    let readiness = &listeners.readiness;

    // The next steps can take long. Each returns `None` if a shutdown is requested meanwhile.
    let Some(genesis) = genesis::obtain(config, &mut data, &listeners, &shutdown).await? else {
        return mark_stopped(&data);
    };
    let data = Arc::new(data);
    let Some((storage, mut recovered)) =
        Storage::open(config, &data, genesis, readiness, &shutdown).await?
    else {
        return mark_stopped(&data);
    };

    let is_development = storage.chain.spec().genesis.is_development();
    let has_owners = storage.chain.head().has_owners();
    config.rpc_access.audience.learn_chain(is_development);
    config.rpc_access.audience.learn_owners(has_owners);

    // Do not start consensus while another process runs with this node's key.
    if let Some(registry) = registry {
        let chain = &storage.chain;
        let authority = storage.authority.as_ref();
        match registry
            .await_own_key(&storage.node_id, chain, authority, (readiness, &shutdown))
            .await
        {
            Ok(Some(clearance)) => {
                recovered.previous_run.unverified_frontier_proofs = clearance.frontier_proofs;
                recovered.previous_run.is_voting_forbidden_as_old_copy =
                    clearance.is_held_from_voting;
            }
            stopped_or_failed => {
                close(listeners.stop(), storage).await;
                stopped_or_failed?;
                return mark_stopped(&data);
            }
        }
    }

    let mut consensus =
        PeerComponents::start(config, &listeners, &storage, recovered, &shutdown).await?;
    let mut services = Services::start(
        config,
        &listeners,
        &storage,
        &consensus,
        rpc_listener,
        started_at,
        &shutdown,
    )?;

    let outcome = tokio::select! {
        biased;
        () = shutdown.cancelled() => Ok(()),
        ended = consensus.ended() => ended,
        error = listeners.tasks.failure() => Err(error),
        error = services.tasks.failure() => Err(error),
    };
    let outcome = consensus.root_cause(outcome).await;

    listeners.readiness.send_replace(Readiness::Stopping);
    shutdown.cancel();
    if outcome.is_ok() {
        tokio::join!(consensus.engine.hand_over(), services.drain());
    }

    let stop_tasks = async {
        consensus.stop().await;
        services.stop().await;
        listeners.stop().await;
    };
    close(stop_tasks, storage).await;

    outcome?;
    mark_stopped(&data)
}

fn open_directory(config: &Config) -> anyhow::Result<DataDir> {
    // The password stays in memory only for as long as it takes to read the key.
    let password = password::read_key_password(config.key_password_file.as_deref())?;
    let data = DataDir::open_with(
        &config.data_dir,
        password.as_ref().map(|password| password.as_str()),
    )?;
    config
        .state_history_and_indexes
        .save_state_history(&config.data_dir)?;

    tracing::info!(
        peer_id = %data.key().public().peer_id(), volume = %data.volume_id(), incarnation = data.incarnation(),
        version = env!("CARGO_PKG_VERSION"), "node starting"
    );
    Ok(data)
}

/// Waits for the tasks to stop, then closes the storage. Gives up after the part of the shutdown
/// timeout that is not reserved for handing over the leadership.
async fn close(stop_tasks: impl Future<Output = ()>, storage: Storage) {
    let stop_and_close = async {
        stop_tasks.await;
        storage.close().await;
    };

    let time_limit = SHUTDOWN_TIMEOUT.saturating_sub(HANDOVER_TIMEOUT);
    if timeout(time_limit, stop_and_close).await.is_err() {
        tracing::warn!("graceful shutdown timed out; the next start replays blocks");
    }
}

/// Writes the marker that distinguishes a clean exit from a crash.
fn mark_stopped(data: &DataDir) -> anyhow::Result<()> {
    data.mark_stopped()?;
    tracing::info!("stopped");
    Ok(())
}
