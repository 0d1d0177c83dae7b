//! Executes [merged reads](axolotl_jsonrpc::merged): all calls of a batch on one blocking thread.

use std::time::Instant;

use axolotl_jsonrpc::merged::{DEFERRED, MAX_CALL_BYTES, MAX_READS, is_cheap};
use futures::FutureExt;

use crate::{
    Answer, ErrorKind, RpcError, RpcLimits,
    answers::AnswerBuffer,
    call::RpcCall,
    dispatch,
    envelope::{self, Body, Call},
    params::Params,
    response,
};

/// Largest result of one call, bytes.
const MAX_RESULT_BYTES: usize = 4 << 10;
/// Calls are deferred once the answer has this size, which keeps it outside of the budget for answers.
const FULL_BYTES: usize = 14 << 10;

/// Returns how many batches run at one time. They have places of their own, so they never wait behind a slow call.
pub(crate) fn places(limits: &RpcLimits) -> usize {
    limits.max_heavy_calls.div_ceil(2)
}

/// Returns whether a body is a batch that a gateway may have made.
pub(crate) fn fits(body: &[u8]) -> bool {
    body.starts_with(b"[") && body.len() <= MAX_READS * (MAX_CALL_BYTES + 1) + 1
}

/// Answers a batch. Blocks the thread.
pub(crate) fn answer(batch: &RpcCall, body: &[u8], arrived: Instant) -> Answer {
    let limits = batch.limits();
    let Body::Batch(calls) = envelope::parse(body, limits.max_batch.min(MAX_READS))? else {
        return Err(RpcError::invalid_request("invalid request".into()));
    };
    let batch = batch.nested(limits.merged_timeout);
    let mut reply = AnswerBuffer::reply(&batch.answers);
    for (index, call) in calls.into_iter().enumerate() {
        reply.push(if index == 0 { b"[" } else { b"," })?;
        let has_room = reply.len() < FULL_BYTES && !batch.call_deadline.is_over();
        if has_room && let Some((id, result)) = attempt(&batch, Call::read(call), arrived) {
            response::write(&mut reply, id, result)?;
        } else {
            reply.push(DEFERRED)?;
        }
    }
    reply.push(b"]")?;
    Ok(reply)
}

/// Returns the id and result of a call; `None` defers the call, which is counted when it comes again.
fn attempt<'a>(batch: &RpcCall, call: Call<'a>, arrived: Instant) -> Option<(&'a str, Answer)> {
    let (id, (method, params)) = (call.id?, call.content.ok()?);
    let (context, grant) = (&batch.context, &batch.caller.grant);
    if !is_cheap(&method) || !context.access.allows(grant, &method) {
        return None;
    }
    let params = Params::parse(params).ok()?;
    let call = batch.nested(batch.limits().merged_call_timeout);
    let result = dispatch::call(&call, &method, &params).now_or_never()?;
    let bytes = match &result {
        Ok(result) => result.len(),
        Err(error) if error.kind == ErrorKind::Reverted => error.message.len() + error.data_bytes(),
        // The short deadline may be the cause, and an internal error must name its own request.
        Err(_) => return None,
    };
    if bytes > MAX_RESULT_BYTES {
        return None;
    }
    grant.count(true);
    context
        .metrics
        .called(&method, result.as_ref().err(), arrived.elapsed());
    Some((id, result))
}
