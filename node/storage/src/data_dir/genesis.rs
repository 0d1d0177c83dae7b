//! The genesis document in a data directory.
//!
//! The document stays as it was received, so that the state of block 0 can be built again. Its
//! *head* (the document without the accounts, and values derived from them) is cached in a small
//! record. So a document with millions of accounts is read only when it is new or has changed, not
//! at each start. [`DataDir::scrub_genesis`] finds damage that leaves the document's size and
//! modification time unchanged.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use axolotl_common::{
    Hash,
    genesis::{GenesisDocument, GenesisExcerpt},
    text_hash::HashedPrefix,
};
use axolotl_files::{At, FileError, copy_text, read_if_exists, remove_if_exists, write_atomic};
use crc32c::Crc32cReader;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{DataDir, DataDirError, MAX_GENESIS_BYTES, line};
use crate::{
    DiskAccess,
    genesis_file::{
        Funds, GenesisFileFault, GenesisHead, GenesisSummary, GenesisSummaryFault, Stamp,
        read_genesis,
    },
};

const GENESIS_FILE: &str = "genesis.json";
/// The name of the file with a summary of the genesis, which stands in for a missing document.
const SUMMARY_FILE: &str = "genesis.summary.json";
const SUMMARY_ADVICE: &str = "remove it: the registry gives it again";
/// Name of the file with the hash of the genesis document.
const GENESIS_HASH_FILE: &str = "genesis.hash";
const GENESIS_ADVICE: &str = "replace both files by those of another node of this chain";
/// The name of the small record that caches the [`GenesisHead`].
const HEAD_RECORD: &str = "genesis";

/// A [`GenesisHead`] as it is stored.
#[derive(Serialize, Deserialize)]
struct StoredHead {
    document: Value,
    hash: Hash,
    state_root: Hash,
    #[serde(rename = "funds")]
    balance_totals: Funds,
    /// The hashed text up to the end of the accounts. Earlier releases did not store it.
    #[serde(rename = "accounts", default)]
    hashed_text_prefix: Option<HashedPrefix>,
    /// The stamp that the directory's own document had when it was read.
    #[serde(rename = "own")]
    own_file_stamp: Stamp,
    /// The stamp of the file that the document was copied from, or was found to equal.
    #[serde(rename = "given")]
    source_file_stamp: Option<Stamp>,
    /// Earlier releases did not store this field.
    #[serde(rename = "integrity", default)]
    document_integrity_verdict: Integrity,
}

/// What is known about the bytes of the document in the directory.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Integrity {
    #[default]
    Unknown,
    /// The bytes had this CRC-32C when they were found to match the chain's genesis hash.
    Intact(u32),
    Damaged,
}

/// The decoded content of a [`StoredHead`].
struct CachedGenesisHead {
    head: GenesisHead,
    /// The stamp of the file that the document was taken from.
    source_file_stamp: Option<Stamp>,
    document_integrity_verdict: Integrity,
}

/// Returns the CRC-32C of a file.
fn checksum(path: &Path) -> Result<u32, FileError> {
    let mut reader = Crc32cReader::new(File::open(path).at("open", path)?);
    io::copy(&mut reader, &mut io::sink()).at("read", path)?;
    Ok(reader.crc32c())
}

impl DataDir {
    /// Returns the genesis document, once there is one.
    ///
    /// # Errors
    /// When it cannot be read or is invalid.
    pub fn genesis(&self) -> Result<Option<GenesisDocument>, DataDirError> {
        let path = self.genesis_path();
        let Some(raw) = read_if_exists(&path, MAX_GENESIS_BYTES)? else {
            return Ok(None);
        };
        let document = GenesisDocument::parse(&raw).map_err(|source| DataDirError::Genesis {
            path: path.clone(),
            source,
        })?;
        self.check_stored_hash(path, document.hash())?;
        Ok(Some(document))
    }

    /// Returns the excerpt of the genesis that receipt proofs include. Reads the document only if
    /// an early release stored the head.
    pub fn genesis_excerpt(&self, head: &GenesisHead) -> Option<GenesisExcerpt> {
        GenesisExcerpt::of(&head.document, head.hashed_text_prefix.as_ref())
            .or_else(|| GenesisExcerpt::of(&self.genesis().ok()??, None))
    }

