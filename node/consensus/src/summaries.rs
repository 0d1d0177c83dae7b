//! Summaries of encoded blocks.

#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::input::BlockSummary;

/// Reads summaries, and remembers the newest one with its block.
///
/// A summary hashes every transaction of the block, and a proposal is classified when it arrives, when it is used, and
/// before its block is executed.
#[derive(Debug)]
pub(crate) struct Summaries {
    read: fn(&[u8]) -> Option<BlockSummary>,
    newest: Option<(Bytes, BlockSummary)>,
}

impl Summaries {
    /// Creates a reader with the function of the configuration.
    pub(crate) fn new(read: fn(&[u8]) -> Option<BlockSummary>) -> Self {
        Self { read, newest: None }
    }

    /// Returns the summary of an encoded block, if that takes no hashing.
    pub(crate) fn cached(&self, block: &Bytes) -> Option<BlockSummary> {
        // The bytes are compared, not the hash: a summary also says that the header commits to these transactions.
        let (known, summary) = self.newest.as_ref()?;
        (known == block).then_some(*summary)
    }

    /// Returns the summary of an encoded block; `None` when the bytes are no block.
    pub(crate) fn of(&mut self, block: &Bytes) -> Option<BlockSummary> {
        if let Some(summary) = self.cached(block) {
            return Some(summary);
        }
        let summary = (self.read)(block)?;
        self.newest = Some((block.clone(), summary));
        Some(summary)
    }
}
