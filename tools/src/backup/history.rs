//! The archive as a source of blocks that no running node holds.
//!
//! A base has its blocks with their receipts. Segments have none, so their blocks are executed again, on the state of the base below
//! them, in a temporary directory.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use axolotl_archive::{Archive, Base, Catalog, Route, check_space};
use axolotl_chain::{
    Chain, GenesisState, Replacement, StorageOptions, Timelines, read_snapshot_blocks,
    stored::StoredHistory,
};
use axolotl_client::output;
use axolotl_common::{BlockRanges, Height, error_chain};
use axolotl_ledger::ChainSpec;
use tempfile::TempDir;
use tokio::{task::spawn_blocking, time::Instant};

use super::session::Session;
use crate::history::{
    Reader,
    snapshot::{SnapshotBlocks, Stream},
};

/// Blocks that the archive could not supply are tried again after this long.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Serves missing blocks from an archive whenever there are some.
#[derive(Default)]
pub(super) struct Restorer {
    /// The blocks that were still missing after the last attempt, and when that ended.
    left: Option<(BlockRanges, Instant)>,
}

impl Restorer {
    /// Asks the registry, and serves until the archive has nothing more to give. `spare_dir` stands in for a temporary directory that
    /// cannot be written, as in a container.
    pub(super) async fn run(
        &mut self,
        session: &Session,
        line: &Timelines,
        spare_dir: Option<&Path>,
    ) -> anyhow::Result<()> {
        let reader = Reader::new(&session.registry, None);
        let missing = reader.ask().await?.missing;
        let left = self
            .left
            .take()
            .filter(|(_, at)| at.elapsed() < RETRY_INTERVAL);
        if missing.is_empty()
            || left
                .as_ref()
                .is_some_and(|(left, _)| missing.without(left).is_empty())
        {
            self.left = left;
            return Ok(());
        }
        let (archive, spec, line) = (
            Arc::clone(&session.archive),
            Arc::clone(&session.spec),
            line.clone(),
        );
        let mut history =
            spawn_blocking(move || ArchivedBlocks::list(archive, spec, &line)).await??;
        history.spare_dir = spare_dir.map(Path::to_owned);
        let found = missing.within(&history.holds());
        if !found.is_empty() {
            output::note(&format!("Offering {found}, which no running node holds"));
        }
        let left = reader.serve(Box::new(history), |_| {}).await?;
        self.left = Some((left, Instant::now()));
        Ok(())
    }
}

/// The blocks of one chain in an archive.
struct ArchivedBlocks {
    archive: Arc<Archive>,
    spec: Arc<ChainSpec>,
    /// Each base, the lowest first, with the segments that lead to the next one; and the blocks that these can still give.
    routes: Vec<(Route, BlockRanges)>,
    /// The blocks of each base.
    bases: Vec<SnapshotBlocks>,
    /// The base that was read last. Only that one keeps blocks in memory.
    open: Option<usize>,
    replay: Option<Replay>,
    spare_dir: Option<PathBuf>,
}

/// The blocks above one base, executed again.
struct Replay {
    route: usize,
    chain: Chain,
    /// Dropped after the chain.
    dir: TempDir,
}

impl ArchivedBlocks {
    fn list(archive: Arc<Archive>, spec: Arc<ChainSpec>, line: &Timelines) -> anyhow::Result<Self> {
        let catalog = archive.catalog(&mut Vec::new())?;
        let bases = catalog.bases_of(line);
        let ends = bases
            .iter()
            .skip(1)
            .map(|base| base.height())
            .chain([Catalog::LATEST]);
        let route = |(base, end): (&&Base, Height)| {
            let route = catalog.route_from(base, line, end);
            let blocks = BlockRanges::of(base.height().next(), route.end());
            (route, blocks)
        };
        let mut listed = Self {
            routes: bases.iter().zip(ends).map(route).collect(),
            bases: Vec::new(),
            open: None,
            replay: None,
            spare_dir: None,
            archive,
            spec,
        };
        let blocks = |base: &&Base| {
            listed.blocks_of(
                base,
                BlockRanges::of(base.holdings.oldest_block, base.height()),
            )
        };
        listed.bases = bases.iter().map(blocks).collect();
        Ok(listed)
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

    fn read_base(&mut self, height: Height) -> Option<Replacement> {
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

    fn execute(&mut self, index: usize, height: Height) -> anyhow::Result<Replacement> {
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
                chain.replay(&blocks)?;
            }
        }
        chain
            .replacement(height)?
            .context("the segments end too early")
    }

    fn import(&self, route: usize) -> anyhow::Result<Replay> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("axolotl-replay-");
        let in_spare = |error| {
            self.spare_dir
                .as_ref()
                .map_or(Err(error), |dir| builder.tempdir_in(dir))
        };
        let dir = builder.tempdir().or_else(in_spare);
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
            .read_base(&self.routes[route].0.base, |file| chain.import_state(file))??;
        Ok(Replay { route, chain, dir })
    }
}

impl StoredHistory for ArchivedBlocks {
    fn holds(&self) -> BlockRanges {
        let of_segments = self.routes.iter().map(|(_, blocks)| blocks.clone());
        let all = self
            .bases
            .iter()
            .map(StoredHistory::holds)
            .chain(of_segments);
        all.fold(BlockRanges::default(), |all, blocks| all.with(&blocks))
    }

    fn read(&mut self, height: Height) -> Option<Replacement> {
        if let Some(found) = self.read_base(height) {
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
