//! Looks up blocks, transactions and logs in a copy, and verifies a whole one.

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use serde_json::{Value, value::RawValue};

use crate::{
    Body, ChainCopyError, ChunkLogFilter, CopiedBlock, ProvenBlock,
    chunk::DecompressedChunk,
    index::HashIndexFile,
    manifest::{Manifest, SegmentInfo},
    segment::Segment,
};

/// A copy, as of one manifest. Opening it reads no other file, and each lookup opens what it needs.
///
/// Every method fails if a file that it needs is missing or damaged.
#[derive(Clone, Debug)]
pub struct ChainCopy {
    directory: PathBuf,
    manifest: Manifest,
}

impl ChainCopy {
    pub(crate) fn new(directory: PathBuf, manifest: Manifest) -> Self {
        Self {
            directory,
            manifest,
        }
    }

    /// Opens the copy in a directory.
    pub fn open(directory: &Path) -> Result<Self, ChainCopyError> {
        let manifest = Manifest::load(directory)?
            .ok_or_else(|| ChainCopyError::NoCopy(directory.to_owned()))?;
        Ok(Self::new(directory.to_owned(), manifest))
    }

    /// Returns the ID of the old chain.
    pub fn chain_id(&self) -> u64 {
        self.manifest.chain_id
    }

    /// Returns the heights of the first and the last block, unless there is none.
    pub fn heights(&self) -> Option<RangeInclusive<u64>> {
        let segments = &self.manifest.segments;
        Some(segments.first()?.block_span.first_height..=segments.last()?.block_span.last_height)
    }

    /// Returns the size of the files.
    pub fn bytes(&self) -> u64 {
        let segments = self.manifest.segments.iter().map(|file| file.size_bytes);
        let indexes = self.manifest.indexes.iter().map(|file| file.bytes());
        segments.chain(indexes).sum()
    }

    /// Checks that each file is there, and has its length.
    pub fn check_files(&self) -> Result<(), ChainCopyError> {
        for info in &self.manifest.segments {
            Segment::file(&self.directory, info)?;
        }
        self.open_indexes().map(drop)
    }

    /// Returns the hash of the block at a height.
    pub fn hash_at(&self, height: u64) -> Result<B256, ChainCopyError> {
        let span = self.segment_at(height)?.block_span;
        if span.last_height == height {
            return Ok(span.last_block_hash);
        }
        Ok(self.block(height)?.hash)
    }

    /// Returns the block at a height.
    pub fn block(&self, height: u64) -> Result<CopiedBlock, ChainCopyError> {
        self.read(height, DecompressedChunk::block)
    }

    /// Returns the transactions and receipts of the block at a height. This is faster than
    /// [`Self::block`], because no header is hashed.
    pub fn body(&self, height: u64) -> Result<Body, ChainCopyError> {
        self.read(height, DecompressedChunk::body)
    }

    /// Returns the block with a hash, and its height.
    pub fn find_block(&self, hash: &B256) -> Result<Option<(u64, CopiedBlock)>, ChainCopyError> {
        for height in self.candidate_heights(hash)? {
            let block = self.block(height)?;
            if block.hash == *hash {
                return Ok(Some((height, block)));
            }
        }
        Ok(None)
    }

    /// Returns the body that has the transaction with a hash, and the transaction's index in it.
    pub fn find_transaction(&self, hash: &B256) -> Result<Option<(Body, usize)>, ChainCopyError> {
        for height in self.candidate_heights(hash)? {
            let body = self.body(height)?;
            let hashes = body.transaction_hashes();
            if let Some(index) = hashes.iter().position(|other| other == hash) {
                return Ok(Some((body, index)));
            }
        }
        Ok(None)
    }

