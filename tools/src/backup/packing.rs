//! Copies history from the nodes into packs: the newest first, so that each step extends what a
//! restore brings back.

use std::ops::RangeInclusive;

use anyhow::{Context, bail};
use axolotl_archive::{ArchiveCatalog, ArchiveError, HistoryPack, PackWriter, SegmentWriteError};
use axolotl_chain::{BlockFeedFrame, BlockResults, TimelineAncestry};
use axolotl_common::{BlockRanges, Height, NodeId, registry_api::BackupSource};

use super::{session::ArchiveSession, source};
use crate::history::HistoryReader;

/// The number of blocks in a full step. Blocks above the newest base wait until there are this
/// many, so that packs stay large.
const STEP_BLOCKS: u64 = 65_536;
/// The fewest blocks that are packed early, before the nodes prune them.
const MIN_EARLY_BLOCKS: u64 = 64;
/// A single run packs this many of its newest blocks apart. Retention reads back the pack with a
/// base's block before it deletes that base, which must not cost more on an old chain.
const NEWEST_BLOCKS: u64 = 256;

/// Where the chain and its archive stand.
#[derive(Clone, Copy, Debug)]
struct PackingHeights {
    first_of_chain: Height,
    /// The oldest block that some node holds.
    oldest_on_nodes: Height,
    newest_base: Height,
    last_archived: Height,
}

/// Returns the blocks to pack next. Skips the `settled` blocks, which are packed or unavailable.
fn next_step(settled: &BlockRanges, heights: PackingHeights) -> Option<RangeInclusive<Height>> {
    let oldest = heights.oldest_on_nodes.max(heights.first_of_chain);
    let newest = heights.last_archived.max(heights.newest_base);
    let mut missing = BlockRanges::of(oldest, newest).without(settled);

    // Blocks above the newest base snapshot are still in the archive's segments, so pack them only
    // once there are enough. If the nodes prune, wait for only half of the blocks that they hold,
    // so that receipts are packed before they are pruned.
    let above_base = missing.without(&BlockRanges::of(oldest, heights.newest_base));
    let nodes_prune = oldest > heights.first_of_chain;
    let min_blocks = if nodes_prune {
        (heights.last_archived.0.saturating_sub(oldest.0) / 2).clamp(MIN_EARLY_BLOCKS, STEP_BLOCKS)
    } else {
        STEP_BLOCKS
    };
    if above_base.count() < min_blocks {
        missing = missing.without(&above_base);
    }

    // Take the newest missing range, and take it whole if a full step would leave a short
    // remainder.
    let (first, last) = missing.iter().next_back()?.into_inner();
    let first = if last - first < 2 * STEP_BLOCKS {
        first
    } else {
        last + 1 - STEP_BLOCKS
    };
    Some(Height(first)..=Height(last))
}

/// Packs all the blocks up to a base that the nodes hold and the catalog lacks.
pub(super) async fn pack_up_to(
    session: &ArchiveSession,
    line: &TimelineAncestry,
    catalog: &mut ArchiveCatalog,
    base: Height,
) -> anyhow::Result<()> {
    let older = BlockRanges::of(Height(0), Height(base.0.saturating_sub(NEWEST_BLOCKS)));
    for deferred in [older, BlockRanges::default()] {
        let mut is_packing = true;
        while is_packing {
            is_packing = Box::pin(step(session, line, catalog, (base, base), &deferred)).await?;
            session.record_packs(line, catalog)?;
        }
    }
    Ok(())
}

/// Packs some of the blocks that the nodes hold and the catalog lacks, but no `deferred` ones, and
/// adds the new packs to the catalog. Returns whether any pack was written.
pub(super) async fn step(
    session: &ArchiveSession,
    line: &TimelineAncestry,
    catalog: &mut ArchiveCatalog,
    (base, stored): (Height, Height),
    deferred: &BlockRanges,
) -> anyhow::Result<bool> {
    let nodes = source::nodes(&session.registry, &session.options).await?;
    let heights = PackingHeights {
        first_of_chain: session.spec.origin().first_block(),
        oldest_on_nodes: nodes
            .iter()
            .map(|node| node.oldest_held_block)
            .min()
            .unwrap_or_default(),
        // Treat lost packs as if they were below the base, so that they are rewritten at once.
        newest_base: catalog
            .lost_packs(line)
            .last()
            .map_or(base, |lost| lost.max(base)),
        last_archived: stored,
    };

    let mut settled = catalog.packed(line).union(deferred);
    if next_step(&settled, heights).is_some() {
        // A block whose receipts no node has must not hold up the others.
        let unavailable = HistoryReader::new(&session.registry, None)
            .query_missing_blocks()
            .await?
            .blocks_no_node_holds;
        settled = settled.union(&unavailable);
    }
    let Some(wanted) = next_step(&settled, heights) else {
        return Ok(false);
    };

    let writer = || PackWriter::new(&session.archive, session.spec.clone(), line, wanted.clone());
    let packs = pack_from_any_node(session, &nodes, writer).await?;
    packs.iter().for_each(|pack| catalog.merge_pack(*pack));
    Ok(!packs.is_empty())
}

