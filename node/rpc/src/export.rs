//! The parts that the backup routes share: tickets, and a response that a dedicated thread writes.
//!
//! The caller presents a ticket that the authority signed for this node; the tokens of JSON-RPC
//! clients grant nothing here. A failed export aborts its response, so that no reader mistakes it
//! for a complete one.

use std::{
    collections::BTreeSet,
    io::{self, ErrorKind},
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, sync_channel},
    },
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axolotl_chain::{Chain, SnapshotFileError};
use axolotl_common::{
    registry_api::{Notice, SNAPSHOT_TICKET_HEADER, SnapshotReadTicket},
    signed_request::MAX_CLOCK_SKEW_MS,
};
use axolotl_service::{http_server::Connection, refusals::Requester};
use axum::{
    Json,
    body::{Body, Bytes},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use super::RpcServerState;

/// The largest chunk of the response.
pub(super) const CHUNK_BYTES: usize = 128 << 10;
/// The most chunks that are queued for the connection. A full queue blocks the export.
const QUEUED_CHUNKS: usize = 4;
/// The most concurrent block streams; more are refused. It allows for two archives, each with a
/// live stream and a stale one whose reader vanished unnoticed.
pub(super) const MAX_BLOCK_STREAMS: usize = 4;
/// How many used tickets are remembered. A ticket that is older than all of them is refused, so they
/// must reach further back than a clock is set back: at a ticket a minute, these span 11 days.
pub(super) const REMEMBERED_TICKETS: usize = 16_384;

/// Why a node refuses an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ExportRefusal {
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

impl ExportRefusal {
    fn status_and_code(&self) -> (StatusCode, &'static str) {
        match self {
            Self::NoTicket => (StatusCode::FORBIDDEN, "no_ticket"),
            Self::StaleTicket => (StatusCode::FORBIDDEN, "stale_ticket"),
            Self::NoState => (StatusCode::SERVICE_UNAVAILABLE, "no_state"),
            Self::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
        }
    }
}

impl IntoResponse for ExportRefusal {
    fn into_response(self) -> Response {
        let (status, code) = self.status_and_code();
        (status, Json(Notice::new(code, self))).into_response()
    }
}

/// The state that all exports of a node share: their permits, and the used tickets.
#[derive(Debug)]
pub(super) struct ExportAdmission {
    pub(super) snapshot_permits: Arc<Semaphore>,
    pub(super) block_stream_permits: Arc<Semaphore>,
    /// The issue times of the newest tickets that were accepted.
    used_tickets_issued_ms: Mutex<BTreeSet<u64>>,
}

impl ExportAdmission {
    pub(super) fn new() -> Self {
        Self {
            snapshot_permits: Arc::new(Semaphore::new(1)),
            block_stream_permits: Arc::new(Semaphore::new(MAX_BLOCK_STREAMS)),
            used_tickets_issued_ms: Mutex::default(),
        }
    }

    /// Marks the ticket that was issued at `issued_ms` as used, and returns whether it was unused.
    /// The latest time alone would not tell, because concurrent requests arrive in any order.
    pub(super) fn use_ticket(&self, issued_ms: u64) -> bool {
        let mut used = self.used_tickets_issued_ms.lock();
        if !used.insert(issued_ms) {
            return false;
        }
        if used.len() <= REMEMBERED_TICKETS {
            return true;
        }

        // Forget the oldest ticket. If that is the given one, refuse it: it may have been used and
        // forgotten before.
        used.pop_first() != Some(issued_ms)
    }
}

/// Returns the ticket of a request, if it is valid, and uses it up.
fn redeem(rpc: &RpcServerState, headers: &HeaderMap) -> Result<SnapshotReadTicket, ExportRefusal> {
    let node = &rpc.context.node;
    let ticket = headers
        .get(SNAPSHOT_TICKET_HEADER)
        .and_then(|json| serde_json::from_slice(json.as_bytes()).ok());

    let is_valid = |ticket: &SnapshotReadTicket| {
        ticket.genesis_hash == rpc.chain().spec().chain.genesis_hash
            && node
                .authority(ticket.authority_appointment.as_deref())
                .is_some_and(|key| key.verify(&ticket.sign_bytes(), &ticket.signature))
            && ticket.readable_node_key == node.status().public_key
    };
    let ticket = ticket.filter(is_valid).ok_or(ExportRefusal::NoTicket)?;

    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_ms = now.unwrap_or_default().as_millis() as u64;
    let is_fresh = ticket.issued_at_unix_ms.abs_diff(now_ms) <= MAX_CLOCK_SKEW_MS
        && rpc.export_admission.use_ticket(ticket.issued_at_unix_ms);
    is_fresh.then_some(ticket).ok_or(ExportRefusal::StaleTicket)
}

/// Redeems the ticket, takes one of `permits`, and returns the response that `export` writes.
pub(super) fn start(
    rpc: &RpcServerState,
    connection: Option<&Connection>,
    headers: &HeaderMap,
    permits: &Arc<Semaphore>,
    export: impl FnOnce(
        &Chain,
        &SnapshotReadTicket,
        &ExportResponseWriter,
    ) -> Result<(), SnapshotFileError>
    + Send
    + 'static,
) -> Result<Response, ExportRefusal> {
    let ticket = redeem(rpc, headers).inspect_err(|refusal| {
        let (_, reason) = refusal.status_and_code();
        let requester = Requester::from_address(connection.map(Connection::address));
        rpc.context
            .access
            .refusal_recorder
            .record(reason, requester);
    })?;

    let chain = rpc.chain().clone();
    if chain.lacks_state() || chain.head().height() == chain.origin().height() {
        return Err(ExportRefusal::NoState);
    }
    let permit = Arc::clone(permits)
        .try_acquire_owned()
        .map_err(|_| ExportRefusal::Busy)?;

    let (chunks, mut queued_chunks) = mpsc::channel(QUEUED_CHUNKS);
    let (response_guard, response_dropped) = sync_channel(0);
    let outlet = ExportResponseWriter {
        chunks,
        response_dropped,
    };
    let spawned = thread::Builder::new().name("backup".into()).spawn(move || {
        let outcome = export(&chain, &ticket, &outlet);
        // Free the permit before the response ends, because the next request may follow at once.
        drop(permit);
        if let Err(error) = outcome {
            tracing::warn!(%error, "a backup was not served to its end");
            // Abort the response. Sending fails if the reader is gone already, which is fine.
            let _ = outlet.chunks.blocking_send(Err(ErrorKind::Other.into()));
        }
    });
    spawned.map_err(|_| ExportRefusal::Busy)?;

    // The body owns both guards. While it exists, the connection counts as busy. Once it is
    // dropped, the exporting thread wakes from any pause.
    let guards = (response_guard, connection.map(Connection::busy));
    let chunks = stream::poll_fn(move |context| {
        let _guards = &guards;
        queued_chunks.poll_recv(context)
    });
    let body = Body::from_stream(chunks.take_until(rpc.shutdown.clone().cancelled_owned()));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// The exporting thread's end of a response.
pub(super) struct ExportResponseWriter {
    chunks: mpsc::Sender<io::Result<Bytes>>,
    /// Disconnects when the response is dropped.
    response_dropped: Receiver<()>,
}

impl ExportResponseWriter {
    /// Queues bytes for the connection; fails as soon as the reader is gone.
    pub(super) fn send(&self, bytes: &[u8]) -> io::Result<()> {
        bytes.chunks(CHUNK_BYTES).try_for_each(|chunk| {
            self.chunks
                .blocking_send(Ok(Bytes::copy_from_slice(chunk)))
                .map_err(|_| io::Error::from(ErrorKind::BrokenPipe))
        })
    }

    /// Waits for `duration`; fails as soon as the reader is gone.
    pub(super) fn pause(&self, duration: Duration) -> io::Result<()> {
        match self.response_dropped.recv_timeout(duration) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            _ => Err(ErrorKind::BrokenPipe.into()),
        }
    }
}
