//! Appends proven blocks to a copy.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File},
    mem,
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use axolotl_files::{At, create_private_dir, remove_if_exists};

use crate::{
    ChainCopy, ChainCopyError, ProvenBlock,
    files::PARTIAL_EXTENSION,
    index::{self, HashIndexEntry},
    manifest::Manifest,
    segment::{self, SegmentWriter},
};

/// The maximum number of entries in a merged index file: 300 MB, which take some seconds to write.
/// A merge may happen while the old chain is frozen for the migration, and that downtime must not
/// grow with the length of the chain.
const MAX_MERGED_ENTRIES: u32 = 1 << 25;

/// The only writer of a copy. Readers see its blocks after [`Self::commit`].
pub struct ChainCopyWriter {
    directory: PathBuf,
    manifest: Manifest,
    /// The file for the blocks since the last commit.
    open_segment: Option<SegmentWriter>,
    /// The index entries of the blocks since the last commit.
    uncommitted_index_entries: Vec<HashIndexEntry>,
    /// Height and hash of the last block that was appended.
    last_appended_block: Option<(u64, B256)>,
    _lock: File,
}

impl ChainCopyWriter {
    /// Opens the copy in a directory, or starts one for the chain with this ID.
    ///
    /// # Errors
    /// When the directory has other files or another writer, or its copy is incomplete.
    pub fn open(directory: &Path, chain_id: u64) -> Result<Self, ChainCopyError> {
        create_private_dir(directory)?;
        let lock = File::open(directory).at("open", directory)?;
        lock.try_lock()
            .map_err(|_| ChainCopyError::Locked(directory.to_owned()))?;

        let manifest = match Manifest::load(directory)? {
            Some(manifest) if !manifest.segments.is_empty() => manifest,
            Some(_) => Manifest::new(chain_id),
            None => {
                // A mount point has `lost+found`, and a crash may have left half a manifest.
                let is_harmless = |name: &OsString| {
                    name == "lost+found" || has_extension(name, PARTIAL_EXTENSION)
                };
                if !file_names(directory)?.iter().all(is_harmless) {
                    return Err(ChainCopyError::NotEmpty(directory.to_owned()));
                }

                let manifest = Manifest::new(chain_id);
                manifest.save(directory)?;
                manifest
            }
        };

        let mut writer = Self {
            directory: directory.to_owned(),
            manifest,
            open_segment: None,
            uncommitted_index_entries: Vec::new(),
            last_appended_block: None,
            _lock: lock,
        };
        writer.committed().check_files()?;
        writer.discard_uncommitted();
        Ok(writer)
    }

    /// Returns the copy as of the last commit.
    pub fn committed(&self) -> ChainCopy {
        ChainCopy::new(self.directory.clone(), self.manifest.clone())
    }

    /// Returns the height of the block that must come next, or `None` if the copy is empty.
    pub fn next_height(&self) -> Option<u64> {
        self.last_appended_block.map(|(number, _)| number + 1)
    }

    /// Appends a block, and commits if that fills a file.
    ///
    /// # Errors
    /// When the block does not follow the last one, or a file cannot be written. In the latter case
    /// the blocks since the last commit are lost.
    pub fn append(&mut self, block: ProvenBlock) -> Result<(), ChainCopyError> {
        let is_child = |(number, hash)| block.number == number + 1 && block.parent_hash == hash;
        if !self.last_appended_block.is_none_or(is_child) {
            return Err(ChainCopyError::Unlinked(block.number));
        }

        let mut segment = match self.open_segment.take() {
            Some(segment) => segment,
            None => SegmentWriter::create(&self.directory, block.number)?,
        };
        let entries = block
            .hashes()
            .map(|hash| HashIndexEntry::new(hash, block.number));
        self.uncommitted_index_entries.extend(entries);
        self.last_appended_block = Some((block.number, block.hash));
        segment
            .push(block)
            .inspect_err(|_| self.discard_uncommitted())?;

        if self.open_segment.insert(segment).is_full() {
            self.commit()?;
        }
        Ok(())
    }

