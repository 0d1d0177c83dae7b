//! Decodes the *legacy* borsh encodings: those of release 0.1 (6eadb4c), which carry no version.
//! See docs/decisions/0032-data-of-the-first-release.md.
//!
//! Each function tries the current encoding first. No byte string is valid in both encodings.

use std::io;

use borsh::BorshDeserialize;

use crate::{FinalityProof, SignedRecord, recovery::PromisesToRegistry};

/// The encoding of the fields that a legacy record lacks at its end: no appointment (one byte), and
/// an empty list of approvals (four bytes).
const MISSING_FIELDS: [u8; 5] = [0; 5];

/// Decodes a signed record in either encoding.
///
/// # Errors
/// When the bytes are in neither.
pub fn decode_record(bytes: &[u8]) -> io::Result<SignedRecord> {
    decode_ending_in_record(bytes, |signed| Some(signed))
}

/// Decodes the proof of a block in either encoding.
///
/// # Errors
/// When the bytes are in neither.
pub fn decode_proof(bytes: &[u8]) -> io::Result<FinalityProof> {
    decode_ending_in_record(bytes, FinalityProof::record)
}

/// Decodes a value whose encoding may end in a signed record, which `record_of` returns. A legacy
/// encoding is converted to the current one by appending [`MISSING_FIELDS`].
fn decode_ending_in_record<T: BorshDeserialize>(
    bytes: &[u8],
    record_of: fn(&T) -> Option<&SignedRecord>,
) -> io::Result<T> {
    let error = match T::try_from_slice(bytes) {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };

    // Retry with the padding appended. Accept the result only if the padding became an empty
    // `authority_appointment` and empty `approvals`, the fields that the legacy encoding lacks. Otherwise the
    // padding may have completed a truncated signature in a damaged value of the current encoding.
    let is_legacy = |signed: &SignedRecord| {
        signed.authority_appointment.is_none() && signed.approvals.is_empty()
    };
    let padded = [bytes, &MISSING_FIELDS].concat();
    match T::try_from_slice(&padded) {
        Ok(value) if record_of(&value).is_some_and(is_legacy) => Ok(value),
        _ => Err(error),
    }
}

/// Decodes a node's promises in either encoding. The legacy encoding lacks the generation of the
/// authority, because release 0.1 could not replace authorities.
///
/// # Errors
/// When the bytes are in neither.
pub fn decode_promises(bytes: &[u8]) -> io::Result<PromisesToRegistry> {
    PromisesToRegistry::try_from_slice(bytes).or_else(|error| {
        let (accepted_start, promised_ballot) =
            BorshDeserialize::try_from_slice(bytes).map_err(|_| error)?;
        Ok(PromisesToRegistry {
            accepted_registry_run: accepted_start,
            promised_ballot,
            ..PromisesToRegistry::default()
        })
    })
}

#[cfg(test)]
mod tests;
