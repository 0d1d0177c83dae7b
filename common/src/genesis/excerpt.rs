//! The end of a genesis document, which can be checked against the genesis hash without the accounts.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{GenesisDocument, text_after_accounts};
use crate::{
    ids::Hash,
    json::dense_value,
    text_hash::{Beginning, TextHasher},
};

/// Longest text that is parsed, bytes. The largest set of validators and owners takes about 50 KB.
const MAX_TEXT_BYTES: usize = 4 << 20;

/// The canonical text of a genesis after `alloc`. Every field that nodes read sorts after that one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenesisExcerpt {
    /// The state of SHA-256 before `text`.
    prefix: Beginning,
    /// Starts with the comma before a field, or with the opening brace.
    text: String,
}

impl GenesisExcerpt {
    /// Returns the excerpt of a whole document, or of one whose text up to the end of its `accounts` is known.
    pub fn of(document: &GenesisDocument, accounts: Option<&Beginning>) -> Option<Self> {
        let fields = document.value().as_object()?.iter();
        let later = fields
            .filter(|(name, _)| name.as_str() > "alloc")
            .map(|(name, value)| (name.clone(), value.clone()));
        let text = text_after_accounts(&Value::Object(later.collect()))?;
        let excerpt = match accounts.filter(|accounts| accounts.length() > 0) {
            Some(accounts) => Self {
                prefix: accounts.clone(),
                text,
            },
            None => {
                let (whole, mut hasher) = (document.value().to_string(), TextHasher::default());
                let (start, end) = whole.split_at_checked(whole.len().checked_sub(text.len())?)?;
                hasher.update(start.as_bytes());
                Self {
                    prefix: hasher.beginning(),
                    text: end.to_owned(),
                }
            }
        };
        (excerpt.hash()? == document.hash()).then_some(excerpt)
    }

    /// Computes the hash of the whole document; `None` if the prefix is malformed.
    pub fn hash(&self) -> Option<Hash> {
        self.prefix.hash_with(self.text.as_bytes())
    }

    /// Returns the document without its accounts; `None` if the text is not the end of a genesis.
    pub fn document(&self) -> Option<GenesisDocument> {
        let fields = self
            .text
            .strip_prefix([',', '{'])
            .filter(|fields| fields.len() < MAX_TEXT_BYTES)?;
        let value = dense_value(["{", fields].concat().as_bytes()).ok()?;
        GenesisDocument::without_alloc(value, self.hash()?).ok()
    }
}
