//! The directory `TEMPLATE.download`, in which work outlasts an interruption or a rehearsal.
//!
//! Downloaded values are valid for only one block. Keys (addresses and slots) stay valid for every
//! later block of the chain, so a rehearsal keeps the keys and discards the values.

use std::{
    fs::{self, DirBuilder, File},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use anyhow::Context;
use axolotl_files::{At, FileError, remove_if_exists};
use serde::{Deserialize, Serialize};

use super::{Method, journal, own_replay, traces};
use crate::import::{
    heights::{OldChainAncestry, OldHead},
    old_node::OldNode,
};

const EXTENSION: &str = "download";
const BOOKMARK: &str = "head.json";
/// A copy of the genesis, which is read several times and may come from a pipe.
pub(super) const GENESIS: &str = "old-genesis.json";
pub(super) const TEMPLATE: &str = "template.partial";
pub(super) const PAGES: &str = "pages.journal";
pub(super) const VALUES: &str = "values.journal";
/// The keys from traces.
pub(super) const KEYS: &str = "keys.journal";
/// The replay's database. The replay checks for itself that the database is of the node's chain.
pub(super) const REPLAY: &str = "replay.redb";
/// The directory of the replay of an Axolotl chain, which checks the same.
pub(super) const OWN_REPLAY: &str = "replay";

/// Records which chain and block the files in the directory belong to.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Bookmark {
    #[serde(flatten)]
    head: OldHead,
    /// Height and hash of an ancestor, which still identifies the chain if a reorganization
    /// replaces the head.
    #[serde(rename = "settled")]
    settled_ancestor_height_and_hash: Option<(u64, B256)>,
    /// The method by which the last rehearsal obtained the state.
    #[serde(rename = "rehearsed")]
    last_rehearsal_download_method: Option<Method>,
    /// Whether the download of this head has ended.
    #[serde(rename = "is_done", default)]
    is_download_finished: bool,
}

impl Bookmark {
    fn has_settled_block(&self, node: &OldNode) -> anyhow::Result<bool> {
        self.settled_ancestor_height_and_hash
            .map_or(Ok(false), |(number, hash)| node.has_block(number, hash))
    }
}

/// The directory of a download, locked against other imports.
pub(super) struct DownloadDirectory {
    path: PathBuf,
    /// `None` unless the files belong to the node's chain.
    bookmark: Option<Bookmark>,
    _lock: File,
}

impl DownloadDirectory {
    /// Opens the directory for the template `out`. If there is none, takes over the directory of a
    /// rehearsal in the same parent directory, or else creates one.
    pub(super) fn open(node: &OldNode, out: &Path) -> anyhow::Result<Self> {
        let path = out.with_added_extension(EXTENSION);
        if !path.is_dir() {
            match newest_rehearsal(node, &out.with_file_name("."))? {
                Some((rehearsal, _lock)) => {
                    fs::rename(&rehearsal, &path).at("rename", &rehearsal)?;
                }
                // Only the owner may read the directory: it gets a copy of the genesis, and Besu's
                // genesis files often have private keys.
                None => DirBuilder::new()
                    .mode(0o700)
                    .create(&path)
                    .at("create", &path)?,
            }
        }

        let mut directory = Self {
            _lock: lock(&path)?,
            bookmark: journal::load(&path.join(BOOKMARK))?,
            path,
        };
        directory.drop_foreign_work(node)?;
        Ok(directory)
    }