    /// Stores the genesis document as it was received. Refuses it if the directory holds another
    /// chain.
    ///
    /// # Errors
    /// When it is not a genesis document, is of another chain, or cannot be written.
    pub fn set_genesis(&self, raw: &[u8]) -> Result<GenesisDocument, DataDirError> {
        let path = self.genesis_path();
        let document = GenesisDocument::parse(raw).map_err(|source| DataDirError::Genesis {
            path: path.clone(),
            source,
        })?;

        match self.genesis_head()? {
            Some(existing) => self.check_chain(&existing.document, &document)?,
            None => {
                let hash = document.hash().to_string();
                line::write(&self.path.join(GENESIS_HASH_FILE), &hash)?;
                write_atomic(&path, raw)?;
            }
        }
        Ok(document)
    }

    /// Reads the genesis hash of a directory without locking it or reading the document, for tools.
    ///
    /// # Errors
    /// When the file with the hash is damaged.
    pub fn genesis_hash_in(dir: &Path) -> Result<Option<Hash>, DataDirError> {
        line::read(&dir.join(GENESIS_HASH_FILE), GENESIS_ADVICE)
    }

    /// Returns the path of the genesis document.
    pub fn genesis_path(&self) -> PathBuf {
        self.path.join(GENESIS_FILE)
    }

    /// Returns whether a directory may hold blocks, even if it has lost its genesis.
    pub fn has_chain_in(dir: &Path) -> bool {
        Self::has_genesis_in(dir) || dir.join("blocks").exists()
    }

    /// Returns whether a directory holds a genesis, or its summary.
    pub fn has_genesis_in(dir: &Path) -> bool {
        [GENESIS_FILE, SUMMARY_FILE]
            .iter()
            .any(|name| dir.join(name).exists())
    }

    /// Returns the genesis without its accounts, once there is one. Reads the document only if it
    /// has changed.
    ///
    /// # Errors
    /// When it cannot be read or is invalid.
    pub fn genesis_head(&self) -> Result<Option<GenesisHead>, DataDirError> {
        let path = self.genesis_path();
        if !path.exists() {
            let summary = self.summary()?;
            return summary
                .map(|summary| self.head_from_summary(&summary))
                .transpose();
        }

        let current_stamp = Stamp::of(&path)?;
        if let Some(cached) = self.cached_head()
            && cached.head.file_stamp == current_stamp
            && cached.document_integrity_verdict != Integrity::Damaged
        {
            self.check_stored_hash(path, cached.head.document.hash())?;
            return Ok(Some(cached.head));
        }

        self.read_document(None).map(Some)
    }

    /// Reads the genesis document from disk, if there is one, and compares it with its checksum.
    /// Parses the document only if the checksum differs or is missing.
    ///
    /// # Errors
    /// When the disk fails, or the document is damaged. After damage, [`Self::genesis_head`] fails
    /// too, until the file is replaced.
    pub fn scrub_genesis(&self) -> Result<(), DataDirError> {
        let path = self.genesis_path();
        let Some(cached) = self.cached_head().filter(|_| path.exists()) else {
            return Ok(());
        };
        if cached.document_integrity_verdict == Integrity::Intact(checksum(&path)?) {
            return Ok(());
        }

        let read = self.read_document(cached.source_file_stamp);
        if let Err(DataDirError::Damaged { .. }) = read {
            self.store_head(&cached.head, cached.source_file_stamp, Integrity::Damaged)?;
        }
        read.map(drop)
    }

