//! How a WebSocket session ends: the client disconnects or falls silent, or the server sends it a
//! close frame with the reason.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    sync::Semaphore,
    time::timeout,
};

use super::{CloseCode, ControlFrame, MessageReader, WebSocketReadError, control_frame};

/// Time for a client to read the close frame and to close its side of the connection.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a connection ends.
#[derive(Debug)]
pub struct WebSocketCloseReason {
    /// `None` when the client is gone already.
    code: Option<CloseCode>,
    reason: String,
}

impl WebSocketCloseReason {
    /// Returns the end of a connection whose client is sent this code and reason.
    pub fn new(code: CloseCode, reason: impl Into<String>) -> Self {
        Self {
            code: Some(code),
            reason: reason.into(),
        }
    }
}

impl From<WebSocketReadError> for WebSocketCloseReason {
    fn from(error: WebSocketReadError) -> Self {
        match error {
            WebSocketReadError::Ended => Self {
                code: None,
                reason: String::new(),
            },
            error => Self::new(error.close_code(), error.to_string()),
        }
    }
}

/// Why the task that writes to a connection stops.
#[derive(Debug)]
pub enum WriterStopReason {
    /// The connection broke.
    Broken,
    /// The connection must be closed for this reason.
    End(WebSocketCloseReason),
}

impl From<io::Error> for WriterStopReason {
    fn from(_: io::Error) -> Self {
        Self::Broken
    }
}

impl From<WebSocketCloseReason> for WriterStopReason {
    fn from(end: WebSocketCloseReason) -> Self {
        Self::End(end)
    }
}

impl WriterStopReason {
    /// Sends a close frame with the reason, if the client is still connected, and waits for the
    /// client to close its side.
    pub async fn close<R, W>(self, writer: &mut W, reader: &mut MessageReader<R>)
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let Self::End(WebSocketCloseReason {
            code: Some(code),
            reason,
        }) = self
        else {
            return;
        };

        tracing::debug!(%code, reason, "a WebSocket is closed");
        let close_frame = control_frame(&ControlFrame::Close(code, &reason));
        let send_close = async {
            writer.write_all(&close_frame).await?;
            writer.shutdown().await
        };

        // Drain what the client still sends. Closing a socket with unread bytes resets the
        // connection, and the client would lose the reason.
        if send_close.await.is_ok() {
            let _ = timeout(CLOSING_TIMEOUT, reader.discard()).await;
        }
    }
}

/// Returns whether the client may still be connected, and starts the next ping interval.
///
/// `heard_since_ping` says whether the client has sent anything since the last ping. While the
/// client's calls hold all `call_permits`, the server reads nothing, not even pongs. Silence then
/// proves nothing, so the client counts as present in this interval and the next.
pub fn is_client_alive(heard_since_ping: &AtomicBool, call_permits: &Semaphore) -> bool {
    let is_reading_paused = call_permits.available_permits() == 0;
    let was_heard = heard_since_ping.swap(is_reading_paused, Ordering::Relaxed);
    was_heard || is_reading_paused
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_client_counts_as_connected_while_it_is_at_its_limit_of_concurrent_calls() {
        let (heard, places) = (AtomicBool::new(true), Semaphore::new(1));
        assert!(is_client_alive(&heard, &places));
        let calls = places.try_acquire().unwrap();
        assert!(is_client_alive(&heard, &places) && is_client_alive(&heard, &places));
        drop(calls);
        assert!(is_client_alive(&heard, &places), "its pong is read now");
        assert!(!is_client_alive(&heard, &places));
    }
}
