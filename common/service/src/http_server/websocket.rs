//! WebSocket (RFC 6455) on a connection of the HTTP server.
//!
//! [`upgrade`] answers a request with status 101, and then runs a session that keeps the
//! connection's slot in the table of connections.
//!
//! A [`MessageReader`] charges incoming messages to the same budget as HTTP bodies. A frame that
//! announces megabytes takes memory only as its bytes arrive, and has a deadline.
//!
//! The session writes outgoing frames itself, with the help of [`text_head`] and [`control_frame`].
//! Frames from a server are not masked, so one encoded frame serves any number of clients.
//!
//! Extensions (compression) are not offered.

mod ending;
mod places;
#[cfg(test)]
mod tests;

use std::io::Cursor;

use axum::{
    body::{Body as HttpBody, Bytes},
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::Response,
};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncReadExt, ReadHalf, WriteHalf, split},
    time::{Instant, timeout_at},
};
use tracing::Instrument;
use tungstenite::{
    handshake::derive_accept_key,
    protocol::frame::{
        FrameHeader,
        coding::{Control, Data, OpCode},
    },
};

pub use ending::{WebSocketCloseReason, WriterStopReason, is_client_alive};
pub use places::{WebSocketLimiter, WebSocketPermit};
pub use tungstenite::protocol::frame::coding::CloseCode;

use super::{BodyBudget, BodyError, BudgetedBody, Connection, PartialBody};

/// Longest payload of a control frame (RFC 6455, section 5.5).
const MAX_CONTROL_BYTES: usize = 125;
/// Size of a connection's read buffer, which lives as long as the connection. It is enough for one
/// typical request.
const BUFFER_BYTES: usize = 4 << 10;

/// A connection that has been upgraded from HTTP.
pub type Stream = TokioIo<Upgraded>;

/// Returns whether a request asks for a WebSocket.
pub fn is_requested(headers: &HeaderMap) -> bool {
    let has_token = |header: HeaderName, wanted: &str| {
        headers
            .get_all(header)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(','))
            .any(|token| token.trim().eq_ignore_ascii_case(wanted))
    };
    has_token(header::CONNECTION, "upgrade") && has_token(header::UPGRADE, "websocket")
}

