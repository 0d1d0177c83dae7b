//! One accept loop for HTTP/1, with the bounds that keep a listener usable under hostile load.
//!
//! ```text
//! accept ─▶ place (connections) ─▶ write_deadline ─▶ handshake ─▶ hyper ─▶ routes (body)
//! ```
//!
//! Guarantees, for every listener:
//! - A connection has a place in a bounded table ([`Connections`]). When places run out, the connection
//!   that has been idle longest is closed; one that is being answered, or has a stream open, is not.
//! - Handshake and head of a request have a deadline, so has the body ([`BodyBudget`]), and a client must
//!   keep taking what is written to it ([`ClientStream`]).
//! - A connection begins no further request while its client leaves an answer unread.
//! - A request has an [id](crate::request_id), in the span of its log lines and in its answer.
//! - At the end, requests under way have [`DRAIN_TIMEOUT`]; then their connections are closed.
//!
//! HTTP is spoken over whatever the handshake returns: the connection itself ([`HttpServer::serve`]), or
//! a wrapper such as TLS ([`HttpServer::serve_tls`]). A connection has its place before the handshake, and counts as idle
//! until its first request: so handshakes are bounded like idle connections, and make room like them. A request may turn
//! its connection into a [`websocket`], which keeps the place and the write deadline.

mod body;
mod connections;
#[cfg(test)]
mod tests;
pub mod websocket;
mod write_deadline;

use std::{
    convert::Infallible,
    future::ready,
    io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use axum::{Router, http::HeaderValue};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpSocket},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::ServiceExt;
use tracing::Instrument;

pub use body::{Arriving, Body, BodyBudget, BodyError};
pub use connections::{Busy, Connection, ConnectionLimits, Connections, share_of_open_files};
pub use write_deadline::ClientStream;

use crate::{
    request_id::{REQUEST_ID_HEADER, RequestId},
    telemetry::LogThrottle,
    tls::ServerTls,
};

/// Most header lines of a request: browsers send about twenty, the clients of a chain about ten.
const MAX_HEADERS: usize = 64;
/// Read buffer of a connection, bytes; also bounds the head of a request.
const MAX_BUFFER_BYTES: usize = 64 << 10;
/// Bytes of an unread answer that the kernel buffers (it takes twice as much memory). Set explicitly, because the
/// buffer would grow to megabytes by itself; enough for 2 MB/s over 100 ms.
const SEND_BUFFER_BYTES: u32 = 128 << 10;
/// Connections that wait to be accepted. With the usual short queue, clients of a burst run into the kernel's retry
/// after one second.
const BACKLOG: u32 = 1_024;
/// Pause after a failed accept, so that a lack of file descriptors does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Grace period for requests under way when the server shuts down: less than half of the 8 s that a process has for
/// its whole shutdown.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens a listener whose queue holds a burst of new connections.
///
/// # Errors
/// When the address is in use, or does not belong to this machine.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    // Accepted connections inherit the option.
    socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// A server for one listener.
#[derive(Clone, Debug)]
pub struct HttpServer {
    /// Name of the server in log lines, such as "JSON-RPC".
    pub name: &'static str,
    /// Table of the server's connections. Handlers find their connection as a request extension of type
    /// [`Connection`].
    pub connections: Arc<Connections>,
    /// Timeout for a handshake and for the head of a request; also the longest idle time between requests.
    pub head_timeout: Duration,
    /// Time within which a client must take a part of its answer; see [`ClientStream`].
    pub write_timeout: Duration,
}

impl HttpServer {
    /// Serves `routes` over plain HTTP until `shutdown`, then lets requests under way complete.
    pub fn serve(
        self,
        listener: TcpListener,
        routes: Router,
        shutdown: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let plain = |stream: ClientStream| ready(Ok(stream));
        Box::pin(self.serve_over(listener, plain, routes, shutdown))
    }

    /// As [`Self::serve`], over TLS. The certificate is kept up to date meanwhile.
    pub fn serve_tls(
        self,
        listener: TcpListener,
        tls: ServerTls,
        routes: Router,
        shutdown: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let acceptor = tls.clone();
        let handshake = move |stream: ClientStream| acceptor.clone().accept(stream);
        Box::pin(async move {
            tokio::select! {
                () = self.serve_over(listener, handshake, routes, shutdown) => {}
                () = tls.keep_current() => {}
            }
        })
    }

    /// As [`Self::serve`], over the stream that `handshake` makes of a connection.
    pub async fn serve_over<S, F>(
        self,
        listener: TcpListener,
        handshake: impl Fn(ClientStream) -> F,
        routes: Router,
        shutdown: CancellationToken,
    ) where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        let Self {
            name,
            connections,
            head_timeout,
            write_timeout,
        } = self;
        let conversations = TaskTracker::new();
        let mut warnings = LogThrottle::default();
        loop {
            let accepted = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                accepted = listener.accept() => accepted,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    let closed_idle = connections.make_room();
                    warnings.log(|| {
                        tracing::warn!(%error, closed_idle, "{name}: a connection could not be accepted; raise the open file limit if this \
                             persists");
                    });
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Some(place) = connections.admit(peer.ip().to_canonical()) else {
                let open = connections.len();
                warnings.log(|| {
                    tracing::warn!(open, %peer, "{name}: all connections are busy; a new one was refused");
                });
                continue;
            };
            // Answers are small and clients wait for them; a failure only costs time.
            let _ = stream.set_nodelay(true);
            let connection = place.connection().clone();
            let stream = ClientStream::new(stream, write_timeout, connection.unread());
            let handshake = handshake(stream);
            let (routes, shutdown) = (routes.clone(), shutdown.clone());
            conversations.spawn(async move {
                tokio::select! {
                    biased;
                    () = converse(connection, handshake, head_timeout, routes, shutdown) => {}
                    () = place.evicted() => {
                        tracing::debug!(%peer, "{name}: a connection was closed to make room");
                    }
                }
            });
        }
        drop(listener);
        conversations.close();
        if timeout(DRAIN_TIMEOUT, conversations.wait()).await.is_err() {
            let closed = connections.close_all();
            tracing::warn!(
                closed,
                "{name}: requests did not finish in time; their connections were closed"
            );
        }
    }
}

/// Answers the requests of one connection until it ends, and then runs what they began.
async fn converse<S>(
    connection: Connection,
    handshake: impl Future<Output = io::Result<S>>,
    head_timeout: Duration,
    routes: Router,
    shutdown: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let stream = match timeout(head_timeout, handshake).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%error, "a handshake failed"),
        Err(_) => return tracing::debug!("handshake timed out"),
    };
    let served = connection.clone();
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        let id = RequestId::of(request.headers());
        request.extensions_mut().insert(served.clone());
        request.extensions_mut().insert(id.clone());
        let (routes, unread) = (routes.clone(), served.unread());
        async move {
            // Pipelined requests wait until the client has taken the answers before them.
            unread.none_waiting().await;
            // Of the highest level, so that no filter takes the id from a line that it shows.
            let span = tracing::error_span!("request", %id);
            let mut response = routes.oneshot(request).instrument(span).await?;
            if let Ok(id) = HeaderValue::from_str(id.as_str()) {
                response.headers_mut().insert(REQUEST_ID_HEADER, id);
            }
            Ok::<_, Infallible>(response)
        }
    });
    let http = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(head_timeout)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_BUFFER_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut http = pin!(http);
    let ended = tokio::select! {
        biased;
        ended = http.as_mut() => ended,
        () = shutdown.cancelled() => {
            http.as_mut().graceful_shutdown();
            http.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "connection closed");
    }
    connection.run_session().await;
}
