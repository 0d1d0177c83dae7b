//! The parameter of `eth_getLogs`, log filters and log subscriptions.

use alloy_primitives::{Address, B256, Bloom, BloomInput, Log, U64, keccak256};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    error::RpcError,
    params::{AddressParam, BlockParam, BoundedVec, HashParam, NumberOrTag, OneOrMany, Params},
};

/// Limit on the addresses in a query, as in geth.
const MAX_ADDRESSES: usize = 1_000;
/// Limit on the topic positions in a query. A log has no more topics (EVM, `LOG4`).
const MAX_TOPICS: usize = 4;
/// Limit on the alternatives at one topic position, as in geth.
const MAX_ALTERNATIVES: usize = 1_000;
/// graph-node and Ponder retry with fewer blocks when an error has this phrase.
pub const NARROW: &str = "block range too large";

/// Returns the error for a range with more than `max_logs` logs.
pub fn too_many_logs(max_logs: usize) -> RpcError {
    RpcError::limit(format!(
        "query returned more than {max_logs} results; {NARROW} (RPC_MAX_LOGS)"
    ))
}

/// Returns the error for a range whose answer exceeds `max_bytes`. FireFly's listeners halve their
/// page size when an error matches `Response size is larger than.*limit`.
pub fn too_many_bytes(max_bytes: usize) -> RpcError {
    let mib = max_bytes >> 20;
    RpcError::limit(format!(
        "Response size is larger than the {mib} MiB limit; {NARROW} (RPC_MAX_ANSWER_MIB)"
    ))
}

/// A query as the client wrote it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Description {
    #[serde(default)]
    from_block: Option<NumberOrTag>,
    #[serde(default)]
    to_block: Option<NumberOrTag>,
    #[serde(default)]
    block_hash: Option<HashParam>,
    #[serde(default)]
    address: Option<OneOrMany<AddressParam, MAX_ADDRESSES>>,
    #[serde(default)]
    topics: Option<BoundedVec<Option<Alternatives>, MAX_TOPICS>>,
}

/// One topic, or several of which any will do; `null` stands for every topic.
type Alternatives = OneOrMany<Option<HashParam>, MAX_ALTERNATIVES>;

/// The blocks of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogQueryBlocks {
    /// The block with this hash.
    One(B256),
    /// The first and the last block of an inclusive range.
    Range(BlockParam, BlockParam),
}

/// A query for logs. Its lists are sorted, and an empty one is a wildcard.
#[derive(Debug, PartialEq, Eq)]
pub struct LogQuery {
    blocks: LogQueryBlocks,
    addresses: Vec<Address>,
    topics: Vec<Vec<B256>>,
    /// The hashes of the addresses, and then of each position's topics. They are computed once, for
    /// all the bloom filters that the query tests.
    bloom_hashes: Vec<Vec<B256>>,
}

impl LogQuery {
    /// Returns the approximate memory that the query takes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let hash_bytes: usize = self
            .bloom_hashes
            .iter()
            .map(|list| size_of_val(list) + size_of_val(&list[..]))
            .sum();

