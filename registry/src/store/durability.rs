//! Makes sled's files durable, which its `flush` does not.
//!
//! sled 0.34 writes its log with `sync_file_range`, which flushes neither metadata nor the disk's cache. It puts each page above
//! 128 KiB into a file in `blobs/` and never syncs it; recovery stops silently at an incomplete blob and drops all later writes.
//!
//! sled deletes a superseded blob once its log has advanced by a segment, so the successor must be durable by then. Its own
//! flusher also compacts, which would create blobs and advance the log unnoticed. [`Syncer`] takes its place.

use std::{
    collections::BTreeSet,
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError, SyncSender},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use parking_lot::Mutex;

/// Longest delay of a write that nobody waits for.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);

/// Files with the length at which they were synced. Blobs are never modified.
type Synced = BTreeSet<(PathBuf, u64)>;

/// Syncs the entries of `dir` that are not in `synced`, and their names.
fn sync_new_files(dir: &Path, synced: &mut Synced) -> io::Result<()> {
    let mut present = Synced::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let file = match File::open(&path) {
            // sled deletes superseded blobs on its own threads.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let found = (path, file.metadata()?.len());
        if !synced.contains(&found) {
            file.sync_all()?;
        }
        present.insert(found);
    }
    if !present.is_subset(synced) {
        File::open(dir)?.sync_all()?;
    }
    *synced = present;
    Ok(())
}

/// Syncs whatever a killed process left in the page cache. Call it before opening: sled then writes a snapshot that refers to it.
pub(super) fn sync_existing(dir: &Path) -> io::Result<()> {
    [&dir.join("blobs"), dir]
        .into_iter()
        .filter(|dir| dir.exists())
        .try_for_each(|dir| sync_new_files(dir, &mut Synced::new()))
}

/// Removes sled's settings file if the log was never created. sled writes the file first, in two steps, and
/// reports the half that a crash leaves as corruption.
pub(super) fn discard_unfinished_creation(dir: &Path) -> io::Result<()> {
    let settings = dir.join("conf");
    if settings.is_file() && !dir.join("db").try_exists()? {
        fs::remove_file(settings)?;
    }
    Ok(())
}

/// Removes a snapshot that a crash interrupted. sled writes one at each opening under a temporary name, but takes that file for
/// the newest snapshot and reports it as corruption. The previous snapshot and the log are intact until it is renamed.
pub(super) fn discard_unfinished_snapshots(dir: &Path) -> io::Result<()> {
    let log = dir.join("db");
    if !log.is_file() {
        return Ok(());
    }
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|end| end == "generating") {
            // sled's lock. Its holder may be writing this file.
            let log = File::open(&log)?;
            match log.try_lock() {
                Ok(()) => fs::remove_file(path).and(log.unlock())?,
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }
    Ok(())
}

#[derive(Debug)]
struct Files {
    db: sled::Db,
    log: File,
    blobs: PathBuf,
    synced: Synced,
    is_dirty: bool,
    /// The first failure. It is permanent, because the kernel may drop the pages and let the next fsync succeed.
    failure: Option<sled::Error>,
}

impl Files {
    fn attempt(&mut self, step: fn(&mut Self) -> sled::Result<()>) -> sled::Result<()> {
        if self.failure.is_none() {
            self.failure = step(self).err();
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn sync_blobs(&mut self) -> sled::Result<()> {
        Ok(sync_new_files(&self.blobs, &mut self.synced)?)
    }

    fn sync(&mut self) -> sled::Result<()> {
        self.is_dirty = false;
        // Before the log entries that point to them.
        self.sync_blobs()?;
        self.db.flush()?;
        Ok(self.log.sync_all()?)
    }
}

/// Syncs a database that was opened without sled's flusher.
#[derive(Debug)]
pub(super) struct Syncer {
    files: Arc<Mutex<Files>>,
    stop: SyncSender<()>,
    timer: Option<JoinHandle<()>>,
}

impl Syncer {
    pub(super) fn start(db: sled::Db, dir: &Path) -> io::Result<Self> {
        // Opening may have created the configuration file.
        sync_existing(dir)?;
        let files = Arc::new(Mutex::new(Files {
            db,
            log: File::open(dir.join("db"))?,
            blobs: dir.join("blobs"),
            synced: Synced::new(),
            is_dirty: false,
            failure: None,
        }));
        let (stop, stopped) = mpsc::sync_channel(1);
        let shared = Arc::clone(&files);
        let timer = thread::Builder::new().name("store-sync".to_owned());
        let timer = timer.spawn(move || {
            while stopped.recv_timeout(SYNC_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let mut files = shared.lock();
                // The next write reports a failure.
                if files.is_dirty && files.attempt(Files::sync).is_err() {
                    return;
                }
            }
        })?;
        Ok(Self {
            files,
            stop,
            timer: Some(timer),
        })
    }

    /// Makes all writes so far durable.
    pub(super) fn sync(&self) -> sled::Result<()> {
        self.files.lock().attempt(Files::sync)
    }

    /// Has all writes so far synced within [`SYNC_INTERVAL`]. New blobs are synced now, since they also hold older data.
    pub(super) fn sync_soon(&self) -> sled::Result<()> {
        let mut files = self.files.lock();
        files.is_dirty = true;
        files.attempt(Files::sync_blobs)
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        // The thread holds the database, and with it the file lock. Both calls fail only if it has exited.
        let _ = self.stop.send(());
        let _ = self.timer.take().map(JoinHandle::join);
    }
}
