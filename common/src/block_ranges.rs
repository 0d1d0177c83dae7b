//! Sets of heights: which blocks a node, a disk or an archive holds.

use std::{fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{ArrayBuilder, Ref, RefOr, Schema},
};

use crate::ids::Height;

/// How many ranges `Display` spells out. The blocks of further ranges are only counted.
const MAX_DISPLAYED_RANGES: usize = 4;

/// A set of heights, stored as the first and last height of each range. The ranges are sorted, and
/// neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<[Height; 2]>")]
pub struct BlockRanges(Vec<[Height; 2]>);

impl BlockRanges {
    /// Returns the heights from `first` to `last` inclusive; the empty set if `last` is lower.
    pub fn of(first: Height, last: Height) -> Self {
        vec![[first, last]].into()
    }

    /// Returns whether the set has no height.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ranges, ascending.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = RangeInclusive<u64>> + '_ {
        self.0.iter().map(|[first, last]| first.0..=last.0)
    }

    /// Returns the lowest height.
    pub fn first(&self) -> Option<Height> {
        self.0.first().map(|[first, _]| *first)
    }

    /// Returns the highest height.
    pub fn last(&self) -> Option<Height> {
        self.0.last().map(|[_, last]| *last)
    }

    /// Returns the number of heights.
    pub fn count(&self) -> u64 {
        self.iter()
            .map(|range| (range.end() - range.start()).saturating_add(1))
            .fold(0, u64::saturating_add)
    }

    /// Returns the range that contains a height.
    pub fn range_containing(&self, height: Height) -> Option<RangeInclusive<u64>> {
        let index = self.0.partition_point(|[_, last]| *last < height);
        let [first, last] = self.0.get(index)?;
        (*first <= height).then_some(first.0..=last.0)
    }

    /// Returns whether the set has a height.
    pub fn contains(&self, height: Height) -> bool {
        self.range_containing(height).is_some()
    }

    /// Returns the heights that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        [&self.0[..], &other.0[..]].concat().into()
    }

    /// Returns the heights that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.without(&self.without(other))
    }

    /// Returns the heights that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut remaining = Vec::new();
        for &[first, last] in &self.0 {
            // The cuts are the ranges of `other` that overlap this range.
            let first_cut = other.0.partition_point(|[_, cut_last]| *cut_last < first);
            let cuts = other.0[first_cut..]
                .iter()
                .take_while(|[cut_first, _]| *cut_first <= last);

            // Keep the part before each cut. `rest_start` is `None` after a cut up to `u64::MAX`.
            let mut rest_start = Some(first);
            for &[cut_first, cut_last] in cuts {
                if let Some(start) = rest_start.filter(|start| *start < cut_first) {
                    remaining.push([start, Height(cut_first.0 - 1)]);
                }
                rest_start = cut_last.0.checked_add(1).map(Height);
            }

            // Keep the part after the last cut.
            if let Some(start) = rest_start.filter(|start| *start <= last) {
                remaining.push([start, last]);
            }
        }
        Self(remaining)
    }

    /// Returns a superset with at most `max_ranges` ranges, made by filling the smallest gaps.
    #[must_use]
    pub fn coarsened(&self, max_ranges: usize) -> Self {
        // Each gap reaches from the end of one range to the start of the next.
        let mut gaps: Vec<_> = self
            .0
            .windows(2)
            .map(|pair| [pair[0][1], pair[1][0]])
            .collect();
        gaps.sort_by_key(|[below, above]| above.0 - below.0);

        let excess_ranges = self.0.len().saturating_sub(max_ranges);
        gaps.truncate(excess_ranges);
        self.union(&gaps.into())
    }
}

// A derived schema would not say that each range has exactly two elements.
impl PartialSchema for BlockRanges {
    fn schema() -> RefOr<Schema> {
        let range = ArrayBuilder::new()
            .items(Ref::from_schema_name(Height::name()))
            .min_items(Some(2))
            .max_items(Some(2));
        let description = "A set of heights: the first and last height of each range, ascending, with gaps between the ranges.";
        ArrayBuilder::new()
            .items(range)
            .description(Some(description))
            .into()
    }
}

impl ToSchema for BlockRanges {}

