//! The record with the [failures](axolotl_ledger::failures) of a block.
//!
//! This record directly follows the block's record, so it needs no index, and is synced and pruned
//! with the block. Earlier releases skip it.
//!
//! ```text
//! 128 | height 8 | failures
//! ```

use axolotl_common::Height;

use crate::record_log::{LogScanItem, RecordLog, RecordLogError, RecordLogReader};

/// The first byte of a record of failures. A block's record has its version there.
const TAG: u8 = 128;

/// Returns whether a payload is a record of failures.
pub(super) fn is_record(payload: &[u8]) -> bool {
    payload.first() == Some(&TAG)
}

/// Appends the failures of the block that was appended last.
pub(super) fn append(
    log: &mut RecordLog,
    height: Height,
    encoded: Option<&[u8]>,
) -> Result<(), RecordLogError> {
    if let Some(encoded) = encoded {
        log.append(&[&[TAG], &height.0.to_le_bytes(), encoded])?;
    }
    Ok(())
}

/// Reads the failures of the block whose record is at `position`. Returns `None` if they are
/// damaged, too, because the block is complete without them.
pub(super) fn read(
    reader: &RecordLogReader,
    height: Height,
    position: u64,
) -> Result<Option<Vec<u8>>, RecordLogError> {
    let mut records = reader.records(position);
    // Skip the record of the block itself.
    records.next().transpose()?;
    let Some(LogScanItem::Record(next)) = records.next().transpose()? else {
        return Ok(None);
    };

    let encoded = next
        .payload
        .strip_prefix(&[TAG])
        .and_then(|rest| rest.strip_prefix(&height.0.to_le_bytes()));
    Ok(encoded.map(<[u8]>::to_vec))
}
