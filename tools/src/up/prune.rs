//! `axolotl prune`: removes what a chain on this machine does not need any more.
//!
//! That is what nobody else removes: older log files, and what is left of nodes whose data the registry has removed. The data
//! itself is the registry's to remove, which knows what needs it (`axolotl nodes prune`).

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_service::log_files;
use serde::Serialize;

use crate::local::{
    home::Home,
    members::{self, Role},
};

/// Something that is not needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Unneeded {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
}

/// Returns the length of a file, or of all files below a directory.
fn size(path: &Path) -> io::Result<u64> {
    let data = fs::symlink_metadata(path)?;
    if !data.is_dir() {
        return Ok(data.len());
    }
    fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum()
}

/// Returns what is not needed in a home.
fn find(home: &Home) -> io::Result<Vec<Unneeded>> {
    let mut paths = vec![
        log_files::older(&home.join("registry.log")),
        log_files::older(&home.join("gateway.log")),
        log_files::older(&home.join("supervisor.log")),
    ];
    let running = members::of(home);
    let nodes = match fs::read_dir(home.join("nodes")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        nodes => Some(nodes?),
    };
    for node in nodes.into_iter().flatten() {
        let node = node?.path();
        let runs = |member: &members::Member| {
            member.role == Role::Node && member.directory.starts_with(&node)
        };
        // The registry makes `data` first and removes it last; the number of a removed node is never used again.
        // A link to a disk that is not mounted now is there, too.
        let has_data = fs::symlink_metadata(node.join("data")).is_ok();
        let is_gone = node.join("log").is_dir() && !has_data;
        if is_gone && !running.iter().any(runs) {
            paths.push(node);
        } else {
            paths.push(log_files::older(&node.join("log/node.log")));
        }
    }
    paths.sort();
    paths.retain(|path| path.exists());
    let unneeded = |path: PathBuf| -> io::Result<Unneeded> {
        let bytes = size(&path)?;
        Ok(Unneeded { path, bytes })
    };
    paths.into_iter().map(unneeded).collect()
}

/// Removes what is not needed in a home, unless it is only to be listed. Returns what that is.
///
/// # Errors
/// When the directory is no home of a chain, or something cannot be looked at or removed.
pub(super) fn prune(home: &Home, dry_run: bool) -> anyhow::Result<Vec<Unneeded>> {
    home.check_readable()?;
    // Other programs have directories `nodes` with logs, too. The package's service has a registry and no description.
    let is_chain = home.is_marked() || home.has_store();
    ensure!(
        is_chain || !home.path().exists(),
        "{}: it holds no chain, and is left alone; specify a chain's home with --home",
        home.path().display()
    );
    let _lock = (!dry_run).then(|| home.lock("prune")).transpose()?;
    let found = find(home).with_context(|| home.path().display().to_string())?;
    for Unneeded { path, .. } in found.iter().filter(|_| !dry_run) {
        let removed = match path.is_dir() {
            true => fs::remove_dir_all(path),
            false => fs::remove_file(path),
        };
        removed.with_context(|| path.display().to_string())?;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_needed_stays() {
        let directory = tempfile::tempdir().unwrap();
        let home = Home::new(Some(directory.path())).unwrap();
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
        let expected = expected.map(|(name, bytes)| Unneeded {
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
    fn only_a_chain_is_pruned() {
        let directory = tempfile::tempdir().unwrap();
        let home = Home::new(Some(directory.path())).unwrap();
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
