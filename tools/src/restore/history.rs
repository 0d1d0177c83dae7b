//! Brings back the older blocks of a restart. The chain starts without those that somebody can serve afterwards: this command, the
//! archiver, or the registry's reader. The others are loaded first.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};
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
use tokio::time::{Instant, sleep};

use super::{pipeline::Restore, site, target::Target};
use crate::{
    backup::single::CLEAR,
    history::{Reader, size_of_block},
    up::Startup,
};

/// Blocks that are added to a chain at a time, and their most bytes.
const BATCH: (u64, usize) = (4_096, 16 << 20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The wait for the nodes ends when none has added a block for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Several sources of one chain's blocks. The first that has a block with its receipts gives it.
pub(super) struct Joined(pub(super) Vec<Box<dyn StoredHistory>>);

impl StoredHistory for Joined {
    fn holds(&self) -> BlockRanges {
        let each = self.0.iter().map(|source| source.holds());
        each.fold(BlockRanges::default(), |all, blocks| all.with(&blocks))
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
        self.0.replacement(height).ok().flatten()
    }
}

/// Returns the run of `holds` that starts at `floor`. A block is proven by the one above it, so a node can fetch nothing below a gap.
fn run_from(floor: Height, holds: &BlockRanges) -> BlockRanges {
    let run = holds.around(floor);
    run.map_or_else(BlockRanges::default, |run| {
        BlockRanges::of(floor, Height(*run.end()))
    })
}

/// The blocks that a chain starts without, and the files that have them.
pub(super) struct Deferred {
    /// Those that the plan has promised.
    pub(super) blocks: BlockRanges,
    disks: Vec<PathBuf>,
    snapshot: Option<PathBuf>,
}

impl Deferred {
    /// For a chain that continues on its validators. It gets whatever it lacks of the backup and the named disks.
    pub(super) fn of_survivors(restore: &Restore<'_>) -> Self {
        let line = &restore.plan.end.timelines;
        let disks = restore.survey.disks.iter().filter(|disk| {
            !disk.is_in_site && line.includes(&disk.position().timelines, disk.position().height)
        });
        Self {
            blocks: BlockRanges::default(),
            disks: disks.map(|disk| PathBuf::from(&disk.name)).collect(),
            snapshot: None,
        }
    }

    /// For a restart, which takes its last block from `disk` if there is one.
    pub(super) fn of_restart(restore: &Restore<'_>, disk: Option<PathBuf>) -> anyhow::Result<Self> {
        let (end, origin) = (&restore.plan.end, restore.survey.origin());
        let archived_to = restore.startup.plan.text(Role::Registry, "BACKUP_URL");
        let backup = restore.survey.backup.as_ref().filter(|backup| {
            !backup.is_archive()
                || restore.target.is_started()
                || archived_to.is_some_and(|url| backup.is_at(url))
        });
        // The registry's pod lacks the Job's disks, and the playbooks move them.
        let disk = disk.filter(|_| !matches!(restore.target, Target::Claims(_)));
        let floor = restore.plan.oldest_block(origin);
        let mut holds = backup.map_or_else(BlockRanges::default, |backup| {
            backup.history(&end.timelines).holds()
        });
        // The archiver can finish alone if the few blocks above its archive are loaded first.
        if !(backup.is_some_and(|backup| backup.is_archive()) && holds.contains(floor))
            && let Some(disk) = &disk
        {
            holds = holds.with(&KeptBlocks::open(disk, origin)?.holds());
        }
        let snapshot = backup.and_then(|backup| backup.snapshot());
        Ok(Self {
            blocks: run_from(floor, &holds).within(&BlockRanges::of(floor, end.height)),
            disks: disk.into_iter().collect(),
            snapshot: snapshot.map(std::path::absolute).transpose()?,
        })
    }

    /// Notes that the directory `old` is about to move to `new`.
    pub(super) fn follow_move(
        &mut self,
        old: &Path,
        new: impl Fn() -> anyhow::Result<PathBuf>,
    ) -> anyhow::Result<()> {
        for disk in &mut self.disks {
            if let Ok(inside) = disk.strip_prefix(old) {
                *disk = new()?.join(inside);
            }
        }
        Ok(())
    }

    /// Names the files to the registry with this data directory, which reads them while no other reader does.
    pub(super) fn leave_to_registry(&self, data_dir: &Path) -> anyhow::Result<()> {
        let paths: Vec<&PathBuf> = self.disks.iter().chain(&self.snapshot).collect();
        match self.blocks.is_empty() || paths.is_empty() {
            true => Ok(()),
            false => restored_from::write(data_dir, &paths),
        }
    }

    /// Opens the sources, once they are where they stay.
    pub(super) fn open(self, restore: &Restore<'_>) -> anyhow::Result<Pending> {
        let mut sources: Vec<Box<dyn StoredHistory>> = Vec::new();
        for disk in &self.disks {
            sources.push(Box::new(KeptBlocks::open(disk, restore.survey.origin())?));
        }
        let backup = restore.survey.backup.iter();
        sources.extend(backup.map(|backup| backup.history(&restore.plan.end.timelines)));
        Ok(Pending {
            sources: Joined(sources),
            deferred: self,
            work: None,
        })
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
        let mut disks = self.deferred.disks.iter();
        self.work = disks
            .any(|disk| disk.starts_with(work.path()))
            .then_some(work);
        self
    }

    /// Serves the blocks that no node holds, and waits until the nodes have shared them.
    pub(super) async fn deliver(self, startup: &Startup, sources: &Sources) -> anyhow::Result<()> {
        if self.sources.0.is_empty() {
            return Ok(());
        }
        let registry = site::operator(startup, sources).context("its registry is not running");
        async { self.serve(&registry?).await }
            .await
            .context("the chain runs, but lacks older blocks")
    }

    async fn serve(self, registry: &RegistryClient) -> anyhow::Result<()> {
        let (reader, promised) = (Reader::new(registry, None), self.deferred.blocks);
        let missing = reader.ask().await?.missing;
        let wanted = missing.within(&self.sources.holds());
        let left = match wanted.is_empty() {
            true => missing,
            false => {
                output::note(&format!(
                    "The chain takes transactions. Restoring {wanted}; if you interrupt this, the registry or a repeated command continues."
                ));
                reader.serve(Box::new(self.sources)).await?
            }
        };
        let lost = left.within(&promised);
        ensure!(
            lost.is_empty(),
            "the backup could not supply {lost}. `axolotl snapshot serve` takes them from another backup or a node's data"
        );
        drop(self.work);
        if let Some(floor) = promised.with(&wanted.without(&left)).first() {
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
