//! JSON-RPC over WebSocket: all methods, and notifications.
//!
//! ```text
//! reader ─▶ message (budget for bodies) ─▶ up to 4 calls at a time ─▶ answers ─┐
//! event source ─▶ feed (encoded once, shared) ─▶ publisher ────────────────────┴▶ writer
//! ```
//!
//! One writer sends answers and notifications in turn, so a subscription starts after the answer with its id. Calls end
//! when the client is gone. A client that falls too far behind the head or ignores a ping is disconnected with a reason.
//! So is one whose token is revoked, or no longer allows the subscriptions that it has.
//! An idle connection holds one buffer of 4 KiB, so that thousands fit into a small process.

mod message;
mod publisher;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axolotl_service::{
    http_server::{
        BodyBudget, Connection,
        websocket::{
            CloseCode, ControlFrame, End, MessageReader, Received, Stop, Stream, control_frame,
            is_there,
        },
    },
    rpc_access::Grant,
};
use bytes::Bytes;
use tokio::{
    io::{AsyncWriteExt, BufWriter, ReadHalf, WriteHalf},
    sync::{Semaphore, mpsc},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval_at, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

pub use self::message::Message;
use self::publisher::{Publisher, Wakeup};
use crate::{answers::AnswerBudget, feed::Feed, source::EventSource, subscriptions::Subscriber};

/// Default time between two pings.
pub const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Calls of one connection at a time. Each may hold an answer whose first kilobytes are outside of the budget.
const MAX_CALLS: usize = 4;
/// Buffer that joins small frames into one packet. It exists only during a write.
const WRITE_BUFFER_BYTES: usize = 4 << 10;
/// Time to finish a write after the token is withdrawn. A client that reads slowly could otherwise prolong it for ever.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The server behind one connection.
pub trait Backend: EventSource + Clone + Send + 'static {
    /// Returns the rights of the token that opened the connection.
    fn grant(&self) -> &Grant;

    /// Answers a message; `None` when it held only notifications.
    fn answer(
        &self,
        body: Bytes,
        subscriber: Subscriber,
    ) -> impl Future<Output = Option<Message>> + Send;
}

/// Limits and budgets of a server's WebSocket connections.
pub struct SocketConfig {
    /// The server's name in close frames.
    pub name: &'static str,
    /// Memory for incoming messages.
    pub bodies: BodyBudget,
    /// Largest incoming message.
    pub max_body_bytes: usize,
    /// Time for a message to arrive.
    pub body_timeout: Duration,
    /// Memory for notifications.
    pub notifications: Arc<AnswerBudget>,
    /// Blocks that a subscription may lag before its connection is closed.
    pub max_lag: u64,
    /// Time between two pings; a client that sent nothing in between is disconnected.
    pub ping_interval: Duration,
    /// Cancelled when the server shuts down.
    pub closing: CancellationToken,
}

/// What a server's WebSocket connections share.
pub struct SocketServer {
    config: SocketConfig,
    feed: Feed,
}

impl SocketServer {
    /// Creates a server without connections.
    pub fn new(config: SocketConfig) -> Self {
        Self {
            config,
            feed: Feed::default(),
        }
    }

    /// Serves one client until it is gone.
    pub async fn serve(
        &self,
        backend: &impl Backend,
        connection: &Connection,
        reader: &mut MessageReader<ReadHalf<Stream>>,
        writer: &mut WriteHalf<Stream>,
    ) {
        let session = Session {
            server: self,
            backend,
            connection,
            subscriber: Subscriber::default(),
            heard: AtomicBool::new(true),
            calls: Arc::new(Semaphore::new(MAX_CALLS)),
        };
        let (sender, outgoing) = mpsc::channel(1);
        let stop = tokio::select! {
            () = session.read(reader, sender) => Stop::Broken,
            stop = session.write(writer, outgoing) => stop,
        };
        stop.close(writer, reader).await;
    }
}

/// Work for the writer.
enum Outgoing<T> {
    /// An answer, and the subscriptions that start after it.
    Answer(Message, Subscriber),
    Notifications(Wakeup<T>),
    Control(Vec<u8>),
    End(End),
}

/// Boxed, because each connection's channel allocates room for dozens.
type Queued<B> = Box<Outgoing<<B as EventSource>::Transaction>>;

/// One connection.
struct Session<'a, B> {
    server: &'a SocketServer,
    backend: &'a B,
    connection: &'a Connection,
    subscriber: Subscriber,
    /// Whether the client sent anything since the last ping.
    heard: AtomicBool,
    calls: Arc<Semaphore>,
}

