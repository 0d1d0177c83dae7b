//! Performs the repair steps that [`super::vote_paths`] decides on when votes do not arrive between
//! this node and a validator.

use std::time::Instant;

use axolotl_common::PublicKey;

use super::{RequestError, identity::peer_id, service::NetworkService};

impl NetworkService {
    /// Sends this node's gossip subscriptions to a peer again.
    pub(super) fn announce(&mut self, peer: &PublicKey) {
        if self.is_connected(peer) {
            self.parts.metrics.repair("announce");
            self.behaviour().gossip.announce(peer_id(peer));
        }
    }

    /// Closes all connections to a peer, which is then dialled again.
    pub(super) fn reconnect(&mut self, peer: &PublicKey) {
        self.parts.metrics.repair("reconnect");
        self.parts.peers.dial_soon(peer);
        // An error means that there is no connection, in which case the peer is dialled anyway.
        let _ = self.parts.swarm.disconnect_peer_id(peer_id(peer));
    }

    /// Replaces the swarm with a new one. The old swarm stays if the new one cannot be created. A
    /// new swarm that cannot listen is kept, and still dials its peers.
    pub(super) fn restart(&mut self) {
        let mut swarm = match (self.parts.make_swarm)() {
            Ok(swarm) => swarm,
            Err(error) => {
                tracing::error!(%error, "cannot restart the network");
                return;
            }
        };
        self.parts.metrics.repair("restart");

        for address in &self.parts.advertised_addresses {
            swarm.add_external_address(address.clone());
        }
        swarm
            .behaviour_mut()
            .handshakes
            .inherit(&mut self.behaviour().handshakes);

        // Drop the old swarm before the new one listens, because both use the same port.
        drop(std::mem::replace(&mut self.parts.swarm, swarm));
        self.bound_addresses.clear();
        let listen_address = self.parts.listen_address.clone();
        if let Err(error) = self.parts.swarm.listen_on(listen_address) {
            tracing::error!(%error, "the restarted network is not listening; it dials other peers, and will be restarted again");
            self.publish_addresses();
        }

        // Fail the open requests, which ended with the old swarm. An error from `send` means that
        // the caller has stopped waiting.
        for (_, (_, reply)) in self.open_status_requests.drain() {
            if let Some(reply) = reply {
                let _ = reply.send(Err(RequestError::Restarted));
            }
        }
        for (_, (_, reply)) in self.open_sync_requests.drain() {
            let _ = reply.send(Err(RequestError::Restarted));
        }
        self.open_transaction_request_count = 0;

        // The new swarm has no connections, and its allow list is empty.
        let now = Instant::now();
        self.parts.peers.all_disconnected(now);
        self.announce_changes(now);
        for key in self.parts.peers.all_admitted(now) {
            self.behaviour().allowed.allow_peer(peer_id(&key));
        }
        self.dial_due(now);
    }
}
