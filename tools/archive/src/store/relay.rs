//! Keeps a node's stream alive while the storage is slow or failing.
//!
//! Node and registry close a response that is not read for 15 s, and a snapshot cannot be resumed.
//! So another thread writes to the storage, and while that thread is blocked the stream is read
//! slowly into a bounded backlog.

use std::{
    io::{self, Write},
    mem, thread,
    time::Duration,
};

use tokio::{runtime::Handle, sync::mpsc, task::block_in_place, time::timeout};

use super::wait;

/// The size of a chunk. While the storage is blocked, the backlog grows by one chunk a second. That
/// is far above the lowest rate that the servers accept, since TCP reopens its window in large
/// steps.
const BYTES_PER_SECOND: usize = 256 << 10;
/// The backlog holds 32 MiB, which lasts two minutes. Even with the largest upload part, the
/// archiver still takes less than 100 MB.
const BACKLOG_CHUNKS: usize = 128;

/// Passes what `fill` writes on to `sink`.
pub(crate) fn relay<T>(
    sink: &mut (dyn Write + Send),
    fill: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> io::Result<T> {
    let runtime = Handle::current();
    let (sender, mut backlog) = mpsc::channel::<Vec<u8>>(BACKLOG_CHUNKS);

    thread::scope(|scope| {
        let writer = thread::Builder::new().spawn_scoped(scope, move || {
            let _context = runtime.enter();
            while let Some(chunk) = wait(backlog.recv()) {
                sink.write_all(&chunk)?;
            }
            io::Result::Ok(())
        })?;

        let mut chunks = BacklogWriter {
            sender,
            chunk: Vec::new(),
        };
        let filled = fill(&mut chunks).and_then(|filled| chunks.flush().map(|()| filled));

        // Close the channel, so that the writer thread ends.
        drop(chunks);
        let written = block_in_place(|| writer.join()).expect("a panic ends the process");
        written.and(filled)
    })
}

/// Writes chunks to the backlog, at most one a second unless the backlog is empty.
struct BacklogWriter {
    sender: mpsc::Sender<Vec<u8>>,
    chunk: Vec<u8>,
}

impl Write for BacklogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == BYTES_PER_SECOND {
            self.flush()?;
        }
        let room = BYTES_PER_SECOND - self.chunk.len();
        self.chunk.reserve_exact(room);
        self.chunk.write(&bytes[..bytes.len().min(room)])
    }

    fn flush(&mut self) -> io::Result<()> {
        // Wait up to a second for the backlog to empty: only then can all slots be reserved.
        drop(wait(timeout(
            Duration::from_secs(1),
            self.sender.reserve_many(BACKLOG_CHUNKS),
        )));
        wait(self.sender.send(mem::take(&mut self.chunk)))
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}
