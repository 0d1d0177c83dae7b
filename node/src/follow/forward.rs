//! Forwards clients' calls to the primary upstream, and to the others if the primary fails.
//!
//! Every forwarded call is safe to repeat, because a txpool accepts a transaction only once.

use std::{sync::Arc, time::Duration};

use axolotl_jsonrpc::reasons::NO_UPSTREAM;
use axolotl_rpc::{ForwardedCalls, MAX_FORWARDED_BYTES, Relayed, RpcError};
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::{
    Follower,
    endpoint::{RequestLimits, UpstreamClient, UpstreamFailure, call},
    response,
};

/// The timeout for an upstream while another one remains to be tried. It fits into the default 5 s
/// of a client's call.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for the last upstream. The client's call usually reaches its deadline earlier.
const LAST_UPSTREAM_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of each of the two memory budgets, for short and for long responses. A call reserves
/// the size of the largest response that it may get.
const BUDGET_BYTES: usize = 2 * MAX_FORWARDED_BYTES;
/// The least that a call reserves, which also limits the connections to 128.
const MIN_RESERVED_BYTES: usize = 512 << 10;

/// Forwards calls to the upstreams, within a memory budget for their responses.
pub(crate) struct UpstreamForwarder {
    follower: Arc<Follower>,
    /// Short responses have their own budget, so that a transaction never waits behind a listing of
    /// the txpool.
    short_response_budget: Semaphore,
    long_response_budget: Semaphore,
}

impl UpstreamForwarder {
    pub(crate) fn new(follower: Arc<Follower>) -> Self {
        Self {
            follower,
            short_response_budget: Semaphore::new(BUDGET_BYTES),
            long_response_budget: Semaphore::new(BUDGET_BYTES),
        }
    }

    /// Tries the usable upstreams in order, and returns the answers of the first that responds.
    async fn ask_any(&self, calls: ForwardedCalls<'_>) -> Result<Vec<Relayed>, RpcError> {
        let max_response_bytes = calls.max_response_bytes.min(MAX_FORWARDED_BYTES);
        let budget = if max_response_bytes >= MAX_FORWARDED_BYTES / 2 {
            &self.long_response_budget
        } else {
            &self.short_response_budget
        };
        let _memory_permit = budget
            .acquire_many(max_response_bytes.max(MIN_RESERVED_BYTES) as u32)
            .await;

        let usable = Vec::from_iter(self.follower.upstream_roster.lock().usable());
        for (position, index) in usable.iter().enumerate() {
            let upstream = &self.follower.upstreams[*index].endpoint;
            let has_fallback = position + 1 < usable.len();
            let timeout = if has_fallback {
                FAILOVER_TIMEOUT
            } else {
                LAST_UPSTREAM_TIMEOUT
            };

            let limits = RequestLimits {
                timeout,
                max_response_bytes,
            };
            match ask(upstream, &calls, limits).await {
                Ok(answers) => return Ok(answers),
                Err(trouble) => {
                    tracing::debug!(%upstream, %trouble, "a forwarded call has no answer");
                }
            }
        }

        let text = "this follower has no upstream that answers; try again. A transaction may have arrived, so resend the same one";
        Err(RpcError::server(text.into()).because(NO_UPSTREAM))
    }
}

impl axolotl_rpc::Upstream for UpstreamForwarder {
    fn forward<'a>(
        &'a self,
        calls: ForwardedCalls<'a>,
    ) -> BoxFuture<'a, Result<Vec<Relayed>, RpcError>> {
        Box::pin(self.ask_any(calls))
    }
}

/// Returns one upstream's answer to each call.
async fn ask(
    upstream: &UpstreamClient,
    calls: &ForwardedCalls<'_>,
    limits: RequestLimits,
) -> Result<Vec<Relayed>, UpstreamFailure> {
    let requests = calls
        .params_per_call
        .iter()
        .enumerate()
        .map(|(id, params)| call(id, calls.method, params));
    let batch = Value::from_iter(requests);
    let is_single = calls.params_per_call.len() == 1;
    let request = if is_single { &batch[0] } else { &batch };

    let body = upstream.post(request, calls.client, limits).await?;
    response::relayed(
        &body,
        calls.params_per_call.len(),
        &upstream.current_secrets(),
    )
}
