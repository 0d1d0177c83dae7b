//! Executes [merged reads](axolotl_jsonrpc::merged): batches in which a gateway sends the cheap
//! reads of several clients.
//!
//! All calls of a batch run on one blocking thread. A call that is slow, large or faulty is
//! *deferred*: it gets no answer, and the gateway sends it again alone.

use std::time::Instant;

use axolotl_jsonrpc::merged::{DEFERRED, MAX_CALL_BYTES, MAX_READS, is_cheap};
use futures::FutureExt;

use crate::{
    Answer, ErrorKind, RpcError, RpcLimits,
    answers::AnswerBuffer,
    call::RpcCall,
    dispatch,
    envelope::{self, ParsedRpcCall, SingleOrBatch},
    params::Params,
    response,
};

/// A call with a larger result is deferred.
const MAX_RESULT_BYTES: usize = 4 << 10;
/// Once the reply has this size, the remaining calls are deferred. The reply thus stays too small
/// to be charged to the budget for answers.
const FULL_REPLY_BYTES: usize = 14 << 10;

/// Returns how many batches may run at once. Batches have their own permits, so they never wait
/// behind a slow call.
pub(crate) fn max_concurrent_batches(limits: &RpcLimits) -> usize {
    limits.max_concurrent_heavy_calls.div_ceil(2)
}

/// Returns whether a body has the form and size of a batch that a gateway could have merged.
pub(crate) fn is_plausible_batch(body: &[u8]) -> bool {
    body.starts_with(b"[") && body.len() <= MAX_READS * (MAX_CALL_BYTES + 1) + 1
}

/// Answers a batch. Blocks the thread.
pub(crate) fn answer(batch: &RpcCall, body: &[u8], arrived_at: Instant) -> Answer {
    let limits = batch.limits();
    let SingleOrBatch::Batch(calls) = envelope::parse(body, limits.max_batch_calls.min(MAX_READS))?
    else {
        return Err(RpcError::invalid_request("invalid request".into()));
    };

    let batch = batch.nested(limits.merged_batch_timeout);
    let mut reply = AnswerBuffer::reply(&batch.answer_budget);
    for (index, call) in calls.into_iter().enumerate() {
        reply.push(if index == 0 { b"[" } else { b"," })?;
        let has_room = reply.len() < FULL_REPLY_BYTES && !batch.call_deadline.is_expired();
        if has_room
            && let Some((id, result)) = attempt(&batch, ParsedRpcCall::read(call), arrived_at)
        {
            response::write(&mut reply, id, result)?;
        } else {
            reply.push(DEFERRED)?;
        }
    }
    reply.push(b"]")?;
    Ok(reply)
}

/// Executes a call, and returns its ID and result, or `None` to defer it. A deferred call is not
/// counted until the gateway sends it again.
fn attempt<'a>(
    batch: &RpcCall,
    call: ParsedRpcCall<'a>,
    arrived_at: Instant,
) -> Option<(&'a str, Answer)> {
    let id = call.id?;
    let (method, params) = call.method_and_params.ok()?;
    let context = &batch.context;
    let grant = &batch.caller.access_grant;
    if !is_cheap(&method) || !context.access.allows(grant, &method) {
        return None;
    }

    let params = Params::parse(params).ok()?;
    let call = batch.nested(batch.limits().merged_call_timeout);
    let result = dispatch::call(&call, &method, &params).now_or_never()?;

    let result_bytes = match &result {
        Ok(result) => result.len(),
        Err(error) if error.kind == ErrorKind::Reverted => error.message.len() + error.data_bytes(),
        // Defer a call with any other error. The short deadline may have caused the error, and an
        // internal error must name the client's own request, not the merged one.
        Err(_) => return None,
    };
    if result_bytes > MAX_RESULT_BYTES {
        return None;
    }

    grant.count(true);
    context
        .metrics
        .called(&method, result.as_ref().err(), arrived_at.elapsed());
    Some((id, result))
}
