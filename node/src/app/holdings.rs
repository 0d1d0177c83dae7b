//! Reports to `axolotl restore` which blocks a running node holds. The command cannot open the data
//! directory itself while the node uses it.

use std::sync::Arc;

use axolotl_chain::HeldBlocks;
use axolotl_service::control_socket::HOLDINGS;
use axum::{Json, Router, http::StatusCode, routing::get};
use serde::Serialize;

use crate::node::Node;

#[derive(Serialize)]
struct HoldingsResponse {
    #[serde(flatten)]
    held_blocks: HeldBlocks,
    #[serde(rename = "is_unfit")]
    is_unfit_to_vote: bool,
}

/// Returns the route for the control socket. `node` returns `None` while the node starts.
pub(super) fn route(
    node: impl Fn() -> Option<Arc<Node>> + Clone + Send + Sync + 'static,
) -> Router {
    let handler = move || {
        let node = node();
        async move {
            let read = tokio::task::spawn_blocking(move || {
                let node = node?;
                Some(HoldingsResponse {
                    held_blocks: HeldBlocks::of(&node.chain).ok()?,
                    is_unfit_to_vote: node.status().unfit_to_vote_reason.is_some(),
                })
            });
            read.await
                .ok()
                .flatten()
                .map(Json)
                .ok_or(StatusCode::SERVICE_UNAVAILABLE)
        }
    };
    Router::new().route(HOLDINGS, get(handler))
}
