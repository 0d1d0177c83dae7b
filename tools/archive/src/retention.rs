//! Deletes what has expired, after reading back the objects that then hold the only copy.

mod expired;

use std::{io, num::NonZeroUsize};

use axolotl_chain::TimelineAncestry;
use axolotl_common::{BlockRanges, Height};

pub use self::expired::Expired;
use crate::{
    Archive, ArchiveError, Base, Catalog, Pack, Segment, TimelineId, catalog::BASES, intact_packs,
};

/// Applies [`Expired`]. Its memory does not grow with the number of segments or packs.
///
/// # Errors
/// When the storage fails, or an object that would become the only copy is damaged. Nothing is lost then.
pub fn retain(
    archive: &Archive,
    line: &TimelineAncestry,
    keep: NonZeroUsize,
) -> Result<(), ArchiveError> {
    let timeline = TimelineId::from(line.current());
    archive.remove_unfinished(BASES);
    let mut catalog = archive.outline()?;
    let mut expired = Expired::of(&catalog, line, keep);
    let mut gone = blocks_in(&expired, &catalog, timeline);
    let packed = intact_packs(archive, line, &gone)?;
    if !gone
        .intersection(&catalog.packed(line))
        .without(&packed)
        .is_empty()
    {
        // Only the packs that were read count now. The scrub repairs the others.
        catalog.packs = runs(&catalog.packs, &packed);
        expired = Expired::of(&catalog, line, keep);
        gone = blocks_in(&expired, &catalog, timeline);
    }
    let Some(lowest) = gone.first() else {
        return Ok(());
    };
    catalog.bases.retain(|base| !expired.bases.contains(base));
    read_back(archive, &catalog, line, keep, gone.without(&packed))?;

    // In this order, an interruption leaves no base that lacks a part.
    let store = &archive.store;
    store.delete(expired.bases.iter().map(Base::manifest_name).collect())?;
    store.delete(expired.bases.iter().map(Base::name).collect())?;
    archive.batches(timeline, lowest, |mut batch| {
        let has_more = batch.last().map(|segment| segment.last) <= expired.blocks.last();
        batch.retain(|segment| expired.includes(&segment.blocks()));
        store.delete(batch.iter().map(Segment::name).collect())?;
        Ok(has_more)
    })
}

/// Returns the blocks in the objects that are about to be deleted.
fn blocks_in(expired: &Expired, catalog: &Catalog, timeline: TimelineId) -> BlockRanges {
    let of_segments = catalog.in_segments(timeline).intersection(&expired.blocks);
    expired
        .bases
        .iter()
        .fold(of_segments, |all, base| all.union(&base.blocks()))
}

/// Cuts merged packs down to these blocks.
fn runs(merged: &[Pack], blocks: &BlockRanges) -> Vec<Pack> {
    let mut runs = Vec::new();
    for Pack(run) in merged {
        runs.extend(run.blocks().intersection(blocks).iter().map(|part| {
            Pack(Segment {
                first: Height(*part.start()),
                last: Height(*part.end()),
                ..*run
            })
        }));
    }
    runs
}

/// Reads the oldest kept base, which becomes the oldest restore point, and the bases and segments that stand in for `unpacked` blocks.
fn read_back(
    archive: &Archive,
    remaining: &Catalog,
    line: &TimelineAncestry,
    keep: NonZeroUsize,
    mut unpacked: BlockRanges,
) -> Result<(), ArchiveError> {
    let mut stages = remaining.stages(line);
    stages.retain(|stage| stage.base.timeline() == line.current().into());
    let bases = || stages.iter().rev().map(|stage| &stage.base);
    let anchor = bases().nth(keep.get() - 1);
    for base in anchor
        .into_iter()
        .chain(bases().filter(|base| Some(*base) != anchor))
    {
        if Some(base) == anchor || !unpacked.intersection(&base.blocks()).is_empty() {
            read_through(archive, base, line, base.height())?;
            unpacked = unpacked.without(&base.blocks());
        }
    }
    for stage in &stages {
        if let Some(top) = unpacked
            .intersection(&BlockRanges::of(stage.base.height(), stage.end()))
            .last()
        {
            read_through(archive, &stage.base, line, top)?;
        }
    }
    Ok(())
}

/// Reads a base, and the segments that lead from it to a block of its timeline.
fn read_through(
    archive: &Archive,
    base: &Base,
    line: &TimelineAncestry,
    target: Height,
) -> Result<(), ArchiveError> {
    archive
        .read_base(base, |snapshot| io::copy(snapshot, &mut io::sink()))?
        .map_err(ArchiveError::storage)?;
    let mut end = base.height();
    if end < target {
        archive.batches(base.timeline(), end, |segments| {
            let batch = Catalog {
                segments,
                ..Catalog::default()
            };
            let legs = batch.legs(line, end, target);
            for download in archive
                .store
                .downloads(legs.iter().map(|(segment, _)| segment.name()))
            {
                archive.read_segment(download?)?;
            }
            end = legs.last().map_or(end, |(_, last)| *last);
            Ok(end < target)
        })?;
    }
    match end < target {
        true => Err(ArchiveError::Missing {
            name: format!("the segment with block {}", end.next()),
        }),
        false => Ok(()),
    }
}
