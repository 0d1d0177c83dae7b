//! What a client subscribes to, as it describes it.

use alloy_primitives::{Address, B256, Bloom, BloomInput, U64, keccak256};
use alloy_rpc_types_eth::ValueOrArray;
use axolotl_common::json;
use axolotl_service::http_server::{Body, BodyBudget};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use crate::{
    filters::quantity,
    reply::{ErrorCode, Refused},
};

/// Longest query for logs, bytes: as many addresses and topics as a node takes, with room for blanks.
const MAX_QUERY_BYTES: usize = 1 << 20;
/// Characters of an unknown name that are repeated.
const SHOWN_CHARS: usize = 64;

/// Addresses and topics of logs. A node has read them before, and decides which logs match.
#[derive(Debug)]
pub(crate) struct Query {
    /// The members of the query as JSON, each after a comma.
    pub(crate) members: Body,
    /// Hashes of which a block's bloom filter has one in each group; an empty group stands for anything.
    criteria: Vec<Vec<B256>>,
}

impl Query {
    /// Whether a block with this bloom filter may hold logs that match.
    pub(crate) fn may_match(&self, bloom: &Bloom) -> bool {
        let is_in = |hash: &B256| bloom.contains_input(BloomInput::Hash(*hash));
        let mut criteria = self.criteria.iter();
        criteria.all(|group| group.is_empty() || group.iter().any(is_in))
    }
}

/// The parts of a query that count here.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Described<'a> {
    #[serde(borrow, default)]
    from_block: Option<&'a RawValue>,
    #[serde(borrow, default)]
    block_hash: Option<&'a RawValue>,
    #[serde(borrow, default)]
    address: Option<&'a RawValue>,
    #[serde(borrow, default)]
    topics: Option<&'a RawValue>,
}

/// A query as its client described it.
#[derive(Debug)]
pub(crate) struct WantedLogs {
    members: String,
    criteria: Vec<Vec<B256>>,
    /// First block whose logs are wanted; `None` for logs of a block that is there already, which are never new.
    pub(crate) first: Option<u64>,
}

fn parsed<T: DeserializeOwned>(text: &RawValue) -> Result<T, Refused> {
    json::from_slice(text.get().as_bytes()).map_err(Refused::invalid)
}

fn all<T>(values: ValueOrArray<T>) -> Vec<T> {
    match values {
        ValueOrArray::Value(value) => vec![value],
        ValueOrArray::Array(values) => values,
    }
}

impl WantedLogs {
    /// Reads a query that a node finds right.
    pub(crate) fn read(query: &RawValue) -> Result<Self, Refused> {
        let described: Described<'_> =
            serde_json::from_str(query.get()).map_err(Refused::invalid)?;
        let (mut members, mut criteria) = (String::new(), Vec::new());
        if let Some(address) = described.address {
            members += &format!(",\"address\":{}", address.get());
            let addresses = all(parsed::<ValueOrArray<Address>>(address)?);
            criteria.push(addresses.iter().map(keccak256).collect());
        }
        if let Some(topics) = described.topics {
            members += &format!(",\"topics\":{}", topics.get());
            for position in parsed::<Vec<Option<ValueOrArray<Option<B256>>>>>(topics)? {
                let alternatives = position.map(all).unwrap_or_default();
                // `null` among them stands for every topic.
                let alternatives: Option<Vec<B256>> = alternatives.into_iter().collect();
                let alternatives = alternatives.unwrap_or_default();
                criteria.push(alternatives.iter().map(keccak256).collect());
            }
        }
        let number = |block: &RawValue| quantity(&parsed(block).ok()?);
        let first = match described.block_hash {
            Some(_) => None,
            None => Some(described.from_block.and_then(number).unwrap_or(0)),
        };
        Ok(Self {
            members,
            criteria,
            first,
        })
    }

    /// Takes the memory of the query out of a budget.
    pub(crate) async fn keep(self, memory: &BodyBudget) -> Result<Query, Refused> {
        let mut members = memory.begin();
        let text = self.members.as_bytes();
        let kept = memory.add(&mut members, text, MAX_QUERY_BYTES, None).await;
        kept.map_err(|error| Refused::new(ErrorCode::Limit, format!("limit exceeded: {error}")))?;
        Ok(Query {
            members: members.complete(),
            criteria: self.criteria,
        })
    }
}

