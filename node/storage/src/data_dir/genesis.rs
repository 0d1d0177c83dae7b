//! The genesis document in a data directory.
//!
//! The document stays as it was received, so that the state of block 0 can be built again. What follows from it lies in a
//! small record beside it: a document with millions of accounts is read when it is new or has changed, not at each start.
//! Damage that leaves its size and time stamp alone is found by [`DataDir::scrub_genesis`].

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
use axolotl_files::{At, FileError, copy_text, read_if_there, remove_if_there, write_atomic};
use crc32c::Crc32cReader;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{DataDir, DataDirError, MAX_GENESIS_BYTES, line};
use crate::{
    Access,
    genesis_file::{
        Funds, GenesisFileFault, GenesisHead, GenesisSummary, Stamp, SummaryFault, read_genesis,
    },
};

const GENESIS: &str = "genesis.json";
/// Name of the file with a summary of the genesis, where the document is not there.
const SUMMARY: &str = "genesis.summary.json";
const SUMMARY_ADVICE: &str = "remove it: the registry gives it again";
/// Name of the file with the hash of the genesis document.
const GENESIS_HASH: &str = "genesis.hash";
const GENESIS_ADVICE: &str = "replace both files by those of another node of this chain";
/// Name of the small record with what follows from the document.
const HEAD: &str = "genesis";

/// A [`GenesisHead`] as it is stored.
#[derive(Serialize, Deserialize)]
struct StoredHead {
    document: Value,
    hash: Hash,
    state_root: Hash,
    funds: Funds,
    /// The text up to the end of the accounts; earlier releases did not keep it.
    #[serde(default)]
    accounts: Option<HashedPrefix>,
    /// The document in the directory when it was read.
    own: Stamp,
    /// The file that it was copied from, or that was found to be the same.
    given: Option<Stamp>,
    /// Earlier releases did not keep it.
    #[serde(default)]
    integrity: Integrity,
}

/// What is known about the bytes of the document in the directory.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Integrity {
    #[default]
    Unknown,
    /// With this CRC-32C they had the hash of the chain.
    Intact(u32),
    Damaged,
}

/// Returns the CRC-32C of a file.
fn checksum(path: &Path) -> Result<u32, FileError> {
    let mut reader = Crc32cReader::new(File::open(path).at("open", path)?);
    io::copy(&mut reader, &mut io::sink()).at("read", path)?;
    Ok(reader.crc32c())
}

impl DataDir {
    /// The genesis document, once there is one.
    ///
    /// # Errors
    /// When it cannot be read or is invalid.
    pub fn genesis(&self) -> Result<Option<GenesisDocument>, DataDirError> {
        let path = self.genesis_path();
        let Some(raw) = read_if_there(&path, MAX_GENESIS_BYTES)? else {
            return Ok(None);
        };
        let document = GenesisDocument::parse(&raw).map_err(|source| DataDirError::Genesis {
            path: path.clone(),
            source,
        })?;
        self.check_written(path, document.hash())?;
        Ok(Some(document))
    }

    /// Returns what receipt proofs show of this directory's genesis. Only the head of an early release needs the document for that.
    pub fn genesis_excerpt(&self, head: &GenesisHead) -> Option<GenesisExcerpt> {
        GenesisExcerpt::of(&head.document, head.accounts.as_ref())
            .or_else(|| GenesisExcerpt::of(&self.genesis().ok()??, None))
    }

