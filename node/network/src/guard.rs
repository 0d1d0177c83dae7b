//! Watches the gossip streams, and announces this node's subscriptions on every connection of a
//! peer.
//!
//! gossipsub 0.50 announces subscriptions only on a peer's first connection (rust-libp2p issue
//! 5097). If a connection has failed for the peer but still looks open on this side, the peer opens
//! a second connection, receives no subscriptions, and publishes nothing to this node from then on.
//! Its votes are lost although both sides seem connected. To prevent that, every connection is
//! reported to gossipsub as if it were the first, which makes gossipsub announce the subscriptions.
//! The report is repeated when one of several connections closes, because the announcement may have
//! been lost on the dead connection.
//!
//! When a peer sends a gossip frame that is too long or does not decode, libp2p ends that stream
//! without notifying us. Whatever the peer writes to the stream is lost, and the peer may open
//! another. An honest peer opens one stream per connection, so a second stream reveals such a
//! frame, and the peer is penalised for it.

use std::{
    collections::VecDeque,
    task::{Context, Poll},
};

use libp2p::{
    Multiaddr, PeerId,
    core::{ConnectedPoint, Endpoint, transport::PortUse},
    swarm::{
        ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm,
        NetworkBehaviour, SubstreamProtocol, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
        behaviour::ConnectionEstablished, handler::ConnectionEvent,
    },
};

/// A behaviour whose inbound streams are counted.
pub(crate) struct InboundStreamGuard<B> {
    pub(crate) inner: B,
    /// The peers for which a [`GuardedEvent::Reopened`] is yet to be emitted.
    peers_with_reopened_stream: VecDeque<PeerId>,
}

/// Events of [`InboundStreamGuard`].
#[derive(Debug)]
pub(crate) enum GuardedEvent<E> {
    /// An event of the wrapped behaviour.
    Inner(E),
    /// The peer opened a further stream on a connection.
    Reopened(PeerId),
}

impl<B> InboundStreamGuard<B> {
    pub(crate) fn new(inner: B) -> Self {
        Self {
            inner,
            peers_with_reopened_stream: VecDeque::new(),
        }
    }
}

impl<B: NetworkBehaviour> InboundStreamGuard<B> {
    /// Announces the subscriptions to a connected peer again.
    pub(crate) fn announce(&mut self, peer: PeerId) {
        let placeholder_endpoint = ConnectedPoint::Listener {
            local_addr: Multiaddr::empty(),
            send_back_addr: Multiaddr::empty(),
        };
        self.report_as_first_connection(
            peer,
            ConnectionId::new_unchecked(0),
            &placeholder_endpoint,
        );
    }

    /// Reports a connection to gossipsub as the peer's first, so that gossipsub announces the
    /// subscriptions. Only the peer id matters: gossipsub uses the other arguments only to score
    /// peers by address, which is disabled.
    fn report_as_first_connection(
        &mut self,
        peer_id: PeerId,
        connection_id: ConnectionId,
        endpoint: &ConnectedPoint,
    ) {
        let established = ConnectionEstablished {
            peer_id,
            connection_id,
            endpoint,
            failed_addresses: &[],
            other_established: 0,
        };
        self.inner
            .on_swarm_event(FromSwarm::ConnectionEstablished(established));
    }
}

impl<B: NetworkBehaviour> NetworkBehaviour for InboundStreamGuard<B> {
    type ConnectionHandler = GuardedHandler<THandler<B>>;
    type ToSwarm = GuardedEvent<B::ToSwarm>;

    fn handle_pending_inbound_connection(
        &mut self,
        id: ConnectionId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        self.inner
            .handle_pending_inbound_connection(id, local, remote)
    }

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner
            .handle_established_inbound_connection(id, peer, local, remote)
            .map(GuardedHandler::new)
    }

    fn handle_pending_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: Option<PeerId>,
        addresses: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        self.inner
            .handle_pending_outbound_connection(id, peer, addresses, role)
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port_use: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner
            .handle_established_outbound_connection(id, peer, address, role, port_use)
            .map(GuardedHandler::new)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionEstablished(established) => {
                self.report_as_first_connection(
                    established.peer_id,
                    established.connection_id,
                    established.endpoint,
                );
            }
            FromSwarm::ConnectionClosed(closed) => {
                self.inner.on_swarm_event(event);

                // The announcement of subscriptions may have been lost on the closed connection.
                if closed.remaining_established > 0 {
                    self.report_as_first_connection(
                        closed.peer_id,
                        closed.connection_id,
                        closed.endpoint,
                    );
                }
            }
            event => self.inner.on_swarm_event(event),
        }
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        id: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        match event {
            GuardedHandlerEvent::Inner(event) => {
                self.inner.on_connection_handler_event(peer, id, event);
            }
            GuardedHandlerEvent::Reopened => self.peers_with_reopened_stream.push_back(peer),
        }
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        if let Some(peer) = self.peers_with_reopened_stream.pop_front() {
            return Poll::Ready(ToSwarm::GenerateEvent(GuardedEvent::Reopened(peer)));
        }
        self.inner
            .poll(cx)
            .map(|event| event.map_out(GuardedEvent::Inner))
    }
}

/// Events from the handler to the behaviour.
#[derive(Debug)]
pub(crate) enum GuardedHandlerEvent<E> {
    Inner(E),
    Reopened,
}

/// A connection handler whose inbound streams are counted.
pub(crate) struct GuardedHandler<H> {
    inner: H,
    inbound_stream_count: u32,
    has_unreported_reopening: bool,
}

impl<H> GuardedHandler<H> {
    fn new(inner: H) -> Self {
        Self {
            inner,
            inbound_stream_count: 0,
            has_unreported_reopening: false,
        }
    }
}

impl<H: ConnectionHandler> ConnectionHandler for GuardedHandler<H> {
    type FromBehaviour = H::FromBehaviour;
    type ToBehaviour = GuardedHandlerEvent<H::ToBehaviour>;
    type InboundProtocol = H::InboundProtocol;
    type OutboundProtocol = H::OutboundProtocol;
    type InboundOpenInfo = H::InboundOpenInfo;
    type OutboundOpenInfo = H::OutboundOpenInfo;

    fn listen_protocol(&self) -> SubstreamProtocol<Self::InboundProtocol, Self::InboundOpenInfo> {
        self.inner.listen_protocol()
    }

    fn connection_keep_alive(&self) -> bool {
        self.inner.connection_keep_alive()
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<
        ConnectionHandlerEvent<Self::OutboundProtocol, Self::OutboundOpenInfo, Self::ToBehaviour>,
    > {
        if std::mem::take(&mut self.has_unreported_reopening) {
            return Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(
                GuardedHandlerEvent::Reopened,
            ));
        }
        self.inner
            .poll(cx)
            .map(|event| event.map_custom(GuardedHandlerEvent::Inner))
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<Option<Self::ToBehaviour>> {
        self.inner
            .poll_close(cx)
            .map(|event| event.map(GuardedHandlerEvent::Inner))
    }

    fn on_behaviour_event(&mut self, event: Self::FromBehaviour) {
        self.inner.on_behaviour_event(event);
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<
            '_,
            Self::InboundProtocol,
            Self::OutboundProtocol,
            Self::InboundOpenInfo,
            Self::OutboundOpenInfo,
        >,
    ) {
        if matches!(event, ConnectionEvent::FullyNegotiatedInbound(_)) {
            self.inbound_stream_count = self.inbound_stream_count.saturating_add(1);
            self.has_unreported_reopening |= self.inbound_stream_count > 1;
        }
        self.inner.on_connection_event(event);
    }
}
