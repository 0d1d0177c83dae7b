//! Tells gateways from clients. On a moved chain only a gateway gets `null` for an unknown hash,
//! because it goes on to ask the old history.

#[cfg(test)]
mod tests;

use axolotl_common::head_mark::HEAD_HEADER;
use axolotl_jsonrpc::GATEWAY_HEADER;
use axolotl_shares::FORWARDED_FOR;
use axum::http::{HeaderMap, header};

/// Returns whether a request comes from a gateway.
pub(super) fn is_gateway(headers: &HeaderMap) -> bool {
    headers.contains_key(GATEWAY_HEADER) || is_read_of_release_0_7(headers)
}

/// Returns whether a request is a read by a gateway of release 0.7, which does not name itself.
///
/// That gateway forwards every read for the client `unknown`, where a proxy names its client's
/// address. A proxy between the gateway and this node only appends to that entry.
fn is_read_of_release_0_7(headers: &HeaderMap) -> bool {
    let text_of = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let farthest_client = text_of(FORWARDED_FOR).and_then(|hops| hops.split(',').next());

    farthest_client == Some("unknown")
        && headers.contains_key(HEAD_HEADER)
        && text_of("accept") == Some("*/*")
        && text_of("content-type") == Some("application/json")
        && !headers.contains_key(header::USER_AGENT)
        && !headers.contains_key(header::ACCEPT_ENCODING)
}
