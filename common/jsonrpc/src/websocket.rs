//! JSON-RPC over WebSocket: all methods, and notifications.
//!
//! ```text
//! reader ─▶ message (budget for bodies) ─▶ up to 4 calls at a time ─▶ answers ─┐
//! event source ─▶ feed (encoded once, shared) ─▶ publisher ────────────────────┴▶ writer
//! ```
//!
//! One writer sends answers and notifications in turn, so a subscription starts after the answer
//! that carries its id. Calls end when the client is gone.
//!
//! A client is disconnected, with a reason, if it falls too far behind the head or ignores a ping,
//! or if its token is revoked or stops allowing its subscriptions.
//!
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
            CloseCode, ControlFrame, MessageReader, Stream, WebSocketCloseReason, WebSocketInput,
            WriterStopReason, control_frame, is_client_alive,
        },
    },
    rpc_access::AccessGrant,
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

pub use self::message::WebSocketAnswer;
use self::publisher::{PublisherWakeup, SubscriptionPublisher};
use crate::{
    answers::AnswerBudget, feed::NotificationFeed, source::EventSource, subscriptions::Subscriber,
};

/// Default time between two pings.
pub const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Limit on a connection's concurrent calls. Each may hold an answer whose first kilobytes are
/// exempt from the memory budget.
const MAX_CALLS: usize = 4;
/// Buffer that joins small frames into one packet. It exists only during a write.
const WRITE_BUFFER_BYTES: usize = 4 << 10;
/// Time to finish a write after the token is withdrawn. A client that reads slowly could otherwise
/// prolong the write for ever.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The server behind one connection.
pub trait Backend: EventSource + Clone + Send + 'static {
    /// Returns the rights of the token that opened the connection.
    fn grant(&self) -> &AccessGrant;

    /// Answers a message. Returns `None` if it held only JSON-RPC notifications (calls without id).
    fn answer(
        &self,
        body: Bytes,
        subscriber: Subscriber,
    ) -> impl Future<Output = Option<WebSocketAnswer>> + Send;
}

/// Limits and budgets of a server's WebSocket connections.
pub struct SocketConfig {
    /// The server's name in close frames.
    pub server_name: &'static str,
    /// Memory for incoming messages.
    pub incoming_message_budget: BodyBudget,
    pub max_incoming_message_bytes: usize,
    /// Time for a message to arrive.
    pub incoming_message_timeout: Duration,
    /// Memory for notifications.
    pub notification_budget: Arc<AnswerBudget>,
    /// Blocks that a subscription may lag before its connection is closed.
    pub max_lag_blocks: u64,
    /// Time between two pings; a client that sent nothing in between is disconnected.
    pub ping_interval: Duration,
    /// Cancelled when the server shuts down.
    pub shutdown: CancellationToken,
}

/// What a server's WebSocket connections share.
pub struct WebSocketServer {
    config: SocketConfig,
    feed: NotificationFeed,
}

impl WebSocketServer {
    /// Creates a server without connections.
    pub fn new(config: SocketConfig) -> Self {
        Self {
            config,
            feed: NotificationFeed::default(),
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
        let session = WebSocketSession {
            server: self,
            backend,
            connection,
            subscriber: Subscriber::default(),
            has_input_since_ping: AtomicBool::new(true),
            call_permits: Arc::new(Semaphore::new(MAX_CALLS)),
        };

        let (sender, outgoing) = mpsc::channel(1);
        let stop = tokio::select! {
            () = session.read(reader, sender) => WriterStopReason::Broken,
            stop = session.write(writer, outgoing) => stop,
        };
        stop.close(writer, reader).await;
    }
}

/// Work for the writer.
enum WebSocketWriterJob<T> {
    /// An answer, and the subscriptions that start after it.
    Answer(WebSocketAnswer, Subscriber),
    Notifications(PublisherWakeup<T>),
    /// An encoded ping or pong frame.
    Control(Vec<u8>),
    End(WebSocketCloseReason),
}

/// An item in the writer's channel. It is boxed because each connection's channel allocates room
/// for dozens of items.
type Queued<B> = Box<WebSocketWriterJob<<B as EventSource>::Transaction>>;

/// One connection.
struct WebSocketSession<'a, B> {
    server: &'a WebSocketServer,
    backend: &'a B,
    connection: &'a Connection,
    subscriber: Subscriber,
    /// Whether the client sent anything since the last ping.
    has_input_since_ping: AtomicBool,
    call_permits: Arc<Semaphore>,
}

