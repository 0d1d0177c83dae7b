//! Connections that ask for large answers and read none of them.

use std::{net::SocketAddr, time::Duration};

use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};

/// Connections at a time.
const CONNECTIONS: usize = 100;
/// Requests that each connection sends ahead.
pub const AHEAD: usize = 8;
/// What a call returns, bytes: 4 MiB of JSON.
pub const OUTPUT_BYTES: u32 = 2 << 20;
/// A node that takes no request for this long has failed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A call of code that returns so many zeros: PUSH4 bytes, PUSH0, RETURN.
pub fn returning(bytes: u32) -> Value {
    let to = "0x00000000000000000000000000000000000000c0";
    let code = format!("0x63{bytes:08x}5ff3");
    let params = json!([{ "to": to }, "latest", { to: { "code": code } }]);
    json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_call", "params": params })
}

/// A hundred connections to one node.
pub struct SilentReaders {
    address: SocketAddr,
    streams: Vec<TcpStream>,
}

impl SilentReaders {
    /// Opens the connections and sends their requests.
    ///
    /// # Errors
    /// When the node takes no connection or no request.
    pub async fn connect(address: SocketAddr) -> anyhow::Result<Self> {
        let mut streams = Vec::new();
        for index in 0..CONNECTIONS {
            streams.push(ask(address, index).await?);
        }
        Ok(Self { address, streams })
    }

    /// Opens those connections again that the node has ended; gives how many these were.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn renew(&mut self) -> anyhow::Result<usize> {
        let mut ended = 0;
        for (index, stream) in self.streams.iter_mut().enumerate() {
            if is_ended(stream).await {
                ended += 1;
                *stream = ask(self.address, index).await?;
            }
        }
        Ok(ended)
    }
}

/// Opens a connection that asks `AHEAD` times; single calls and batches in turn.
async fn ask(address: SocketAddr, index: usize) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    let large = returning(OUTPUT_BYTES);
    let body = match index % 2 {
        0 => large.to_string(),
        _ => Value::from(vec![large; 4]).to_string(),
    };
    let length = body.len();
    let request = format!("POST / HTTP/1.1\r\nhost: x\r\ncontent-length: {length}\r\n\r\n{body}");
    let request = request.repeat(AHEAD);
    timeout(WRITE_TIMEOUT, stream.write_all(request.as_bytes())).await??;
    Ok(stream)
}

/// Whether the node has ended the connection. What it sent before stays unread.
async fn is_ended(stream: &TcpStream) -> bool {
    let error = matches!(stream.take_error(), Ok(Some(_)));
    let ready = timeout(Duration::ZERO, stream.ready(tokio::io::Interest::WRITABLE)).await;
    error || matches!(ready, Ok(Ok(ready)) if ready.is_write_closed())
}
