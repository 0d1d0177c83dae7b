//! Restores the blocks below the one from which a restored chain continues.
//!
//! To shorten the outage, the chain starts without the oldest blocks if they can be served to its
//! nodes afterwards: by this command, by the archiver, or by the registry's history reader. Those
//! blocks are *deferred*. All others are loaded into the chain before it starts.

mod sharing;

use std::{
    cmp::Reverse,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, anyhow, ensure};
use axolotl_chain::{
    Backfill, Chain, StorageError, UnverifiedBlock,
    stored::{StoppedNodeBlocks, StoredHistory},
};
use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::{BlockRanges, Height};
use axolotl_registry_server::restored_from;
use axolotl_settings::{Role, SettingSources};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

use self::sharing::await_backfill;
use super::{
    backup::Backup,
    old_history::OldHistoryDelivery,
    pipeline::PlannedRestore,
    site,
    sources::{HistorySource, HistorySourceLocation},
    survey::RestoreSurvey,
    target::RestoreTarget,
};
use crate::{
    backup::single::CLEAR,
    history::{
        HistoryReader, size_of_block,
        snapshot::{SnapshotBlockReader, file_stream},
    },
    up::StartupOptions,
};

/// Limit on the blocks that are added to a chain at a time.
const MAX_BATCH_BLOCKS: u64 = 4_096;
/// A batch ends with the block that brings it to this size.
const MAX_BATCH_BYTES: usize = 16 << 20;
const INTERRUPTED_MESSAGE: &str =
    "interrupted; keep the backup and the old disks in place, and repeat this command";

/// Several sources of one chain's blocks. A block is read from the first source that has it with
/// its receipts, or without receipts if no source has them.
pub(super) struct JoinedHistory(pub(super) Vec<Box<dyn StoredHistory>>);

impl StoredHistory for JoinedHistory {
    fn holds(&self) -> BlockRanges {
        self.0.iter().map(|source| source.holds()).collect()
    }

    fn read(&mut self, height: Height) -> Option<UnverifiedBlock> {
        let mut without_receipts = None;
        for block in self.0.iter_mut().filter_map(|source| source.read(height)) {
            if block.receipts.is_some() {
                return Some(block);
            }
            without_receipts = Some(block);
        }
        without_receipts
    }
}

/// The blocks of an open chain, including those that it has regained from its consensus log.
pub(super) struct OpenChainHistory(Chain);

impl OpenChainHistory {
    pub(super) fn boxed(chain: &Chain) -> Box<dyn StoredHistory> {
        Box::new(Self(chain.clone()))
    }
}

impl StoredHistory for OpenChainHistory {
    fn holds(&self) -> BlockRanges {
        BlockRanges::of(self.0.oldest_block(), self.0.head().height())
    }

    fn read(&mut self, height: Height) -> Option<UnverifiedBlock> {
        UnverifiedBlock::read(&self.0, height).ok().flatten()
    }
}

/// Returns the consecutive blocks of `blocks` from `floor` up to the first gap. A block is proven
/// by the one above it, so a node can fetch nothing below a gap.
fn contiguous_from(floor: Height, blocks: &BlockRanges) -> BlockRanges {
    match blocks.range_containing(floor) {
        Some(range) => BlockRanges::of(floor, Height(*range.end())),
        None => BlockRanges::default(),
    }
}

/// A source that offers only the blocks of the planned chain, although it may have others.
struct PlannedBlocksOnlyHistory {
    source: Box<dyn StoredHistory>,
    planned_blocks: BlockRanges,
}

impl StoredHistory for PlannedBlocksOnlyHistory {
    fn holds(&self) -> BlockRanges {
        self.source.holds().intersection(&self.planned_blocks)
    }

    fn read(&mut self, height: Height) -> Option<UnverifiedBlock> {
        self.planned_blocks.range_containing(height)?;
        self.source.read(height)
    }
}

/// The history sources of a plan, ready to be opened: each disk of the site is resolved to a
/// directory.
#[derive(Clone)]
pub(super) struct ReadableHistorySources(Vec<HistorySource>);

impl ReadableHistorySources {
    /// Returns the backups and the disks outside the site, which no restored node will run on.
    fn outside_site(restore: &PlannedRestore<'_>) -> Self {
        let mut sources = restore.history_sources.sources.clone();
        sources.retain(|source| !matches!(source.location, HistorySourceLocation::SiteDisk { .. }));
        Self(sources)
    }

