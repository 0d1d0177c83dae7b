//! Writes and reads packs, the archive's one lasting copy of history.

use std::{ops::RangeInclusive, sync::Arc};

use axolotl_chain::{
    BlockResults, ChainEndSummary, HistoryVerifier, RawBlock, TimelineAncestry, UnverifiedBlock,
};
use axolotl_common::{BlockRanges, FinalityProof, Height};
use axolotl_ledger::ChainSpec;

use crate::{
    Archive, ArchiveError, HistoryPack, Segment, SegmentWriteError, catalog::PACKS, compare,
    writer::position_on,
};

const VERSION: u8 = 1;
/// A pack ends with the block that brings it to this size. Writers and readers hold whole packs in
/// memory.
const PACK_BYTES: usize = 16 << 20;

/// An encoded block, its proof and its results.
type Entry = (Vec<u8>, FinalityProof, BlockResults);

/// Turns a node's stream of blocks with their results into packs. It verifies certificates and
/// receipts, so that the archive's key vouches for them afterwards.
pub struct PackWriter<'a> {
    archive: &'a Archive,
    ancestry: &'a TimelineAncestry,
    history_verifier: HistoryVerifier,
    remaining_heights: RangeInclusive<Height>,
    /// The damaged pack that this writer replaces, under the same name.
    replaced_pack: Option<HistoryPack>,
    pending_blocks: Vec<Entry>,
    pending_bytes: usize,
    /// The position of the last pending block.
    last_pending_block_summary: Option<ChainEndSummary>,
    written_packs: Vec<HistoryPack>,
}

impl<'a> PackWriter<'a> {
    /// Returns a writer for some blocks of the chain on `line`.
    pub fn new(
        archive: &'a Archive,
        spec: Arc<ChainSpec>,
        line: &'a TimelineAncestry,
        wanted: RangeInclusive<Height>,
    ) -> Self {
        Self {
            archive,
            ancestry: line,
            history_verifier: HistoryVerifier::new(spec),
            remaining_heights: wanted,
            replaced_pack: None,
            pending_blocks: Vec::new(),
            pending_bytes: 0,
            last_pending_block_summary: None,
            written_packs: Vec::new(),
        }
    }

    /// Returns a writer that replaces a damaged pack. A pack that reaches beyond the end of its
    /// timeline is left in place, and a shorter pack is written beside it.
    pub fn replacing(
        archive: &'a Archive,
        spec: Arc<ChainSpec>,
        line: &'a TimelineAncestry,
        pack: HistoryPack,
    ) -> Self {
        let last = pack.blocks_on(line).last().unwrap_or_default();
        Self {
            replaced_pack: Some(pack),
            ..Self::new(archive, spec, line, pack.0.first_height..=last)
        }
    }

    /// Returns the height from which to ask for the stream.
    pub fn first(&self) -> Height {
        *self.remaining_heights.start()
    }

    /// Returns whether every block is stored.
    pub fn is_done(&self) -> bool {
        self.remaining_heights.is_empty() && self.pending_blocks.is_empty()
    }

