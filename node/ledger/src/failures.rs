//! Why transactions failed. No header commits to this, so it is encoded apart from the receipts, and a node may lack it.
//!
//! The encoding is a borsh list with one [`Failure`] for each failed transaction of a block, in order. It may end early.

use borsh::{BorshDeserialize, BorshSerialize};

use crate::Receipt;

/// Revert data is cut off after so many bytes: fewer than a transfer's gas buys in logs, so it is no cheaper way to fill a disk.
pub const MAX_REVERT_BYTES: usize = 2 << 10;
/// Longest encoding for one block: twice what the default gas limit can cause.
pub const MAX_ENCODED_BYTES: usize = 4 << 20;
/// Bytes of a list's length, and of a failure without its data.
const FRAME_BYTES: usize = 5;

/// How a transaction failed.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Failure {
    /// It ran out of gas, or met an invalid instruction.
    Halted,
    /// It reverted with this data, of at most [`MAX_REVERT_BYTES`].
    Reverted(Vec<u8>),
}

impl Failure {
    pub(crate) fn reverted(output: &[u8]) -> Self {
        Self::Reverted(output[..output.len().min(MAX_REVERT_BYTES)].to_vec())
    }

    /// Returns the revert data.
    pub fn data(&self) -> Option<&[u8]> {
        match self {
            Self::Halted => None,
            Self::Reverted(data) => Some(data),
        }
    }

    /// Returns the length of the revert data.
    pub fn size(&self) -> usize {
        self.data().map_or(0, <[u8]>::len)
    }
}

/// Returns whether a transaction failed for a reason that these receipts lack.
pub fn are_missing(receipts: &[Receipt]) -> bool {
    receipts
        .iter()
        .any(|receipt| !receipt.success && receipt.failure.is_none())
}

/// Encodes the failures of a block; `None` when there are none, or they are unknown.
pub fn encode(receipts: &[Receipt]) -> Option<Vec<u8>> {
    let mut bytes = FRAME_BYTES;
    let failed = receipts.iter().filter(|receipt| !receipt.success);
    let fitting = failed
        .map_while(|receipt| receipt.failure.as_ref())
        .take_while(|failure| {
            bytes += FRAME_BYTES + failure.size();
            bytes <= MAX_ENCODED_BYTES
        });
    let failures: Vec<&Failure> = fitting.collect();
    (!failures.is_empty())
        .then(|| borsh::to_vec(&failures).expect("writing to a Vec does not fail"))
}

/// Decodes the failures of a block with so many failed transactions; `None` when they cannot be that block's.
pub fn decode(encoded: &[u8], failed: usize) -> Option<Vec<Failure>> {
    // Checked first: a decoded failure takes many times the byte that encodes it.
    let count = u32::from_le_bytes(*encoded.first_chunk()?) as usize;
    if !(1..=failed).contains(&count) || encoded.len() > MAX_ENCODED_BYTES {
        return None;
    }
    let failures = borsh::from_slice::<Vec<Failure>>(encoded).ok();
    failures.filter(|all| all.iter().all(|failure| failure.size() <= MAX_REVERT_BYTES))
}

/// Adds encoded failures to the receipts of their block. Returns `false`, and changes nothing, when they cannot be that block's.
pub fn attach(receipts: &mut [Receipt], encoded: &[u8]) -> bool {
    let failed: Vec<&mut Receipt> = receipts
        .iter_mut()
        .filter(|receipt| !receipt.success)
        .collect();
    let Some(failures) = decode(encoded, failed.len()) else {
        return false;
    };
    for (receipt, failure) in failed.into_iter().zip(failures) {
        receipt.failure = Some(failure);
    }
    true
}

#[cfg(test)]
mod tests;
