//! The stored form of epoch records.
//!
//! A record is stored as it is. But stores and backups of release 0.7 hold a stand-in, with an
//! invalid signature, for a pending or withdrawn record that raises the chain's oldest release. The
//! real record is then in the stand-in's field `proposed`.

use axolotl_common::{Epoch, SignedRecord};
use serde::Deserialize;

use super::backend::{StoreTable, StoreWriteBatch};

/// A value of the table `records`.
#[derive(Debug, Deserialize)]
pub(super) struct StoredRecord {
    #[serde(flatten)]
    record_or_stand_in: SignedRecord,
    proposed: Option<SignedRecord>,
}

impl StoredRecord {
    pub(super) fn number(&self) -> Epoch {
        self.record_or_stand_in.record.number
    }

    pub(super) fn into_record(self) -> SignedRecord {
        self.proposed.unwrap_or(self.record_or_stand_in)
    }
}

/// Returns the key of a record in its table.
pub(super) fn key(number: Epoch) -> [u8; 8] {
    number.0.to_be_bytes()
}

/// Adds a record to a batch.
pub(super) fn put(batch: &mut StoreWriteBatch, signed: &SignedRecord) {
    batch.put(StoreTable::Records, key(signed.record.number), signed);
}
