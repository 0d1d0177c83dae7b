//! Makes sled's files durable, which its `flush` does not.
//!
//! sled 0.34 writes its log with `sync_file_range`, which flushes neither metadata nor the disk's
//! cache. It puts each page above 128 KiB into a file in `blobs/` and never syncs it; recovery
//! stops silently at an incomplete blob and drops all later writes.
//!
//! sled deletes a superseded blob once its log has advanced by a segment, so the successor must be
//! durable by then. Its own flusher also compacts, which would create blobs and advance the log
//! unnoticed. [`DatabaseSyncer`] takes its place.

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

/// Files, each with the length at which it was synced. Blobs are never modified.
type SyncedFiles = BTreeSet<(PathBuf, u64)>;

/// Syncs the files in `dir` that are not in `synced`, and the directory itself if there were any.
fn sync_new_files(dir: &Path, synced: &mut SyncedFiles) -> io::Result<()> {
    let mut present = SyncedFiles::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let file = match File::open(&path) {
            // sled deletes superseded blobs on its own threads.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let path_and_len = (path, file.metadata()?.len());
        if !synced.contains(&path_and_len) {
            file.sync_all()?;
        }
        present.insert(path_and_len);
    }

    if !present.is_subset(synced) {
        File::open(dir)?.sync_all()?;
    }
    *synced = present;
    Ok(())
}

/// Syncs whatever a killed process left in the page cache. Call this before opening the database,
/// because sled then writes a snapshot that refers to that data.
pub(super) fn sync_existing(dir: &Path) -> io::Result<()> {
    [&dir.join("blobs"), dir]
        .into_iter()
        .filter(|dir| dir.exists())
        .try_for_each(|dir| sync_new_files(dir, &mut SyncedFiles::new()))
}

/// Removes sled's settings file if the log was never created. sled writes the file first, in two
/// steps, and reports the half that a crash leaves as corruption.
pub(super) fn discard_unfinished_creation(dir: &Path) -> io::Result<()> {
    let settings = dir.join("conf");
    if settings.is_file() && !dir.join("db").try_exists()? {
        fs::remove_file(settings)?;
    }
    Ok(())
}

/// Removes a snapshot that a crash interrupted. Each time sled opens the database, it writes a
/// snapshot under a temporary name. After a crash it mistakes that file for the newest snapshot,
/// and reports corruption. The previous snapshot and the log stay intact until the file is renamed.
pub(super) fn discard_unfinished_snapshots(dir: &Path) -> io::Result<()> {
    let log = dir.join("db");
    if !log.is_file() {
        return Ok(());
    }
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "generating")
        {
            // Take sled's lock first, because a process that holds it may be writing this snapshot.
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
struct DatabaseFiles {
    db: sled::Db,
    log_file: File,
    blobs_dir: PathBuf,
    synced_blobs: SyncedFiles,
    is_dirty: bool,
    /// The first failure. It is permanent, because the kernel may drop the pages and let the next
    /// fsync succeed.
    first_failure: Option<sled::Error>,
}

impl DatabaseFiles {
    fn run_unless_failed(&mut self, step: fn(&mut Self) -> sled::Result<()>) -> sled::Result<()> {
        if self.first_failure.is_none() {
            self.first_failure = step(self).err();
        }
        self.first_failure.clone().map_or(Ok(()), Err)
    }

    fn sync_blobs(&mut self) -> sled::Result<()> {
        Ok(sync_new_files(&self.blobs_dir, &mut self.synced_blobs)?)
    }

    fn sync(&mut self) -> sled::Result<()> {
        self.is_dirty = false;
        // Sync the blobs before the log entries that point to them.
        self.sync_blobs()?;
        self.db.flush()?;
        Ok(self.log_file.sync_all()?)
    }
}

/// Syncs a database that was opened without sled's flusher.
#[derive(Debug)]
pub(super) struct DatabaseSyncer {
    files: Arc<Mutex<DatabaseFiles>>,
    stop_sender: SyncSender<()>,
    timer_thread: Option<JoinHandle<()>>,
}

impl DatabaseSyncer {
    pub(super) fn start(db: sled::Db, dir: &Path) -> io::Result<Self> {
        // Opening may have created the configuration file.
        sync_existing(dir)?;
        let files = Arc::new(Mutex::new(DatabaseFiles {
            db,
            log_file: File::open(dir.join("db"))?,
            blobs_dir: dir.join("blobs"),
            synced_blobs: SyncedFiles::new(),
            is_dirty: false,
            first_failure: None,
        }));

        let (stop_sender, stop_receiver) = mpsc::sync_channel(1);
        let shared = Arc::clone(&files);
        let builder = thread::Builder::new().name("store-sync".to_owned());
        let timer_thread = builder.spawn(move || {
            while stop_receiver.recv_timeout(SYNC_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let mut files = shared.lock();
                // Stop after a failure. It is remembered, and the next write reports it.
                if files.is_dirty && files.run_unless_failed(DatabaseFiles::sync).is_err() {
                    return;
                }
            }
        })?;
        Ok(Self {
            files,
            stop_sender,
            timer_thread: Some(timer_thread),
        })
    }

    /// Makes all writes so far durable.
    pub(super) fn sync(&self) -> sled::Result<()> {
        self.files.lock().run_unless_failed(DatabaseFiles::sync)
    }

    /// Schedules a sync of all writes so far within [`SYNC_INTERVAL`]. New blobs are synced
    /// immediately, because they also hold older data.
    pub(super) fn sync_soon(&self) -> sled::Result<()> {
        let mut files = self.files.lock();
        files.is_dirty = true;
        files.run_unless_failed(DatabaseFiles::sync_blobs)
    }
}

impl Drop for DatabaseSyncer {
    fn drop(&mut self) {
        // Join the timer thread, because it holds the database and thus the file lock. Both calls
        // fail only if the thread has already exited.
        let _ = self.stop_sender.send(());
        let _ = self.timer_thread.take().map(JoinHandle::join);
    }
}
