//! `GET /blocks?from=N[&receipts=true]`: streams the frames of a [`BlockFeed`] to the registry, for
//! a continuous backup.
//!
//! A frame is sent even without a new block, so the reader can tell an idle chain from a dead node.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_chain::{BlockFeed, Chain, SnapshotFileError};
use axolotl_common::{Height, registry_api::SnapshotReadTicket};
use axolotl_service::{duty_cycle::DutyCycle, http_server::Connection};
use axum::{
    Extension,
    extract::{Query, State},
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use serde::Deserialize;

use super::{
    RpcServerState,
    export::{ExportResponseWriter, start},
};

/// The interval between frames once the stream has caught up with the head.
const FRAME_INTERVAL: Duration = Duration::from_millis(500);
/// A stream ends after this time, so that one ticket does not grant all future blocks.
const STREAM_TTL: Duration = Duration::from_mins(10);

#[derive(Debug, Deserialize)]
pub(super) struct BlocksQuery {
    #[serde(rename = "from")]
    first_height: u64,
    #[serde(rename = "receipts", default)]
    wants_receipts: bool,
}

/// Starts a stream of blocks in response to `GET /blocks`.
pub(super) async fn stream(
    State(rpc): State<Arc<RpcServerState>>,
    Query(query): Query<BlocksQuery>,
    connection: Option<Extension<Connection>>,
    headers: HeaderMap,
) -> Response {
    let connection = connection.map(|Extension(connection)| connection);
    let export =
        move |chain: &Chain, ticket: &SnapshotReadTicket, outlet: &ExportResponseWriter| {
            let feed = BlockFeed::new(chain.clone(), Height(query.first_height))
                .with_results(query.wants_receipts);
            send_frames(feed, DutyCycle::new(ticket.max_cpu_percent), outlet)
        };

    let permits = &rpc.export_admission.block_stream_permits;
    start(&rpc, connection.as_ref(), &headers, permits, export).into_response()
}

/// Sends frames until the stream expires or its reader leaves; neither is a failure.
fn send_frames(
    mut feed: BlockFeed,
    mut duty_cycle: DutyCycle,
    outlet: &ExportResponseWriter,
) -> Result<(), SnapshotFileError> {
    let deadline = Instant::now() + STREAM_TTL;
    while Instant::now() < deadline {
        let frame = feed.next_frame()?;

        // Send inside `rest`, so that waiting for a slow reader does not count as work.
        let sent = duty_cycle.rest(|due_pause| {
            outlet.send(&frame)?;
            let pause = if feed.is_at_head() {
                FRAME_INTERVAL
            } else {
                due_pause
            };
            outlet.pause(pause)
        });
        if sent.is_err() {
            break;
        }
    }
    Ok(())
}