impl From<Vec<[Height; 2]>> for BlockRanges {
    fn from(mut ranges: Vec<[Height; 2]>) -> Self {
        ranges.retain(|[first, last]| first <= last);
        ranges.sort_unstable();

        // Merge each range into the previous one if the two overlap or touch.
        ranges.dedup_by(|[first, last], [_, previous_last]| {
            let joins_previous = first.0 <= previous_last.0.saturating_add(1);
            if joins_previous {
                *previous_last = (*previous_last).max(*last);
            }
            joins_previous
        });
        Self(ranges)
    }
}

impl FromIterator<Height> for BlockRanges {
    fn from_iter<I: IntoIterator<Item = Height>>(heights: I) -> Self {
        Vec::from_iter(heights.into_iter().map(|height| [height; 2])).into()
    }
}

/// Collects the heights that are in any of the sets.
impl FromIterator<Self> for BlockRanges {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        Vec::from_iter(sets.into_iter().flat_map(|set| set.0)).into()
    }
}

/// Formats the set like `block 7` or `blocks 1 to 900, 950`.
impl fmt::Display for BlockRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.count() {
            0 => "no blocks",
            1 => "block",
            _ => "blocks",
        })?;

        for (index, [first, last]) in self.0.iter().take(MAX_DISPLAYED_RANGES).enumerate() {
            let separator = if index == 0 { "" } else { "," };
            write!(f, "{separator} {first}")?;
            if first != last {
                write!(f, " to {last}")?;
            }
        }

        match self.0.get(MAX_DISPLAYED_RANGES..) {
            None | Some([]) => Ok(()),
            Some(rest) => write!(f, " and {} more", Self(rest.to_vec()).count()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The subset of the heights 0 to 6 that a bit mask names, both ways.
    fn subset(mask: u8) -> (BlockRanges, BTreeSet<Height>) {
        let heights = (0..7).filter(|bit| mask & (1 << bit) != 0).map(Height);
        (heights.clone().collect(), heights.collect())
    }

    #[test]
    fn ranges_behave_as_sets_of_heights() {
        for (ranges, set) in (0..128).map(subset) {
            assert_eq!(ranges.count(), set.len() as u64);
            for height in (0..8).map(Height) {
                assert_eq!(ranges.contains(height), set.contains(&height));
            }
            let coarse = ranges.coarsened(2);
            assert!(coarse.iter().count() <= 2 && ranges.without(&coarse).is_empty());
            for (other, other_set) in (0..128).map(subset) {
                let both = |set: BTreeSet<Height>| BlockRanges::from_iter(set);
                assert_eq!(ranges.union(&other), both(&set | &other_set));
                assert_eq!(ranges.intersection(&other), both(&set & &other_set));
                assert_eq!(ranges.without(&other), both(&set - &other_set));
            }
        }
    }

    #[test]
    fn collecting_several_sets_of_block_ranges_yields_their_union() {
        let blocks = |(first, last)| BlockRanges::of(Height(first), Height(last));
        let sets = [(20, 30), (1, 5), (9, 8), (4, 7), (8, 9), (22, 25)].map(blocks);

        let union = BlockRanges::from_iter(sets);
        assert_eq!(Vec::from_iter(union.iter()), [1..=9, 20..=30]);
        assert!(BlockRanges::from_iter(Vec::<BlockRanges>::new()).is_empty());
    }

    #[test]
    fn unsorted_overlapping_and_empty_ranges_are_normalised_when_deserialised() {
        let most = 1 << 60;
        let text = format!("[[9,{most}],[5,4],[1,2],[3,3],[20,30]]");
        let ranges: BlockRanges = serde_json::from_str(&text).unwrap();
        assert_eq!(Vec::from_iter(ranges.iter()), [1..=3, 9..=most]);
        assert!(ranges.without(&ranges).is_empty());
        assert_eq!(
            ranges.union(&BlockRanges::of(Height(0), Height(9))).count(),
            most + 1
        );
    }

    #[test]
    fn display_lists_the_first_ranges_and_counts_the_remaining_blocks() {
        let text = |heights: &[u64]| {
            BlockRanges::from_iter(heights.iter().copied().map(Height)).to_string()
        };
        assert_eq!(text(&[7]), "block 7");
        assert_eq!(text(&[1, 2, 3, 5]), "blocks 1 to 3, 5");
        assert_eq!(text(&[1, 3, 5, 7, 9, 10]), "blocks 1, 3, 5, 7 and 2 more");
    }
}
