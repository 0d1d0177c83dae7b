//! Forwards clients' calls to the primary upstream, and to the others when that does not answer.
//!
//! Every such call can be repeated: a pool takes a transaction once.

use std::{sync::Arc, time::Duration};

use axolotl_jsonrpc::reasons::NO_UPSTREAM;
use axolotl_rpc::{Forwarded, MAX_FORWARDED_BYTES, Relayed, RpcError};
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::{
    Follower,
    endpoint::{Bounds, Endpoint, Trouble, call},
    response,
};

/// Time for an upstream while there is another one to ask, within a call's default 5 s.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for the last one. The deadline of the client's call usually ends it earlier.
const LAST_TIMEOUT: Duration = Duration::from_secs(30);
/// Memory for short responses, and again for long ones. Each call reserves the most that it may get.
const BUDGET_BYTES: usize = 2 * MAX_FORWARDED_BYTES;
/// The least that a call reserves, which also limits the connections to 128.
const MIN_RESERVED_BYTES: usize = 512 << 10;

pub(crate) struct Forwarding {
    follower: Arc<Follower>,
    /// For short answers, so that a transaction never waits behind a listing of the pool.
    short: Semaphore,
    long: Semaphore,
}

impl Forwarding {
    pub(crate) fn new(follower: Arc<Follower>) -> Self {
        Self {
            follower,
            short: Semaphore::new(BUDGET_BYTES),
            long: Semaphore::new(BUDGET_BYTES),
        }
    }

    async fn ask_any(&self, calls: Forwarded<'_>) -> Result<Vec<Relayed>, RpcError> {
        let bytes = calls.max_bytes.min(MAX_FORWARDED_BYTES);
        let budget = if bytes >= MAX_FORWARDED_BYTES / 2 {
            &self.long
        } else {
            &self.short
        };
        let _memory = budget
            .acquire_many(bytes.max(MIN_RESERVED_BYTES) as u32)
            .await;
        let usable = Vec::from_iter(self.follower.roster.lock().usable());
        for (place, index) in usable.iter().enumerate() {
            let upstream = &self.follower.upstreams[*index].endpoint;
            let time = if place + 1 < usable.len() {
                FAILOVER_TIMEOUT
            } else {
                LAST_TIMEOUT
            };
            match ask(upstream, &calls, Bounds { time, bytes }).await {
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

impl axolotl_rpc::Upstream for Forwarding {
    fn forward<'a>(
        &'a self,
        calls: Forwarded<'a>,
    ) -> BoxFuture<'a, Result<Vec<Relayed>, RpcError>> {
        Box::pin(self.ask_any(calls))
    }
}

/// Returns one upstream's answer to each call.
async fn ask(
    upstream: &Endpoint,
    calls: &Forwarded<'_>,
    bounds: Bounds,
) -> Result<Vec<Relayed>, Trouble> {
    let all = calls.params.iter().enumerate();
    let batch = Value::from_iter(all.map(|(id, params)| call(id, calls.method, params)));
    let is_single = calls.params.len() == 1;
    let body = upstream
        .post(
            if is_single { &batch[0] } else { &batch },
            calls.client,
            bounds,
        )
        .await?;
    response::relayed(&body, calls.params.len(), &upstream.current_secrets())
}
