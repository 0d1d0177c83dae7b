//! Backfill: fetches the blocks below the node's oldest one, which it skipped by state sync.
//!
//! The node votes and serves reads meanwhile. Each round [plans](plan) adjacent chunks of blocks,
//! [fetches](fetch) them from several sources at once, verifies them from the highest block down,
//! and writes them together. The chain's oldest block records the progress, so a restart resumes
//! there.

mod fetch;
mod plan;

use std::{
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use axolotl_chain::{Backfill, RepairFault, StorageError, UnverifiedBlock, measure_cpu_time};
use axolotl_common::{Height, certificate::CertificateError};
use axolotl_engine::sync::require_speed;
use axolotl_network::{PeerFault, speed::MinSpeed};
use axolotl_service::telemetry::LogThrottle;
use futures::future::join_all;
use tokio::time::sleep;

use self::plan::{BackfillChunk, BackfillPlanner, ChainLoad, FetchFailure, FetchTiming};
use crate::node::Node;

/// How often the node checks whether blocks are missing.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest pause after a round. During the pause, checkpoints have the store to themselves.
const MIN_ROUND_PAUSE: Duration = Duration::from_millis(10);
/// The pause between two attempts while no source can be asked.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The chain counts as busy for this long after the last block with transactions.
const BUSY_TTL: Duration = Duration::from_secs(2);
/// While the chain is busy, the pause after a round is this many times the round's CPU time.
const BUSY_PAUSE_FACTOR: u32 = 3;
/// Backfill leaves the disk's size divided by this number free, or [`MAX_DISK_RESERVE_BYTES`] if
/// that is less. A full disk would stop the node.
const DISK_RESERVE_DIVISOR: u64 = 20;
const MAX_DISK_RESERVE_BYTES: u64 = 1 << 30;

/// Runs until the node ends, or its disk fails. `rate` limits the blocks per second.
pub(crate) async fn run(node: Arc<Node>, rate: Option<NonZeroU32>) -> anyhow::Result<()> {
    loop {
        sleep(CHECK_INTERVAL).await;

        let is_behind = node.is_syncing();
        let oldest = node.chain.oldest_block();
        let head = node.chain.head().height();

        // If the oldest block is above the head, the node has not adopted that block's state yet.
        if !is_behind && oldest <= head && oldest > node.lowest_height_to_hold() {
            fetch_missing_blocks(&node, rate).await?;
        }
    }
}

/// Fetches all missing blocks, down to the lowest block that the node is to hold.
async fn fetch_missing_blocks(node: &Node, rate: Option<NonZeroU32>) -> anyhow::Result<()> {
    let chain = node.chain.clone();
    let mut backfill = match tokio::task::spawn_blocking(move || Backfill::new(chain)).await? {
        Ok(backfill) => backfill,
        Err(error) if !error.is_fatal() => {
            tracing::warn!(%error, "cannot backfill older blocks until this block is repaired");
            sleep(CHECK_INTERVAL).await;
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    tracing::info!(oldest = %node.chain.oldest_block(), "backfilling older blocks");

    // Seed the rotation with the node's key, so that nodes that join at the same time start with
    // different peers.
    let mut planner = BackfillPlanner::new(usize::from(node.public_key.0[0]), rate);
    let mut traffic = TrafficMonitor::new(node);
    let mut warnings = LogThrottle::default();
    let mut min_speed = MinSpeed::PREFERRED;

    loop {
        if is_short_of_space(node) {
            warnings.log(|| tracing::warn!("backfill waits for free disk space"));
            sleep(CHECK_INTERVAL).await;
            continue;
        }

        let started_at = Instant::now();
        let oldest_before = node.chain.oldest_block();
        let floor = node.lowest_height_to_hold();
        let load = traffic.load(node);
        let max_blocks = planner.round_blocks(load);

        // Blocks that are already in the node's own block log need not be fetched.
        let prepare_round = move |backfill: &mut Backfill| {
            Ok((
                backfill.add_logged_blocks(floor)?,
                backfill.heights_to_fetch(max_blocks, floor),
            ))
        };
        let ((has_added_logged_blocks, wanted_heights), preparation_time, returned_backfill) =
            run_blocking(backfill, prepare_round).await?;
        backfill = returned_backfill;

        let work_time = if has_added_logged_blocks {
            preparation_time
        } else {
            let Some(wanted) = wanted_heights else {
                break;
            };
            let chunks = planner.plan(wanted, &node.chain_data_sources.offers(), load, started_at);
            if chunks.is_empty() {
                sleep(RETRY_INTERVAL).await;
                continue;
            }

            let (work_time, returned_backfill) =
                run_round(node, backfill, &mut planner, &chunks, &mut min_speed).await?;
            backfill = returned_backfill;
            work_time
        };

        // Pause long enough to keep to the rate limit, and to give way to a busy chain.
        let added_blocks = oldest_before.0.saturating_sub(node.chain.oldest_block().0);
        let min_round_time = rate.map(|rate| Duration::from_secs(added_blocks) / rate.get());
        let rate_pause = min_round_time
            .unwrap_or_default()
            .saturating_sub(started_at.elapsed());
        let load_pause = match load {
            ChainLoad::Busy => work_time * BUSY_PAUSE_FACTOR,
            ChainLoad::Idle => Duration::ZERO,
        };
        sleep(rate_pause.max(load_pause).max(MIN_ROUND_PAUSE)).await;
    }

    let oldest = node.chain.oldest_block();
    if oldest <= node.lowest_height_to_hold() {
        tracing::info!(%oldest, "backfill of older blocks complete");
    }
    Ok(())
}

/// Fetches `chunks`, which are ordered from the highest down, and stores those above the first one
/// that fails. Returns the CPU time of verifying and writing.
async fn run_round(
    node: &Node,
    backfill: Backfill,
    planner: &mut BackfillPlanner,
    chunks: &[BackfillChunk],
    min_speed: &mut MinSpeed,
) -> anyhow::Result<(Duration, Backfill)> {
    let speed_per_source = min_speed.shared_by(chunks.len() as u64);
    let fetches = chunks.iter().map(|chunk| async move {
        let started_at = Instant::now();
        let requests = fetch::chunk(&node.chain, &node.chain_data_sources, chunk);
        let outcome = require_speed(&*chunk.source, speed_per_source, requests)
            .await
            .unwrap_or(Err(FetchFailure::TooSlow));
        let timing = FetchTiming::new(&outcome, started_at.elapsed());
        (outcome, timing)
    });
    let (outcomes, timings): (Vec<_>, Vec<_>) = join_all(fetches).await.into_iter().unzip();
    planner.compare_speeds(chunks, &timings, Instant::now());

    // If a source was too slow and no other did better, the cause may be this node's own link.
    let was_any_too_slow = outcomes
        .iter()
        .any(|outcome| matches!(outcome, Err(FetchFailure::TooSlow)));
    if was_any_too_slow && outcomes.iter().all(Result::is_err) {
        *min_speed = min_speed.lowered();
    }

    // Keep only the chunks above the first failure: blocks are verified downwards, without gaps.
    let mut arrived: Vec<Vec<UnverifiedBlock>> = Vec::new();
    for (index, (chunk, outcome)) in chunks.iter().zip(outcomes).enumerate() {
        match outcome {
            Ok(blocks) if arrived.len() == index => {
                planner.record_success(chunk, &blocks);
                arrived.push(blocks);
            }
            Ok(_) => {}
            Err(failure) => planner.record_failure(chunk, failure, Instant::now()),
        }
    }

    let verify_and_write = move |backfill: &mut Backfill| {
        let first_rejected = arrived
            .iter()
            .map(|blocks| backfill.verify(blocks))
            .enumerate()
            .find_map(|(index, outcome)| Some((index, outcome.err()?)));
        backfill.write()?;
        Ok(first_rejected)
    };
    let (first_rejected, work_time, backfill) = run_blocking(backfill, verify_and_write).await?;

    if let Some((index, error)) = first_rejected {
        let chunk = &chunks[index];
        let StorageError::Repair { why, .. } = &error else {
            return Err(error.into());
        };
        tracing::warn!(peer = %chunk.source, %error, "a peer sent blocks that are not from this chain");

        // Do not penalise a bad signature: an honest peer may have received it from another peer.
        let is_bad_signature = matches!(
            why,
            RepairFault::Certificate(CertificateError::BadSignature(_))
        );
        if !is_bad_signature {
            chunk.source.charge(PeerFault::InvalidBlock);
        }
        planner.record_failure(chunk, FetchFailure::WrongBlock, Instant::now());
    }

    Ok((work_time, backfill))
}

/// Runs `work` on the blocking pool, and returns its result, its CPU time and `backfill`.
async fn run_blocking<T: Send + 'static>(
    mut backfill: Backfill,
    work: impl FnOnce(&mut Backfill) -> Result<T, StorageError> + Send + 'static,
) -> anyhow::Result<(T, Duration, Backfill)> {
    let task = tokio::task::spawn_blocking(move || {
        let (outcome, cpu_time) = measure_cpu_time(|| work(&mut backfill));
        Ok((outcome?, cpu_time, backfill))
    });
    task.await.context("adding older blocks panicked")?
}

fn is_short_of_space(node: &Node) -> bool {
    rustix::fs::statvfs(node.data_dir.path()).is_ok_and(|disk| {
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        let reserve_bytes = MAX_DISK_RESERVE_BYTES.min(bytes(disk.f_blocks) / DISK_RESERVE_DIVISOR);
        bytes(disk.f_bavail) < reserve_bytes
    })
}

/// Watches whether clients use the chain.
struct TrafficMonitor {
    last_seen_head: Height,
    busy_until: Instant,
}

impl TrafficMonitor {
    fn new(node: &Node) -> Self {
        Self {
            last_seen_head: node.chain.head().height(),
            busy_until: Instant::now(),
        }
    }

    /// Samples the head and the txpool, and returns whether the chain is busy.
    fn load(&mut self, node: &Node) -> ChainLoad {
        let head = node.chain.head();
        let now = Instant::now();

        let has_new_transactions = head.height() > self.last_seen_head && head.header.gas_used > 0;
        if has_new_transactions || node.txpool.stats().executable_count > 0 {
            self.busy_until = now + BUSY_TTL;
        }
        self.last_seen_head = head.height();

        if now < self.busy_until {
            ChainLoad::Busy
        } else {
            ChainLoad::Idle
        }
    }
}
