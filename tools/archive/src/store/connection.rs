//! Sends requests to a bucket, with timeouts, retries and renewed credentials.
//!
//! The library's own retries are off: they count from the start of a download, and repeat a request with its old signature.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use axolotl_common::crypto::random_bytes;
use axolotl_service::backup_url::Bucket;
use object_store::aws::{AmazonS3, Checksum};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::failure::Failure;
use crate::{ArchiveError, Credentials};

const BRIEF_RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const LONG_RETRY_TIMEOUT: Duration = Duration::from_secs(300);
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// For how long after its first failure a request is repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    /// Seconds: the caller reports the failure, and tries again at little cost.
    Brief,
    /// Minutes: a failure would discard a long transfer.
    Long,
}

/// The clients for one reading of the credentials.
struct Clients {
    credentials: Credentials,
    plain: AmazonS3,
    with_checksums: AmazonS3,
}

impl Clients {
    fn new(bucket: &Bucket, credentials: Credentials) -> Result<Arc<Self>, ArchiveError> {
        let builder = credentials.client(bucket)?;
        let with_checksums = builder.clone().with_checksum_algorithm(Checksum::SHA256);
        Ok(Arc::new(Self {
            credentials,
            plain: builder.build().map_err(ArchiveError::storage)?,
            with_checksums: with_checksums.build().map_err(ArchiveError::storage)?,
        }))
    }
}

pub(super) struct Connection {
    bucket: Bucket,
    clients: watch::Sender<Arc<Clients>>,
    /// Until a request has succeeded, a failure is more likely a wrong address than an outage.
    has_answered: AtomicBool,
    pub(super) sends_checksums: AtomicBool,
    pub(super) notify: fn(&ArchiveError),
}

/// The terms of a request.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    /// The object, for messages.
    pub(super) name: &'a str,
    /// Time for the first attempt. It doubles after a timeout, so that a slow server still works.
    pub(super) limit: Duration,
    pub(super) retry: Retry,
}

impl Connection {
    pub(super) fn new(bucket: &Bucket, credentials: &Credentials) -> Result<Self, ArchiveError> {
        Ok(Self {
            clients: watch::Sender::new(Clients::new(bucket, credentials.clone())?),
            bucket: bucket.clone(),
            has_answered: false.into(),
            sends_checksums: true.into(),
            notify: |_| {},
        })
    }

    /// Sends an idempotent request.
    pub(super) async fn send<T>(
        &self,
        request: Request<'_>,
        attempt: impl AsyncFn(&AmazonS3) -> object_store::Result<T>,
    ) -> Result<T, Failure> {
        self.repeat(request, self.sends_checksums.load(Relaxed), &attempt)
            .await
    }

    /// As [`Self::send`], for uploads. Object Lock requires checksums and some servers refuse them, so a refused upload is tried
    /// the other way, which is kept if it works.
    pub(super) async fn upload<T>(
        &self,
        request: Request<'_>,
        attempt: impl AsyncFn(&AmazonS3) -> object_store::Result<T>,
    ) -> Result<T, Failure> {
        let has_checksum = self.sends_checksums.load(Relaxed);
        match self.repeat(request, has_checksum, &attempt).await {
            Err(first) if first.may_concern_checksum() => {
                let other = self.repeat(request, !has_checksum, &attempt).await;
                other
                    .inspect(|_| self.sends_checksums.store(!has_checksum, Relaxed))
                    .map_err(|second| {
                        if second.may_concern_checksum() {
                            first
                        } else {
                            second
                        }
                    })
            }
            outcome => outcome,
        }
    }

    async fn repeat<T>(
        &self,
        mut request: Request<'_>,
        has_checksum: bool,
        attempt: &impl AsyncFn(&AmazonS3) -> object_store::Result<T>,
    ) -> Result<T, Failure> {
        let window = match request.retry == Retry::Long && self.has_answered.load(Relaxed) {
            true => LONG_RETRY_TIMEOUT,
            false => BRIEF_RETRY_TIMEOUT,
        };
        let (mut first_failure, mut backoff, mut notify) = (None, MIN_BACKOFF, Some(self.notify));
        loop {
            let clients = Arc::clone(&self.clients.borrow());
            let client = if has_checksum {
                &clients.with_checksums
            } else {
                &clients.plain
            };
            let failure = match within(request.limit, attempt(client)).await {
                Some(Ok(response)) => {
                    self.has_answered.store(true, Relaxed);
                    return Ok(response);
                }
                Some(Err(error)) => error.into(),
                None => {
                    request.limit *= 2;
                    Failure::Timeout
                }
            };
            let is_renewed = self.renew(&clients.credentials);
            let failing = first_failure.get_or_insert_with(Instant::now).elapsed();
            if failing >= window || !(is_renewed || failure.is_retryable()) {
                return Err(failure);
            }
            let is_lasting = failing >= BRIEF_RETRY_TIMEOUT || matches!(failure, Failure::Timeout);
            if let Some(notify) = notify.take_if(|_| is_lasting) {
                notify(&failure.about(request.name));
            }
            // Jitter keeps throttled requests from returning together.
            let [jitter]: [u8; 1] = random_bytes();
            sleep(backoff / 2 + backoff * u32::from(jitter) / 512).await;
            backoff = MAX_BACKOFF.min(2 * backoff);
        }
    }

    /// Reads the credentials and the CA again, and drops idle connections. Returns whether the credentials differ from `used`.
    fn renew(&self, used: &Credentials) -> bool {
        let read = used.read_again().ok();
        // The file may be half written. The request's own failure is the one to report.
        let Some(clients) = read.and_then(|read| Clients::new(&self.bucket, read).ok()) else {
            return false;
        };
        let is_renewed = clients.credentials != *used;
        self.clients.send_replace(clients);
        is_renewed
    }
}

/// A timeout that counts only the seconds in which it is polled: a request that was started ahead rests while its reader works.
async fn within<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    for _ in 0..limit.as_secs() {
        if let Ok(output) = timeout(Duration::from_secs(1), &mut future).await {
            return Some(output);
        }
    }
    None
}
