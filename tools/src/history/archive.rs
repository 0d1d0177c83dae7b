//! The blocks of an archive, by height.
//!
//! An archive holds *bases* (snapshots), *segments* (files of consecutive blocks above a base) and
//! *packs* (old blocks that never expire). Packs and full bases store blocks with their receipts.
//! Segments have no receipts, so their blocks are executed again in a temporary directory, on the
//! state of the base below them.

use std::{collections::VecDeque, env, path::PathBuf, sync::Arc};

use anyhow::Context;
use axolotl_archive::{
    Archive, ArchiveCatalog, Base, HistoryPack, RestoreRoute, check_space, read_pack,
};
use axolotl_chain::{
    Chain, GenesisState, StorageOptions, TimelineAncestry, UnverifiedBlock, read_snapshot_blocks,
    stored::StoredHistory,
};
use axolotl_client::output;
use axolotl_common::{BlockRanges, Height, error_chain};
use axolotl_ledger::ChainSpec;

use super::{
    scratch::ScratchDir,
    snapshot::{SnapshotBlockReader, Stream},
};

/// The number of packs that stay in memory. A request may span two packs, and nodes request
/// different heights.
const MAX_CACHED_PACKS: usize = 3;

/// The blocks of one chain in an archive.
pub(crate) struct ArchivedBlocks {
    archive: Arc<Archive>,
    spec: Arc<ChainSpec>,
    ancestry: TimelineAncestry,
    /// The packs that are not known to be lost.
    pack_catalog: ArchiveCatalog,
    /// The blocks in the packs of `pack_catalog`.
    packed_blocks: BlockRanges,
    /// The packs that were read last, with their blocks.
    cached_packs: VecDeque<(HistoryPack, Vec<UnverifiedBlock>)>,
    /// One route for each base, lowest first: the base and the segments that lead to the next base.
    /// Each route is paired with the blocks that its segments can still provide.
    routes_by_base: Vec<(RestoreRoute, BlockRanges)>,
    /// The blocks of each base, in the order of `routes_by_base`.
    base_blocks: Vec<SnapshotBlockReader>,
    /// The index of the base that was read last. Only this base keeps blocks in memory.
    last_read_base_index: Option<usize>,
    replay: Option<ArchiveBlockReplay>,
    /// Where to replay if the system's temporary directory cannot be written, as in a container.
    pub(crate) fallback_temp_dir: Option<PathBuf>,
}

/// The blocks above one base, executed again.
struct ArchiveBlockReplay {
    route_index: usize,
    chain: Chain,
    /// The directory of `chain`. It is declared last, so that it is deleted after the chain closes.
    chain_dir: ScratchDir,
}

impl ArchivedBlocks {
    /// Returns the blocks of the chain with the timelines in `line`. Reads nothing yet.
    pub(crate) fn new(
        archive: Arc<Archive>,
        spec: Arc<ChainSpec>,
        catalog: &ArchiveCatalog,
        line: &TimelineAncestry,
    ) -> Self {
        let with_blocks = |route: RestoreRoute| {
            let blocks = BlockRanges::of(route.base_snapshot.height().next(), route.end());
            (route, blocks)
        };
        let mut history = Self {
            archive,
            spec,
            ancestry: line.clone(),
            pack_catalog: ArchiveCatalog {
                packs: catalog.packs.clone(),
                ..ArchiveCatalog::default()
            },
            packed_blocks: catalog.packed(line),
            cached_packs: VecDeque::new(),
            routes_by_base: catalog
                .routes_between_bases(line)
                .into_iter()
                .map(with_blocks)
                .collect(),
            base_blocks: Vec::new(),
            last_read_base_index: None,
            replay: None,
            fallback_temp_dir: None,
        };

        history.base_blocks = history
            .routes_by_base
            .iter()
            .map(|(route, _)| &route.base_snapshot)
            .map(|base| history.blocks_of(base, base.blocks()))
            .collect();
        history
    }

    /// Reads a block from a pack. An unreadable pack is forgotten, and another one is tried.
    fn read_packed(&mut self, height: Height) -> Option<UnverifiedBlock> {
        while self.packed_blocks.contains(height) {
            let has_block = |pack: &HistoryPack| {
                (pack.0.first_height..=pack.0.last_height).contains(&height)
                    && pack.0.timeline == self.ancestry.at(height).into()
            };
            if let Some((pack, blocks)) = self.cached_packs.iter().find(|(pack, _)| has_block(pack))
            {
                return blocks
                    .get(usize::try_from(height.0 - pack.0.first_height.0).ok()?)
                    .cloned();
            }

            let pack = self.pack_catalog.packs.iter().copied().find(has_block)?;
            self.cached_packs.truncate(MAX_CACHED_PACKS - 1);
            match read_pack(&self.archive, &pack) {
                Ok(blocks) => self.cached_packs.push_front((pack, blocks)),
                Err(error) => {
                    output::note(&format!("warning: cannot read old blocks: {error}"));
                    self.pack_catalog.remove(&pack.name());
                    self.packed_blocks = self.pack_catalog.packed(&self.ancestry);
                }
            }
        }
        None
    }

