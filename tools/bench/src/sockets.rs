//! WebSocket connections of the bench: those of a load (`--websocket`), and what subscribers share with them.

use std::time::Duration;

use anyhow::{Context, bail};
use axolotl_client::json_rpc::{Endpoint, RpcError};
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

/// Read buffer of a connection, bytes: some headers. The library's own, 128 KiB, would be a gigabyte for all.
const READ_BUFFER_BYTES: usize = 4 << 10;

/// A connection to a node.
pub(super) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// Connects to the node at this HTTP address, and shows it the token that it asks for.
///
/// # Errors
/// When the node cannot be reached or refuses the connection.
pub(super) async fn connect(node: &Endpoint) -> anyhow::Result<Socket> {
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

/// Raises the limit of open files to what the system allows: the usual one is below a thousand connections and what else
/// the bench has open.
pub(super) fn raise_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // A limit that cannot be raised shows when a connection cannot be opened.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Connections to one node. Each has one request at a time, as those of HTTP; there are as many as requests under way.
#[derive(Debug)]
pub(super) struct Sockets {
    node: Endpoint,
    timeout: Duration,
    idle: Mutex<Vec<Socket>>,
}

impl Sockets {
    /// Returns the connections to a node; none is open yet.
    pub(super) fn new(node: Endpoint, timeout: Duration) -> Self {
        Self {
            node,
            timeout,
            idle: Mutex::default(),
        }
    }

    /// Sends a request and returns the answer.
    ///
    /// # Errors
    /// [`RpcError::Unreachable`].
    pub(super) async fn post(&self, body: &str) -> Result<Value, RpcError> {
        loop {
            let idle = self.idle.lock().pop();
            let is_new = idle.is_none();
            let asked = async {
                let mut socket = match idle {
                    Some(socket) => socket,
                    None => connect(&self.node).await?,
                };
                let answer = ask(&mut socket, body).await?;
                anyhow::Ok((socket, answer))
            };
            let why = match timeout(self.timeout, asked).await {
                Ok(Ok((socket, answer))) => {
                    self.idle.lock().push(socket);
                    return Ok(answer);
                }
                // A node closes a connection that was idle for long.
                Ok(Err(_)) if !is_new => continue,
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
