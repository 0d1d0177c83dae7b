//! The header `axolotl-head` ([`HeadMark`]): each answer says how far the chain was, and a request with a mark is answered
//! once the chain is as far. So a client that asks several nodes in turn never sees the head go back.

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

use super::{Rpc, error::RpcError, http::refuse};

/// Longest time that a request waits for the head that its client has seen: nodes are some milliseconds apart.
const WAIT: Duration = Duration::from_millis(500);

pub(super) fn mark(rpc: &Rpc, head: &Head) -> HeadMark {
    let genesis = rpc.chain().spec().chain.genesis_hash;
    HeadMark::new(&genesis, head.validators.epoch(), head.height())
}

/// Answers a request at the head that it asks for, or a later one; refuses it with status 503 when the chain does not get
/// there in time.
///
/// The answer reveals the head, so the caller must have been admitted.
pub(super) async fn around(State(rpc): State<Arc<Rpc>>, request: Request, next: Next) -> Response {
    let seen = request.headers().get(HEAD_HEADER);
    let seen = seen.and_then(|value| value.to_str().ok()?.parse::<HeadMark>().ok());
    at(&rpc, seen, next.run(request)).await
}

/// Returns `answer` with the head, or the refusal if the chain does not reach `seen` in time.
pub(super) async fn at(
    rpc: &Rpc,
    seen: Option<HeadMark>,
    answer: impl Future<Output = Response>,
) -> Response {
    let mut response = match seen {
        Some(seen) if !reach(rpc, &seen).await => {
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

async fn reach(rpc: &Rpc, seen: &HeadMark) -> bool {
    if mark(rpc, &rpc.chain().head()).reaches(seen) {
        return true;
    }
    let mut heads = rpc.chain().subscribe();
    let reached = async {
        let reached = heads.wait_for(|head| mark(rpc, head).reaches(seen));
        reached.await.is_ok()
    };
    // A node that is about to stop waits for its answers.
    let reached = rpc.closing.run_until_cancelled(timeout(WAIT, reached));
    matches!(reached.await, Some(Ok(true)))
}