    /// Returns all sources of a restart. `state_disk` is the directory of the disk with the state.
    pub(super) fn of_restart(
        restore: &PlannedRestore<'_>,
        state_disk: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let state_label = restore.plan.state_disk().map(|disk| &disk.label_or_path);
        // A Docker volume must be copied to be read. That is only worthwhile if the volume has
        // blocks that the other sources lack.
        let needs_copies = restore.site.home().is_none();

        let mut readable = Vec::new();
        for mut source in restore.history_sources.sources.iter().cloned() {
            let directory = match (&source.location, state_disk) {
                (HistorySourceLocation::SiteDisk { label }, Some(directory))
                    if Some(label) == state_label =>
                {
                    Some(directory.to_owned())
                }
                (HistorySourceLocation::SiteDisk { .. }, _)
                    if needs_copies && source.is_redundant =>
                {
                    continue;
                }
                (HistorySourceLocation::SiteDisk { label }, _) => {
                    Some(restore.site.disk(label, restore.work_dir)?)
                }
                (HistorySourceLocation::Directory(path), _) => Some(std::path::absolute(path)?),
                _ => None,
            };
            source.location = directory.map_or(source.location, HistorySourceLocation::Directory);
            readable.push(source);
        }
        Ok(Self(readable))
    }

    /// Opens the sources. A source that cannot be opened is left out with a warning, because others
    /// may have its blocks. If none does, the restored chain reports those blocks as missing.
    pub(super) fn open(&self, restore: &PlannedRestore<'_>) -> JoinedHistory {
        let opened = self.0.iter().filter_map(|source| {
            open_source(source, restore)
                .inspect_err(|error| {
                    output::note(&format!("warning: cannot read old blocks: {error:#}"));
                })
                .ok()
        });
        JoinedHistory(opened.collect())
    }

    /// Returns the paths of the snapshots and directories, in the order in which to read them:
    /// redundant sources last, and otherwise the one with the highest block first. Nodes fetch from
    /// the top down, so a reader that started with lower blocks would wait in vain for requests.
    fn paths(&self) -> Vec<&PathBuf> {
        let mut sources: Vec<&HistorySource> = self.0.iter().collect();
        sources.sort_by_key(|source| (source.is_redundant, Reverse(source.blocks.last())));
        let paths = sources
            .into_iter()
            .filter_map(|source| match &source.location {
                HistorySourceLocation::Directory(path)
                | HistorySourceLocation::Snapshot(path, _) => Some(path),
                _ => None,
            });
        paths.collect()
    }
}

/// Returns the archive at a location, if it is one.
fn archive_at<'a>(
    location: &HistorySourceLocation,
    survey: &'a RestoreSurvey,
) -> Option<&'a Backup> {
    match location {
        HistorySourceLocation::SourceArchive => survey.backup.as_ref(),
        HistorySourceLocation::DestinationArchive => survey.destination_archive.as_ref(),
        _ => None,
    }
}

/// Opens a source for reading the blocks that it has of the planned chain.
fn open_source(
    source: &HistorySource,
    restore: &PlannedRestore<'_>,
) -> anyhow::Result<Box<dyn StoredHistory>> {
    let planned_blocks = source.blocks.clone();
    let history: Box<dyn StoredHistory> = match &source.location {
        HistorySourceLocation::Directory(path) => {
            Box::new(StoppedNodeBlocks::open(path, restore.survey.origin())?)
        }
        HistorySourceLocation::Snapshot(path, spec) => {
            let stream = file_stream(path.clone(), Arc::clone(spec));
            Box::new(SnapshotBlockReader::new(stream, planned_blocks.clone()))
        }
        location => archive_at(location, &restore.survey)
            .and_then(|backup| backup.archived_history(&restore.plan.last_kept_block.timelines))
            .expect("a readable source is a directory, a snapshot or a surveyed archive"),
    };
    Ok(Box::new(PlannedBlocksOnlyHistory {
        source: history,
        planned_blocks,
    }))
}

/// The blocks that a chain starts without, and the sources that have them.
pub(super) struct DeferredHistory {
    /// The deferred blocks that the plan has promised. The restore fails if they do not come back.
    pub(super) blocks_to_deliver_later: BlockRanges,
    sources: ReadableHistorySources,
}

impl DeferredHistory {
    /// Returns the deferred history of a chain that continues on its surviving validators. No block
    /// is promised, but the nodes get those that they lack and a source outside the site has.
    pub(super) fn of_survivors(restore: &PlannedRestore<'_>) -> Self {
        Self {
            blocks_to_deliver_later: BlockRanges::default(),
            sources: ReadableHistorySources::outside_site(restore),
        }
    }

