//! `GET /live`: status and events for dashboards, as server-sent events.
//!
//! One task reads the registry on behalf of all readers, and only while a reader is connected. Each
//! change is encoded once and shared. A reader that falls behind by more than
//! [`MAX_LAGGING_CHANGES`] is disconnected. It then reconnects and resumes after its last event.

#[cfg(test)]
mod tests;

use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Duration};

use axolotl_common::registry_api::{Event, EventKind, Problem, StatusResponse};
use axolotl_service::http_server::BusyConnectionGuard;
use axum::{
    body::{Body, Bytes},
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use futures::stream;
use serde::Serialize;
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit, Semaphore, broadcast},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    ApiState, KEEP_ALIVE,
    call::ReceivedRequest,
    error::{ApiError, RequestFault},
    events::last_event_id,
};
use crate::service::{Registry, ServiceError};

/// The limit on concurrent readers; further ones are answered with 503. One IP address may have 256
/// connections, and the nodes on this machine need some of them.
const MAX_READERS: usize = 200;
/// How many changes a reader may fall behind. At one change per second, this is twice the time
/// after which a client that reads nothing is disconnected.
const MAX_LAGGING_CHANGES: usize = 32;
/// How many events a new reader receives, which is as many as the dashboard shows. They take less
/// than 512 KiB, and all readers share them.
const MAX_EVENTS: usize = 500;
/// The limit on leader changes among the retained events, so that they do not crowd out the others.
const MAX_LEADER_EVENTS: usize = 50;
/// How often the status is polled, because heights and ages change without an event.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// The wait after an event, so that a burst of events costs only one read of the registry.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// The state that all readers of `GET /live` share.
#[derive(Clone, Debug)]
pub(crate) struct LiveFeed {
    reader_permits: Arc<Semaphore>,
    snapshot: Arc<Mutex<LiveFeedSnapshot>>,
    changes: broadcast::Sender<Bytes>,
}

/// The recent events and the current status, which a new reader receives first.
#[derive(Debug, Default)]
struct LiveFeedSnapshot {
    /// The ID and the encoding of each event, oldest first.
    events: VecDeque<(u64, Bytes)>,
    leader_event_ids: VecDeque<u64>,
    encoded_status: Bytes,
}

/// Encodes one server-sent event. The value fits on one `data` line, because compact JSON has no
/// line breaks outside of strings, and escapes those inside.
fn encode_message(kind: &str, value: &impl Serialize) -> Bytes {
    let json =
        serde_json::to_string(value).expect("every field of status and events has a form in JSON");
    format!("event: {kind}\ndata: {json}\n\n").into()
}

impl LiveFeedSnapshot {
    fn last_event_id(&self) -> u64 {
        self.events.back().map_or(0, |(id, _)| *id)
    }

    /// Retains an event for new readers, and evicts old events to stay within the limits.
    fn push_event(&mut self, event: &Event, encoded: Bytes) {
        if event.kind == EventKind::Leader {
            self.leader_event_ids.push_back(event.id);
        }
        if self.leader_event_ids.len() > MAX_LEADER_EVENTS {
            let evicted_id = self.leader_event_ids.pop_front();
            self.events.retain(|(id, _)| Some(*id) != evicted_id);
        }

        if self.events.len() == MAX_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back((event.id, encoded));
    }

    /// Updates the snapshot from the registry. Returns the encoded changes, which may be empty.
    async fn refresh(&mut self, registry: &Registry) -> Result<Vec<u8>, ServiceError> {
        let mut changes = Vec::new();
        loop {
            let events = registry.events_after(self.last_event_id()).await?;
            if events.is_empty() {
                break;
            }
            for event in &events {
                let encoded = encode_message("event", event);
                changes.extend_from_slice(&encoded);
                self.push_event(event, encoded);
            }
        }

        let status = encode_message("status", &registry.status().await?);
        if status != self.encoded_status {
            changes.extend_from_slice(&status);
            self.encoded_status = status;
        }
        Ok(changes)
    }

    /// Returns the events after `last_seen_id`, followed by the status.
    fn messages_after(&self, last_seen_id: u64) -> VecDeque<Bytes> {
        // An ID beyond the newest event comes from another registry, so the reader starts over.
        let last_seen_id = if last_seen_id > self.last_event_id() {
            0
        } else {
            last_seen_id
        };

        self.events
            .iter()
            .filter(|(id, _)| *id > last_seen_id)
            .map(|(_, encoded)| encoded.clone())
            .chain([self.encoded_status.clone()])
            .collect()
    }
}

