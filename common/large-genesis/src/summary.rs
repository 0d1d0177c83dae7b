//! What a node needs of a genesis to follow its chain: everything but the accounts, which may take
//! gigabytes.
//!
//! In the canonical form of a genesis document the accounts come first. A [`HashedPrefix`] stands
//! in for that part of the text, so the other fields can be checked against the document's hash
//! without the accounts. The state root depends on the accounts alone, and the first block shows
//! whether it is right.

use alloy_primitives::{B256, U256};
use axolotl_common::{
    Hash,
    genesis::{GenesisDocument, GenesisError, text_after_accounts},
    text_hash::HashedPrefix,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Totals over the accounts of a genesis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Funds {
    /// Number of accounts with a balance.
    #[serde(rename = "accounts")]
    pub funded_account_count: usize,
    /// Sum of all balances, wei.
    #[serde(rename = "wei")]
    pub total_balance_wei: U256,
    /// Whether one of the accounts is a development account, whose key everybody knows.
    pub has_dev_accounts: bool,
}

/// A genesis without its accounts, to be sent to a node that joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenesisSummary {
    /// The document without `alloc`.
    #[serde(rename = "document")]
    document_without_alloc: Value,
    /// Hash of the whole document.
    #[serde(rename = "hash")]
    full_document_hash: Hash,
    /// Root of the state of block 0.
    state_root: Hash,
    /// Totals over the accounts, used only in messages.
    #[serde(rename = "funds")]
    balance_totals: Funds,
    /// The length and hash state of the document's text up to the end of the accounts.
    #[serde(rename = "accounts")]
    hash_state_through_accounts: HashedPrefix,
}

/// Why a summary is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GenesisSummaryFault {
    /// The summary's fields differ from those of the document with this hash.
    #[error("the genesis {0} has other fields")]
    OtherFields(Hash),
    /// The chain id or the `axolotl` object is missing or wrong.
    #[error(transparent)]
    Document(#[from] GenesisError),
}

impl GenesisSummary {
    /// Creates the summary of a document whose text starts with `accounts`. Returns `None` if the
    /// document has fields that come before the accounts.
    pub fn new(
        document: &GenesisDocument,
        state_root: B256,
        funds: Funds,
        accounts: HashedPrefix,
    ) -> Option<Self> {
        text_after_accounts(document.value())?;
        Some(Self {
            document_without_alloc: document.value().clone(),
            full_document_hash: document.hash(),
            state_root: Hash(state_root.0),
            balance_totals: funds,
            hash_state_through_accounts: accounts,
        })
    }

    /// Parses either a genesis document or a summary. For a summary, returns the document without
    /// its accounts, and the summary itself.
    ///
    /// # Errors
    /// When the text is neither.
    pub fn or_document(
        text: &[u8],
    ) -> Result<(GenesisDocument, Option<Self>), GenesisSummaryFault> {
        match serde_json::from_slice::<Self>(text) {
            Ok(summary) => Ok((summary.check()?, Some(summary))),
            Err(_) => Ok((GenesisDocument::parse(text)?, None)),
        }
    }

    /// Returns the hash of the whole document.
    pub fn hash(&self) -> Hash {
        self.full_document_hash
    }

    /// Returns the state root of block 0.
    pub fn state_root(&self) -> B256 {
        B256::from(self.state_root.0)
    }

    /// Returns the totals over the accounts.
    pub fn funds(&self) -> Funds {
        self.balance_totals
    }

    /// Returns the length and hash state of the text up to the end of the accounts.
    pub fn accounts(&self) -> &HashedPrefix {
        &self.hash_state_through_accounts
    }

    /// Verifies the summary, and returns the document without its accounts.
    ///
    /// # Errors
    /// When the fields do not match the hash, or do not form a valid genesis.
    pub fn check(&self) -> Result<GenesisDocument, GenesisSummaryFault> {
        let computed_hash = text_after_accounts(&self.document_without_alloc).and_then(|suffix| {
            self.hash_state_through_accounts
                .hash_with(suffix.as_bytes())
        });
        if computed_hash != Some(self.full_document_hash) {
            return Err(GenesisSummaryFault::OtherFields(self.full_document_hash));
        }

        let document = self.document_without_alloc.clone();
        Ok(GenesisDocument::without_alloc(
            document,
            self.full_document_hash,
        )?)
    }
}
