//! Errors of the JSON-RPC interface: codes, geth's wording, and the reasons inside reverts.

use std::time::Duration;

use alloy_primitives::{B256, Bytes, U256, hex};
use axolotl_common::abandonment::{Abandonment, BranchPoint};
use axolotl_service::{
    audience::Excluded,
    http_server::{
        BodyError,
        websocket::{CloseCode, WebSocketCloseReason, WriterStopReason},
    },
    request_id::RequestId,
};
use hyper::StatusCode;
use serde_json::{Value, json};

use crate::reasons::{ABANDONED_TIMELINE, BLOCK_NOT_HELD};

/// Kinds of errors, with the codes of JSON-RPC 2.0, EIP-1474 and geth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i64)]
pub enum ErrorKind {
    /// The body is not JSON.
    Parse = -32700,
    /// The body is JSON, but not a valid call.
    InvalidRequest = -32600,
    MethodNotFound = -32601,
    /// The parameters do not fit the method.
    InvalidParams = -32602,
    /// The node's own fault; the cause is in its log.
    Internal = -32603,
    /// The call is valid, but cannot be executed.
    Server = -32000,
    /// The call took longer than the node allows.
    Timeout = -32002,
    /// The answer is larger than the node allows.
    ResponseTooLarge = -32003,
    /// The call exceeds a limit of the node.
    Limit = -32005,
    /// The EVM reverted.
    Reverted = 3,
    /// A transaction is in the pool, but in no block yet (EIP-7966).
    NotMined = 4,
    /// The EVM failed, in a simulated call.
    Failed = -32015,
    /// In a simulation, the nonce was already used.
    NonceTooLow = -38010,
    /// In a simulation, nonces before this one are missing.
    NonceTooHigh = -38011,
    /// In a simulation, the fee is below the base fee.
    BaseFeeTooLow = -38012,
    /// In a simulation, the gas limit is below the call's intrinsic gas.
    IntrinsicGas = -38013,
    /// In a simulation, the caller cannot pay.
    InsufficientFunds = -38014,
    /// In a simulation, the block has too little gas left.
    BlockGasLimit = -38015,
    /// Numbers of simulated blocks do not rise.
    BlockNumber = -38020,
    /// Time stamps of simulated blocks do not rise.
    BlockTimestamp = -38021,
    /// In a simulation, the code of a creation is too long.
    InitCodeTooLarge = -38025,
    /// A request asks for more than a single request may.
    ClientLimit = -38026,
}

/// The error object of JSON-RPC 2.0.
///
/// Clients match on the wording, which is geth's; clients written for this node use the code in
/// `data`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RpcError {
    /// The kind, which gives the code.
    pub kind: ErrorKind,
    /// geth's wording.
    pub message: String,
    data: Option<ErrorData>,
}

/// Additional data of an error.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ErrorData {
    /// The revert data of a contract, or the hash of a transaction.
    Output(Bytes),
    /// The stable code of the reason for which a transaction is refused.
    Reason(&'static str),
    /// A reason code relayed from another node, whose release may have other codes.
    Relayed(Box<str>),
    /// Where the chain has left the node's branch. The node's followers need it to refuse too.
    AbandonedAt(BranchPoint),
    /// The id of the request, under which the cause is logged.
    Request(RequestId),
}

