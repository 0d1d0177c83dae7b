//! Proves a block and its receipts, as a node's JSON-RPC shows them, by the block's hash.
//!
//! The hash covers the header, and the header's roots cover transactions, receipts and withdrawals.
//! Fields that follow from those, such as a sender, a contract's address or the index of a log, are
//! computed and compared. What remains unproven is a block's `size` and `totalDifficulty`, the
//! commit seals and round in its `extraData`, and fields that only one client has.

pub(crate) mod header;
mod receipt;
mod transaction;

use std::collections::BTreeSet;

use alloy_consensus::EMPTY_OMMER_ROOT_HASH;
use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{B256, U64};
use alloy_trie::{
    EMPTY_ROOT_HASH,
    root::{ordered_trie_root, ordered_trie_root_with_encoder},
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value};

pub use self::transaction::{is_private, raw_transaction};
use self::{
    header::{HashRule, HeaderFields},
    transaction::ProvenTransaction,
};

/// Why the answers of a node are not a block of its chain.
#[derive(Debug, thiserror::Error)]
pub enum ProofFault {
    /// A field is missing, or has another type.
    #[error("its JSON is not that of an Ethereum node: {0}")]
    Unreadable(#[from] serde_json::Error),
    /// The header does not have the stated hash under the rule of any known consensus engine.
    #[error("its header does not have its hash under the rules of QBFT, IBFT, Clique or Axolotl")]
    HeaderHash,
    /// The block has uncles, which only proof of work makes.
    #[error("it has uncles, so its engine is none of QBFT, IBFT, Clique and Axolotl")]
    Uncles,
    /// A transaction has a type that Ethereum does not.
    #[error("it has a transaction of the unknown type {0:#x}")]
    TransactionType(u8),
    /// A list does not have the root that the header states.
    #[error("its {0} do not have the root that its header states")]
    Root(&'static str),
    /// A field differs from the value that follows from proven ones.
    #[error("`{field}` of its {part} {index} is wrong")]
    Field {
        /// `transaction` or `receipt`.
        part: &'static str,
        /// Index of the transaction in the block.
        index: usize,
        field: &'static str,
    },
}

/// A block and its receipts, verified against the block's hash.
#[derive(Debug)]
pub struct ProvenBlock {
    pub number: u64,
    pub hash: B256,
    /// The hashes of its transactions.
    pub transaction_hashes: Vec<B256>,
    pub(crate) parent_hash: B256,
    pub(crate) hash_rule: HashRule,
    /// The block without `transactions`.
    pub(crate) header: Map<String, Value>,
    pub(crate) transactions: Vec<Value>,
    pub(crate) receipts: Vec<Value>,
    /// The hashes of the addresses and topics in its logs.
    pub(crate) log_filter_keys: BTreeSet<B256>,
}

/// The fields of a block beside its header and its transactions.
#[derive(Deserialize)]
struct BlockFields {
    hash: B256,
    uncles: Option<Vec<IgnoredAny>>,
    withdrawals: Option<Vec<Withdrawal>>,
}

/// Where a transaction, receipt or log claims to be. A client may leave out any of the fields.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatedPosition {
    block_hash: Option<B256>,
    block_number: Option<U64>,
    transaction_index: Option<U64>,
}

/// The real position of a transaction or receipt, against which its fields are checked.
#[derive(Clone, Copy)]
struct ActualTransactionPosition {
    object_kind: &'static str,
    block_hash: B256,
    block_number: u64,
    transaction_index: usize,
}

impl ActualTransactionPosition {
    /// Reports `field` as wrong unless `is_valid` holds.
    fn require(&self, field: &'static str, is_valid: bool) -> Result<(), ProofFault> {
        let Self {
            object_kind: part,
            transaction_index: index,
            ..
        } = *self;
        is_valid
            .then_some(())
            .ok_or(ProofFault::Field { part, index, field })
    }

    /// Checks a field that a client may leave out.
    fn compare<T: PartialEq>(
        &self,
        field: &'static str,
        stated: Option<T>,
        expected: T,
    ) -> Result<(), ProofFault> {
        self.require(field, stated.is_none_or(|stated| stated == expected))
    }

