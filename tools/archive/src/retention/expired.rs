//! Which objects a writer may delete. Pure.

use std::num::NonZeroUsize;

use axolotl_chain::TimelineAncestry;
use axolotl_common::{BlockCopies, BlockRanges, Height};

use crate::{Base, Catalog, TimelineId, catalog::PACKS};

/// Objects of the current timeline that no kept restore point needs, and that are no block's only way back.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// Bases.
    pub bases: Vec<Base>,
    /// The segments that hold nothing but these blocks.
    pub blocks: BlockRanges,
}

impl Expired {
    /// Returns what may go if the current timeline keeps its newest `keep` bases.
    ///
    /// Other live timelines lose nothing. A disowned one keeps its own blocks with their receipts,
    /// but not the restore points that it shares with this one.
    pub fn of(catalog: &Catalog, line: &TimelineAncestry, keep: NonZeroUsize) -> Self {
        let timeline = TimelineId::from(line.current());
        let is_own = |base: &Base| base.timeline() == timeline;
        let mut old = catalog.stages(line);
        let own = Vec::from_iter((0..old.len()).filter(|index| is_own(&old[*index].base)));
        if catalog.is_superseded(timeline) || own.len() <= keep.get() {
            return Self::default();
        }

        let kept = old.split_off(own[own.len() - keep.get()]);
        let mut staying = BlockCopies::default();
        staying.add(PACKS, catalog.packed(line));
        for stage in &kept {
            staying.add(&stage.base.id, stage.base.blocks());
        }

        // An old base stays for its own blocks, and for the state on which segments that no pack covers are executed.
        let (mut bases, mut needed) = (Vec::new(), Vec::new());
        for stage in old.iter().rev() {
            match staying.missing(&stage.blocks()).last() {
                Some(top) => {
                    staying.add(&stage.base.id, stage.base.blocks());
                    needed.push((&stage.base, top));
                }
                None if is_own(&stage.base) => bases.push(stage.base.clone()),
                None => {}
            }
        }

        // Where nodes prune faster than packs are written, one base serves all segments above it.
        let (mut executed, mut earlier) = (BlockRanges::default(), None::<&Base>);
        for (base, top) in needed.into_iter().rev() {
            let leads_here = |earlier: &&Base| {
                is_own(base)
                    && earlier.holdings.oldest_block <= base.holdings.oldest_block
                    && catalog.route_from(earlier, line, base.height()).end() == base.height()
            };
            let replacement = earlier.filter(leads_here);
            bases.extend(replacement.map(|_| base.clone()));
            let (start, top) = (replacement.unwrap_or(base), top.max(base.height()));
            executed = executed.union(&BlockRanges::of(start.height().next(), top));
            earlier = Some(start).filter(|start| is_own(start) && top > start.height());
        }

        // `restore --timeline` still brings a disowned timeline back, even one without a base of
        // its own.
        for height in catalog.disowned_branch_points(timeline) {
            if let Some(route) = catalog
                .route(line, height)
                .filter(|route| route.end() == height)
            {
                bases.retain(|base| *base != route.base);
                executed = executed.union(&BlockRanges::of(route.base.height().next(), height));
            }
        }

        let below_kept = BlockRanges::of(Height(0), kept[0].base.height());
        Self {
            bases,
            blocks: staying
                .held_blocks()
                .intersection(&below_kept)
                .without(&executed),
        }
    }

    /// Whether a segment with these blocks has expired.
    pub fn includes(&self, blocks: &BlockRanges) -> bool {
        blocks.without(&self.blocks).is_empty()
    }
}
