//! Why a copy cannot be read or extended.

use std::path::{Path, PathBuf};

use axolotl_files::FileError;

use crate::{ProofFault, manifest::MANIFEST};

/// Why a copy cannot be read or extended.
#[derive(Debug, thiserror::Error)]
pub enum ChainCopyError {
    /// A file is missing, or the system refused an operation.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file does not have the content that it was written with.
    #[error("{} is damaged; restore that file from a backup of the directory", .0.display())]
    Damaged(PathBuf),
    /// The directory has no manifest.
    #[error(
        "{} has no {MANIFEST}; name a directory that `axolotl genesis import --history` has written",
        .0.display()
    )]
    NoCopy(PathBuf),
    /// The directory has no manifest but has other files, with which a new copy would be mixed.
    #[error("{} has other files, and no {MANIFEST}; name a new or empty directory", .0.display())]
    NotEmpty(PathBuf),
    /// A later release wrote the copy.
    #[error("{} has format {format}, which this release does not read; use a newer one", .path.display())]
    NewerFormat {
        /// The manifest.
        path: PathBuf,
        /// The format version that the manifest states.
        format: u32,
    },
    /// Another process writes to the directory.
    #[error("cannot lock {}; is another import running?", .0.display())]
    Locked(PathBuf),
    /// The copy does not reach this height.
    #[error("the copy has no block {0}")]
    Lacks(u64),
    /// A block does not follow the one before it.
    #[error("block {0} is not the child of the block before it")]
    Unlinked(u64),
    /// The files are as they were written, but the content of a block is wrong.
    #[error("block {number} of the copy: {fault}")]
    Unproven {
        number: u64,
        /// What is wrong with the block.
        fault: ProofFault,
    },
    /// The files are as they were written, but a search would miss a part of a block.
    #[error("the index or the log filter of the copy lacks a part of block {0}")]
    Unindexed(u64),
}

impl ChainCopyError {
    pub(crate) fn damaged(path: &Path) -> Self {
        Self::Damaged(path.to_owned())
    }
}
