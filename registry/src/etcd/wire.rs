//! The JSON form of etcd's messages: bytes are base64, 64-bit numbers are strings, and fields with
//! default values are omitted.

use std::{fmt::Display, str::FromStr};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Deserializer, de::Error};
use serde_json::{Value, json};

use super::{EtcdCondition, EtcdOperation, EtcdTransaction, KeyValue, LeaseId, TransactionResult};

fn number<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(from: D) -> Result<T, D::Error> {
    String::deserialize(from)?.parse().map_err(Error::custom)
}

fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    let text = String::deserialize(from)?;
    STANDARD.decode(text).map_err(Error::custom)
}

/// Returns a `TxnRequest`.
pub(super) fn request(prefix: &str, transaction: &EtcdTransaction) -> Value {
    let encode_key = |key: &str| STANDARD.encode(format!("{prefix}{key}"));

    // `0` follows `/` in ASCII, so the range from `dir/` to `dir0` covers exactly the keys in
    // `dir/`.
    let directory_range = |directory: &str| {
        let end = format!("{}0", directory.trim_end_matches('/'));
        json!({ "key": encode_key(directory), "range_end": encode_key(&end) })
    };

    let encode_compare = |compare: &EtcdCondition| {
        let (name, target, field, number) = match compare {
            EtcdCondition::CreatedAt(name, at) => {
                (name, "CREATE", "create_revision", at.to_string())
            }
            EtcdCondition::ModifiedAt(name, at) => (name, "MOD", "mod_revision", at.to_string()),
            EtcdCondition::LeasedBy(name, lease) => (name, "LEASE", "lease", lease.to_string()),
        };
        json!({ "key": encode_key(name), "target": target, "result": "EQUAL", field: number })
    };

    let encode_op = |op: &EtcdOperation| match op {
        EtcdOperation::Put {
            key: name,
            value,
            lease,
        } => {
            let (value, lease) = (STANDARD.encode(value), lease.to_string());
            json!({ "request_put": { "key": encode_key(name), "value": value, "lease": lease } })
        }
        EtcdOperation::Delete { key: name } => {
            json!({ "request_delete_range": { "key": encode_key(name) } })
        }
        EtcdOperation::DeleteAll { directory } => {
            json!({ "request_delete_range": directory_range(directory) })
        }
        EtcdOperation::Get { key: name } => json!({ "request_range": { "key": encode_key(name) } }),
        EtcdOperation::List { directory } => json!({ "request_range": directory_range(directory) }),
    };
    json!({
        "compare": transaction.compare.iter().map(encode_compare).collect::<Value>(),
        "success": transaction.success.iter().map(encode_op).collect::<Value>(),
        "failure": transaction.failure.iter().map(encode_op).collect::<Value>(),
    })
}

#[derive(Debug, Deserialize)]
pub(super) struct TxnResponse {
    header: Header,
    #[serde(default)]
    succeeded: bool,
    #[serde(default)]
    responses: Vec<ResponseOp>,
}

#[derive(Debug, Deserialize)]
struct Header {
    #[serde(deserialize_with = "number")]
    cluster_id: u64,
    #[serde(deserialize_with = "number")]
    revision: u64,
}

#[derive(Debug, Deserialize)]
struct ResponseOp {
    #[serde(default)]
    response_range: Range,
}

#[derive(Debug, Default, Deserialize)]
struct Range {
    #[serde(default)]
    kvs: Vec<Pair>,
}

#[derive(Debug, Deserialize)]
struct Pair {
    #[serde(deserialize_with = "bytes")]
    key: Vec<u8>,
    #[serde(default, deserialize_with = "bytes")]
    value: Vec<u8>,
    #[serde(deserialize_with = "number")]
    create_revision: u64,
    #[serde(deserialize_with = "number")]
    mod_revision: u64,
    #[serde(default, deserialize_with = "number")]
    lease: LeaseId,
}

impl TxnResponse {
    pub(super) fn into_result(self, prefix: &str, sent: &EtcdTransaction) -> TransactionResult {
        let ops = if self.succeeded {
            &sent.success
        } else {
            &sent.failure
        };

        let found = ops.iter().zip(self.responses).map(|(op, response)| {
            let (EtcdOperation::Get { key: name } | EtcdOperation::List { directory: name }) = op
            else {
                return Vec::new();
            };

            response
                .response_range
                .kvs
                .into_iter()
                .map(|pair| {
                    // Strip the store's prefix and the requested name from the key.
                    let key = pair.key.get(prefix.len() + name.len()..);
                    KeyValue {
                        key: String::from_utf8_lossy(key.unwrap_or_default()).into_owned(),
                        value: pair.value,
                        create_revision: pair.create_revision,
                        mod_revision: pair.mod_revision,
                        lease: pair.lease,
                    }
                })
                .collect()
        });

        TransactionResult {
            cluster_id: self.header.cluster_id,
            revision: self.header.revision,
            succeeded: self.succeeded,
            read_results: found.collect(),
        }
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Lease {
    #[serde(rename = "ID", deserialize_with = "number")]
    pub(super) id: LeaseId,
    #[serde(rename = "TTL", default, deserialize_with = "number")]
    pub(super) ttl: i64,
}

/// The only message of a stream of renewals.
#[derive(Debug, Deserialize)]
pub(super) struct KeepAlive {
    pub(super) result: Lease,
}

#[derive(Debug, Deserialize)]
pub(super) struct MemberList {
    pub(super) members: Vec<Member>,
}

/// A member that was added and has never started has no name and no client URL.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Member {
    #[serde(rename = "ID", deserialize_with = "number")]
    pub(super) id: u64,
    pub(super) name: String,
    #[serde(rename = "peerURLs")]
    pub(super) peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    pub(super) client_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub(super) is_learner: bool,
}

/// What one member reports about itself.
#[derive(Debug, Deserialize)]
pub(super) struct MemberStatus {
    pub(super) header: Responder,
    /// The ID of the leader, or 0 while the member knows no leader.
    #[serde(default, deserialize_with = "number")]
    pub(super) leader: u64,
}

#[derive(Debug, Deserialize)]
pub(super) struct Responder {
    #[serde(deserialize_with = "number")]
    pub(super) member_id: u64,
}

// The gRPC status codes that the client distinguishes.
const CANCELLED: u32 = 1;
const UNKNOWN: u32 = 2;
const DEADLINE_EXCEEDED: u32 = 4;
const RESOURCE_EXHAUSTED: u32 = 8;
const FAILED_PRECONDITION: u32 = 9;
const UNAVAILABLE: u32 = 14;

/// A gRPC status.
#[derive(Debug, Deserialize)]
pub(super) struct Failure {
    #[serde(alias = "grpc_code")]
    code: u32,
    pub(super) message: String,
}

impl Failure {
    /// Returns whether the failure may be specific to one member, such as a learner or a member
    /// that lags.
    pub(super) fn may_concern_one_member(&self) -> bool {
        [RESOURCE_EXHAUSTED, FAILED_PRECONDITION].contains(&self.code)
    }

    /// Returns whether the failure is temporary, as during an election.
    pub(super) fn is_transient(&self) -> bool {
        [CANCELLED, UNKNOWN, DEADLINE_EXCEEDED, UNAVAILABLE].contains(&self.code)
    }
}

/// Returns the status in an error response. A stream nests it in `error`.
pub(super) fn failure(body: &[u8]) -> Option<Failure> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let status = body.get("error").filter(|nested| nested.is_object());
    Failure::deserialize(status.unwrap_or(&body)).ok()
}