    /// Discards what belongs to blocks that the node does not have.
    fn drop_foreign_work(&mut self, node: &OldNode) -> anyhow::Result<()> {
        match &mut self.bookmark {
            Some(old) if node.has_block(old.head.number, old.head.hash)? => {}
            // A reorganization replaced the head. Trace the blocks above the settled one again.
            Some(old) if old.has_settled_block(node)? => {
                old.is_download_finished = true;
                let settled = old
                    .settled_ancestor_height_and_hash
                    .map_or(0, |(number, _)| number);
                traces::rewind(&self.file(KEYS), settled + 1)?;
            }
            // The files belong to another chain, or there is no bookmark.
            _ => {
                self.bookmark = None;
                self.discard(&[KEYS])?;
            }
        }
        Ok(())
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Returns the block whose download was interrupted.
    pub(super) fn interrupted_head(&self) -> Option<OldHead> {
        self.bookmark
            .filter(|bookmark| !bookmark.is_download_finished)
            .map(|bookmark| bookmark.head)
    }

    pub(super) fn rehearsed_method(&self) -> Option<Method> {
        self.bookmark?.last_rehearsal_download_method
    }

    pub(super) fn has_progress(&self, journal: &str) -> bool {
        journal::has_checkpoint(&self.file(journal))
    }

    /// Makes the head of `ancestry` the block to download, and discards any other block's values.
    pub(super) fn set_target(&mut self, ancestry: &OldChainAncestry) -> Result<(), FileError> {
        if self.interrupted_head() != Some(ancestry.head) {
            self.discard(&[PAGES, VALUES])?;
        }
        self.save(Bookmark {
            head: ancestry.head,
            settled_ancestor_height_and_hash: Some(ancestry.settled()),
            last_rehearsal_download_method: self.rehearsed_method(),
            is_download_finished: false,
        })
    }

    fn save(&mut self, bookmark: Bookmark) -> Result<(), FileError> {
        self.bookmark = Some(bookmark);
        journal::save(&self.file(BOOKMARK), &bookmark)
    }

    pub(super) fn discard(&self, journals: &[&str]) -> Result<(), FileError> {
        journals
            .iter()
            .try_for_each(|name| journal::remove(&self.file(name)))
    }

    /// Removes the files that each run writes again.
    pub(super) fn remove_temporary_files(&self) -> Result<(), FileError> {
        remove_if_exists(&self.file(TEMPLATE))?;
        remove_if_exists(&self.file(GENESIS)).map(drop)
    }

    /// Keeps only the keys, which `method` found, for a later block.
    pub(super) fn keep_keys(mut self, method: Method) -> Result<(), FileError> {
        if let Some(bookmark) = self.bookmark {
            self.save(Bookmark {
                last_rehearsal_download_method: Some(method),
                is_download_finished: true,
                ..bookmark
            })?;
        }
        self.discard(&[PAGES, VALUES])
    }

    /// Removes the directory. Fails if it holds files that the import did not create, which stay.
    pub(super) fn remove(self) -> Result<(), FileError> {
        self.discard(&[PAGES, KEYS, VALUES])?;
        remove_if_exists(&self.file(REPLAY))?;
        own_replay::remove(&self.file(OWN_REPLAY))?;
        remove_if_exists(&self.file(BOOKMARK))?;
        fs::remove_dir(&self.path).at("remove", &self.path)
    }
}

fn lock(directory: &Path) -> anyhow::Result<File> {
    let lock = File::open(directory).at("open", directory)?;
    lock.try_lock().with_context(|| {
        format!(
            "cannot lock {}; is another import running?",
            directory.display()
        )
    })?;
    Ok(lock)
}

/// Finds and locks the directory in `parent` with the most advanced rehearsal of the node's chain.
fn newest_rehearsal(node: &OldNode, parent: &Path) -> anyhow::Result<Option<(PathBuf, File)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.extension().is_some_and(|name| name == EXTENSION)
            && let Ok(Some(bookmark)) = journal::load::<Bookmark>(&path.join(BOOKMARK))
            && bookmark.last_rehearsal_download_method.is_some()
            && bookmark.has_settled_block(node)?
            && let Ok(lock) = lock(&path)
        {
            found.push((bookmark.head.number, path, lock));
        }
    }

    let newest = found.into_iter().max_by_key(|(height, ..)| *height);
    Ok(newest.map(|(_, path, lock)| (path, lock)))
}
