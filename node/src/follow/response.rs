//! Reads the JSON-RPC responses of an upstream, which may be hostile. Performs no I/O.

use axolotl_common::abandonment::BranchPoint;
use axolotl_network::speed::max_transferred_bytes;
use axolotl_rpc::{Relayed, RpcError, followers::protocol};
use axolotl_service::url_secrets::UrlSecrets;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::endpoint::UpstreamFailure;

/// The length of the longest reason code that is passed on from an upstream's error.
const MAX_REASON_BYTES: usize = 64;

/// A JSON-RPC error, with secrets removed from its message so that it can be shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UpstreamRpcError {
    pub(super) code: i64,
    pub(crate) message: String,
    pub(super) reason: Option<String>,
    /// Where the upstream says that the chain has left its branch.
    pub(super) branch_point: Option<BranchPoint>,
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
    branch_point: Option<BranchPoint>,
}

impl<'a> Response<'a> {
    fn outcome(self, secrets: &UrlSecrets) -> Result<&'a RawValue, UpstreamRpcError> {
        let Some(error) = self.error else {
            return Ok(self.result.unwrap_or(RawValue::NULL));
        };

        let data = error
            .data
            .and_then(|data| serde_json::from_str::<ErrorData>(data.get()).ok());
        let branch_point = data.as_ref().and_then(|data| data.branch_point);
        let reason = data.map(|data| data.reason);
        Err(UpstreamRpcError {
            code: error.code,
            message: secrets.quote(error.message.as_bytes()),
            reason: reason.filter(|reason| reason.len() <= MAX_REASON_BYTES),
            branch_point,
        })
    }
}

/// Returns the JSON-RPC error in the response to a failed request, if there is one.
pub(crate) fn refusal(body: &[u8], secrets: &UrlSecrets) -> Option<UpstreamRpcError> {
    let response: Response<'_> = serde_json::from_slice(body).ok()?;
    response.outcome(secrets).err()
}

/// Returns the Borsh-encoded answer to a sync request.
pub(crate) fn sync_answer(body: &[u8], secrets: &UrlSecrets) -> Result<Vec<u8>, UpstreamFailure> {
    let response: Response<'_> =
        serde_json::from_slice(body).map_err(|_| UpstreamFailure::Malformed)?;
    let result = response
        .outcome(secrets)
        .map_err(UpstreamFailure::Refused)?;

    let text: String =
        serde_json::from_str(result.get()).map_err(|_| UpstreamFailure::Malformed)?;
    if body.len() > max_transferred_bytes(text.len()) {
        return Err(UpstreamFailure::TooLarge);
    }
    protocol::bytes_of(&text).ok_or(UpstreamFailure::Malformed)
}

/// Returns the answer to each of `call_count` calls, whose IDs count from 0. A single call is
/// not sent as a batch, so its response is not an array.
pub(crate) fn relayed(
    body: &[u8],
    call_count: usize,
    secrets: &UrlSecrets,
) -> Result<Vec<Relayed>, UpstreamFailure> {
    let responses = match call_count {
        1 => serde_json::from_slice(body).map(|response| vec![response]),
        _ => serde_json::from_slice::<Vec<Response<'_>>>(body),
    };
    let mut responses = responses.map_err(|_| UpstreamFailure::Malformed)?;

    // The responses of a batch may come in any order, but each call must have exactly one.
    responses.sort_by_key(|response| response.id);
    let ids = responses.iter().map(|response| response.id);
    if !ids.eq((0..call_count).map(Some)) {
        return Err(UpstreamFailure::Malformed);
    }

    let relay = |response: Response<'_>| match response.outcome(secrets) {
        Ok(result) => Ok(result.to_owned()),
        Err(UpstreamRpcError {
            code,
            message,
            reason,
            ..
        }) => Err(RpcError::relayed(code, message, reason.as_deref())),
    };
    Ok(responses.into_iter().map(relay).collect())
}
