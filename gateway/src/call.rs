//! Parses and classifies the calls of a client. Most calls only need to be forwarded.
//!
//! A body that cannot be parsed here is forwarded too, so that the node reports the error as geth
//! does.

use std::sync::Arc;

use alloy_consensus::{Transaction as _, TxEnvelope, transaction::SignerRecoverable};
use alloy_eips::eip2718::Decodable2718;
use alloy_primitives::{Address, B256, Bytes as Data, keccak256};
use axolotl_common::json;
use axolotl_jsonrpc::{
    envelope::{self, SingleOrBatch},
    error::RpcError,
    methods::{FilterCall, MethodRouting, routing},
    params::Params,
};
use bytes::Bytes;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};

use crate::ticket::InFlightTicket;

/// Most calls in a batch that the gateway parses. A node refuses larger batches.
const MAX_BATCH: usize = 1_000;
/// No method has more parameters.
const MAX_PARAMS: usize = 8;

/// A signed transaction that a client sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionIdentity {
    pub(crate) hash: B256,
    pub(crate) sender: Address,
    pub(crate) nonce: u64,
}

/// What has to be done with a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// Any node may answer it, and another one if the first does not.
    Read,
    /// A search by address: not every node has the index.
    ByAddress,
    /// A send before admission, whose sender is not recovered yet.
    Signed {
        tx: Box<TxEnvelope>,
        awaits_receipt: bool,
    },
    /// A send that is refused because of overload.
    Shed,
    /// `eth_sendRawTransaction`, admitted.
    Send(TransactionIdentity),
    /// `eth_sendRawTransactionSync`, admitted.
    SendAndWait(TransactionIdentity),
    /// An unknown call that submits something, and so is not repeated.
    Once,
    /// A read of old state, which only some nodes may have.
    History,
    /// A read that depends on the pooled transactions of this account.
    OfAccount(Address),
    /// Like [`Self::OfAccount`], where the answer contains the account's next nonce.
    NextNonce(Address),
    /// A read of the whole pool.
    Pool,
    /// A lookup of a transaction that may be in one pool only.
    Transaction(B256),
    /// A malformed call.
    Invalid(RpcError),
    /// `eth_getTransactionReceipt`.
    Receipt(B256),
    /// A call about a filter.
    Filter(FilterCall),
    /// A method that needs the keys of the development accounts.
    Accounts,
    /// `eth_syncing`.
    Syncing,
    /// `eth_subscribe`.
    Subscribe,
    /// `eth_unsubscribe`.
    Unsubscribe,
    /// A request of the follower whose name has this hash.
    Sync(B256),
}

/// One call of a client.
#[derive(Clone, Debug)]
pub(crate) struct ClientCall {
    /// The call as it was sent.
    pub(crate) raw_json: Bytes,
    /// `id` as it was sent; `None` for a notification.
    pub(crate) id: Option<Box<str>>,
    pub(crate) method: Box<str>,
    /// Parameters as they were sent: `[]` where there are none.
    pub(crate) params: Box<str>,
    pub(crate) kind: CallKind,
    /// Held by an admitted send.
    pub(crate) in_flight_ticket: Option<Arc<InFlightTicket>>,
}

impl ClientCall {
    /// Returns a call that the gateway makes in place of a client's.
    pub(crate) fn new(id: &str, method: &str, params: &Value) -> Self {
        let text = request(id, method, params);
        let params = params.to_string();
        Self {
            raw_json: text,
            id: Some(id.into()),
            method: method.into(),
            kind: CallKind::of(method, &params).unwrap_or(CallKind::Read),
            params: params.into(),
            in_flight_ticket: None,
        }
    }

    /// Reads a call, which is a slice of `body`.
    fn read(body: &Bytes, raw: &RawValue) -> Self {
        let envelope::ParsedRpcCall {
            id,
            method_and_params: content,
        } = envelope::ParsedRpcCall::read(raw);
        let (kind, method, params) = match content {
            Ok((method, params)) => {
                let params = params
                    .map(RawValue::get)
                    .filter(|text| *text != "null")
                    .unwrap_or("[]");
                let kind = CallKind::of(&method, params).unwrap_or(CallKind::Read);
                (kind, method.into(), params)
            }
            Err(error) => (CallKind::Invalid(error), Box::default(), "[]"),
        };
        Self {
            raw_json: body.slice_ref(raw.get().as_bytes()),
            id: id.map(Into::into),
            method,
            params: params.into(),
            in_flight_ticket: None,
            kind,
        }
    }

    /// Splits the parameters as a node does.
    pub(crate) fn positional(&self) -> Result<Params<'_>, RpcError> {
        let params = Params::parse(serde_json::from_str(&self.params).ok())?;
        params.decoded_bytes()?;
        Ok(params)
    }

    /// Returns the account whose nonce the call reads, if it reads one.
    pub(crate) fn nonce_account(&self) -> Option<Address> {
        match routing(&self.method) {
            Some(MethodRouting::Nonce) => param(&self.params, 0),
            _ => None,
        }
    }

    /// Reads the parameters.
    pub(crate) fn params<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        json::from_slice(self.params.as_bytes())
    }
}

