//! The stream of blocks that a node sends to a continuous backup: frames of a length (4 bytes, little-endian) and borsh.
//!
//! It opens with the earlier blocks that begin epochs, so that a [`History`](crate::History) can verify it from the genesis. On
//! request, each frame is followed by a record with the [`BlockResults`] of its blocks.

use std::{
    collections::VecDeque,
    io::{self, Read},
};

use axolotl_common::{Height, limits::MAX_BLOCK_RECORD_BYTES};
use borsh::{BorshDeserialize, BorshSerialize};

use crate::{Chain, Replacement, ServedBlock, SnapshotFileError};

const FRAME_BLOCKS: usize = 1_024;
/// A frame has no more, unless its only block does.
const FRAME_BYTES: usize = 1 << 20;
/// The largest block, with the records below it.
const MAX_FRAME_BYTES: usize = 2 * MAX_BLOCK_RECORD_BYTES;

/// The first byte of a record of results. No frame starts with it.
const RESULTS_TAG: u8 = 2;

/// What the execution of a block produced.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct BlockResults {
    /// Its encoded receipts.
    pub receipts: Vec<u8>,
    /// Its encoded revert reasons, if it has any. Nothing proves them.
    pub failures: Option<Vec<u8>>,
}

impl BlockResults {
    /// Returns its bytes.
    pub fn size(&self) -> usize {
        self.receipts.len() + self.failures.as_ref().map_or(0, Vec::len)
    }

    /// Reads the results that follow a frame; the opening blocks have none. `None` if the sender's release lacks them.
    ///
    /// # Errors
    /// When the stream fails, or holds something else.
    pub fn read(stream: &mut dyn Read) -> io::Result<Option<Vec<Self>>> {
        let record = read_record(stream)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let results = record.strip_prefix(&[RESULTS_TAG]);
        results.map(borsh::from_slice).transpose()
    }
}

/// A part of the stream.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Frame {
    /// Whether the node had no later block.
    pub is_at_head: bool,
    /// Blocks, the oldest first. None in a heartbeat.
    pub blocks: Vec<ServedBlock>,
}

impl Frame {
    /// Reads the next frame; `None` at the end of the stream.
    ///
    /// # Errors
    /// When the stream fails, or holds something else.
    pub fn read(stream: &mut dyn Read) -> io::Result<Option<Self>> {
        let record = read_record(stream)?;
        record.as_deref().map(borsh::from_slice).transpose()
    }

    /// Returns the frame as it is sent.
    pub fn encode(&self) -> Vec<u8> {
        encode_record(self)
    }
}

fn read_record(stream: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    if stream.read(&mut length[..1])? == 0 {
        return Ok(None);
    }
    stream.read_exact(&mut length[1..])?;
    let length = u32::from_le_bytes(length);
    if length as usize > MAX_FRAME_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = Vec::new();
    stream.take(length.into()).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

fn encode_record(value: &impl BorshSerialize) -> Vec<u8> {
    let bytes = borsh::to_vec(value).expect("writing to a Vec does not fail");
    [&(bytes.len() as u32).to_le_bytes()[..], &bytes].concat()
}

/// Produces the stream.
#[derive(Debug)]
pub struct BlockFeed {
    chain: Chain,
    /// The earlier blocks that are still to be sent, once they were looked up.
    opening: Option<VecDeque<Height>>,
    next: Height,
    is_at_head: bool,
    has_results: bool,
}

impl BlockFeed {
    /// Starts at the block nearest to `from` that the chain has.
    pub fn new(chain: Chain, from: Height) -> Self {
        let next = from.min(chain.head().height()).max(chain.oldest_block());
        Self {
            chain,
            opening: None,
            next,
            is_at_head: false,
            has_results: false,
        }
    }

    /// Sets whether the results of the blocks are sent too.
    #[must_use]
    pub fn with_results(self, has_results: bool) -> Self {
        Self {
            has_results,
            ..self
        }
    }

    /// Whether the last frame reached the head.
    pub fn is_at_head(&self) -> bool {
        self.is_at_head
    }

    /// Reads the next frame from the disk, and encodes it.
    ///
    /// # Errors
    /// When a block is damaged, or was pruned meanwhile.
    pub fn next_frame(&mut self) -> Result<Vec<u8>, SnapshotFileError> {
        if self.opening.is_none() {
            self.opening = Some(self.chain.epochs().epoch_blocks_below(self.next)?.into());
        }
        let earlier = self.opening.as_mut().and_then(VecDeque::pop_front);
        let (from, count) = earlier.map_or((self.next, FRAME_BLOCKS), |height| (height, 1));
        let head = self.chain.head().height();
        let mut blocks = self.chain.raw_blocks(from, count, FRAME_BYTES)?;
        if blocks.is_empty() && from <= head {
            return Err(SnapshotFileError::MissingBlock(from));
        }
        let mut results = Vec::new();
        if earlier.is_none() {
            if self.has_results {
                results = self.results(from, blocks.len())?;
                blocks.truncate(results.len());
            }
            self.next = Height(from.0 + blocks.len() as u64);
            self.is_at_head = self.next > head;
        }
        let frame = Frame {
            is_at_head: self.is_at_head,
            blocks: blocks.into_iter().map(Into::into).collect(),
        };
        let mut bytes = frame.encode();
        if self.has_results {
            bytes.extend(encode_record(&(RESULTS_TAG, results)));
        }
        Ok(bytes)
    }

    /// Reads the results of at most so many blocks, as far as they fit into a frame.
    fn results(&self, from: Height, count: usize) -> Result<Vec<BlockResults>, SnapshotFileError> {
        let (mut all, mut bytes) = (Vec::new(), 0);
        for height in (from.0..).take(count).map(Height) {
            let results = Replacement::read(&self.chain, height)?.and_then(|block| {
                Some(BlockResults {
                    receipts: block.receipts?.into(),
                    failures: block.failures,
                })
            });
            let results = results.ok_or(SnapshotFileError::MissingBlock(height))?;
            bytes += results.size();
            if bytes > FRAME_BYTES && !all.is_empty() {
                break;
            }
            all.push(results);
        }
        Ok(all)
    }
}
