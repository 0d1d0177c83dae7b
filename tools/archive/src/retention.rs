//! Which objects a writer may delete. Pure.

use std::num::NonZeroUsize;

use axolotl_chain::Timelines;
use axolotl_common::Origin;

use crate::{Base, Catalog, Segment, TimelineId};

/// Objects that no kept restore point needs, and that hold no block's only copy.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// Bases.
    pub bases: Vec<Base>,
    /// Segments.
    pub segments: Vec<Segment>,
}

impl Expired {
    /// Returns what may go if the current timeline keeps its newest `keep` bases. Other timelines lose nothing.
    pub fn of(catalog: &Catalog, line: &Timelines, keep: NonZeroUsize, origin: Origin) -> Self {
        let timeline = TimelineId::from(line.current());
        let mut old = catalog.bases_of(line);
        old.retain(|base| base.timeline() == timeline);
        let kept = old.split_off(old.len().saturating_sub(keep.get()));
        // A later timeline may branch off anywhere.
        let is_newest = catalog
            .ends()
            .keys()
            .all(|other| *other == timeline || other.epoch < timeline.epoch);
        let Some(anchor) = kept.first().filter(|_| is_newest && !old.is_empty()) else {
            return Self::default();
        };
        if origin.holds_all(anchor.holdings.oldest_block) {
            let is_covered = |segment: &&Segment| {
                segment.timeline == timeline && segment.last <= anchor.height()
            };
            return Self {
                bases: old.into_iter().cloned().collect(),
                segments: catalog
                    .segments
                    .iter()
                    .filter(is_covered)
                    .copied()
                    .collect(),
            };
        }
        // The nodes have pruned, so the segments are the history. A base may go if an earlier one leads to it with as many blocks.
        let (mut expired, mut earlier) = (Self::default(), None::<&Base>);
        for base in old {
            let replaces = |earlier: &Base| {
                earlier.holdings.oldest_block <= base.holdings.oldest_block
                    && catalog.route_from(earlier, line, base.height()).end() == base.height()
            };
            match earlier.is_some_and(replaces) {
                true => expired.bases.push(base.clone()),
                false => earlier = Some(base),
            }
        }
        expired
    }
}
