//! Fetches the blocks below those that this node holds: after state sync it has none of them.
//!
//! It votes and serves reads meanwhile. Each round [plans](plan) adjacent chunks, [fetches](fetch) them from several sources at
//! once, verifies them from the top, and writes them together. Progress is the chain's oldest block, so a restart resumes there.

mod fetch;
mod plan;

use std::{
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use axolotl_chain::{Backfill, RepairFault, StorageError, UnverifiedBlock};
use axolotl_common::{Height, certificate::CertificateError};
use axolotl_engine::sync::require_speed;
use axolotl_network::{Fault, speed::MinSpeed};
use axolotl_service::telemetry::LogThrottle;
use futures::future::join_all;
use tokio::time::sleep;

use self::plan::{Chunk, FetchTiming, Load, Miss, Planner};
use crate::node::Node;

/// Interval at which it is checked whether blocks are missing.
const INTERVAL: Duration = Duration::from_secs(2);
/// Pause after a round, in which checkpoints have the store to themselves.
const PAUSE: Duration = Duration::from_millis(10);
/// Pause while no source can be asked.
const RETRY: Duration = Duration::from_millis(250);
/// The chain counts as busy for so long after the last block with transactions.
const BUSY_FOR: Duration = Duration::from_secs(2);
/// While the chain is busy, a round is followed by a pause of so many times its work.
const BUSY_PAUSE_FACTOR: u32 = 3;
/// Backfill leaves this part of the disk free, or [`RESERVE_BYTES`] if that is less: a full disk would end the node.
const RESERVE_PART: u64 = 20;
const RESERVE_BYTES: u64 = 1 << 30;

/// Runs until the node ends, or its disk fails. `rate` limits the blocks per second.
pub(crate) async fn run(node: Arc<Node>, rate: Option<NonZeroU32>) -> anyhow::Result<()> {
    loop {
        sleep(INTERVAL).await;
        let is_behind = node.is_syncing();
        let (oldest, head) = (node.chain.oldest_block(), node.chain.head().height());
        // Above the head there is a block whose state was not adopted yet.
        if !is_behind && oldest <= head && oldest > node.floor() {
            fill(&node, rate).await?;
        }
    }
}

/// Fetches all blocks that are missing.
async fn fill(node: &Node, rate: Option<NonZeroU32>) -> anyhow::Result<()> {
    let chain = node.chain.clone();
    let mut backfill = match tokio::task::spawn_blocking(move || Backfill::new(chain)).await? {
        Ok(backfill) => backfill,
        Err(error) if !error.is_fatal() => {
            tracing::warn!(%error, "cannot backfill older blocks until this block is repaired");
            sleep(INTERVAL).await;
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    tracing::info!(oldest = %node.chain.oldest_block(), "backfilling older blocks");
    // Nodes that join at the same time begin with different peers.
    let mut planner = Planner::new(usize::from(node.key.0[0]), rate);
    let (mut traffic, mut warnings) = (Traffic::of(node), LogThrottle::default());
    let mut min_speed = MinSpeed::PREFERRED;
    loop {
        if is_short_of_space(node) {
            warnings.log(|| tracing::warn!("backfill waits for free disk space"));
            sleep(INTERVAL).await;
            continue;
        }
        let (started, oldest) = (Instant::now(), node.chain.oldest_block());
        let (floor, load) = (node.floor(), traffic.load(node));
        let most = planner.round_blocks(load);
        let next = move |backfill: &mut Backfill| {
            Ok((
                backfill.add_logged_blocks(floor)?,
                backfill.heights_to_fetch(most, floor),
            ))
        };
        let (next, back) = with(backfill, next).await?;
        backfill = back;
        let work = match next {
            (true, _) => started.elapsed(),
            (false, None) => break,
            (false, Some(wanted)) => {
                let chunks = planner.plan(wanted, &node.sources.offers(), load, started);
                if chunks.is_empty() {
                    sleep(RETRY).await;
                    continue;
                }
                let (work, back) =
                    round(node, backfill, &mut planner, &chunks, &mut min_speed).await?;
                backfill = back;
                work
            }
        };
        let added = oldest.0.saturating_sub(node.chain.oldest_block().0);
        let limited = rate.map(|rate| Duration::from_secs(added) / rate.get());
        let yielded = match load {
            Load::Busy => work * BUSY_PAUSE_FACTOR,
            Load::Idle => Duration::ZERO,
        };
        sleep(
            limited
                .unwrap_or_default()
                .saturating_sub(started.elapsed())
                .max(yielded)
                .max(PAUSE),
        )
        .await;
    }
    let oldest = node.chain.oldest_block();
    if oldest <= node.floor() {
        tracing::info!(%oldest, "backfill of older blocks complete");
    }
    Ok(())
}

/// Fetches chunks, and adds those above the first one that fails. Returns how long verifying and writing took.
async fn round(
    node: &Node,
    backfill: Backfill,
    planner: &mut Planner,
    chunks: &[Chunk],
    min_speed: &mut MinSpeed,
) -> anyhow::Result<(Duration, Backfill)> {
    let speed_per_source = min_speed.shared_by(chunks.len() as u64);
    let fetches = chunks.iter().map(|chunk| async move {
        let started_at = Instant::now();
        let requests = fetch::chunk(&node.chain, &node.sources, chunk);
        let outcome = require_speed(&*chunk.source, speed_per_source, requests)
            .await
            .unwrap_or(Err(Miss::TooSlow));
        let timing = FetchTiming::new(&outcome, started_at.elapsed());
        (outcome, timing)
    });
    let (outcomes, timings): (Vec<_>, Vec<_>) = join_all(fetches).await.into_iter().unzip();
    planner.compare_speeds(chunks, &timings, Instant::now());

    // If a source was too slow and no other did better, the cause may be this node's own line.
    let was_any_too_slow = outcomes
        .iter()
        .any(|outcome| matches!(outcome, Err(Miss::TooSlow)));
    if was_any_too_slow && outcomes.iter().all(Result::is_err) {
        *min_speed = min_speed.lowered();
    }

    let mut arrived: Vec<Vec<UnverifiedBlock>> = Vec::new();
    for (index, (chunk, outcome)) in chunks.iter().zip(outcomes).enumerate() {
        match outcome {
            Ok(blocks) if arrived.len() == index => {
                planner.arrived(chunk, &blocks);
                arrived.push(blocks);
            }
            Ok(_) => {}
            Err(miss) => planner.missed(chunk, miss, Instant::now()),
        }
    }
    let started = Instant::now();
    let add = move |backfill: &mut Backfill| {
        let mut verified = arrived
            .iter()
            .map(|blocks| backfill.verify(blocks))
            .enumerate();
        let refused = verified.find_map(|(index, outcome)| Some((index, outcome.err()?)));
        backfill.write()?;
        Ok(refused)
    };
    let (refused, backfill) = with(backfill, add).await?;
    if let Some((index, error)) = refused {
        let (chunk, StorageError::Repair { why, .. }) = (&chunks[index], &error) else {
            return Err(error.into());
        };
        tracing::warn!(peer = %chunk.source, %error, "a peer sent blocks that are not from this chain");
        // An honest peer may have got that signature from another one.
        if !matches!(
            why,
            RepairFault::Certificate(CertificateError::BadSignature(_))
        ) {
            chunk.source.charge(Fault::InvalidBlock);
        }
        planner.missed(chunk, Miss::Wrong, Instant::now());
    }
    Ok((started.elapsed(), backfill))
}

/// Does some work of the backfill on a blocking thread.
async fn with<T: Send + 'static>(
    mut backfill: Backfill,
    work: impl FnOnce(&mut Backfill) -> Result<T, StorageError> + Send + 'static,
) -> anyhow::Result<(T, Backfill)> {
    let done = tokio::task::spawn_blocking(move || Ok((work(&mut backfill)?, backfill)));
    done.await.context("adding older blocks panicked")?
}

fn is_short_of_space(node: &Node) -> bool {
    rustix::fs::statvfs(node.data.path()).is_ok_and(|disk| {
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        bytes(disk.f_bavail) < RESERVE_BYTES.min(bytes(disk.f_blocks) / RESERVE_PART)
    })
}

/// Watches whether clients use the chain.
struct Traffic {
    head: Height,
    busy_until: Instant,
}

impl Traffic {
    fn of(node: &Node) -> Self {
        Self {
            head: node.chain.head().height(),
            busy_until: Instant::now(),
        }
    }

    fn load(&mut self, node: &Node) -> Load {
        let (head, now) = (node.chain.head(), Instant::now());
        let has_new_transactions = head.height() > self.head && head.header.gas_used > 0;
        if has_new_transactions || node.txpool.stats().executable > 0 {
            self.busy_until = now + BUSY_FOR;
        }
        self.head = head.height();
        if now < self.busy_until {
            Load::Busy
        } else {
            Load::Idle
        }
    }
}
