//! `GET /events`: the registry's events, as server-sent events.

use std::{collections::VecDeque, convert::Infallible};

use axolotl_common::registry_api::{Event, Problem};
use axolotl_service::http_server::BusyConnectionGuard;
use axum::{
    extract::State,
    http::HeaderMap,
    response::sse::{self, KeepAlive, Sse},
};
use futures::{Stream, stream};
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::{
    ApiState, KEEP_ALIVE,
    call::ReceivedRequest,
    error::{ApiError, RequestFault},
};
use crate::service::Registry;

struct EventSubscription {
    registry: Registry,
    newest_event_id: watch::Receiver<u64>,
    last_sent_id: u64,
    ready_events: VecDeque<Event>,
    _permit: OwnedSemaphorePermit,
    _connection_busy_guard: Option<BusyConnectionGuard>,
}

impl EventSubscription {
    /// Returns the next event; `None` when the registry ends.
    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.ready_events.pop_front() {
                self.last_sent_id = event.id;
                return Some(event);
            }

            // Mark the newest ID as seen before reading the store, so that a later event wakes this
            // task again.
            self.newest_event_id.borrow_and_update();
            self.ready_events = self
                .registry
                .events_after(self.last_sent_id)
                .await
                .ok()?
                .into();
            if self.ready_events.is_empty() {
                tokio::select! {
                    biased;
                    () = self.registry.shutdown_token().cancelled() => return None,
                    changed = self.newest_event_id.changed() => changed.ok()?,
                }
            }
        }
    }
}

fn to_sse(event: &Event) -> sse::Event {
    let text = serde_json::to_string(event).unwrap_or_default();
    sse::Event::default()
        .id(event.id.to_string())
        .event(event.kind.as_str())
        .data(text)
}

/// Returns the number of the last event that a client has; 0 if it has none.
pub(super) fn last_event_id(headers: &HeaderMap) -> Result<u64, RequestFault> {
    match headers.get("last-event-id") {
        None => Ok(0),
        Some(value) => value
            .to_str()
            .ok()
            .and_then(|text| text.trim().parse().ok())
            .ok_or(RequestFault::LastEventId),
    }
}

/// The event log, as server-sent events
///
/// Starts with the oldest retained event, or after `Last-Event-ID`, then streams new events.
#[utoipa::path(
    get, path = "/events", tag = "network",
    params(("Last-Event-ID" = Option<u64>, Header, description = "resume after this event")),
    responses(
        (status = 200, body = Event, content_type = "text/event-stream"),
        (status = 400, body = Problem, description = "Last-Event-ID is not a number"),
        (status = 401, body = Problem, description = "a read token is needed"),
        (status = 413, body = Problem, description = "a body larger than 1 MiB"),
        (status = 503, body = Problem, description = "too many streams"),
    )
)]
pub(super) async fn events(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<Sse<impl Stream<Item = Result<sse::Event, Infallible>>>, ApiError> {
    call.may_read(&api)?;
    let last_sent_id = last_event_id(call.headers())?;
    let permit = api
        .event_stream_permits
        .clone()
        .try_acquire_owned()
        .map_err(|_| RequestFault::Busy)?;

    let subscription = EventSubscription {
        newest_event_id: api.registry.newest_event(),
        registry: api.registry,
        last_sent_id,
        ready_events: VecDeque::new(),
        _permit: permit,
        _connection_busy_guard: call.mark_streaming(),
    };
    let events = stream::unfold(subscription, |mut subscription| async move {
        let event = subscription.next().await?;
        Some((Ok(to_sse(&event)), subscription))
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE)))
}
