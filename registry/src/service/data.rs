//! The store as a whole, volumes, and data of removed nodes: for these see the methods of `Core` with the same names.

use std::path::{Path, PathBuf};

use axolotl_common::{
    NodeId,
    registry_api::{Notice, PlanResponse},
};
use axolotl_registry_core::types::disks::ShortVolume;
use axolotl_storage::genesis_file::staged::{GENESIS_FILE, SUMMARY_FILE};
use rustix::fs::statvfs;

use super::{Registry, ServiceError};
use crate::store::StoreCopy;

/// Free space below which data of removed nodes is not kept for its own sake: what a validator of a busy chain writes
/// within hours.
const LEAST_FREE_BYTES: u64 = 2 << 30;

impl Registry {
    /// `GET /backup`: everything in the store at one moment.
    pub async fn copied_store(&self) -> Result<StoreCopy, ServiceError> {
        self.run(|owned, _| Ok(owned.store.copy()?)).await
    }

    /// Records the size of the back-up in the cluster, bytes.
    pub async fn note_backup(&self, bytes: usize) -> Result<(), ServiceError> {
        self.run(move |owned, _| {
            owned.core.note_backup(bytes);
            Ok(())
        })
        .await
    }

    /// Returns the volumes that the runtime should expand.
    pub async fn short_volumes(&self) -> Result<Vec<ShortVolume>, ServiceError> {
        self.run(|owned, outside| Ok(owned.core.short_volumes(outside.at().now)))
            .await
    }

    /// Records that the runtime accepted a request to expand a volume.
    pub async fn volume_expanding(&self, node: NodeId, bytes: u64) -> Result<(), ServiceError> {
        self.input(move |core, at| core.volume_expanding(at, node, bytes))
            .await
    }

    /// Records the volumes that the runtime failed to expand; an empty list clears the warning.
    pub async fn report_unexpanded(&self, faults: Vec<(NodeId, Notice)>) {
        self.note(move |core| core.note_unexpanded(faults)).await;
    }

    /// `POST /nodes/{id}/prune`.
    pub async fn prune(&self, label: NodeId, force: bool) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.prune(at, &label, force))
            .await
    }

    /// Records that the key in the data of a removed node is destroyed.
    pub async fn key_destroyed(&self, label: NodeId) -> Result<(), ServiceError> {
        self.input(move |core, at| core.key_destroyed(at, &label))
            .await
    }

    /// Records that the data of a removed node is gone.
    pub async fn erased(&self, label: NodeId) -> Result<(), ServiceError> {
        self.input(move |core, at| core.erased(at, &label)).await
    }

    /// Records that the runtime could not change the data of a removed node.
    pub async fn data_stays(&self, label: NodeId) -> Result<(), ServiceError> {
        self.input(move |core, at| core.data_stays(at, &label))
            .await
    }

    /// Returns the file with the genesis, where it has too many accounts for the store.
    pub fn genesis_file(&self) -> PathBuf {
        let beside = &self.0.outside.join_token_file;
        beside.with_file_name(GENESIS_FILE)
    }

    /// Returns the file with the summary of that genesis.
    pub fn genesis_summary_file(&self) -> PathBuf {
        self.genesis_file().with_file_name(SUMMARY_FILE)
    }

    /// Whether the disk with the registry's data is nearly full. Local nodes have theirs beside it, and so do
    /// containers, unless the engine runs elsewhere.
    pub(super) fn is_short_of_space(&self) -> bool {
        let directory = self.0.outside.join_token_file.parent();
        let directory = directory.filter(|path| !path.as_os_str().is_empty());
        let disk = statvfs(directory.unwrap_or(Path::new(".")));
        disk.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < LEAST_FREE_BYTES)
    }
}
