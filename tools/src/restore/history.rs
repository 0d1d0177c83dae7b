//! Brings back the older blocks of a restart. The chain starts without those that somebody can serve afterwards: this command, the
//! archiver, or the registry's reader. The others are loaded first.

use std::{
    cmp::Reverse,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, anyhow, ensure};
use axolotl_chain::{
    Backfill, Chain, Replacement, StorageError,
    stored::{KeptBlocks, StoredHistory},
};
use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::{
    BlockRanges, Height,
    registry_api::{CatchUp, StatusResponse},
};
use axolotl_registry_server::restored_from;
use axolotl_settings::{Role, Sources};
use tempfile::TempDir;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};

use super::{
    backup::Backup,
    pipeline::Restore,
    site,
    sources::{Location, Source},
    survey::Survey,
    target::Target,
};
use crate::{
    backup::single::CLEAR,
    history::{
        HistoryReader, size_of_block,
        snapshot::{SnapshotBlocks, file_stream},
    },
    up::Startup,
};

/// Blocks that are added to a chain at a time, and their most bytes.
const BATCH: (u64, usize) = (4_096, 16 << 20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The wait for the nodes ends when none has added a block for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const INTERRUPTED: &str = "interrupted; keep the backup and the old disks in place, and repeat this command or leave it to the registry";

/// Several sources of one chain's blocks. The first that has a block with its receipts gives it.
pub(super) struct Joined(pub(super) Vec<Box<dyn StoredHistory>>);

impl StoredHistory for Joined {
    fn holds(&self) -> BlockRanges {
        self.0.iter().map(|source| source.holds()).collect()
    }

    fn read(&mut self, height: Height) -> Option<Replacement> {
        let mut bare = None;
        for block in self.0.iter_mut().filter_map(|source| source.read(height)) {
            if block.receipts.is_some() {
                return Some(block);
            }
            bare = Some(block);
        }
        bare
    }
}

/// The blocks of an open chain, with those that it has regained from its consensus log.
pub(super) struct OfChain(Chain);

impl OfChain {
    pub(super) fn boxed(chain: &Chain) -> Box<dyn StoredHistory> {
        Box::new(Self(chain.clone()))
    }
}

impl StoredHistory for OfChain {
    fn holds(&self) -> BlockRanges {
        BlockRanges::of(self.0.oldest_block(), self.0.head().height())
    }

    fn read(&mut self, height: Height) -> Option<Replacement> {
        Replacement::read(&self.0, height).ok().flatten()
    }
}

/// Returns the run of `holds` that starts at `floor`. A block is proven by the one above it, so a node can fetch nothing below a gap.
fn run_from(floor: Height, holds: &BlockRanges) -> BlockRanges {
    let run = holds.range_containing(floor);
    run.map_or_else(BlockRanges::default, |run| {
        BlockRanges::of(floor, Height(*run.end()))
    })
}

/// A source that gives only the blocks of the planned chain, although it may have others.
struct Limited {
    source: Box<dyn StoredHistory>,
    blocks: BlockRanges,
}

impl StoredHistory for Limited {
    fn holds(&self) -> BlockRanges {
        self.source.holds().intersection(&self.blocks)
    }

    fn read(&mut self, height: Height) -> Option<Replacement> {
        self.blocks.range_containing(height)?;
        self.source.read(height)
    }
}

/// The sources of a plan, with a directory in place of each of the site's disks.
#[derive(Clone)]
pub(super) struct Readable(Vec<Source>);

impl Readable {
    /// Returns the sources that a chain does not run on: backups, and disks outside the site.
    fn outside_site(restore: &Restore<'_>) -> Self {
        let mut sources = restore.history.sources.clone();
        sources.retain(|source| !matches!(source.location, Location::SiteDisk { .. }));
        Self(sources)
    }

    /// Returns all sources of a restart. `state_disk` is the directory of the disk with the state.
    pub(super) fn of_restart(
        restore: &Restore<'_>,
        state_disk: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let state_label = restore.plan.state_disk().map(|disk| &disk.name);
        // A Docker volume must be copied to be read, which only pays for blocks that others lack.
        let needs_copies = restore.site.home().is_none();

        let mut readable = Vec::new();
        for mut source in restore.history.sources.iter().cloned() {
            let directory = match (&source.location, state_disk) {
                (Location::SiteDisk { label }, Some(directory)) if Some(label) == state_label => {
                    Some(directory.to_owned())
                }
                (Location::SiteDisk { .. }, _) if needs_copies && source.is_redundant => continue,
                (Location::SiteDisk { label }, _) => Some(restore.site.disk(label, restore.work)?),
                (Location::Directory(path), _) => Some(std::path::absolute(path)?),
                _ => None,
            };
            source.location = directory.map_or(source.location, Location::Directory);
            readable.push(source);
        }
        Ok(Self(readable))
    }

    /// Opens the sources. One that fails is left out: the others may have its blocks, and the
    /// chain's check fails if they do not.
    pub(super) fn open(&self, restore: &Restore<'_>) -> Joined {
        let opened = self.0.iter().filter_map(|source| {
            open(source, restore)
                .inspect_err(|error| {
                    output::note(&format!("warning: cannot read old blocks: {error:#}"));
                })
                .ok()
        });
        Joined(opened.collect())
    }

    /// Returns the files and directories, the one with the highest block first. Nodes fetch from
    /// the top down, so a reader of lower blocks would wait in vain for its turn.
    fn paths(&self) -> Vec<&PathBuf> {
        let mut sources: Vec<&Source> = self.0.iter().collect();
        sources.sort_by_key(|source| (source.is_redundant, Reverse(source.blocks.last())));
        let paths = sources
            .into_iter()
            .filter_map(|source| match &source.location {
                Location::Directory(path) | Location::Snapshot(path, _) => Some(path),
                _ => None,
            });
        paths.collect()
    }
}

/// Returns the archive at a location, if it is one.
fn archive_at<'a>(location: &Location, survey: &'a Survey) -> Option<&'a Backup> {
    match location {
        Location::SourceArchive => survey.backup.as_ref(),
        Location::DestinationArchive => survey.destination.as_ref(),
        _ => None,
    }
}

