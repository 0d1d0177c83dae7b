//! The environment variable by which a registry finds the processes that it started. It is read
//! from `/proc/<pid>/environ`; see proc(5).

use std::{
    ffi::{OsStr, OsString},
    io,
};

use axolotl_service::proc_fs::running;
use procfs::process::{Process, all_processes};

/// The variable that names the store, the node and the spawn attempt to which a process belongs.
pub(super) const MARKER: &str = "AXOLOTL_INSTANCE";
/// Variable with the digest of the settings that a process was started with.
pub(super) const DIGEST: &str = "AXOLOTL_SETTINGS_DIGEST";

/// Returns the value of [`DIGEST`] in a process.
pub(super) fn digest_of(pid: u32) -> Option<OsString> {
    let process = Process::new(pid.try_into().ok()?).ok()?;
    process.environ().ok()?.remove(OsStr::new(DIGEST))
}

/// The value of [`MARKER`]: `<store>/<node>/<spawn attempt>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InstanceMarker {
    pub(super) store_id: String,
    pub(super) node: axolotl_common::NodeId,
    pub(super) spawn_attempt: u64,
}

impl std::fmt::Display for InstanceMarker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}/{}", self.store_id, self.node, self.spawn_attempt)
    }
}

impl InstanceMarker {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('/');
        let (store, node, spawn_attempt, None) =
            (parts.next()?, parts.next()?, parts.next()?, parts.next())
        else {
            return None;
        };
        Some(Self {
            store_id: store.to_owned(),
            node: node.parse().ok()?,
            spawn_attempt: spawn_attempt.parse().ok()?,
        })
    }
}

/// Returns the pid, start time and marker of every running node process of this store.
///
/// Only leaders of a process group count, because a node's own children inherit its marker.
///
/// # Errors
/// When `/proc` cannot be listed.
pub(super) fn find(store: &str) -> io::Result<Vec<(u32, u64, InstanceMarker)>> {
    let processes = all_processes().map_err(io::Error::other)?;
    let mut found: Vec<_> = processes
        .filter_map(|process| {
            let process = process.ok()?;
            // The environment is unreadable if the process belongs to another user or has exited.
            let environ = process.environ().ok()?;
            let marker = InstanceMarker::parse(environ.get(OsStr::new(MARKER))?.to_str()?)?;
            let pid = u32::try_from(process.pid()).ok()?;
            let stat = running(pid)?;

            let is_own_store = marker.store_id == store;
            let is_group_leader = stat.pgrp == process.pid();
            (is_own_store && is_group_leader).then_some((pid, stat.starttime, marker))
        })
        .collect();
    found.sort_by_key(|(pid, ..)| *pid);
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_ownership_markers_round_trip_and_malformed_ones_are_rejected() {
        let marker = InstanceMarker {
            store_id: "ab12".into(),
            node: "node3".parse().unwrap(),
            spawn_attempt: 7,
        };
        assert_eq!(InstanceMarker::parse(&marker.to_string()), Some(marker));
        for bad in ["", "a/b", "a/node1/x/y", "a/node1/x"] {
            assert_eq!(InstanceMarker::parse(bad), None, "{bad:?}");
        }
    }
}
