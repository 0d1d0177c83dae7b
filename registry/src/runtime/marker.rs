//! The marker in the environment of a process by which a registry finds the processes that it started
//! (`/proc/<pid>/environ`, proc(5)).

use std::{
    ffi::{OsStr, OsString},
    io,
};

use axolotl_service::proc_fs::running;
use procfs::process::{Process, all_processes};

/// Variable with the store, the node and the start to which a process belongs.
pub(super) const MARKER: &str = "AXOLOTL_INSTANCE";
/// Variable with the digest of the settings that a process was started with.
pub(super) const DIGEST: &str = "AXOLOTL_SETTINGS_DIGEST";

/// Returns the value of [`DIGEST`] in a process.
pub(super) fn digest_of(pid: u32) -> Option<OsString> {
    let process = Process::new(pid.try_into().ok()?).ok()?;
    process.environ().ok()?.remove(OsStr::new(DIGEST))
}

/// The value of [`MARKER`]: `<store>/<node>/<generation>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) store: String,
    pub(super) node: axolotl_common::NodeId,
    pub(super) generation: u64,
}

impl std::fmt::Display for Marker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}/{}", self.store, self.node, self.generation)
    }
}

impl Marker {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('/');
        let (store, node, generation, None) =
            (parts.next()?, parts.next()?, parts.next()?, parts.next())
        else {
            return None;
        };
        Some(Self {
            store: store.to_owned(),
            node: node.parse().ok()?,
            generation: generation.parse().ok()?,
        })
    }
}

/// Returns pid, start time and marker of every running process with a marker of this store that leads its process
/// group (its own children inherit the marker, but not the lead).
///
/// # Errors
/// When `/proc` cannot be listed.
pub(super) fn find(store: &str) -> io::Result<Vec<(u32, u64, Marker)>> {
    let processes = all_processes().map_err(io::Error::other)?;
    let mut found: Vec<_> = processes
        .filter_map(|process| {
            let process = process.ok()?;
            // Unreadable: the process belongs to another user, or has ended meanwhile.
            let environ = process.environ().ok()?;
            let marker = Marker::parse(environ.get(OsStr::new(MARKER))?.to_str()?)?;
            let pid = u32::try_from(process.pid()).ok()?;
            let stat = running(pid)?;
            let ours = marker.store == store && stat.pgrp == process.pid();
            ours.then_some((pid, stat.starttime, marker))
        })
        .collect();
    found.sort_by_key(|(pid, ..)| *pid);
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_read_what_they_print() {
        let marker = Marker {
            store: "ab12".into(),
            node: "node3".parse().unwrap(),
            generation: 7,
        };
        assert_eq!(Marker::parse(&marker.to_string()), Some(marker));
        for bad in ["", "a/b", "a/node1/x/y", "a/node1/x"] {
            assert_eq!(Marker::parse(bad), None, "{bad:?}");
        }
    }
}
