//! What a node must know of a genesis to follow its chain: all but the accounts, which may take gigabytes.
//!
//! In the canonical form of a document the accounts come first. So the hash of the document is enough to check that the other
//! fields are those at its end ([`HashedPrefix`]). The root of the state follows from the accounts alone: the first block shows whether it
//! is right.

use alloy_primitives::{B256, U256};
use axolotl_common::{
    Hash,
    genesis::{GenesisDocument, GenesisError, text_after_accounts},
    text_hash::HashedPrefix,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The accounts of a genesis, in sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Funds {
    /// Accounts with a balance.
    pub accounts: usize,
    /// Sum of all balances, wei.
    pub wei: U256,
    /// Whether one of the accounts is a development account, whose key everybody knows.
    pub has_dev_accounts: bool,
}

/// A genesis without its accounts, to be sent to a node that joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenesisSummary {
    /// The document without `alloc`.
    document: Value,
    /// Hash of the whole document.
    hash: Hash,
    /// Root of the state of block 0.
    state_root: Hash,
    /// The accounts in sum, for messages only.
    funds: Funds,
    /// The text of the document up to the end of the accounts.
    accounts: HashedPrefix,
}

/// Why a summary is not that of a genesis.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SummaryFault {
    /// The document with this hash has other fields.
    #[error("the genesis {0} has other fields")]
    OtherFields(Hash),
    /// The chain id or the `axolotl` object is missing or wrong.
    #[error(transparent)]
    Document(#[from] GenesisError),
}

impl GenesisSummary {
    /// Makes the summary of a document whose text starts with `accounts`; `None` if it has fields that come before
    /// the accounts.
    pub fn new(
        document: &GenesisDocument,
        state_root: B256,
        funds: Funds,
        accounts: HashedPrefix,
    ) -> Option<Self> {
        text_after_accounts(document.value())?;
        Some(Self {
            document: document.value().clone(),
            hash: document.hash(),
            state_root: Hash(state_root.0),
            funds,
            accounts,
        })
    }

    /// Reads a genesis document, or the summary that stands for one with many accounts.
    ///
    /// # Errors
    /// When the text is neither.
    pub fn or_document(text: &[u8]) -> Result<(GenesisDocument, Option<Self>), SummaryFault> {
        match serde_json::from_slice::<Self>(text) {
            Ok(summary) => Ok((summary.check()?, Some(summary))),
            Err(_) => Ok((GenesisDocument::parse(text)?, None)),
        }
    }

    /// Hash of the whole document.
    pub fn hash(&self) -> Hash {
        self.hash
    }

    /// Root of the state of block 0.
    pub fn state_root(&self) -> B256 {
        B256::from(self.state_root.0)
    }

    /// Returns the accounts in sum.
    pub fn funds(&self) -> Funds {
        self.funds
    }

    /// Returns what stands for the text up to the end of the accounts.
    pub fn accounts(&self) -> &HashedPrefix {
        &self.accounts
    }

    /// Checks that the fields belong to the hash, and that they are those of a genesis.
    ///
    /// # Errors
    /// When they are not.
    pub fn check(&self) -> Result<GenesisDocument, SummaryFault> {
        let end = text_after_accounts(&self.document);
        let found = end.and_then(|end| self.accounts.hash_with(end.as_bytes()));
        if found != Some(self.hash) {
            return Err(SummaryFault::OtherFields(self.hash));
        }
        let document = self.document.clone();
        Ok(GenesisDocument::without_alloc(document, self.hash)?)
    }
}
