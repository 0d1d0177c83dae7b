//! Records why transactions failed. No header commits to these reasons, so they are encoded apart
//! from the receipts, and a node may lack them.
//!
//! The encoding is a borsh list with one [`Failure`] for each failed transaction of a block, in
//! order. The list may end before the last failed transaction.

use borsh::{BorshDeserialize, BorshSerialize};

use crate::Receipt;

/// The length at which revert data is cut off. The gas of a transfer buys more bytes than this in
/// logs, so reverting is not a cheaper way to fill a disk.
pub const MAX_REVERT_BYTES: usize = 2 << 10;
/// The longest encoding for one block: twice what the default gas limit can cause.
pub const MAX_ENCODED_BYTES: usize = 4 << 20;
/// An upper bound on the encoded size of the list's length, and of a failure without its data.
const FRAME_BYTES: usize = 5;

/// How a transaction failed.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Failure {
    /// The transaction ran out of gas, or hit an invalid instruction.
    Halted,
    /// The transaction reverted with this data, of at most [`MAX_REVERT_BYTES`].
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

/// Returns whether the receipt of any failed transaction lacks its [`Failure`].
pub fn has_missing_failures(receipts: &[Receipt]) -> bool {
    receipts
        .iter()
        .any(|receipt| !receipt.success && receipt.failure.is_none())
}

/// Encodes the failures of a block; `None` when there are none, or they are unknown.
pub fn encode(receipts: &[Receipt]) -> Option<Vec<u8>> {
    // The list ends at the first failure that is unknown or does not fit.
    let mut encoded_bytes = FRAME_BYTES;
    let failures: Vec<&Failure> = receipts
        .iter()
        .filter(|receipt| !receipt.success)
        .map_while(|receipt| receipt.failure.as_ref())
        .take_while(|failure| {
            encoded_bytes += FRAME_BYTES + failure.size();
            encoded_bytes <= MAX_ENCODED_BYTES
        })
        .collect();

    (!failures.is_empty())
        .then(|| borsh::to_vec(&failures).expect("writing to a Vec does not fail"))
}

/// Decodes the failures of a block that has `failed_count` failed transactions. Returns `None` if
/// the encoding cannot belong to such a block.
pub fn decode(encoded: &[u8], failed_count: usize) -> Option<Vec<Failure>> {
    // Check the count before decoding: one encoded byte can become a failure that takes many times
    // as much memory.
    let count = u32::from_le_bytes(*encoded.first_chunk()?) as usize;
    if !(1..=failed_count).contains(&count) || encoded.len() > MAX_ENCODED_BYTES {
        return None;
    }

    let failures = borsh::from_slice::<Vec<Failure>>(encoded).ok()?;
    let is_within_limit = failures
        .iter()
        .all(|failure| failure.size() <= MAX_REVERT_BYTES);
    is_within_limit.then_some(failures)
}

/// Adds encoded failures to the receipts of their block. Returns `false`, and changes nothing, if
/// the failures cannot belong to that block.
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