        // The addresses and topics take about as much as their hashes.
        size_of::<Self>() + 2 * hash_bytes
    }

    /// Reads the parameter of `eth_getLogs` and `eth_newFilter`.
    pub fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(1)?;
        Self::read_at(params, 0)
    }

    /// Reads a query from the parameter at `index`.
    pub fn read_at(params: &Params<'_>, index: usize) -> Result<Self, RpcError> {
        let described: Description = params.object(index)?;

        let blocks = match (
            described.block_hash,
            described.from_block,
            described.to_block,
        ) {
            (Some(HashParam(hash)), None, None) => LogQueryBlocks::One(hash),
            (Some(_), _, _) => {
                return Err(RpcError::invalid_params(format!(
                    "invalid argument {index}: cannot specify both BlockHash and FromBlock/ToBlock, choose one or the \
                     other"
                )));
            }
            (None, from, to) => {
                let or_latest =
                    |block: Option<NumberOrTag>| block.map_or_else(Default::default, |b| b.0);
                LogQueryBlocks::Range(or_latest(from), or_latest(to))
            }
        };

        let addresses = described
            .address
            .into_iter()
            .flat_map(OneOrMany::into_vec)
            .map(|address| address.0)
            .collect();
        let addresses: Vec<Address> = sorted_set(addresses);

        let read_alternatives = |position: Option<Alternatives>| {
            // A `null` among the alternatives makes the position a wildcard: an empty list.
            let topics: Option<Vec<B256>> = position
                .into_iter()
                .flat_map(OneOrMany::into_vec)
                .map(|topic| Some(topic?.0))
                .collect();
            sorted_set(topics.unwrap_or_default())
        };
        let topics: Vec<Vec<B256>> = described
            .topics
            .into_iter()
            .flat_map(|list| list.0)
            .map(read_alternatives)
            .collect();

        let mut bloom_hashes: Vec<Vec<B256>> = vec![addresses.iter().map(keccak256).collect()];
        bloom_hashes.extend(
            topics
                .iter()
                .map(|list| list.iter().map(keccak256).collect()),
        );

        Ok(Self {
            blocks,
            addresses,
            topics,
            bloom_hashes,
        })
    }

    /// Returns the blocks to search.
    pub fn blocks(&self) -> LogQueryBlocks {
        self.blocks
    }

    /// Returns the addresses from which a matching log may come.
    pub fn addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// Returns the alternatives for each topic position.
    pub fn topics(&self) -> &[Vec<B256>] {
        &self.topics
    }

    /// Returns the parameter of `eth_getLogs` that runs this query on `blocks`.
    pub fn to_json(&self, blocks: LogQueryBlocks) -> Value {
        let bound = |block| match block {
            BlockParam::Number(height) => json!(U64::from(height)),
            _ => json!("latest"),
        };
        let mut query = match blocks {
            LogQueryBlocks::One(hash) => json!({ "blockHash": hash }),
            LogQueryBlocks::Range(from, to) => {
                json!({ "fromBlock": bound(from), "toBlock": bound(to) })
            }
        };
        query["address"] = json!(self.addresses);
        query["topics"] = json!(self.topics);
        query
    }

    /// Returns equal bytes for queries that match the same logs.
    pub(crate) fn canonical(&self) -> Vec<u8> {
        json!([self.addresses, self.topics]).to_string().into()
    }

    /// Returns whether a block with this bloom filter may hold a match.
    pub fn may_match(&self, bloom: &Bloom) -> bool {
        self.may_match_keys(|hash| bloom.contains_input(BloomInput::Hash(*hash)))
    }

    /// Does the test of [`Self::may_match`] on another kind of bloom filter. `is_set` returns
    /// whether that filter contains the hash of an address or topic.
    pub fn may_match_keys(&self, is_set: impl Fn(&B256) -> bool) -> bool {
        self.bloom_hashes
            .iter()
            .all(|list| list.is_empty() || list.iter().any(&is_set))
    }

    /// Returns whether a log matches. As in geth, even a wildcard needs a topic at its position.
    pub fn matches(&self, log: &Log) -> bool {
        matches_any(&self.addresses, &log.address)
            && log.topics().len() >= self.topics.len()
            && self
                .topics
                .iter()
                .zip(log.topics())
                .all(|(alternatives, topic)| matches_any(alternatives, topic))
    }

    /// Returns the first block that a new filter reports, if its client already knows `head`.
    pub fn first_to_report(&self, head: u64) -> u64 {
        match self.blocks {
            LogQueryBlocks::One(_) => u64::MAX,
            LogQueryBlocks::Range(BlockParam::Number(from), _) => from.max(head.saturating_add(1)),
            LogQueryBlocks::Range(..) => head.saturating_add(1),
        }
    }

    /// Returns the last block that an installed filter reports.
    pub fn last_to_report(&self, head: u64) -> u64 {
        match self.blocks {
            LogQueryBlocks::Range(_, BlockParam::Number(to)) => to.min(head),
            _ => head,
        }
    }
}

fn sorted_set<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort_unstable();
    items.dedup();
    items.shrink_to_fit();
    items
}

/// Returns whether `item` is among the sorted `alternatives`. An empty list is a wildcard.
fn matches_any<T: Ord>(alternatives: &[T], item: &T) -> bool {
    alternatives.is_empty() || alternatives.binary_search(item).is_ok()
}

#[cfg(test)]
mod tests;
