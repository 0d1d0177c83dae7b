//! What a client asks for: only some calls need more than to be passed on.
//!
//! A body that cannot be read here is passed on as well: the node says what is wrong with it, as geth does.

use std::{borrow::Cow, fmt};

use alloy_consensus::{Transaction as _, TxEnvelope, transaction::SignerRecoverable};
use alloy_eips::eip2718::Decodable2718;
use alloy_primitives::{Address, B256, Bytes as Data};
use axolotl_common::json;
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

/// Most calls in a batch that is looked into, as at a node, which refuses larger ones.
const MAX_BATCH: usize = 1_000;
/// Longest `id`, bytes of JSON, as at a node, which refuses longer ones. Answers repeat it.
const MAX_ID_BYTES: usize = 1_024;

/// The parts of a call.
#[derive(Deserialize)]
struct Parts<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    id: Option<&'a RawValue>,
    #[serde(borrow)]
    method: Cow<'a, str>,
    #[serde(borrow, default)]
    params: Option<&'a RawValue>,
}

/// Reads a member that is present, even if it is `null`.
fn present<'de: 'a, 'a, D: Deserializer<'de>>(d: D) -> Result<Option<&'a RawValue>, D::Error> {
    <&'a RawValue>::deserialize(d).map(Some)
}

/// A signed transaction that a client sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sent {
    pub(crate) hash: B256,
    pub(crate) sender: Address,
    pub(crate) nonce: u64,
}

/// A call about a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FilterCall {
    NewLogs,
    NewBlocks,
    NewTransactions,
    Changes,
    AllLogs,
    Uninstall,
}

/// What has to be done with a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Any node may answer it, and another one if the first does not.
    Read,
    /// `axolotl_getTransactionsByAddress`: not every node can answer it.
    ByAddress,
    /// `eth_sendRawTransaction`, readable.
    Send(Sent),
    /// A call that hands something in, and that is not understood here: one node is asked, once.
    Once,
    /// `eth_getTransactionCount` with the block `pending`.
    PendingNonce(Address),
    /// `eth_getTransactionReceipt`.
    Receipt(B256),
    /// A call about a filter.
    Filter(FilterCall),
    /// A method that needs the keys of the development accounts.
    Accounts,
    /// `eth_subscribe`.
    Subscribe,
    /// `eth_unsubscribe`.
    Unsubscribe,
}

/// One call of a client.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    /// The call as it was sent.
    pub(crate) text: Bytes,
    /// `id` as it was sent; `None` for a notification.
    pub(crate) id: Option<Box<str>>,
    pub(crate) method: Box<str>,
    /// Parameters as they were sent: `[]` where there are none.
    pub(crate) params: Box<str>,
    pub(crate) kind: Kind,
}

impl Call {
    /// Reads a call; `None` when only a node can say what is wrong with it.
    pub(crate) fn read(text: Bytes) -> Option<Self> {
        let parts: Parts<'_> = serde_json::from_slice(&text).ok()?;
        if parts.id.is_some_and(|id| id.get().len() > MAX_ID_BYTES) {
            return None;
        }
        let params = parts.params.map_or("[]", RawValue::get);
        let kind = Kind::of(&parts.method, params);
        Some(Self {
            id: parts.id.map(|id| id.get().into()),
            method: parts.method.as_ref().into(),
            params: params.into(),
            kind,
            text,
        })
    }

    /// Reads the parameters.
    pub(crate) fn params<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        json::from_slice(self.params.as_bytes())
    }
}

impl Kind {
    fn of(method: &str, params: &str) -> Self {
        match method {
            "eth_sendRawTransaction" => match serde_json::from_str::<(Data,)>(params) {
                Ok((raw,)) => Sent::read(&raw).map_or(Self::Read, Self::Send),
                // Nothing that a node would take.
                Err(_) => Self::Read,
            },
            "eth_getTransactionCount" => match serde_json::from_str::<(Address, &str)>(params) {
                Ok((account, "pending")) => Self::PendingNonce(account),
                _ => Self::Read,
            },
            "eth_getTransactionReceipt" => serde_json::from_str::<(B256,)>(params)
                .map_or(Self::Read, |(hash,)| Self::Receipt(hash)),
            "axolotl_getTransactionsByAddress" => Self::ByAddress,
            "eth_newFilter" => Self::Filter(FilterCall::NewLogs),
            "eth_newBlockFilter" => Self::Filter(FilterCall::NewBlocks),
            "eth_newPendingTransactionFilter" => Self::Filter(FilterCall::NewTransactions),
            "eth_getFilterChanges" => Self::Filter(FilterCall::Changes),
            "eth_getFilterLogs" => Self::Filter(FilterCall::AllLogs),
            "eth_uninstallFilter" => Self::Filter(FilterCall::Uninstall),
            "eth_accounts"
            | "eth_requestAccounts"
            | "eth_sendTransaction"
            | "eth_signTransaction"
            | "eth_sign"
            | "personal_sign"
            | "eth_signTypedData"
            | "eth_signTypedData_v4" => Self::Accounts,
            "eth_subscribe" => Self::Subscribe,
            "eth_unsubscribe" => Self::Unsubscribe,
            other if other.starts_with("eth_send") => Self::Once,
            _ => Self::Read,
        }
    }

