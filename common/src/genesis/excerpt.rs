//! The end of a genesis document, which can be verified against the genesis hash without the
//! accounts. SHA-256 resumes from its saved state after the accounts: see [`crate::text_hash`].

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{GenesisDocument, text_after_accounts};
use crate::{
    ids::Hash,
    json::dense_value,
    text_hash::{HashedPrefix, TextHasher},
};

/// Longest text that is parsed. The largest set of validators and owners takes about 50 KB.
const MAX_TEXT_BYTES: usize = 4 << 20;

/// The canonical text of a genesis after `alloc`. Every field that nodes read sorts after `alloc`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenesisExcerpt {
    /// The state of SHA-256 before `text`.
    #[serde(rename = "prefix")]
    hash_state_through_alloc: HashedPrefix,
    /// The rest of the document. It starts with the comma before a field, or with the opening brace
    /// if no field precedes it.
    #[serde(rename = "text")]
    text_after_alloc: String,
}

impl GenesisExcerpt {
    /// Returns the excerpt of a document; `None` if the excerpt would not yield the genesis hash.
    ///
    /// If the accounts are not in `document`, then `accounts` must be the state of SHA-256 after
    /// them.
    pub fn of(document: &GenesisDocument, accounts: Option<&HashedPrefix>) -> Option<Self> {
        let fields_after_alloc = document
            .value()
            .as_object()?
            .iter()
            .filter(|(name, _)| name.as_str() > "alloc")
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        let text = text_after_accounts(&Value::Object(fields_after_alloc))?;

        let excerpt = match accounts {
            Some(accounts) if accounts.length() > 0 => Self {
                hash_state_through_alloc: accounts.clone(),
                text_after_alloc: text,
            },
            _ => Self::from_last_bytes(document, text.len())?,
        };
        (excerpt.hash()? == document.hash()).then_some(excerpt)
    }

    /// Keeps the last `length` bytes of a document's canonical text, and hashes all before them.
    fn from_last_bytes(document: &GenesisDocument, length: usize) -> Option<Self> {
        let whole_text = document.value().to_string();
        let prefix_length = whole_text.len().checked_sub(length)?;
        let (prefix, text) = whole_text.split_at_checked(prefix_length)?;

        let mut hasher = TextHasher::default();
        hasher.update(prefix.as_bytes());
        Some(Self {
            hash_state_through_alloc: hasher.hashed_prefix(),
            text_after_alloc: text.to_owned(),
        })
    }

    /// Computes the hash of the whole document; `None` if the prefix is malformed.
    pub fn hash(&self) -> Option<Hash> {
        self.hash_state_through_alloc
            .hash_with(self.text_after_alloc.as_bytes())
    }

    /// Returns the document without its accounts; `None` if the text is not the end of a genesis.
    pub fn document(&self) -> Option<GenesisDocument> {
        let fields = self
            .text_after_alloc
            .strip_prefix([',', '{'])
            .filter(|fields| fields.len() < MAX_TEXT_BYTES)?;
        let value = dense_value(["{", fields].concat().as_bytes()).ok()?;
        GenesisDocument::without_alloc(value, self.hash()?).ok()
    }
}
