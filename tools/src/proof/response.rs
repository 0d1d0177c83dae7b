//! Finds the proof in a saved response of `axolotl_getReceiptProof`.

use axolotl_chain::receipt_proof::ProofError;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;

#[derive(Deserialize)]
struct Response<'a> {
    jsonrpc: Option<IgnoredAny>,
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    error: Option<IgnoredAny>,
}

/// Returns the `result` if `text` is a JSON-RPC response, or a batch with a single response. Fails
/// for a list of another length, and returns any other text unchanged.
pub(super) fn extract_proof(text: &str) -> Result<&str, ProofError> {
    if !text.trim_start().starts_with('[') {
        return result_in(text);
    }
    if let Ok([only]) = serde_json::from_str::<[&RawValue; 1]>(text) {
        return result_in(only.get());
    }

    let Ok(batch) = serde_json::from_str::<Vec<IgnoredAny>>(text) else {
        return Ok(text);
    };
    let detail = format!(
        "it is a list of {} elements, such as the response to a JSON-RPC batch; save each proof in a file of its own",
        batch.len()
    );
    Err(ProofError::Malformed { detail })
}

/// Returns the `result` of a JSON-RPC response, or `text` itself if it is no such response.
fn result_in(text: &str) -> Result<&str, ProofError> {
    let response = serde_json::from_str::<Response<'_>>(text).ok();
    let Some(response) = response.filter(|response| response.jsonrpc.is_some()) else {
        return Ok(text);
    };

    let detail = match (response.result, response.error) {
        (Some(result), _) => return Ok(result.get()),
        (None, Some(_)) => "it is a JSON-RPC response with an error",
        (None, None) => {
            "it is a JSON-RPC response without a result, as for an unknown or pending transaction"
        }
    };
    Err(ProofError::Malformed {
        detail: detail.to_owned(),
    })
}