    /// Whether the call can be passed on together with others of its batch. `is_notified`: the client can subscribe.
    pub(crate) fn is_plain(
        &self,
        is_recent: impl Fn(&B256) -> bool,
        has_accounts: bool,
        is_notified: bool,
    ) -> bool {
        match self {
            Self::Read => true,
            Self::Receipt(hash) => !is_recent(hash),
            Self::Accounts => !has_accounts,
            Self::Subscribe | Self::Unsubscribe => !is_notified,
            _ => false,
        }
    }
}

impl Sent {
    /// Reads a raw transaction; `None` when no node would take it.
    pub(crate) fn read(raw: &[u8]) -> Option<Self> {
        let envelope = TxEnvelope::decode_2718_exact(raw).ok()?;
        Some(Self {
            hash: *envelope.tx_hash(),
            sender: envelope.recover_signer().ok()?,
            nonce: envelope.nonce(),
        })
    }
}

/// The calls of a body.
pub(crate) enum Calls {
    One(Box<Call>),
    Batch(Vec<Call>),
    /// Only a node can say what is wrong.
    Unreadable,
}

impl Calls {
    /// Reads a body.
    pub(crate) fn read(body: &Bytes) -> Self {
        let first = body.iter().find(|byte| !byte.is_ascii_whitespace());
        if first != Some(&b'[') {
            return Call::read(body.clone())
                .map_or(Self::Unreadable, |call| Self::One(call.into()));
        }
        let Ok(Batch(texts)) = serde_json::from_slice(body) else {
            return Self::Unreadable;
        };
        let read = |text: &&RawValue| Call::read(body.slice_ref(text.get().as_bytes()));
        let calls: Option<Vec<Call>> = texts.iter().map(read).collect();
        match calls {
            Some(calls) if !calls.is_empty() => Self::Batch(calls),
            _ => Self::Unreadable,
        }
    }
}

/// The calls of a batch, at most [`MAX_BATCH`].
struct Batch<'a>(Vec<&'a RawValue>);

impl<'de> Deserialize<'de> for Batch<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bounded;
        impl<'de> Visitor<'de> for Bounded {
            type Value = Batch<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "at most {MAX_BATCH} calls")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
                let mut calls = Vec::new();
                while let Some(call) = list.next_element()? {
                    if calls.len() == MAX_BATCH {
                        return Err(A::Error::custom("too many calls"));
                    }
                    calls.push(call);
                }
                Ok(Batch(calls))
            }
        }
        deserializer.deserialize_seq(Bounded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(method: &str, params: &str) -> Kind {
        let text = format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}"#);
        Call::read(text.into()).unwrap().kind
    }

    #[test]
    fn calls_that_need_more_than_passing_on_are_seen() {
        // The transfer of the README, signed by the last development account.
        let raw = "0x02f874821e6180843b9aca0084b2d05e0082520894f39fd6e51aad88f6f4ce6ab8827279cfffb92266880de0b6b3a764000080c001a023a336962989dfee013c5b6955db2219c44096e69f6efc58a515c17de59e403fa01092af40f3f39661b42f00472afb3211626c8e779be0392c0b8be5cb3fdd3b28";
        let Kind::Send(sent) = kind("eth_sendRawTransaction", &format!("[\"{raw}\"]")) else {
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
        assert!(matches!(nonce(",\"pending\""), Kind::PendingNonce(_)));
        for other in ["", ",\"latest\"", ",\"pending\",1", ",{}"] {
            assert_eq!(nonce(other), Kind::Read, "{other}");
        }
        for (method, params, expected) in [
            ("eth_blockNumber", "[]", Kind::Read),
            ("eth_sendRawTransaction", "[\"0x12\"]", Kind::Read),
            ("eth_sendRawTransaction", "{}", Kind::Read),
            ("eth_sendRawTransactionSync", "[]", Kind::Once),
            ("eth_getTransactionReceipt", "[\"0x12\"]", Kind::Read),
            (
                "eth_getFilterChanges",
                "[]",
                Kind::Filter(FilterCall::Changes),
            ),
            ("eth_accounts", "[]", Kind::Accounts),
            ("eth_subscribe", "[]", Kind::Subscribe),
        ] {
            assert_eq!(kind(method, params), expected, "{method} {params}");
        }
    }

    #[test]
    fn bodies_are_taken_apart_only_where_they_can_be() {
        let count = |body: &str| match Calls::read(&Bytes::copy_from_slice(body.as_bytes())) {
            Calls::One(call) => (1, call.id.map(String::from)),
            Calls::Batch(calls) => (100 + calls.len(), None),
            Calls::Unreadable => (0, None),
        };
        assert_eq!(
            count(r#"{"id":null,"method":"a"}"#),
            (1, Some("null".into()))
        );
        assert_eq!(count(r#" {"method":"a"}"#), (1, None));
        assert_eq!(count(r#" [{"method":"a"}, {"method":"b"}]"#).0, 102);
        let many = |n: usize| format!("[{}]", vec![r#"{"method":"a"}"#; n].join(","));
        assert_eq!(count(&many(MAX_BATCH)).0, 100 + MAX_BATCH);
        for body in [
            "",
            "{",
            "[]",
            "[1]",
            "[{\"method\":1}]",
            &many(MAX_BATCH + 1),
            "\"a\"",
        ] {
            assert_eq!(count(body).0, 0, "{body:.40}");
        }
    }
}
