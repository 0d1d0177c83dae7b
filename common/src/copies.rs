//! Tracks which holders have a copy of which blocks. A *holder* is a node, a disk, a backup or an
//! object of the archive.
//!
//! Everything that deletes history, or promises that it can be restored, asks [`BlockCopies`]: the
//! archive's retention, `backup --keep`, pruning, the expiry of a replaced node's data, the plan of
//! a restore, `backup list` and `backup verify`. These callers differ only in which holders they
//! count. If each had its own rule, one could delete blocks that another relies on.

use crate::{BlockRanges, Height, TimelineAncestry};

/// The copies of one chain's blocks. `H` identifies a holder.
#[derive(Clone, Debug)]
pub struct BlockCopies<H> {
    blocks_by_holder: Vec<(H, BlockRanges)>,
}

impl<H> Default for BlockCopies<H> {
    fn default() -> Self {
        Self {
            blocks_by_holder: Vec::new(),
        }
    }
}

/// Collects holders with their blocks. If a holder may be on another timeline, first pass its
/// blocks through [`shared_blocks`].
impl<H> FromIterator<(H, BlockRanges)> for BlockCopies<H> {
    fn from_iter<I: IntoIterator<Item = (H, BlockRanges)>>(holders: I) -> Self {
        Self {
            blocks_by_holder: holders.into_iter().collect(),
        }
    }
}

impl<H> BlockCopies<H> {
    /// Adds a holder with its blocks.
    pub fn add(&mut self, holder: H, blocks: BlockRanges) {
        self.blocks_by_holder.push((holder, blocks));
    }

    /// Returns the blocks that have at least one copy.
    pub fn held_blocks(&self) -> BlockRanges {
        let ranges = self
            .blocks_by_holder
            .iter()
            .flat_map(|(_, blocks)| blocks.iter());
        let bounds = ranges.map(|range| [Height(*range.start()), Height(*range.end())]);
        Vec::from_iter(bounds).into()
    }

    /// Returns those of `blocks` that have no copy. If `blocks` are those of a holder that is not
    /// counted here, that holder has the last copy of the result and must not be deleted.
    pub fn missing(&self, blocks: &BlockRanges) -> BlockRanges {
        blocks.without(&self.held_blocks())
    }

    /// Returns those of `blocks` that have fewer than `needed` copies.
    pub fn under_replicated(&self, blocks: &BlockRanges, needed: usize) -> BlockRanges {
        // `at_least[n]` holds the blocks that have n or more copies among the holders visited so
        // far.
        let mut at_least = vec![BlockRanges::default(); needed + 1];
        at_least[0] = blocks.clone();
        for (_, held) in &self.blocks_by_holder {
            // Go from high counts to low ones, so that this holder adds only one copy of a block.
            for count in (1..=needed).rev() {
                let gained = at_least[count - 1].intersection(held);
                at_least[count] = at_least[count].union(&gained);
            }
        }

        blocks.without(&at_least[needed])
    }

    /// Returns the lowest block that can be restored together with block `end`, or `None` if `end`
    /// has no copy.
    ///
    /// A block is verified by the parent hash in the block above it. So nothing below a gap can be
    /// restored, even if it has a copy.
    pub fn oldest_restorable(&self, end: Height) -> Option<Height> {
        self.held_blocks()
            .range_containing(end)
            .map(|run| Height(*run.start()))
    }

    /// Returns the holders that have every one of `blocks`.
    pub fn holders_of_all<'a>(&'a self, blocks: &'a BlockRanges) -> impl Iterator<Item = &'a H> {
        self.blocks_by_holder
            .iter()
            .filter(|(_, held)| blocks.without(held).is_empty())
            .map(|(holder, _)| holder)
    }

    /// Returns the holders that have at least one of `blocks`.
    pub fn holders_of_any<'a>(&'a self, blocks: &'a BlockRanges) -> impl Iterator<Item = &'a H> {
        self.blocks_by_holder
            .iter()
            .filter(|(_, held)| !blocks.intersection(held).is_empty())
            .map(|(holder, _)| holder)
    }
}

/// Returns those of a holder's `blocks` that also belong to the chain with `chain_timelines`.
///
/// Above the height at which the holder's timelines branch off, the holder has different blocks.
/// Those must not count as copies.
pub fn shared_blocks(
    chain_timelines: &TimelineAncestry,
    holder_timelines: &TimelineAncestry,
    blocks: &BlockRanges,
) -> BlockRanges {
    match chain_timelines.last_shared_height(holder_timelines) {
        Some(last_shared) => blocks.intersection(&BlockRanges::of(Height(0), last_shared)),
        None => blocks.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Epoch, Hash, Timeline};

    /// Returns the subset of the heights 0 to 3 that a bit mask names.
    fn subset(mask: u16) -> BlockRanges {
        let heights = (0..4).filter(|bit| mask & (1 << bit) != 0);
        heights.map(Height).collect()
    }

    fn blocks(first: u64, last: u64) -> BlockRanges {
        BlockRanges::of(Height(first), Height(last))
    }

    #[test]
    fn range_queries_about_block_copies_match_a_naive_count_for_each_block() {
        for masks in 0..1 << 12 {
            let held = [masks, masks >> 4, masks >> 8].map(subset);
            let copies: BlockCopies<usize> = held.iter().cloned().enumerate().collect();
            let count = |height| held.iter().filter(|one| one.contains(height)).count();
            let all = subset(0b1111);
            let with_fewer_than = |needed| -> BlockRanges {
                let heights = (0..4).map(Height);
                heights.filter(|height| count(*height) < needed).collect()
            };

            assert_eq!(copies.missing(&all), with_fewer_than(1));
            for needed in 0..=4 {
                assert_eq!(
                    copies.under_replicated(&all, needed),
                    with_fewer_than(needed)
                );
            }
            for end in 0..4 {
                let downwards = (0..=end).rev().map(Height);
                let oldest = downwards.take_while(|height| count(*height) > 0).last();
                assert_eq!(copies.oldest_restorable(Height(end)), oldest);
            }
        }
    }

    #[test]
    fn nodes_can_be_looked_up_by_whether_they_hold_all_or_any_of_the_given_blocks() {
        let copies = BlockCopies::from_iter([("old", blocks(1, 5)), ("new", blocks(4, 9))]);

        assert!(copies.holders_of_all(&blocks(3, 5)).eq(&["old"]));
        assert!(copies.holders_of_any(&blocks(3, 5)).eq(&["old", "new"]));
        assert_eq!(copies.holders_of_any(&blocks(10, 12)).count(), 0);
    }

    #[test]
    fn blocks_of_an_abandoned_chain_branch_do_not_count_as_copies() {
        let original = TimelineAncestry::default();
        let restarted = TimelineAncestry(vec![Timeline {
            first_epoch: Epoch(64),
            first_record_hash: Hash([1; 32]),
            first_height: Height(6),
            adopted_block_hash: None,
        }]);

        let held = blocks(2, 9);
        assert_eq!(shared_blocks(&restarted, &restarted, &held), held);
        assert_eq!(shared_blocks(&restarted, &original, &held), blocks(2, 5));
        assert_eq!(shared_blocks(&original, &restarted, &held), blocks(2, 5));
    }
}