    /// Parses the document in the directory, checks its hash, and caches its head.
    fn read_document(&self, source_stamp: Option<Stamp>) -> Result<GenesisHead, DataDirError> {
        let path = self.genesis_path();
        // Compute the checksum before the document is verified, so that damage that happens
        // afterwards is not recorded as intact.
        let intact = Integrity::Intact(checksum(&path)?);

        let scratch = self.access.scratch_dir(&self.path);
        let head = read_genesis(&path, &scratch).map_err(|error| match error.why {
            GenesisFileFault::File(_) | GenesisFileFault::Store(_) => error.into(),
            // The document was valid when it was stored, so a fault in it is damage, and not a
            // mistake that an operator could correct.
            why => DataDirError::Damaged {
                path: path.clone(),
                why: why.to_string(),
                advice: GENESIS_ADVICE,
            },
        })?;
        self.check_stored_hash(path, head.document.hash())?;
        if self.access == DiskAccess::ReadOnly {
            return Ok(head);
        }

        if Self::genesis_hash_in(&self.path)?.is_none() {
            // Release 6eadb4c did not write the file with the hash.
            let hash = head.document.hash().to_string();
            line::write(&self.path.join(GENESIS_HASH_FILE), &hash)?;
        }
        self.store_head(&head, source_stamp, intact)?;
        Ok(head)
    }

    /// Checks that `found`, the hash of the genesis at `path`, matches `genesis.hash`, if it
    /// exists.
    fn check_stored_hash(&self, path: PathBuf, found: Hash) -> Result<(), DataDirError> {
        let written: Option<Hash> = line::read(&self.path.join(GENESIS_HASH_FILE), GENESIS_ADVICE)?;
        match written.filter(|hash| *hash != found) {
            None => Ok(()),
            Some(hash) => Err(DataDirError::Damaged {
                path,
                why: format!("its hash is {found}, not {hash}"),
                advice: GENESIS_ADVICE,
            }),
        }
    }

    /// Reads the summary of the genesis, if there is one.
    fn summary(&self) -> Result<Option<GenesisSummary>, DataDirError> {
        let path = self.path.join(SUMMARY_FILE);
        let Some(text) = read_if_exists(&path, MAX_GENESIS_BYTES)? else {
            return Ok(None);
        };
        serde_json::from_slice(&text)
            .map(Some)
            .map_err(|error| DataDirError::Damaged {
                path,
                why: error.to_string(),
                advice: SUMMARY_ADVICE,
            })
    }

    fn head_from_summary(&self, summary: &GenesisSummary) -> Result<GenesisHead, DataDirError> {
        let path = self.path.join(SUMMARY_FILE);
        let head = GenesisHead::from_summary(summary, Stamp::of(&path)?);
        let head = head.map_err(|why: GenesisSummaryFault| DataDirError::Damaged {
            path: path.clone(),
            why: why.to_string(),
            advice: SUMMARY_ADVICE,
        })?;
        self.check_stored_hash(path, head.document.hash())?;
        Ok(head)
    }

    /// Stores the summary of a genesis in a directory that has no genesis. That is enough for a
    /// node that joins by state sync, since it needs no accounts. [`Self::import_genesis`] adds the
    /// document.
    ///
    /// # Errors
    /// When the summary is invalid, or cannot be written.
    pub fn set_summary(&self, summary: &GenesisSummary) -> Result<GenesisHead, DataDirError> {
        let hash = summary.hash().to_string();
        line::write(&self.path.join(GENESIS_HASH_FILE), &hash)?;
        let text = serde_json::to_vec(summary).expect("its fields have text for names");
        write_atomic(&self.path.join(SUMMARY_FILE), &text)?;
        self.head_from_summary(summary)
    }

    /// Gives another data directory the genesis of this one, if there is one.
    ///
    /// # Errors
    /// When either directory cannot be read, or `other` cannot be written.
    pub fn copy_genesis_to(&self, other: &Self) -> Result<(), DataDirError> {
        let Some(head) = self.genesis_head()? else {
            return Ok(());
        };
        match self.summary()? {
            Some(summary) if !self.genesis_path().exists() => other.set_summary(&summary).map(drop),
            _ => other.import_genesis(&self.genesis_path(), &head),
        }
    }

    /// Returns the genesis of this directory if it was taken from the file at `path`, and that file
    /// has not changed since.
    ///
    /// # Errors
    /// When the directory or the file cannot be read.
    pub fn genesis_taken_from(&self, path: &Path) -> Result<Option<GenesisHead>, DataDirError> {
        let current_stamp = Stamp::of(path)?;
        match self.cached_head() {
            Some(cached) if cached.source_file_stamp == Some(current_stamp) => self.genesis_head(),
            _ => Ok(None),
        }
    }