/// Answers a request that [asks for a WebSocket](is_requested) with status 101. `session` then runs
/// in the connection's slot, and ends if the connection is evicted. A request that is not a
/// handshake of version 13 gets status 426 instead.
pub fn upgrade<F>(
    mut request: Request,
    connection: &Connection,
    session: impl FnOnce(MessageReader<ReadHalf<Stream>>, WriteHalf<Stream>) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = ()> + Send + 'static,
{
    let headers = request.headers();
    let is_version_13 = headers
        .get(header::SEC_WEBSOCKET_VERSION)
        .is_some_and(|version| version == "13");
    let accept_key = headers
        .get(header::SEC_WEBSOCKET_KEY)
        .filter(|_| is_version_13)
        .and_then(|key| HeaderValue::try_from(derive_accept_key(key.as_bytes())).ok());

    let mut response = Response::new(HttpBody::empty());
    let Some(accept_key) = accept_key else {
        *response.status_mut() = StatusCode::UPGRADE_REQUIRED;
        let version = HeaderValue::from_static("13");
        response
            .headers_mut()
            .insert(header::SEC_WEBSOCKET_VERSION, version);
        return response;
    };

    let upgraded = hyper::upgrade::on(&mut request);
    let serving = async move {
        match upgraded.await {
            Ok(stream) => {
                let (reader, writer) = split(TokioIo::new(stream));
                session(MessageReader::new(reader), writer).await;
            }
            Err(error) => tracing::debug!(%error, "a connection did not become a WebSocket"),
        }
    };
    connection.continue_with(serving.in_current_span());

    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().extend([
        (header::CONNECTION, HeaderValue::from_static("upgrade")),
        (header::UPGRADE, HeaderValue::from_static("websocket")),
        (header::SEC_WEBSOCKET_ACCEPT, accept_key),
    ]);
    response
}

/// A message or control frame from a client.
#[derive(Debug)]
pub enum WebSocketInput {
    /// A message, text or binary.
    Message(BudgetedBody),
    /// A ping, whose payload the pong repeats.
    Ping(Bytes),
    Pong,
    /// The client closes the connection.
    Close,
}

/// Why nothing more can be read.
#[derive(Debug, thiserror::Error)]
pub enum WebSocketReadError {
    /// The connection ended without a closing frame.
    #[error("the connection broke off")]
    Ended,
    /// The client violates RFC 6455.
    #[error("protocol error: {0}")]
    Protocol(&'static str),
    /// The message is too large or too late, or the budget has no bytes left for it.
    #[error(transparent)]
    Message(#[from] BodyError),
}

impl WebSocketReadError {
    /// Returns the code with which the connection is closed.
    pub fn close_code(&self) -> CloseCode {
        match self {
            Self::Ended => CloseCode::Abnormal,
            Self::Protocol(_) => CloseCode::Protocol,
            Self::Message(BodyError::TooLarge { .. }) => CloseCode::Size,
            Self::Message(BodyError::NoBytesLeft) => CloseCode::Again,
            Self::Message(BodyError::Late | BodyError::Broken(_)) => CloseCode::Policy,
        }
    }
}

/// Reads the messages of a client.
#[derive(Debug)]
pub struct MessageReader<R> {
    stream: R,
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that have already been processed.
    consumed_bytes: usize,
    /// A message of which some fragments have arrived, and when it must be complete.
    partial_message: Option<(PartialBody, Instant)>,
}

impl<R: AsyncRead + Unpin> MessageReader<R> {
    /// Creates a reader for a connection that has just become a WebSocket.
    pub fn new(stream: R) -> Self {
        Self {
            stream,
            buffer: Vec::with_capacity(BUFFER_BYTES),
            consumed_bytes: 0,
            partial_message: None,
        }
    }

    /// Returns the next message or control frame. A message may have at most `max_bytes`, and must
    /// be complete within `timeout` of its first frame.
    ///
    /// # Errors
    /// When the connection must be closed.
    pub async fn next(
        &mut self,
        bodies: &BodyBudget,
        max_bytes: usize,
        timeout: std::time::Duration,
    ) -> Result<WebSocketInput, WebSocketReadError> {
        loop {
            // Between messages, the client may be silent for any time. Between the fragments of a
            // message, that message's deadline applies.
            let deadline = self.partial_message.as_ref().map(|(_, deadline)| *deadline);
            let (head, length) = read_before(deadline, self.read_head()).await?;

            let uses_extension = head.rsv1 || head.rsv2 || head.rsv3;
            if uses_extension {
                return Err(WebSocketReadError::Protocol(
                    "an extension that was not agreed on",
                ));
            }
            let Some(mask) = head.mask else {
                return Err(WebSocketReadError::Protocol("a frame without a mask"));
            };

            // A control frame is returned at once, even between the fragments of a message.
            let kind = match head.opcode {
                OpCode::Data(kind) => kind,
                OpCode::Control(kind) => {
                    let length = usize::try_from(length).unwrap_or(usize::MAX);
                    if length > MAX_CONTROL_BYTES || !head.is_final {
                        return Err(WebSocketReadError::Protocol(
                            "a control frame that is too long",
                        ));
                    }

                    let payload =
                        read_before(deadline, self.read_control_payload(length, mask)).await?;
                    return Ok(match kind {
                        Control::Ping => WebSocketInput::Ping(payload),
                        Control::Pong => WebSocketInput::Pong,
                        Control::Close | Control::Reserved(_) => WebSocketInput::Close,
                    });
                }
            };

            let (mut message, deadline) = match (kind, self.partial_message.take()) {
                (Data::Continue, Some(partial)) => partial,
                (Data::Text | Data::Binary, None) => (bodies.begin(), Instant::now() + timeout),
                _ => return Err(WebSocketReadError::Protocol("a fragment out of order")),
            };
            if length > max_bytes as u64 {
                return Err(BodyError::TooLarge { max_bytes }.into());
            }

            let read_payload =
                self.read_data_payload(&mut message, length, mask, bodies, max_bytes);
            read_before(Some(deadline), read_payload).await?;

            if head.is_final {
                return Ok(WebSocketInput::Message(message.complete()));
            }
            self.partial_message = Some((message, deadline));
        }
    }

    /// Reads and drops what still arrives, until the client closes its side.
    pub async fn discard(&mut self) {
        self.consumed_bytes = self.buffer.len();
        while self.fill_buffer().await.is_ok() {
            self.consumed_bytes = self.buffer.len();
        }
    }

    /// Reads the head of a frame, and the length of its payload.
    async fn read_head(&mut self) -> Result<(FrameHeader, u64), WebSocketReadError> {
        loop {
            let mut cursor = Cursor::new(&self.buffer[self.consumed_bytes..]);
            let head = FrameHeader::parse(&mut cursor)
                .map_err(|_| WebSocketReadError::Protocol("a frame of an unknown kind"))?;
            if let Some(head) = head {
                self.consumed_bytes += usize::try_from(cursor.position()).unwrap_or_default();
                return Ok(head);
            }

            self.fill_buffer().await?;
        }
    }

    /// Drops the consumed bytes from the buffer, and reads more from the stream.
    async fn fill_buffer(&mut self) -> Result<(), WebSocketReadError> {
        self.buffer.drain(..self.consumed_bytes);
        self.consumed_bytes = 0;

        // At most an incomplete frame head is left, so there is room and the buffer does not grow.
        match self.stream.read_buf(&mut self.buffer).await {
            Ok(0) | Err(_) => Err(WebSocketReadError::Ended),
            Ok(_) => Ok(()),
        }
    }

    /// Reads and unmasks up to `max_bytes` of a payload, which start at `offset` in that payload.
    async fn read_chunk(
        &mut self,
        max_bytes: usize,
        offset: usize,
        mask: [u8; 4],
    ) -> Result<&[u8], WebSocketReadError> {
        if self.consumed_bytes == self.buffer.len() {
            self.fill_buffer().await?;
        }

        let end = self
            .buffer
            .len()
            .min(self.consumed_bytes.saturating_add(max_bytes));
        let chunk = &mut self.buffer[self.consumed_bytes..end];
        for (byte, position) in chunk.iter_mut().zip(offset..) {
            *byte ^= mask[position % 4];
        }
        self.consumed_bytes = end;
        Ok(chunk)
    }

    /// Reads the payload of a control frame.
    async fn read_control_payload(
        &mut self,
        length: usize,
        mask: [u8; 4],
    ) -> Result<Bytes, WebSocketReadError> {
        let mut payload = Vec::with_capacity(length);
        while payload.len() < length {
            let chunk = self
                .read_chunk(length - payload.len(), payload.len(), mask)
                .await?;
            payload.extend_from_slice(chunk);
        }
        Ok(payload.into())
    }

    /// Reads the payload of a data frame and appends it to `message`, charging it to `bodies`.
    async fn read_data_payload(
        &mut self,
        message: &mut PartialBody,
        length: u64,
        mask: [u8; 4],
        bodies: &BodyBudget,
        max_bytes: usize,
    ) -> Result<(), WebSocketReadError> {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let mut bytes_read = 0;
        while bytes_read < length {
            let chunk = self
                .read_chunk(length - bytes_read, bytes_read, mask)
                .await?;
            bytes_read += chunk.len();
            bodies.add(message, chunk, max_bytes, None).await?;
        }
        Ok(())
    }
}

fn encode_head(opcode: OpCode, length: usize, is_final: bool) -> Vec<u8> {
    let head = FrameHeader {
        is_final,
        opcode,
        ..FrameHeader::default()
    };
    let mut bytes = Vec::new();
    head.format(length as u64, &mut bytes)
        .expect("writing to a Vec does not fail");
    bytes
}

/// Returns the head of a frame that holds a whole text message of `length` bytes. The caller writes
/// the text after the head.
pub fn text_head(length: usize) -> Vec<u8> {
    encode_head(OpCode::Data(Data::Text), length, true)
}

/// The position of a fragment in a text message whose length is not known in advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextFragmentPosition {
    First,
    /// A fragment between the first and the last.
    Next,
    Last,
}

/// Returns the head of a frame that holds `length` bytes of a fragmented text message. The caller
/// writes those bytes after the head, and must send no other message before the last fragment.
pub fn part_head(length: usize, part: TextFragmentPosition) -> Vec<u8> {
    let kind = match part {
        TextFragmentPosition::First => Data::Text,
        TextFragmentPosition::Next | TextFragmentPosition::Last => Data::Continue,
    };
    encode_head(
        OpCode::Data(kind),
        length,
        part == TextFragmentPosition::Last,
    )
}

/// Waits for `read`, but no longer than until the deadline of the message that is being read.
async fn read_before<T>(
    deadline: Option<Instant>,
    read: impl Future<Output = Result<T, WebSocketReadError>>,
) -> Result<T, WebSocketReadError> {
    match deadline {
        None => read.await,
        Some(deadline) => timeout_at(deadline, read)
            .await
            .map_err(|_| BodyError::Late)?,
    }
}

/// A frame that controls the connection.
#[derive(Clone, Debug)]
pub enum ControlFrame<'a> {
    /// Asks for a pong.
    Ping,
    /// Answers a ping with its payload.
    Pong(&'a [u8]),
    /// Closes the connection, with a human-readable reason.
    Close(CloseCode, &'a str),
}

/// Returns an encoded control frame. A reason that is too long is truncated.
pub fn control_frame(frame: &ControlFrame<'_>) -> Vec<u8> {
    let (kind, payload) = match frame {
        ControlFrame::Ping => (Control::Ping, Vec::new()),
        ControlFrame::Pong(payload) => (Control::Pong, payload.to_vec()),
        ControlFrame::Close(code, reason) => {
            // The close code takes the first two bytes of the payload.
            let end = reason.floor_char_boundary(MAX_CONTROL_BYTES - 2);
            let mut payload = u16::from(*code).to_be_bytes().to_vec();
            payload.extend_from_slice(&reason.as_bytes()[..end]);
            (Control::Close, payload)
        }
    };

    let mut bytes = encode_head(OpCode::Control(kind), payload.len(), true);
    bytes.extend_from_slice(&payload);
    bytes
}