/// The last event that a client has.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct After {
    pub(crate) block_hash: B256,
    /// Of logs; without it, the client has all logs of the block.
    #[serde(default)]
    pub(crate) log_index: Option<U64>,
}

/// The parameters of `eth_subscribe`.
#[derive(Debug)]
pub(crate) enum Wanted {
    Heads(Option<After>),
    Logs(Option<Box<RawValue>>, Option<After>),
    Transactions { whole: bool },
    Syncing,
}

impl Wanted {
    /// Reads the parameters.
    pub(crate) fn read(params: &str) -> Result<Self, Refused> {
        let list: Vec<&RawValue> = json::from_slice(params.as_bytes()).map_err(Refused::invalid)?;
        let at_most = |most: usize| match list.len() > most {
            true => Err(Refused::new(
                ErrorCode::InvalidParams,
                format!("too many arguments, want at most {most}"),
            )),
            false => Ok(()),
        };
        let after = |index: usize| match list.get(index) {
            Some(after) => parsed::<Option<After>>(after),
            None => Ok(None),
        };
        let Some(name) = list.first() else {
            let text = "missing value for required argument 0";
            return Err(Refused::new(ErrorCode::InvalidParams, text));
        };
        match parsed::<String>(name)?.as_str() {
            "newHeads" => {
                at_most(2)?;
                Ok(Self::Heads(after(1)?))
            }
            "logs" => {
                at_most(3)?;
                let query = list.get(1).map(|query| (*query).to_owned());
                Ok(Self::Logs(query, after(2)?))
            }
            "newPendingTransactions" => {
                at_most(2)?;
                let whole = list.get(1).map(|whole| parsed::<Option<bool>>(whole));
                let whole = whole.transpose()?.flatten().unwrap_or(false);
                Ok(Self::Transactions { whole })
            }
            "syncing" => at_most(1).map(|()| Self::Syncing),
            name => {
                let name: String = name.chars().take(SHOWN_CHARS).collect();
                let text = format!("no {name:?} subscription in eth namespace");
                Err(Refused::new(ErrorCode::MethodNotFound, text))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn wanted(query: Value) -> WantedLogs {
        WantedLogs::read(&serde_json::value::to_raw_value(&query).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn a_bloom_filter_never_hides_a_log() {
        let (address, topic) = (Address::repeat_byte(1), B256::repeat_byte(2));
        let other = B256::repeat_byte(3);
        let mut bloom = Bloom::ZERO;
        bloom.accrue(BloomInput::Raw(address.as_slice()));
        bloom.accrue(BloomInput::Raw(topic.as_slice()));
        let memory = BodyBudget::new(1 << 20, 0);
        for (query, expected) in [
            (json!({}), true),
            (json!({ "address": address, "topics": [topic] }), true),
            (json!({ "address": [], "topics": [null, []] }), true),
            (json!({ "topics": [[other, topic]] }), true),
            (json!({ "topics": [[other, null]] }), true),
            (json!({ "topics": [topic, other] }), false),
            (json!({ "address": [Address::repeat_byte(9)] }), false),
        ] {
            let read = wanted(query.clone()).keep(&memory).await.unwrap();
            assert_eq!(read.may_match(&bloom), expected, "{query}");
        }
    }

    #[test]
    fn parameters_of_subscriptions_are_read() {
        assert!(matches!(
            Wanted::read(r#"["newPendingTransactions",true]"#),
            Ok(Wanted::Transactions { whole: true })
        ));
        let after = format!(r#"["newHeads",{{"blockHash":"{}"}}]"#, B256::ZERO);
        assert!(matches!(Wanted::read(&after), Ok(Wanted::Heads(Some(_)))));
        for (params, code) in [
            ("{}", ErrorCode::InvalidParams),
            ("[]", ErrorCode::InvalidParams),
            (r#"["newHeads",{"blockHash":1}]"#, ErrorCode::InvalidParams),
            (r#"["syncing",1]"#, ErrorCode::InvalidParams),
            (r#"["other"]"#, ErrorCode::MethodNotFound),
        ] {
            assert_eq!(Wanted::read(params).unwrap_err().code, code, "{params}");
        }
        assert_eq!(wanted(json!({ "fromBlock": "0x10" })).first, Some(16));
        assert_eq!(wanted(json!({ "fromBlock": "latest" })).first, Some(0));
        assert_eq!(wanted(json!({ "blockHash": B256::ZERO })).first, None);
    }
}
