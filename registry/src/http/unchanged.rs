//! A stream of empty lines that lasts while the list of nodes is unchanged. It saves a gateway from
//! polling, which is expensive because each poll builds the whole status.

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
/// The interval between lines. A gateway waits 500 ms for each line.
const LINE_INTERVAL: Duration = Duration::from_millis(400);
/// The length of one stream, which is about a minute.
const MAX_LINES: u32 = 150;
/// The node list is compared at least once per this many lines, even if the revision is the same.
/// The stream therefore falls silent if the registry's core hangs.
const LINES_PER_CHECK: u32 = 12;
/// The limit on streams in this process, each of which may wait for the core. Further gateways
/// poll.
const MAX_STREAMS: usize = 32;

static STREAM_PERMITS: Semaphore = Semaphore::const_new(MAX_STREAMS);

/// The state of one stream.
struct NodeListWatch {
    registry: Registry,
    /// The list that the client has.
    client_node_list: NodeList,
    last_compared_revision: u64,
    line_count: u32,
    _permit: SemaphorePermit<'static>,
}

impl NodeListWatch {
    /// Waits until the next line is due. Returns `None` to end the stream.
    async fn wait_for_next_line(&mut self) -> Option<()> {
        sleep(LINE_INTERVAL).await;
        self.line_count += 1;

        let revision = self.registry.revision();
        let may_have_changed = revision != self.last_compared_revision;
        let is_check_due = self.line_count.is_multiple_of(LINES_PER_CHECK);
        if may_have_changed || is_check_due {
            self.last_compared_revision = revision;
            if NodeList::from(self.registry.status().await.ok()?) != self.client_node_list {
                return None;
            }
        }

        (self.line_count < MAX_LINES).then_some(())
    }
}

/// Returns the stream for a node list as of `revision`, or `None` if the client accepts no stream
/// or [`MAX_STREAMS`] are already open.
pub(super) fn stream(
    registry: &Registry,
    headers: &HeaderMap,
    list: NodeList,
    revision: u64,
) -> Option<Response> {
    if headers.get(header::ACCEPT)? != CONTENT_TYPE {
        return None;
    }

    let watch = NodeListWatch {
        registry: registry.clone(),
        client_node_list: list,
        last_compared_revision: revision,
        line_count: 0,
        _permit: STREAM_PERMITS.try_acquire().ok()?,
    };

    // The first line is sent at once.
    let later_lines = stream::unfold(watch, |mut watch| async move {
        Some((watch.wait_for_next_line().await?, watch))
    });
    let lines = stream::iter([()])
        .chain(later_lines)
        .take_until(registry.shutdown_token().clone().cancelled_owned());

    let response_headers = [
        (header::CONTENT_TYPE, CONTENT_TYPE),
        (header::CACHE_CONTROL, "no-store"),
    ];
    let body = Body::from_stream(lines.map(|()| Ok::<_, Infallible>("\n")));
    Some((response_headers, body).into_response())
}
