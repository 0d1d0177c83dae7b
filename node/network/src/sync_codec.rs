//! The codec of `/axolotl/sync/1`. It adds nothing to the wire format, but counts the bytes of an
//! answer while they travel, so that a [minimum speed](super::speed) can take the place of the
//! library's deadline.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::{AsyncRead, AsyncWrite};
use libp2p::{StreamProtocol, request_response::Codec};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{
    codec::{InboundRequest, LimitedCodec, SyncRequest, SyncResponse, WireError},
    limits::{MAX_SYNC_REQUEST_BYTES, MAX_SYNC_RESPONSE_BYTES, SYNC_TIMEOUT, SYNC_WRITE_TIMEOUT},
    speed::{ByteCounter, MinSpeed},
};

/// Connects the stream of one request with the parts of this node that wait for its answer.
#[derive(Debug, Default)]
pub(crate) struct SyncTransfer {
    /// Each of these counts the bytes of the answer.
    pub(crate) answer_byte_counters: Vec<ByteCounter>,
    /// Cancelled once nothing waits for the answer, which would otherwise go on occupying the line.
    pub(crate) abandoned: CancellationToken,
}

/// A message with its transfer. The transfer of a received message is unused.
pub(crate) type WithTransfer<T> = (T, SyncTransfer);

/// Reads and writes the messages of sync. The library uses a new clone for each stream.
pub(crate) struct SyncCodec {
    message_codec: LimitedCodec<SyncRequest, SyncResponse>,
    /// The transfer of the request that this clone has written.
    transfer: Option<SyncTransfer>,
}

impl SyncCodec {
    pub(crate) fn new() -> Self {
        Self {
            message_codec: LimitedCodec::new(MAX_SYNC_REQUEST_BYTES, MAX_SYNC_RESPONSE_BYTES),
            transfer: None,
        }
    }
}

// A clone serves another stream, so it starts without a transfer.
impl Clone for SyncCodec {
    fn clone(&self) -> Self {
        Self::new()
    }
}

impl Codec for SyncCodec {
    type Protocol = StreamProtocol;
    type Request = WithTransfer<InboundRequest<SyncRequest>>;
    type Response = WithTransfer<SyncResponse>;

    async fn write_request<T>(
        &mut self,
        protocol: &StreamProtocol,
        io: &mut T,
        (request, transfer): Self::Request,
    ) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        self.transfer = Some(transfer);
        self.message_codec
            .write_request(protocol, io, request)
            .await
    }

    async fn read_request<T>(
        &mut self,
        protocol: &StreamProtocol,
        io: &mut T,
    ) -> io::Result<Self::Request>
    where
        T: AsyncRead + Unpin + Send,
    {
        let request =
            timeout(SYNC_TIMEOUT, self.message_codec.read_request(protocol, io)).await??;
        Ok((request, SyncTransfer::default()))
    }

    async fn write_response<T>(
        &mut self,
        protocol: &StreamProtocol,
        io: &mut T,
        (response, mut transfer): Self::Response,
    ) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        let written = ByteCounter::default();
        transfer.answer_byte_counters.push(written.clone());
        let mut stream = CountedStream {
            io,
            counters: &transfer.answer_byte_counters,
        };

        // A peer that stops reading must not keep the answer in memory.
        let write = self
            .message_codec
            .write_response(protocol, &mut stream, response);
        MinSpeed::floor(SYNC_WRITE_TIMEOUT)
            .enforce(&written, write)
            .await
            .map_err(io::Error::other)?
    }

    async fn read_response<T>(
        &mut self,
        protocol: &StreamProtocol,
        io: &mut T,
    ) -> io::Result<Self::Response>
    where
        T: AsyncRead + Unpin + Send,
    {
        let transfer = self.transfer.take().unwrap_or_default();
        let mut stream = CountedStream {
            io,
            counters: &transfer.answer_byte_counters,
        };

        let read = self.message_codec.read_response(protocol, &mut stream);
        match transfer.abandoned.run_until_cancelled(read).await {
            Some(Ok(response)) => Ok((response, SyncTransfer::default())),
            // A peer that stops or times out ends the stream in the middle of an answer. Counting
            // that as garbage would ban honest peers.
            Some(Err(error)) if is_cut_off(&error) => Err(io::ErrorKind::TimedOut.into()),
            Some(Err(error)) => Err(error),
            None => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

/// Returns whether the stream ended in the middle of a message.
fn is_cut_off(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(WireError::CutOff(_)))
}

/// A stream that counts the bytes that are read from it or written to it.
struct CountedStream<'a, T> {
    io: &'a mut T,
    counters: &'a [ByteCounter],
}

impl<T> CountedStream<'_, T> {
    fn count(&self, bytes: usize) -> Poll<io::Result<usize>> {
        for counter in self.counters {
            counter.add(bytes);
        }
        Poll::Ready(Ok(bytes))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for CountedStream<'_, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let bytes = ready!(Pin::new(&mut *self.io).poll_read(cx, buffer))?;
        self.count(bytes)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for CountedStream<'_, T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        let bytes = ready!(Pin::new(&mut *self.io).poll_write(cx, buffer))?;
        self.count(bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.io).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.io).poll_close(cx)
    }
}

#[cfg(test)]
mod tests;
