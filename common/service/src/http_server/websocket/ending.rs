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

use super::{CloseCode, ControlFrame, MessageReader, ReadError, control_frame};

/// Time for a client to read the close frame and to close its side of the connection.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a connection ends.
#[derive(Debug)]
pub struct End {
    /// `None` when the client is gone already.
    code: Option<CloseCode>,
    reason: String,
}

impl End {
    /// Returns the end of a connection whose client is sent this code and reason.
    pub fn new(code: CloseCode, reason: impl Into<String>) -> Self {
        Self {
            code: Some(code),
            reason: reason.into(),
        }
    }
}

impl From<ReadError> for End {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Ended => Self {
                code: None,
                reason: String::new(),
            },
            error => Self::new(error.close_code(), error.to_string()),
        }
    }
}

/// Why the task that writes to a connection stops.
#[derive(Debug)]
pub enum Stop {
    /// The connection broke.
    Broken,
    /// The connection must be closed for this reason.
    End(End),
}

impl From<io::Error> for Stop {
    fn from(_: io::Error) -> Self {
        Self::Broken
    }
}

impl From<End> for Stop {
    fn from(end: End) -> Self {
        Self::End(end)
    }
}

impl Stop {
    /// Sends a close frame with the reason, if the client is still connected, and waits for the
    /// client to close its side.
    pub async fn close<R, W>(self, writer: &mut W, reader: &mut MessageReader<R>)
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let Self::End(End {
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
pub fn is_there(heard_since_ping: &AtomicBool, call_permits: &Semaphore) -> bool {
    let is_reading_paused = call_permits.available_permits() == 0;
    let was_heard = heard_since_ping.swap(is_reading_paused, Ordering::Relaxed);
    was_heard || is_reading_paused
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_whose_calls_hold_all_permits_counts_as_connected() {
        let (heard, places) = (AtomicBool::new(true), Semaphore::new(1));
        assert!(is_there(&heard, &places));
        let calls = places.try_acquire().unwrap();
        assert!(is_there(&heard, &places) && is_there(&heard, &places));
        drop(calls);
        assert!(is_there(&heard, &places), "its pong is read now");
        assert!(!is_there(&heard, &places));
    }
}