/// Decodes one parameter. The others are only skipped, so that no JSON tree is built from a
/// client's input.
fn param<'a, T: Deserialize<'a>>(params: &'a str, index: usize) -> Option<T> {
    let SingleOrBatch::Batch(list) = envelope::parse(params.as_bytes(), MAX_PARAMS).ok()? else {
        return None;
    };
    serde_json::from_str(list.get(index)?.get()).ok()
}

impl CallKind {
    /// Classifies a call. Returns `None` for invalid parameters, which any node can report.
    fn of(method: &str, params: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Unsigned {
            from: Address,
        }

        // Approvals spread by gossip. Route their writes and reads to the same node, that of the
        // zero address, so that a client reads what it has written.
        let concerns_approvals = method == "axolotl_approveChange"
            || (method == "axolotl_status" && params.contains("true"));
        if concerns_approvals {
            return Some(Self::OfAccount(Address::ZERO));
        }

        let Some(routing) = routing(method) else {
            // A node of a later release may know this method.
            return method.starts_with("eth_send").then_some(Self::Once);
        };

        let signed = |awaits_receipt| {
            let tx = TxEnvelope::decode_2718_exact(&param::<Data>(params, 0)?).ok()?;
            Some(Self::Signed {
                tx: Box::new(tx),
                awaits_receipt,
            })
        };
        let state_read = |block_index| match param::<&RawValue>(params, block_index)
            .map(RawValue::get)
        {
            None | Some("null" | "\"latest\"" | "\"pending\"" | "\"safe\"" | "\"finalized\"") => {
                Self::Read
            }
            Some(_) => Self::History,
        };

        Some(match routing {
            MethodRouting::Any if method == "eth_syncing" => Self::Syncing,
            MethodRouting::Any => Self::Read,
            MethodRouting::State { block } => state_read(block),
            MethodRouting::Replay => Self::History,
            MethodRouting::AddressIndex => Self::ByAddress,
            MethodRouting::Send => signed(false)?,
            MethodRouting::SendAndWait => signed(true)?,
            MethodRouting::Nonce if param(params, 1) != Some("pending") => state_read(1),
            MethodRouting::Nonce => Self::NextNonce(param(params, 0)?),
            MethodRouting::PoolOfAccount => Self::OfAccount(param(params, 0)?),
            MethodRouting::Fill => Self::NextNonce(param::<Unsigned>(params, 0)?.from),
            MethodRouting::Pool => Self::Pool,
            MethodRouting::Transaction => Self::Transaction(param(params, 0)?),
            MethodRouting::Receipt => Self::Receipt(param(params, 0)?),
            MethodRouting::Filter(call) => Self::Filter(call),
            MethodRouting::Subscribe => Self::Subscribe,
            MethodRouting::Unsubscribe => Self::Unsubscribe,
            MethodRouting::Signer => Self::Accounts,
            MethodRouting::Sync => {
                Self::Sync(keccak256(param::<&str>(params, 1).unwrap_or_default()))
            }
        })
    }

    /// Recovers the sender of a [`Self::Signed`]. With an invalid signature the call becomes a
    /// [`Self::Read`], because any node can report that error.
    pub(crate) fn recover_sender(&mut self) {
        if let Self::Signed { tx, awaits_receipt } = self {
            *self = match TransactionIdentity::recover(tx) {
                Some(sent) if *awaits_receipt => Self::SendAndWait(sent),
                Some(sent) => Self::Send(sent),
                None => Self::Read,
            };
        }
    }

    /// Returns whether the call can be forwarded as it is, together with the rest of its batch.
    pub(crate) fn is_plain(
        &self,
        is_recent: impl Fn(&B256) -> bool,
        has_accounts: bool,
        can_subscribe: bool,
    ) -> bool {
        match self {
            Self::Read => true,
            Self::Receipt(hash) | Self::Transaction(hash) => !is_recent(hash),
            Self::Accounts => !has_accounts,
            Self::Subscribe | Self::Unsubscribe => !can_subscribe,
            _ => false,
        }
    }
}

impl TransactionIdentity {
    /// Reads a raw transaction; `None` when no node would take it.
    pub(crate) fn read(raw: &[u8]) -> Option<Self> {
        Self::recover(&TxEnvelope::decode_2718_exact(raw).ok()?)
    }

    fn recover(envelope: &TxEnvelope) -> Option<Self> {
        Some(Self {
            hash: *envelope.tx_hash(),
            sender: envelope.recover_signer().ok()?,
            nonce: envelope.nonce(),
        })
    }
}

/// Returns the text of a call.
pub(crate) fn request(id: &str, method: &str, params: &Value) -> Bytes {
    format!("{{\"jsonrpc\":\"2.0\",\"id\":{id},\"method\":\"{method}\",\"params\":{params}}}")
        .into()
}

/// The calls of a body.
pub(crate) enum RequestCalls {
    One(Box<ClientCall>),
    Batch(Vec<ClientCall>),
    /// A body that cannot be parsed. A node reports what is wrong with it.
    Unreadable,
}

