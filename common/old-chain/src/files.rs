//! Reads parts of files, and writes files that appear whole or not at all.

use std::{
    fs::{self, File, Permissions},
    io::{BufWriter, Write},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use axolotl_files::{At, FileError, remove_if_exists, sync_dir};

use crate::{ChainCopyError, manifest::MANIFEST};

/// Extension of a file that is still being written.
pub(crate) const PARTIAL_EXTENSION: &str = "partial";

/// Mode of the files of a new copy.
const PRIVATE_MODE: u32 = 0o600;
/// The permission by which an operator lets a gateway that runs as another user read a copy.
const GROUP_READ: u32 = 0o040;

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

/// A file that is being written under a temporary name. It is private, except that it gets the
/// manifest's owner and group: a gateway that was given the copy must go on reading it as it grows.
pub(crate) struct PartialFile {
    writer: BufWriter<File>,
    path: PathBuf,
    length_bytes: u64,
}

impl PartialFile {
    /// Creates `<kind>.partial`, overwriting any such file that an interrupted run has left.
    pub(crate) fn create(directory: &Path, kind: &str) -> Result<Self, FileError> {
        let path = directory.join(kind).with_extension(PARTIAL_EXTENSION);
        remove_if_exists(&path)?;
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(PRIVATE_MODE)
            .open(&path)
            .at("create", &path)?;

        // Only root can change the owner, and a file of another group must stay private.
        if let Ok(manifest) = fs::metadata(directory.join(MANIFEST)) {
            let _ = fchown(&file, Some(manifest.uid()), None);
            if fchown(&file, None, Some(manifest.gid())).is_ok() {
                let mode = PRIVATE_MODE | (manifest.mode() & GROUP_READ);
                file.set_permissions(Permissions::from_mode(mode))
                    .at("set the mode of", &path)?;
            }
        }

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
