//! A cache for the [`BlockSummary`] of the most recently read block.

#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::input::BlockSummary;

/// Reads the summaries of encoded blocks, and caches the newest one.
///
/// Reading a summary hashes every transaction of the block. The driver needs the same summary three
/// times: when a proposal arrives, when it is processed, and before its block is executed.
#[derive(Debug)]
pub(crate) struct BlockSummaryCache {
    read_block_summary: fn(&[u8]) -> Option<BlockSummary>,
    last_block_and_summary: Option<(Bytes, BlockSummary)>,
}

impl BlockSummaryCache {
    /// Creates an empty cache that reads blocks with `read_summary`.
    pub(crate) fn new(read_summary: fn(&[u8]) -> Option<BlockSummary>) -> Self {
        Self {
            read_block_summary: read_summary,
            last_block_and_summary: None,
        }
    }

    /// Returns the summary of an encoded block, if it is cached.
    pub(crate) fn cached(&self, block: &Bytes) -> Option<BlockSummary> {
        let (cached_block, summary) = self.last_block_and_summary.as_ref()?;

        // Compare all bytes, not only the header's hash. A summary also confirms that the header
        // commits to the transactions, and a peer may send the same header with other transactions.
        (cached_block == block).then_some(*summary)
    }

    /// Returns the summary of an encoded block, or `None` if the bytes are not a block.
    pub(crate) fn get_or_read(&mut self, block: &Bytes) -> Option<BlockSummary> {
        if let Some(summary) = self.cached(block) {
            return Some(summary);
        }

        let summary = (self.read_block_summary)(block)?;
        self.last_block_and_summary = Some((block.clone(), summary));
        Some(summary)
    }
}
