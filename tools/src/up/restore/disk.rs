//! Looks at a node's data directory, whether or not the node runs.

use std::{io::ErrorKind, path::Path};

use anyhow::{Context, ensure};
use axolotl_client::registry::RegistryClient;
use axolotl_service::control_socket::{self, HOLDINGS};
use axolotl_storage::{DataDir, files::At};

use super::plan::DiskState;
use crate::{keys::KeyPasswordArgs, snapshot::open_stopped};

/// Whether the registry has destroyed a node's key, which it does once the chain no longer needs that node.
pub(in crate::up) fn is_retired(path: &Path) -> bool {
    path.join("node.key").metadata().map_or_else(
        |error| error.kind() == ErrorKind::NotFound,
        |key| key.len() == 0,
    )
}

/// Returns what a directory holds.
pub(in crate::up) async fn inspect(
    path: &Path,
    password: &KeyPasswordArgs,
) -> anyhow::Result<DiskState> {
    path.read_dir().at("list", path)?;
    ensure!(
        DataDir::has_genesis_in(path),
        "it is not the data directory of a node with a chain"
    );
    let identity = DataDir::identity(path)?;
    if let Ok(socket) = control_socket::find(path) {
        let holdings = RegistryClient::on_socket(socket)?.read(HOLDINGS).await.ok();
        let holdings = holdings.context(
            "its node runs, and does not say which blocks it has; stop it (`axolotl down`)",
        )?;
        return Ok(DiskState {
            identity,
            holdings,
            is_running: true,
            has_votes: true,
        });
    }
    let (directory, chain) = open_stopped(path, password)?;
    Ok(DiskState {
        identity,
        holdings: chain.holdings()?,
        is_running: false,
        has_votes: directory.log_matches_volume(),
    })
}
