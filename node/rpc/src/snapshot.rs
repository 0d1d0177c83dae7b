//! `GET /snapshot`: streams a snapshot file of the running chain to the registry, for a backup
//! (decision 44).
//!
//! One export runs at a time, and uses no more CPU than the request's ticket allows.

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
    RpcServerState,
    export::{CHUNK_BYTES, ExportResponseWriter, start},
};

/// How long an export waits for a checkpoint of the head, before it exports the previous checkpoint
/// instead. This is about the greatest age that the previous checkpoint can have.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a waiting export checks whether the head's checkpoint has been written.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(20);

/// Answers one request.
pub(super) async fn stream(
    State(rpc): State<Arc<RpcServerState>>,
    connection: Option<Extension<Connection>>,
    headers: HeaderMap,
) -> Response {
    let connection = connection.map(|Extension(connection)| connection);
    let permits = &rpc.export_admission.snapshot_permits;
    start(&rpc, connection.as_ref(), &headers, permits, export).into_response()
}

/// Writes a snapshot that includes the current head, and thus every transaction that this node has
/// acknowledged.
fn export(
    chain: &Chain,
    ticket: &SnapshotReadTicket,
    outlet: &ExportResponseWriter,
) -> Result<(), SnapshotFileError> {
    let head = chain.head().height();
    let deadline = Instant::now() + CHECKPOINT_TIMEOUT;
    while !chain.checkpoints().request(head)? && Instant::now() < deadline {
        outlet
            .pause(CHECKPOINT_INTERVAL)
            .map_err(SnapshotFileError::Write)?;
    }

    let cycle = DutyCycle::new(ticket.max_cpu_percent);
    let contents = chain.snapshots().stream(
        &mut ThrottledWriter {
            response_writer: outlet,
            duty_cycle: cycle,
        },
        ticket.includes_old_blocks,
    )?;
    tracing::info!(height = %contents.height, "served a backup");
    Ok(())
}

/// A writer that pauses between writes, to keep the export within its share of the CPU.
struct ThrottledWriter<'a> {
    response_writer: &'a ExportResponseWriter,
    duty_cycle: DutyCycle,
}

impl Write for ThrottledWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES);
        self.duty_cycle.rest(|pause| {
            self.response_writer.pause(pause)?;
            self.response_writer.send(&bytes[..length])
        })?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
