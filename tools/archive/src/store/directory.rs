//! Objects as files, on a disk or a network share. A share may lack hard links, and both root and
//! the service's user may write to it.

use std::{
    ffi::OsStr,
    fs::{self, File, Permissions},
    io::{self, BufReader, ErrorKind, Write},
    iter,
    os::unix::fs::{MetadataExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
    time::Duration,
};

use axolotl_common::crypto::random_bytes;
use axolotl_files::{At, FileError, sync_dir};
use rustix::{
    fs::{Mode, OFlags, mkdirat, openat},
    io::Errno,
};

use super::Names;
use crate::{ArchiveError, check_space, key::KEY};

/// Separates an object's name from the number of its unfinished upload.
const UNFINISHED_SEPARATOR: char = '#';

pub(super) struct DirectoryBackend {
    root: PathBuf,
}

impl DirectoryBackend {
    pub(super) fn open(root: &Path) -> Result<Self, ArchiveError> {
        if root.is_file() || !root.try_exists().at("look at", root)? {
            return Err(ArchiveError::NoArchive);
        }
        Ok(Self {
            root: root.to_owned(),
        })
    }

    pub(super) fn has(&self, name: &str) -> Result<bool, ArchiveError> {
        let path = self.root.join(name);
        // Open the file instead of only looking it up, because an unreadable object is of no use.
        Ok(if_found(File::open(&path)).at("open", &path)?.is_some())
    }

    pub(super) fn read(&self, name: &str) -> Result<BufReader<File>, ArchiveError> {
        let path = self.root.join(name);
        let file = if_found(File::open(&path)).at("open", &path)?;
        file.map(BufReader::new)
            .ok_or_else(|| ArchiveError::Missing {
                name: name.to_owned(),
            })
    }

    /// Returns the sorted names in a directory. The names of subdirectories end with a slash.
    fn entries(&self, directory: &str) -> Result<Vec<String>, FileError> {
        let path = self.root.join(directory);
        let mut names = Vec::new();
        for entry in if_found(fs::read_dir(&path))
            .at("list", &path)?
            .into_iter()
            .flatten()
        {
            let entry = entry.at("list", &path)?;
            let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
            let slash = if !is_file && entry.path().is_dir() {
                "/"
            } else {
                ""
            };
            names.push(format!(
                "{directory}/{}{slash}",
                entry.file_name().display()
            ));
        }

        names.retain(|name| !name.contains(UNFINISHED_SEPARATOR));
        names.sort_unstable();
        Ok(names)
    }

    pub(super) fn list(&self, directory: &str, after: String) -> Names<'_> {
        // Walk depth first in name order, and skip directories that sort wholly before `after`.
        let mut pending = vec![format!("{directory}/")];
        Box::new(iter::from_fn(move || {
            loop {
                let name = pending.pop()?;
                match name.strip_suffix('/') {
                    None if name > after => return Some(Ok(name)),
                    Some(directory) if name > after || after.starts_with(&name) => {
                        match self.entries(directory) {
                            Ok(names) => pending.extend(names.into_iter().rev()),
                            Err(error) => return Some(Err(error.into())),
                        }
                    }
                    _ => {}
                }
            }
        }))
    }

    /// Creates a file that does not exist, and the directories between the root and it.
    fn create(&self, name: &str) -> io::Result<File> {
        let mut parent = File::open(&self.root)?;
        let mut parts = Path::new(name).iter();
        let last = parts.next_back().unwrap_or_default();
        for part in parts {
            parent = subdirectory(&parent, part)?;
        }

        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = openat(&parent, last, flags, Mode::from_raw_mode(0o666))?.into();
        inherit_permissions(&parent, &file, 0o044)?;
        Ok(file)
    }

    pub(super) fn stage(&self, name: &str) -> Result<StagedObjectFile<'_>, ArchiveError> {
        // Require the archive's key, because an unmounted share leaves a writable directory on the
        // local disk.
        if name != KEY && !self.has(KEY)? {
            return Err(ArchiveError::Missing {
                name: KEY.to_owned(),
            });
        }
        check_space(&self.root)?;

        let unfinished = format!(
            "{name}{UNFINISHED_SEPARATOR}{}",
            u64::from_le_bytes(random_bytes())
        );
        let target = self.root.join(name);
        Ok(StagedObjectFile {
            root: &self.root,
            file: self.create(&unfinished).at("create", &target)?,
            temp_path: TempPathGuard(self.root.join(unfinished)),
            target_path: target,
        })
    }

    pub(super) fn put_new(&self, name: &str, bytes: &[u8]) -> Result<(), ArchiveError> {
        let (unfinished, target) = self.stage(name)?.close(bytes)?;

        // A hard link creates the file atomically, and only if it is absent. Without hard links,
        // the file is still created only once, though a reader may see it incomplete.
        let created = fs::hard_link(&unfinished.0, &target).or_else(|_| {
            let mut file = self.create(name)?;
            let written = file.write_all(bytes).and_then(|()| file.sync_all());
            written.inspect_err(|_| drop(fs::remove_file(&target)))
        });
        match created {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => created.at("create", &target)?,
        }
        Ok(sync_dir(target.parent().unwrap_or(&self.root))?)
    }

    /// Removes a file, and the directories that this leaves empty.
    pub(super) fn delete(&self, name: &str) -> Result<(), ArchiveError> {
        let path = self.root.join(name);
        if_found(fs::remove_file(&path)).at("remove", &path)?;
        for parent in path.ancestors().skip(1) {
            if parent == self.root || fs::remove_dir(parent).is_err() {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn remove_unfinished(&self, directory: &str, idle: Duration) {
        for entry in fs::read_dir(self.root.join(directory))
            .into_iter()
            .flatten()
            .flatten()
        {
            let modified = entry.metadata().and_then(|data| data.modified());
            let age = modified.ok().and_then(|time| time.elapsed().ok());
            let is_unfinished = entry
                .file_name()
                .to_string_lossy()
                .contains(&format!(".age{UNFINISHED_SEPARATOR}"));
            if is_unfinished && age > Some(idle) {
                // Ignore a failure: the upload of the next base tries again.
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

fn if_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Opens a directory, or creates it. Works on file descriptors, so that swapping in a symbolic link
/// cannot make root change the owner of some other directory.
fn subdirectory(parent: &File, name: &OsStr) -> io::Result<File> {
    let open = |flags| {
        openat(
            parent,
            name,
            OFlags::DIRECTORY | OFlags::CLOEXEC | flags,
            Mode::empty(),
        )
        .map(File::from)
    };
    match mkdirat(parent, name, Mode::from_raw_mode(0o777)) {
        Err(Errno::EXIST) => return Ok(open(OFlags::empty())?),
        created => created?,
    }

    let directory = open(OFlags::NOFOLLOW)?;
    inherit_permissions(parent, &directory, 0o1077)?;
    parent.sync_all()?;
    Ok(directory)
}

/// Keeps a new entry usable by all who may write to its directory, whatever this process's user and
/// umask are. It gets the directory's owner, and those of `rights` that the directory gives its
/// other writers.
fn inherit_permissions(parent: &File, entry: &File, rights: u32) -> io::Result<()> {
    let parent = parent.metadata()?;
    let own = entry.metadata()?;

    // Ignore failures: only root can change a file's owner, and a share may fix owners and modes by
    // its mount options.
    if (own.uid(), own.gid()) != (parent.uid(), parent.gid()) {
        let _ = fchown(entry, Some(parent.uid()), Some(parent.gid()))
            .or_else(|_| fchown(entry, None, Some(parent.gid())));
    }

    // The permission bits of the group, and of others (with the sticky bit), if they may write.
    let writers = [0o070, 0o1007]
        .into_iter()
        .filter(|class| parent.mode() & class & 0o022 != 0);
    let mode = own.mode() | (writers.sum::<u32>() & parent.mode() & rights);
    if mode != own.mode() {
        let _ = entry.set_permissions(Permissions::from_mode(mode));
    }
    Ok(())
}

/// A file that is written under a temporary name.
pub(super) struct StagedObjectFile<'a> {
    root: &'a Path,
    file: File,
    temp_path: TempPathGuard,
    target_path: PathBuf,
}

impl StagedObjectFile<'_> {
    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        check_space(self.root)?;
        Ok(self.file.write_all(bytes).at("write", &self.target_path)?)
    }

    /// Completes the file. Some shares upload a file only when it is closed, or cannot rename an
    /// open one.
    fn close(mut self, last: &[u8]) -> Result<(TempPathGuard, PathBuf), ArchiveError> {
        self.append(last)?;
        self.file.sync_all().at("sync", &self.target_path)?;
        Ok((self.temp_path, self.target_path))
    }

    pub(super) fn finish(self, last: &[u8]) -> Result<(), ArchiveError> {
        let root = self.root;
        let (unfinished, target) = self.close(last)?;
        fs::rename(&unfinished.0, &target).at("rename to", &target)?;
        Ok(sync_dir(target.parent().unwrap_or(root))?)
    }
}

/// A temporary name, which is removed on drop unless the file was renamed.
struct TempPathGuard(PathBuf);

impl Drop for TempPathGuard {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