fn open(source: &Source, restore: &Restore<'_>) -> anyhow::Result<Box<dyn StoredHistory>> {
    let blocks = source.blocks.clone();
    let source: Box<dyn StoredHistory> = match &source.location {
        Location::Directory(path) => Box::new(KeptBlocks::open(path, restore.survey.origin())?),
        Location::Snapshot(path, spec) => {
            let stream = file_stream(path.clone(), Arc::clone(spec));
            Box::new(SnapshotBlocks::new(stream, blocks.clone()))
        }
        location => archive_at(location, &restore.survey)
            .expect("a readable source is a directory, a snapshot or a surveyed archive")
            .history(&restore.plan.end.timelines),
    };
    Ok(Box::new(Limited { source, blocks }))
}

/// The blocks that a chain starts without, and the sources that have them.
pub(super) struct Deferred {
    /// Those that the plan has promised.
    pub(super) blocks: BlockRanges,
    sources: Readable,
}

impl Deferred {
    /// For a chain that continues on its validators. It gets whatever it lacks of the other sources.
    pub(super) fn of_survivors(restore: &Restore<'_>) -> Self {
        Self {
            blocks: BlockRanges::default(),
            sources: Readable::outside_site(restore),
        }
    }

    /// For a restart. It defers the oldest blocks, as far as somebody can serve them after the start.
    pub(super) fn of_restart(restore: &Restore<'_>, sources: &Readable) -> Self {
        let archived_to = restore.startup.plan.text(Role::Registry, "BACKUP_URL");
        let is_served_later = |source: &Source| match archive_at(&source.location, &restore.survey)
        {
            Some(archive) => {
                restore.target.is_started() || archived_to.is_some_and(|url| archive.is_at(url))
            }
            // The registry's pod lacks the Job's disks, and the playbooks move them.
            None if matches!(restore.target, Target::Claims(_)) => {
                matches!(source.location, Location::Snapshot(..))
            }
            None => true,
        };
        let mut later = sources.clone();
        later.0.retain(is_served_later);

        let is_archive = |source: &Source| archive_at(&source.location, &restore.survey).is_some();
        let (archives, files) = later.0.iter().cloned().partition(is_archive);
        let in_archives = Readable(archives).open(restore).holds();

        // The archiver can finish alone if the few blocks above its archive are loaded first.
        let oldest = restore.history.oldest_block();
        let available = if in_archives.contains(oldest) {
            in_archives
        } else {
            in_archives.union(&Readable(files).open(restore).holds())
        };
        Self {
            blocks: run_from(oldest, &available),
            sources: later,
        }
    }

    /// Notes that the directory `old` is about to move to `new`.
    pub(super) fn follow_move(
        &mut self,
        old: &Path,
        new: impl Fn() -> anyhow::Result<PathBuf>,
    ) -> anyhow::Result<()> {
        for source in &mut self.sources.0 {
            if let Location::Directory(disk) = &mut source.location
                && let Ok(inside) = disk.strip_prefix(old)
            {
                *disk = new()?.join(inside);
            }
        }
        Ok(())
    }

    /// Names the files to the registry with this data directory, which reads them while no other
    /// reader does. A later restore of the site finds them there too.
    pub(super) fn leave_to_registry(&self, data_dir: &Path) -> anyhow::Result<()> {
        let paths = self.sources.paths();
        if paths.is_empty() {
            return Ok(());
        }
        restored_from::write(data_dir, &paths)
    }

