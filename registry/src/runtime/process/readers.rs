//! Readers of the data of stopped nodes, as child processes.

use std::{collections::BTreeMap, fs, io, path::Path, process::Stdio};

use axolotl_common::NodeId;
use axolotl_service::log_files;
use parking_lot::Mutex;
use tokio::process::{Child, Command};

use crate::runtime::{ReaderSpec, RuntimeFault};

/// The readers that this process has started. Those of an earlier one exit, since their token is void.
#[derive(Debug, Default)]
pub(super) struct Readers(Mutex<BTreeMap<NodeId, Child>>);

impl Readers {
    /// Starts the reader of the data in a node's directory, unless it runs. It writes to the node's log.
    pub(super) fn start(
        &self,
        spec: &ReaderSpec,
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
        // A full disk must not keep its blocks from being read.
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
