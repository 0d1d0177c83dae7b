//! Genesis documents that are larger than memory, up to [`MAX_DOCUMENT_BYTES`].
//!
//! A document is read as a stream. Everything but its accounts stays in memory. The accounts are
//! sorted, on disk if they are many, in two orders:
//!
//! - as text by name, which is the canonical form whose hash identifies the chain;
//! - by the keys of the state's tries, to compute the state root and write the state store.
//!
//! The result is the same as that of [`GenesisDocument::parse`] and
//! [`ChainSpec::from_document`](axolotl_ledger::ChainSpec::from_document), which hold the whole
//! document in memory. The one exception is a document that names a field twice, which this module
//! refuses.

mod accounts;
mod canonical;
mod legacy;
pub mod meter;
mod parse;
pub mod staged;
mod template;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, File},
    io::Read,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use axolotl_common::{
    genesis::{GenesisDocument, GenesisError},
    text_hash::HashedPrefix,
};
use axolotl_files::{At, FileError};
use axolotl_ledger::{FieldFault, TemplateError};
use serde::{Deserialize, Serialize};

use crate::{
    preimages::PreimageCollector,
    sorter::ExternalSorter,
    state_store::{StateStore, StateStoreError},
};

pub use axolotl_large_genesis::{Funds, GenesisSummary, GenesisSummaryFault};

pub use self::template::{has_validators, is_large, read_large_template};

/// The size of the largest genesis document: about fifty million accounts.
pub const MAX_DOCUMENT_BYTES: u64 = 4 << 30;
/// The maximum length of the text of an entry, which is held in memory: an account without its
/// storage, a slot, or a field other than `alloc`. A contract has at most 48 KiB of text.
pub const MAX_ENTRY_BYTES: u64 = 2 << 20;

/// The memory for one batch of accounts and slots that is written to the store.
const BATCH_BYTES: usize = 16 << 20;
/// The progress marker of a store that holds only a part of the genesis state.
const PROGRESS: &[u8] = b"genesis";

/// A genesis document without its accounts, and the values that are derived from the accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GenesisHead {
    /// The document without `alloc`. Its hash is that of the whole document.
    pub document: GenesisDocument,
    /// Root of the state of block 0.
    pub state_root: B256,
    /// Totals of the accounts that have a balance in block 0.
    pub balance_totals: Funds,
    /// The hashed text up to the end of the accounts, from which a [`GenesisSummary`] is made.
    /// `None` if an earlier release read the document.
    pub(crate) hashed_text_prefix: Option<HashedPrefix>,
    /// The size and modification time of the file when it was read.
    pub(crate) file_stamp: Stamp,
}

impl GenesisHead {
    /// Returns the genesis of a summary; `stamp` is that of the file with the summary.
    pub(crate) fn from_summary(
        summary: &GenesisSummary,
        stamp: Stamp,
    ) -> Result<Self, GenesisSummaryFault> {
        Ok(Self {
            document: summary.check()?,
            state_root: summary.state_root(),
            balance_totals: summary.funds(),
            hashed_text_prefix: Some(summary.accounts().clone()),
            file_stamp: stamp,
        })
    }

    /// Returns the summary, or `None` if an earlier release read the document, or if the document
    /// has fields that come before the accounts.
    pub fn summary(&self) -> Option<GenesisSummary> {
        let accounts = self.hashed_text_prefix.clone()?;
        GenesisSummary::new(
            &self.document,
            self.state_root,
            self.balance_totals,
            accounts,
        )
    }

    /// Returns whether the file is unchanged since this head was read from it.
    ///
    /// # Errors
    /// When the file does not exist.
    pub fn is_file_unchanged(&self, path: &Path) -> Result<bool, FileError> {
        Ok(Stamp::of(path)? == self.file_stamp)
    }
}