/// Writes a damaged pack again.
pub(super) async fn rewrite(
    session: &ArchiveSession,
    line: &TimelineAncestry,
    pack: HistoryPack,
) -> anyhow::Result<()> {
    let nodes = source::nodes(&session.registry, &session.options).await?;
    let writer = || PackWriter::replacing(&session.archive, session.spec.clone(), line, pack);
    if pack_from_any_node(session, &nodes, writer)
        .await?
        .is_empty()
    {
        bail!(
            "no healthy node has its blocks. Replace it from a copy of the archive. If there is none, move it out of the archive, \
             and run `axolotl backup verify --accept-lost-history`"
        );
    }
    Ok(())
}

/// Writes packs from the first node that yields any. Returns no packs if no node has the writer's
/// first block.
async fn pack_from_any_node<'a>(
    session: &ArchiveSession,
    nodes: &[BackupSource],
    writer: impl Fn() -> PackWriter<'a>,
) -> anyhow::Result<Vec<HistoryPack>> {
    let mut outcome = Ok(Vec::new());
    let first = writer().first();
    for BackupSource { node, .. } in nodes.iter().filter(|node| node.oldest_held_block <= first) {
        let mut writer = writer();
        let copied = copy(session, node, &mut writer).await;

        // Another node cannot help if the archive itself fails, unless the error is a fork.
        let copied = match copied.map_err(anyhow::Error::downcast) {
            Err(Ok(SegmentWriteError::Archive(error)))
                if !matches!(error, ArchiveError::Forked(_)) =>
            {
                return Err(error.into());
            }
            Err(other) => Err(other.map_or_else(|error| error, anyhow::Error::from)),
            Ok(()) => Ok(()),
        };

        let packs = writer.finish()?;
        if !packs.is_empty() {
            return Ok(packs);
        }
        outcome = copied
            .map(|()| packs)
            .with_context(|| format!("while reading from {node}"));
    }
    outcome
}

/// Feeds a node's blocks and receipts to the writer until the writer is done.
async fn copy(
    session: &ArchiveSession,
    node: &NodeId,
    writer: &mut PackWriter<'_>,
) -> anyhow::Result<()> {
    let mut transfer = session.open_history_stream(node, writer.first()).await?;
    let mut stream = transfer.reader(session.options.cpu_percent);
    while let Some(frame) = BlockFeedFrame::read(&mut stream)? {
        let mut results = BlockResults::read(&mut stream)?.into_iter();
        for block in frame.blocks {
            writer.take(block.into(), results.next())?;
            if writer.is_done() {
                return Ok(());
            }
        }
        if frame.is_sender_at_head {
            break;
        }
    }
    bail!("its stream ended before block {}", writer.first())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step_at(packed: [u64; 2], oldest: u64, base: u64, stored: u64) -> Option<[u64; 2]> {
        let [first, oldest, base, stored] = [1, oldest, base, stored].map(Height);
        let packed = BlockRanges::of(Height(packed[0]), Height(packed[1]));
        let step = next_step(
            &packed,
            PackingHeights {
                first_of_chain: first,
                oldest_on_nodes: oldest,
                newest_base: base,
                last_archived: stored,
            },
        )?;
        Some([step.start().0, step.end().0])
    }

    #[test]
    fn new_blocks_are_packed_only_after_a_new_snapshot_or_once_a_full_batch_accumulates() {
        assert_eq!(step_at([1, 100], 0, 100, 9_000), None);
        assert_eq!(step_at([1, 100], 0, 8_000, 9_000), Some([101, 8_000]));
        assert_eq!(step_at([1, 100], 0, 100, 70_000), Some([101, 70_000]));
    }

    #[test]
    fn an_old_chain_is_packed_from_its_newest_blocks_down() {
        let million = 1_000_000;
        assert_eq!(
            step_at([1, 0], 1, million, million),
            Some([million + 1 - STEP_BLOCKS, million])
        );
        assert_eq!(
            step_at([70_000, million], 1, million, million),
            Some([1, 69_999])
        );
    }

    #[test]
    fn blocks_are_packed_before_the_nodes_prune_them() {
        assert_eq!(step_at([1, 5_000], 4_400, 100, 5_400), None);
        assert_eq!(step_at([1, 5_000], 4_500, 100, 5_500), Some([5_001, 5_500]));
        assert_eq!(step_at([1, 50], 4_500, 100, 5_500), Some([4_500, 5_500]));
    }
}
