//! libp2p's ping protocol, with pings that are sent on demand. The library's own behaviour pings at
//! a fixed interval, even if the peer has just shown a sign of life.
//!
//! A ping is 32 arbitrary bytes, which the peer sends back. A new connection pings at once. There
//! is no timeout here: the service closes a connection that shows no sign of life.
//!
//! This node's pings start with [`PROCESS_ID_PREFIX`] and a [`ProcessId`], so a peer can
//! distinguish two connections of one process from two processes with the same key.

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

/// Marks a ping whose next bytes are the sender's [`ProcessId`].
const PROCESS_ID_PREFIX: &[u8; 8] = b"axolotl/";

/// Events of [`PingBehaviour`].
#[derive(Debug)]
pub(crate) enum PingEvent {
    /// A ping of this node was answered, or has failed.
    Ended(Event),
    /// The first ping on a connection has identified the process that sent it.
    ProcessIdentified(PeerId, ConnectionId, ProcessId),
}

/// Events from the handler to the behaviour.
#[derive(Debug)]
pub(crate) enum PingHandlerEvent {
    Ended(Result<Duration, Failure>),
    ProcessIdentified(ProcessId),
}

/// The behaviour that sends and answers pings on all connections.
pub(crate) struct PingBehaviour {
    own_process: ProcessId,
    pending_actions: VecDeque<ToSwarm<PingEvent, ()>>,
}

impl PingBehaviour {
    pub(crate) fn new(own_process: ProcessId) -> Self {
        Self {
            own_process,
            pending_actions: VecDeque::new(),
        }
    }

    /// Sends a ping. An event follows, unless the connection ends or stays silent.
    pub(crate) fn send(&mut self, peer_id: PeerId, connection: ConnectionId) {
        self.pending_actions.push_back(ToSwarm::NotifyHandler {
            peer_id,
            handler: NotifyHandler::One(connection),
            event: (),
        });
    }
}

