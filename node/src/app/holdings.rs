//! Tells `axolotl restore` which blocks a running node holds, since that cannot open the node's directory.

use axolotl_chain::Chain;
use axolotl_service::control_socket::HOLDINGS;
use axum::{Json, Router, http::StatusCode, routing::get};

/// Returns the route for the control socket. `chain` returns `None` while the node starts.
pub(super) fn route(chain: impl Fn() -> Option<Chain> + Clone + Send + Sync + 'static) -> Router {
    let answer = move || {
        let chain = chain();
        async move {
            let read = tokio::task::spawn_blocking(move || chain?.holdings().ok());
            read.await
                .ok()
                .flatten()
                .map(Json)
                .ok_or(StatusCode::SERVICE_UNAVAILABLE)
        }
    };
    Router::new().route(HOLDINGS, get(answer))
}
