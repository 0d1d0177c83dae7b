//! The stream of blocks that a node sends to a continuous backup.
//!
//! The stream consists of *stream records*: a length (4 bytes, little-endian), then that many bytes
//! of borsh. A record holds a [`BlockFeedFrame`] of blocks. On request, each frame is followed by a
//! record with the [`BlockResults`] of its blocks.
//!
//! The stream opens with all earlier blocks that begin epochs, so that a
//! [`History`](crate::HistoryVerifier) can verify it from the genesis.

use std::{
    collections::VecDeque,
    io::{self, Read},
};

use axolotl_common::{Height, limits::MAX_BLOCK_RECORD_BYTES};
use borsh::{BorshDeserialize, BorshSerialize};

use crate::{Chain, ServedBlock, SnapshotFileError, UnverifiedBlock};

/// Limit on the blocks in a frame.
const MAX_FRAME_BLOCKS: usize = 1_024;
/// Limit on the bytes of a frame's blocks, and on those of their results. Only a frame with a
/// single block may exceed it.
const TARGET_FRAME_BYTES: usize = 1 << 20;
/// Limit on a stream record that is read: enough for the largest block, and the epoch records that
/// took effect directly below it.
const MAX_STREAM_RECORD_BYTES: usize = 2 * MAX_BLOCK_RECORD_BYTES;

/// The first byte of a record of results. A frame starts with a boolean, so never with this byte.
const RESULTS_TAG: u8 = 2;

/// What the execution of a block produced.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct BlockResults {
    /// The block's encoded receipts.
    pub encoded_receipts: Vec<u8>,
    /// The block's encoded revert reasons, if it has any. No hash covers them, so they cannot be
    /// verified.
    pub encoded_revert_reasons: Option<Vec<u8>>,
}

impl BlockResults {
    /// Returns the size of the results in bytes.
    pub fn size(&self) -> usize {
        self.encoded_receipts.len() + self.encoded_revert_reasons.as_ref().map_or(0, Vec::len)
    }

    /// Reads the results that follow a frame. The list is empty for the blocks that open the
    /// stream.
    ///
    /// # Errors
    /// If the stream fails, or its contents are malformed.
    pub fn read(stream: &mut dyn Read) -> io::Result<Vec<Self>> {
        let record = read_record(stream)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let encoded = record
            .strip_prefix(&[RESULTS_TAG])
            .ok_or(io::ErrorKind::InvalidData)?;
        borsh::from_slice(encoded)
    }
}

/// A batch of consecutive blocks in the stream.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct BlockFeedFrame {
    /// Whether the node had no later block when it sent the frame.
    pub is_sender_at_head: bool,
    /// The blocks, oldest first. A frame without blocks is a heartbeat.
    pub blocks: Vec<ServedBlock>,
}

impl BlockFeedFrame {
    /// Reads the next frame. Returns `None` at the end of the stream.
    ///
    /// # Errors
    /// If the stream fails, or its contents are malformed.
    pub fn read(stream: &mut dyn Read) -> io::Result<Option<Self>> {
        let record = read_record(stream)?;
        record.as_deref().map(borsh::from_slice).transpose()
    }

    /// Encodes the frame as a stream record.
    pub fn encode(&self) -> Vec<u8> {
        encode_record(self)
    }
}

/// Reads the contents of the next stream record. Returns `None` at the end of the stream.
fn read_record(stream: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
    // Read the first byte separately, to distinguish the end of the stream from a truncated length.
    let mut length_bytes = [0; 4];
    if stream.read(&mut length_bytes[..1])? == 0 {
        return Ok(None);
    }
    stream.read_exact(&mut length_bytes[1..])?;

    let length = u32::from_le_bytes(length_bytes);
    if length as usize > MAX_STREAM_RECORD_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }

    let mut contents = Vec::new();
    stream.take(length.into()).read_to_end(&mut contents)?;
    Ok(Some(contents))
}

fn encode_record(value: &impl BorshSerialize) -> Vec<u8> {
    let contents = borsh::to_vec(value).expect("writing to a Vec does not fail");
    let length_bytes = (contents.len() as u32).to_le_bytes();
    [&length_bytes[..], &contents].concat()
}

