//! Borsh encodings of release 6eadb4c, which had no version of their own. See docs/decisions/0032-data-of-the-first-release.md.
//!
//! Each function decodes the current encoding first. No byte string is valid in both.

use std::io;

use borsh::BorshDeserialize;

use crate::{BlockProof, SignedRecord, recovery::Promises};

/// The fields that a legacy record lacks at its end: no appointment, and an empty list of approvals.
const MISSING_FIELDS: [u8; 5] = [0; 5];

/// Decodes a signed record in either encoding.
///
/// # Errors
/// When the bytes are in neither.
pub fn decode_record(bytes: &[u8]) -> io::Result<SignedRecord> {
    ending_in_record(bytes, |signed| Some(signed))
}

/// Decodes the proof of a block in either encoding.
///
/// # Errors
/// When the bytes are in neither.
pub fn decode_proof(bytes: &[u8]) -> io::Result<BlockProof> {
    ending_in_record(bytes, BlockProof::record)
}

fn ending_in_record<T: BorshDeserialize>(
    bytes: &[u8],
    record: fn(&T) -> Option<&SignedRecord>,
) -> io::Result<T> {
    // Otherwise the padding would complete a truncated signature.
    let is_legacy =
        |signed: &SignedRecord| signed.appointment.is_none() && signed.approvals.is_empty();
    T::try_from_slice(bytes).or_else(|error| {
        T::try_from_slice(&[bytes, &MISSING_FIELDS].concat())
            .ok()
            .filter(|value| record(value).is_some_and(is_legacy))
            .ok_or(error)
    })
}

/// Decodes a node's promises in either encoding. The legacy one has no generation, since authorities could not be replaced.
///
/// # Errors
/// When the bytes are in neither.
pub fn decode_promises(bytes: &[u8]) -> io::Result<Promises> {
    Promises::try_from_slice(bytes).or_else(|error| {
        let (met, promised) = BorshDeserialize::try_from_slice(bytes).map_err(|_| error)?;
        Ok(Promises {
            met,
            promised,
            ..Promises::default()
        })
    })
}

#[cfg(test)]
mod tests;