    /// Returns the deferred history of a restart: the oldest blocks, up to the first one that
    /// cannot be served after the start.
    pub(super) fn of_restart(
        restore: &PlannedRestore<'_>,
        sources: &ReadableHistorySources,
    ) -> Self {
        let backup_url = restore
            .startup
            .role_settings
            .text(Role::Registry, "BACKUP_URL");
        let is_served_later =
            |source: &HistorySource| match archive_at(&source.location, &restore.survey) {
                // The nodes can get an archive's blocks later from this command, if it starts the
                // chain, or from the archiver, if the restored chain keeps writing to that archive.
                Some(archive) => {
                    restore.target.starts_chain()
                        || backup_url.is_some_and(|url| archive.is_archive_at(url))
                }
                // Under Helm or Ansible, old disks cannot be read after the restore: the registry's
                // pod does not mount the restore Job's disks, and the playbooks move them away.
                // Only snapshot files stay readable.
                None if matches!(restore.target, RestoreTarget::Claims(_)) => {
                    matches!(source.location, HistorySourceLocation::Snapshot(..))
                }
                None => true,
            };
        let mut later_sources = sources.clone();
        later_sources.0.retain(is_served_later);

        let is_archive =
            |source: &HistorySource| archive_at(&source.location, &restore.survey).is_some();
        let (archives, files) = later_sources.0.iter().cloned().partition(is_archive);
        let in_archives = ReadableHistorySources(archives).open(restore).holds();

        // If the archives reach down to the oldest block, postpone only the blocks that they hold.
        // The few newer blocks are then loaded before the chain starts, so the archiver can serve
        // all the rest without any other source.
        let oldest = restore.history_sources.oldest_block();
        let deferrable = if in_archives.contains(oldest) {
            in_archives
        } else {
            in_archives.union(&ReadableHistorySources(files).open(restore).holds())
        };
        Self {
            blocks_to_deliver_later: contiguous_from(oldest, &deferrable),
            sources: later_sources,
        }
    }

    /// Updates the paths of the sources inside the directory `old`, which is about to move. `new`
    /// returns the destination, and is called only if a source is affected.
    pub(super) fn follow_move(
        &mut self,
        old: &Path,
        new: impl Fn() -> anyhow::Result<PathBuf>,
    ) -> anyhow::Result<()> {
        for source in &mut self.sources.0 {
            if let HistorySourceLocation::Directory(disk) = &mut source.location
                && let Ok(inside) = disk.strip_prefix(old)
            {
                *disk = new()?.join(inside);
            }
        }
        Ok(())
    }

    /// Writes the paths of the sources into a registry's data directory. The registry serves their
    /// blocks while no other reader does, and a later restore of the site finds the paths there.
    pub(super) fn leave_to_registry(&self, data_dir: &Path) -> anyhow::Result<()> {
        let paths = self.sources.paths();
        if paths.is_empty() {
            return Ok(());
        }
        restored_from::write(data_dir, &paths)
    }

    /// Opens the sources, which must have been moved to their final paths by now.
    pub(super) fn open(
        self,
        restore: &PlannedRestore<'_>,
        old_history: Option<OldHistoryDelivery>,
    ) -> DeferredHistoryDelivery {
        DeferredHistoryDelivery {
            old_history,
            has_chain_moved: !restore.survey.origin().is_zero(),
            sources: self.sources.open(restore),
            deferred_history: self,
            volume_copies_temp_dir: None,
        }
    }
}

/// Deferred history with its sources open, which this command serves once the chain runs.
pub(super) struct DeferredHistoryDelivery {
    sources: JoinedHistory,
    deferred_history: DeferredHistory,
    /// The blocks before the genesis of a moved chain, if they return from the backup.
    old_history: Option<OldHistoryDelivery>,
    has_chain_moved: bool,
    /// Keeps the temporary copies of Docker volumes from being deleted while they are served.
    volume_copies_temp_dir: Option<TempDir>,
}

impl DeferredHistoryDelivery {
    /// Takes over the directory for temporary files. The directory is deleted at once, unless a
    /// source is inside it, as the copy of a Docker volume is.
    pub(super) fn with_work_directory(mut self, work: TempDir) -> Self {
        let paths = self.deferred_history.sources.paths();
        let contains_source = paths.iter().any(|path| path.starts_with(work.path()));
        self.volume_copies_temp_dir = contains_source.then_some(work);
        self
    }

