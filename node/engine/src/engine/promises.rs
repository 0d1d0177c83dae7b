//! Stores this node's promises: which registry it obeys, and the ballot below which it refuses to
//! take part in a recovery. A promise is durable before the node answers the registry.

use axolotl_common::{legacy, recovery::PromisesToRegistry};
use axolotl_storage::{DataDir, data_dir::DataDirError};

/// Name of the file in the data directory that holds the promises.
const PROMISES_RECORD: &str = "promises";

/// Why the promises cannot be read or written. This ends the process.
#[derive(Debug, thiserror::Error)]
pub enum PromiseStoreError {
    /// The data directory failed.
    #[error("cannot persist this node's promises: {0}")]
    DataDir(#[from] DataDirError),
    /// The stored promises cannot be decoded.
    #[error("cannot persist this node's promises: {0}")]
    Undecodable(#[from] std::io::Error),
}

/// The promises that the data directory holds, with a copy in memory.
#[derive(Debug)]
pub(super) struct PromiseStore {
    promises: PromisesToRegistry,
}

impl PromiseStore {
    /// Reads the promises. A data directory without the file has made none.
    ///
    /// # Errors
    /// If the file cannot be read. Treating it as empty could make the node break a promise.
    pub(super) fn open(data_dir: &DataDir) -> Result<Self, PromiseStoreError> {
        let promises = match data_dir.record(PROMISES_RECORD)? {
            Some(bytes) => legacy::decode_promises(&bytes)?,
            None => PromisesToRegistry::default(),
        };
        Ok(Self { promises })
    }

    /// Returns the promises.
    pub(super) fn get(&self) -> PromisesToRegistry {
        self.promises
    }

    /// Replaces the promises. They are durable when this returns.
    ///
    /// # Errors
    /// If the data directory cannot be written.
    pub(super) fn persist(
        &mut self,
        data_dir: &DataDir,
        promises: PromisesToRegistry,
    ) -> Result<(), PromiseStoreError> {
        let bytes = borsh::to_vec(&promises).expect("writing to a Vec does not fail");
        data_dir.write_record(PROMISES_RECORD, &bytes)?;
        // Leave a marker that the promises file was written. If the file is later lost, the next
        // start then notices, instead of assuming that nothing was promised.
        data_dir.note_commitments()?;

        self.promises = promises;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::recovery::{Ballot, RegistryStart, StartId};

    use super::*;

    fn start(counter: u64, id: u8) -> RegistryStart {
        RegistryStart {
            start_number: counter,
            id: StartId([id; 16]),
        }
    }

    #[test]
    fn promises_made_to_the_registry_survive_a_restart_and_a_corrupt_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let start = start(1, 1);
        let attempt = 4;
        let met = PromisesToRegistry::default()
            .accept_registry(&[start], false)
            .unwrap();
        let promised = met
            .promise(&Ballot {
                opening_registry_run: start,
                attempt_number: attempt,
            })
            .unwrap();
        let mut before = PromisesToRegistry::default();
        for next in [met, promised] {
            let data = DataDir::open(dir.path()).unwrap();
            let mut kept = PromiseStore::open(&data).unwrap();
            assert_eq!(kept.get(), before);
            kept.persist(&data, next).unwrap();
            before = next;
        }
        let data = DataDir::open(dir.path()).unwrap();
        assert_eq!(PromiseStore::open(&data).unwrap().get(), promised);
        // A corrupt promises file is an error, and is not read as "nothing was promised".
        data.write_record(PROMISES_RECORD, &[1, 2, 3]).unwrap();
        assert!(PromiseStore::open(&data).is_err());
    }
}