impl<B: Backend> Session<'_, B> {
    /// Never returns: the writer ends the connection, between two frames.
    async fn read(
        &self,
        reader: &mut MessageReader<ReadHalf<Stream>>,
        sender: mpsc::Sender<Queued<B>>,
    ) {
        let config = &self.server.config;
        let mut calls = JoinSet::new();
        let end = loop {
            let permit = Arc::clone(&self.calls).acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            let received = reader
                .next(&config.bodies, config.max_body_bytes, config.body_timeout)
                .await;
            self.heard.store(true, Ordering::Relaxed);
            while calls.try_join_next().is_some() {}
            match received {
                Ok(Received::Message(body)) => {
                    let (backend, sender) = (self.backend.clone(), sender.clone());
                    let (subscriber, busy) =
                        (self.subscriber.next_message(), self.connection.busy());
                    let answering = async move {
                        let body = Bytes::from_owner(body);
                        if let Some(answer) = backend.answer(body, subscriber.clone()).await {
                            let _ = sender
                                .send(Outgoing::Answer(answer, subscriber).into())
                                .await;
                        }
                        drop((busy, permit));
                    };
                    calls.spawn(answering.in_current_span());
                }
                Ok(Received::Ping(payload)) => {
                    let pong = control_frame(&ControlFrame::Pong(&payload));
                    let _ = sender.send(Outgoing::Control(pong).into()).await;
                }
                Ok(Received::Pong) => {}
                Ok(Received::Close) => break End::new(CloseCode::Normal, ""),
                Err(error) => break End::from(error),
            }
        };
        let _ = sender.send(Outgoing::End(end).into()).await;
        std::future::pending::<()>().await;
    }

    async fn write(
        &self,
        stream: &mut WriteHalf<Stream>,
        mut queue: mpsc::Receiver<Queued<B>>,
    ) -> Stop {
        let SocketServer { config, feed } = self.server;
        let mut publisher = Publisher::new(
            self.backend,
            &self.subscriber,
            feed,
            &config.notifications,
            config.max_lag,
        );
        let mut ping = interval_at(Instant::now() + config.ping_interval, config.ping_interval);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut busy = None;
        let grant = self.backend.grant();
        loop {
            let needed = publisher.is_active().then_some("eth_subscribe");
            let next = tokio::select! {
                () = grant.withdrawn(needed) => {
                    return End::new(CloseCode::Policy, "the token has expired, was revoked, or may no longer subscribe").into();
                }
                () = config.closing.cancelled() => {
                    return End::new(CloseCode::Away, format!("the {} is shutting down", config.name)).into();
                }
                Some(next) = queue.recv() => *next,
                wakeup = publisher.wait() => Outgoing::Notifications(wakeup),
                _ = ping.tick() => match is_there(&self.heard, &self.calls) {
                    true => Outgoing::Control(control_frame(&ControlFrame::Ping)),
                    false => return End::new(CloseCode::Policy, "no answer to a ping").into(),
                },
            };
            // Boxed, so that idle connections do not carry this large future.
            let sending = Box::pin(send(next, &mut publisher, stream));
            let sent = tokio::select! {
                biased;
                sent = sending => sent,
                () = cut_off(grant, needed) => Err(Stop::Broken),
            };
            if let Err(stop) = sent {
                return stop;
            }
            // A connection with subscriptions is not evicted as idle.
            busy = publisher
                .is_active()
                .then(|| busy.unwrap_or_else(|| self.connection.busy()));
        }
    }
}

/// Waits until a write in progress must be abandoned.
async fn cut_off(grant: &Grant, needed: Option<&str>) {
    grant.withdrawn(needed).await;
    sleep(WITHDRAWAL_TIMEOUT).await;
}

async fn send<S: EventSource>(
    next: Outgoing<S::Transaction>,
    publisher: &mut Publisher<'_, S>,
    stream: &mut WriteHalf<Stream>,
) -> Result<(), Stop> {
    let mut out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, stream);
    let written = async {
        match next {
            Outgoing::Answer(message, subscriber) => {
                // Before the client learns the id, so that it misses none of its own transactions.
                publisher.update(subscriber.take_opened()).await;
                message.write(&mut out).await?;
                // A streamed batch runs while it is written.
                publisher.update(subscriber.take_opened()).await;
                Ok(())
            }
            Outgoing::Notifications(wakeup) => publisher.publish(wakeup, &mut out).await,
            Outgoing::Control(frame) => Ok(out.write_all(&frame).await?),
            Outgoing::End(end) => Err(end.into()),
        }
    }
    .await;
    if !matches!(written, Err(Stop::Broken)) {
        out.flush().await?;
    }
    written
}
