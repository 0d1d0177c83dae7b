//! The one way in which tools read the data directory of a stopped node. It changes no file.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use axolotl_chain::{Chain, GenesisState, RawBlock, rewind_chain};
use axolotl_client::output;
use axolotl_consensus::{StartupAction, StartupDecision};
use axolotl_engine::engine::{PreviousRunState, repair_from_log};
use axolotl_storage::{Access, ConsensusLog, DataDir, DataDirError};

use super::{open_chain, parameters_of};
use crate::keys::KeyPasswordArgs;

/// An export was asked of a directory that a node uses.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} is in use by process {pid}: this needs a stopped node. Use `axolotl backup`, or stop an observer or the whole chain \
     (`axolotl down`); a validator that stops alone is replaced",
    path.display()
)]
pub(super) struct NodeIsRunning {
    path: PathBuf,
    pub(super) pid: String,
}

/// A data directory as its node would find it, after the repairs that it can make alone.
pub(crate) struct StoppedNode {
    /// Holds the lock.
    pub(crate) directory: DataDir,
    /// Ends at the last block that can be read.
    pub(crate) chain: Chain,
    pub(crate) previous: PreviousRunState,
    /// What the node would decide then.
    pub(crate) startup: StartupDecision,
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
            parameters_of(&genesis)?,
            accounts.clone(),
            Access::ReadOnly,
        )?;
        repair_from_log(&chain, &directory.consensus_dir())?;
        let (mut previous, mut startup) = regain(&directory, &chain)?;
        if chain.repairs().has_lost_head() {
            let reached = startup.highest_block_ever_held;
            chain = rewind_chain(chain, &accounts)?;
            (previous, startup) = regain(&directory, &chain)?;
            startup.highest_block_ever_held = reached;
        }
        let (head, reached) = (chain.head().height(), startup.highest_block_ever_held);
        if head < reached {
            output::note(&format!(
                "warning: the blocks above {head} are damaged on this node, which had {reached}; its chain ends at block {head}"
            ));
        }
        // An export reads the last checkpoint.
        chain.close()?;
        Ok(Self {
            directory,
            chain,
            previous,
            startup,
        })
    }
}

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
        let (path, pid) = (data_dir.to_owned(), pid.clone());
        bail!(NodeIsRunning { path, pid });
    }
    dir
}

/// Takes lost blocks from the consensus log, as the node would at its start.
fn regain(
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
                    block: bytes.into(),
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
