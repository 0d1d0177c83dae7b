//! Assembles the chain from which the new validators of a restart continue.
//!
//! The state comes from one disk or backup, and the older blocks from all sources. The chain is
//! verified here once, and each validator then gets a copy of it.

use std::{
    fs::{self, File},
    io::Seek,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::ensure;
use axolotl_chain::{Chain, GenesisState, StorageOptions};
use axolotl_common::Height;
use axolotl_files::{At, create_private_dir};
use axolotl_ledger::ChainSpec;
use axolotl_storage::genesis_file::GenesisHead;

use super::{
    history::{self, ReadableHistorySources},
    pipeline::PlannedRestore,
    planning::RestartStateSource,
};
use crate::{
    snapshot::{genesis_of, stopped::StoppedNode},
    up::keys::node_password,
};

/// The files from which the chain is assembled, besides the backup.
pub(super) struct ChainInputs {
    pub(super) genesis_file: PathBuf,
    pub(super) genesis_head: GenesisHead,
    pub(super) spec: Arc<ChainSpec>,
    /// Data directory of the node that supplies the state. `None` if the backup supplies it.
    pub(super) state_source_dir: Option<PathBuf>,
}

impl ChainInputs {
    /// Locates the genesis and the disk that the plan takes the state from.
    pub(super) fn of(restore: &PlannedRestore<'_>) -> anyhow::Result<Self> {
        let state_disk = match restore.plan.state_disk() {
            Some(disk) if disk.belongs_to_restored_site => {
                Some(restore.site.disk(&disk.label_or_path, restore.work_dir)?)
            }
            Some(disk) => Some(std::path::absolute(&disk.label_or_path)?),
            None => None,
        };

        let genesis_file = restore.survey.genesis_file(state_disk.as_deref())?;
        let (genesis_head, spec) = genesis_of(&genesis_file)?;
        Ok(Self {
            genesis_file,
            genesis_head,
            spec,
            state_source_dir: state_disk,
        })
    }

    /// Creates a chain in a new directory, and closes it. The chain has the state of the plan's
    /// last block, and the blocks from `oldest` on, which are read from `history_sources`.
    pub(super) fn assemble(
        &self,
        restore: &PlannedRestore<'_>,
        directory: &Path,
        history_sources: &ReadableHistorySources,
        oldest: Height,
    ) -> anyhow::Result<Chain> {
        let end = &restore.plan.last_kept_block;
        restore.startup.note(&format!(
            "Collecting the chain up to block {} …",
            end.height
        ));
        create_private_dir(directory)?;
        let chain = Chain::open(
            directory,
            Arc::clone(&self.spec),
            GenesisState::File(self.genesis_file.clone()),
            StorageOptions::default(),
            &mut |_| {},
        )?;

        // Opening the node's data takes the lock on its directory, so the node's process cannot
        // start while the data is being read.
        let node = match &self.state_source_dir {
            Some(path) => Some(StoppedNode::open(path, &node_password(&restore.startup))?),
            None => None,
        };
        let backup = restore.survey.backup.as_ref();
        match (&node, backup, &restore.plan.state_source) {
            (Some(node), ..) => copy_state(&node.chain, &chain, restore.work_dir)?,
            (None, Some(backup), Some(RestartStateSource::Backup(span))) => {
                backup.load_base(span, &chain)?;
                backup.replay(span, &chain)?;
            }
            _ => anyhow::bail!("the plan has no source"),
        }
        ensure!(
            chain.head().hash.0 == end.hash.0,
            "the surviving node has received more blocks since the plan was made; repeat this command"
        );

        // Open the sources of old blocks only now. The node's directory is one of them, and opening
        // the node above may have changed its files.
        let mut sources = history_sources.open(restore);

        // Read from the opened node first: unlike a reader of its files, it also has the blocks
        // that it has recovered from its consensus log.
        if let Some(node) = &node {
            sources
                .0
                .insert(0, history::OpenChainHistory::boxed(&node.chain));
        }
        history::load(&chain, &mut sources, oldest)?;

        chain.close()?;
        Ok(chain)
    }
}

/// Copies the state of a node's last block through a snapshot, whose import verifies it.
fn copy_state(from: &Chain, to: &Chain, work: &Path) -> anyhow::Result<()> {
    let path = work.join("state.snapshot");
    let mut file = File::create_new(&path).at("create", &path)?;
    from.snapshots().stream(&mut file, false)?;

    file.rewind().at("read", &path)?;
    to.snapshots().import_state(&mut file)?;
    Ok(fs::remove_file(&path).at("remove", &path)?)
}