    /// Makes the appended blocks durable, and a part of the copy.
    ///
    /// # Errors
    /// When a file cannot be written. The copy is then as after the last commit.
    pub fn commit(&mut self) -> Result<(), ChainCopyError> {
        let Some(segment) = self.open_segment.take() else {
            return Ok(());
        };
        let outcome = self.add_files(segment);
        self.discard_uncommitted();
        outcome
    }

    /// Seals the segment, writes its index, and adds both files to the manifest.
    fn add_files(&mut self, segment: SegmentWriter) -> Result<(), ChainCopyError> {
        let mut manifest = self.manifest.clone();
        let segment = segment.seal()?;
        manifest.segments.push(segment);

        // A lookup reads every index file. Merging files of similar size keeps their number
        // logarithmic, until they reach `MAX_MERGED_ENTRIES`.
        let entries = mem::take(&mut self.uncommitted_index_entries);
        let mut newest = index::write(&self.directory, segment.block_span, entries)?;
        while let Some(older) = manifest.indexes.pop_if(|older| {
            older.entry_count / 2 <= newest.entry_count
                && older.entry_count.saturating_add(newest.entry_count) <= MAX_MERGED_ENTRIES
        }) {
            newest = index::merge(&self.directory, &older, &newest)?;
        }
        manifest.indexes.push(newest);

        self.replace_manifest(manifest)
    }

    /// Removes the blocks above a height, which the old chain has replaced. Only whole segments
    /// are removed, so lower blocks in the same segment must be appended again.
    ///
    /// # Errors
    /// When the manifest cannot be written.
    pub fn rewind(&mut self, height: u64) -> Result<(), ChainCopyError> {
        let mut manifest = self.manifest.clone();
        manifest
            .segments
            .retain(|file| file.block_span.last_height <= height);

        // An index file that reaches beyond the remaining blocks stays, since entries are hints.
        let last_height = manifest
            .segments
            .last()
            .map(|file| file.block_span.last_height);
        manifest
            .indexes
            .retain(|file| Some(file.block_span.first_height) <= last_height);

        let outcome = self.replace_manifest(manifest);
        self.discard_uncommitted();
        outcome
    }

    /// Saves a manifest, and removes the files that it does not list.
    fn replace_manifest(&mut self, manifest: Manifest) -> Result<(), ChainCopyError> {
        manifest.save(&self.directory)?;
        self.manifest = manifest;

        let segments = self.manifest.segments.iter();
        let indexes = self.manifest.indexes.iter();
        let listed: BTreeSet<OsString> = segments
            .map(|file| file.block_span.file_name(segment::EXTENSION))
            .chain(indexes.map(|file| file.block_span.file_name(index::EXTENSION)))
            .map(OsString::from)
            .collect();

        for name in file_names(&self.directory)? {
            if is_segment_or_index_name(&name) && !listed.contains(&name) {
                remove_if_exists(&self.directory.join(name))?;
            }
        }
        Ok(())
    }

    fn discard_uncommitted(&mut self) {
        let last = self.manifest.segments.last();
        self.last_appended_block =
            last.map(|file| (file.block_span.last_height, file.block_span.last_block_hash));
        self.open_segment = None;
        self.uncommitted_index_entries.clear();
    }
}

fn file_names(directory: &Path) -> Result<Vec<OsString>, ChainCopyError> {
    let entries = fs::read_dir(directory).at("list", directory)?;
    let names: Result<_, _> = entries.map(|entry| Ok(entry?.file_name())).collect();
    Ok(names.at("list", directory)?)
}

fn has_extension(name: &OsString, extension: &str) -> bool {
    Path::new(name).extension() == Some(extension.as_ref())
}

/// Returns whether a file name has the form that the writer gives to segments and indexes. Other
/// files, such as an operator's `backup.tar.zst`, must not be deleted.
fn is_segment_or_index_name(name: &OsString) -> bool {
    let stem = Path::new(name).file_stem().and_then(|stem| stem.to_str());
    let is_hexadecimal =
        |part: &str| part.len() >= 8 && part.bytes().all(|b| b.is_ascii_hexdigit());
    let is_span = |stem: &str| stem.split('-').count() == 3 && stem.split('-').all(is_hexadecimal);

    stem.is_some_and(is_span)
        && (has_extension(name, segment::EXTENSION) || has_extension(name, index::EXTENSION))
}
