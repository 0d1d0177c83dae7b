//! The promises of a node to registries, durable before an answer is sent.

use axolotl_common::{legacy, recovery::Promises};
use axolotl_storage::{DataDir, data_dir::DataDirError};

/// Name of the small record in the data directory.
const RECORD: &str = "promises";

/// The promises cannot be read or written: fatal.
#[derive(Debug, thiserror::Error)]
pub enum PromiseError {
    /// The data directory failed.
    #[error("cannot persist this node's promises: {0}")]
    Data(#[from] DataDirError),
    /// The record does not decode.
    #[error("cannot persist this node's promises: {0}")]
    Undecodable(#[from] std::io::Error),
}

/// The promises of a data directory.
#[derive(Debug)]
pub(super) struct Kept {
    promises: Promises,
}

impl Kept {
    /// Reads the promises.
    ///
    /// # Errors
    /// When the promises cannot be read, and are therefore unknown.
    pub(super) fn open(data: &DataDir) -> Result<Self, PromiseError> {
        let bytes = data.record(RECORD)?;
        let promises = match bytes {
            Some(bytes) => legacy::decode_promises(&bytes)?,
            None => Promises::default(),
        };
        Ok(Self { promises })
    }

    /// Returns the promises.
    pub(super) fn get(&self) -> Promises {
        self.promises
    }

    /// Replaces the promises; durable when this returns.
    ///
    /// # Errors
    /// See [`PromiseError`].
    pub(super) fn keep(&mut self, data: &DataDir, promises: Promises) -> Result<(), PromiseError> {
        let bytes = borsh::to_vec(&promises).expect("writing to a Vec does not fail");
        data.write_record(RECORD, &bytes)?;
        data.note_commitments()?;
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
            counter,
            id: StartId([id; 16]),
        }
    }

    #[test]
    fn promises_outlive_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let start = start(1, 1);
        let attempt = 4;
        let met = Promises::default()
            .accept_registry(&[start], false)
            .unwrap();
        let promised = met.promise(&Ballot { start, attempt }).unwrap();
        let mut before = Promises::default();
        for next in [met, promised] {
            let data = DataDir::open(dir.path()).unwrap();
            let mut kept = Kept::open(&data).unwrap();
            assert_eq!(kept.get(), before);
            kept.keep(&data, next).unwrap();
            before = next;
        }
        let data = DataDir::open(dir.path()).unwrap();
        assert_eq!(Kept::open(&data).unwrap().get(), promised);
        // An unreadable record does not count as an empty one.
        data.write_record(RECORD, &[1, 2, 3]).unwrap();
        assert!(Kept::open(&data).is_err());
    }
}
