//! Which objects a writer may delete. Pure.

use std::num::NonZeroUsize;

use axolotl_chain::TimelineAncestry;
use axolotl_common::{BlockCopies, BlockRanges, Height};

use crate::{ArchiveCatalog, Base, TimelineId, catalog::PACKS};

/// Objects of the current timeline that no kept restore point needs, and that are not the only way
/// to restore any block.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ExpiredObjects {
    /// The expired bases.
    pub base_snapshots: Vec<Base>,
    /// A segment has expired if it holds only blocks from these ranges.
    pub block_ranges: BlockRanges,
}

impl ExpiredObjects {
    /// Returns what may be deleted if the current timeline keeps its newest `keep` bases.
    ///
    /// Other live timelines lose nothing. A disowned one keeps its own blocks with their receipts,
    /// but not the restore points that it shares with this one.
    pub fn of(catalog: &ArchiveCatalog, line: &TimelineAncestry, keep: NonZeroUsize) -> Self {
        let timeline = TimelineId::from(line.current());
        let is_own = |base: &Base| base.timeline() == timeline;
        let mut stages = catalog.routes_between_bases(line);
        let own_indices =
            Vec::from_iter((0..stages.len()).filter(|index| is_own(&stages[*index].base_snapshot)));
        if catalog.is_superseded(timeline) || own_indices.len() <= keep.get() {
            return Self::default();
        }

        let kept_stages = stages.split_off(own_indices[own_indices.len() - keep.get()]);
        let old_stages = stages;
        let mut kept_copies = BlockCopies::default();
        kept_copies.add(PACKS, catalog.packed(line));
        for stage in &kept_stages {
            kept_copies.add(&stage.base_snapshot.id, stage.base_snapshot.blocks());
        }

        // An old base is needed if it has the only copy of a block, or if segments that no pack
        // covers must be executed on its state.
        let mut expired_bases = Vec::new();
        let mut needed_bases = Vec::new();
        for stage in old_stages.iter().rev() {
            match kept_copies.missing(&stage.blocks()).last() {
                Some(top) => {
                    kept_copies.add(&stage.base_snapshot.id, stage.base_snapshot.blocks());
                    needed_bases.push((&stage.base_snapshot, top));
                }
                None if is_own(&stage.base_snapshot) => {
                    expired_bases.push(stage.base_snapshot.clone());
                }
                None => {}
            }
        }

        // A needed base still expires if segments lead to it from an earlier needed base. So where
        // nodes prune faster than packs are written, one base serves all segments above it.
        let mut blocks_to_execute = BlockRanges::default();
        let mut earlier_base: Option<&Base> = None;
        for (base, top) in needed_bases.into_iter().rev() {
            let leads_here = |earlier: &&Base| {
                is_own(base)
                    && earlier.held_blocks.oldest_block_height
                        <= base.held_blocks.oldest_block_height
                    && catalog.route_from(earlier, line, base.height()).end() == base.height()
            };
            let replacement = earlier_base.filter(leads_here);
            if replacement.is_some() {
                expired_bases.push(base.clone());
            }

            let start = replacement.unwrap_or(base);
            let top = top.max(base.height());
            blocks_to_execute =
                blocks_to_execute.union(&BlockRanges::of(start.height().next(), top));
            earlier_base = Some(start).filter(|start| is_own(start) && top > start.height());
        }

        // `restore --timeline` still brings a disowned timeline back, even one without a base of
        // its own.
        for height in catalog.disowned_branch_points(timeline) {
            if let Some(route) = catalog
                .route(line, height)
                .filter(|route| route.end() == height)
            {
                expired_bases.retain(|base| *base != route.base_snapshot);
                blocks_to_execute = blocks_to_execute.union(&BlockRanges::of(
                    route.base_snapshot.height().next(),
                    height,
                ));
            }
        }

        let below_kept = BlockRanges::of(Height(0), kept_stages[0].base_snapshot.height());
        Self {
            base_snapshots: expired_bases,
            block_ranges: kept_copies
                .held_blocks()
                .intersection(&below_kept)
                .without(&blocks_to_execute),
        }
    }

    /// Returns whether a segment with these blocks has expired.
    pub fn includes(&self, blocks: &BlockRanges) -> bool {
        blocks.without(&self.block_ranges).is_empty()
    }
}