/// The size and modification time of a file, which reveal a change without reading the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    #[serde(rename = "bytes")]
    file_size_bytes: u64,
    #[serde(rename = "seconds")]
    modified_unix_secs: i64,
    #[serde(rename = "nanoseconds")]
    modified_subsec_nanos: i64,
}

impl Stamp {
    /// Returns the stamp of a file.
    pub(crate) fn of(path: &Path) -> Result<Self, FileError> {
        let metadata = fs::metadata(path).at("look at", path)?;
        Ok(Self {
            file_size_bytes: metadata.len(),
            modified_unix_secs: metadata.mtime(),
            modified_subsec_nanos: metadata.mtime_nsec(),
        })
    }
}

/// Why a file is not a valid genesis document.
#[derive(Debug, thiserror::Error)]
#[error("genesis {}: {why}", path.display())]
pub struct GenesisFileError {
    pub path: PathBuf,
    pub why: GenesisFileFault,
}

/// What is wrong with a genesis document.
#[derive(Debug, thiserror::Error)]
pub enum GenesisFileFault {
    /// The document ends too early.
    #[error("line {line}: the document is truncated; copy the file again")]
    Cut {
        /// The last line.
        line: usize,
    },
    /// The text is not JSON, or an account is invalid.
    #[error(
        "line {line}: {detail}; correct the document, or write one with `axolotl genesis make`"
    )]
    Line {
        /// The line where reading ended.
        line: usize,
        /// The fault, for people.
        detail: String,
    },
    /// An entry does not fit into memory.
    #[error(
        "line {line}: an entry has more than {MAX_ENTRY_BYTES} bytes beside its storage; shorten it"
    )]
    LongEntry {
        /// The line where reading ended.
        line: usize,
    },
    /// An account or slot has a fault that shows only together with other entries.
    #[error("{field}: {why}; correct the document")]
    Field {
        /// Path of the field.
        field: String,
        why: Box<FieldFault>,
    },
    /// The chain id or the `axolotl` object is missing or wrong.
    #[error(transparent)]
    Document(#[from] GenesisError),
    /// The fields other than the accounts are not allowed for a new chain.
    #[error(transparent)]
    Fields(#[from] axolotl_ledger::GenesisError),
    /// The fields other than the accounts do not form a valid template.
    #[error(transparent)]
    Template(Box<TemplateError>),
    /// An account of a large template has a field that would be published with the genesis, but
    /// have no effect.
    #[error(
        "`{}` is not a field of an account; remove it, or write the template with `axolotl genesis import`",
        field.escape_debug()
    )]
    UnknownField {
        /// Path of the field.
        field: String,
    },
    /// The document is too large.
    #[error("it has {0} bytes, at most {MAX_DOCUMENT_BYTES} are read; leave out accounts")]
    TooLarge(u64),
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The state store failed.
    #[error(transparent)]
    Store(Box<StateStoreError>),
}

impl GenesisFileFault {
    fn field(field: String, why: FieldFault) -> Self {
        let why = Box::new(why);
        Self::Field { field, why }
    }
}

impl From<StateStoreError> for GenesisFileFault {
    fn from(error: StateStoreError) -> Self {
        Self::Store(Box::new(error))
    }
}

/// Reads and checks the genesis of an existing chain. Temporary files for sorting go to the
/// directory `scratch`, and need up to three times the size of the document.
///
/// # Errors
/// When the file is not a genesis, or the disk fails. Fields other than `alloc` and `axolotl` are
/// checked by [`ChainSpec::with_state_root`](axolotl_ledger::ChainSpec::with_state_root).
pub fn read_genesis(path: &Path, scratch: &Path) -> Result<GenesisHead, GenesisFileError> {
    read_with(path, &|| ExternalSorter::new(scratch))
        .or_else(|why| legacy::read(path, why)?.head())
        .map_err(|why| fault_with_path(path, why))
}

