//! Keeps the proofs that this node's branch was [abandoned](axolotl_common::abandonment), across
//! restarts. A follower that has verified an epoch record keeps that in [`crate::follow`].

use anyhow::Context;
use axolotl_chain::Chain;
use axolotl_common::{
    abandonment::{Abandonment, ArchivedBranch, BranchPoint},
    registry_api::HealthResponse,
};
use axolotl_storage::{DataDir, data_dir::CONFLICT_RECORD};
use parking_lot::RwLock;
use tokio::task::block_in_place;

/// The name under which the branch point is stored in the data directory.
const BRANCH_POINT_RECORD: &str = "branch-point";

/// What is known against this node's branch.
pub(crate) struct BranchEvidence {
    /// Whether an earlier run has found a conflict. Finding one ends the process.
    has_conflict: bool,
    archived_branch: RwLock<ArchivedBranch>,
}

impl BranchEvidence {
    /// Loads what earlier runs have stored.
    pub(crate) fn open(data: &DataDir) -> anyhow::Result<Self> {
        let point = data
            .record(BRANCH_POINT_RECORD)?
            .map(|bytes| serde_json::from_slice(&bytes))
            .transpose()
            .context("cannot read the point at which the chain left this node's branch")?;

        Ok(Self {
            has_conflict: data.record(CONFLICT_RECORD)?.is_some(),
            archived_branch: RwLock::new(ArchivedBranch(point)),
        })
    }

    /// Returns why the blocks of `chain` do not count as final, if that is proven.
    pub(crate) fn abandonment(&self, chain: &Chain) -> Option<Abandonment> {
        if self.has_conflict {
            return Some(Abandonment::Conflict);
        }

        // Every JSON-RPC call comes here, so read the head only if there is a branch point.
        let branch = *self.archived_branch.read();
        branch
            .0
            .and_then(|_| branch.abandonment(&chain.head().next_block_validators))
    }

    /// Takes note of the answer to a heartbeat.
    pub(crate) fn note_answer(&self, data: &DataDir, answer: &HealthResponse) {
        let before = *self.archived_branch.read();
        self.replace(data, before.after(answer));
    }

    /// Takes note of the branch point that a follower's upstreams name, or that they name none.
    pub(crate) fn note_upstreams(&self, data: &DataDir, point: Option<BranchPoint>) {
        self.replace(data, ArchivedBranch(point));
    }

    fn replace(&self, data: &DataDir, branch: ArchivedBranch) {
        if branch == *self.archived_branch.read() {
            return;
        }
        *self.archived_branch.write() = branch;

        // A failing disk must not stop the refusal. Its source repeats it after a restart.
        if let Err(error) = block_in_place(|| store(data, branch)) {
            tracing::error!(%error, "cannot record the branch point in the data directory");
        }
    }
}

fn store(data: &DataDir, branch: ArchivedBranch) -> anyhow::Result<()> {
    if let Some(point) = branch.0 {
        tracing::error!(epoch = %point.epoch, base = %point.base, "the chain has continued on a later timeline than this node's; see `axolotl status`");
        data.write_record(BRANCH_POINT_RECORD, &serde_json::to_vec(&point)?)?;
    } else {
        tracing::info!("a later timeline than this node's is no longer reported");
        data.remove_record(BRANCH_POINT_RECORD)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use axolotl_common::{Epoch, Height};

    use super::*;

    #[test]
    fn a_branch_point_and_a_conflict_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path()).unwrap();
        let point = BranchPoint {
            epoch: Epoch(64),
            base: Height(7),
        };

        for branch in [ArchivedBranch(Some(point)), ArchivedBranch(None)] {
            store(&data, branch).unwrap();
            let evidence = BranchEvidence::open(&data).unwrap();
            assert_eq!(evidence.archived_branch.into_inner(), branch);
            assert!(!evidence.has_conflict);
        }

        data.write_record(CONFLICT_RECORD, b"a fork").unwrap();
        assert!(BranchEvidence::open(&data).unwrap().has_conflict);
    }
}