impl RpcError {
    /// Creates an error without data.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            data: None,
        }
    }

    /// Creates an error of the kind [`ErrorKind::Parse`].
    pub fn unparsable(error: &serde_json::Error) -> Self {
        Self::new(ErrorKind::Parse, format!("parse error: {error}"))
    }

    /// Creates an error of the kind [`ErrorKind::InvalidRequest`].
    pub fn invalid_request(message: String) -> Self {
        Self::new(ErrorKind::InvalidRequest, message)
    }

    /// Creates an error of the kind [`ErrorKind::MethodNotFound`].
    pub fn method_not_found(method: &str) -> Self {
        let message = format!("the method {method} does not exist/is not available");
        Self::new(ErrorKind::MethodNotFound, message)
    }

    /// Creates an error of the kind [`ErrorKind::InvalidParams`].
    pub fn invalid_params(message: String) -> Self {
        Self::new(ErrorKind::InvalidParams, message)
    }

    /// Creates an error of the kind [`ErrorKind::Server`].
    pub fn server(message: String) -> Self {
        Self::new(ErrorKind::Server, message)
    }

    /// Creates the answer for a caller outside a server's audience. `setting` would give the server
    /// a credential.
    pub fn excluded(excluded: Excluded, setting: &str) -> Self {
        let text = excluded.explain(setting);
        match excluded.rpc_reason() {
            Some(reason) => Self::invalid_request(text).because(reason),
            None => Self::server(text),
        }
    }

    /// Creates the answer for an unknown hash that may belong to a block below `first_height`, where
    /// the known history begins. `null` would tell a payment system that it may pay again.
    pub fn hash_before_history(hash: &B256, first_height: u64) -> Self {
        let message = format!(
            "{hash} is not known: it may be from before block {first_height}, and older blocks are not served here now; ask a \
             gateway or follower whose HISTORY_URL has them, or set WITHOUT=old-history if they are given up"
        );
        Self::server(message).because(BLOCK_NOT_HELD)
    }

    /// Creates [`Self::hash_before_history`] for a transaction. It begins with geth's text, on which
    /// clients keep polling for a transaction that has not reached the pool yet.
    pub fn transaction_before_history(hash: &B256, first_height: u64) -> Self {
        let mut error = Self::hash_before_history(hash, first_height);
        error.message = format!(
            "transaction indexing is in progress or incomplete: {}",
            error.message
        );
        error
    }

    /// Creates the refusal of a node whose blocks do not count as final.
    pub fn abandoned(abandonment: Abandonment) -> Self {
        let error = Self::server(format!("{abandonment}; use an endpoint of that chain"));
        match abandonment {
            Abandonment::Timeline(point) => Self {
                data: Some(ErrorData::AbandonedAt(point)),
                ..error
            },
            Abandonment::Conflict => error.because(ABANDONED_TIMELINE),
        }
    }

    /// Creates an error of the kind [`ErrorKind::Timeout`].
    pub fn timeout(message: String) -> Self {
        Self::new(ErrorKind::Timeout, message)
    }

    /// Creates an error of the kind [`ErrorKind::Limit`].
    pub fn limit(message: String) -> Self {
        Self::new(ErrorKind::Limit, message)
    }

    /// Creates an error of the kind [`ErrorKind::ResponseTooLarge`].
    pub fn response_too_large() -> Self {
        Self::new(ErrorKind::ResponseTooLarge, "response too large")
    }

    /// Creates an error of the kind [`ErrorKind::NotMined`].
    pub fn not_mined(hash: B256, waited: Duration) -> Self {
        let text = format!(
            "The transaction was added to the transaction pool but wasn't processed in {waited:?}"
        );
        Self::new(ErrorKind::NotMined, text).with_data(hash.into())
    }

    /// Returns the HTTP status and the error for a request whose body was not read to its end.
    pub fn unread_body(cause: &BodyError) -> (StatusCode, Self) {
        let text = cause.to_string();
        match cause {
            BodyError::TooLarge { max_bytes } => {
                let text = format!("request too large: at most {max_bytes} bytes");
                (StatusCode::PAYLOAD_TOO_LARGE, Self::invalid_request(text))
            }
            BodyError::Late => (StatusCode::REQUEST_TIMEOUT, Self::timeout(text)),
            BodyError::Broken(_) => (StatusCode::BAD_REQUEST, Self::invalid_request(text)),
            BodyError::NoBytesLeft => (StatusCode::SERVICE_UNAVAILABLE, Self::limit(text)),
        }
    }

    /// Creates an error from another node's answer to a forwarded call. A code that is not listed
    /// here becomes [`ErrorKind::Server`].
    pub fn relayed(code: i64, message: String, reason: Option<&str>) -> Self {
        use ErrorKind::{InvalidParams, Limit, MethodNotFound, ResponseTooLarge, Server, Timeout};

        let preserved_kinds = [
            InvalidParams,
            Limit,
            MethodNotFound,
            ResponseTooLarge,
            Timeout,
        ];
        let kind = preserved_kinds
            .into_iter()
            .find(|kind| *kind as i64 == code);

        Self {
            data: reason.map(|reason| ErrorData::Relayed(reason.into())),
            ..Self::new(kind.unwrap_or(Server), message)
        }
    }

    /// Creates an internal error. The cause is logged, and not sent to the client.
    pub fn internal(cause: impl std::fmt::Display) -> Self {
        tracing::error!(%cause, "a JSON-RPC call failed inside the node");
        Self::new(ErrorKind::Internal, "internal error")
    }

    /// Creates the error for a revert, with the reason decoded from its output.
    pub fn reverted(output: Bytes) -> Self {
        let message = match revert_reason(&output) {
            Some(reason) => format!("execution reverted: {reason}"),
            None => "execution reverted".to_owned(),
        };
        Self {
            data: Some(ErrorData::Output(output)),
            ..Self::new(ErrorKind::Reverted, message)
        }
    }

    /// Adds bytes as `data`.
    pub fn with_data(mut self, data: Bytes) -> Self {
        self.data = Some(ErrorData::Output(data));
        self
    }

    /// Adds the stable name of the reason, as `{"reason": …}` in `data`.
    pub fn because(mut self, reason: &'static str) -> Self {
        self.data = Some(ErrorData::Reason(reason));
        self
    }

    /// Returns the code of the reason, if the error has one.
    pub fn reason(&self) -> Option<&str> {
        match &self.data {
            Some(ErrorData::Reason(reason)) => Some(reason),
            Some(ErrorData::Relayed(reason)) => Some(reason),
            Some(ErrorData::AbandonedAt(_)) => Some(ABANDONED_TIMELINE),
            _ => None,
        }
    }

    /// Adds the id of the request to an internal error, as `{"request": …}` in `data`.
    pub fn of_request(mut self, request: Option<&RequestId>) -> Self {
        if self.kind == ErrorKind::Internal && self.data.is_none() {
            self.data = request.cloned().map(ErrorData::Request);
        }
        self
    }

    /// Returns the code in the error object.
    pub fn code(&self) -> i64 {
        self.kind as i64
    }

    /// Returns the approximate size of `data` in an answer, in bytes.
    pub fn data_bytes(&self) -> usize {
        match &self.data {
            Some(ErrorData::Output(output)) => 2 * output.len(),
            _ => 0,
        }
    }

    /// Returns the error object of JSON-RPC 2.0.
    pub fn to_json(&self) -> Value {
        let mut object = json!({ "code": self.code(), "message": self.message });
        match &self.data {
            Some(ErrorData::Output(output)) => {
                object["data"] = Value::String(hex::encode_prefixed(output));
            }
            Some(ErrorData::Reason(reason)) => object["data"] = json!({ "reason": reason }),
            Some(ErrorData::Relayed(reason)) => object["data"] = json!({ "reason": reason }),
            Some(ErrorData::AbandonedAt(point)) => {
                object["data"] = json!({ "reason": ABANDONED_TIMELINE, "branch_point": point });
            }
            Some(ErrorData::Request(id)) => object["data"] = json!({ "request": id.as_str() }),
            None => {}
        }
        object
    }
}

