//! `GET /live`: status and events for dashboards, as server-sent events.
//!
//! One task reads the registry for all readers, and only while there are any. What changed is encoded once and shared.
//! A reader that falls behind by more than [`MAX_BEHIND`] changes is disconnected; it connects again and goes on after
//! the last event that it has.

#[cfg(test)]
mod tests;

use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Duration};

use axolotl_common::registry_api::{Event, EventKind, Problem, StatusResponse};
use axolotl_service::http_server::Busy;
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
    Api, KEEP_ALIVE,
    call::Call,
    error::{ApiError, RequestFault},
    events::last_event_id,
};
use crate::service::{Registry, ServiceError};

/// Most readers at once; more are answered with 503. An address may have 256 connections, and the nodes of this machine
/// need some of them.
const MAX_READERS: usize = 200;
/// Changes that a reader may be behind: with one each second, twice the time after which a client that reads nothing is
/// disconnected.
const MAX_BEHIND: usize = 32;
/// Events that a new reader receives: as many as the page shows. They take less than 512 KiB, once for all readers.
const MAX_EVENTS: usize = 500;
/// Most changes of leader among them, so that they do not crowd out the others.
const MAX_LEADER_EVENTS: usize = 50;
/// Interval at which the status is read: heights and ages change without an event.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time in which events are gathered, so that many at once cost one reading.
const GATHERING: Duration = Duration::from_millis(100);

/// What readers share.
#[derive(Clone, Debug)]
pub(crate) struct Live {
    places: Arc<Semaphore>,
    newest: Arc<Mutex<Newest>>,
    changes: broadcast::Sender<Bytes>,
}

/// What a new reader receives first, encoded.
#[derive(Debug, Default)]
struct Newest {
    events: VecDeque<(u64, Bytes)>,
    /// Numbers of the changes of leader among them.
    leaders: VecDeque<u64>,
    status: Bytes,
}

/// Encodes one server-sent event. JSON has no line breaks outside of strings, and escapes those in them.
fn message(kind: &str, value: &impl Serialize) -> Bytes {
    let json =
        serde_json::to_string(value).expect("every field of status and events has a form in JSON");
    format!("event: {kind}\ndata: {json}\n\n").into()
}

impl Newest {
    fn last_event(&self) -> u64 {
        self.events.back().map_or(0, |(id, _)| *id)
    }

    /// Keeps an event for new readers.
    fn keep(&mut self, event: &Event, text: Bytes) {
        if event.kind == EventKind::Leader {
            self.leaders.push_back(event.id);
        }
        if self.leaders.len() > MAX_LEADER_EVENTS {
            let oldest = self.leaders.pop_front();
            self.events.retain(|(id, _)| Some(*id) != oldest);
        }
        if self.events.len() == MAX_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back((event.id, text));
    }

    /// Reads the registry. Returns what changed, encoded; empty if nothing did.
    async fn refresh(&mut self, registry: &Registry) -> Result<Vec<u8>, ServiceError> {
        let mut changes = Vec::new();
        loop {
            let events = registry.events_after(self.last_event()).await?;
            if events.is_empty() {
                break;
            }
            for event in &events {
                let text = message("event", event);
                changes.extend_from_slice(&text);
                self.keep(event, text);
            }
        }
        let status = message("status", &registry.status().await?);
        if status != self.status {
            changes.extend_from_slice(&status);
            self.status = status;
        }
        Ok(changes)
    }

    /// Returns what a reader lacks that has all events up to `last`.
    fn after(&self, last: u64) -> VecDeque<Bytes> {
        // A number from the future is one of another registry.
        let last = if last > self.last_event() { 0 } else { last };
        let events = self.events.iter().filter(|(id, _)| *id > last);
        let events = events.map(|(_, text)| text.clone());
        events.chain([self.status.clone()]).collect()
    }
}

impl Live {
    pub(super) fn new() -> Self {
        Self {
            places: Arc::new(Semaphore::new(MAX_READERS)),
            newest: Arc::default(),
            changes: broadcast::Sender::new(MAX_BEHIND),
        }
    }

    /// Takes the place of a reader.
    fn place(&self) -> Result<OwnedSemaphorePermit, RequestFault> {
        let place = Arc::clone(&self.places).try_acquire_owned();
        place.map_err(|_| RequestFault::Busy)
    }

    /// Returns what a new reader receives at once, and what changes from then on.
    async fn subscribe(
        &self,
        registry: &Registry,
        last: u64,
    ) -> Result<(VecDeque<Bytes>, broadcast::Receiver<Bytes>), ServiceError> {
        let mut newest = self.newest.lock().await;
        if self.changes.receiver_count() == 0 {
            // Nothing was read while nobody wanted it.
            newest.refresh(registry).await?;
        }
        Ok((newest.after(last), self.changes.subscribe()))
    }

    /// Sends changes to the readers until the registry ends.
    pub(crate) async fn publish(self, registry: Registry) {
        let mut newest_event = registry.newest_event();
        loop {
            tokio::select! {
                biased;
                () = registry.ending().cancelled() => return,
                _ = newest_event.changed() => sleep(GATHERING).await,
                () = sleep(INTERVAL) => {}
            }
            if self.changes.receiver_count() == 0 {
                continue;
            }
            // Held until the changes are sent: a new reader misses none and receives none twice.
            let mut newest = self.newest.lock().await;
            match newest.refresh(&registry).await {
                Ok(changes) if changes.is_empty() => {}
                // An error means that the last reader has left.
                Ok(changes) => drop(self.changes.send(changes.into())),
                Err(error) => tracing::debug!(%error, "dashboards are not updated"),
            }
        }
    }
}

struct LiveSubscription {
    ready: VecDeque<Bytes>,
    changes: broadcast::Receiver<Bytes>,
    ending: CancellationToken,
    _place: OwnedSemaphorePermit,
    _busy: Option<Busy>,
}

impl LiveSubscription {
    /// Returns what is sent next; `None` when the reader is too far behind, or the registry ends.
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(text) = self.ready.pop_front() {
            return Some(text);
        }
        tokio::select! {
            biased;
            () = self.ending.cancelled() => None,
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
pub(super) async fn live(State(api): State<Api>, call: Call) -> Result<Response, ApiError> {
    call.may_read(&api)?;
    let last = last_event_id(call.headers())?;
    let place = api.live.place()?;
    let (ready, changes) = api.live.subscribe(&api.registry, last).await?;
    let reader = LiveSubscription {
        ready,
        changes,
        ending: api.registry.ending().clone(),
        _place: place,
        _busy: call.streaming(),
    };
    let texts = stream::unfold(reader, |mut reader| async move {
        let text = reader.next().await?;
        Some((Ok::<_, Infallible>(text), reader))
    });
    let about = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((about, Body::from_stream(texts)).into_response())
}
