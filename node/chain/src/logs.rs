//! Finding the blocks that hold certain logs.

use std::ops::RangeInclusive;

use axolotl_common::{BlockRanges, Height};
use axolotl_storage::state_store::LogTerm;

use super::{Chain, StorageError};

impl Chain {
    /// Heights of a range whose blocks may hold logs that have one term at least of each group, ascending. All other blocks
    /// of the range hold none. Without a group, these are the blocks with any logs.
    ///
    /// # Errors
    /// When the store fails.
    pub fn blocks_with_logs(
        &self,
        groups: &[Vec<LogTerm>],
        heights: RangeInclusive<u64>,
    ) -> Result<Vec<Height>, StorageError> {
        let any = [vec![LogTerm::any()]];
        let groups = if groups.is_empty() { &any[..] } else { groups };
        let mut common: Option<Vec<u64>> = None;
        for group in groups {
            let mut found = Vec::new();
            for term in group {
                found.append(&mut self.inner.layers.blocks_with_logs(*term, heights.clone())?);
            }
            found.sort_unstable();
            found.dedup();
            if let Some(common) = &common {
                found.retain(|height| common.binary_search(height).is_ok());
            }
            common = Some(found);
        }
        let mut found = common.unwrap_or_default();
        // The index knows nothing of these, and a search must not pass over them silently.
        let searched = BlockRanges::of(Height(*heights.start()), Height(*heights.end()));
        let unknown = self.without_receipts().within(&searched);
        if !unknown.is_empty() {
            found.extend(unknown.iter().flatten());
            found.sort_unstable();
            found.dedup();
        }
        Ok(found.into_iter().map(Height).collect())
    }
}
