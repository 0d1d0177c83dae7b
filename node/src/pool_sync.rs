//! When a node copies the pools of its peers: after it has caught up, and when a validator leaves.
//!
//! The node votes meanwhile. It is not ready before its first copy, and the registry keeps a leaving validator running until
//! another one has its pool.

use std::{sync::Arc, time::Duration};

use axolotl_common::{PublicKey, ValidatorSet};
use axolotl_engine::transactions::{TransactionGossip, pool_sync};
use futures::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{admin::Readiness, node::Node};

/// Most peers that are asked at a time. Their pools differ only by what gossip has missed.
const MAX_SOURCES: usize = 4;
/// Least time between two copies after catching up: an overloaded node falls behind again and again.
const CATCH_UP_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the node ends.
pub(crate) async fn run(
    node: Arc<Node>,
    transactions: TransactionGossip,
    mut readiness: watch::Receiver<Readiness>,
) -> anyhow::Result<()> {
    let mut heads = node.chain.subscribe();
    let mut known = Arc::clone(&node.chain.head().validators);
    let (mut was_behind, mut not_before) = (true, Instant::now());
    loop {
        readiness.wait_for(Readiness::has_caught_up).await?;
        let validators = Arc::clone(&node.chain.head().validators);
        let asks_all = was_behind && Instant::now() >= not_before;
        let copies = sources(node.network.connected(), &known, &validators, asks_all)
            .into_iter()
            .map(|peer| {
                let copy = pool_sync::fetch_pool(&transactions, peer, !validators.contains(&peer));
                async move {
                    if let Err(error) = copy.await {
                        tracing::debug!(%peer, %error, "a peer's pool was not copied");
                    }
                }
            });
        join_all(copies).await;
        if !readiness.borrow().has_caught_up() {
            was_behind = true;
            continue;
        }
        if asks_all {
            (was_behind, not_before) = (false, Instant::now() + CATCH_UP_INTERVAL);
        }
        known = validators;
        node.pool_epoch.send_replace(Some(known.epoch()));
        tokio::select! {
            changed = heads.wait_for(|head| head.validators.epoch() != known.epoch()) => drop(changed?),
            changed = readiness.wait_for(|now| !now.has_caught_up()) => {
                changed?;
                was_behind = true;
            }
            () = sleep_until(not_before), if was_behind => {}
        }
    }
}

/// Returns the peers to ask: the validators that have left, and with `asks_all` others too, validators first.
fn sources(
    mut peers: Vec<PublicKey>,
    before: &ValidatorSet,
    now: &ValidatorSet,
    asks_all: bool,
) -> Vec<PublicKey> {
    let has_left = |peer: &PublicKey| before.contains(peer) && !now.contains(peer);
    peers.retain(|peer| asks_all || has_left(peer));
    peers.sort_by_key(|peer| (!has_left(peer), !now.contains(peer)));
    peers.truncate(MAX_SOURCES);
    peers
}
