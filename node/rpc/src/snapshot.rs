//! `GET /snapshot`: streams a snapshot file of the running chain to the registry, for a backup (decision 44).
//!
//! The caller shows a ticket that the authority signed for this node; the tokens of JSON-RPC clients grant nothing here. One
//! export runs at a time, on a thread of its own that keeps to the ticket's share of a core. A failed export breaks off its
//! response, which no reader takes for a whole file.

use std::{
    io::{self, ErrorKind, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError, sync_channel},
    },
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use axolotl_chain::{Chain, SnapshotContents, SnapshotFileError};
use axolotl_common::{
    Height,
    registry_api::{Notice, SNAPSHOT_TICKET_HEADER, SnapshotTicket},
    signed_request::MAX_CLOCK_SKEW_MS,
};
use axolotl_service::{duty_cycle::DutyCycle, http_server::Connection};
use axum::{
    Extension, Json,
    body::{Body, Bytes},
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use tokio::sync::{Semaphore, mpsc};

use super::Rpc;

/// Largest chunk of the response.
const CHUNK_BYTES: usize = 128 << 10;
/// Chunks that wait for the connection; then the export waits.
const QUEUED_CHUNKS: usize = 4;
/// Time for a checkpoint of the head, after which the last one is exported: about as long as that is old at most.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which that checkpoint is looked for.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(20);

/// Why a node streams no snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum ExportRefusal {
    #[error("it needs a ticket from the authority of its chain; use `axolotl backup`")]
    NoTicket,
    #[error(
        "the ticket was used before, or the clocks of node and registry differ by more than 30 s"
    )]
    StaleTicket,
    #[error("it has no state above the genesis yet; try again after its first block")]
    NoState,
    #[error("it is serving another backup")]
    Busy,
}

impl IntoResponse for ExportRefusal {
    fn into_response(self) -> Response {
        let (status, code) = match self {
            Self::NoTicket => (StatusCode::FORBIDDEN, "no_ticket"),
            Self::StaleTicket => (StatusCode::FORBIDDEN, "stale_ticket"),
            Self::NoState => (StatusCode::SERVICE_UNAVAILABLE, "no_state"),
            Self::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
        };
        (status, Json(Notice::new(code, self))).into_response()
    }
}

/// What the exports of one node share.
#[derive(Debug)]
pub(super) struct Exports {
    place: Arc<Semaphore>,
    /// Time of the newest ticket that was accepted.
    newest_ticket_ms: AtomicU64,
}

impl Exports {
    pub(super) fn new() -> Self {
        Self {
            place: Arc::new(Semaphore::new(1)),
            newest_ticket_ms: AtomicU64::new(0),
        }
    }
}

/// Returns the ticket of a request, if it is valid, and uses it up.
fn redeem(rpc: &Rpc, headers: &HeaderMap) -> Result<SnapshotTicket, ExportRefusal> {
    let node = &rpc.context.node;
    let shown = headers.get(SNAPSHOT_TICKET_HEADER);
    let ticket = shown.and_then(|json| serde_json::from_slice(json.as_bytes()).ok());
    let is_valid = |ticket: &SnapshotTicket| {
        ticket.genesis == rpc.chain().spec().chain.genesis
            && node
                .authority(ticket.appointment.as_deref())
                .is_some_and(|key| key.verify(&ticket.sign_bytes(), &ticket.signature))
            && ticket.node == node.status().public_key
    };
    let ticket = ticket.filter(is_valid).ok_or(ExportRefusal::NoTicket)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_ms = now.unwrap_or_default().as_millis() as u64;
    let newest = &rpc.exports.newest_ticket_ms;
    let is_fresh = ticket.issued_ms.abs_diff(now_ms) <= MAX_CLOCK_SKEW_MS
        && newest.fetch_max(ticket.issued_ms, Ordering::Relaxed) < ticket.issued_ms;
    is_fresh.then_some(ticket).ok_or(ExportRefusal::StaleTicket)
}

/// Answers one request.
pub(super) async fn stream(
    State(rpc): State<Arc<Rpc>>,
    connection: Option<Extension<Connection>>,
    headers: HeaderMap,
) -> Response {
    let connection = connection.map(|Extension(connection)| connection);
    start(&rpc, connection.as_ref(), &headers).into_response()
}

fn start(
    rpc: &Rpc,
    connection: Option<&Connection>,
    headers: &HeaderMap,
) -> Result<Response, ExportRefusal> {
    let ticket = redeem(rpc, headers)?;
    let chain = rpc.chain().clone();
    if chain.lacks_state() || chain.head().height() == Height(0) {
        return Err(ExportRefusal::NoState);
    }
    let place = Arc::clone(&rpc.exports.place).try_acquire_owned();
    let place = place.map_err(|_| ExportRefusal::Busy)?;
    let (chunks, mut queued) = mpsc::channel(QUEUED_CHUNKS);
    let (responding, response) = sync_channel(0);
    let outlet = Outlet { chunks, response };
    let spawned = thread::Builder::new().name("backup".into()).spawn(move || {
        let outcome = export(&chain, &ticket, &outlet);
        // Free before the response ends: the next request may follow at once.
        drop(place);
        match outcome {
            Ok(contents) => tracing::info!(height = %contents.height, "served a backup"),
            Err(error) => {
                tracing::warn!(%error, "a backup was not served to its end");
                // Its reader may be gone.
                let _ = outlet.chunks.blocking_send(Err(ErrorKind::Other.into()));
            }
        }
    });
    spawned.map_err(|_| ExportRefusal::Busy)?;
    let held = (responding, connection.map(Connection::busy));
    let chunks = stream::poll_fn(move |context| {
        let _held = &held;
        queued.poll_recv(context)
    });
    let body = Body::from_stream(chunks.take_until(rpc.closing.clone().cancelled_owned()));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// Writes a snapshot that includes the present head, so that it holds every transaction that this node has acknowledged.
fn export(
    chain: &Chain,
    ticket: &SnapshotTicket,
    outlet: &Outlet,
) -> Result<SnapshotContents, SnapshotFileError> {
    let (head, deadline) = (chain.head().height(), Instant::now() + CHECKPOINT_TIMEOUT);
    while !chain.request_checkpoint(head)? && Instant::now() < deadline {
        let paused = outlet.pause(CHECKPOINT_INTERVAL);
        paused.map_err(SnapshotFileError::Write)?;
    }
    let cycle = DutyCycle::new(ticket.cpu_percent);
    chain.stream_snapshot(&mut Throttled { outlet, cycle }, ticket.blocks)
}

/// The exporting thread's end of a response.
struct Outlet {
    chunks: mpsc::Sender<io::Result<Bytes>>,
    /// Disconnects when the response is dropped.
    response: Receiver<()>,
}

impl Outlet {
    /// Waits for some time; fails as soon as the reader is gone.
    fn pause(&self, time: Duration) -> io::Result<()> {
        match self.response.recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            _ => Err(ErrorKind::BrokenPipe.into()),
        }
    }
}

/// Pauses the export between its writes.
struct Throttled<'a> {
    outlet: &'a Outlet,
    cycle: DutyCycle,
}

impl Write for Throttled<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES);
        let chunk = Bytes::copy_from_slice(&bytes[..length]);
        self.cycle.rest(|pause| {
            self.outlet.pause(pause)?;
            let sent = self.outlet.chunks.blocking_send(Ok(chunk));
            sent.map_err(|_| io::Error::from(ErrorKind::BrokenPipe))
        })?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
