//! Consecutive proven blocks in memory, as compressed chunks. A backup stores the old chain in such
//! runs, which need no index and no other file.
//!
//! A run grows downwards from a trusted hash, so it never holds a block that is not an ancestor of
//! that one.

use std::{io::Read, mem, path::Path};

use alloy_primitives::B256;
use axolotl_files::At;

use crate::{
    ChainCopyError, ProvenBlock,
    chunk::{ChunkBuilder, DecompressedChunk},
    reader::prove_again,
    segment::{MAX_UNCOMPRESSED_BYTES, compress, compressor},
};

/// What stands for a file in the errors of a run.
const RUN: &str = "a run of old blocks";

/// The blocks from `first_height` to `last_height`, each the parent of the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockRun {
    /// Above `last_height` while the run is empty.
    pub first_height: u64,
    pub last_height: u64,
    /// Hash of the block before the first.
    pub parent_hash: B256,
    pub last_block_hash: B256,
    /// A Zstandard frame for each chunk, the lowest first.
    pub chunks: Vec<Vec<u8>>,
}

impl BlockRun {
    /// Returns an empty run, which takes only the block with this hash and its ancestors.
    pub fn ending_at(height: u64, hash: B256) -> Self {
        Self {
            first_height: height + 1,
            last_height: height,
            parent_hash: hash,
            last_block_hash: hash,
            chunks: Vec::new(),
        }
    }

    /// Returns the size of the chunks.
    pub fn bytes(&self) -> usize {
        self.chunks.iter().map(Vec::len).sum()
    }

    /// Puts blocks in front of the run.
    ///
    /// # Errors
    /// When they do not end with the parent of the run's first block. The run is then unchanged.
    pub fn prepend(&mut self, mut blocks: BlockRunBuilder) -> Result<(), ChainCopyError> {
        let leads_here =
            |(height, hash)| height + 1 == self.first_height && hash == self.parent_hash;
        let first = blocks.first.filter(|_| blocks.last.is_some_and(leads_here));
        let first = first.ok_or(ChainCopyError::Unlinked(self.first_height))?;
        blocks.close_chunk()?;

        (self.first_height, self.parent_hash) = first;
        blocks.chunks.append(&mut self.chunks);
        self.chunks = blocks.chunks;
        Ok(())
    }

    /// Proves every block again, and passes it to `visit`, the lowest first. Only success shows
    /// that the blocks lead to `last_block_hash`.
    ///
    /// # Errors
    /// When the chunks do not have the blocks that the other fields name, or `visit` fails.
    pub fn for_each_block<E: From<ChainCopyError>>(
        &self,
        mut visit: impl FnMut(ProvenBlock) -> Result<(), E>,
    ) -> Result<(), E> {
        let damaged = || ChainCopyError::damaged(Path::new(RUN));
        let mut next_height = self.first_height;
        let mut parent_hash = self.parent_hash;

        for frame in &self.chunks {
            let chunk = DecompressedChunk {
                first_height: next_height,
                block_json_lines: decompress(frame).ok_or_else(damaged)?,
            };
            for (number, block) in chunk.blocks() {
                let block = prove_again(number, block.ok_or_else(damaged)?)?;
                if block.number != number || block.parent_hash != parent_hash {
                    return Err(ChainCopyError::Unlinked(number).into());
                }

                next_height = number + 1;
                parent_hash = block.hash;
                visit(block)?;
            }
        }

        if next_height != self.last_height + 1 || parent_hash != self.last_block_hash {
            return Err(ChainCopyError::Lacks(self.last_height).into());
        }
        Ok(())
    }
}

fn decompress(frame: &[u8]) -> Option<String> {
    let mut lines = String::new();
    let decoder = zstd::Decoder::with_buffer(frame).ok()?;
    let mut bounded = decoder.take(MAX_UNCOMPRESSED_BYTES.into());
    bounded.read_to_string(&mut lines).ok()?;
    Some(lines)
}

/// Compresses blocks as they arrive, the lowest first, for [`BlockRun::prepend`].
#[derive(Default)]
pub struct BlockRunBuilder {
    /// Height and parent hash of the first block.
    first: Option<(u64, B256)>,
    /// Height and hash of the last block.
    last: Option<(u64, B256)>,
    open_chunk: ChunkBuilder,
    chunks: Vec<Vec<u8>>,
}

impl BlockRunBuilder {
    /// Adds the next block.
    ///
    /// # Errors
    /// When the block does not follow the last one, or is too large.
    pub fn push(&mut self, block: ProvenBlock) -> Result<(), ChainCopyError> {
        let is_child = |(number, hash)| block.number == number + 1 && block.parent_hash == hash;
        if !self.last.is_none_or(is_child) {
            return Err(ChainCopyError::Unlinked(block.number));
        }

        self.first.get_or_insert((block.number, block.parent_hash));
        self.last = Some((block.number, block.hash));
        self.open_chunk.push(block);
        if self.open_chunk.is_full() {
            self.close_chunk()?;
        }
        Ok(())
    }

    fn close_chunk(&mut self) -> Result<(), ChainCopyError> {
        let chunk = mem::take(&mut self.open_chunk);
        if chunk.block_count > 0 {
            let frame = compressor().and_then(|mut compressor| compress(&mut compressor, &chunk));
            self.chunks.push(frame.at("compress", Path::new(RUN))?);
        }
        Ok(())
    }
}
