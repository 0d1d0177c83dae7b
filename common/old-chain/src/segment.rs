//! A file of consecutive blocks.
//!
//! ```text
//! each chunk     a Zstandard frame
//! trailer head   magic number and length of a skippable frame, which holds all that follows
//! log filters    one for each chunk
//! table          per chunk: blocks, compressed bytes, uncompressed bytes, CRC-32C, filter bytes
//! checksums      CRC-32C of the trailer head and filters; CRC-32C of the table and first checksum
//! ```
//!
//! Numbers have four bytes, little-endian. `zstd -dc` prints the lines of such a file.

use std::{io, mem, ops::RangeInclusive, path::Path};

use alloy_primitives::B256;
use axolotl_files::{At, FileError};
use crc32c::{crc32c, crc32c_append};
use zstd::{bulk::Compressor, zstd_safe::CParameter};

use crate::{
    ChainCopyError, ChunkLogFilter, ProvenBlock,
    chunk::{ChunkBuilder, DecompressedChunk},
    files::{PartialFile, SealedFile, decode_numbers, encode_numbers},
    manifest::{SegmentInfo, Span},
};

/// Extension of the files.
pub(crate) const EXTENSION: &str = "zst";

/// The maximum number of blocks in a segment. Each lookup reads the segment's whole table, so the
/// table must stay small.
const MAX_BLOCKS: u64 = 65_536;

/// The size at which a segment takes no further chunk.
const TARGET_SEGMENT_BYTES: u64 = 64 << 20;

/// The maximum size of a chunk's lines. The import accepts at most 128 MiB for a block, and as much
/// for the block's receipts unless it fetches them one by one.
pub(crate) const MAX_UNCOMPRESSED_BYTES: u32 = 1 << 30;

const COMPRESSION_LEVEL: i32 = 3;

/// The shortest repetition that the compressor encodes as a match. Hexadecimal signatures and
/// hashes repeat short strings by chance, and such a match takes more space than the literal
/// digits. Ignoring short matches makes a file an eighth smaller.
const MIN_MATCH_BYTES: u32 = 7;

/// The magic number of a frame that decompressors skip (RFC 8878, section 3.1.2).
const SKIPPABLE_FRAME_MAGIC: u32 = 0x184D_2A50;

const TRAILER_HEAD_BYTES: usize = 8;
const TABLE_ROW_BYTES: usize = 20;
const CHECKSUM_BYTES: usize = 4;

pub(crate) fn compressor() -> io::Result<Compressor<'static>> {
    let mut compressor = Compressor::new(COMPRESSION_LEVEL)?;
    compressor.set_parameter(CParameter::MinMatch(MIN_MATCH_BYTES))?;
    Ok(compressor)
}