    /// Returns a reader of a base's blocks, which has not opened the base yet.
    fn blocks_of(&self, base: &Base, holds: BlockRanges) -> SnapshotBlockReader {
        let archive = Arc::clone(&self.archive);
        let spec = Arc::clone(&self.spec);
        let base = base.clone();

        let stream: Stream = Arc::new(move |take| {
            Ok(archive.read_base(&base, |file| read_snapshot_blocks(&spec, file, take))??)
        });
        SnapshotBlockReader::new(stream, holds)
    }

    fn read_base(&mut self, height: Height) -> Option<UnverifiedBlock> {
        // Prefer the base that was read last, and then the lowest, which has the fewest blocks to
        // skip.
        let mut order = self
            .last_read_base_index
            .into_iter()
            .chain(0..self.base_blocks.len());
        let index = order.find(|index| self.base_blocks[*index].holds().contains(height))?;

        // Replace the previous base's reader, to free the blocks that it keeps in memory.
        if let Some(last) = self
            .last_read_base_index
            .replace(index)
            .filter(|last| *last != index)
        {
            self.base_blocks[last] = self.blocks_of(
                &self.routes_by_base[last].0.base_snapshot,
                self.base_blocks[last].holds(),
            );
        }

        // After a failed read the base stops listing this height, so the retry picks another base.
        self.base_blocks[index]
            .read(height)
            .or_else(|| self.read_base(height))
    }

    /// Executes the segments of route `index` until `height` is reached, and returns that block.
    fn execute(&mut self, index: usize, height: Height) -> anyhow::Result<UnverifiedBlock> {
        let route = &self.routes_by_base[index].0;
        let replay = match self
            .replay
            .take()
            .filter(|replay| replay.route_index == index)
        {
            Some(replay) => replay,
            None => self.start_replay(index)?,
        };
        let ArchiveBlockReplay {
            chain,
            chain_dir: dir,
            ..
        } = self.replay.insert(replay);

        let executed_height = chain.head().height();
        if executed_height < height {
            let legs = route
                .segments_with_last_height
                .iter()
                .filter(|(segment, last)| {
                    *last > executed_height && segment.first_height <= height
                });
            let remaining_route = RestoreRoute {
                base_snapshot: route.base_snapshot.clone(),
                segments_with_last_height: legs.copied().collect(),
            };

            for blocks in self.archive.blocks(&remaining_route) {
                // Stop before the disk is full, because validators may share it.
                check_space(dir.path())?;
                let mut blocks = blocks?;
                blocks.retain(|block| block.proof.height() > executed_height);
                chain.importer().replay(&blocks)?;
            }
        }

        UnverifiedBlock::read(chain, height)?.context("the segments end too early")
    }

    /// Imports the state of a route's base into a new chain in a temporary directory.
    fn start_replay(&self, route_index: usize) -> anyhow::Result<ArchiveBlockReplay> {
        let in_spare = |error| {
            self.fallback_temp_dir
                .as_deref()
                .map_or(Err(error), ScratchDir::new_in)
        };
        let dir = ScratchDir::new_in(&env::temp_dir()).or_else(in_spare);
        let dir = dir.context("cannot create a temporary directory; set TMPDIR to one with room for the chain's state")?;
        check_space(dir.path())?;

        let no_accounts = GenesisState::File(dir.path().join("none"));
        let chain = Chain::open(
            dir.path(),
            Arc::clone(&self.spec),
            no_accounts,
            StorageOptions::default(),
            &mut |_| {},
        )?;
        self.archive
            .read_base(&self.routes_by_base[route_index].0.base_snapshot, |file| {
                chain.snapshots().import_state(file)
            })??;
        Ok(ArchiveBlockReplay {
            route_index,
            chain,
            chain_dir: dir,
        })
    }
}

impl StoredHistory for ArchivedBlocks {
    fn holds(&self) -> BlockRanges {
        let of_segments = self.routes_by_base.iter().map(|(_, blocks)| blocks.clone());
        let of_bases = self.base_blocks.iter().map(StoredHistory::holds);
        of_bases
            .chain(of_segments)
            .chain([self.packed_blocks.clone()])
            .collect()
    }

    fn read(&mut self, height: Height) -> Option<UnverifiedBlock> {
        if let Some(found) = self.read_packed(height).or_else(|| self.read_base(height)) {
            return Some(found);
        }

        let index = self
            .routes_by_base
            .iter()
            .position(|(_, blocks)| blocks.contains(height))?;
        let executed = self.execute(index, height).inspect_err(|error| {
            output::note(&format!(
                "warning: cannot restore block {height}: {}",
                error_chain(error.as_ref())
            ));
        });

        // After a failure, stop offering the blocks of this route's segments.
        if executed.is_err() {
            self.routes_by_base[index].1 = BlockRanges::default();
            self.replay = None;
        }
        executed.ok()
    }
}
