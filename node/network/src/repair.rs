//! The service's side of repairs: performs the steps that [`super::vote_paths`] decides on when votes do
//! not arrive between this node and a validator.

use std::time::Instant;

use axolotl_common::PublicKey;

use super::{RequestError, identity::peer_id, service::Service};

impl Service {
    pub(super) fn announce(&mut self, peer: &PublicKey) {
        if self.is_connected(peer) {
            self.parts.metrics.repair("announce");
            self.behaviour().gossip.announce(peer_id(peer));
        }
    }

    pub(super) fn reconnect(&mut self, peer: &PublicKey) {
        self.parts.metrics.repair("reconnect");
        self.parts.peers.dial_soon(peer);
        // An error means that there is no connection: it is dialled anyway.
        let _ = self.parts.swarm.disconnect_peer_id(peer_id(peer));
    }

    /// Replaces the swarm by a new one. If the new one cannot be created or cannot listen, the old one stays.
    pub(super) fn restart(&mut self) {
        let mut swarm = match (self.parts.make_swarm)() {
            Ok(swarm) => swarm,
            Err(error) => {
                tracing::error!(%error, "cannot restart the network");
                return;
            }
        };
        self.parts.metrics.repair("restart");
        for address in &self.parts.advertised {
            swarm.add_external_address(address.clone());
        }
        swarm
            .behaviour_mut()
            .handshakes
            .inherit(&mut self.behaviour().handshakes);
        // The old one goes first: both listen on one port.
        drop(std::mem::replace(&mut self.parts.swarm, swarm));
        self.listening.clear();
        let listen = self.parts.listen.clone();
        if let Err(error) = self.parts.swarm.listen_on(listen) {
            tracing::error!(%error, "the restarted network is not listening; it dials other peers, and will be restarted again");
        }
        let restarts = || RequestError::Restarted;
        for (_, (_, reply)) in self.statuses.drain() {
            if let Some(reply) = reply {
                // An error means that the caller has stopped waiting.
                let _ = reply.send(Err(restarts()));
            }
        }
        for (_, (_, reply)) in self.blocks.drain() {
            let _ = reply.send(Err(restarts()));
        }
        self.transactions = 0;
        let now = Instant::now();
        self.parts.peers.all_disconnected(now);
        self.announce_changes(now);
        for key in self.parts.peers.all_admitted(now) {
            self.behaviour().allowed.allow_peer(peer_id(&key));
        }
        self.dial_due(now);
    }
}