/// Produces the stream from a chain, one frame at a time.
#[derive(Debug)]
pub struct BlockFeed {
    chain: Chain,
    /// The earlier blocks that begin epochs and are still to be sent. `None` until the first frame
    /// looks them up.
    unsent_epoch_start_heights: Option<VecDeque<Height>>,
    /// The first height of the next frame that follows those opening blocks.
    next_height: Height,
    is_at_head: bool,
    /// Whether each frame is followed by the results of its blocks.
    sends_block_results: bool,
}

impl BlockFeed {
    /// Starts at `from`, or else at the nearest block that the chain holds.
    pub fn new(chain: Chain, from: Height) -> Self {
        let first_height = from.min(chain.head().height()).max(chain.oldest_block());
        Self {
            chain,
            unsent_epoch_start_heights: None,
            next_height: first_height,
            is_at_head: false,
            sends_block_results: false,
        }
    }

    /// Sets whether the results of the blocks are sent too.
    #[must_use]
    pub fn with_results(self, send_results: bool) -> Self {
        Self {
            sends_block_results: send_results,
            ..self
        }
    }

    /// Returns whether the last frame reached the head.
    pub fn is_at_head(&self) -> bool {
        self.is_at_head
    }

    /// Reads the next frame from disk. Returns it encoded, followed by its results if requested.
    ///
    /// # Errors
    /// If a block is damaged, or was pruned meanwhile.
    pub fn next_frame(&mut self) -> Result<Vec<u8>, SnapshotFileError> {
        if self.unsent_epoch_start_heights.is_none() {
            self.unsent_epoch_start_heights = Some(
                self.chain
                    .epochs()
                    .epoch_blocks_below(self.next_height)?
                    .into(),
            );
        }

        // The stream opens with the earlier blocks that begin epochs. Their heights are not
        // consecutive, as those within a frame must be, so each gets a frame of its own.
        let opening_height = self
            .unsent_epoch_start_heights
            .as_mut()
            .and_then(VecDeque::pop_front);
        let (from, max_blocks) = match opening_height {
            Some(height) => (height, 1),
            None => (self.next_height, MAX_FRAME_BLOCKS),
        };

        let head = self.chain.head().height();
        let mut blocks = self
            .chain
            .raw_blocks(from, max_blocks, TARGET_FRAME_BYTES)?;
        if blocks.is_empty() && from <= head {
            return Err(SnapshotFileError::MissingBlock(from));
        }

        let mut results = Vec::new();
        if opening_height.is_none() {
            if self.sends_block_results {
                // If a block's receipts and revert reasons would exceed the frame's size limit,
                // leave that block and those after it for the next frame.
                results = self.read_results(from, blocks.len())?;
                blocks.truncate(results.len());
            }
            self.next_height = Height(from.0 + blocks.len() as u64);
            self.is_at_head = self.next_height > head;
        }

        let frame = BlockFeedFrame {
            is_sender_at_head: self.is_at_head,
            blocks: blocks.into_iter().map(Into::into).collect(),
        };
        let mut bytes = frame.encode();
        if self.sends_block_results {
            bytes.extend(encode_record(&(RESULTS_TAG, results)));
        }
        Ok(bytes)
    }

    /// Reads the results of up to `max_blocks` consecutive blocks, as many as fit into a frame.
    fn read_results(
        &self,
        from: Height,
        max_blocks: usize,
    ) -> Result<Vec<BlockResults>, SnapshotFileError> {
        let mut frame_results = Vec::new();
        let mut total_bytes = 0;

        for height in (from.0..).take(max_blocks).map(Height) {
            let Some(block) = UnverifiedBlock::read(&self.chain, height)? else {
                return Err(SnapshotFileError::MissingBlock(height));
            };
            let Some(receipts) = block.receipts else {
                return Err(SnapshotFileError::MissingBlock(height));
            };
            let results = BlockResults {
                encoded_receipts: receipts.into(),
                encoded_revert_reasons: block.revert_reasons,
            };

            total_bytes += results.size();
            if total_bytes > TARGET_FRAME_BYTES && !frame_results.is_empty() {
                break;
            }
            frame_results.push(results);
        }
        Ok(frame_results)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_in_place_of_results_is_malformed() {
        let frame = BlockFeedFrame {
            is_sender_at_head: true,
            blocks: Vec::new(),
        };
        let error = BlockResults::read(&mut &frame.encode()[..]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
