//! The files that hold the recovery and forced records, and the draft that is staged for the next.
//!
//! ```text
//! epochs/<number, 20 digits>   magic 8 | crc32c 4 | borsh of the signed record
//! staged                       magic 8 | crc32c 4 | borsh of ballot, draft, block
//! reached                      magic 8 | crc32c 4 | epoch and height of a checkpoint that was ahead of the block log
//! ```
//!
//! Each file is replaced atomically, and is durable when the call returns. A damaged record is
//! restored from the block log when its blocks are replayed, or from peers. A damaged draft ends
//! the process, because this node has promised to keep that draft.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use alloy_primitives::Bytes;
use axolotl_common::{
    Epoch, EpochRecord, Height, SignedRecord, legacy, membership::MAX_RECORD_BYTES,
    recovery::Ballot,
};
use axolotl_files::{At, FileError, read_if_exists, remove_if_exists, write_atomic};
use axolotl_ledger::block::MAX_ENCODED_BYTES;
use axolotl_storage::DiskAccess;
use borsh::{BorshDeserialize, BorshSerialize};

use super::{StorageError, error::FatalFault, recovery::StoredRecoveryDraft};

const RECORD_MAGIC: &[u8; 8] = b"AXEPOCH1";
const STAGED_MAGIC: &[u8; 8] = b"AXSTAGE1";
const REACHED_MAGIC: &[u8; 8] = b"AXREACH1";
const REACHED_FILE: &str = "reached";
/// Size of the magic number and the checksum at the start of each file.
const HEADER_BYTES: usize = 12;
/// Size limit of a staged draft: a block, the draft, and room for the ballot and the encoding.
const MAX_STAGED_BYTES: usize = MAX_ENCODED_BYTES + MAX_RECORD_BYTES + (1 << 10);

fn write_checksummed<T: BorshSerialize>(
    path: &Path,
    magic: &[u8; 8],
    value: &T,
) -> Result<(), FileError> {
    let payload = borsh::to_vec(value).expect("writing to a Vec does not fail");
    let mut bytes = magic.to_vec();
    bytes.extend_from_slice(&crc32c::crc32c(&payload).to_le_bytes());
    bytes.extend_from_slice(&payload);
    write_atomic(path, &bytes)
}

/// Reads a file; `None` if it does not exist. The inner error means that its contents are damaged.
fn read_checksummed<T>(
    path: &Path,
    magic: &[u8; 8],
    max_bytes: usize,
    decode: fn(&[u8]) -> io::Result<T>,
) -> Result<Option<io::Result<T>>, FileError> {
    let Some(bytes) = read_if_exists(path, (max_bytes + HEADER_BYTES) as u64)? else {
        return Ok(None);
    };

    let checksum_and_payload = bytes
        .strip_prefix(magic)
        .and_then(|rest| rest.split_first_chunk::<4>());
    let contents = match checksum_and_payload {
        Some((checksum, payload)) if *checksum == crc32c::crc32c(payload).to_le_bytes() => {
            decode(payload)
        }
        _ => Err(invalid_data("checksum mismatch")),
    };
    Ok(Some(contents))
}

