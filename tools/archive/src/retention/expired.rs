//! Which objects a writer may delete. Pure.

use std::num::NonZeroUsize;

use axolotl_chain::Timelines;
use axolotl_common::{BlockRanges, Height};

use crate::{Base, Catalog, TimelineId};

/// Objects of the current timeline that no kept restore point needs, and that are no block's only way back.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// Bases.
    pub bases: Vec<Base>,
    /// The segments that hold nothing but these blocks.
    pub blocks: BlockRanges,
}

impl Expired {
    /// Returns what may go if the current timeline keeps its newest `keep` bases. Other timelines lose nothing.
    pub fn of(catalog: &Catalog, line: &Timelines, keep: NonZeroUsize) -> Self {
        let timeline = TimelineId::from(line.current());
        let is_own = |base: &Base| base.timeline() == timeline;
        let mut old = catalog.stages(line);
        let own = Vec::from_iter((0..old.len()).filter(|index| is_own(&old[*index].base)));
        // A later timeline may branch off anywhere, even one of which only a pack is left.
        let of_packs = catalog.packs.iter().map(|pack| pack.0.timeline);
        let is_newest = catalog
            .ends()
            .into_keys()
            .chain(of_packs)
            .all(|other| other == timeline || other.epoch < timeline.epoch);
        if !is_newest || own.len() <= keep.get() {
            return Self::default();
        }
        let kept = old.split_off(own[own.len() - keep.get()]);
        let mut covered = kept.iter().fold(catalog.packed(line), |all, stage| {
            all.with(&stage.base.blocks())
        });

        // An old base stays for its own blocks, and for the state on which segments that no pack covers are executed.
        let (mut bases, mut needed) = (Vec::new(), Vec::new());
        for stage in old.iter().rev() {
            let reach = BlockRanges::of(stage.base.holdings.oldest_block, stage.end());
            match reach.without(&covered).last() {
                Some(top) => {
                    covered = covered.with(&stage.base.blocks());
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
            executed = executed.with(&BlockRanges::of(start.height().next(), top));
            earlier = Some(start).filter(|start| is_own(start) && top > start.height());
        }
        let below_kept = BlockRanges::of(Height(0), kept[0].base.height());
        Self {
            bases,
            blocks: covered.within(&below_kept).without(&executed),
        }
    }

    /// Whether a segment with these blocks has expired.
    pub fn includes(&self, blocks: &BlockRanges) -> bool {
        blocks.without(&self.blocks).is_empty()
    }
}
