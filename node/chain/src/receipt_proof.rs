//! Proofs of receipts that can be verified offline. docs/protocol.md specifies the format.
//!
//! A proof holds the genesis, the blocks that begin epochs and the receipt's block, all without
//! their transactions. From these a verifier follows the epochs as a joining node does. Merkle
//! Patricia trie paths then tie the transaction and its receipt to their block's header.
//!
//! A long proof is split into *pages*. [`prove`] returns one page, and [`verify`] checks the joined
//! pages against a genesis hash or a *trusted block*, whose hash the verifier already knows.

mod error;
mod paths;
mod prover;
mod verified;
mod verifier;

use std::sync::Arc;

use alloy_primitives::{B256, Bytes};
use axolotl_common::{Hash, Height, genesis::GenesisExcerpt, json};
use axolotl_ledger::{Block, BlockError};
use serde::{Deserialize, Serialize};

pub use self::{
    error::ProofError,
    prover::{ProofQuery, ReceiptUnprovable, prove},
    verified::{FinalityEvidence, ProvenEpochChange, TrustAssumption, VerifiedReceipt},
    verifier::verify,
};
use crate::RawBlock;

/// Version of the format.
const VERSION: u64 = 1;
/// Limit on the size of a proof: enough for about 20,000 epochs of four validators.
pub const MAX_PROOF_BYTES: usize = 64 << 20;

/// A proof, or a page of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptProof {
    version: u64,
    /// The genesis of the chain. Only the first page has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    genesis: Option<ClaimedGenesis>,
    /// The trie paths to the transaction and its receipt. Only the first page has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    inclusion: Option<ReceiptInclusionProof>,
    /// The blocks that begin epochs, the receipt's block and the trusted block, in ascending order.
    blocks: Vec<LightBlock>,
    /// Consecutive RLP headers from the trusted block downwards.
    #[serde(rename = "headers")]
    ancestor_headers: Vec<Bytes>,
    /// The query for the next page, unless this is the last one.
    #[serde(rename = "next", skip_serializing_if = "Option::is_none")]
    pub next_page_query: Option<ProofQuery>,
}

/// The genesis as a proof states it, before it is compared with anything trusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClaimedGenesis {
    document: GenesisExcerpt,
    /// State root of the genesis block. The excerpt omits the accounts, so the genesis hash does
    /// not authenticate this root. A wrong root only breaks the first block's link to its parent.
    state_root: B256,
}

/// Proves that a transaction and its receipt are in a block. Each path lists the trie nodes from
/// the root to the leaf that holds the value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReceiptInclusionProof {
    height: Height,
    /// Index of the transaction in the block.
    #[serde(rename = "index")]
    transaction_index: u32,
    /// Path to the transaction.
    #[serde(rename = "transaction")]
    transaction_trie_path: Vec<Bytes>,
    /// Path to its receipt.
    #[serde(rename = "receipt")]
    receipt_trie_path: Vec<Bytes>,
    /// Path to the previous receipt; empty at index 0. Receipts hold cumulative gas, so two are
    /// needed to compute the gas of one transaction.
    #[serde(rename = "previousReceipt")]
    previous_receipt_trie_path: Vec<Bytes>,
}

/// A [`RawBlock`] without its transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LightBlock {
    /// The epoch records that took effect directly below the block, each in borsh.
    #[serde(rename = "records")]
    epoch_records: Vec<Bytes>,
    /// The block in RLP, with an empty list of transactions.
    #[serde(rename = "block")]
    rlp_without_transactions: Bytes,
    /// The proof of finality, in borsh.
    #[serde(rename = "proof")]
    finality_proof: Bytes,
}

impl ReceiptProof {
    /// Reads a proof without verifying it.
    ///
    /// # Errors
    /// If the text is too long, is not a proof, or has an unknown version.
    pub fn parse(text: &[u8]) -> Result<Self, ProofError> {
        #[derive(Deserialize)]
        #[serde(expecting = "a JSON object")]
        struct Versioned {
            version: u64,
        }

        if text.len() > MAX_PROOF_BYTES {
            return Err(ProofError::TooLarge);
        }

        // Read the version alone first, so that a newer format is not reported as malformed.
        let Versioned { version } =
            json::from_slice::<Versioned>(text).map_err(ProofError::malformed)?;
        if version != VERSION {
            return Err(ProofError::Version(version));
        }
        json::from_slice(text).map_err(ProofError::malformed)
    }

    /// Appends the next page.
    pub fn append(&mut self, page: Self) {
        self.blocks.extend(page.blocks);
        self.ancestor_headers.extend(page.ancestor_headers);
        self.next_page_query = page.next_page_query;
    }

    /// Returns the genesis hash that the proof itself states. Verifying against that hash shows
    /// only that the proof is consistent, not that it comes from the right chain.
    pub fn claimed_genesis(&self) -> Option<Hash> {
        self.genesis.as_ref()?.document.hash()
    }
}

impl LightBlock {
    /// Strips the transactions from a block, and encodes the rest.
    fn encode(raw: &RawBlock) -> Result<Self, BlockError> {
        fn to_borsh(value: &impl borsh::BorshSerialize) -> Bytes {
            borsh::to_vec(value)
                .expect("writing to a Vec does not fail")
                .into()
        }

        let records = raw.epoch_records.iter().map(|signed| to_borsh(&**signed));
        let without_transactions = Block::decode_with(&raw.encoded_block, |_| Ok(Vec::new()))?;
        Ok(Self {
            epoch_records: records.collect(),
            rlp_without_transactions: without_transactions.encode().into(),
            finality_proof: to_borsh(&raw.proof),
        })
    }

    /// Decodes the block, its records and its proof. Refuses a block that has transactions.
    fn decode(&self) -> Result<(RawBlock, Block), ProofError> {
        let records = self
            .epoch_records
            .iter()
            .map(|bytes| borsh::from_slice(bytes).map(Arc::new))
            .collect::<Result<_, _>>()
            .map_err(ProofError::malformed)?;
        let raw = RawBlock {
            epoch_records: records,
            encoded_block: self.rlp_without_transactions.clone(),
            proof: borsh::from_slice(&self.finality_proof).map_err(ProofError::malformed)?,
        };

        let block = Block::decode_with(&self.rlp_without_transactions, |transactions| {
            if transactions.is_empty() {
                Ok(Vec::new())
            } else {
                Err(BlockError::OtherBody)
            }
        })
        .map_err(ProofError::malformed)?;
        Ok((raw, block))
    }

    fn size(&self) -> usize {
        self.epoch_records
            .iter()
            .chain([&self.rlp_without_transactions, &self.finality_proof])
            .map(|bytes| bytes.len())
            .sum()
    }
}
