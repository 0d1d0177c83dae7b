//! The HTTP header `axolotl-head`, which carries a [`HeadMark`].
//!
//! Each response names this node's head. A request that carries a mark is answered only once the
//! chain has reached that mark. A client that asks several nodes in turn therefore never sees the
//! head go back.

use std::{sync::Arc, time::Duration};

use axolotl_chain::Head;
use axolotl_common::head_mark::{HEAD_HEADER, HeadMark};
use axum::{
    extract::{Request, State},
    http::{HeaderName, HeaderValue, StatusCode},
    middleware::Next,
    response::Response,
};
use tokio::time::timeout;

use super::{RpcServerState, error::RpcError, http::refuse};

/// How long a request waits for the head that its client has seen. Nodes are usually only a few
/// milliseconds apart.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the mark that identifies `head`.
pub(super) fn mark(rpc: &RpcServerState, head: &Head) -> HeadMark {
    let genesis = rpc.chain().spec().chain.genesis_hash;
    HeadMark::new(&genesis, head.next_block_validators.epoch(), head.height())
}

/// Answers a request at the head that it asks for, or a later one. Refuses the request with status
/// 503 if the chain does not get there in time.
///
/// The response reveals the head, so this middleware must run after the caller has been admitted.
pub(super) async fn middleware(
    State(rpc): State<Arc<RpcServerState>>,
    request: Request,
    next: Next,
) -> Response {
    let seen = request.headers().get(HEAD_HEADER);
    let seen = seen.and_then(|value| value.to_str().ok()?.parse::<HeadMark>().ok());
    at(&rpc, seen, next.run(request)).await
}

/// Runs `answer` once the chain has reached `seen`, or refuses the request if that takes too long.
/// Either response carries the mark of the current head.
pub(super) async fn at(
    rpc: &RpcServerState,
    seen: Option<HeadMark>,
    answer: impl Future<Output = Response>,
) -> Response {
    let mut response = match seen {
        Some(seen) if !wait_for_mark(rpc, &seen).await => {
            let head = rpc.head_height();
            let text = format!(
                "this node is at block {head}, and the client has seen block {}; retry, or use another node",
                seen.height()
            );
            refuse(StatusCode::SERVICE_UNAVAILABLE, RpcError::limit(text))
        }
        _ => answer.await,
    };

    let head = mark(rpc, &rpc.chain().head()).to_string();
    if let Ok(value) = HeaderValue::from_str(&head) {
        let name = HeaderName::from_static(HEAD_HEADER);
        response.headers_mut().insert(name, value);
    }
    response
}

/// Waits for the chain to reach `seen`, and returns whether it did so in time.
async fn wait_for_mark(rpc: &RpcServerState, seen: &HeadMark) -> bool {
    if mark(rpc, &rpc.chain().head()).reaches(seen) {
        return true;
    }

    let mut heads = rpc.chain().subscribe();
    let reached = async {
        let reached = heads.wait_for(|head| mark(rpc, head).reaches(seen));
        reached.await.is_ok()
    };

    // Stop waiting at shutdown, which open requests would otherwise delay.
    let outcome = rpc
        .shutdown
        .run_until_cancelled(timeout(CATCH_UP_TIMEOUT, reached))
        .await;
    matches!(outcome, Some(Ok(true)))
}
