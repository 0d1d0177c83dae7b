//! WebSocket (RFC 6455) on a connection of the HTTP server.
//!
//! [`upgrade`] answers a request with status 101 and then runs a session in the connection's place. What arrives is read by
//! a [`MessageReader`] into the budget for bodies, as an HTTP body is: a frame that announces megabytes takes memory as its
//! bytes arrive, and has a deadline. What is sent is written by the session itself, with the heads that [`text_head`]
//! and [`control_frame`] give: frames from a server are not masked, so one encoded frame serves any number of clients.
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

pub use ending::{End, Stop, is_there};
pub use places::{SocketPermit, SocketPlaces};
pub use tungstenite::protocol::frame::coding::CloseCode;

use super::{Arriving, Body, BodyBudget, BodyError, Connection};

/// Longest payload of a control frame (RFC 6455, section 5.5).
const MAX_CONTROL_BYTES: usize = 125;
/// Read buffer of a connection, bytes: one request of a usual client. It exists as long as the connection.
const BUFFER_BYTES: usize = 4 << 10;

/// The connection after HTTP.
pub type Stream = TokioIo<Upgraded>;

/// Returns whether a request asks for a WebSocket.
pub fn is_requested(headers: &HeaderMap) -> bool {
    let names = |header: HeaderName, wanted: &str| {
        let values = headers.get_all(header).iter();
        let mut words = values
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(','));
        words.any(|word| word.trim().eq_ignore_ascii_case(wanted))
    };
    names(header::CONNECTION, "upgrade") && names(header::UPGRADE, "websocket")
}

