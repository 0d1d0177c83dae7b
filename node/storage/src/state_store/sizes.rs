//! The sizes of the tables in the store of a stopped node.

use std::path::Path;

use redb::{Database, ReadableDatabase, ReadableTableMetadata, TableHandle};

use super::{StateStoreError, StateStoreFile};
use crate::{
    DiskAccess,
    checked_file::ChecksummedFile,
    schema::{SHORT_TRANSACTIONS, TRANSACTIONS},
};

/// Each page is read once, so a larger cache would not help.
const CACHE_BYTES: usize = 1 << 20;

/// The size of a table.
#[derive(Debug)]
pub(crate) struct TableSize {
    pub(crate) name: String,
    pub(crate) entry_count: u64,
    /// Bytes of its keys and values.
    pub(crate) key_value_bytes: u64,
    /// Bytes of its pages.
    pub(crate) page_bytes: u64,
}

impl TableSize {
    /// Returns whether each entry stands for a transaction.
    pub(crate) fn indexes_transactions(&self) -> bool {
        let whole = TRANSACTIONS.iter().map(TableHandle::name);
        let short = SHORT_TRANSACTIONS.iter().map(TableHandle::name);
        whole.chain(short).any(|name| name == self.name)
    }
}

/// Returns the size of each table. Reads the whole store, and changes nothing.
pub(crate) fn of_tables(path: &Path) -> Result<Vec<TableSize>, StateStoreError> {
    let opened = ChecksummedFile::open(path, DiskAccess::ReadOnly).map_err(|source| {
        StateStoreError::Database {
            path: path.to_owned(),
            source: source.into(),
        }
    })?;
    let file = StateStoreFile {
        path: path.to_owned(),
        found_damage: opened.found(),
    };
    measure(opened).map_err(|error| file.to_error(error))
}

fn measure(file: ChecksummedFile) -> Result<Vec<TableSize>, redb::Error> {
    let database = Database::builder()
        .set_cache_size(CACHE_BYTES)
        .create_with_backend(file)?;
    let read = database.begin_read()?;

    let mut sizes = Vec::new();
    for handle in read.list_tables()? {
        let name = handle.name().to_owned();
        let table = read.open_untyped_table(handle)?;
        let stats = table.stats()?;
        sizes.push(TableSize {
            name,
            entry_count: table.len()?,
            key_value_bytes: stats.stored_bytes(),
            page_bytes: stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes(),
        });
    }
    Ok(sizes)
}
