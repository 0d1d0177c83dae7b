//! `GET /snapshot`: streams a snapshot file of the running chain to the registry, for a backup (decision 44).
//!
//! One export runs at a time, and keeps to the ticket's share of a core.

use std::{
    io::{self, Write},
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_chain::{Chain, SnapshotFileError};
use axolotl_common::registry_api::SnapshotReadTicket;
use axolotl_service::{duty_cycle::DutyCycle, http_server::Connection};
use axum::{
    Extension,
    extract::State,
    http::HeaderMap,
    response::{IntoResponse, Response},
};

use super::{
    Rpc,
    export::{CHUNK_BYTES, Outlet, start},
};

/// Time for a checkpoint of the head, after which the last one is exported: about as long as that is old at most.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which that checkpoint is looked for.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(20);

/// Answers one request.
pub(super) async fn stream(
    State(rpc): State<Arc<Rpc>>,
    connection: Option<Extension<Connection>>,
    headers: HeaderMap,
) -> Response {
    let connection = connection.map(|Extension(connection)| connection);
    let places = &rpc.exports.snapshots;
    start(&rpc, connection.as_ref(), &headers, places, export).into_response()
}

/// Writes a snapshot that includes the present head, so that it holds every transaction that this node has acknowledged.
fn export(
    chain: &Chain,
    ticket: &SnapshotReadTicket,
    outlet: &Outlet,
) -> Result<(), SnapshotFileError> {
    let (head, deadline) = (chain.head().height(), Instant::now() + CHECKPOINT_TIMEOUT);
    while !chain.checkpoints().request(head)? && Instant::now() < deadline {
        let paused = outlet.pause(CHECKPOINT_INTERVAL);
        paused.map_err(SnapshotFileError::Write)?;
    }
    let cycle = DutyCycle::new(ticket.max_cpu_percent);
    let contents = chain
        .snapshots()
        .stream(&mut Throttled { outlet, cycle }, ticket.includes_old_blocks)?;
    tracing::info!(height = %contents.height, "served a backup");
    Ok(())
}

/// Pauses the export between its writes.
struct Throttled<'a> {
    outlet: &'a Outlet,
    cycle: DutyCycle,
}

impl Write for Throttled<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES);
        self.cycle.rest(|pause| {
            self.outlet.pause(pause)?;
            self.outlet.send(&bytes[..length])
        })?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
