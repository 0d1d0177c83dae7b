//! Reads parts of files, and writes files that appear whole or not at all.

use std::{
    fs::{self, File},
    io::{BufWriter, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use axolotl_files::{At, FileError, sync_dir};

use crate::ChainCopyError;

/// Extension of a file that is still being written.
pub(crate) const PARTIAL_EXTENSION: &str = "partial";

/// A finished file.
pub(crate) struct SealedFile {
    file: File,
    path: PathBuf,
    length_bytes: u64,
}

impl SealedFile {
    /// Opens a file, and reports it as damaged unless it has `length` bytes.
    pub(crate) fn open(path: PathBuf, length: u64) -> Result<Self, ChainCopyError> {
        let file = File::open(&path).at("open", &path)?;
        if file.metadata().at("stat", &path)?.len() != length {
            return Err(ChainCopyError::Damaged(path));
        }
        Ok(Self {
            file,
            path,
            length_bytes: length,
        })
    }

    /// Returns a part of the file. `offset` and `length` may come from damaged bytes, so they are
    /// checked before anything is allocated.
    pub(crate) fn read(&self, offset: u64, length: u64) -> Result<Vec<u8>, ChainCopyError> {
        if offset.saturating_add(length) > self.length_bytes {
            return Err(self.damaged());
        }

        let mut bytes = vec![0; length as usize];
        self.file
            .read_exact_at(&mut bytes, offset)
            .at("read", &self.path)?;
        Ok(bytes)
    }

    pub(crate) fn damaged(&self) -> ChainCopyError {
        ChainCopyError::damaged(&self.path)
    }
}

/// A file that is being written under a temporary name. Its mode follows the umask, because the
/// gateway that reads it usually runs as another user.
pub(crate) struct PartialFile {
    writer: BufWriter<File>,
    path: PathBuf,
    length_bytes: u64,
}

impl PartialFile {
    /// Creates `<kind>.partial`, overwriting any such file that an interrupted run has left.
    pub(crate) fn create(directory: &Path, kind: &str) -> Result<Self, FileError> {
        let path = directory.join(kind).with_extension(PARTIAL_EXTENSION);
        let file = File::create(&path).at("create", &path)?;
        Ok(Self {
            writer: BufWriter::new(file),
            path,
            length_bytes: 0,
        })
    }

    pub(crate) fn length(&self) -> u64 {
        self.length_bytes
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        self.length_bytes += bytes.len() as u64;
        self.writer.write_all(bytes).at("write", &self.path)
    }

    /// Makes the file durable under its final name.
    pub(crate) fn seal(mut self, name: &str) -> Result<(), FileError> {
        self.writer.flush().at("write", &self.path)?;
        self.writer.get_ref().sync_all().at("sync", &self.path)?;

        fs::rename(&self.path, self.path.with_file_name(name)).at("rename", &self.path)?;
        sync_dir(&self.path.with_file_name("."))
    }
}

/// Encodes numbers in the format of the files: four bytes each, little-endian.
pub(crate) fn encode_numbers<const N: usize>(numbers: [u32; N]) -> Vec<u8> {
    numbers.into_iter().flat_map(u32::to_le_bytes).collect()
}

/// Decodes the first `N` numbers in `bytes`, which must have at least `4 * N` bytes.
pub(crate) fn decode_numbers<const N: usize>(bytes: &[u8]) -> [u32; N] {
    let (words, _) = bytes.as_chunks();
    std::array::from_fn(|i| u32::from_le_bytes(words[i]))
}
