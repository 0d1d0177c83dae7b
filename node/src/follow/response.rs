//! Reads the JSON-RPC responses of an upstream, which may be hostile. Pure.

use axolotl_network::speed::max_transferred_bytes;
use axolotl_rpc::{Relayed, RpcError, followers::protocol};
use axolotl_service::url_secrets::Secrets;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::endpoint::Trouble;

/// Longest code of a reason that is passed on.
const MAX_REASON_BYTES: usize = 64;

/// A JSON-RPC error, in a form that can be shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UpstreamRpcError {
    pub(super) code: i64,
    pub(crate) message: String,
    pub(super) reason: Option<String>,
}

#[derive(Deserialize)]
struct Response<'a> {
    id: Option<usize>,
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    #[serde(borrow)]
    error: Option<ErrorObject<'a>>,
}

#[derive(Deserialize)]
struct ErrorObject<'a> {
    code: i64,
    message: String,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct ErrorData {
    reason: String,
}

impl<'a> Response<'a> {
    fn outcome(self, secrets: &Secrets) -> Result<&'a RawValue, UpstreamRpcError> {
        let Some(error) = self.error else {
            return Ok(self.result.unwrap_or(RawValue::NULL));
        };

        let data = error.data.map(RawValue::get);
        let data = data.and_then(|data| serde_json::from_str::<ErrorData>(data).ok());
        let reason = data.map(|data| data.reason);
        Err(UpstreamRpcError {
            code: error.code,
            message: secrets.quote(error.message.as_bytes()),
            reason: reason.filter(|reason| reason.len() <= MAX_REASON_BYTES),
        })
    }
}

/// Returns the error in the body of a failed request, if that has one.
pub(crate) fn refusal(body: &[u8], secrets: &Secrets) -> Option<UpstreamRpcError> {
    let response: Response<'_> = serde_json::from_slice(body).ok()?;
    response.outcome(secrets).err()
}

/// Returns the borsh form of the answer to a sync request.
pub(crate) fn sync_answer(body: &[u8], secrets: &Secrets) -> Result<Vec<u8>, Trouble> {
    let response: Response<'_> = serde_json::from_slice(body).map_err(|_| Trouble::Malformed)?;
    let result = response.outcome(secrets).map_err(Trouble::Refused)?;

    let text: String = serde_json::from_str(result.get()).map_err(|_| Trouble::Malformed)?;
    if body.len() > max_transferred_bytes(text.len()) {
        return Err(Trouble::TooLarge);
    }
    protocol::bytes_of(&text).ok_or(Trouble::Malformed)
}

/// Returns the answer to each of `call_count` calls, whose IDs count from 0. One call is no batch.
pub(crate) fn relayed(
    body: &[u8],
    call_count: usize,
    secrets: &Secrets,
) -> Result<Vec<Relayed>, Trouble> {
    let responses = match call_count {
        1 => serde_json::from_slice(body).map(|response| vec![response]),
        _ => serde_json::from_slice::<Vec<Response<'_>>>(body),
    };
    let mut responses = responses.map_err(|_| Trouble::Malformed)?;

    responses.sort_by_key(|response| response.id);
    let ids = responses.iter().map(|response| response.id);
    if !ids.eq((0..call_count).map(Some)) {
        return Err(Trouble::Malformed);
    }

    let relay = |response: Response<'_>| match response.outcome(secrets) {
        Ok(result) => Ok(result.to_owned()),
        Err(UpstreamRpcError {
            code,
            message,
            reason,
        }) => Err(RpcError::relayed(code, message, reason.as_deref())),
    };
    Ok(responses.into_iter().map(relay).collect())
}