impl LiveFeed {
    pub(super) fn new() -> Self {
        Self {
            reader_permits: Arc::new(Semaphore::new(MAX_READERS)),
            snapshot: Arc::default(),
            changes: broadcast::Sender::new(MAX_LAGGING_CHANGES),
        }
    }

    /// Takes one of the [`MAX_READERS`] permits, without waiting.
    fn admit_reader(&self) -> Result<OwnedSemaphorePermit, RequestFault> {
        Arc::clone(&self.reader_permits)
            .try_acquire_owned()
            .map_err(|_| RequestFault::Busy)
    }

    /// Returns the messages that a new reader receives at once, and a receiver of later changes.
    async fn subscribe(
        &self,
        registry: &Registry,
        last_seen_id: u64,
    ) -> Result<(VecDeque<Bytes>, broadcast::Receiver<Bytes>), ServiceError> {
        let mut snapshot = self.snapshot.lock().await;
        if self.changes.receiver_count() == 0 {
            // The snapshot is stale, because `publish` does not refresh it without readers.
            snapshot.refresh(registry).await?;
        }
        Ok((
            snapshot.messages_after(last_seen_id),
            self.changes.subscribe(),
        ))
    }

    /// Sends changes to the readers until the registry shuts down.
    pub(crate) async fn publish(self, registry: Registry) {
        let mut newest_event = registry.newest_event();
        loop {
            tokio::select! {
                biased;
                () = registry.shutdown_token().cancelled() => return,
                _ = newest_event.changed() => sleep(BATCH_DELAY).await,
                () = sleep(STATUS_INTERVAL) => {}
            }
            if self.changes.receiver_count() == 0 {
                continue;
            }

            // Hold the lock until the changes are sent, so that a new reader neither misses a
            // change nor receives it twice.
            let mut snapshot = self.snapshot.lock().await;
            match snapshot.refresh(&registry).await {
                Ok(changes) if changes.is_empty() => {}
                // An error means that the last reader has left.
                Ok(changes) => drop(self.changes.send(changes.into())),
                Err(error) => tracing::debug!(%error, "dashboards are not updated"),
            }
        }
    }
}

/// The stream of one reader.
struct LiveSubscription {
    initial_messages: VecDeque<Bytes>,
    changes: broadcast::Receiver<Bytes>,
    shutdown: CancellationToken,
    _permit: OwnedSemaphorePermit,
    _connection_busy_guard: Option<BusyConnectionGuard>,
}

impl LiveSubscription {
    /// Returns the next chunk to send, or `None` if the reader is too far behind or the registry
    /// shuts down.
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(message) = self.initial_messages.pop_front() {
            return Some(message);
        }

        tokio::select! {
            biased;
            () = self.shutdown.cancelled() => None,
            change = self.changes.recv() => change.ok(),
            () = sleep(KEEP_ALIVE) => Some(Bytes::from_static(b":\n\n")),
        }
    }
}

/// Status and events, as they change
///
/// For dashboards: an `event` for each of the newest events, or for those after `Last-Event-ID`, then a `status`, as in
/// `GET /status`; then each change. A client that reads too slowly is disconnected.
#[utoipa::path(
    get, path = "/live", tag = "network",
    params(("Last-Event-ID" = Option<u64>, Header, description = "resume after this event")),
    responses(
        (status = 200, body = StatusResponse, content_type = "text/event-stream"),
        (status = 400, body = Problem, description = "Last-Event-ID is not a number"),
        (status = 401, body = Problem, description = "a read token is needed"),
        (status = 413, body = Problem, description = "a body larger than 1 MiB"),
        (status = 503, body = Problem, description = "too many streams"),
    )
)]
pub(super) async fn live(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<Response, ApiError> {
    call.may_read(&api)?;
    let last_seen_id = last_event_id(call.headers())?;
    let permit = api.live_feed.admit_reader()?;

    let (initial_messages, changes) = api.live_feed.subscribe(&api.registry, last_seen_id).await?;
    let subscription = LiveSubscription {
        initial_messages,
        changes,
        shutdown: api.registry.shutdown_token().clone(),
        _permit: permit,
        _connection_busy_guard: call.mark_streaming(),
    };
    let chunks = stream::unfold(subscription, |mut subscription| async move {
        let chunk = subscription.next().await?;
        Some((Ok::<_, Infallible>(chunk), subscription))
    });

    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
