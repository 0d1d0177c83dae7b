//! Limits on requests: how many are processed at once, and the bytes of bodies and answers.
//!
//! A request takes a permit only after it has arrived completely and its signature is checked, so a
//! request that never ends takes none. Some permits are reserved for known keys. Request bodies and
//! answers each have a budget in bytes. The first kilobytes of each are free, so that heartbeats
//! and their answers still pass when a budget is exhausted. The connection that has held bytes
//! longest is then closed.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axolotl_service::http_server::{BodyBudget, BusyConnectionGuard, Connection};
use axum::{
    body::{Body, Bytes},
    extract::FromRequestParts,
    http::request::Parts,
    response::{IntoResponse, Response},
};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    ApiState, MAX_CONCURRENT_REQUESTS,
    error::{ApiError, RequestFault},
};

/// The permits for known keys and operators, in addition to [`MAX_CONCURRENT_REQUESTS`]: half the
/// maximum number of nodes, each of which waits a few milliseconds for the store.
const RESERVED_REQUESTS: usize = 64;
/// The bytes that one permit of the budget for answers stands for.
const UNIT_BYTES: usize = 1 << 10;
/// The bytes of each body that do not count against the budget: enough for heartbeats and
/// registrations. With the maximum number of connections, they add up to 16 MiB.
const FREE_BODY_BYTES: usize = 16 << 10;
/// The budget for request bodies. It fits five of the largest answers to directives, each in a
/// buffer of up to twice its size.
const MAX_BODIES_BYTES: usize = 64 << 20;
/// The bytes of each answer that do not count against the budget: enough for everything that nodes
/// request every few seconds. With the maximum number of connections, they add up to 32 MiB.
const FREE_ANSWER_BYTES: usize = 32 << 10;
/// The budget for answers that clients have not read yet.
const MAX_ANSWERS_BYTES: usize = 64 << 20;
/// How long a body waits for an evicted connection to release its share of the budget.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection whose client has read nothing of its answer for this long is closed when another
/// connection needs the budget.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// State that all requests share.
#[derive(Clone, Debug)]
pub(crate) struct RequestAdmission {
    general_permits: Arc<Semaphore>,
    reserved_permits: Arc<Semaphore>,
    pub(super) request_body_budget: BodyBudget,
    response_byte_budget: Arc<Semaphore>,
}

/// Decides whether a caller may use the reserved permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallerClass {
    /// A node that has or may get a seat, with a valid signature; or an operator.
    Known,
    /// Any other caller.
    Unknown,
}

/// Counts a request against the concurrency limit while it is processed.
#[derive(Debug)]
pub(super) struct RequestPermit {
    _permit: OwnedSemaphorePermit,
    _connection_busy_guard: Option<BusyConnectionGuard>,
}

/// Returns a new budget for the bodies of requests.
pub(super) fn body_budget() -> BodyBudget {
    BodyBudget::new(MAX_BODIES_BYTES, FREE_BODY_BYTES).evicting(EVICTION_TIMEOUT)
}

impl RequestAdmission {
    pub(super) fn new() -> Self {
        Self {
            general_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
            reserved_permits: Arc::new(Semaphore::new(RESERVED_REQUESTS)),
            request_body_budget: body_budget(),
            response_byte_budget: Arc::new(Semaphore::new(MAX_ANSWERS_BYTES / UNIT_BYTES)),
        }
    }

    /// Takes a permit for a request that has arrived completely.
    ///
    /// # Errors
    /// When no permit is available.
    pub(super) fn admit(
        &self,
        caller: CallerClass,
        connection: Option<&Connection>,
    ) -> Result<RequestPermit, RequestFault> {
        let reserved = || match caller {
            CallerClass::Known => Arc::clone(&self.reserved_permits).try_acquire_owned().ok(),
            CallerClass::Unknown => None,
        };
        let general = || Arc::clone(&self.general_permits).try_acquire_owned().ok();
        let permit = reserved().or_else(general).ok_or(RequestFault::Busy)?;
        Ok(RequestPermit {
            _permit: permit,
            _connection_busy_guard: connection.map(Connection::busy),
        })
    }

    /// Charges an answer of known size to the budget until its last byte is written or its
    /// connection closes. If the budget is exhausted, returns a "busy" error instead. An answer
    /// that is larger than the whole budget, as a backup may be, takes all of it. Streams are not
    /// charged, because they buffer little.
    pub(super) fn count_answer(
        &self,
        response: Response,
        connection: Option<&Connection>,
    ) -> Response {
        let size = response.body().size_hint().exact();
        let size = size.map_or(0, |size| usize::try_from(size).unwrap_or(usize::MAX));
        if size <= FREE_ANSWER_BYTES {
            return response;
        }

        match Arc::clone(&self.response_byte_budget).try_acquire_many_owned(budget_units(size)) {
            Ok(permit) => response.map(|body| {
                Body::new(BudgetedResponseBody {
                    body,
                    permit: Arc::new(permit),
                })
            }),
            Err(_) => {
                if let Some(connection) = connection {
                    connection.close_stalled(STALL_TIMEOUT);
                }
                ApiError::from(RequestFault::Busy).into_response()
            }
        }
    }
}

fn budget_units(bytes: usize) -> u32 {
    let units = bytes.min(MAX_ANSWERS_BYTES).div_ceil(UNIT_BYTES);
    u32::try_from(units).unwrap_or(u32::MAX)
}

impl FromRequestParts<ApiState> for RequestPermit {
    type Rejection = ApiError;

    /// Admits a call that has neither a body nor a signature.
    async fn from_request_parts(parts: &mut Parts, api: &ApiState) -> Result<Self, ApiError> {
        let connection = parts.extensions.get::<Connection>();
        Ok(api.admission.admit(CallerClass::Unknown, connection)?)
    }
}

/// A body whose chunks each share the permit, so that the budget stays charged for as long as the
/// connection buffers any of them.
struct BudgetedResponseBody {
    body: Body,
    permit: Arc<OwnedSemaphorePermit>,
}

struct BudgetedChunk {
    bytes: Bytes,
    _permit: Arc<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for BudgetedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl HttpBody for BudgetedResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(cx));
        let permit = &self.permit;
        Poll::Ready(frame.map(|frame| {
            frame.map(|frame| {
                frame.map_data(|bytes| {
                    Bytes::from_owner(BudgetedChunk {
                        bytes,
                        _permit: Arc::clone(permit),
                    })
                })
            })
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests;
