//! Joins backup and disk into the chain from which new validators continue. It is verified here, once for all of them.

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
    history::{self, Readable},
    pipeline::Restore,
    planning::StateSource,
};
use crate::{
    snapshot::{genesis_of, stopped::StoppedNode},
    up::keys::node_password,
};

/// The files from which the chain is made, besides the backup.
pub(super) struct Inputs {
    pub(super) genesis: PathBuf,
    pub(super) genesis_head: GenesisHead,
    pub(super) spec: Arc<ChainSpec>,
    /// Data directory of the node that has the plan's last block.
    pub(super) disk: Option<PathBuf>,
}

impl Inputs {
    pub(super) fn of(restore: &Restore<'_>) -> anyhow::Result<Self> {
        let disk = restore.plan.state_disk().map(|disk| {
            if disk.is_in_site {
                restore.site.disk(&disk.name, restore.work)
            } else {
                Ok(std::path::absolute(&disk.name)?)
            }
        });
        let disk = disk.transpose()?;

        let genesis = restore.survey.genesis_file(disk.as_deref())?;
        let (genesis_head, spec) = genesis_of(&genesis)?;
        Ok(Self {
            genesis,
            genesis_head,
            spec,
            disk,
        })
    }

    /// Creates the chain of the plan's last block in a new directory, with the blocks of `older`
    /// from `oldest` on, and closes it.
    pub(super) fn assemble(
        &self,
        restore: &Restore<'_>,
        directory: &Path,
        older: &Readable,
        oldest: Height,
    ) -> anyhow::Result<Chain> {
        let (end, backup) = (&restore.plan.end, restore.survey.backup.as_ref());
        restore.startup.note(&format!(
            "Collecting the chain up to block {} …",
            end.height
        ));
        create_private_dir(directory)?;
        let chain = Chain::open(
            directory,
            Arc::clone(&self.spec),
            GenesisState::File(self.genesis.clone()),
            StorageOptions::default(),
            &mut |_| {},
        )?;
        // Its lock keeps the node from starting while the blocks are read.
        let node = self.disk.as_deref();
        let node = node.map(|path| StoppedNode::open(path, &node_password(&restore.startup)));
        let node = node.transpose()?;
        match (&node, backup, &restore.plan.state) {
            (Some(node), ..) => copy_state(&node.chain, &chain, restore.work)?,
            (None, Some(backup), Some(StateSource::Backup(span))) => {
                backup.load_base(span, &chain)?;
                backup.replay(span, &chain)?;
            }
            _ => anyhow::bail!("the plan has no source"),
        }
        ensure!(
            chain.head().hash.0 == end.hash.0,
            "the surviving node has received more blocks since the plan was made; repeat this command"
        );

        // Open the sources only now: opening the node may have changed its files, which are one of
        // the sources.
        let mut sources = older.open(restore);

        // The open node also has the blocks that it has regained from its consensus log.
        if let Some(node) = &node {
            sources.0.insert(0, history::OfChain::boxed(&node.chain));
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
