//! The compressed form of a block's record.
//!
//! Each record is compressed by itself, and the dictionary is a part of the format. So no record needs other bytes of the disk,
//! and damage costs only the records that it hits.
//!
//! ```text
//! version 3 | height 8 | length of the rest, uncompressed 4 | the rest of the record of version 2, as an LZ4 block
//! ```
//!
//! In that rest, the place where a certificate names its block is XORed with the hash of the header, which leaves zeros.

use alloy_primitives::{hex, keccak256};
use alloy_rlp::Header as RlpHeader;
use lz4_flex::block::{compress_with_dict, decompress_into_with_dict};

use super::{MAX_BLOCK_RECORD_BYTES, PREFIX_BYTES, RecordFault};

pub(super) const VERSION: u8 = 3;
/// Version and height, which both forms begin with.
const CLEAR_BYTES: usize = 9;
/// Where the hash of the block stands in an encoded certificate: behind the kind of proof, epoch, height and round.
const HASH_IN_PROOF: usize = 21;
/// A record claims at most this length, and [`MAX_RATIO`] times its own on top. The few that would shrink further stay as they are.
const FREE_BYTES: usize = 1 << 20;
/// See [`FREE_BYTES`].
const MAX_RATIO: usize = 32;

/// What most records hold. **Stored records refer to these bytes, so they never change.**
const DICTIONARY: &[u8] = &hex!(
    // A log of `Transfer`, and the start of the call of `transfer` that causes it.
    "f863a0ddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3efa0000000000000000000000000"
    "80b844a9059cbb000000000000000000000000"
    // The receipt of a transfer.
    "10000000cf0201825208825208c0c0843b9aca00"
    // The hash of no ommers.
    "a01dcc4de8dec75d7aab85b567b6ccd41ad312451b948a7413f0a142fd40d4934794"
    // The roots of no transactions and no receipts, and the start of the bloom filter.
    "a056e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421"
    "a056e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421b901000000000000000000"
    // The header from its nonce on, without withdrawals, blobs and requests; an empty body.
    "880000000000000000843b9aca00a056e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b4218080"
    "a00000000000000000000000000000000000000000000000000000000000000000"
    "a0e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855c0c0000000000000000000"
);

/// Compresses a record of version 2. Returns `None` if that saves nothing, or [`decompress`] would refuse the result.
pub(super) fn compress(record: &[u8]) -> Option<Vec<u8>> {
    let mut masked = record.to_vec();
    toggle_block_hash(&mut masked);
    let (clear, rest) = masked.split_at_checked(CLEAR_BYTES)?;
    let block = compress_with_dict(rest, DICTIONARY);
    let length = u32::try_from(rest.len()).ok()?.to_le_bytes();
    let stored = [&[VERSION], &clear[1..], &length, &block].concat();
    (stored.len() < record.len() && is_in_bounds(rest.len(), &block)).then_some(stored)
}

/// Returns the record of version 2 that [`compress`] was given.
pub(super) fn decompress(stored: &[u8]) -> Result<Vec<u8>, RecordFault> {
    let (clear, rest) = stored
        .split_at_checked(CLEAR_BYTES)
        .ok_or(RecordFault::Short)?;
    let (length, block) = rest.split_first_chunk().ok_or(RecordFault::Short)?;
    let length = u32::from_le_bytes(*length) as usize;
    if !is_in_bounds(length, block) {
        return Err(RecordFault::Compression);
    }
    let mut record = vec![0; CLEAR_BYTES + length];
    record[..CLEAR_BYTES].copy_from_slice(clear);
    record[0] = super::VERSION;
    let written = decompress_into_with_dict(block, &mut record[CLEAR_BYTES..], DICTIONARY);
    if written.ok() != Some(length) {
        return Err(RecordFault::Compression);
    }
    toggle_block_hash(&mut record);
    Ok(record)
}

fn is_in_bounds(length: usize, block: &[u8]) -> bool {
    length <= (MAX_BLOCK_RECORD_BYTES - CLEAR_BYTES).min(FREE_BYTES + MAX_RATIO * block.len())
}

/// XORs the hash in the proof with that of the header. It changes nothing that it reads, so a second call undoes the first,
/// whatever the record holds.
fn toggle_block_hash(record: &mut [u8]) -> Option<()> {
    let (prefix, rest) = record.split_at_mut_checked(PREFIX_BYTES)?;
    let block_bytes = u32::from_le_bytes(*prefix[CLEAR_BYTES..].first_chunk()?);
    let (block, proof) = rest.split_at_mut_checked(block_bytes as usize)?;
    let body = RlpHeader::decode_bytes(&mut &*block, true).ok()?;
    let mut behind = body;
    RlpHeader::decode_bytes(&mut behind, true).ok()?;
    let hash = keccak256(&body[..body.len() - behind.len()]);
    let named = proof.get_mut(HASH_IN_PROOF..HASH_IN_PROOF + hash.len())?;
    for (byte, mask) in named.iter_mut().zip(hash) {
        *byte ^= mask;
    }
    Some(())
}

#[cfg(test)]
mod tests;
