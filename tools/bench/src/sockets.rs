//! WebSocket connections for a load (`--websocket`), and helpers that the subscribers use too.

use std::time::Duration;

use anyhow::{Context, bail};
use axolotl_client::json_rpc::{JsonRpcEndpoint, RpcError};
use axolotl_service::{basic_auth, bearer::BearerToken, url_secrets};
use futures::{SinkExt, StreamExt};
use parking_lot::Mutex;
use reqwest::header::AUTHORIZATION;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream, connect_async_with_config,
    tungstenite::{Message, client::IntoClientRequest, protocol::WebSocketConfig},
};

/// The read buffer of a connection, enough for a few headers. The library's default of 128 KiB
/// would add up to a gigabyte over all connections.
const READ_BUFFER_BYTES: usize = 4 << 10;

/// A connection to a node.
pub(super) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// Opens a WebSocket to a node's HTTP address, with the URL's credentials or the bearer token.
///
/// # Errors
/// When the node cannot be reached or refuses the connection.
pub(super) async fn connect(node: &JsonRpcEndpoint) -> anyhow::Result<Socket> {
    let (url, credentials) = basic_auth::split(&node.url);
    let mut request = url.replacen("http", "ws", 1).into_client_request()?;
    let authorization = credentials.or(node.token.as_ref().map(BearerToken::header));
    request
        .headers_mut()
        .extend(authorization.map(|value| (AUTHORIZATION, value)));

    let config = WebSocketConfig::default().read_buffer_size(READ_BUFFER_BYTES);
    let (socket, _) = connect_async_with_config(request, Some(config), true).await?;
    Ok(socket)
}

/// Raises the limit of open files to the most that the system allows. The usual limit is too low
/// for a thousand connections plus the bench's other files.
pub(super) fn raise_open_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Ignore a failure: if the limit is too low, opening a connection reports the error later.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// A pool of connections to one node. As with HTTP, each connection carries one request at a time,
/// so the pool grows to the number of concurrent requests.
#[derive(Debug)]
pub(super) struct SocketPool {
    node: JsonRpcEndpoint,
    timeout: Duration,
    idle_sockets: Mutex<Vec<Socket>>,
}

impl SocketPool {
    /// Returns the connections to a node; none is open yet.
    pub(super) fn new(node: JsonRpcEndpoint, timeout: Duration) -> Self {
        Self {
            node,
            timeout,
            idle_sockets: Mutex::default(),
        }
    }

    /// Sends a request and returns the answer.
    ///
    /// # Errors
    /// [`RpcError::Unreachable`].
    pub(super) async fn post(&self, body: &str) -> Result<Value, RpcError> {
        loop {
            let idle = self.idle_sockets.lock().pop();
            let is_new_connection = idle.is_none();
            let exchange = async {
                let mut socket = match idle {
                    Some(socket) => socket,
                    None => connect(&self.node).await?,
                };
                let answer = ask(&mut socket, body).await?;
                anyhow::Ok((socket, answer))
            };

            let why = match timeout(self.timeout, exchange).await {
                Ok(Ok((socket, answer))) => {
                    self.idle_sockets.lock().push(socket);
                    return Ok(answer);
                }
                // A node closes connections that stay idle for long, so try another connection.
                Ok(Err(_)) if !is_new_connection => continue,
                Ok(Err(error)) => format!("{error:#}"),
                Err(_) => "request timed out".to_owned(),
            };
            return Err(RpcError::Unreachable {
                url: url_secrets::shown(&self.node.url),
                why,
                is_silent: true,
            });
        }
    }
}

async fn ask(socket: &mut Socket, body: &str) -> anyhow::Result<Value> {
    socket.send(Message::text(body)).await?;
    loop {
        match socket.next().await.context("the connection closed")?? {
            Message::Text(text) => return Ok(serde_json::from_str(&text)?),
            Message::Close(_) => bail!("the node closed the connection"),
            // The library answers pings itself.
            _ => {}
        }
    }
}