fn invalid_data(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Returns the epoch and height of the highest checkpoint that release 0.5 discarded because the
/// block log had lost its blocks. Both are zero if the file is missing or damaged.
pub(super) fn read_discarded_checkpoint(dir: &Path) -> Result<(Epoch, Height), StorageError> {
    let path = dir.join(REACHED_FILE);
    let contents = read_checksummed(&path, REACHED_MAGIC, 16, borsh::from_slice)?;
    Ok(contents.and_then(Result::ok).unwrap_or_default())
}

/// All recovery and forced records of the chain, one for each recovery. Only an index and the
/// newest record are kept in memory.
#[derive(Debug)]
pub(super) struct RecoveryRecordStore {
    dir: PathBuf,
    /// The base height and the epoch of each stored record.
    stored_base_heights_and_epochs: BTreeSet<(Height, Epoch)>,
    disk_access_mode: DiskAccess,
    /// Records that were added with read-only access, and so exist only in memory.
    unwritten_records: BTreeMap<Epoch, Arc<SignedRecord>>,
    newest_record: Option<Arc<SignedRecord>>,
}

impl RecoveryRecordStore {
    pub(super) fn open(dir: &Path, access: DiskAccess) -> Result<Self, StorageError> {
        access.create_dir(dir)?;
        let mut store = Self {
            dir: dir.to_owned(),
            stored_base_heights_and_epochs: BTreeSet::new(),
            disk_access_mode: access,
            unwritten_records: BTreeMap::new(),
            newest_record: None,
        };
        if !dir.exists() {
            return Ok(store);
        }

        for entry in fs::read_dir(dir).at("list", dir)? {
            let entry = entry.at("list", dir)?;

            // Skip files with other names, which interrupted writes leave behind.
            let Some(epoch) = entry.file_name().to_str().and_then(epoch_of_file_name) else {
                continue;
            };
            if let Some(signed) = store.read(epoch)? {
                store.add_to_index(Arc::new(signed));
            }
        }
        Ok(store)
    }

    fn path(&self, epoch: Epoch) -> PathBuf {
        self.dir.join(format!("{:020}", epoch.0))
    }

    /// Reads the record of an epoch. A damaged record is logged, and treated as missing.
    fn read(&self, epoch: Epoch) -> Result<Option<SignedRecord>, StorageError> {
        if let Some(signed) = self.unwritten_records.get(&epoch) {
            return Ok(Some(SignedRecord::clone(signed)));
        }

        let path = self.path(epoch);
        let contents =
            read_checksummed(&path, RECORD_MAGIC, MAX_RECORD_BYTES, legacy::decode_record)?;
        let why = match contents {
            None => return Ok(None),
            Some(Ok(signed)) if signed.record.number == epoch => return Ok(Some(signed)),
            Some(Ok(_)) => invalid_data("it belongs to another epoch"),
            Some(Err(why)) => why,
        };

        tracing::error!(
            path = %path.display(), %why,
            "an epoch record is damaged; restoring it from the block log or from peers"
        );
        Ok(None)
    }

    fn add_to_index(&mut self, signed: Arc<SignedRecord>) {
        let epoch = signed.record.number;
        self.stored_base_heights_and_epochs
            .insert((signed.record.starts_after_height, epoch));

        let is_newest = self
            .newest_record
            .as_ref()
            .is_none_or(|newest| newest.record.number <= epoch);
        if is_newest {
            self.newest_record = Some(signed);
        }
    }

    /// Stores a record durably, or only in memory if access is read-only.
    pub(super) fn put(&mut self, signed: &Arc<SignedRecord>) -> Result<(), StorageError> {
        let epoch = signed.record.number;
        match self.disk_access_mode {
            DiskAccess::ReadWrite => write_checksummed(&self.path(epoch), RECORD_MAGIC, &**signed)?,
            DiskAccess::ReadOnly => {
                self.unwritten_records.insert(epoch, Arc::clone(signed));
            }
        }

        self.add_to_index(Arc::clone(signed));
        Ok(())
    }

    /// Stores a record that came with a block, unless it is stored already.
    pub(super) fn put_if_absent(&mut self, signed: &SignedRecord) -> Result<(), StorageError> {
        let key = (signed.record.starts_after_height, signed.record.number);
        if self.stored_base_heights_and_epochs.contains(&key) {
            return Ok(());
        }
        self.put(&Arc::new(signed.clone()))
    }

    /// Returns the records with this base, in the order in which they took effect. Stops at a
    /// damaged record, and before `max_bytes` are exceeded. The first record may exceed that limit.
    pub(super) fn at_base(
        &self,
        base: Height,
        max_bytes: usize,
    ) -> Result<Vec<Arc<SignedRecord>>, StorageError> {
        let mut records: Vec<Arc<SignedRecord>> = Vec::new();
        let mut total_bytes = 0;

        let keys_with_base = (base, Epoch(0))..=(base, Epoch(u64::MAX));
        for (_, epoch) in self.stored_base_heights_and_epochs.range(keys_with_base) {
            let Some(signed) = self.read(*epoch)? else {
                break;
            };

            total_bytes += signed.size();
            if total_bytes > max_bytes && !records.is_empty() {
                break;
            }
            records.push(Arc::new(signed));
        }
        Ok(records)
    }

    /// Returns the records whose base is at this height or above, in the order in which they took
    /// effect. Skips damaged records.
    pub(super) fn at_or_above_base(&self, base: Height) -> Result<Vec<SignedRecord>, StorageError> {
        self.stored_base_heights_and_epochs
            .range((base, Epoch(0))..)
            .filter_map(|(_, epoch)| self.read(*epoch).transpose())
            .collect()
    }

    /// Returns the record with the highest epoch.
    pub(super) fn newest(&self) -> Option<Arc<SignedRecord>> {
        self.newest_record.clone()
    }
}

/// Returns the epoch whose record has this file name; `None` for the name of any other file.
fn epoch_of_file_name(file_name: &str) -> Option<Epoch> {
    let is_twenty_digits =
        file_name.len() == 20 && file_name.bytes().all(|byte| byte.is_ascii_digit());
    if !is_twenty_digits {
        return None;
    }
    file_name.parse().ok().map(Epoch)
}

/// The contents of the file that holds the staged draft.
#[derive(BorshSerialize, BorshDeserialize)]
struct RecoveryDraftFile {
    ballot: Ballot,
    draft: EpochRecord,
    adopted_block: Option<Vec<u8>>,
}

/// The staged draft, in memory and on disk.
#[derive(Debug)]
pub(super) struct RecoveryDraftStore {
    path: PathBuf,
    staged_draft: Option<Arc<StoredRecoveryDraft>>,
    disk_access_mode: DiskAccess,
}

impl RecoveryDraftStore {
    pub(super) fn open(path: &Path, access: DiskAccess) -> Result<Self, StorageError> {
        let decode = RecoveryDraftFile::try_from_slice;
        let staged = match read_checksummed(path, STAGED_MAGIC, MAX_STAGED_BYTES, decode)? {
            None => None,
            Some(Ok(file)) => Some(Arc::new(StoredRecoveryDraft {
                ballot: file.ballot,
                draft: file.draft,
                adopted_block: file.adopted_block.map(Bytes::from),
            })),
            Some(Err(source)) => {
                let path = path.to_owned();
                return Err(StorageError::fatal(FatalFault::DamagedDraft {
                    path,
                    source,
                }));
            }
        };

        Ok(Self {
            path: path.to_owned(),
            staged_draft: staged,
            disk_access_mode: access,
        })
    }

    pub(super) fn get(&self) -> Option<Arc<StoredRecoveryDraft>> {
        self.staged_draft.clone()
    }

    /// Stores a draft durably, replacing the one that was staged before.
    pub(super) fn put(&mut self, staged: StoredRecoveryDraft) -> Result<(), StorageError> {
        let file = RecoveryDraftFile {
            ballot: staged.ballot,
            draft: staged.draft.clone(),
            adopted_block: staged.adopted_block.as_ref().map(|block| block.to_vec()),
        };
        self.disk_access_mode
            .if_writable(|| write_checksummed(&self.path, STAGED_MAGIC, &file))?;
        self.staged_draft = Some(Arc::new(staged));
        Ok(())
    }

    /// Removes the staged draft, which is obsolete once a record is in force.
    pub(super) fn clear(&mut self) -> Result<(), StorageError> {
        if self.staged_draft.take().is_some() {
            self.disk_access_mode
                .if_writable(|| remove_if_exists(&self.path))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_file_names_of_twenty_digits_are_parsed_as_epochs() {
        assert_eq!(epoch_of_file_name("00000000000000000007"), Some(Epoch(7)));
        for name in ["7", "0000000000000000000x", "00000000000000000007.tmp"] {
            assert_eq!(epoch_of_file_name(name), None, "{name}");
        }
        assert_eq!(
            epoch_of_file_name("99999999999999999999"),
            None,
            "above 64 bits"
        );
    }
}
