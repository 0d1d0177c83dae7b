//! Opens the data directory of a stopped node without changing any file. All tools read such a
//! directory through this module.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use axolotl_chain::{Chain, GenesisState, RawBlock, rewind_chain};
use axolotl_client::output;
use axolotl_consensus::{StartupAction, StartupDecision};
use axolotl_engine::engine::{PreviousRunState, repair_from_log};
use axolotl_storage::{ConsensusLog, DataDir, DataDirError, DiskAccess};

use super::{chain_spec_of, open_chain};
use crate::keys::KeyPasswordArgs;

/// The data directory cannot be read, because a running node has locked it.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} is in use by process {pid}: this needs a stopped node. Use `axolotl backup`, or stop an observer or the whole chain \
     (`axolotl down` with its --home); a validator that stops alone is replaced",
    path.display()
)]
pub(super) struct NodeIsRunning {
    path: PathBuf,
    pub(super) pid: String,
}

/// A data directory as its node would find it at startup, after the repairs that need no peer.
pub(crate) struct StoppedNode {
    /// The data directory, which stays locked while this value lives.
    pub(crate) data_dir: DataDir,
    /// The chain, up to the last block that can be read.
    pub(crate) chain: Chain,
    pub(crate) previous_run: PreviousRunState,
    /// What the node would decide at startup, after the repairs.
    pub(crate) startup_decision: StartupDecision,
}

impl StoppedNode {
    pub(crate) fn open(path: &Path, password: &KeyPasswordArgs) -> anyhow::Result<Self> {
        let directory = lock(path, password)?;
        let genesis = directory.genesis_head()?.with_context(|| {
            format!(
                "{}: it holds no chain yet; start its node first",
                path.display()
            )
        })?;
        let accounts = GenesisState::File(directory.genesis_path());
        let mut chain = open_chain(
            path,
            chain_spec_of(&genesis)?,
            accounts.clone(),
            DiskAccess::ReadOnly,
        )?;

        repair_from_log(&chain, &directory.consensus_dir())?;
        let (mut previous, mut startup) = recover_from_log(&directory, &chain)?;

        // If the block log has lost the head's block, rewind the chain, but remember how far the
        // node once got.
        if chain.repairs().has_lost_head() {
            let highest_held = startup.highest_block_ever_held;
            chain = rewind_chain(chain, &accounts)?;
            (previous, startup) = recover_from_log(&directory, &chain)?;
            startup.highest_block_ever_held = highest_held;
        }

        let head = chain.head().height();
        let highest_held = startup.highest_block_ever_held;
        if head < highest_held {
            output::note(&format!(
                "warning: the blocks above {head} are damaged on this node, which had {highest_held}; its chain ends at block {head}"
            ));
        }

        // Close the chain to checkpoint its head, because an export reads the last checkpoint.
        chain.close()?;
        Ok(Self {
            data_dir: directory,
            chain,
            previous_run: previous,
            startup_decision: startup,
        })
    }
}

/// Locks a data directory for reading. A damaged key or identity file only causes a warning.
fn lock(data_dir: &Path, password: &KeyPasswordArgs) -> anyhow::Result<DataDir> {
    let dir = password
        .inspect(data_dir)
        .or_else(|error| match error.downcast_ref() {
            Some(DataDirError::Damaged { path, why, advice }) => {
                // The key of a replaced validator is destroyed on purpose.
                let remedy = if DataDir::identity(data_dir).is_ok() {
                    advice
                } else {
                    "only the blocks of this node are used"
                };
                output::note(&format!("warning: {}: {why}; {remedy}", path.display()));
                Ok(DataDir::inspect_without_key(data_dir)?)
            }
            _ => Err(error),
        });

    if let Err(error) = &dir
        && let Some(DataDirError::Locked { pid, .. }) = error.downcast_ref()
    {
        bail!(NodeIsRunning {
            path: data_dir.to_owned(),
            pid: pid.clone(),
        });
    }
    dir
}

/// Recovers lost blocks and epoch records from the consensus log, as the node would at startup.
fn recover_from_log(
    directory: &DataDir,
    chain: &Chain,
) -> anyhow::Result<(PreviousRunState, StartupDecision)> {
    let previous = PreviousRunState::read(
        directory,
        &ConsensusLog::inspect(&directory.consensus_dir())?,
        chain,
    )?;

    loop {
        let startup = previous.decide(chain);
        match startup.action {
            StartupAction::StoreBlock { proof, bytes } if !chain.lacks_state() => {
                chain.importer().replay(&[RawBlock {
                    epoch_records: Vec::new(),
                    encoded_block: bytes.into(),
                    proof,
                }])?;
            }
            StartupAction::ActivateRecord(record) if !chain.lacks_state() => {
                chain.recovery().activate(&record, None)?;
            }
            _ => return Ok((previous, startup)),
        }
        chain.resume_replay()?;
    }
}
