//! Consecutive blocks as lines of JSON, one for each block.
//!
//! ```text
//! {"rule":"qbft","header":{…},"transactions":[…],"receipts":[…]}
//! ```
//!
//! Headers are stored without `hash`, and only the first header of a chunk keeps its `parentHash`.
//! Both hashes can be recomputed from the other fields and the hash rule. Storing them would take a
//! ninth of the copy of a chain with few transactions.

use std::collections::BTreeSet;

use alloy_primitives::B256;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json, value::RawValue};

use crate::{
    ProvenBlock, log_filter,
    proof::header::{HashRule, HeaderFields},
};

/// The maximum number of blocks in a chunk. Reading one block decompresses the whole chunk, and
/// hashes every header before that block.
const MAX_BLOCKS: u32 = 256;

/// The uncompressed size at which a chunk takes no further block.
const TARGET_CHUNK_BYTES: usize = 512 << 10;

/// The transactions and receipts of a block, as JSON.
#[derive(Debug, Deserialize)]
pub struct Body {
    /// The results of `eth_getTransactionByHash`, in the order of the block.
    pub transactions: Vec<Box<RawValue>>,
    /// The results of `eth_getTransactionReceipt`, in the same order.
    pub receipts: Vec<Box<RawValue>>,
}

impl Body {
    /// Returns the hashes of the transactions.
    pub fn transaction_hashes(&self) -> Vec<B256> {
        #[derive(Deserialize)]
        struct Transaction {
            hash: B256,
        }

        // Each transaction has passed its proof, so it has a hash.
        let parse = |json: &RawValue| serde_json::from_str::<Transaction>(json.get()).ok();
        self.transactions
            .iter()
            .map(|json| parse(json).map_or(B256::ZERO, |tx| tx.hash))
            .collect()
    }

    /// Returns the logs of all receipts, in their order.
    pub fn logs(&self) -> impl Iterator<Item = &RawValue> {
        #[derive(Deserialize)]
        struct Receipt<'a> {
            #[serde(borrow)]
            logs: Vec<&'a RawValue>,
        }

        // Each receipt has passed its proof, so it has a list of logs.
        self.receipts
            .iter()
            .filter_map(|json| serde_json::from_str::<Receipt<'_>>(json.get()).ok())
            .flat_map(|receipt| receipt.logs)
    }
}

/// A block of the copy.
#[derive(Debug)]
pub struct CopiedBlock {
    pub hash: B256,
    /// The result of `eth_getBlockByNumber`, without `transactions`.
    pub header: Map<String, Value>,
    /// The block's transactions and receipts.
    pub body: Body,
}

#[derive(Serialize)]
struct BlockJsonLine<'a> {
    #[serde(rename = "rule")]
    hash_rule: HashRule,
    header: &'a Map<String, Value>,
    transactions: &'a [Value],
    receipts: &'a [Value],
}

/// The fields of a line that precede the transactions and receipts.
#[derive(Deserialize)]
struct LineStart<Header> {
    #[serde(rename = "rule")]
    hash_rule: HashRule,
    header: Header,
}

/// The chunk that is being filled.
#[derive(Default)]
pub(crate) struct ChunkBuilder {
    pub(crate) block_json_lines: Vec<u8>,
    pub(crate) block_count: u32,
    log_filter_keys: BTreeSet<B256>,
}

impl ChunkBuilder {
    pub(crate) fn push(&mut self, mut block: ProvenBlock) {
        block.header.remove("hash");
        if self.block_count > 0 {
            block.header.remove("parentHash");
        }

        let line = BlockJsonLine {
            hash_rule: block.hash_rule,
            header: &block.header,
            transactions: &block.transactions,
            receipts: &block.receipts,
        };
        serde_json::to_writer(&mut self.block_json_lines, &line)
            .expect("JSON can be written to memory");
        self.block_json_lines.push(b'\n');

        self.block_count += 1;
        self.log_filter_keys.extend(block.log_filter_keys);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.block_count >= MAX_BLOCKS || self.block_json_lines.len() >= TARGET_CHUNK_BYTES
    }

    pub(crate) fn log_filter(&self) -> Vec<u8> {
        log_filter::build(&self.log_filter_keys)
    }
}

/// A chunk that was read. Its methods return `None` if a line is not what the builder writes.
pub(crate) struct DecompressedChunk {
    pub(crate) first_height: u64,
    pub(crate) block_json_lines: String,
}

impl DecompressedChunk {
    pub(crate) fn body(&self, height: u64) -> Option<Body> {
        let line_index = usize::try_from(height.checked_sub(self.first_height)?).ok()?;
        serde_json::from_str(self.block_json_lines.lines().nth(line_index)?).ok()
    }

    /// Returns each height with its body.
    pub(crate) fn bodies(&self) -> impl Iterator<Item = (u64, Option<Body>)> {
        let bodies = self.block_json_lines.lines().map(serde_json::from_str);
        (self.first_height..).zip(bodies.map(Result::ok))
    }

    pub(crate) fn block(&self, height: u64) -> Option<CopiedBlock> {
        let line_index = usize::try_from(height.checked_sub(self.first_height)?).ok()?;
        self.hashed_lines().nth(line_index)??.block()
    }

    /// Returns each height with its block.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = (u64, Option<CopiedBlock>)> {
        (self.first_height..).zip(self.hashed_lines().map(|line| line?.block()))
    }

    /// Returns the lines with their recomputed hashes. Each block's hash is the next block's parent
    /// hash, so the lines must be hashed in order.
    fn hashed_lines(&self) -> impl Iterator<Item = Option<HashedBlockLine<'_>>> {
        let mut previous_hash = None;
        self.block_json_lines.lines().map(move |line| {
            let LineStart::<HeaderFields> {
                hash_rule: rule,
                mut header,
            } = serde_json::from_str(line).ok()?;
            header.parent_hash = previous_hash.take().or(header.parent_hash);

            let hash = header.hash(rule)?;
            previous_hash = Some(hash);
            Some(HashedBlockLine {
                line,
                hash,
                parent_hash: header.parent_hash?,
            })
        })
    }
}

struct HashedBlockLine<'a> {
    line: &'a str,
    hash: B256,
    parent_hash: B256,
}

impl HashedBlockLine<'_> {
    fn block(&self) -> Option<CopiedBlock> {
        let start: LineStart<Map<String, Value>> = serde_json::from_str(self.line).ok()?;
        let mut header = start.header;
        header.insert("hash".to_owned(), json!(self.hash));
        header.insert("parentHash".to_owned(), json!(self.parent_hash));

        Some(CopiedBlock {
            hash: self.hash,
            header,
            body: serde_json::from_str(self.line).ok()?,
        })
    }
}
