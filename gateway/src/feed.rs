//! A feed is a response that a server keeps open instead of being polled. The server sends a line
//! every 400 ms, which is empty unless there is news.
//!
//! A feed only confirms that the server's condition is unchanged. Any other event ends the feed,
//! and polling resumes to find out what happened. Polling thus also covers servers of earlier
//! releases, and proxies that buffer responses.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use reqwest::{Response, header::CONTENT_TYPE};
use tokio::{sync::Notify, time::timeout};
use tokio_util::task::AbortOnDropHandle;

/// Media type of a feed.
pub(crate) const FEED_TYPE: &str = "application/x-ndjson";
/// Longest time for a whole feed; servers end theirs after a minute.
pub(crate) const FEED_TIMEOUT: Duration = Duration::from_mins(2);
/// Longest wait for a line. It equals the polling interval, so a feed detects a hung server as
/// quickly as polling does.
const LINE_TIMEOUT: Duration = Duration::from_millis(500);
/// Shortest time between two attempts to open a feed.
const OPEN_INTERVAL: Duration = Duration::from_secs(5);
/// Longest line. A node's minimal status has about 300 bytes.
const MAX_LINE_BYTES: usize = 4 << 10;

/// The feed of one server; dropping it closes the connection.
pub(crate) struct ServerFeed {
    opened_at: Instant,
    is_live: Arc<AtomicBool>,
    task: AbortOnDropHandle<()>,
}

impl ServerFeed {
    /// Reads a feed until `accept_line` returns `false` for a non-empty line. When the feed ends,
    /// `ended` is notified if the feed had been live.
    pub(crate) fn open(
        response: impl Future<Output = Option<Response>> + Send + 'static,
        accept_line: impl FnMut(&[u8]) -> bool + Send + 'static,
        ended: Arc<Notify>,
    ) -> Self {
        let is_live = Arc::<AtomicBool>::default();
        let task_is_live = Arc::clone(&is_live);
        let task = tokio::spawn(async move {
            read(response, accept_line, &task_is_live).await;

            let was_live = task_is_live.swap(false, Ordering::Relaxed);
            if was_live {
                ended.notify_one();
            }
        });

        Self {
            opened_at: Instant::now(),
            is_live,
            task: AbortOnDropHandle::new(task),
        }
    }

    /// Returns whether lines arrive in time.
    pub(crate) fn is_live(&self) -> bool {
        self.is_live.load(Ordering::Relaxed)
    }

    /// Returns whether the next feed of this server may be opened.
    pub(crate) fn may_reopen(&self) -> bool {
        self.task.is_finished() && self.opened_at.elapsed() >= OPEN_INTERVAL
    }
}

/// Reads lines until the feed ends. The result is always `None`, and exists for the `?` operator.
async fn read(
    response: impl Future<Output = Option<Response>>,
    mut accept_line: impl FnMut(&[u8]) -> bool,
    is_live: &AtomicBool,
) -> Option<()> {
    let mut response = timeout(OPEN_INTERVAL, response).await.ok()??;
    if response.headers().get(CONTENT_TYPE)? != FEED_TYPE {
        return None;
    }

    let mut unread = Vec::new();
    loop {
        let line = timeout(LINE_TIMEOUT, next_line(&mut response, &mut unread))
            .await
            .ok()??;
        if !line.is_empty() && !accept_line(&line) {
            return None;
        }
        is_live.store(true, Ordering::Relaxed);
    }
}

async fn next_line(response: &mut Response, unread: &mut Vec<u8>) -> Option<Vec<u8>> {
    loop {
        if let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
            let mut line: Vec<u8> = unread.drain(..=end).collect();
            line.pop();
            return Some(line);
        }
        if unread.len() > MAX_LINE_BYTES {
            return None;
        }
        unread.extend(response.chunk().await.ok()??);
    }
}