    /// Delivers the nodes' blocks and the gateway's old history. Neither waits for the other, or
    /// stops if the other fails.
    pub(super) async fn deliver(
        mut self,
        startup: &StartupOptions,
        sources: &SettingSources,
    ) -> anyhow::Result<()> {
        let old_history = self.old_history.take();
        let to_gateway = async {
            match old_history {
                Some(delivery) => Box::pin(delivery.deliver(startup)).await,
                None => Ok(()),
            }
        };
        let to_nodes = Box::pin(self.deliver_to_nodes(startup, sources));

        let (at_gateway, at_nodes) = tokio::join!(to_gateway, to_nodes);
        at_gateway.and(at_nodes)
    }

    /// Serves the blocks that no node holds, and waits until the nodes have shared them.
    async fn deliver_to_nodes(
        self,
        startup: &StartupOptions,
        sources: &SettingSources,
    ) -> anyhow::Result<()> {
        if self.sources.0.is_empty() {
            return Ok(());
        }

        let registry =
            site::registry_client(startup, sources).context("its registry is not running");
        let served = async { self.serve(&registry?).await };
        let outcome = unless_interrupted(served, INTERRUPTED_MESSAGE).await;
        outcome.context("the chain runs, but lacks older blocks")
    }

    /// Does the work of [`Self::deliver_to_nodes`]. Fails if a promised block is still missing afterwards.
    async fn serve(self, registry: &RegistryClient) -> anyhow::Result<()> {
        let reader = HistoryReader::new(registry, None);
        let promised = self.deferred_history.blocks_to_deliver_later;

        let missing = reader.query_missing_blocks().await?.blocks_no_node_holds;
        let to_serve = missing.intersection(&self.sources.holds());
        let still_missing = if to_serve.is_empty() {
            missing
        } else {
            output::note(&format!(
                "The chain takes transactions. Restoring {to_serve}; if you interrupt this, repeat the command."
            ));
            reader.serve(Box::new(self.sources)).await?
        };

        let lost = still_missing.intersection(&promised);
        ensure!(
            lost.is_empty(),
            "the backup could not supply {lost}. `axolotl snapshot serve` takes them from another backup or a node's data"
        );
        drop(self.volume_copies_temp_dir);

        // Each restored block is now on at least one node. Wait for the other nodes to copy the
        // blocks from their peers.
        let restored = promised.union(&to_serve.without(&still_missing));
        let Some(floor) = restored.first() else {
            return Ok(());
        };
        if await_backfill(registry, floor).await? {
            // On a moved chain, "old blocks" would be taken for those of the old chain.
            let blocks = if self.has_chain_moved {
                "blocks since the move"
            } else {
                "old blocks"
            };
            output::note(&format!("The {blocks} are back, from block {floor} on."));
        } else {
            output::note(
                "warning: the history is back, but some nodes make no progress in copying it; `axolotl status` names them",
            );
        }
        Ok(())
    }
}

/// Does `work`, or fails with `message` at SIGINT or SIGTERM. Starting the chain has installed
/// handlers for both, and tokio never removes them, so the signals would otherwise be ignored.
pub(super) async fn unless_interrupted(
    work: impl Future<Output = anyhow::Result<()>>,
    message: &'static str,
) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        outcome = work => outcome,
        _ = interrupt.recv() => Err(anyhow!(message)),
        _ = terminate.recv() => Err(anyhow!(message)),
    }
}

/// Backfills a chain that no node runs, from its oldest block down to `floor`.
///
/// If `source` lacks a block or has an invalid one, this warns, and the chain's history starts
/// above that block.
pub(super) fn load(
    chain: &Chain,
    source: &mut dyn StoredHistory,
    floor: Height,
) -> anyhow::Result<()> {
    let mut backfill = Backfill::new(chain.clone())?;
    let top = chain.oldest_block();
    let bar = output::long_bar(top.0.saturating_sub(floor.0)).with_finish(CLEAR);
    loop {
        // Blocks that are in the chain's own block log need not be read from the source.
        while backfill.add_logged_blocks(floor)? {}
        bar.set_position(top.0 - chain.oldest_block().0);
        let Some(heights) = backfill.heights_to_fetch(MAX_BATCH_BLOCKS, floor) else {
            return Ok(());
        };

        // Read from the highest block down, so that a batch that is cut short still connects to the
        // oldest block that the chain already has.
        let mut blocks = Vec::new();
        let mut batch_bytes = 0;
        for height in heights.rev().map(Height) {
            let Some(mut block) = source.read(height) else {
                break;
            };
            block.receipts.take_if(|receipts| receipts.is_empty());
            batch_bytes += size_of_block(&block);
            blocks.push(block);
            if batch_bytes >= MAX_BATCH_BYTES {
                break;
            }
        }
        blocks.reverse();

        match backfill.add(&blocks) {
            Ok(()) if !blocks.is_empty() => {}
            // The source lacks the next block, or a block has failed verification.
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
