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
    holdings: HeldBlocks,
    is_unfit: bool,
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
                    holdings: HeldBlocks::of(&node.chain).ok()?,
                    is_unfit: node.status().unfit_reason.is_some(),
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
