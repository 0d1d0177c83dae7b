//! The blocks of an archive, by height.
//!
//! Packs and full bases have blocks with their receipts. Segments have none, so their blocks are executed again, on the state of the
//! base below them, in a temporary directory.

use std::{collections::VecDeque, env, path::PathBuf, sync::Arc};

use anyhow::Context;
use axolotl_archive::{Archive, Base, Catalog, Pack, Route, check_space, read_pack};
use axolotl_chain::{
    Chain, GenesisState, StorageOptions, TimelineAncestry, UnverifiedBlock, read_snapshot_blocks,
    stored::StoredHistory,
};
use axolotl_client::output;
use axolotl_common::{BlockRanges, Height, error_chain};
use axolotl_ledger::ChainSpec;

use super::{
    scratch::Scratch,
    snapshot::{SnapshotBlocks, Stream},
};

/// Packs that stay in memory: a request may span two, and nodes are at different heights.
const OPEN_PACKS: usize = 3;

/// The blocks of one chain in an archive.
pub(crate) struct ArchivedBlocks {
    archive: Arc<Archive>,
    spec: Arc<ChainSpec>,
    line: TimelineAncestry,
    /// The packs that are not known to be lost.
    packs: Catalog,
    /// The blocks in those.
    packed: BlockRanges,
    /// The packs that were read last, with their blocks.
    open_packs: VecDeque<(Pack, Vec<UnverifiedBlock>)>,
    /// Each base, the lowest first, with the segments that lead to the next one; and the blocks that these can still give.
    routes: Vec<(Route, BlockRanges)>,
    /// The blocks of each base.
    bases: Vec<SnapshotBlocks>,
    /// The base that was read last. Only that one keeps blocks in memory.
    open: Option<usize>,
    replay: Option<Replay>,
    /// Stands in for a temporary directory that cannot be written, as in a container.
    pub(crate) spare_dir: Option<PathBuf>,
}

/// The blocks above one base, executed again.
struct Replay {
    route: usize,
    chain: Chain,
    /// Dropped after the chain.
    dir: Scratch,
}

impl ArchivedBlocks {
    /// Returns the blocks of the chain on `line`. Reads nothing yet.
    pub(crate) fn new(
        archive: Arc<Archive>,
        spec: Arc<ChainSpec>,
        catalog: &Catalog,
        line: &TimelineAncestry,
    ) -> Self {
        let with_blocks = |route: Route| {
            let blocks = BlockRanges::of(route.base.height().next(), route.end());
            (route, blocks)
        };
        let mut listed = Self {
            archive,
            spec,
            line: line.clone(),
            packs: Catalog {
                packs: catalog.packs.clone(),
                ..Catalog::default()
            },
            packed: catalog.packed(line),
            open_packs: VecDeque::new(),
            routes: catalog.stages(line).into_iter().map(with_blocks).collect(),
            bases: Vec::new(),
            open: None,
            replay: None,
            spare_dir: None,
        };
        let bases = listed.routes.iter().map(|(route, _)| &route.base);
        listed.bases = bases
            .map(|base| listed.blocks_of(base, base.blocks()))
            .collect();
        listed
    }

    fn read_packed(&mut self, height: Height) -> Option<UnverifiedBlock> {
        while self.packed.contains(height) {
            let has_block = |pack: &Pack| {
                (pack.0.first..=pack.0.last).contains(&height)
                    && pack.0.timeline == self.line.at(height).into()
            };
            if let Some((pack, blocks)) = self.open_packs.iter().find(|(pack, _)| has_block(pack)) {
                return blocks
                    .get(usize::try_from(height.0 - pack.0.first.0).ok()?)
                    .cloned();
            }
            let pack = self.packs.packs.iter().copied().find(has_block)?;
            self.open_packs.truncate(OPEN_PACKS - 1);
            match read_pack(&self.archive, &pack) {
                Ok(blocks) => self.open_packs.push_front((pack, blocks)),
                Err(error) => {
                    output::note(&format!("warning: cannot read old blocks: {error}"));
                    self.packs.remove(&pack.name());
                    self.packed = self.packs.packed(&self.line);
                }
            }
        }
        None
    }

    fn blocks_of(&self, base: &Base, holds: BlockRanges) -> SnapshotBlocks {
        let (archive, spec, base) = (
            Arc::clone(&self.archive),
            Arc::clone(&self.spec),
            base.clone(),
        );
        let stream: Stream = Arc::new(move |take| {
            Ok(archive.read_base(&base, |file| read_snapshot_blocks(&spec, file, take))??)
        });
        SnapshotBlocks::new(stream, holds)
    }

    fn read_base(&mut self, height: Height) -> Option<UnverifiedBlock> {
        // The open one, or else the lowest, which has the fewest blocks to pass over.
        let mut order = self.open.into_iter().chain(0..self.bases.len());
        let index = order.find(|index| self.bases[*index].holds().contains(height))?;
        if let Some(last) = self.open.replace(index).filter(|last| *last != index) {
            self.bases[last] = self.blocks_of(&self.routes[last].0.base, self.bases[last].holds());
        }
        self.bases[index]
            .read(height)
            .or_else(|| self.read_base(height))
    }

    fn execute(&mut self, index: usize, height: Height) -> anyhow::Result<UnverifiedBlock> {
        let route = &self.routes[index].0;
        let replay = match self.replay.take().filter(|replay| replay.route == index) {
            Some(replay) => replay,
            None => self.import(index)?,
        };
        let Replay { chain, dir, .. } = self.replay.insert(replay);
        let done = chain.head().height();
        if done < height {
            let legs = route
                .legs
                .iter()
                .filter(|(segment, last)| *last > done && segment.first <= height);
            let rest = Route {
                base: route.base.clone(),
                legs: legs.copied().collect(),
            };
            for blocks in self.archive.blocks(&rest) {
                // Validators may share this disk.
                check_space(dir.path())?;
                let mut blocks = blocks?;
                blocks.retain(|block| block.proof.height() > done);
                chain.importer().replay(&blocks)?;
            }
        }
        UnverifiedBlock::read(chain, height)?.context("the segments end too early")
    }

    fn import(&self, route: usize) -> anyhow::Result<Replay> {
        let in_spare = |error| {
            self.spare_dir
                .as_deref()
                .map_or(Err(error), Scratch::new_in)
        };
        let dir = Scratch::new_in(&env::temp_dir()).or_else(in_spare);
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
            .read_base(&self.routes[route].0.base, |file| {
                chain.snapshots().import_state(file)
            })??;
        Ok(Replay { route, chain, dir })
    }
}

impl StoredHistory for ArchivedBlocks {
    fn holds(&self) -> BlockRanges {
        let of_segments = self.routes.iter().map(|(_, blocks)| blocks.clone());
        let of_bases = self.bases.iter().map(StoredHistory::holds);
        let parts = of_bases.chain(of_segments).chain([self.packed.clone()]);
        parts.collect()
    }

    fn read(&mut self, height: Height) -> Option<UnverifiedBlock> {
        if let Some(found) = self.read_packed(height).or_else(|| self.read_base(height)) {
            return Some(found);
        }
        let index = self
            .routes
            .iter()
            .position(|(_, blocks)| blocks.contains(height))?;
        let executed = self.execute(index, height).inspect_err(|error| {
            output::note(&format!(
                "warning: cannot restore block {height}: {}",
                error_chain(error.as_ref())
            ));
        });
        if executed.is_err() {
            (self.routes[index].1, self.replay) = (BlockRanges::default(), None);
        }
        executed.ok()
    }
}