    /// Copies the genesis document at `path` into this directory. `head` must have been read from
    /// that file. Refuses the document if the directory holds another chain.
    ///
    /// # Errors
    /// When it is of another chain, has changed since it was read, or cannot be written.
    pub fn import_genesis(&self, path: &Path, head: &GenesisHead) -> Result<(), DataDirError> {
        let existing = self.genesis_head()?;
        if let Some(existing) = &existing {
            self.check_chain(&existing.document, &head.document)?;
        }

        let (own_head, integrity) = match existing.filter(|_| self.genesis_path().exists()) {
            // The directory has the document already. Keep its recorded integrity: this copy was
            // not verified, so a new checksum could hide damage.
            Some(own_head) => {
                let integrity = self
                    .cached_head()
                    .map(|cached| cached.document_integrity_verdict);
                (own_head, integrity.unwrap_or_default())
            }
            None => {
                let own_path = self.genesis_path();
                let hash = head.document.hash().to_string();
                line::write(&self.path.join(GENESIS_HASH_FILE), &hash)?;
                copy_text(path, &own_path)?;

                // If the source has changed since `head` was read, the copy may not match `head`.
                if !head.is_file_unchanged(path)? {
                    remove_if_exists(&own_path)?;
                    return Err(DataDirError::Damaged {
                        path: path.to_owned(),
                        why: "it changed while it was read".to_owned(),
                        advice: "start the node again when the file is complete",
                    });
                }

                let copied = GenesisHead {
                    file_stamp: Stamp::of(&own_path)?,
                    ..head.clone()
                };
                (copied, Integrity::Intact(checksum(&own_path)?))
            }
        };

        self.store_head(&own_head, Some(head.file_stamp), integrity)
    }

    /// Reads the cached head. Returns `None` if the record is damaged or comes from another
    /// release, since it can be rebuilt from the document.
    fn cached_head(&self) -> Option<CachedGenesisHead> {
        let warn = |_: &DataDirError| {
            tracing::warn!("records/genesis: unreadable; rebuilding it from the document");
        };
        let bytes = self.record(HEAD_RECORD).inspect_err(warn).ok()??;
        let stored: StoredHead = serde_json::from_slice(&bytes).ok()?;

        let head = GenesisHead {
            document: GenesisDocument::without_alloc(stored.document, stored.hash).ok()?,
            state_root: B256::from(stored.state_root.0),
            balance_totals: stored.balance_totals,
            hashed_text_prefix: stored.hashed_text_prefix,
            file_stamp: stored.own_file_stamp,
        };
        Some(CachedGenesisHead {
            head,
            source_file_stamp: stored.source_file_stamp,
            document_integrity_verdict: stored.document_integrity_verdict,
        })
    }

    fn store_head(
        &self,
        head: &GenesisHead,
        source_stamp: Option<Stamp>,
        integrity: Integrity,
    ) -> Result<(), DataDirError> {
        let stored = StoredHead {
            document: head.document.value().clone(),
            hash: head.document.hash(),
            state_root: Hash(head.state_root.0),
            balance_totals: head.balance_totals,
            hashed_text_prefix: head.hashed_text_prefix.clone(),
            own_file_stamp: head.file_stamp,
            source_file_stamp: source_stamp,
            document_integrity_verdict: integrity,
        };
        let bytes = serde_json::to_vec(&stored).expect("its fields have text for names");
        self.write_record(HEAD_RECORD, &bytes)
    }

    /// Checks that `other` describes the same chain as `own`, the genesis of this directory.
    ///
    /// # Errors
    /// When it is of another chain.
    pub fn check_chain(
        &self,
        own: &GenesisDocument,
        other: &GenesisDocument,
    ) -> Result<(), DataDirError> {
        if own.hash() == other.hash() {
            return Ok(());
        }

        let describe = |genesis: &GenesisDocument| {
            format!("{} (genesis {})", genesis.chain().id, genesis.hash())
        };
        Err(DataDirError::OtherChain {
            path: self.path.clone(),
            found: describe(own),
            expected: describe(other),
        })
    }
}
