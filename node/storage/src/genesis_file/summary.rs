//! What a node must know of a genesis to follow its chain: all but the accounts, which may take gigabytes.
//!
//! In the canonical form of a document the accounts come first. So the hash of the document is enough to check that the other
//! fields are those at its end ([`Beginning`]). The root of the state follows from the accounts alone: the first block shows whether it
//! is right.

use alloy_primitives::B256;
use axolotl_common::{
    Hash,
    genesis::{GenesisDocument, GenesisError, text_after_accounts},
    text_hash::Beginning,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Funds, GenesisHead, Stamp};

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
    accounts: Beginning,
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
    /// Makes the summary of a document; `None` for one that an earlier release has read, or with fields that come before the accounts.
    pub fn of(head: &GenesisHead) -> Option<Self> {
        let document = head.document.value();
        text_after_accounts(document)?;
        Some(Self {
            document: document.clone(),
            hash: head.document.hash(),
            state_root: Hash(head.state_root.0),
            funds: head.funds,
            accounts: head.accounts.clone()?,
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

    /// Returns the genesis; `stamp` is that of the file with this summary.
    pub(crate) fn head(&self, stamp: Stamp) -> Result<GenesisHead, SummaryFault> {
        Ok(GenesisHead {
            document: self.check()?,
            state_root: self.state_root(),
            funds: self.funds,
            accounts: Some(self.accounts.clone()),
            stamp,
        })
    }
}