/// Returns a chunk's frame, unless a reader would refuse its size.
pub(crate) fn compress(
    compressor: &mut Compressor<'_>,
    chunk: &ChunkBuilder,
) -> io::Result<Vec<u8>> {
    if chunk.block_json_lines.len() > MAX_UNCOMPRESSED_BYTES as usize {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    compressor.compress(&chunk.block_json_lines)
}

/// The segment that is being filled.
pub(crate) struct SegmentWriter {
    file: PartialFile,
    compressor: Compressor<'static>,
    block_span: Span,
    open_chunk: ChunkBuilder,
    encoded_log_filters: Vec<u8>,
    encoded_chunk_table: Vec<u8>,
}

impl SegmentWriter {
    /// Creates a file that begins with the block at this height.
    pub(crate) fn create(directory: &Path, first: u64) -> Result<Self, FileError> {
        Ok(Self {
            file: PartialFile::create(directory, "blocks")?,
            compressor: compressor().at("compress into", directory)?,
            block_span: Span {
                first_height: first,
                last_height: first,
                last_block_hash: B256::ZERO,
            },
            open_chunk: ChunkBuilder::default(),
            encoded_log_filters: Vec::new(),
            encoded_chunk_table: Vec::new(),
        })
    }

    pub(crate) fn push(&mut self, block: ProvenBlock) -> Result<(), FileError> {
        self.block_span.last_height = block.number;
        self.block_span.last_block_hash = block.hash;
        self.open_chunk.push(block);

        if self.open_chunk.is_full() {
            self.write_chunk()?;
        }
        Ok(())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.block_span.last_height - self.block_span.first_height + 1 >= MAX_BLOCKS
            || self.file.length() >= TARGET_SEGMENT_BYTES
    }

    fn write_chunk(&mut self) -> Result<(), FileError> {
        let chunk = mem::take(&mut self.open_chunk);
        let frame = compress(&mut self.compressor, &chunk);
        let frame = frame.at("compress", Path::new(&self.block_span.file_name(EXTENSION)))?;
        let filter = chunk.log_filter();

        self.encoded_chunk_table.extend(encode_numbers([
            chunk.block_count,
            frame.len() as u32,
            chunk.block_json_lines.len() as u32,
            crc32c(&frame),
            filter.len() as u32,
        ]));
        self.encoded_log_filters.extend(filter);
        self.file.write(&frame)
    }

    /// Completes the file, which has at least one block.
    pub(crate) fn seal(mut self) -> Result<SegmentInfo, FileError> {
        if self.open_chunk.block_count > 0 {
            self.write_chunk()?;
        }
        let chunks = (self.encoded_chunk_table.len() / TABLE_ROW_BYTES) as u32;

        let trailer_bytes =
            self.encoded_log_filters.len() + self.encoded_chunk_table.len() + 2 * CHECKSUM_BYTES;
        let mut filters = encode_numbers([SKIPPABLE_FRAME_MAGIC, trailer_bytes as u32]);
        filters.extend(&self.encoded_log_filters);

        let mut table = self.encoded_chunk_table;
        table.extend(crc32c(&filters).to_le_bytes());
        table.extend(crc32c_append(self.block_span.checksum_seed(), &table).to_le_bytes());

        self.file.write(&filters)?;
        self.file.write(&table)?;
        let info = SegmentInfo {
            block_span: self.block_span,
            chunk_count: chunks,
            size_bytes: self.file.length(),
        };
        self.file.seal(&self.block_span.file_name(EXTENSION))?;
        Ok(info)
    }
}

/// A chunk's location in its segment, decoded from a row of the segment's table.
pub(crate) struct ChunkInfo {
    pub(crate) heights: RangeInclusive<u64>,
    file_offset: u64,
    compressed_bytes: u32,
    uncompressed_bytes: u32,
    checksum: u32,
    log_filter_bytes: u32,
}

/// An open segment, whose table was checked.
pub(crate) struct Segment {
    file: SealedFile,
    pub(crate) chunks: Vec<ChunkInfo>,
    /// Where the trailer head starts. The log filters follow it.
    trailer_offset: u64,
    trailer_head_and_filter_bytes: u64,
    filters_checksum: u32,
}

impl Segment {
    /// Opens the file, and checks its length.
    pub(crate) fn file(directory: &Path, info: &SegmentInfo) -> Result<SealedFile, ChainCopyError> {
        SealedFile::open(
            directory.join(info.block_span.file_name(EXTENSION)),
            info.size_bytes,
        )
    }

    /// Opens the segment, and reads the table at its end.
    pub(crate) fn open(directory: &Path, info: &SegmentInfo) -> Result<Self, ChainCopyError> {
        let file = Self::file(directory, info)?;
        let rows_bytes = info.chunk_count as usize * TABLE_ROW_BYTES;
        let table_bytes = (rows_bytes + 2 * CHECKSUM_BYTES) as u64;
        let table = file.read(info.size_bytes.saturating_sub(table_bytes), table_bytes)?;

        let [filters_checksum, checksum] = decode_numbers(&table[rows_bytes..]);
        let covered = &table[..rows_bytes + CHECKSUM_BYTES];
        if crc32c_append(info.block_span.checksum_seed(), covered) != checksum {
            return Err(file.damaged());
        }

        let mut chunks = Vec::new();
        let mut next_height = info.block_span.first_height;
        let mut offset = 0;
        let mut all_filter_bytes = TRAILER_HEAD_BYTES as u64;
        for row in table[..rows_bytes].as_chunks::<TABLE_ROW_BYTES>().0 {
            let [
                blocks,
                compressed_bytes,
                uncompressed_bytes,
                checksum,
                filter_bytes,
            ] = decode_numbers(row);
            let end = next_height.saturating_add(blocks.into());
            chunks.push(ChunkInfo {
                heights: next_height..=end.saturating_sub(1),
                file_offset: offset,
                compressed_bytes,
                uncompressed_bytes,
                checksum,
                log_filter_bytes: filter_bytes,
            });

            next_height = end;
            offset += u64::from(compressed_bytes);
            all_filter_bytes += u64::from(filter_bytes);
        }
        if next_height.checked_sub(1) != Some(info.block_span.last_height) {
            return Err(file.damaged());
        }

        Ok(Self {
            file,
            chunks,
            trailer_offset: offset,
            trailer_head_and_filter_bytes: all_filter_bytes,
            filters_checksum,
        })
    }

    pub(crate) fn damaged(&self) -> ChainCopyError {
        self.file.damaged()
    }

    pub(crate) fn read(&self, info: &ChunkInfo) -> Result<DecompressedChunk, ChainCopyError> {
        let frame = self
            .file
            .read(info.file_offset, info.compressed_bytes.into())?;
        if crc32c(&frame) != info.checksum || info.uncompressed_bytes > MAX_UNCOMPRESSED_BYTES {
            return Err(self.damaged());
        }

        let plain = zstd::bulk::decompress(&frame, info.uncompressed_bytes as usize).ok();
        let lines = plain.and_then(|plain| String::from_utf8(plain).ok());
        Ok(DecompressedChunk {
            first_height: *info.heights.start(),
            block_json_lines: lines.ok_or_else(|| self.damaged())?,
        })
    }

    /// Visits each chunk with its log filter.
    pub(crate) fn for_each_filter<E: From<ChainCopyError>>(
        &self,
        mut visit: impl FnMut(&ChunkInfo, ChunkLogFilter<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let filters = self
            .file
            .read(self.trailer_offset, self.trailer_head_and_filter_bytes)?;
        if crc32c(&filters) != self.filters_checksum {
            return Err(self.damaged().into());
        }

        let mut rest = &filters[TRAILER_HEAD_BYTES..];
        for chunk in &self.chunks {
            let (filter, later) = rest.split_at(chunk.log_filter_bytes as usize);
            visit(chunk, ChunkLogFilter(filter))?;
            rest = later;
        }
        Ok(())
    }
}