impl From<RpcError> for WriterStopReason {
    fn from(error: RpcError) -> Self {
        WebSocketCloseReason::new(CloseCode::Again, error.message).into()
    }
}

/// Selector of Solidity's `Error(string)`.
const ERROR_SELECTOR: [u8; 4] = [0x08, 0xc3, 0x79, 0xa0];
/// Selector of Solidity's `Panic(uint256)`.
const PANIC_SELECTOR: [u8; 4] = [0x4e, 0x48, 0x7b, 0x71];
/// Limit on the part of a revert reason that a message quotes. The whole reason is in `data`.
const MAX_REASON_BYTES: usize = 1_024;

/// Decodes the reason in the data of a revert: the text of an `Error(string)`, or geth's message
/// for a `Panic(uint256)`.
pub fn revert_reason(data: &[u8]) -> Option<String> {
    let (selector, body) = data.split_first_chunk::<4>()?;
    match *selector {
        ERROR_SELECTOR => {
            // The ABI encodes a string as an offset, at which its length and its bytes follow.
            let offset = read_abi_usize(body, 0)?;
            let length = read_abi_usize(body, offset)?;
            let start = offset.checked_add(32)?;
            let text = body.get(start..start.checked_add(length)?)?;
            let text = &text[..text.len().min(MAX_REASON_BYTES)];
            Some(String::from_utf8_lossy(text).into_owned())
        }
        PANIC_SELECTOR => {
            let code = U256::from_be_slice(body.get(..32)?);
            Some(match panic_reason(code.saturating_to()) {
                Some(reason) => reason.to_owned(),
                None => format!("unknown panic code: {code:#x}"),
            })
        }
        _ => None,
    }
}

