//! Proofs of receipts that can be verified offline. docs/protocol.md specifies the format.
//!
//! A proof holds what a node that joins would follow, without transactions: the genesis and the blocks that begin epochs. Trie
//! paths tie the receipt to its header. [`prove`] makes a page of a proof, and [`verify`] checks the joined pages.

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
    prover::{ProofQuery, Unprovable, prove},
    verified::{Assumption, Finality, ProvenChange, VerifiedReceipt},
    verifier::verify,
};
use crate::RawBlock;

/// Version of the format.
const VERSION: u64 = 1;
/// Largest proof, bytes: about 20,000 epochs of four validators.
pub const MAX_PROOF_BYTES: usize = 64 << 20;

/// A proof, or a page of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptProof {
    version: u64,
    /// On the first page only.
    #[serde(skip_serializing_if = "Option::is_none")]
    genesis: Option<ClaimedGenesis>,
    /// On the first page only.
    #[serde(skip_serializing_if = "Option::is_none")]
    inclusion: Option<Inclusion>,
    /// The blocks that begin epochs, the receipt's block and the trusted block, ascending.
    blocks: Vec<LightBlock>,
    /// Consecutive headers from the trusted block downwards.
    headers: Vec<Bytes>,
    /// The query for the next page, unless this is the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<ProofQuery>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClaimedGenesis {
    document: GenesisExcerpt,
    /// The genesis hash does not authenticate this without the accounts. A wrong one only breaks the link from the first block.
    state_root: B256,
}

/// Trie paths from the root on. The last node of each holds the value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Inclusion {
    height: Height,
    index: u32,
    transaction: Vec<Bytes>,
    receipt: Vec<Bytes>,
    /// Receipts hold cumulative gas, so the gas of one transaction takes two of them. Empty at index 0.
    previous_receipt: Vec<Bytes>,
}

/// A [`RawBlock`] without its transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LightBlock {
    records: Vec<Bytes>,
    block: Bytes,
    proof: Bytes,
}

impl ReceiptProof {
    /// Reads a proof without verifying it.
    ///
    /// # Errors
    /// When the text is too long, is no proof, or has an unknown version.
    pub fn parse(text: &[u8]) -> Result<Self, ProofError> {
        #[derive(Deserialize)]
        #[serde(expecting = "a JSON object")]
        struct Versioned {
            version: u64,
        }
        if text.len() > MAX_PROOF_BYTES {
            return Err(ProofError::TooLarge);
        }
        match json::from_slice::<Versioned>(text)
            .map_err(ProofError::malformed)?
            .version
        {
            VERSION => json::from_slice(text).map_err(ProofError::malformed),
            other => Err(ProofError::Version(other)),
        }
    }

    /// Appends the next page.
    pub fn append(&mut self, page: Self) {
        self.blocks.extend(page.blocks);
        self.headers.extend(page.headers);
        self.next = page.next;
    }

    /// Returns the genesis hash that the proof claims. Verifying against it shows only that the proof is consistent.
    pub fn claimed_genesis(&self) -> Option<Hash> {
        self.genesis.as_ref()?.document.hash()
    }
}

impl LightBlock {
    fn encode(raw: &RawBlock) -> Result<Self, BlockError> {
        fn encoded(value: &impl borsh::BorshSerialize) -> Bytes {
            borsh::to_vec(value)
                .expect("writing to a Vec does not fail")
                .into()
        }
        Ok(Self {
            records: raw
                .records
                .iter()
                .map(|signed| encoded(&**signed))
                .collect(),
            block: Block::decode_with(&raw.block, |_| Ok(Vec::new()))?
                .encode()
                .into(),
            proof: encoded(&raw.proof),
        })
    }

    fn decode(&self) -> Result<(RawBlock, Block), ProofError> {
        let records = self
            .records
            .iter()
            .map(|bytes| borsh::from_slice(bytes).map(Arc::new));
        let raw = RawBlock {
            records: records
                .collect::<Result<_, _>>()
                .map_err(ProofError::malformed)?,
            block: self.block.clone(),
            proof: borsh::from_slice(&self.proof).map_err(ProofError::malformed)?,
        };
        let block = Block::decode_with(&self.block, |transactions| {
            transactions
                .is_empty()
                .then(Vec::new)
                .ok_or(BlockError::OtherBody)
        });
        Ok((raw, block.map_err(ProofError::malformed)?))
    }

    fn size(&self) -> usize {
        self.records
            .iter()
            .chain([&self.block, &self.proof])
            .map(|bytes| bytes.len())
            .sum()
    }
}