/// Reads a genesis like [`read_genesis`], but for a new chain: checks all fields, and refuses what
/// only release 0.1 accepted.
///
/// # Errors
/// When no chain may start from it, or the disk fails.
pub fn read_new_genesis(path: &Path, scratch: &Path) -> Result<GenesisHead, GenesisFileError> {
    let head = read_with(path, &|| ExternalSorter::new(scratch))
        .map_err(|why| fault_with_path(path, why))?;
    axolotl_ledger::ChainSpec::check_new(&head.document)
        .map_err(|why| fault_with_path(path, why.into()))?;
    Ok(head)
}

/// Writes the state of a document to an empty store, and returns the state root. Until the store
/// has a checkpoint, [`StateStore::copy_progress`] shows that it was written to.
///
/// # Errors
/// See [`read_genesis`].
pub fn load_genesis(
    path: &Path,
    scratch: &Path,
    store: &StateStore,
) -> Result<B256, GenesisFileError> {
    let load = || {
        if let Some(genesis) = legacy::read_if_stream_refuses(path, scratch)? {
            return genesis.store(store);
        }

        let parsed = parse::parse(open(path)?, ExternalSorter::new(scratch), None)?;
        store_state(parsed.state_entries, store)
    };
    load().map_err(|why| fault_with_path(path, why))
}

/// Loads a genesis like [`load_genesis`], and also returns the document's addresses and slots.
///
/// # Errors
/// See [`read_genesis`].
pub fn load_with_preimages(
    path: &Path,
    scratch: &Path,
    store: &StateStore,
) -> Result<(B256, PreimageCollector), GenesisFileError> {
    let load = || -> Result<(B256, PreimageCollector), GenesisFileFault> {
        if let Some(genesis) = legacy::read_if_stream_refuses(path, scratch)? {
            return Ok((genesis.store(store)?, genesis.preimages(scratch)?));
        }

        let preimages = Some(PreimageCollector::new(scratch));
        let parsed = parse::parse_with(open(path)?, ExternalSorter::new(scratch), None, preimages)?;
        let preimages = parsed.preimages.expect("they were asked for");
        Ok((store_state(parsed.state_entries, store)?, preimages))
    };
    load().map_err(|why| fault_with_path(path, why))
}

/// Writes the accounts to the store in batches, and returns the state root.
fn store_state(records: ExternalSorter, store: &StateStore) -> Result<B256, GenesisFileFault> {
    accounts::build(records.sorted()?, BATCH_BYTES, &mut |diff| {
        Ok(store.add_copied(std::slice::from_ref(diff), PROGRESS)?)
    })
}

/// Adds the path of the document to a fault.
fn fault_with_path(path: &Path, why: GenesisFileFault) -> GenesisFileError {
    let path = path.to_owned();
    GenesisFileError { path, why }
}

fn open(path: &Path) -> Result<impl Read, GenesisFileFault> {
    let file = File::open(path).at("open", path)?;
    let bytes = file.metadata().at("look at", path)?.len();
    if bytes > MAX_DOCUMENT_BYTES {
        return Err(GenesisFileFault::TooLarge(bytes));
    }
    Ok(axolotl_userfile::decoded(file))
}

/// Reads a document as a stream, and computes its hash and state root.
fn read_with(
    path: &Path,
    new_sorter: &dyn Fn() -> ExternalSorter,
) -> Result<GenesisHead, GenesisFileFault> {
    let stamp = Stamp::of(path)?;
    let parsed = parse::parse(open(path)?, new_sorter(), Some(new_sorter()))?;

    let (value, accounts_prefix, hash) = canonical::hash(parsed.fields, parsed.account_texts)?;
    let document = GenesisDocument::without_alloc(value, hash)?;

    // Only the root is needed here, so the state itself is discarded.
    let state_root = accounts::build(parsed.state_entries.sorted()?, BATCH_BYTES, &mut |_| Ok(()))?;

    Ok(GenesisHead {
        document,
        state_root,
        balance_totals: parsed.balance_totals,
        hashed_text_prefix: Some(accounts_prefix),
        file_stamp: stamp,
    })
}