impl<B: Backend> WebSocketSession<'_, B> {
    /// Reads the client's messages, and spawns a task to answer each.
    ///
    /// Never returns. It asks the writer to end the connection instead, so that the connection ends
    /// between two frames.
    async fn read(
        &self,
        reader: &mut MessageReader<ReadHalf<Stream>>,
        sender: mpsc::Sender<Queued<B>>,
    ) {
        let config = &self.server.config;
        let mut calls = JoinSet::new();

        let end = loop {
            // Read nothing while the connection has the maximum number of calls in progress.
            let permit = Arc::clone(&self.call_permits)
                .acquire_owned()
                .await
                .expect("the semaphore is never closed");
            let received = reader
                .next(
                    &config.incoming_message_budget,
                    config.max_incoming_message_bytes,
                    config.incoming_message_timeout,
                )
                .await;
            self.has_input_since_ping.store(true, Ordering::Relaxed);

            // Remove finished tasks, so that the set does not grow.
            while calls.try_join_next().is_some() {}

            match received {
                Ok(WebSocketInput::Message(body)) => {
                    let backend = self.backend.clone();
                    let sender = sender.clone();
                    let subscriber = self.subscriber.next_message();
                    let busy_guard = self.connection.busy();

                    let answering = async move {
                        let body = Bytes::from_owner(body);
                        if let Some(answer) = backend.answer(body, subscriber.clone()).await {
                            let _ = sender
                                .send(WebSocketWriterJob::Answer(answer, subscriber).into())
                                .await;
                        }
                        drop((busy_guard, permit));
                    };
                    calls.spawn(answering.in_current_span());
                }
                Ok(WebSocketInput::Ping(payload)) => {
                    let pong = control_frame(&ControlFrame::Pong(&payload));
                    let _ = sender.send(WebSocketWriterJob::Control(pong).into()).await;
                }
                Ok(WebSocketInput::Pong) => {}
                Ok(WebSocketInput::Close) => {
                    break WebSocketCloseReason::new(CloseCode::Normal, "");
                }
                Err(error) => break WebSocketCloseReason::from(error),
            }
        };

        let _ = sender.send(WebSocketWriterJob::End(end).into()).await;
        std::future::pending::<()>().await;
    }

    /// Writes answers, notifications and pings. Returns why the connection must end.
    async fn write(
        &self,
        stream: &mut WriteHalf<Stream>,
        mut queue: mpsc::Receiver<Queued<B>>,
    ) -> WriterStopReason {
        let WebSocketServer { config, feed } = self.server;
        let mut publisher = SubscriptionPublisher::new(
            self.backend,
            &self.subscriber,
            feed,
            &config.notification_budget,
            config.max_lag_blocks,
        );
        let mut ping = interval_at(Instant::now() + config.ping_interval, config.ping_interval);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut busy_guard = None;
        let grant = self.backend.grant();

        loop {
            // While the connection has subscriptions, its token must still allow them.
            let required_method = publisher.is_active().then_some("eth_subscribe");
            let next = tokio::select! {
                () = grant.withdrawn(required_method) => {
                    return WebSocketCloseReason::new(CloseCode::Policy, "the token has expired, was revoked, or may no longer subscribe").into();
                }
                () = config.shutdown.cancelled() => {
                    return WebSocketCloseReason::new(CloseCode::Away, format!("the {} is shutting down", config.server_name)).into();
                }
                Some(next) = queue.recv() => *next,
                wakeup = publisher.wait() => WebSocketWriterJob::Notifications(wakeup),
                _ = ping.tick() => {
                    if !is_client_alive(&self.has_input_since_ping, &self.call_permits) {
                        return WebSocketCloseReason::new(CloseCode::Policy, "no answer to a ping").into();
                    }
                    WebSocketWriterJob::Control(control_frame(&ControlFrame::Ping))
                }
            };

            // Box this large future, so that idle connections do not carry it.
            let sending = Box::pin(send(next, &mut publisher, stream));
            let sent = tokio::select! {
                biased;
                sent = sending => sent,
                () = withdrawal_deadline(grant, required_method) => Err(WriterStopReason::Broken),
            };
            if let Err(stop) = sent {
                return stop;
            }

            // Mark a connection with subscriptions as busy, so that it is not evicted as idle.
            busy_guard = publisher
                .is_active()
                .then(|| busy_guard.unwrap_or_else(|| self.connection.busy()));
        }
    }
}

/// Waits until the token has been withdrawn for so long that a write in progress must be abandoned.
async fn withdrawal_deadline(grant: &AccessGrant, required_method: Option<&str>) {
    grant.withdrawn(required_method).await;
    sleep(WITHDRAWAL_TIMEOUT).await;
}

/// Writes one item of the writer's work to the socket, and flushes it.
async fn send<S: EventSource>(
    next: WebSocketWriterJob<S::Transaction>,
    publisher: &mut SubscriptionPublisher<'_, S>,
    stream: &mut WriteHalf<Stream>,
) -> Result<(), WriterStopReason> {
    let mut out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, stream);
    let written = async {
        match next {
            WebSocketWriterJob::Answer(message, subscriber) => {
                // Start new subscriptions before the client learns their ids, so that it misses
                // none of the transactions that it then sends.
                publisher.update(subscriber.take_opened()).await;
                message.write(&mut out).await?;

                // A streamed batch runs while it is written, so it may have opened more.
                publisher.update(subscriber.take_opened()).await;
                Ok(())
            }
            WebSocketWriterJob::Notifications(wakeup) => publisher.publish(wakeup, &mut out).await,
            WebSocketWriterJob::Control(frame) => Ok(out.write_all(&frame).await?),
            WebSocketWriterJob::End(end) => Err(end.into()),
        }
    }
    .await;

    if !matches!(written, Err(WriterStopReason::Broken)) {
        out.flush().await?;
    }
    written
}
