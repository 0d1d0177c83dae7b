//! Limits on requests: how many are processed at once, and the bytes of bodies and answers.
//!
//! A request takes a place when it has arrived whole and its signature was checked: requests that never end
//! take none. Some places are reserved for known keys. Bodies and answers each have a budget in bytes. The
//! first kilobytes of each do not count, so that heartbeats and their answers pass when the budget is used
//! up; then the connection that has held bytes longest is ended.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axolotl_service::http_server::{BodyBudget, Busy, Connection};
use axum::{
    body::{Body, Bytes},
    extract::FromRequestParts,
    http::request::Parts,
    response::{IntoResponse, Response},
};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    Api, MAX_CONCURRENT_REQUESTS,
    error::{ApiError, RequestFault},
};

/// Requests of known keys and operators that are processed beyond [`MAX_CONCURRENT_REQUESTS`]: half of the
/// most nodes, each of which waits some milliseconds for the store.
const RESERVED_REQUESTS: usize = 64;
/// Unit of the budget for answers, bytes.
const UNIT_BYTES: usize = 1 << 10;
/// Bytes of a body that do not count: enough for heartbeats and registrations. With the most connections this
/// is 16 MiB.
const FREE_BODY_BYTES: usize = 16 << 10;
/// Most bytes of bodies held at once beyond that: five of the largest answers to directives, which are held
/// in a buffer of up to twice their size.
const MAX_BODIES_BYTES: usize = 64 << 20;
/// Bytes of an answer that do not count: enough for everything that nodes request every few seconds. With the
/// most connections this is 32 MiB.
const FREE_ANSWER_BYTES: usize = 32 << 10;
/// Most bytes of answers held at once beyond that, until clients have read them.
const MAX_ANSWERS_BYTES: usize = 64 << 20;
/// A body waits this long for the bytes of a connection that was ended in its favour.
const BYTES_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection whose client has read nothing of its answer for this long is ended when another one needs the
/// bytes.
const STALLED_MIN: Duration = Duration::from_secs(2);

/// State that all requests share.
#[derive(Clone, Debug)]
pub(crate) struct Admission {
    requests: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    pub(super) bodies: BodyBudget,
    answers: Arc<Semaphore>,
}

/// Kind of a caller, for the choice of a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// A node that has or may get a seat, with a valid signature; or an operator.
    Known,
    /// Any other caller.
    Stranger,
}

/// The place of a request that is being processed.
#[derive(Debug)]
pub(super) struct RequestPermit {
    _permit: OwnedSemaphorePermit,
    _busy: Option<Busy>,
}

/// Returns a new budget for the bodies of requests.
pub(super) fn body_budget() -> BodyBudget {
    BodyBudget::new(MAX_BODIES_BYTES, FREE_BODY_BYTES).evicting(BYTES_TIMEOUT)
}

impl Admission {
    pub(super) fn new() -> Self {
        Self {
            requests: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
            reserved: Arc::new(Semaphore::new(RESERVED_REQUESTS)),
            bodies: body_budget(),
            answers: Arc::new(Semaphore::new(MAX_ANSWERS_BYTES / UNIT_BYTES)),
        }
    }

    /// Takes a place for a whole request.
    ///
    /// # Errors
    /// When all places are taken.
    pub(super) fn place(
        &self,
        caller: Caller,
        connection: Option<&Connection>,
    ) -> Result<RequestPermit, RequestFault> {
        let reserved = || match caller {
            Caller::Known => Arc::clone(&self.reserved).try_acquire_owned().ok(),
            Caller::Stranger => None,
        };
        let general = || Arc::clone(&self.requests).try_acquire_owned().ok();
        let permit = reserved().or_else(general).ok_or(RequestFault::Busy)?;
        Ok(RequestPermit {
            _permit: permit,
            _busy: connection.map(Connection::busy),
        })
    }

    /// Counts an answer of known size until its last byte is written or its connection ends. An answer for
    /// which no bytes are left becomes "busy"; one that is larger than the budget takes all of it, as a back-up
    /// may. Streams do not count: they hold little.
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
        match Arc::clone(&self.answers).try_acquire_many_owned(units(size)) {
            Ok(permit) => response.map(|body| {
                Body::new(Counted {
                    body,
                    permit: Arc::new(permit),
                })
            }),
            Err(_) => {
                if let Some(connection) = connection {
                    connection.close_stalled(STALLED_MIN);
                }
                ApiError::from(RequestFault::Busy).into_response()
            }
        }
    }
}

fn units(bytes: usize) -> u32 {
    let units = bytes.min(MAX_ANSWERS_BYTES).div_ceil(UNIT_BYTES);
    u32::try_from(units).unwrap_or(u32::MAX)
}

impl FromRequestParts<Api> for RequestPermit {
    type Rejection = ApiError;

    /// For calls without a body and without a signature.
    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, ApiError> {
        let connection = parts.extensions.get::<Connection>();
        Ok(api.admission.place(Caller::Stranger, connection)?)
    }
}

/// A body whose bytes hold a permit, wherever the connection keeps them.
struct Counted {
    body: Body,
    permit: Arc<OwnedSemaphorePermit>,
}

struct CountedBytes {
    bytes: Bytes,
    _permit: Arc<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl HttpBody for Counted {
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
                    Bytes::from_owner(CountedBytes {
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
