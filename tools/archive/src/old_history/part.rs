//! One object of the old history.

use axolotl_common::{Hash, Height};
use axolotl_old_chain::BlockRun;

use crate::{Archive, ArchiveError};

pub(super) const OLD_HISTORY: &str = "old-history";
/// The first byte of a part. Another format needs another directory, because the scrub rewrites a
/// part that it cannot read.
const VERSION: u8 = 1;

/// Consecutive blocks of the old chain with their receipts. Parts never expire, and may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OldHistoryPart {
    pub first_height: Height,
    pub last_height: Height,
    pub last_block_hash: Hash,
    /// Hash of the block before the first. With it, a writer continues without reading the part.
    pub parent_hash: Hash,
}

impl OldHistoryPart {
    fn of(run: &BlockRun) -> Self {
        Self {
            first_height: Height(run.first_height),
            last_height: Height(run.last_height),
            last_block_hash: Hash(run.last_block_hash.0),
            parent_hash: Hash(run.parent_hash.0),
        }
    }

    /// Returns the name of its object.
    pub fn name(&self) -> String {
        format!(
            "{OLD_HISTORY}/{:016}-{:016}-{}-{}.age",
            self.last_height.0, self.first_height.0, self.last_block_hash, self.parent_hash
        )
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let file = name.strip_prefix(OLD_HISTORY)?.strip_prefix('/')?;
        let mut fields = file.strip_suffix(".age")?.split('-');
        let last_height = Height(fields.next()?.parse().ok()?);
        let part = Self {
            first_height: Height(fields.next()?.parse().ok()?),
            last_height,
            last_block_hash: fields.next()?.parse().ok()?,
            parent_hash: fields.next()?.parse().ok()?,
        };
        (part.first_height <= last_height && part.name() == name).then_some(part)
    }

    /// Returns an empty run that takes only its blocks, and their ancestors.
    pub fn empty_run(&self) -> BlockRun {
        BlockRun::ending_at(self.last_height.0, self.last_block_hash.0.into())
    }

    /// Stores a run that is not empty, and reads it back.
    pub(super) fn write(archive: &Archive, run: &BlockRun) -> Result<Self, ArchiveError> {
        let part = Self::of(run);
        let name = part.name();
        let bytes =
            borsh::to_vec(&(VERSION, &name, &run.chunks)).expect("writing to a Vec does not fail");

        archive.remove_unfinished(OLD_HISTORY);
        archive.write_all(&name, &bytes)?;
        drop(bytes);
        part.keep_if_readable(archive)
    }

    /// Deletes a new part unless it can be read, because its name alone makes it count as stored.
    fn keep_if_readable(self, archive: &Archive) -> Result<Self, ArchiveError> {
        self.read(archive).map(|_| self).inspect_err(|_| {
            // A bucket may forbid deletion. Then `verify` and the scrub report the part.
            let _ = archive.store.delete(vec![self.name()]);
        })
    }

    /// Reads its blocks. They are as they were written, but are not proven again.
    pub(crate) fn read(&self, archive: &Archive) -> Result<BlockRun, ArchiveError> {
        let name = self.name();
        let bytes = archive.read_all(archive.store.download(&name)?)?;

        // Check the name, because a copy of another part would also decrypt.
        match borsh::from_slice::<(u8, String, Vec<Vec<u8>>)>(&bytes) {
            Ok((VERSION, stored_name, chunks)) if stored_name == name => Ok(BlockRun {
                first_height: self.first_height.0,
                parent_hash: self.parent_hash.0.into(),
                chunks,
                ..self.empty_run()
            }),
            _ => Err(ArchiveError::damaged(
                &name,
                "it does not hold the blocks in its name",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use axolotl_service::backup_url::BackupUrl;

    use super::*;
    use crate::{ArchiveStore, BucketCredentials};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_part_that_fails_its_read_back_is_not_listed() {
        let directory = tempfile::tempdir().unwrap();
        let url = BackupUrl::Directory(directory.path().join("archive"));
        let store = ArchiveStore::create(&url, &BucketCredentials::default()).unwrap();
        let archive = Archive::create(store, "a password", Hash([1; 32])).unwrap();
        let part = OldHistoryPart {
            first_height: Height(0),
            last_height: Height(9),
            last_block_hash: Hash([2; 32]),
            parent_hash: Hash([0; 32]),
        };
        archive.write_all(&part.name(), b"rotten").unwrap();
        assert_eq!(archive.old_history_parts(Height(0)).count(), 1);

        assert!(part.keep_if_readable(&archive).is_err());
        assert_eq!(archive.old_history_parts(Height(0)).count(), 0);
    }
}
