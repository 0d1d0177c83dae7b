//! The list of the files of a copy. A file that is not in it does not belong to the copy.

use std::path::Path;

use alloy_primitives::{B256, hex};
use axolotl_files::{At, FileError};
use serde::{Deserialize, Serialize};

use crate::{ChainCopyError, files::PartialFile};

/// Name of the manifest.
pub(crate) const MANIFEST: &str = "history.json";

/// Version of the manifest, and of the files that it lists.
const FORMAT: u32 = 1;

/// The maximum size of a manifest. A chain of a billion blocks needs a few megabytes.
const MAX_BYTES: u64 = 64 << 20;

/// The range of blocks that a file covers, by the heights of the first and the last block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    #[serde(rename = "first")]
    pub(crate) first_height: u64,
    #[serde(rename = "last")]
    pub(crate) last_height: u64,
    /// Hash of the last block, which distinguishes the files of two chains or of two branches.
    #[serde(rename = "hash")]
    pub(crate) last_block_hash: B256,
}

impl Span {
    pub(crate) fn file_name(&self, extension: &str) -> String {
        let Self {
            first_height: first,
            last_height: last,
            last_block_hash: hash,
        } = self;
        let branch = hex::encode(&hash[..4]);
        format!("{first:012}-{last:012}-{branch}.{extension}")
    }

    /// Returns the initial value of the file's checksums, which ties the file to these blocks.
    pub(crate) fn checksum_seed(&self) -> u32 {
        let heights = [self.first_height, self.last_height]
            .map(u64::to_le_bytes)
            .concat();
        crc32c::crc32c_append(crc32c::crc32c(&heights), self.last_block_hash.as_slice())
    }
}

/// The manifest's entry for a segment, which is a file of consecutive blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentInfo {
    #[serde(flatten)]
    pub(crate) block_span: Span,
    #[serde(rename = "chunks")]
    pub(crate) chunk_count: u32,
    #[serde(rename = "bytes")]
    pub(crate) size_bytes: u64,
}

/// The manifest's entry for an index file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexInfo {
    #[serde(flatten)]
    pub(crate) block_span: Span,
    #[serde(rename = "entries")]
    pub(crate) entry_count: u32,
}

/// The files of a copy, each list in the order of their heights.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) chain_id: u64,
    pub(crate) segments: Vec<SegmentInfo>,
    pub(crate) indexes: Vec<IndexInfo>,
}

/// The content of the manifest file.
#[derive(Serialize, Deserialize)]
struct Document {
    #[serde(rename = "format")]
    format_version: u32,
    /// Detects a damaged list. If an index file vanished from the list unnoticed, lookups of old
    /// receipts would return `null`.
    checksum: u32,
    #[serde(flatten)]
    manifest: Manifest,
}

/// The field of a [`Document`] that is read first, because a later format may change the others.
#[derive(Deserialize)]
struct Version {
    #[serde(rename = "format")]
    format_version: u32,
}

impl Manifest {
    pub(crate) fn new(chain_id: u64) -> Self {
        Self {
            chain_id,
            segments: Vec::new(),
            indexes: Vec::new(),
        }
    }

    /// Reads the manifest of a directory, if it has one.
    pub(crate) fn load(directory: &Path) -> Result<Option<Self>, ChainCopyError> {
        let path = directory.join(MANIFEST);
        if !path.try_exists().at("stat", &path)? {
            return Ok(None);
        }

        let text = axolotl_userfile::read_up_to(&path, MAX_BYTES).at("read", &path)?;
        Self::decode(&text, &path).map(Some)
    }

    /// Decodes the text of the file at `path`.
    pub(crate) fn decode(text: &str, path: &Path) -> Result<Self, ChainCopyError> {
        let damaged = |_| ChainCopyError::damaged(path);
        let Version {
            format_version: format,
        } = serde_json::from_str(text).map_err(damaged)?;
        if format > FORMAT {
            let path = path.to_owned();
            return Err(ChainCopyError::NewerFormat { path, format });
        }

        let Document {
            checksum, manifest, ..
        } = serde_json::from_str(text).map_err(damaged)?;
        if format != FORMAT || checksum != manifest.checksum() {
            return Err(ChainCopyError::damaged(path));
        }
        Ok(manifest)
    }

    pub(crate) fn encode(&self) -> String {
        let document = Document {
            format_version: FORMAT,
            checksum: self.checksum(),
            manifest: self.clone(),
        };
        serde_json::to_string_pretty(&document).expect("a manifest has only numbers and hashes")
    }

    /// Replaces the manifest of a directory.
    pub(crate) fn save(&self, directory: &Path) -> Result<(), FileError> {
        let mut file = PartialFile::create(directory, "manifest")?;
        file.write(self.encode().as_bytes())?;
        file.seal(MANIFEST)
    }

    /// Returns a checksum of the values rather than of the file's text, so that a tool that changes
    /// the line endings does no harm.
    fn checksum(&self) -> u32 {
        let values = serde_json::to_vec(self).expect("a manifest has only numbers and hashes");
        crc32c::crc32c(&values)
    }
}
