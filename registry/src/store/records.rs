//! The stored form of epoch records.
//!
//! The record that raises the chain's oldest supported release is stored as soon as it is proposed,
//! and stays in the store if it is withdrawn. An older release cannot read that record, but must
//! still be able to open the store until the record is in force. So the older release sees a
//! stand-in, which changes nothing and has expired, while the real record is in a field that the
//! older release ignores.

use axolotl_common::{Epoch, EpochRecord, SignedRecord, membership::RecordKind, owners::Ownership};
use serde::{Deserialize, Serialize};

use super::{
    Store, StoreError,
    backend::{StoreTable, StoreWriteBatch},
    decode,
};

/// A value of the table `records`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredRecord {
    /// What every release reads: the record, or its stand-in.
    #[serde(flatten)]
    record_or_stand_in: SignedRecord,
    /// The record, if the other field holds its stand-in.
    #[serde(rename = "proposed", default, skip_serializing_if = "Option::is_none")]
    record_behind_stand_in: Option<SignedRecord>,
}

impl StoredRecord {
    fn new(signed: &SignedRecord, is_hidden: bool) -> Self {
        Self {
            record_or_stand_in: if is_hidden {
                stand_in(signed)
            } else {
                signed.clone()
            },
            record_behind_stand_in: is_hidden.then(|| signed.clone()),
        }
    }

    pub(super) fn number(&self) -> Epoch {
        self.record_or_stand_in.record.number
    }

    pub(super) fn into_record(self) -> SignedRecord {
        self.record_behind_stand_in
            .unwrap_or(self.record_or_stand_in)
    }
}

/// Returns a record that only keeps the number of `signed` from being used again. Its signature
/// is invalid, so no node accepts it.
fn stand_in(signed: &SignedRecord) -> SignedRecord {
    let real = &signed.record;
    let ownership = real.ownership.as_deref().map(|ownership| Ownership {
        governance: None,
        ..ownership.clone()
    });
    let record = EpochRecord {
        kind: RecordKind::Planned,
        expiry_height: Some(real.starts_after_height),
        ownership: ownership.map(Box::new),
        ..real.clone()
    };
    record.with_signature(signed.authority_signature)
}

/// Returns the key of a record in its table.
pub(super) fn key(number: Epoch) -> [u8; 8] {
    number.0.to_be_bytes()
}

/// Adds a record to a batch. `in_force` is the epoch in force once the batch is written.
pub(super) fn put(batch: &mut StoreWriteBatch, signed: &SignedRecord, in_force: Epoch) {
    let number = signed.record.number;
    let is_hidden = signed.record.enables_motions() && number > in_force;
    batch.put(
        StoreTable::Records,
        key(number),
        &StoredRecord::new(signed, is_hidden),
    );
}

/// Replaces a stored record by a copy with more signatures, and keeps it hidden if it was.
pub(super) fn update(
    batch: &mut StoreWriteBatch,
    store: &Store,
    signed: &SignedRecord,
) -> Result<(), StoreError> {
    let number = signed.record.number;
    let is_hidden = hidden_record(store, number)?.is_some();
    batch.put(
        StoreTable::Records,
        key(number),
        &StoredRecord::new(signed, is_hidden),
    );
    Ok(())
}

/// Replaces the stand-in of the record `in_force`, if it has one. Older releases then refuse the
/// store, instead of misreading its records.
pub(super) fn reveal(
    batch: &mut StoreWriteBatch,
    store: &Store,
    in_force: Epoch,
) -> Result<(), StoreError> {
    if let Some(signed) = hidden_record(store, in_force)? {
        put(batch, &signed, in_force);
    }
    Ok(())
}

fn hidden_record(store: &Store, number: Epoch) -> Result<Option<SignedRecord>, StoreError> {
    let Some(bytes) = store.backend.get(StoreTable::Records, &key(number))? else {
        return Ok(None);
    };
    Ok(decode::<StoredRecord>("records", &bytes)?.record_behind_stand_in)
}
