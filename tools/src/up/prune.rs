//! `axolotl prune`: removes what a chain on this machine does not need any more.
//!
//! It removes only what nothing else does: rotated log files, and the leftovers of nodes whose data
//! the registry has removed. Node data is left to the registry, which knows whether the data is
//! still needed (`axolotl nodes prune`).

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_service::log_files;
use serde::Serialize;

use crate::local::{
    home::ChainHome,
    members::{self, ProcessRole},
};

/// A file or directory that the chain does not need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct UnneededPath {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
}

/// Returns the length of a file, or of all files below a directory.
fn size(path: &Path) -> io::Result<u64> {
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_dir() {
        return Ok(metadata.len());
    }
    fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum()
}

/// Returns what is not needed in a home.
fn find_unneeded(home: &ChainHome) -> io::Result<Vec<UnneededPath>> {
    let mut paths = vec![
        log_files::rotated_path(&home.join("registry.log")),
        log_files::rotated_path(&home.join("gateway.log")),
        log_files::rotated_path(&home.join("supervisor.log")),
    ];

    let running = members::of_home(home);
    let nodes = match fs::read_dir(home.join("nodes")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        nodes => Some(nodes?),
    };
    for node in nodes.into_iter().flatten() {
        let node = node?.path();
        let is_this_node = |member: &members::ChainProcess| {
            member.role == ProcessRole::Node && member.data_dir_or_home.starts_with(&node)
        };

        // A node without `data` is gone for good: the registry creates `data` first and removes it
        // last, and never reuses a node's number. A link to an unmounted disk counts as data.
        let has_data = fs::symlink_metadata(node.join("data")).is_ok();
        let is_gone = node.join("log").is_dir() && !has_data;
        if is_gone && !running.iter().any(is_this_node) {
            paths.push(node);
        } else {
            paths.push(log_files::rotated_path(&node.join("log/node.log")));
        }
    }

    paths.sort();
    paths.retain(|path| path.exists());
    let unneeded = |path: PathBuf| -> io::Result<UnneededPath> {
        let bytes = size(&path)?;
        Ok(UnneededPath { path, bytes })
    };
    paths.into_iter().map(unneeded).collect()
}

/// Returns what is not needed in a home, and removes it unless `dry_run` is set.
///
/// # Errors
/// When the directory is not the home of a chain, or something cannot be read or removed.
pub(super) fn prune(home: &ChainHome, dry_run: bool) -> anyhow::Result<Vec<UnneededPath>> {
    home.check_readable()?;

    // Other programs also have a `nodes` directory with logs, so insist on a sign of a chain. The
    // home of the system package's service has a registry store, but no `home.json`.
    let is_chain = home.is_marked() || home.has_store();
    ensure!(
        is_chain || !home.path().exists(),
        "{}: it holds no chain, and is left alone; specify a chain's home with --home",
        home.path().display()
    );

    let _lock = (!dry_run).then(|| home.lock("prune")).transpose()?;
    let found = find_unneeded(home).with_context(|| home.path().display().to_string())?;
    if dry_run {
        return Ok(found);
    }

    for UnneededPath { path, .. } in &found {
        let removed = if path.is_dir() {
            fs::remove_dir_all(path)
        } else {
            fs::remove_file(path)
        };
        removed.with_context(|| path.display().to_string())?;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rotated_logs_and_removed_nodes_are_pruned() {
        let directory = tempfile::tempdir().unwrap();
        let home = ChainHome::new(Some(directory.path())).unwrap();
        let write = |name: &str| {
            let path = home.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "12345").unwrap();
        };
        let kept = [
            "home.json",
            "registry.log",
            "nodes/node1/data/node.key",
            "nodes/node1/log/node.log",
            "nodes/node3/data/blocks",
        ];
        let unneeded = [
            "nodes/node1/log/node.log.1",
            "nodes/node2/log/node.log",
            "nodes/node2/ports.json",
            "registry.log.1",
        ];
        kept.iter().chain(&unneeded).for_each(|name| write(name));

        let listed = prune(&home, true).unwrap();
        let expected = [
            ("nodes/node1/log/node.log.1", 5),
            ("nodes/node2", 10),
            ("registry.log.1", 5),
        ];
        let expected = expected.map(|(name, bytes)| UnneededPath {
            path: home.join(name),
            bytes,
        });
        assert_eq!(listed, expected);
        assert!(unneeded.iter().all(|name| home.join(name).exists()));
        assert_eq!(prune(&home, false).unwrap(), expected);
        assert!(!unneeded.iter().any(|name| home.join(name).exists()));
        assert!(kept.iter().all(|name| home.join(name).exists()));
        assert!(prune(&home, false).unwrap().is_empty());
    }

    #[test]
    fn prune_refuses_a_directory_that_holds_no_chain() {
        let directory = tempfile::tempdir().unwrap();
        let home = ChainHome::new(Some(directory.path())).unwrap();
        let foreign = home.join("nodes/theirs/log");
        fs::create_dir_all(&foreign).unwrap();
        assert!(prune(&home, false).is_err());
        assert!(foreign.exists() && !home.join("home.lock").exists());

        // The registry of the package's service has no description. Data on a disk that is away is still data.
        fs::create_dir_all(home.join("registry/store")).unwrap();
        std::os::unix::fs::symlink("/no/such/disk", home.join("nodes/theirs/data")).unwrap();
        assert!(prune(&home, false).unwrap().is_empty());
        assert!(foreign.exists());
    }
}