    fn check_position(&self, json: &Value) -> Result<(), ProofFault> {
        let stated = StatedPosition::deserialize(json)?;
        let number = U64::from(self.block_number);
        let index = U64::from(self.transaction_index);

        self.compare("blockHash", stated.block_hash, self.block_hash)?;
        self.compare("blockNumber", stated.block_number, number)?;
        self.compare("transactionIndex", stated.transaction_index, index)
    }
}

/// Checks only the header of a result of `eth_getBlockByNumber`, to find out early whether the
/// blocks of a chain can be proven.
///
/// # Errors
/// When the header does not have the stated hash under the rule of any known consensus engine.
pub fn check_block_hash(block: &Value) -> Result<(), ProofFault> {
    let hash = BlockFields::deserialize(block)?.hash;
    let rule = HeaderFields::deserialize(block)?.rule_for(hash);
    rule.map(drop).ok_or(ProofFault::HeaderHash)
}

impl ProvenBlock {
    /// Proves a result of `eth_getBlockByNumber` with whole transactions, and their receipts.
    ///
    /// # Errors
    /// When any proven field is wrong.
    pub fn new(
        mut block: Map<String, Value>,
        mut receipts: Vec<Value>,
    ) -> Result<Self, ProofFault> {
        let transactions = block.remove("transactions").unwrap_or_default();
        let transactions = match transactions {
            Value::Array(transactions) => transactions,
            other => Vec::deserialize(other)?,
        };

        let BlockFields {
            hash,
            uncles,
            withdrawals,
        } = BlockFields::deserialize(&block)?;
        let header = HeaderFields::deserialize(&block)?;
        let rule = header.rule_for(hash).ok_or(ProofFault::HeaderHash)?;

        let lists_uncles = uncles.is_some_and(|uncles| !uncles.is_empty());
        if lists_uncles || header.sha3_uncles != EMPTY_OMMER_ROOT_HASH {
            return Err(ProofFault::Uncles);
        }

        let withdrawals_root = ordered_trie_root(&withdrawals.unwrap_or_default());
        if withdrawals_root != header.withdrawals_root.unwrap_or(EMPTY_ROOT_HASH) {
            return Err(ProofFault::Root("withdrawals"));
        }

        let number = header.number.to();
        let position_of = |part, index| ActualTransactionPosition {
            object_kind: part,
            block_hash: hash,
            block_number: number,
            transaction_index: index,
        };

        let base_fee = header.base_fee_per_gas.unwrap_or_default().to();
        let mut proven_txs = Vec::new();
        for (index, json) in transactions.iter().enumerate() {
            let position = position_of("transaction", index);
            proven_txs.push(ProvenTransaction::new(json, position, base_fee)?);
        }
        if root_of(proven_txs.iter().map(|tx| &tx.raw)) != header.transactions_root {
            return Err(ProofFault::Root("transactions"));
        }

        let (encoded_receipts, log_keys) =
            receipt::check_all(&mut receipts, &proven_txs, position_of("receipt", 0))?;
        if root_of(encoded_receipts.iter()) != header.receipts_root {
            return Err(ProofFault::Root("receipts"));
        }

        Ok(Self {
            number,
            hash,
            transaction_hashes: proven_txs.iter().map(|tx| tx.hash).collect(),
            parent_hash: header.parent_hash.ok_or(ProofFault::HeaderHash)?,
            hash_rule: rule,
            header: block,
            transactions,
            receipts,
            log_filter_keys: log_keys,
        })
    }

    /// Returns the hashes by which clients find the block: its own, and those of its transactions.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = &B256> {
        self.transaction_hashes.iter().chain([&self.hash])
    }
}

/// Returns the root of the trie of a list of encoded items.
fn root_of<'a>(items: impl Iterator<Item = &'a Vec<u8>>) -> B256 {
    let items: Vec<_> = items.collect();
    ordered_trie_root_with_encoder(&items, |item, out| out.extend_from_slice(item))
}

/// Returns the EIP-2718 encoding of a transaction or receipt: the type byte, which is omitted for
/// type 0, followed by the fields as an RLP list.
fn encode_typed(kind: u8, fields: &[&dyn alloy_rlp::Encodable]) -> Vec<u8> {
    let mut out = Vec::from_iter((kind > 0).then_some(kind));
    alloy_rlp::encode_list::<_, dyn alloy_rlp::Encodable>(fields, &mut out);
    out
}
