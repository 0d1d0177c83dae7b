//! Drops old blocks, where the settings say so, once no other node needs them.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use axolotl_common::{Height, PublicKey};
use axolotl_consensus::KnownHeads;

use crate::node::Node;

/// Time between two looks. Blocks go in segments of 256 MiB, which take minutes to fill at least.
const INTERVAL: Duration = Duration::from_secs(60);

/// Runs until the node ends. `keep` is the number of blocks that stay in any case.
pub(crate) async fn run(node: Arc<Node>, keep: u64) -> anyhow::Result<()> {
    let started = Instant::now();
    let mut heads = KnownHeads::new(Duration::ZERO);
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let head = node.chain.head();
        let peers = node.network.peers();
        let connected = peers.iter().filter(|peer| peer.connected);
        let reports = connected.filter_map(|peer| Some((peer.key, peer.status.as_ref()?.height)));
        let reports: BTreeMap<PublicKey, Height> = reports.collect();
        let sets = [Some(&*head.validators), head.previous_validators.as_deref()];
        let Some(needed) = heads.needed(started.elapsed(), &node.key, &sets, &reports) else {
            continue;
        };
        let chain = node.chain.clone();
        let pruned = tokio::task::spawn_blocking(move || chain.prune(keep, needed));
        pruned.await.context("pruning old blocks panicked")??;
    }
}