impl NetworkBehaviour for PingBehaviour {
    type ConnectionHandler = PingHandler;
    type ToSwarm = PingEvent;

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<PingHandler, ConnectionDenied> {
        Ok(PingHandler::new(self.own_process))
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<PingHandler, ConnectionDenied> {
        Ok(PingHandler::new(self.own_process))
    }

    fn on_swarm_event(&mut self, _: FromSwarm<'_>) {}

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        report: PingHandlerEvent,
    ) {
        let event = match report {
            PingHandlerEvent::Ended(result) => PingEvent::Ended(Event {
                peer,
                connection,
                result,
            }),
            PingHandlerEvent::ProcessIdentified(process) => {
                PingEvent::ProcessIdentified(peer, connection, process)
            }
        };
        self.pending_actions
            .push_back(ToSwarm::GenerateEvent(event));
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<PingEvent, ()>> {
        self.pending_actions
            .pop_front()
            .map_or(Poll::Pending, Poll::Ready)
    }
}

/// The state of the stream on which this node sends its pings.
enum OutboundStream {
    Closed,
    Opening,
    Failed(Failure),
    Idle(Stream),
    AwaitingPong(BoxFuture<'static, io::Result<(Stream, Duration)>>),
}

/// Sends and answers the pings of one connection.
pub(crate) struct PingHandler {
    own_process: ProcessId,
    is_ping_due: bool,
    /// Whether a ping of the peer was answered.
    has_answered_ping: bool,
    outbound: OutboundStream,
    /// Answers the next ping on the peer's newest stream.
    inbound: Option<BoxFuture<'static, io::Result<(Stream, Payload)>>>,
}

impl PingHandler {
    fn new(own_process: ProcessId) -> Self {
        Self {
            own_process,
            is_ping_due: true,
            has_answered_ping: false,
            outbound: OutboundStream::Closed,
            inbound: None,
        }
    }
}

impl ConnectionHandler for PingHandler {
    type FromBehaviour = ();
    type ToBehaviour = PingHandlerEvent;
    type InboundProtocol = ReadyUpgrade<StreamProtocol>;
    type OutboundProtocol = ReadyUpgrade<StreamProtocol>;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = ();

    fn listen_protocol(&self) -> SubstreamProtocol<Self::InboundProtocol> {
        SubstreamProtocol::new(ReadyUpgrade::new(PROTOCOL_NAME), ())
    }

    fn on_behaviour_event(&mut self, (): ()) {
        self.is_ping_due = true;
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Self::OutboundProtocol, (), Self::ToBehaviour>> {
        // Answer the peer's pings. The first one may identify the peer's process.
        while let Some(Poll::Ready(answered)) =
            self.inbound.as_mut().map(|next| next.poll_unpin(cx))
        {
            self.inbound = None;
            let Ok((stream, payload)) = answered else {
                break;
            };
            self.inbound = Some(answer(stream).boxed());

            let is_first_ping = !self.has_answered_ping;
            self.has_answered_ping = true;
            if is_first_ping
                && let Some(process) = payload
                    .strip_prefix(PROCESS_ID_PREFIX)
                    .and_then(<[u8]>::first_chunk)
            {
                let report = PingHandlerEvent::ProcessIdentified(ProcessId(*process));
                return Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(report));
            }
        }

        // Advance this node's own ping until it ends or has to wait.
        let result = loop {
            match std::mem::replace(&mut self.outbound, OutboundStream::Closed) {
                OutboundStream::Closed if self.is_ping_due => {
                    self.outbound = OutboundStream::Opening;
                    let protocol = self.listen_protocol();
                    return Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest {
                        protocol,
                    });
                }
                OutboundStream::Idle(stream) if self.is_ping_due => {
                    self.outbound =
                        OutboundStream::AwaitingPong(ping(stream, self.own_process).boxed());
                }
                OutboundStream::AwaitingPong(mut pong) => match pong.poll_unpin(cx) {
                    Poll::Ready(Ok((stream, rtt))) => {
                        self.outbound = OutboundStream::Idle(stream);
                        break Ok(rtt);
                    }
                    Poll::Ready(Err(error)) => break Err(other_failure(error)),
                    Poll::Pending => {
                        self.outbound = OutboundStream::AwaitingPong(pong);
                        return Poll::Pending;
                    }
                },
                OutboundStream::Failed(failure) => break Err(failure),
                unchanged => {
                    self.outbound = unchanged;
                    return Poll::Pending;
                }
            }
        };

        self.is_ping_due = false;
        Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(
            PingHandlerEvent::Ended(result),
        ))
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
                self.outbound = OutboundStream::Idle(opened.protocol);
            }
            ConnectionEvent::DialUpgradeError(failed) => {
                self.outbound = OutboundStream::Failed(match failed.error {
                    StreamUpgradeError::NegotiationFailed => Failure::Unsupported,
                    error => other_failure(error),
                });
            }
            _ => {}
        }
    }
}

fn other_failure(error: impl std::error::Error + Send + Sync + 'static) -> Failure {
    Failure::Other {
        error: Box::new(error),
    }
}

/// Sends a ping, and returns its round-trip time. The last bytes are random, so that a peer cannot
/// answer early in order to seem nearer than it is.
async fn ping(mut stream: Stream, own_process: ProcessId) -> io::Result<(Stream, Duration)> {
    let payload = [
        &PROCESS_ID_PREFIX[..],
        &own_process.0,
        &random_bytes::<16>(),
    ]
    .concat();
    stream.write_all(&payload).await?;
    stream.flush().await?;
    let sent_at = Instant::now();

    let mut echo = Payload::default();
    stream.read_exact(&mut echo).await?;
    if payload == echo {
        Ok((stream, sent_at.elapsed()))
    } else {
        Err(io::ErrorKind::InvalidData.into())
    }
}

/// Echoes the next ping on the stream, and returns its payload.
async fn answer(mut stream: Stream) -> io::Result<(Stream, Payload)> {
    let mut payload = Payload::default();
    stream.read_exact(&mut payload).await?;
    stream.write_all(&payload).await?;
    stream.flush().await?;
    Ok((stream, payload))
}
