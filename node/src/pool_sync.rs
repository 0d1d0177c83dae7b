//! Copies the txpools of peers, after the node has caught up and when a validator leaves.
//!
//! The node keeps voting during a copy, but is not ready before its first copy. The registry keeps
//! a leaving validator running until another validator has copied its txpool.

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
/// The minimum time between two copies that follow catching up, because an overloaded node falls
/// behind again and again.
const CATCH_UP_INTERVAL: Duration = Duration::from_secs(10);

/// Copies txpools whenever necessary, until the node stops.
pub(crate) async fn run(
    node: Arc<Node>,
    transactions: TransactionGossip,
    mut readiness: watch::Receiver<Readiness>,
) -> anyhow::Result<()> {
    let mut heads = node.chain.subscribe();
    let mut validators_at_last_copy = Arc::clone(&node.chain.head().next_block_validators);
    let mut was_behind = true;
    let mut next_catch_up_copy_at = Instant::now();

    loop {
        readiness.wait_for(Readiness::has_caught_up).await?;

        let validators = Arc::clone(&node.chain.head().next_block_validators);
        let asks_all = was_behind && Instant::now() >= next_catch_up_copy_at;
        let copies = sources(
            node.network.connected(),
            &validators_at_last_copy,
            &validators,
            asks_all,
        )
        .into_iter()
        .map(|peer| {
            let is_peer_leaving = !validators.contains(&peer);
            let copy = pool_sync::fetch_pool(&transactions, peer, is_peer_leaving);
            async move {
                if let Err(error) = copy.await {
                    tracing::debug!(%peer, %error, "a peer's pool was not copied");
                }
            }
        });
        join_all(copies).await;

        // Start over if the node fell behind during the copy.
        if !readiness.borrow().has_caught_up() {
            was_behind = true;
            continue;
        }

        if asks_all {
            was_behind = false;
            next_catch_up_copy_at = Instant::now() + CATCH_UP_INTERVAL;
        }
        validators_at_last_copy = validators;
        node.last_pool_copy_epoch
            .send_replace(Some(validators_at_last_copy.epoch()));

        // Wait for a new epoch, for the node to fall behind, or until a postponed copy is due.
        tokio::select! {
            changed = heads.wait_for(|head| head.next_block_validators.epoch() != validators_at_last_copy.epoch()) => drop(changed?),
            changed = readiness.wait_for(|state| !state.has_caught_up()) => {
                changed?;
                was_behind = true;
            }
            () = sleep_until(next_catch_up_copy_at), if was_behind => {}
        }
    }
}

/// Returns the peers to ask: first the validators that have left, then, if `asks_all` is set, the
/// current validators and the other peers.
fn sources(
    mut peers: Vec<PublicKey>,
    previous: &ValidatorSet,
    current: &ValidatorSet,
    asks_all: bool,
) -> Vec<PublicKey> {
    let has_left = |peer: &PublicKey| previous.contains(peer) && !current.contains(peer);

    peers.retain(|peer| asks_all || has_left(peer));
    peers.sort_by_key(|peer| (!has_left(peer), !current.contains(peer)));
    peers.truncate(MAX_SOURCES);
    peers
}