    /// Stores the genesis document as it was received; refuses one of another chain than that on
    /// disk.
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
            Some(own) => {
                self.check_chain(&own.document, &document)?;
                Ok(document)
            }
            None => {
                let hash = document.hash().to_string();
                line::write(&self.path.join(GENESIS_HASH), &hash)?;
                write_atomic(&path, raw)?;
                Ok(document)
            }
        }
    }

    /// Reads the hash of the genesis in a directory without locking it or reading the document, for tools.
    ///
    /// # Errors
    /// When the file with the hash is damaged.
    pub fn genesis_hash_in(dir: &Path) -> Result<Option<Hash>, DataDirError> {
        line::read(&dir.join(GENESIS_HASH), GENESIS_ADVICE)
    }

    /// Path of the genesis document.
    pub fn genesis_path(&self) -> PathBuf {
        self.path.join(GENESIS)
    }

    /// Returns whether a directory may hold blocks, even if it has lost its genesis.
    pub fn has_chain_in(dir: &Path) -> bool {
        Self::has_genesis_in(dir) || dir.join("blocks").exists()
    }

    /// Returns whether a directory holds a genesis, or its summary.
    pub fn has_genesis_in(dir: &Path) -> bool {
        [GENESIS, SUMMARY]
            .iter()
            .any(|name| dir.join(name).exists())
    }

    /// Returns the genesis without its accounts, once there is one. Reads the document only if it has changed.
    ///
    /// # Errors
    /// When it cannot be read or is invalid.
    pub fn genesis_head(&self) -> Result<Option<GenesisHead>, DataDirError> {
        let path = self.genesis_path();
        if !path.exists() {
            let summary = self.summary()?;
            return summary.map(|summary| self.head_of(&summary)).transpose();
        }
        let own = Stamp::of(&path)?;
        if let Some((head, _, integrity)) = self.stored_head()
            && head.stamp == own
            && integrity != Integrity::Damaged
        {
            self.check_written(path, head.document.hash())?;
            return Ok(Some(head));
        }
        self.read_document(None).map(Some)
    }

    /// Reads the genesis document from disk, if there is one, and compares it with its checksum. It is parsed only if the
    /// checksum differs or is missing.
    ///
    /// # Errors
    /// When the disk fails, or the document is damaged. Then [`Self::genesis_head`] fails too, until the file is replaced.
    pub fn scrub_genesis(&self) -> Result<(), DataDirError> {
        let path = self.genesis_path();
        let Some((head, given, integrity)) = self.stored_head().filter(|_| path.exists()) else {
            return Ok(());
        };
        if integrity == Integrity::Intact(checksum(&path)?) {
            return Ok(());
        }
        let read = self.read_document(given);
        if let Err(DataDirError::Damaged { .. }) = read {
            self.store_head(&head, given, Integrity::Damaged)?;
        }
        read.map(drop)
    }

    /// Parses the document in the directory, checks its hash, and stores what follows from it.
    fn read_document(&self, given: Option<Stamp>) -> Result<GenesisHead, DataDirError> {
        let path = self.genesis_path();
        // Taken first, so that later damage does not become part of it.
        let intact = Integrity::Intact(checksum(&path)?);
        let head =
            read_genesis(&path, &self.access.scratch_dir(&self.path)).map_err(
                |error| match error.why {
                    GenesisFileFault::File(_) | GenesisFileFault::Store(_) => error.into(),
                    // The document was good when it was stored: an operator has nothing to correct in it.
                    why => DataDirError::Damaged {
                        path: path.clone(),
                        why: why.to_string(),
                        advice: GENESIS_ADVICE,
                    },
                },
            )?;
        self.check_written(path, head.document.hash())?;
        if self.access == Access::ReadOnly {
            return Ok(head);
        }
        if Self::genesis_hash_in(&self.path)?.is_none() {
            // Release 6eadb4c did not write it.
            let hash = head.document.hash().to_string();
            line::write(&self.path.join(GENESIS_HASH), &hash)?;
        }
        self.store_head(&head, given, intact)?;
        Ok(head)
    }

    /// Checks that the hash of the genesis in a file is the one that was written when it was stored.
    fn check_written(&self, path: PathBuf, found: Hash) -> Result<(), DataDirError> {
        let written: Option<Hash> = line::read(&self.path.join(GENESIS_HASH), GENESIS_ADVICE)?;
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
        let path = self.path.join(SUMMARY);
        let Some(text) = read_if_there(&path, MAX_GENESIS_BYTES)? else {
            return Ok(None);
        };
        let read = serde_json::from_slice(&text);
        read.map(Some).map_err(|error| DataDirError::Damaged {
            path,
            why: error.to_string(),
            advice: SUMMARY_ADVICE,
        })
    }

    fn head_of(&self, summary: &GenesisSummary) -> Result<GenesisHead, DataDirError> {
        let path = self.path.join(SUMMARY);
        let head = GenesisHead::from_summary(summary, Stamp::of(&path)?);
        let head = head.map_err(|why: SummaryFault| DataDirError::Damaged {
            path: path.clone(),
            why: why.to_string(),
            advice: SUMMARY_ADVICE,
        })?;
        self.check_written(path, head.document.hash())?;
        Ok(head)
    }

    /// Stores the summary of a genesis in a directory that has none: the node takes over the state of a peer, and needs no
    /// accounts. [`Self::take_genesis`] adds the document.
    ///
    /// # Errors
    /// When it is not that of a genesis, or cannot be written.
    pub fn set_summary(&self, summary: &GenesisSummary) -> Result<GenesisHead, DataDirError> {
        let hash = summary.hash().to_string();
        line::write(&self.path.join(GENESIS_HASH), &hash)?;
        let text = serde_json::to_vec(summary).expect("its fields have text for names");
        write_atomic(&self.path.join(SUMMARY), &text)?;
        self.head_of(summary)
    }

    /// Gives another data directory the genesis of this one, if there is one.
    ///
    /// # Errors
    /// When one of them cannot be read, or the other one cannot be written.
    pub fn give_genesis(&self, other: &Self) -> Result<(), DataDirError> {
        let Some(head) = self.genesis_head()? else {
            return Ok(());
        };
        match self.summary()? {
            Some(summary) if !self.genesis_path().exists() => other.set_summary(&summary).map(drop),
            _ => other.take_genesis(&self.genesis_path(), &head),
        }
    }

    /// Returns the genesis of this directory if it was taken from the file at `path`, which has not changed since then.
    ///
    /// # Errors
    /// When the directory or the file cannot be read.
    pub fn genesis_taken_from(&self, path: &Path) -> Result<Option<GenesisHead>, DataDirError> {
        let given = Stamp::of(path)?;
        match self.stored_head() {
            Some((_, Some(last), _)) if last == given => self.genesis_head(),
            _ => Ok(None),
        }
    }

    /// Stores the genesis document in the file at `path`, of which `head` was read; refuses one of another chain than that
    /// on disk.
    ///
    /// # Errors
    /// When it is of another chain, has changed since it was read, or cannot be written.
    pub fn take_genesis(&self, path: &Path, head: &GenesisHead) -> Result<(), DataDirError> {
        let known = self.genesis_head()?;
        if let Some(known) = &known {
            self.check_chain(&known.document, &head.document)?;
        }
        let (own, integrity) = match known.filter(|_| self.genesis_path().exists()) {
            // The copy was not read: a new checksum could hide damage.
            Some(own) => {
                let integrity = self.stored_head().map(|(.., integrity)| integrity);
                (own, integrity.unwrap_or_default())
            }
            None => {
                let (own, hash) = (self.genesis_path(), head.document.hash().to_string());
                line::write(&self.path.join(GENESIS_HASH), &hash)?;
                copy_text(path, &own)?;
                if !head.is_of(path)? {
                    remove_if_there(&own)?;
                    return Err(DataDirError::Damaged {
                        path: path.to_owned(),
                        why: "it changed while it was read".to_owned(),
                        advice: "start the node again when the file is complete",
                    });
                }
                let copied = GenesisHead {
                    stamp: Stamp::of(&own)?,
                    ..head.clone()
                };
                (copied, Integrity::Intact(checksum(&own)?))
            }
        };
        self.store_head(&own, Some(head.stamp), integrity)
    }

    /// Reads the small record: the genesis, the stamp of the file that it was taken from, and the state of the copy. One that is
    /// damaged, or of another version of the program, counts as none, since it is made of the document.
    fn stored_head(&self) -> Option<(GenesisHead, Option<Stamp>, Integrity)> {
        let warn = |_: &DataDirError| {
            tracing::warn!("records/genesis: unreadable; rebuilding it from the document");
        };
        let bytes = self.record(HEAD).inspect_err(warn).ok()??;
        let stored: StoredHead = serde_json::from_slice(&bytes).ok()?;
        let head = GenesisHead {
            document: GenesisDocument::without_alloc(stored.document, stored.hash).ok()?,
            state_root: B256::from(stored.state_root.0),
            funds: stored.funds,
            accounts: stored.accounts,
            stamp: stored.own,
        };
        Some((head, stored.given, stored.integrity))
    }

    fn store_head(
        &self,
        head: &GenesisHead,
        given: Option<Stamp>,
        integrity: Integrity,
    ) -> Result<(), DataDirError> {
        let stored = StoredHead {
            document: head.document.value().clone(),
            hash: head.document.hash(),
            state_root: Hash(head.state_root.0),
            funds: head.funds,
            accounts: head.accounts.clone(),
            own: head.stamp,
            given,
            integrity,
        };
        let bytes = serde_json::to_vec(&stored).expect("its fields have text for names");
        self.write_record(HEAD, &bytes)
    }

    /// Checks that another document is of the chain in this directory, whose own one is `own`.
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
        let name = |of: &GenesisDocument| format!("{} (genesis {})", of.chain().id, of.hash());
        Err(DataDirError::OtherChain {
            path: self.path.clone(),
            found: name(own),
            expected: name(other),
        })
    }
}
