//! A response that a server keeps open in place of being polled: it sends a line every 400 ms, which is empty unless there is news.
//!
//! A feed only ever says that all is as it was. Whatever else happens ends it, and the polls that resume decide. So they also serve
//! earlier releases, and proxies that buffer responses.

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
pub(crate) const FEED_TIMEOUT: Duration = Duration::from_secs(120);
/// Longest wait for a line. It is the interval of polls, so a server that hangs is noticed as soon as by those.
const LINE_TIMEOUT: Duration = Duration::from_millis(500);
/// Shortest time between two attempts to open a feed.
const OPEN_INTERVAL: Duration = Duration::from_secs(5);
/// Longest line, bytes: a node's minimal status has about 300.
const MAX_LINE_BYTES: usize = 4 << 10;

/// The feed of one server; dropping it closes the connection.
pub(crate) struct Feed {
    opened: Instant,
    is_live: Arc<AtomicBool>,
    task: AbortOnDropHandle<()>,
}

impl Feed {
    /// Reads a feed until `take` refuses a line that is not empty. `ended` is notified if the feed was live.
    pub(crate) fn open(
        response: impl Future<Output = Option<Response>> + Send + 'static,
        take: impl FnMut(&[u8]) -> bool + Send + 'static,
        ended: Arc<Notify>,
    ) -> Self {
        let is_live = Arc::<AtomicBool>::default();
        let shared = Arc::clone(&is_live);
        let task = tokio::spawn(async move {
            read(response, take, &shared).await;
            if shared.swap(false, Ordering::Relaxed) {
                ended.notify_one();
            }
        });
        Self {
            opened: Instant::now(),
            is_live,
            task: AbortOnDropHandle::new(task),
        }
    }

    /// Returns whether lines arrive in time.
    pub(crate) fn is_live(&self) -> bool {
        self.is_live.load(Ordering::Relaxed)
    }

    /// Returns whether the next feed of this server may be opened.
    pub(crate) fn is_spent(&self) -> bool {
        self.task.is_finished() && self.opened.elapsed() >= OPEN_INTERVAL
    }
}

async fn read(
    response: impl Future<Output = Option<Response>>,
    mut take: impl FnMut(&[u8]) -> bool,
    is_live: &AtomicBool,
) -> Option<()> {
    let mut response = timeout(OPEN_INTERVAL, response).await.ok()??;
    if response.headers().get(CONTENT_TYPE)? != FEED_TYPE {
        return None;
    }
    let mut unread = Vec::new();
    loop {
        let line = timeout(LINE_TIMEOUT, next_line(&mut response, &mut unread));
        let line = line.await.ok()??;
        if !line.is_empty() && !take(&line) {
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
