//! Drops old blocks, where the settings say so, once no other node needs them.
//!
//! `HISTORY_BLOCKS` prunes on a timer. `DATA_BUDGET` prunes once for each permit from the
//! registry, so nothing is pruned while the registry is silent. The same task makes the promise to
//! be a full copy (to keep every block), so that the promise never overlaps with pruning.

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

use crate::{config::BlockRetention, history::HistoryRequest, node::Node};

/// The interval of pruning by `HISTORY_BLOCKS`. Blocks are dropped in segments of 256 MiB, which
/// take at least minutes to fill.
const PRUNE_INTERVAL: Duration = Duration::from_mins(1);
/// The interval at which the data directory is measured if there is a budget. It is short because
/// backfill overshoots the budget by what it writes between two measurements.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// Prunes, and serves the registry's requests about old blocks, until the node stops.
pub(crate) async fn run(
    node: Arc<Node>,
    mut requests: mpsc::Receiver<HistoryRequest>,
) -> anyhow::Result<()> {
    let mut pruner = Pruner {
        node,
        started_at: Instant::now(),
        validator_heads: KnownHeads::default(),
    };

    let mut prune_timer = interval(PRUNE_INTERVAL);
    prune_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut measure_timer = interval(MEASURE_INTERVAL);
    measure_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let has_budget = pruner.node.history_retention.budget().is_some();

    loop {
        tokio::select! {
            _ = prune_timer.tick() => pruner.apply_block_limit().await?,
            _ = measure_timer.tick(), if has_budget => pruner.measure().await?,
            Some(request) = requests.recv() => match request {
                HistoryRequest::Keep => pruner.promise().await?,
                HistoryRequest::Prune { below, copies } => pruner.apply_data_budget(below, &copies).await?,
            },
        }
    }
}

struct Pruner {
    node: Arc<Node>,
    started_at: Instant,
    validator_heads: KnownHeads,
}

impl Pruner {
    /// Applies `HISTORY_BLOCKS`. With a data budget, only records the heads of the validators.
    async fn apply_block_limit(&mut self) -> anyhow::Result<()> {
        let Some(needed) = self.lowest_needed_height() else {
            return Ok(());
        };
        let BlockRetention::Blocks(retained_blocks) = self.node.history_retention.retention()
        else {
            return Ok(());
        };

        let chain = self.node.chain.clone();
        let pruned = spawn_blocking(move || prune_blocks(&chain, retained_blocks, needed));
        Ok(pruned.await.context("pruning old blocks panicked")??)
    }

    /// Applies `DATA_BUDGET`, as far as the registry's permit allows. The permit covers the blocks
    /// under `below`, and names the full `copies` that hold them.
    async fn apply_data_budget(
        &mut self,
        below: Height,
        copies: &[PublicKey],
    ) -> anyhow::Result<()> {
        self.measure().await?;

        let history = &self.node.history_retention;
        let excess = history.budget().map_or(0, |budget| budget.excess_bytes());
        let permitted = prunable_below(
            self.node.chain.origin(),
            history.is_full_copy(),
            below,
            copies,
            &self.peer_block_ranges(),
        );

        // Prune only if the budget is exceeded, the permit holds, and the validators' needs are
        // known.
        let (1.., Some(permitted), Some(needed)) = (excess, permitted, self.lowest_needed_height())
        else {
            tracing::debug!(excess, ?permitted, "not pruning now");
            return Ok(());
        };

        let chain = self.node.chain.clone();
        let pruned = spawn_blocking(move || prune_bytes(&chain, excess, permitted.min(needed)));
        Ok(pruned.await.context("pruning old blocks panicked")??)
    }

    async fn promise(&self) -> anyhow::Result<()> {
        let node = Arc::clone(&self.node);
        spawn_blocking(move || node.history_retention.promise()).await?
    }

    async fn measure(&self) -> anyhow::Result<()> {
        let node = Arc::clone(&self.node);
        Ok(spawn_blocking(move || node.history_retention.measure()).await?)
    }

    /// Returns the heights that each connected peer holds.
    fn peer_block_ranges(&self) -> BTreeMap<PublicKey, RangeInclusive<Height>> {
        let peers = self.node.network.peers();
        peers
            .iter()
            .filter(|peer| peer.is_connected)
            .filter_map(|peer| {
                let status = peer.status.as_ref()?;
                Some((peer.key, status.oldest_held_height..=status.height))
            })
            .collect()
    }

    /// Returns the lowest height that a validator may still need; `None` while that is unknown.
    fn lowest_needed_height(&mut self) -> Option<Height> {
        let head = self.node.chain.head();

        // No validator fetches from a follower.
        if self.node.follower.is_some() {
            return Some(head.height());
        }

        let validator_sets = [
            Some(&*head.next_block_validators),
            head.ended_epoch_validators.as_deref(),
        ];
        if self.node.history_retention.budget().is_some() {
            self.validator_heads.forget_replaced(&validator_sets);
        }

        let peer_heads = self
            .peer_block_ranges()
            .into_iter()
            .map(|(key, held)| (key, *held.end()))
            .collect();
        self.validator_heads.lowest_needed_height(
            self.started_at.elapsed(),
            &self.node.public_key,
            &validator_sets,
            &peer_heads,
        )
    }
}