    /// Opens the sources, once they are where they stay.
    pub(super) fn open(self, restore: &Restore<'_>) -> Pending {
        Pending {
            sources: self.sources.open(restore),
            deferred: self,
            work: None,
        }
    }
}

/// History that this command serves once the chain runs.
pub(super) struct Pending {
    sources: Joined,
    deferred: Deferred,
    work: Option<TempDir>,
}

impl Pending {
    /// Takes the directory for temporary files, and keeps it if it has the copy of a Docker volume.
    pub(super) fn keeping(mut self, work: TempDir) -> Self {
        let paths = self.deferred.sources.paths();
        self.work = paths
            .iter()
            .any(|path| path.starts_with(work.path()))
            .then_some(work);
        self
    }

    /// Serves the blocks that no node holds, and waits until the nodes have shared them.
    pub(super) async fn deliver(self, startup: &Startup, sources: &Sources) -> anyhow::Result<()> {
        if self.sources.0.is_empty() {
            return Ok(());
        }
        let registry = site::operator(startup, sources).context("its registry is not running");
        let served = async { self.serve(&registry?).await };

        // Starting the chain has replaced the default action of both signals for good.
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let outcome = tokio::select! {
            outcome = served => outcome,
            _ = interrupt.recv() => Err(anyhow!(INTERRUPTED)),
            _ = terminate.recv() => Err(anyhow!(INTERRUPTED)),
        };
        outcome.context("the chain runs, but lacks older blocks")
    }

    async fn serve(self, registry: &RegistryClient) -> anyhow::Result<()> {
        let (reader, promised) = (HistoryReader::new(registry, None), self.deferred.blocks);
        let missing = reader.ask().await?.missing;
        let wanted = missing.intersection(&self.sources.holds());
        let left = match wanted.is_empty() {
            true => missing,
            false => {
                output::note(&format!(
                    "The chain takes transactions. Restoring {wanted}; if you interrupt this, the registry or a repeated command continues."
                ));
                reader.serve(Box::new(self.sources)).await?
            }
        };
        let lost = left.intersection(&promised);
        ensure!(
            lost.is_empty(),
            "the backup could not supply {lost}. `axolotl snapshot serve` takes them from another backup or a node's data"
        );
        drop(self.work);
        if let Some(floor) = promised.union(&wanted.without(&left)).first() {
            output::note(&match await_nodes(registry, floor).await? {
                true => format!("The old blocks are back, from block {floor} on."),
                false => "warning: the history is back, but some nodes make no progress in copying it; `axolotl status` names them".to_owned(),
            });
        }
        Ok(())
    }
}

/// Waits until no node is fetching blocks above `floor`; returns `false` if they stall.
async fn await_nodes(registry: &RegistryClient, floor: Height) -> anyhow::Result<bool> {
    let (mut least, mut deadline) = (u64::MAX, Instant::now());
    loop {
        let status: StatusResponse = registry.status().await?;
        let lacking = status
            .nodes
            .values()
            .filter_map(|node| match node.catching_up {
                Some(CatchUp::History { oldest, .. }) if node.is_healthy => {
                    oldest.0.checked_sub(floor.0)
                }
                _ => None,
            });
        let lacking = lacking.fold(0, u64::saturating_add);
        if lacking < least {
            (least, deadline) = (lacking, Instant::now() + STALL_TIMEOUT);
        }
        if lacking == 0 || Instant::now() >= deadline {
            return Ok(lacking == 0);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Adds the blocks from `floor` on below the oldest one of a chain that no node runs. Damage ends its history there, with a warning.
pub(super) fn load(
    chain: &Chain,
    source: &mut dyn StoredHistory,
    floor: Height,
) -> anyhow::Result<()> {
    let (mut backfill, top) = (Backfill::new(chain.clone())?, chain.oldest_block());
    let bar = output::long_bar(top.0.saturating_sub(floor.0)).with_finish(CLEAR);
    loop {
        while backfill.take_own(floor)? {}
        bar.set_position(top.0 - chain.oldest_block().0);
        let Some(heights) = backfill.wanted(BATCH.0, floor) else {
            return Ok(());
        };
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        for height in heights.rev().map(Height) {
            let Some(mut block) = source.read(height) else {
                break;
            };
            block.receipts.take_if(|receipts| receipts.is_empty());
            bytes += size_of_block(&block);
            blocks.push(block);
            if bytes >= BATCH.1 {
                break;
            }
        }
        blocks.reverse();
        match backfill.add(&blocks) {
            Ok(()) if !blocks.is_empty() => {}
            Ok(()) | Err(StorageError::Repair { .. }) => {
                let oldest = chain.oldest_block();
                output::note(&format!(
                    "warning: the sources are damaged below block {oldest}, so the history starts there"
                ));
                return Ok(());
            }
            Err(error) => return Err(error).context("storing older blocks"),
        }
    }
}