/// Reads the 32-byte word at `offset`, if it fits a `usize`.
fn read_abi_usize(body: &[u8], offset: usize) -> Option<usize> {
    let word = body.get(offset..offset.checked_add(32)?)?;
    usize::try_from(U256::from_be_slice(word)).ok()
}

/// Returns the meaning of a panic code (Solidity documentation, "Panic via assert and Error via
/// require").
fn panic_reason(code: u64) -> Option<&'static str> {
    Some(match code {
        0x00 => "generic panic",
        0x01 => "assert(false)",
        0x11 => "arithmetic underflow or overflow",
        0x12 => "division or modulo by zero",
        0x21 => "enum overflow",
        0x22 => "invalid encoded storage byte array accessed",
        0x31 => "out-of-bounds array access; popping on an empty array",
        0x32 => "out-of-bounds access of an array or bytesN",
        0x41 => "out of memory",
        0x51 => "uninitialized function",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_error(text: &str) -> Vec<u8> {
        let mut data = ERROR_SELECTOR.to_vec();
        data.extend(U256::from(32).to_be_bytes::<32>());
        data.extend(U256::from(text.len()).to_be_bytes::<32>());
        data.extend(text.as_bytes());
        data.resize(4 + 64 + text.len().next_multiple_of(32), 0);
        data
    }

    fn encode_panic(code: u64) -> Vec<u8> {
        let mut data = PANIC_SELECTOR.to_vec();
        data.extend(U256::from(code).to_be_bytes::<32>());
        data
    }

    #[test]
    fn a_revert_error_includes_the_decoded_reason_or_panic_code() {
        let error = RpcError::reverted(encode_error("insufficient balance").into());
        assert_eq!(error.code(), 3);
        assert_eq!(
            error.to_string(),
            "execution reverted: insufficient balance"
        );
        assert!(
            error.to_json()["data"]
                .as_str()
                .unwrap()
                .starts_with("0x08c379a0")
        );

        let overflow = RpcError::reverted(encode_panic(0x11).into());
        assert_eq!(
            overflow.to_string(),
            "execution reverted: arithmetic underflow or overflow"
        );
        let unknown = RpcError::reverted(encode_panic(0x99).into());
        assert_eq!(
            unknown.to_string(),
            "execution reverted: unknown panic code: 0x99"
        );

        let silent = RpcError::reverted(Bytes::new());
        assert_eq!(silent.to_string(), "execution reverted");
        assert_eq!(silent.to_json()["data"], "0x");
    }

    #[test]
    fn malformed_revert_data_has_no_reason() {
        let whole = encode_error("abc");
        for length in 0..4 + 64 + 3 {
            assert_eq!(revert_reason(&whole[..length]), None, "{length} bytes");
        }
        let mut huge_offset = whole.clone();
        huge_offset[4..36].fill(0xff);
        assert_eq!(revert_reason(&huge_offset), None);
        let mut huge_length = whole;
        huge_length[36..68].fill(0xff);
        assert_eq!(revert_reason(&huge_length), None);
        assert_eq!(revert_reason(&[1, 2, 3, 4, 5]), None);
    }

    #[test]
    fn the_data_field_of_an_error_carries_its_reason_code_or_request_id() {
        let error = RpcError::server("nonce too low".into()).because("nonce_too_low");
        let expected = json!({
            "code": -32000,
            "message": "nonce too low",
            "data": { "reason": "nonce_too_low" },
        });
        assert_eq!(error.to_json(), expected);
        let id = RequestId::generate();
        let failed = RpcError::internal("a disk failed").of_request(Some(&id));
        assert_eq!(failed.to_json()["data"]["request"], id.as_str());
        let plain = RpcError::method_not_found("eth_x");
        let plain = plain.of_request(Some(&id)).to_json();
        let message = "the method eth_x does not exist/is not available";
        assert_eq!(plain, json!({ "code": -32601, "message": message }));
    }
}
