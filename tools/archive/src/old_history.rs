//! The blocks and receipts of the chain that the archive's chain continues.
//!
//! They are stored from the last old block down, whose hash the genesis names. So every part is
//! proven before it is written, and the names alone show where an interrupted writer continues.

mod part;

use std::path::{Path, PathBuf};

use axolotl_common::{BlockRanges, Hash, Height};
use axolotl_ledger::ChainSpec;
use axolotl_old_chain::{BlockRun, ChainCopyError, ChainCopyWriter};

use self::part::OLD_HISTORY;
pub use self::part::OldHistoryPart;
use crate::{Archive, ArchiveError};

/// Why the old history cannot be stored or restored.
#[derive(Debug, thiserror::Error)]
pub enum OldHistoryError {
    /// The archive cannot be read or written.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// A block fails its proof, or the directory cannot be written.
    #[error(transparent)]
    Copy(#[from] ChainCopyError),
    /// The archive lacks the last old block, which proves the others.
    #[error("the archive does not have the old history; use another copy of it")]
    NotStored,
    /// The directory has blocks that the archive's do not continue.
    #[error("{} has other blocks, and stays as it is; name a new or empty directory", .0.display())]
    OtherCopy(PathBuf),
}

/// The parts of the old history that an archive lists. Every call that takes the archive may fail
/// with an [`ArchiveError`].
#[derive(Clone, Debug)]
pub struct OldHistory {
    last_block: Height,
    last_block_hash: Hash,
    chain_id: u64,
    /// Sorted by their first blocks.
    parts: Vec<OldHistoryPart>,
}

impl OldHistory {
    /// Lists the old history without reading an object. Returns `None` if the chain has none.
    pub fn list(archive: &Archive, spec: &ChainSpec) -> Result<Option<Self>, ArchiveError> {
        let last_block = spec.origin().height().0.checked_sub(1).map(Height);
        let hash = Hash(spec.genesis_block.header.parent_hash.0);
        last_block
            .map(|last_block| Self::list_up_to(archive, last_block, hash, spec.chain.id.0))
            .transpose()
    }

    /// Lists the old history like [`Self::list`], given the block that the genesis continues.
    pub fn list_up_to(
        archive: &Archive,
        last_block: Height,
        last_block_hash: Hash,
        chain_id: u64,
    ) -> Result<Self, ArchiveError> {
        let mut parts: Vec<_> = archive
            .old_history_parts(Height(0))
            .collect::<Result<_, _>>()?;
        parts.retain(|part| part.last_height <= last_block);
        parts.sort_by_key(|part| part.first_height);
        Ok(Self {
            last_block,
            last_block_hash,
            chain_id,
            parts,
        })
    }

    /// Returns the height of the block that the genesis continues.
    pub fn last_block(&self) -> Height {
        self.last_block
    }

    /// Returns the blocks that are stored.
    pub fn stored(&self) -> BlockRanges {
        let ranges = self.parts.iter();
        Vec::from_iter(ranges.map(|part| [part.first_height, part.last_height])).into()
    }

    /// Returns the blocks that are not stored.
    pub fn missing(&self) -> BlockRanges {
        BlockRanges::of(Height(0), self.last_block).without(&self.stored())
    }

    /// Returns whether every old block is stored.
    pub fn is_complete(&self) -> bool {
        self.missing().is_empty()
    }

    /// Returns the lowest block from which the parts lead to the last one without a gap.
    pub fn restorable_from(&self) -> Option<Height> {
        let range = self.stored().range_containing(self.last_block)?;
        Some(Height(*range.start()))
    }

    /// Returns the highest gap: its lowest block, and the empty run that takes its blocks.
    pub fn next_gap(&self) -> Option<(Height, BlockRun)> {
        let (first, last) = self.missing().iter().next_back()?.into_inner();
        let hash = self.known_hash(Height(last))?;
        Some((Height(first), BlockRun::ending_at(last, hash.0.into())))
    }

    /// Returns the hash of a block, if the genesis or the name of a part has it.
    fn known_hash(&self, height: Height) -> Option<Hash> {
        if height == self.last_block {
            return Some(self.last_block_hash);
        }

        self.parts.iter().find_map(|part| {
            let as_parent = (part.first_height == height.next()).then_some(part.parent_hash);
            as_parent.or((part.last_height == height).then_some(part.last_block_hash))
        })
    }

