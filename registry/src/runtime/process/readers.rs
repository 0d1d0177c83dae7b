//! Runs readers as child processes. A reader serves the blocks in a stopped node's data directory.

use std::{collections::BTreeMap, fs, io, path::Path, process::Stdio};

use axolotl_common::NodeId;
use axolotl_service::log_files;
use parking_lot::Mutex;
use tokio::process::{Child, Command};

use crate::runtime::{BlockReaderSpec, RuntimeFault};

/// The readers that this registry process has started. Readers of an earlier process exit by
/// themselves, because their token is invalid.
#[derive(Debug, Default)]
pub(super) struct HistoryReaderProcesses(Mutex<BTreeMap<NodeId, Child>>);

impl HistoryReaderProcesses {
    /// Starts a reader on a node's data, unless one is running. The reader writes to the node's
    /// log.
    pub(super) fn start(
        &self,
        spec: &BlockReaderSpec,
        binary: &Path,
        home: &Path,
        registry_url: &str,
    ) -> Result<(), RuntimeFault> {
        let mut children = self.0.lock();
        children.retain(|_, child| matches!(child.try_wait(), Ok(None)));
        if children.contains_key(&spec.node) {
            return Ok(());
        }
        if !home.join("data").is_dir() {
            return Err(RuntimeFault::NoData);
        }

        // Run without a log if it cannot be opened: a full disk must not keep the node's blocks
        // from being read.
        let open_log = || -> io::Result<_> {
            fs::create_dir_all(home.join("log"))?;
            log_files::open(&home.join("log").join("node.log"))
        };
        let child = Command::new(binary)
            .args(spec.arguments("data"))
            .env_clear()
            .envs(spec.environment(registry_url))
            .current_dir(home)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(open_log().map_or_else(|_| Stdio::null(), Stdio::from))
            .kill_on_drop(true)
            .spawn();
        children.insert(
            spec.node.clone(),
            child.map_err(RuntimeFault::file(binary))?,
        );
        Ok(())
    }

    /// Kills the reader of a node's data, if it still runs.
    pub(super) fn remove(&self, node: &NodeId) {
        self.0.lock().remove(node);
    }
}
