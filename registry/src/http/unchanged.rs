//! A stream of empty lines that lasts while the list of nodes is unchanged, so that a gateway need not poll. Each poll builds the
//! whole status.

use std::{convert::Infallible, time::Duration};

use axolotl_common::registry_api::NodeList;
use axum::{
    body::Body,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::sleep,
};

use crate::service::Registry;

const CONTENT_TYPE: &str = "application/x-ndjson";
/// Interval between lines; a gateway waits 500 ms for one.
const LINE_INTERVAL: Duration = Duration::from_millis(400);
/// Lines of one stream, about a minute.
const MAX_LINES: u32 = 150;
/// The list is compared at least with every so many lines, so that a registry whose core hangs falls silent.
const LINES_PER_CHECK: u32 = 12;
/// Most streams of this process, each of which may wait for the core. Further gateways poll.
const MAX_STREAMS: usize = 32;

static PLACES: Semaphore = Semaphore::const_new(MAX_STREAMS);

struct Unchanged {
    registry: Registry,
    list: NodeList,
    /// The revision at which the list was last compared.
    revision: u64,
    lines: u32,
    _place: SemaphorePermit<'static>,
}

impl Unchanged {
    /// Waits until the next line is due; `None` ends the stream.
    async fn wait(&mut self) -> Option<()> {
        sleep(LINE_INTERVAL).await;
        self.lines += 1;
        let revision = self.registry.revision();
        if revision != self.revision || self.lines.is_multiple_of(LINES_PER_CHECK) {
            self.revision = revision;
            if NodeList::from(self.registry.status().await.ok()?) != self.list {
                return None;
            }
        }
        (self.lines < MAX_LINES).then_some(())
    }
}

/// Returns the stream for a list as of `revision`, if the client accepts one and there is a place.
pub(super) fn stream(
    registry: &Registry,
    headers: &HeaderMap,
    list: NodeList,
    revision: u64,
) -> Option<Response> {
    if headers.get(header::ACCEPT)? != CONTENT_TYPE {
        return None;
    }
    let unchanged = Unchanged {
        registry: registry.clone(),
        list,
        revision,
        lines: 0,
        _place: PLACES.try_acquire().ok()?,
    };
    let later = stream::unfold(unchanged, |mut unchanged| async move {
        Some((unchanged.wait().await?, unchanged))
    });
    let lines = stream::iter([()]).chain(later);
    let lines = lines.take_until(registry.ending().clone().cancelled_owned());
    let about = [
        (header::CONTENT_TYPE, CONTENT_TYPE),
        (header::CACHE_CONTROL, "no-store"),
    ];
    let body = Body::from_stream(lines.map(|()| Ok::<_, Infallible>("\n")));
    Some((about, body).into_response())
}