    /// Stores a run that fills a gap from above, or that replaces a damaged part.
    ///
    /// # Errors
    /// Also when the run is empty, or does not end with a block that is known to be this chain's.
    pub fn store(&mut self, archive: &Archive, run: &BlockRun) -> Result<(), OldHistoryError> {
        let expected_hash = self.known_hash(Height(run.last_height));
        if run.chunks.is_empty() || expected_hash != Some(Hash(run.last_block_hash.0)) {
            return Err(ChainCopyError::Unlinked(run.last_height + 1).into());
        }

        let part = OldHistoryPart::write(archive, run)?;
        if !self.parts.contains(&part) {
            self.parts.push(part);
            self.parts.sort_by_key(|part| part.first_height);
        }
        Ok(())
    }

    /// Proves every stored block again. Returns what is wrong with each part that fails, and
    /// forgets that part. Calls `on_progress` with the last block of each part.
    pub fn verify(
        &mut self,
        archive: &Archive,
        on_progress: &mut dyn FnMut(Height),
    ) -> Result<Vec<ArchiveError>, ArchiveError> {
        let mut lost = Vec::new();
        for part in self.parts.clone() {
            match self.verify_part(archive, &part) {
                Err(error) if error.lost_object().is_some() => {
                    self.parts.retain(|other| *other != part);
                    lost.push(error);
                }
                verified => verified?,
            }
            on_progress(part.last_height);
        }
        Ok(lost)
    }

    /// Proves the blocks of a part, and compares them with each hash that the genesis or another
    /// part names at their heights. That links the parts, also where they overlap.
    fn verify_part(&self, archive: &Archive, part: &OldHistoryPart) -> Result<(), ArchiveError> {
        let parents = self.parts.iter().filter_map(|other| {
            let height = other.first_height.0.checked_sub(1)?;
            Some((height, other.parent_hash))
        });
        let named: Vec<(u64, Hash)> = parents
            .chain([(self.last_block.0, self.last_block_hash)])
            .filter(|(height, _)| (part.first_height.0..=part.last_height.0).contains(height))
            .collect();

        let proven = part.read(archive)?.for_each_block(|block| {
            let differs =
                |(height, hash): &(u64, Hash)| *height == block.number && hash.0 != block.hash.0;
            if named.iter().any(differs) {
                return Err(ChainCopyError::Unlinked(block.number + 1));
            }
            Ok(())
        });
        proven.map_err(|error| ArchiveError::damaged(&part.name(), error))
    }

    /// Writes the blocks from [`Self::restorable_from`] on as a copy that `HISTORY_URL` can name,
    /// and proves each. Continues what an interrupted call has written. The last block comes last,
    /// and a gateway serves no copy without it. Calls `on_progress` after each part.
    ///
    /// # Errors
    /// Also when the directory has other blocks or files, or cannot be written.
    pub fn restore(
        &self,
        archive: &Archive,
        directory: &Path,
        on_progress: &mut dyn FnMut(Height),
    ) -> Result<(), OldHistoryError> {
        let first = self.restorable_from().ok_or(OldHistoryError::NotStored)?;
        let other_copy = || OldHistoryError::OtherCopy(directory.to_owned());
        let mut writer = ChainCopyWriter::open(directory, self.chain_id)?;

        // A copy grows only upwards, so one that begins higher would stay incomplete.
        let written = writer.committed().heights();
        if written.is_some_and(|heights| *heights.start() > first.0) {
            return Err(other_copy());
        }

        for part in &self.parts {
            let next_height = writer.next_height().unwrap_or(first.0).max(first.0);
            if part.last_height.0 < next_height {
                continue;
            }

            part.read(archive)?.for_each_block(|block| {
                if block.number < next_height {
                    return Ok(());
                }
                writer.append(block).map_err(|error| match error {
                    ChainCopyError::Unlinked(_) => other_copy(),
                    error => OldHistoryError::Copy(error),
                })
            })?;
            writer.commit()?;
            on_progress(part.last_height);
        }

        // Each block has the hash that its child names, so checking the last one proves all.
        if writer.committed().hash_at(self.last_block.0)?.0 != self.last_block_hash.0 {
            return Err(other_copy());
        }
        Ok(())
    }
}

impl Archive {
    /// Streams the parts of the old history that end at `from` or above, the lowest first.
    pub fn old_history_parts(
        &self,
        from: Height,
    ) -> impl Iterator<Item = Result<OldHistoryPart, ArchiveError>> {
        let stem = format!("{OLD_HISTORY}/{:016}", from.0);
        let names = self.store.list(OLD_HISTORY, Some(&stem));
        names.filter_map(|name| name.map(|name| OldHistoryPart::parse(&name)).transpose())
    }
}
