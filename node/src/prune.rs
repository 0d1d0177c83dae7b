//! Drops old blocks, where the settings say so, once no other node needs them.
//!
//! `HISTORY_BLOCKS` prunes on a timer. `DATA_BUDGET` prunes once for each permit of the registry, so a silent registry means no
//! pruning. The same task makes the promise of a full copy, which therefore never overlaps with pruning.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use axolotl_chain::{prune_blocks, prune_bytes};
use axolotl_common::{Height, PublicKey};
use axolotl_consensus::{KnownHeads, prunable_below};
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{MissedTickBehavior, interval},
};

use crate::{config::Retention, history::HistoryRequest, node::Node};

/// Time between two looks. Blocks go in segments of 256 MiB, which take minutes to fill at least.
const INTERVAL: Duration = Duration::from_secs(60);
/// Time between two measurements of the data under a budget: backfilling overshoots by what it writes meanwhile.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the node ends.
pub(crate) async fn run(
    node: Arc<Node>,
    mut requests: mpsc::Receiver<HistoryRequest>,
) -> anyhow::Result<()> {
    let mut pruner = Pruner {
        node,
        started: Instant::now(),
        heads: KnownHeads::new(Duration::ZERO),
    };
    let (mut look, mut measure) = (interval(INTERVAL), interval(MEASURE_INTERVAL));
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    measure.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let has_budget = pruner.node.history.budget().is_some();
    loop {
        tokio::select! {
            _ = look.tick() => pruner.keep_blocks().await?,
            _ = measure.tick(), if has_budget => pruner.measure().await?,
            Some(request) = requests.recv() => match request {
                HistoryRequest::Keep => pruner.promise().await?,
                HistoryRequest::Prune { below, copies } => pruner.meet_budget(below, &copies).await?,
            },
        }
    }
}

struct Pruner {
    node: Arc<Node>,
    started: Instant,
    heads: KnownHeads,
}

impl Pruner {
    /// Applies `HISTORY_BLOCKS`. Under a budget it only notes how far the validators are.
    async fn keep_blocks(&mut self) -> anyhow::Result<()> {
        let (Some(needed), Retention::Blocks(keep)) =
            (self.needed(), self.node.history.retention())
        else {
            return Ok(());
        };
        let chain = self.node.chain.clone();
        let pruned = spawn_blocking(move || prune_blocks(&chain, keep, needed));
        Ok(pruned.await.context("pruning old blocks panicked")??)
    }

    /// Applies `DATA_BUDGET`, as far as a permit allows.
    async fn meet_budget(&mut self, below: Height, copies: &[PublicKey]) -> anyhow::Result<()> {
        self.measure().await?;
        let history = &self.node.history;
        let excess = history.budget().map_or(0, |budget| budget.excess_bytes());
        let permitted = prunable_below(
            self.node.chain.origin(),
            history.is_full_copy(),
            below,
            copies,
            &self.peers(),
        );
        let (1.., Some(permitted), Some(needed)) = (excess, permitted, self.needed()) else {
            tracing::debug!(excess, ?permitted, "not pruning now");
            return Ok(());
        };
        let chain = self.node.chain.clone();
        let pruned = spawn_blocking(move || prune_bytes(&chain, excess, permitted.min(needed)));
        Ok(pruned.await.context("pruning old blocks panicked")??)
    }

    async fn promise(&self) -> anyhow::Result<()> {
        let node = Arc::clone(&self.node);
        spawn_blocking(move || node.history.promise()).await?
    }

    async fn measure(&self) -> anyhow::Result<()> {
        let node = Arc::clone(&self.node);
        Ok(spawn_blocking(move || node.history.measure()).await?)
    }

    /// Returns the heights that each connected peer holds.
    fn peers(&self) -> BTreeMap<PublicKey, RangeInclusive<Height>> {
        let peers = self.node.network.peers();
        let connected = peers.iter().filter(|peer| peer.connected);
        let held = connected.filter_map(|peer| {
            let status = peer.status.as_ref()?;
            Some((peer.key, status.oldest..=status.height))
        });
        held.collect()
    }

    /// Returns the lowest height that a validator may still need; `None` while that is unknown.
    fn needed(&mut self) -> Option<Height> {
        let head = self.node.chain.head();
        // No validator fetches from a follower.
        if self.node.follower.is_some() {
            return Some(head.height());
        }
        let sets = [Some(&*head.validators), head.previous_validators.as_deref()];
        if self.node.history.budget().is_some() {
            self.heads.forget_replaced(&sets);
        }
        let peers = self.peers().into_iter();
        let reports = peers.map(|(key, held)| (key, *held.end())).collect();
        self.heads
            .lowest_needed_height(self.started.elapsed(), &self.node.key, &sets, &reports)
    }
}