    /// Visits the logs at these heights in order, skipping each chunk whose filter fails
    /// `may_match`. Most visited logs still do not match, so `visit` must check each one.
    pub fn search_logs<E: From<ChainCopyError>>(
        &self,
        heights: RangeInclusive<u64>,
        may_match: impl Fn(ChunkLogFilter<'_>) -> bool,
        mut visit: impl FnMut(&RawValue) -> Result<(), E>,
    ) -> Result<(), E> {
        // Fail unless the copy has the whole range, or a partial result would look complete.
        self.segment_at(*heights.start())?;
        self.segment_at(*heights.end())?;

        let overlaps = |first: u64, last: u64| first <= *heights.end() && *heights.start() <= last;
        let segments = self.manifest.segments.iter();
        for info in segments
            .filter(|info| overlaps(info.block_span.first_height, info.block_span.last_height))
        {
            let segment = Segment::open(&self.directory, info)?;
            segment.for_each_filter(|chunk, filter| {
                let is_in_range = overlaps(*chunk.heights.start(), *chunk.heights.end());
                if !is_in_range || !filter.has_logs() || !may_match(filter) {
                    return Ok::<(), E>(());
                }

                for (height, body) in segment.read(chunk)?.bodies() {
                    let body = body.ok_or_else(|| segment.damaged())?;
                    if heights.contains(&height) {
                        body.logs().try_for_each(&mut visit)?;
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Proves the blocks at these heights again, each against its own hash, and visits them in order.
    pub fn for_each_block<E: From<ChainCopyError>>(
        &self,
        heights: RangeInclusive<u64>,
        mut visit: impl FnMut(ProvenBlock) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut next_height = *heights.start();
        while next_height <= *heights.end() {
            let (segment, chunk, last_height) = self.chunk_at(next_height)?;
            let wanted = next_height..=last_height.min(*heights.end());
            for (number, block) in chunk.blocks().filter(|(number, _)| wanted.contains(number)) {
                visit(prove_again(
                    number,
                    block.ok_or_else(|| segment.damaged())?,
                )?)?;
            }
            next_height = last_height + 1;
        }
        Ok(())
    }

    /// Reads every byte, proves every block again, and checks that a search finds each of its
    /// hashes and logs. Calls `visit` with each block.
    ///
    /// Success proves only that all blocks are ancestors of the last block. The caller must compare
    /// the hash of the last block with a trusted hash.
    pub fn verify(&self, mut visit: impl FnMut(&ProvenBlock)) -> Result<(), ChainCopyError> {
        let indexes = self.open_indexes()?;
        indexes.iter().try_for_each(HashIndexFile::check)?;

        let mut tip: Option<(u64, B256)> = None;
        for info in &self.manifest.segments {
            let segment = Segment::open(&self.directory, info)?;
            segment.for_each_filter(|chunk, filter| {
                for (number, block) in segment.read(chunk)?.blocks() {
                    let block = prove_again(number, block.ok_or_else(|| segment.damaged())?)?;
                    let is_child = |parent| parent == (number.wrapping_sub(1), block.parent_hash);
                    if block.number != number || !tip.is_none_or(is_child) {
                        return Err(ChainCopyError::Unlinked(number));
                    }

                    self.check_is_searchable(&block, &indexes, filter)?;
                    tip = Some((number, block.hash));
                    visit(&block);
                }
                Ok(())
            })?;

            if tip != Some((info.block_span.last_height, info.block_span.last_block_hash)) {
                return Err(segment.damaged());
            }
        }
        Ok(())
    }

    /// Checks that the log filter has the block's logs, and that the index has its hashes.
    fn check_is_searchable(
        &self,
        block: &ProvenBlock,
        indexes: &[HashIndexFile],
        filter: ChunkLogFilter<'_>,
    ) -> Result<(), ChainCopyError> {
        let unindexed = || ChainCopyError::Unindexed(block.number);
        if !block
            .log_filter_keys
            .iter()
            .all(|key| filter.may_contain(key))
        {
            return Err(unindexed());
        }

        // Use the last index file that starts at or below this height. An earlier file can cover
        // the height only with blocks that a reorganization has replaced.
        let infos = &self.manifest.indexes;
        let end = infos.partition_point(|info| info.block_span.first_height <= block.number);
        let index = indexes[..end].last().ok_or_else(unindexed)?;
        for hash in block.hashes() {
            if !index.heights_of(hash)?.contains(&block.number) {
                return Err(unindexed());
            }
        }
        Ok(())
    }

    fn segment_at(&self, height: u64) -> Result<&SegmentInfo, ChainCopyError> {
        let segments = &self.manifest.segments;
        let position = segments.partition_point(|info| info.block_span.last_height < height);
        segments
            .get(position)
            .filter(|info| info.block_span.first_height <= height)
            .ok_or(ChainCopyError::Lacks(height))
    }

    /// Reads the chunk that holds a height, and returns what `pick` extracts from the chunk.
    fn read<T>(
        &self,
        height: u64,
        pick: fn(&DecompressedChunk, u64) -> Option<T>,
    ) -> Result<T, ChainCopyError> {
        let (segment, chunk, _) = self.chunk_at(height)?;
        pick(&chunk, height).ok_or_else(|| segment.damaged())
    }

    /// Returns the segment and the chunk that hold a height, and the chunk's last height.
    fn chunk_at(&self, height: u64) -> Result<(Segment, DecompressedChunk, u64), ChainCopyError> {
        let segment = Segment::open(&self.directory, self.segment_at(height)?)?;
        let info = segment
            .chunks
            .iter()
            .find(|chunk| chunk.heights.contains(&height))
            .ok_or_else(|| segment.damaged())?;

        let last_height = *info.heights.end();
        let chunk = segment.read(info)?;
        Ok((segment, chunk, last_height))
    }

    fn open_indexes(&self) -> Result<Vec<HashIndexFile>, ChainCopyError> {
        self.manifest
            .indexes
            .iter()
            .map(|info| HashIndexFile::open(&self.directory, info))
            .collect()
    }

    /// Returns the heights of the blocks that may have a hash.
    fn candidate_heights(&self, hash: &B256) -> Result<Vec<u64>, ChainCopyError> {
        let mut heights = Vec::new();
        for info in &self.manifest.indexes {
            heights.extend(HashIndexFile::open(&self.directory, info)?.heights_of(hash)?);
        }

        // After a reorganization, an entry may point beyond the last block.
        heights.retain(|height| self.segment_at(*height).is_ok());
        Ok(heights)
    }
}

/// Reassembles the old node's answers from a stored block, and proves them.
pub(crate) fn prove_again(number: u64, block: CopiedBlock) -> Result<ProvenBlock, ChainCopyError> {
    let parse_all = |list: &[Box<RawValue>]| -> Vec<Value> {
        let parse = |json: &RawValue| serde_json::from_str(json.get()).unwrap_or_default();
        list.iter().map(|json| parse(json)).collect()
    };

    let mut full_block = block.header;
    let transactions = parse_all(&block.body.transactions);
    full_block.insert("transactions".to_owned(), transactions.into());
    ProvenBlock::new(full_block, parse_all(&block.body.receipts))
        .map_err(|fault| ChainCopyError::Unproven { number, fault })
}
