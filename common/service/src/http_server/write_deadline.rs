//! A stream whose writes must make progress. Otherwise a client that sends requests and never reads
//! the responses would keep those responses in memory for ever.
//!
//! A write *stalls* when the socket's send buffer is full. The rest of the connection sees this
//! through [`WriteStall`]: during a stall it starts no further request, however many the client has
//! already sent.
//!
//! The crate `tokio-io-timeout` is no replacement: a single byte read by the client restarts its
//! deadline, and no other part of the connection can see that writes are stalled.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::Notify,
    time::{Sleep, sleep},
};

/// Bytes that a client must read within the write timeout, unless fewer are left. With the default
/// timeout of 15 s this is 9 kB/s. Without a minimum, a client that reads a single byte now and
/// then could hold a response for hours.
const MIN_PROGRESS_BYTES: usize = 128 << 10;

/// Whether writes are stalled because the client leaves bytes unread, and since when.
#[derive(Debug)]
pub(super) struct WriteStall {
    connection_opened_at: Instant,
    /// When the stall began, in milliseconds after `connection_opened_at`, plus one. The value 0
    /// means that there is no stall.
    stalled_since_ms: AtomicU64,
    stall_ended: Notify,
}

impl WriteStall {
    /// Creates the state of a connection that has just been opened.
    pub(super) fn new() -> Self {
        Self {
            connection_opened_at: Instant::now(),
            stalled_since_ms: AtomicU64::new(0),
            stall_ended: Notify::new(),
        }
    }

    /// Returns how long writes have been stalled without enough progress, or `None` if they are not
    /// stalled.
    pub(super) fn duration(&self) -> Option<Duration> {
        let since_ms = self
            .stalled_since_ms
            .load(Ordering::Relaxed)
            .checked_sub(1)?;
        let connection_age = self.connection_opened_at.elapsed();
        Some(connection_age.saturating_sub(Duration::from_millis(since_ms)))
    }

    /// Waits until writes are not stalled.
    pub(super) async fn wait_until_cleared(&self) {
        while self.stalled_since_ms.load(Ordering::Relaxed) != 0 {
            self.stall_ended.notified().await;
        }
    }

    fn begin(&self) {
        let connection_age = self.connection_opened_at.elapsed();
        let now_ms = u64::try_from(connection_age.as_millis()).unwrap_or(u64::MAX);
        self.stalled_since_ms
            .store(now_ms.saturating_add(1), Ordering::Relaxed);
    }

    fn end(&self) {
        self.stalled_since_ms.store(0, Ordering::Relaxed);

        // At most one task waits. If none does, the stored notification is harmless, because a
        // later waiter checks the state again after it wakes.
        self.stall_ended.notify_one();
    }
}

/// An accepted connection. Writing fails unless the client reads either 128 KiB or all of the
/// written bytes within the write timeout.
#[derive(Debug)]
pub struct ClientStream {
    stream: TcpStream,
    write_timeout: Duration,
    stall: Arc<WriteStall>,
    /// The timer for `write_timeout`, which runs only while writes are stalled.
    stall_timer: Option<Pin<Box<Sleep>>>,
    /// Bytes written since `stall_timer` started.
    bytes_since_timer_start: usize,
}

impl ClientStream {
    /// Wraps a stream whose writes may stall for at most `write_timeout`.
    pub(super) fn new(stream: TcpStream, write_timeout: Duration, stall: Arc<WriteStall>) -> Self {
        Self {
            stream,
            write_timeout,
            stall,
            stall_timer: None,
            bytes_since_timer_start: 0,
        }
    }

    /// Returns the address of the client, if it is still connected.
    pub(crate) fn client(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }

    /// Returns the first byte that the client sent, and leaves it to be read.
    pub(crate) async fn first_byte(&self) -> io::Result<u8> {
        let mut first = [0];
        match self.stream.peek(&mut first).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(first[0]),
        }
    }

    /// Records the progress of a write and passes its result on. A pending write becomes an error
    /// once the stall has lasted for the write timeout.
    fn enforce_deadline(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = &written {
            self.bytes_since_timer_start += bytes;
            if self.bytes_since_timer_start >= MIN_PROGRESS_BYTES {
                self.clear_stall();
            }
        }
        if written.is_ready() {
            return written;
        }

        if self.stall_timer.is_none() {
            self.stall_timer = Some(Box::pin(sleep(self.write_timeout)));
            self.bytes_since_timer_start = 0;
            self.stall.begin();
        }

        match &mut self.stall_timer {
            Some(timer) => timer
                .as_mut()
                .poll(cx)
                .map(|()| Err(io::ErrorKind::TimedOut.into())),
            None => Poll::Pending,
        }
    }

    fn clear_stall(&mut self) {
        self.bytes_since_timer_start = 0;
        if self.stall_timer.take().is_some() {
            self.stall.end();
        }
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        // Discard the bytes that a stalled client has not read. Otherwise the kernel would keep
        // trying to send them for minutes.
        if self.stall_timer.is_some() {
            let _ = self.stream.set_zero_linger();
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.enforce_deadline(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.enforce_deadline(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// Flushes the stream and ends any stall, because callers flush once everything is written.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if flushed.is_ready() {
            self.clear_stall();
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
