//! Sends requests to a bucket, with timeouts, retries and renewed credentials.
//!
//! The retries of `object_store` are off: they count from the start of a download, and repeat a
//! request with its old signature.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use axolotl_service::backup_url::S3Location;
use backon::{BackoffBuilder, ExponentialBuilder};
use object_store::aws::{AmazonS3, Checksum};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::failure::S3RequestFailure;
use crate::{ArchiveError, BucketCredentials};

const BRIEF_RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const LONG_RETRY_TIMEOUT: Duration = Duration::from_mins(5);
const MAX_DELAY: Duration = Duration::from_secs(5);
/// Jitter up to doubles each delay, which keeps throttled requests from returning together.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(MAX_DELAY)
    .with_jitter()
    .without_max_times();

/// For how long after its first failure a request is repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum S3RetryPolicy {
    /// Seconds: the caller reports the failure, and tries again at little cost.
    Brief,
    /// Minutes: a failure would discard a long transfer.
    Long,
}

/// The clients for one reading of the credentials.
struct S3Clients {
    credentials: BucketCredentials,
    without_checksums: AmazonS3,
    with_checksums: AmazonS3,
}

impl S3Clients {
    fn new(bucket: &S3Location, credentials: BucketCredentials) -> Result<Arc<Self>, ArchiveError> {
        let builder = credentials.client(bucket)?;
        let with_checksums = builder.clone().with_checksum_algorithm(Checksum::SHA256);
        Ok(Arc::new(Self {
            credentials,
            without_checksums: builder.build().map_err(ArchiveError::storage)?,
            with_checksums: with_checksums.build().map_err(ArchiveError::storage)?,
        }))
    }
}

pub(super) struct BucketConnection {
    bucket: S3Location,
    clients: watch::Sender<Arc<S3Clients>>,
    /// Until a request has succeeded, a failure is more likely a wrong address than an outage.
    has_any_request_succeeded: AtomicBool,
    pub(super) sends_checksums: AtomicBool,
    /// Called once for each request that keeps failing and is still being retried.
    pub(super) on_retry: fn(&ArchiveError),
}

/// The timeout and retry policy of a request.
#[derive(Clone, Copy)]
pub(super) struct S3RequestPolicy<'a> {
    /// The object, for messages.
    pub(super) object_name: &'a str,
    /// Time for the first attempt. It doubles after a timeout, so that a slow server still works.
    pub(super) first_attempt_timeout: Duration,
    pub(super) retry: S3RetryPolicy,
}

impl BucketConnection {
    pub(super) fn new(
        bucket: &S3Location,
        credentials: &BucketCredentials,
    ) -> Result<Self, ArchiveError> {
        Ok(Self {
            clients: watch::Sender::new(S3Clients::new(bucket, credentials.clone())?),
            bucket: bucket.clone(),
            has_any_request_succeeded: false.into(),
            sends_checksums: true.into(),
            on_retry: |_| {},
        })
    }

    /// Sends an idempotent request.
    pub(super) async fn send<T>(
        &self,
        request: S3RequestPolicy<'_>,
        attempt: impl AsyncFn(&AmazonS3) -> object_store::Result<T>,
    ) -> Result<T, S3RequestFailure> {
        self.repeat(request, self.sends_checksums.load(Relaxed), &attempt)
            .await
    }

    /// Sends an idempotent upload. Object Lock requires checksums, but some servers refuse them.
    /// So a refused upload is tried with the opposite setting, which is kept if it works.
    pub(super) async fn upload<T>(
        &self,
        request: S3RequestPolicy<'_>,
        attempt: impl AsyncFn(&AmazonS3) -> object_store::Result<T>,
    ) -> Result<T, S3RequestFailure> {
        let has_checksum = self.sends_checksums.load(Relaxed);
        match self.repeat(request, has_checksum, &attempt).await {
            Err(first) if first.may_concern_checksum() => self
                .repeat(request, !has_checksum, &attempt)
                .await
                .inspect(|_| self.sends_checksums.store(!has_checksum, Relaxed))
                .map_err(|second| {
                    if second.may_concern_checksum() {
                        first
                    } else {
                        second
                    }
                }),
            outcome => outcome,
        }
    }

    async fn repeat<T>(
        &self,
        mut request: S3RequestPolicy<'_>,
        has_checksum: bool,
        attempt: &impl AsyncFn(&AmazonS3) -> object_store::Result<T>,
    ) -> Result<T, S3RequestFailure> {
        let retry_window = if request.retry == S3RetryPolicy::Long
            && self.has_any_request_succeeded.load(Relaxed)
        {
            LONG_RETRY_TIMEOUT
        } else {
            BRIEF_RETRY_TIMEOUT
        };
        let mut first_failed_at = None;
        let mut delays = BACKOFF.build();
        let mut notify = Some(self.on_retry);

        loop {
            let clients = Arc::clone(&self.clients.borrow());
            let client = if has_checksum {
                &clients.with_checksums
            } else {
                &clients.without_checksums
            };
            let failure =
                match timeout_while_polled(request.first_attempt_timeout, attempt(client)).await {
                    Some(Ok(response)) => {
                        self.has_any_request_succeeded.store(true, Relaxed);
                        return Ok(response);
                    }
                    Some(Err(error)) => error.into(),
                    None => {
                        request.first_attempt_timeout *= 2;
                        S3RequestFailure::Timeout
                    }
                };

            // With renewed credentials, even a refused request may succeed.
            let is_renewed = self.renew(&clients.credentials);
            let may_succeed = is_renewed || failure.is_retryable();
            let failing_for = first_failed_at.get_or_insert_with(Instant::now).elapsed();
            if failing_for >= retry_window || !may_succeed {
                return Err(failure);
            }

            let is_lasting =
                failing_for >= BRIEF_RETRY_TIMEOUT || matches!(failure, S3RequestFailure::Timeout);
            if let Some(notify) = notify.take_if(|_| is_lasting) {
                notify(&failure.about(request.object_name));
            }

            sleep(delays.next().unwrap_or(MAX_DELAY)).await;
        }
    }

    /// Reads the credentials and the CA again, and drops idle connections. Returns whether the
    /// credentials differ from `used`.
    fn renew(&self, used: &BucketCredentials) -> bool {
        let read = used.read_again().ok();
        // Ignore errors: the file may be half written, and the caller reports the request's
        // failure.
        let Some(clients) = read.and_then(|read| S3Clients::new(&self.bucket, read).ok()) else {
            return false;
        };
        let is_renewed = clients.credentials != *used;
        self.clients.send_replace(clients);
        is_renewed
    }
}

/// Awaits `future` with a timeout that counts only the seconds in which it is polled. A read-ahead
/// request is not polled while the reader works on an earlier object, and must not time out then.
async fn timeout_while_polled<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    for _ in 0..limit.as_secs() {
        if let Ok(output) = timeout(Duration::from_secs(1), &mut future).await {
            return Some(output);
        }
    }
    None
}
