//! Reads request bodies into memory. Each body has a maximum size and a deadline, and all bodies
//! share one memory budget.
//!
//! The first bytes of each body are free. Further bytes are charged to the budget as they arrive,
//! and are returned when the body is dropped.

#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use axum::body::{Bytes, HttpBody};
use http_body_util::BodyExt;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout, timeout_at},
};

use super::connections::{BodyReadGuard, Connection};

/// The bytes that one permit of the budget's semaphore stands for.
const UNIT_BYTES: usize = 1 << 10;

/// A body that has arrived completely, and its share of the budget.
#[derive(Debug, Default)]
pub struct BudgetedBody {
    bytes: Vec<u8>,
    _permits: Vec<OwnedSemaphorePermit>,
}

impl std::ops::Deref for BudgetedBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for BudgetedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A body that has not arrived completely yet.
#[derive(Debug)]
pub struct PartialBody {
    body: BudgetedBody,
    /// The free bytes plus the bytes that the body's permits cover.
    budget_covered_bytes: usize,
    /// Set once the body draws on the budget, which lets other bodies evict its connection.
    reading_guard: Option<BodyReadGuard>,
}

impl PartialBody {
    /// Returns the number of bytes received so far.
    pub fn len(&self) -> usize {
        self.body.bytes.len()
    }

    /// Returns whether nothing has arrived.
    pub fn is_empty(&self) -> bool {
        self.body.bytes.is_empty()
    }

    /// Returns the body. Call this once all of it has arrived.
    pub fn complete(self) -> BudgetedBody {
        self.body
    }
}

/// Why a body was not read to its end.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The body is larger than allowed, or announces that it is.
    #[error("body too large: at most {max_bytes} bytes")]
    TooLarge { max_bytes: usize },
    /// The deadline passed before the body was complete.
    #[error("the body did not arrive in time")]
    Late,
    /// The connection or the client's framing broke.
    #[error("the body broke off: {0}")]
    Broken(#[source] axum::Error),
    /// The budget has no bytes left.
    #[error("too many large bodies at once; try again")]
    NoBytesLeft,
}

/// The memory that the bodies of all requests may use together.
#[derive(Clone, Debug)]
pub struct BodyBudget {
    available_kib: Arc<Semaphore>,
    exempt_bytes_per_body: usize,
    eviction_timeout: Option<Duration>,
}

impl BodyBudget {
    /// Creates a budget of `max_bytes`. The first `free_bytes` of each body are not charged to it.
    /// A body for which no bytes are left is refused.
    pub fn new(max_bytes: usize, free_bytes: usize) -> Self {
        Self {
            available_kib: Arc::new(Semaphore::new(max_bytes / UNIT_BYTES)),
            exempt_bytes_per_body: free_bytes,
            eviction_timeout: None,
        }
    }

    /// Enables eviction: when no bytes are left, the budget closes the connection whose body has
    /// been arriving longest, and waits up to `timeout` for bytes to be returned.
    #[must_use]
    pub fn evicting(self, timeout: Duration) -> Self {
        Self {
            eviction_timeout: Some(timeout),
            ..self
        }
    }

    /// Reads a body of at most `max_bytes` to its end. A body that announces more is not read at
    /// all.
    ///
    /// # Errors
    /// When the body is too large, late or broken, or the budget has no bytes left for it.
    pub async fn read(
        &self,
        body: &mut axum::body::Body,
        max_bytes: usize,
        deadline: Instant,
        connection: Option<&Connection>,
    ) -> Result<BudgetedBody, BodyError> {
        let announced_bytes = body.size_hint().lower();
        if usize::try_from(announced_bytes).is_ok_and(|length| length > max_bytes) {
            return Err(BodyError::TooLarge { max_bytes });
        }

        let mut arriving = self.begin();
        while let Some(data) = next_data(body, deadline).await? {
            self.add(&mut arriving, &data, max_bytes, connection)
                .await?;
        }
        Ok(arriving.complete())
    }

    /// Begins a body that arrives in pieces.
    pub fn begin(&self) -> PartialBody {
        PartialBody {
            body: BudgetedBody::default(),
            budget_covered_bytes: self.exempt_bytes_per_body,
            reading_guard: None,
        }
    }

    /// Appends a piece to a body of at most `max_bytes`.
    ///
    /// # Errors
    /// When the body becomes too large, or the budget has no bytes left for it.
    pub async fn add(
        &self,
        arriving: &mut PartialBody,
        data: &[u8],
        max_bytes: usize,
        connection: Option<&Connection>,
    ) -> Result<(), BodyError> {
        let length = arriving.len() + data.len();
        if length > max_bytes {
            return Err(BodyError::TooLarge { max_bytes });
        }

        if length > arriving.budget_covered_bytes {
            if arriving.reading_guard.is_none() {
                arriving.reading_guard = connection.map(Connection::reading_body);
            }

            // The buffer may grow to twice its contents, so twice the length is charged.
            let missing_bytes = 2 * length - arriving.budget_covered_bytes;
            let permit = self.reserve(missing_bytes, connection).await?;
            arriving.body._permits.push(permit);
            arriving.budget_covered_bytes = 2 * length;
        }

        arriving.body.bytes.extend_from_slice(data);
        Ok(())
    }

    /// Takes `bytes` out of the budget, evicting the slowest other body if necessary and enabled.
    async fn reserve(
        &self,
        bytes: usize,
        connection: Option<&Connection>,
    ) -> Result<OwnedSemaphorePermit, BodyError> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
        if let Ok(permit) = Arc::clone(&self.available_kib).try_acquire_many_owned(units) {
            return Ok(permit);
        }

        let Some(eviction_timeout) = self.eviction_timeout else {
            return Err(BodyError::NoBytesLeft);
        };
        if let Some(connection) = connection {
            connection.close_slowest_body();
        }

        let acquire = Arc::clone(&self.available_kib).acquire_many_owned(units);
        match timeout(eviction_timeout, acquire).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) | Err(_) => Err(BodyError::NoBytesLeft),
        }
    }
}

/// Returns the next bytes of a body; `None` at its end.
async fn next_data(
    body: &mut axum::body::Body,
    deadline: Instant,
) -> Result<Option<Bytes>, BodyError> {
    loop {
        match timeout_at(deadline, body.frame()).await {
            Err(_) => return Err(BodyError::Late),
            Ok(None) => return Ok(None),
            Ok(Some(Err(error))) => return Err(BodyError::Broken(error)),
            Ok(Some(Ok(frame))) => {
                // A frame without data holds trailers, which no handler reads.
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
        }
    }
}
