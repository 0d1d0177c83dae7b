//! A network without a port or peers, for a node that gets its blocks elsewhere.

use std::sync::Arc;

use axolotl_common::PublicKey;
use prometheus_client::registry::Registry;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

use super::{Network, limits::COMMAND_QUEUE, metrics::Metrics};

/// Returns a network that drops all that it is given, and its task, which ends as that of [`Network::start`] does.
pub fn detached(key: PublicKey, registry: &mut Registry) -> (Network, JoinHandle<()>) {
    let (commands, mut received) = mpsc::channel(COMMAND_QUEUE);
    let (no_peers, peers) = watch::channel(Arc::default());
    let shutdown = CancellationToken::new();
    let network = Network {
        key,
        transactions: commands.clone(),
        verdicts: commands.clone(),
        commands,
        peers,
        addresses: watch::channel(Vec::new()).1,
        max_consensus_bytes: usize::MAX,
        metrics: Metrics::new(registry),
        answer_bytes: super::speed::ByteCounter::default(),
        shutdown: shutdown.clone(),
    };
    let task = tokio::spawn(async move {
        while let Some(Some(_)) = shutdown.run_until_cancelled(received.recv()).await {}
        // Watchers take its end for that of the network.
        drop(no_peers);
    });
    (network, task)
}
