//! libp2p's ping protocol, with pings that are sent on demand. The library's behaviour pings at a fixed interval, also a peer
//! that was just heard.
//!
//! A ping is 32 arbitrary bytes, which the peer sends back. A new connection pings at once. There is no timeout here: the
//! service closes a connection that shows no sign of life.
//!
//! This node's pings begin with [`MARK`] and a [`ProcessId`], so a peer can tell two connections of one process from two
//! processes with one key. Release 0.5 sends random bytes only.

use std::{
    collections::VecDeque,
    io,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use axolotl_common::crypto::random_bytes;
use futures::{AsyncReadExt, AsyncWriteExt, FutureExt, future::BoxFuture};
use libp2p::{
    Multiaddr, PeerId,
    core::{Endpoint, transport::PortUse, upgrade::ReadyUpgrade},
    ping::{Event, Failure, PROTOCOL_NAME},
    swarm::{
        ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm,
        NetworkBehaviour, NotifyHandler, Stream, StreamProtocol, StreamUpgradeError,
        SubstreamProtocol, ToSwarm, handler::ConnectionEvent,
    },
};

use super::connection::ProcessId;

type Payload = [u8; 32];

const MARK: &[u8; 8] = b"axolotl/";

/// Events of [`Pings`].
#[derive(Debug)]
pub(crate) enum PingEvent {
    /// A ping of this node was answered, or has failed.
    Ended(Event),
    /// The first ping on a connection has named its sender.
    Named(PeerId, ConnectionId, ProcessId),
}

/// Events from the handler to the behaviour.
#[derive(Debug)]
pub(crate) enum PingReport {
    Ended(Result<Duration, Failure>),
    Named(ProcessId),
}

/// Pings on all connections.
pub(crate) struct Pings {
    own: ProcessId,
    pending: VecDeque<ToSwarm<PingEvent, ()>>,
}

impl Pings {
    pub(crate) fn new(own: ProcessId) -> Self {
        Self {
            own,
            pending: VecDeque::new(),
        }
    }

    /// Sends a ping. An event follows, unless the connection ends or stays silent.
    pub(crate) fn send(&mut self, peer_id: PeerId, connection: ConnectionId) {
        self.pending.push_back(ToSwarm::NotifyHandler {
            peer_id,
            handler: NotifyHandler::One(connection),
            event: (),
        });
    }
}

impl NetworkBehaviour for Pings {
    type ConnectionHandler = PingHandler;
    type ToSwarm = PingEvent;

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<PingHandler, ConnectionDenied> {
        Ok(PingHandler::new(self.own))
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<PingHandler, ConnectionDenied> {
        Ok(PingHandler::new(self.own))
    }

    fn on_swarm_event(&mut self, _: FromSwarm<'_>) {}

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        report: PingReport,
    ) {
        let event = match report {
            PingReport::Ended(result) => PingEvent::Ended(Event {
                peer,
                connection,
                result,
            }),
            PingReport::Named(process) => PingEvent::Named(peer, connection, process),
        };
        self.pending.push_back(ToSwarm::GenerateEvent(event));
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<PingEvent, ()>> {
        self.pending.pop_front().map_or(Poll::Pending, Poll::Ready)
    }
}

/// The stream of this node's pings.
enum Outbound {
    Closed,
    Opening,
    Failed(Failure),
    Idle(Stream),
    Waiting(BoxFuture<'static, io::Result<(Stream, Duration)>>),
}

/// Pings on one connection.
pub(crate) struct PingHandler {
    own: ProcessId,
    is_due: bool,
    /// Whether a ping of the peer was answered.
    has_answered: bool,
    outbound: Outbound,
    /// Answers the next ping on the peer's newest stream.
    inbound: Option<BoxFuture<'static, io::Result<(Stream, Payload)>>>,
}

impl PingHandler {
    fn new(own: ProcessId) -> Self {
        Self {
            own,
            is_due: true,
            has_answered: false,
            outbound: Outbound::Closed,
            inbound: None,
        }
    }
}

impl ConnectionHandler for PingHandler {
    type FromBehaviour = ();
    type ToBehaviour = PingReport;
    type InboundProtocol = ReadyUpgrade<StreamProtocol>;
    type OutboundProtocol = ReadyUpgrade<StreamProtocol>;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = ();

    fn listen_protocol(&self) -> SubstreamProtocol<Self::InboundProtocol> {
        SubstreamProtocol::new(ReadyUpgrade::new(PROTOCOL_NAME), ())
    }

    fn on_behaviour_event(&mut self, (): ()) {
        self.is_due = true;
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Self::OutboundProtocol, (), Self::ToBehaviour>> {
        while let Some(Poll::Ready(answered)) = self.inbound.as_mut().map(|it| it.poll_unpin(cx)) {
            self.inbound = None;
            let Ok((stream, payload)) = answered else {
                break;
            };
            self.inbound = Some(answer(stream).boxed());
            if !std::mem::replace(&mut self.has_answered, true)
                && let Some(process) = payload.strip_prefix(MARK).and_then(<[u8]>::first_chunk)
            {
                let named = PingReport::Named(ProcessId(*process));
                return Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(named));
            }
        }
        let result = loop {
            match std::mem::replace(&mut self.outbound, Outbound::Closed) {
                Outbound::Closed if self.is_due => {
                    self.outbound = Outbound::Opening;
                    let protocol = self.listen_protocol();
                    return Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest {
                        protocol,
                    });
                }
                Outbound::Idle(stream) if self.is_due => {
                    self.outbound = Outbound::Waiting(ping(stream, self.own).boxed());
                }
                Outbound::Waiting(mut pong) => match pong.poll_unpin(cx) {
                    Poll::Ready(Ok((stream, rtt))) => {
                        self.outbound = Outbound::Idle(stream);
                        break Ok(rtt);
                    }
                    Poll::Ready(Err(error)) => break Err(other(error)),
                    Poll::Pending => {
                        self.outbound = Outbound::Waiting(pong);
                        return Poll::Pending;
                    }
                },
                Outbound::Failed(failure) => break Err(failure),
                unchanged => {
                    self.outbound = unchanged;
                    return Poll::Pending;
                }
            }
        };
        self.is_due = false;
        Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(PingReport::Ended(
            result,
        )))
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<'_, Self::InboundProtocol, Self::OutboundProtocol>,
    ) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(opened) => {
                self.inbound = Some(answer(opened.protocol).boxed());
            }
            ConnectionEvent::FullyNegotiatedOutbound(opened) => {
                self.outbound = Outbound::Idle(opened.protocol);
            }
            ConnectionEvent::DialUpgradeError(failed) => {
                self.outbound = Outbound::Failed(match failed.error {
                    StreamUpgradeError::NegotiationFailed => Failure::Unsupported,
                    error => other(error),
                });
            }
            _ => {}
        }
    }
}

fn other(error: impl std::error::Error + Send + Sync + 'static) -> Failure {
    Failure::Other {
        error: Box::new(error),
    }
}

/// Sends a ping, and returns its round trip. The last bytes are random, so that a peer cannot answer early and seem near.
async fn ping(mut stream: Stream, own: ProcessId) -> io::Result<(Stream, Duration)> {
    let sent = [&MARK[..], &own.0, &random_bytes::<16>()].concat();
    stream.write_all(&sent).await?;
    stream.flush().await?;
    let (started, mut echo) = (Instant::now(), Payload::default());
    stream.read_exact(&mut echo).await?;
    match sent == echo {
        true => Ok((stream, started.elapsed())),
        false => Err(io::ErrorKind::InvalidData.into()),
    }
}

async fn answer(mut stream: Stream) -> io::Result<(Stream, Payload)> {
    let mut payload = Payload::default();
    stream.read_exact(&mut payload).await?;
    stream.write_all(&payload).await?;
    stream.flush().await?;
    Ok((stream, payload))
}
