//! Appends proven blocks to a copy.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File},
    mem,
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use axolotl_files::{At, remove_if_there};

use crate::{
    ChainCopy, CopyError, ProvenBlock,
    files::PARTIAL,
    index::{self, Entry},
    manifest::Manifest,
    segment::{self, SegmentWriter},
};

/// Most entries of an index file that a merge writes: 300 MB, or some seconds. A merge may fall
/// into the freeze of the old chain, which must not take longer because that chain is old.
const MAX_MERGED_ENTRIES: u32 = 1 << 25;

/// The only writer of a copy. Readers see its blocks after [`Self::commit`].
pub struct CopyWriter {
    directory: PathBuf,
    manifest: Manifest,
    /// The file for the blocks since the last commit, and their entries for the index.
    segment: Option<SegmentWriter>,
    entries: Vec<Entry>,
    /// Height and hash of the last block that was appended.
    tip: Option<(u64, B256)>,
    _lock: File,
}

impl CopyWriter {
    /// Opens the copy in a directory, or starts one for the chain with this ID.
    ///
    /// # Errors
    /// When the directory has other files or another writer, or its copy is incomplete.
    pub fn open(directory: &Path, chain_id: u64) -> Result<Self, CopyError> {
        fs::create_dir_all(directory).at("create", directory)?;
        let lock = File::open(directory).at("open", directory)?;
        lock.try_lock()
            .map_err(|_| CopyError::Locked(directory.to_owned()))?;

        let manifest = match Manifest::load(directory)? {
            Some(manifest) if !manifest.segments.is_empty() => manifest,
            Some(_) => Manifest::new(chain_id),
            None => {
                // A mount point has `lost+found`, and a crash may have left half a manifest.
                let is_harmless =
                    |name: &OsString| name == "lost+found" || has_extension(name, PARTIAL);
                if !file_names(directory)?.iter().all(is_harmless) {
                    return Err(CopyError::NotEmpty(directory.to_owned()));
                }
                let manifest = Manifest::new(chain_id);
                manifest.save(directory)?;
                manifest
            }
        };

        let mut writer = Self {
            directory: directory.to_owned(),
            manifest,
            segment: None,
            entries: Vec::new(),
            tip: None,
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

    /// Returns the height of the block that must come next, unless there is none yet.
    pub fn next_height(&self) -> Option<u64> {
        self.tip.map(|(number, _)| number + 1)
    }

    /// Appends a block, and commits if that fills a file.
    ///
    /// # Errors
    /// When the block does not follow the last one, or a file cannot be written. In the latter case
    /// the blocks since the last commit are lost.
    pub fn append(&mut self, block: ProvenBlock) -> Result<(), CopyError> {
        let is_child = |(number, hash)| block.number == number + 1 && block.parent_hash == hash;
        if !self.tip.is_none_or(is_child) {
            return Err(CopyError::Unlinked(block.number));
        }

        let mut segment = match self.segment.take() {
            Some(segment) => segment,
            None => SegmentWriter::create(&self.directory, block.number)?,
        };
        let entries = block.hashes().map(|hash| Entry::new(hash, block.number));
        self.entries.extend(entries);
        self.tip = Some((block.number, block.hash));
        segment
            .push(block)
            .inspect_err(|_| self.discard_uncommitted())?;

        if self.segment.insert(segment).is_full() {
            self.commit()?;
        }
        Ok(())
    }

    /// Makes the appended blocks durable, and a part of the copy.
    ///
    /// # Errors
    /// When a file cannot be written. The copy is then as after the last commit.
    pub fn commit(&mut self) -> Result<(), CopyError> {
        let Some(segment) = self.segment.take() else {
            return Ok(());
        };
        let outcome = self.add_files(segment);
        self.discard_uncommitted();
        outcome
    }

    fn add_files(&mut self, segment: SegmentWriter) -> Result<(), CopyError> {
        let mut manifest = self.manifest.clone();
        let segment = segment.seal()?;
        manifest.segments.push(segment);

        // A lookup reads every index file. Merging those of similar size keeps their number
        // logarithmic, up to the limit of a merge.
        let entries = mem::take(&mut self.entries);
        let mut newest = index::write(&self.directory, segment.span, entries)?;
        while let Some(older) = manifest.indexes.pop_if(|older| {
            older.entries / 2 <= newest.entries
                && older.entries.saturating_add(newest.entries) <= MAX_MERGED_ENTRIES
        }) {
            newest = index::merge(&self.directory, &older, &newest)?;
        }
        manifest.indexes.push(newest);

        self.replace_manifest(manifest)
    }

    /// Removes the blocks above a height, which the old chain has replaced. The blocks that share a
    /// file with them go too, and must be appended again.
    ///
    /// # Errors
    /// When the manifest cannot be written.
    pub fn rewind(&mut self, height: u64) -> Result<(), CopyError> {
        let mut manifest = self.manifest.clone();
        manifest.segments.retain(|file| file.span.last <= height);

        // An index file that reaches beyond the remaining blocks stays, since entries are hints.
        let last = manifest.segments.last().map(|file| file.span.last);
        manifest
            .indexes
            .retain(|file| Some(file.span.first) <= last);

        let outcome = self.replace_manifest(manifest);
        self.discard_uncommitted();
        outcome
    }

    /// Saves a manifest, and removes the files that it does not list.
    fn replace_manifest(&mut self, manifest: Manifest) -> Result<(), CopyError> {
        manifest.save(&self.directory)?;
        self.manifest = manifest;

        let segments = self.manifest.segments.iter();
        let indexes = self.manifest.indexes.iter();
        let listed: BTreeSet<OsString> = segments
            .map(|file| file.span.file_name(segment::EXTENSION))
            .chain(indexes.map(|file| file.span.file_name(index::EXTENSION)))
            .map(OsString::from)
            .collect();

        for name in file_names(&self.directory)? {
            if is_name_of_span(&name) && !listed.contains(&name) {
                remove_if_there(&self.directory.join(name))?;
            }
        }
        Ok(())
    }

    fn discard_uncommitted(&mut self) {
        let last = self.manifest.segments.last();
        self.tip = last.map(|file| (file.span.last, file.span.hash));
        self.segment = None;
        self.entries.clear();
    }
}

fn file_names(directory: &Path) -> Result<Vec<OsString>, CopyError> {
    let entries = fs::read_dir(directory).at("list", directory)?;
    let names: Result<_, _> = entries.map(|entry| Ok(entry?.file_name())).collect();
    Ok(names.at("list", directory)?)
}

fn has_extension(name: &OsString, extension: &str) -> bool {
    Path::new(name).extension() == Some(extension.as_ref())
}

/// Returns whether a writer has chosen this name. An operator's `backup.tar.zst` must stay.
fn is_name_of_span(name: &OsString) -> bool {
    let stem = Path::new(name).file_stem().and_then(|stem| stem.to_str());
    let is_hexadecimal =
        |part: &str| part.len() >= 8 && part.bytes().all(|b| b.is_ascii_hexdigit());
    let is_span = |stem: &str| stem.split('-').count() == 3 && stem.split('-').all(is_hexadecimal);

    stem.is_some_and(is_span)
        && (has_extension(name, segment::EXTENSION) || has_extension(name, index::EXTENSION))
}
