//! A network without a port or peers, for a node that gets its blocks elsewhere.

use std::sync::Arc;

use axolotl_common::PublicKey;
use prometheus_client::registry::Registry;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

use super::{Network, limits::COMMAND_QUEUE, metrics::NetworkMetrics};

/// Returns a network that discards every command, and its task. The task ends under the same
/// conditions as the task of [`Network::start`].
pub fn detached(key: PublicKey, registry: &mut Registry) -> (Network, JoinHandle<()>) {
    let (commands, mut command_receiver) = mpsc::channel(COMMAND_QUEUE);
    let (peers_sender, peers) = watch::channel(Arc::default());
    let shutdown = CancellationToken::new();
    let network = Network {
        own_public_key: key,
        transaction_commands: commands.clone(),
        gossip_verdict_commands: commands.clone(),
        commands,
        peers,
        own_addresses: watch::channel(Vec::new()).1,
        max_consensus_message_bytes: usize::MAX,
        metrics: NetworkMetrics::new(registry),
        sync_answer_bytes: super::speed::ByteCounter::default(),
        shutdown: shutdown.clone(),
    };

    let task = tokio::spawn(async move {
        // Discard commands until the network is shut down or no handle is left.
        while let Some(Some(_)) = shutdown.run_until_cancelled(command_receiver.recv()).await {}

        // Keep the sender alive until here: watchers of the peer list treat a closed channel as the
        // end of the network.
        drop(peers_sender);
    });
    (network, task)
}