    /// Takes the next block of the stream. The blocks that open the stream have no results.
    ///
    /// # Errors
    /// When the stream must end. The blocks so far can still be stored.
    pub fn take(
        &mut self,
        block: RawBlock,
        results: Option<BlockResults>,
    ) -> Result<(), SegmentWriteError> {
        let height = block.proof.height();
        let next = self.first();
        let Some(results) = results.filter(|_| height >= next) else {
            return Ok(self.history_verifier.follow(&block)?);
        };

        // A new pack may start late: the node may have pruned the first blocks since it was chosen.
        let may_skip = self.replaced_pack.is_none() && self.pending_blocks.is_empty();
        if !self.remaining_heights.contains(&height) || (height > next && !may_skip) {
            return Err(SegmentWriteError::Gap(next));
        }

        self.history_verifier
            .follow_with_receipts(&block, &results.encoded_receipts)?;
        let position = position_on(self.ancestry, &self.history_verifier)?;

        // A pack holds blocks of only one timeline.
        let begins_timeline = self.ancestry.at(height) != self.ancestry.at(Height(height.0 - 1));
        if begins_timeline {
            self.flush()?;
        }

        self.pending_bytes += block.size() + results.size();
        self.pending_blocks
            .push((block.encoded_block.into(), block.proof, results));
        self.last_pending_block_summary = Some(position);
        self.remaining_heights = height.next()..=*self.remaining_heights.end();

        // A replacement is never split, because it must get the name of the damaged pack.
        let is_full = self.pending_bytes >= PACK_BYTES && self.replaced_pack.is_none();
        if self.remaining_heights.is_empty() || is_full {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), ArchiveError> {
        let Some((position, (_, first, _))) = self
            .last_pending_block_summary
            .as_ref()
            .zip(self.pending_blocks.first())
        else {
            return Ok(());
        };
        let pack = HistoryPack(Segment {
            timeline: position.timelines.current().into(),
            first_height: first.height(),
            last_height: position.height,
            last_block_hash: position.hash,
        });

        // Refuse blocks from a fork: retention would mistake the pack for a copy of the true
        // blocks.
        compare(self.archive, position)?;
        let differs_from_replaced = self
            .replaced_pack
            .is_some_and(|old| old.0.last_height == pack.0.last_height && old != pack);
        if differs_from_replaced {
            return Err(ArchiveError::Forked(position.height));
        }

        self.archive
            .remove_unfinished(&format!("{PACKS}/{}", pack.0.timeline));
        let content = (VERSION, &self.pending_blocks);
        let bytes = borsh::to_vec(&content).expect("writing to a Vec does not fail");
        self.archive.write_all(&pack.name(), &bytes)?;

        self.pending_blocks = Vec::new();
        self.pending_bytes = 0;
        self.written_packs.push(pack);
        Ok(())
    }

    /// Stores the blocks of a stream that ended early, and returns all packs that were written.
    ///
    /// # Errors
    /// When the storage fails, or the archive holds other blocks.
    pub fn finish(mut self) -> Result<Vec<HistoryPack>, ArchiveError> {
        self.flush()?;
        Ok(self.written_packs)
    }
}

/// Reads the blocks of a pack, ascending.
///
/// # Errors
/// When it is missing or damaged, or the storage fails.
pub fn read_pack(
    archive: &Archive,
    pack: &HistoryPack,
) -> Result<Vec<UnverifiedBlock>, ArchiveError> {
    let name = pack.name();
    let bytes = archive.read_all(archive.store.download(&name)?)?;

    let HistoryPack(expected) = pack;
    let matches_name = |entries: &Vec<Entry>| {
        let proofs = || entries.iter().map(|(_, proof, _)| proof);
        proofs()
            .map(|proof| proof.height().0)
            .eq(expected.first_height.0..=expected.last_height.0)
            && proofs().next_back().and_then(FinalityProof::block) == Some(expected.last_block_hash)
    };
    let entries = bytes
        .strip_prefix(&[VERSION])
        .and_then(|content| borsh::from_slice(content).ok());
    let entries = entries
        .filter(matches_name)
        .ok_or_else(|| ArchiveError::damaged(&name, "it does not hold the blocks in its name"))?;

    let block = |(block, proof, results): Entry| UnverifiedBlock {
        encoded_block: block.into(),
        proof,
        receipts: Some(results.encoded_receipts.into()),
        revert_reasons: results.encoded_revert_reasons,
    };
    Ok(entries.into_iter().map(block).collect())
}

/// Reads the packs that hold any of these blocks of a chain, and returns the blocks of those that
/// are intact.
///
/// # Errors
/// When the storage fails.
pub fn intact_packs(
    archive: &Archive,
    line: &TimelineAncestry,
    blocks: &BlockRanges,
) -> Result<BlockRanges, ArchiveError> {
    let mut intact = BlockRanges::default();
    for pack in blocks
        .first()
        .into_iter()
        .flat_map(|first| archive.packs(line, first))
    {
        let pack = pack?;
        let held = pack.blocks_on(line);
        let adds_nothing = held.intersection(blocks).without(&intact).is_empty();
        if adds_nothing {
            continue;
        }

        match read_pack(archive, &pack) {
            Err(error) if error.lost_object().is_some() => {}
            read => intact = read.map(|_| intact.union(&held))?,
        }
    }
    Ok(intact)
}
