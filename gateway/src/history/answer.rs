//! Reads and writes answers that the gateway buffers completely, because it has to check them
//! before a client gets the first byte.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::json;
use axolotl_jsonrpc::{
    answers::{AnswerBudget, AnswerBuffer},
    deadline::CallDeadline,
    envelope::present,
    error::RpcError,
    params::{BoundedVec, FeeHistoryBlockCount},
};
use axolotl_service::http_server::ConnectionTable;
use bytes::Bytes;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use crate::{
    call::ClientCall,
    reply::{Refused, Reply},
};

/// Memory for other answers while the largest one is copied, as at a node.
const OTHER_ANSWERS_BYTES: usize = 16 << 20;
/// Largest error object. Decoding an error takes several times its size in memory.
pub(super) const MAX_ERROR_BYTES: usize = 256 << 10;
/// Most items of a list: half a gigabyte of logs.
const MAX_ITEMS: usize = 1 << 20;
/// Time for a whole answer: the old node's and then a node's, with room for a failover.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);

/// Limits on answers with old data.
#[derive(Clone)]
pub(super) struct HistoryAnswerLimits {
    pub(super) answer_budget: Arc<AnswerBudget>,
    pub(super) max_bytes: usize,
    pub(super) max_logs: usize,
}

impl HistoryAnswerLimits {
    pub(super) fn new(
        max_bytes: usize,
        max_logs: usize,
        connections: Arc<ConnectionTable>,
    ) -> Self {
        Self {
            answer_budget: AnswerBudget::new(2 * max_bytes + OTHER_ANSWERS_BYTES, connections),
            max_bytes,
            max_logs,
        }
    }

    /// Starts the answer to a call, by writing everything that precedes the result.
    pub(super) fn begin(&self, call: &ClientCall) -> Result<AnswerBuffer, RpcError> {
        let deadline = CallDeadline::at(Instant::now() + ANSWER_TIMEOUT);
        let mut out = AnswerBuffer::result(&self.answer_budget, self.max_bytes, deadline);
        let id = call.id.as_deref().unwrap_or("null");
        out.push(format!(r#"{{"jsonrpc":"2.0","id":{id},"result":"#).as_bytes())?;
        Ok(out)
    }
}

/// Completes an answer after its result.
pub(super) async fn finish(mut out: AnswerBuffer) -> Result<Reply, RpcError> {
    out.push(b"}")?;
    Ok(Reply::from(out).prefetch().await)
}

/// The result of a call as it was sent. It is valid JSON.
pub(crate) struct RawResult(Bytes);

#[derive(Deserialize)]
struct ResponseMembers<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    result: Option<&'a RawValue>,
    #[serde(borrow, default)]
    error: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ItemInBlock {
    /// Hexadecimal in logs, a JSON number in traces.
    block_number: FeeHistoryBlockCount,
}

impl RawResult {
    /// Returns the result or the error in an answer; `None` if it has neither.
    pub(crate) fn read(answer: &Bytes) -> Option<Result<Self, Refused>> {
        let members: ResponseMembers<'_> = serde_json::from_slice(answer).ok()?;
        Some(match members.error.map(RawValue::get) {
            Some(error) if error.len() > MAX_ERROR_BYTES => {
                Err(RpcError::response_too_large().into())
            }
            Some(error) => Err(json::from_slice(error.as_bytes()).ok()?),
            None => Ok(Self(answer.slice_ref(members.result?.get().as_bytes()))),
        })
    }

    /// Wraps JSON that the gateway has written itself.
    pub(super) fn of_json(json: Bytes) -> Self {
        Self(json)
    }

    pub(crate) fn is_null(&self) -> bool {
        self.0 == "null"
    }

    pub(super) fn decode<T: DeserializeOwned>(&self) -> Option<T> {
        json::from_slice(&self.0).ok()
    }

    /// Returns the height of the block of a transaction or receipt.
    pub(crate) fn block_number(&self) -> Option<u64> {
        let item: ItemInBlock = serde_json::from_slice(&self.0).ok()?;
        Some(item.block_number.0)
    }

    /// Returns a list of logs or traces, each with the height of its block.
    pub(crate) fn items(&self) -> Option<Vec<(u64, &str)>> {
        let list: BoundedVec<&RawValue, MAX_ITEMS> = serde_json::from_slice(&self.0).ok()?;
        let items = list.0.into_iter().map(|raw| {
            let item: ItemInBlock = serde_json::from_str(raw.get()).ok()?;
            Some((item.block_number.0, raw.get()))
        });
        items.collect()
    }
}

impl AsRef<[u8]> for RawResult {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
