//! The file of a replica's [`StoreRollbackWitness`]: its record of what it last saw in etcd.
//!
//! The file is in the replica's data directory, so restoring an etcd snapshot does not revert it.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use axolotl_registry_core::kernel::failover::{StorePosition, StoreRollback, StoreRollbackWitness};
use parking_lot::Mutex;

use crate::{
    authority::{SecretError, replace},
    service::wall_ms,
};

/// Why a replica cannot vouch for the store.
#[derive(Debug, thiserror::Error)]
pub enum WitnessError {
    /// The store lacks something that the replica has seen.
    #[error(
        "STORE_URL does not name the store that this replica has seen: {0}. Correct STORE_URL; or, if etcd was restored from a \
         snapshot, stop all replicas and run `axolotl registry store recover`"
    )]
    Rollback(#[from] StoreRollback),
    /// The file cannot be read.
    #[error("{path}: {source}; if it is damaged, delete it while another replica is active")]
    Unreadable { path: PathBuf, source: io::Error },
    /// The file cannot be written.
    #[error(transparent)]
    Unwritable(#[from] SecretError),
    /// Another process uses the directory.
    #[error("another replica is using {0}; stop it, or give this one its own DATA_DIR")]
    InUse(PathBuf),
}

/// Returns the path of the witness file, which exists if the registry's store is in etcd.
pub fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("store_witness.json")
}

/// The witness, and the lock on the data directory. Clones share both.
#[derive(Clone, Debug)]
pub struct WitnessFile(Arc<WitnessFileState>);

#[derive(Debug)]
struct WitnessFileState {
    path: PathBuf,
    /// The witness, and the store position in the file once this process has written the file.
    witness: Mutex<(StoreRollbackWitness, Option<StorePosition>)>,
    _data_dir_lock: File,
}

impl WitnessFile {
    /// Locks a data directory, and reads its witness.
    pub fn open(data_dir: &Path) -> Result<Self, WitnessError> {
        let path = path(data_dir);
        let unreadable = |source| WitnessError::Unreadable {
            path: path.clone(),
            source,
        };

        let lock = File::open(data_dir).map_err(unreadable)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => WitnessError::InUse(data_dir.to_owned()),
            TryLockError::Error(source) => unreadable(source),
        })?;

        let witness = match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| unreadable(error.into()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                StoreRollbackWitness::default()
            }
            Err(error) => return Err(unreadable(error)),
        };

        Ok(Self(Arc::new(WitnessFileState {
            path,
            witness: Mutex::new((witness, None)),
            _data_dir_lock: lock,
        })))
    }

    /// Checks the store's position for a rollback, and records the position durably.
    /// `requested_at_ms` is the wall-clock time at which the position was requested from etcd.
    pub fn observe(
        &self,
        position: StorePosition,
        requested_at_ms: u64,
    ) -> Result<(), WitnessError> {
        let mut state = self.0.witness.lock();
        let (mut witness, written_position) = *state;
        witness.observe(position, requested_at_ms..wall_ms())?;

        // Skip the write if only the time has changed. An older time in the file merely makes a
        // restarted replica more cautious.
        let has_position_changed = written_position != Some(position);
        if has_position_changed || witness.trusts_lease() != state.0.trusts_lease() {
            let text = serde_json::to_vec(&witness).expect("numbers are always JSON");
            replace(&self.0.path, 0o644, &text)?;
        }

        *state = (witness, Some(position));
        Ok(())
    }

    /// Returns what the replica has seen.
    pub fn get(&self) -> StoreRollbackWitness {
        self.0.witness.lock().0
    }
}