/// Answers a request that [asks for a WebSocket](is_requested): with status 101, after which `session` runs in the
/// connection's place and ends with it; or with status 426 when the request is not one of version 13.
pub fn upgrade<F>(
    mut request: Request,
    connection: &Connection,
    session: impl FnOnce(MessageReader<ReadHalf<Stream>>, WriteHalf<Stream>) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = ()> + Send + 'static,
{
    let headers = request.headers();
    let version = headers.get(header::SEC_WEBSOCKET_VERSION);
    let key = headers.get(header::SEC_WEBSOCKET_KEY);
    let key = key.filter(|_| version.is_some_and(|version| version == "13"));
    let accept = key.and_then(|key| HeaderValue::try_from(derive_accept_key(key.as_bytes())).ok());
    let mut response = Response::new(HttpBody::empty());
    let Some(accept) = accept else {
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
    let websocket = HeaderValue::from_static("websocket");
    response.headers_mut().extend([
        (header::CONNECTION, HeaderValue::from_static("upgrade")),
        (header::UPGRADE, websocket),
        (header::SEC_WEBSOCKET_ACCEPT, accept),
    ]);
    response
}

/// Something that a client sent.
#[derive(Debug)]
pub enum Received {
    /// A message, text or binary.
    Message(Body),
    /// A ping, whose payload the pong repeats.
    Ping(Bytes),
    /// A pong.
    Pong,
    /// The client closes the connection.
    Close,
}

/// Why nothing more can be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The connection ended without a closing frame.
    #[error("the connection broke off")]
    Ended,
    /// The client does not keep to RFC 6455.
    #[error("protocol error: {0}")]
    Protocol(&'static str),
    /// The message cannot be taken.
    #[error(transparent)]
    Message(#[from] BodyError),
}

impl ReadError {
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
    /// Bytes of the buffer that were used.
    used: usize,
    /// A message of which some fragments have arrived, and when it must be complete.
    partial: Option<(Arriving, Instant)>,
}

impl<R: AsyncRead + Unpin> MessageReader<R> {
    /// Reads from a connection that has just become a WebSocket.
    pub fn new(stream: R) -> Self {
        Self {
            stream,
            buffer: Vec::with_capacity(BUFFER_BYTES),
            used: 0,
            partial: None,
        }
    }

    /// Returns the next message or control frame. A message may have `max_bytes`, and `timeout` from its first frame on.
    ///
    /// # Errors
    /// When the connection must be closed.
    pub async fn next(
        &mut self,
        bodies: &BodyBudget,
        max_bytes: usize,
        timeout: std::time::Duration,
    ) -> Result<Received, ReadError> {
        loop {
            let deadline = self.partial.as_ref().map(|(_, deadline)| *deadline);
            let head = match deadline {
                None => self.head().await?,
                Some(deadline) => {
                    let head = timeout_at(deadline, self.head()).await;
                    head.map_err(|_| BodyError::Late)??
                }
            };
            let (head, length) = head;
            if head.rsv1 || head.rsv2 || head.rsv3 {
                return Err(ReadError::Protocol("an extension that was not agreed on"));
            }
            let Some(mask) = head.mask else {
                return Err(ReadError::Protocol("a frame without a mask"));
            };
            let kind = match head.opcode {
                OpCode::Data(kind) => kind,
                OpCode::Control(kind) => {
                    let length = usize::try_from(length).unwrap_or(usize::MAX);
                    if length > MAX_CONTROL_BYTES || !head.is_final {
                        return Err(ReadError::Protocol("a control frame that is too long"));
                    }
                    let payload = self.control(length, mask).await?;
                    return Ok(match kind {
                        Control::Ping => Received::Ping(payload),
                        Control::Pong => Received::Pong,
                        Control::Close | Control::Reserved(_) => Received::Close,
                    });
                }
            };
            let (mut message, deadline) = match (kind, self.partial.take()) {
                (Data::Continue, Some(partial)) => partial,
                (Data::Text | Data::Binary, None) => (bodies.begin(), Instant::now() + timeout),
                _ => return Err(ReadError::Protocol("a fragment out of order")),
            };
            if length > max_bytes as u64 {
                return Err(BodyError::TooLarge { max_bytes }.into());
            }
            let payload = self.payload(&mut message, length, mask, bodies, max_bytes);
            let read = timeout_at(deadline, payload).await;
            read.map_err(|_| BodyError::Late)??;
            if head.is_final {
                return Ok(Received::Message(message.complete()));
            }
            self.partial = Some((message, deadline));
        }
    }

    /// Reads and drops what still arrives, until the client closes its side.
    pub async fn discard(&mut self) {
        self.used = self.buffer.len();
        while self.fill().await.is_ok() {
            self.used = self.buffer.len();
        }
    }

    /// Reads the head of a frame, and the length of its payload.
    async fn head(&mut self) -> Result<(FrameHeader, u64), ReadError> {
        loop {
            let mut cursor = Cursor::new(&self.buffer[self.used..]);
            let head = FrameHeader::parse(&mut cursor);
            let head = head.map_err(|_| ReadError::Protocol("a frame of an unknown kind"))?;
            if let Some(head) = head {
                self.used += usize::try_from(cursor.position()).unwrap_or_default();
                return Ok(head);
            }
            self.fill().await?;
        }
    }

    /// Reads more bytes; those that were used make room.
    async fn fill(&mut self) -> Result<(), ReadError> {
        self.buffer.drain(..self.used);
        self.used = 0;
        // Less than a head is left, so there is room and the buffer does not grow.
        let read = self.stream.read_buf(&mut self.buffer).await;
        match read {
            Ok(0) | Err(_) => Err(ReadError::Ended),
            Ok(_) => Ok(()),
        }
    }

    /// Takes up to `most` bytes of a payload, unmasked; `offset` is their place in it.
    async fn piece(
        &mut self,
        most: usize,
        offset: usize,
        mask: [u8; 4],
    ) -> Result<&[u8], ReadError> {
        if self.used == self.buffer.len() {
            self.fill().await?;
        }
        let end = self.buffer.len().min(self.used.saturating_add(most));
        let piece = &mut self.buffer[self.used..end];
        for (byte, place) in piece.iter_mut().zip(offset..) {
            *byte ^= mask[place % 4];
        }
        self.used = end;
        Ok(piece)
    }

    async fn control(&mut self, length: usize, mask: [u8; 4]) -> Result<Bytes, ReadError> {
        let mut payload = Vec::with_capacity(length);
        while payload.len() < length {
            let piece = self.piece(length - payload.len(), payload.len(), mask);
            payload.extend_from_slice(piece.await?);
        }
        Ok(payload.into())
    }

    async fn payload(
        &mut self,
        message: &mut Arriving,
        length: u64,
        mask: [u8; 4],
        bodies: &BodyBudget,
        max_bytes: usize,
    ) -> Result<(), ReadError> {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let mut read = 0;
        while read < length {
            let piece = self.piece(length - read, read, mask).await?;
            read += piece.len();
            bodies.add(message, piece, max_bytes, None).await?;
        }
        Ok(())
    }
}

fn encode(opcode: OpCode, length: usize, is_final: bool) -> Vec<u8> {
    let head = FrameHeader {
        is_final,
        opcode,
        ..FrameHeader::default()
    };
    let mut bytes = Vec::new();
    let written = head.format(length as u64, &mut bytes);
    written.expect("writing to a Vec does not fail");
    bytes
}

/// Returns the head of a frame that holds a whole text of so many bytes; the text follows it.
pub fn text_head(length: usize) -> Vec<u8> {
    encode(OpCode::Data(Data::Text), length, true)
}

/// Place of a part in a text whose length is not known when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextPart {
    /// The text begins.
    First,
    /// More of it.
    Next,
    /// The text ends.
    Last,
}

/// Returns the head of a frame that holds a part of a text, of so many bytes; the bytes follow it. No other text may come
/// before the last part.
pub fn part_head(length: usize, part: TextPart) -> Vec<u8> {
    let kind = match part {
        TextPart::First => Data::Text,
        TextPart::Next | TextPart::Last => Data::Continue,
    };
    encode(OpCode::Data(kind), length, part == TextPart::Last)
}

/// A frame that controls the connection.
#[derive(Clone, Debug)]
pub enum ControlFrame<'a> {
    /// Asks for a pong.
    Ping,
    /// Answers a ping with its payload.
    Pong(&'a [u8]),
    /// Closes the connection, with a reason for people.
    Close(CloseCode, &'a str),
}

/// Returns an encoded control frame. A reason that is too long is cut.
pub fn control_frame(frame: &ControlFrame<'_>) -> Vec<u8> {
    let (kind, payload) = match frame {
        ControlFrame::Ping => (Control::Ping, Vec::new()),
        ControlFrame::Pong(payload) => (Control::Pong, payload.to_vec()),
        ControlFrame::Close(code, reason) => {
            let end = reason.floor_char_boundary(MAX_CONTROL_BYTES - 2);
            let mut payload = u16::from(*code).to_be_bytes().to_vec();
            payload.extend_from_slice(&reason.as_bytes()[..end]);
            (Control::Close, payload)
        }
    };
    let mut bytes = encode(OpCode::Control(kind), payload.len(), true);
    bytes.extend_from_slice(&payload);
    bytes
}