impl RequestCalls {
    /// Reads a body.
    pub(crate) fn read(body: &Bytes) -> Self {
        let read = |raw| ClientCall::read(body, raw);
        match envelope::parse(body, MAX_BATCH) {
            Ok(SingleOrBatch::Single(call)) => Self::One(read(call).into()),
            Ok(SingleOrBatch::Batch(calls)) => Self::Batch(calls.into_iter().map(read).collect()),
            Err(_) => Self::Unreadable,
        }
    }

    /// Returns the calls that could be read.
    pub(crate) fn as_mut_slice(&mut self) -> &mut [ClientCall] {
        match self {
            Self::One(call) => std::slice::from_mut(call),
            Self::Batch(calls) => calls,
            Self::Unreadable => &mut [],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(method: &str, params: &str) -> CallKind {
        let mut kind = CallKind::of(method, params).unwrap_or(CallKind::Read);
        kind.recover_sender();
        kind
    }

    #[test]
    fn calls_are_classified_by_method_and_parameters() {
        // The transfer of the README, signed by the last development account.
        let raw = "0x02f874821e6180843b9aca0084b2d05e0082520894f39fd6e51aad88f6f4ce6ab8827279cfffb92266880de0b6b3a764000080c001a023a336962989dfee013c5b6955db2219c44096e69f6efc58a515c17de59e403fa01092af40f3f39661b42f00472afb3211626c8e779be0392c0b8be5cb3fdd3b28";
        let CallKind::Send(sent) = kind("eth_sendRawTransaction", &format!("[\"{raw}\"]")) else {
            panic!("not seen");
        };
        let (sender, hash) = (sent.sender.to_string(), sent.hash.to_string());
        assert_eq!(sender, "0xa0Ee7A142d267C1f36714E4a8F75612F20a79720");
        assert_eq!(
            hash,
            "0xb022e039fdeacef065eb542eddb012c629948137a529a74fa21a58c7558fd3cc"
        );
        assert_eq!(sent.nonce, 0);

        let account = "\"0x70997970C51812dc3A010C7d01b50e0d17dc79C8\"";
        let nonce = |block: &str| kind("eth_getTransactionCount", &format!("[{account}{block}]"));
        assert!(matches!(nonce(",\"pending\""), CallKind::NextNonce(_)));
        for other in ["", ",\"latest\"", ",null"] {
            assert_eq!(nonce(other), CallKind::Read, "{other}");
        }
        for (method, params, expected) in [
            ("eth_blockNumber", "[]", CallKind::Read),
            ("axolotl_status", "[]", CallKind::Read),
            (
                "axolotl_status",
                "[true]",
                CallKind::OfAccount(Address::ZERO),
            ),
            (
                "axolotl_approveChange",
                "[]",
                CallKind::OfAccount(Address::ZERO),
            ),
            ("eth_sendRawTransaction", "[\"0x12\"]", CallKind::Read),
            ("eth_sendRawTransaction", "{}", CallKind::Read),
            ("eth_sendRawTransactionSync", "[]", CallKind::Read),
            ("eth_sendBundle", "[]", CallKind::Once),
            ("eth_call", r#"[{},"latest"]"#, CallKind::Read),
            ("eth_call", r#"[{},"0x1"]"#, CallKind::History),
            ("eth_getStorageAt", r#"["0x","0x1",{}]"#, CallKind::History),
            ("eth_getTransactionReceipt", "[\"0x12\"]", CallKind::Read),
            (
                "eth_getFilterChanges",
                "[]",
                CallKind::Filter(FilterCall::Changes),
            ),
            ("eth_accounts", "[]", CallKind::Accounts),
            ("eth_subscribe", "[]", CallKind::Subscribe),
        ] {
            assert_eq!(kind(method, params), expected, "{method} {params}");
        }
    }

    #[test]
    fn a_body_is_split_into_calls_unless_it_is_malformed_or_too_long() {
        let count = |body: &str| match RequestCalls::read(&Bytes::copy_from_slice(body.as_bytes()))
        {
            RequestCalls::One(call) => (1, call.id.map(String::from)),
            RequestCalls::Batch(calls) => (100 + calls.len(), None),
            RequestCalls::Unreadable => (0, None),
        };
        assert_eq!(
            count(r#"{"id":null,"method":"a"}"#),
            (1, Some("null".into()))
        );
        assert_eq!(count(r#" {"jsonrpc":"2.0","method":"a"}"#), (1, None));
        assert_eq!(count(r#" [{"method":"a"}, {"method":"b"}]"#).0, 102);
        assert_eq!(count(r#"[1, {"method":1}]"#).0, 102);
        let many = |n: usize| format!("[{}]", vec![r#"{"method":"a"}"#; n].join(","));
        assert_eq!(count(&many(MAX_BATCH)).0, 100 + MAX_BATCH);
        for body in ["", "{", "[]", &many(MAX_BATCH + 1)] {
            assert_eq!(count(body).0, 0, "{body:.40}");
        }
    }
}
