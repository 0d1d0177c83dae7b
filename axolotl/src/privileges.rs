//! Gives up root in a container of the Compose file.
//!
//! Compose cannot look up the group of the Docker socket, so the services that use the socket start
//! as root. They join the socket's group and become the image's user before they read any input.

use std::{
    fs, io,
    os::unix::fs::{FileTypeExt, MetadataExt},
};

use axolotl_tools::local::IMAGE_USER;
use rustix::{
    process::{Gid, Uid, geteuid, getgroups},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};

const DOCKER_SOCKET: &str = "/var/run/docker.sock";

/// Switches to the image's user, which clears all capabilities.
///
/// Call this before any other thread exists: the system calls change only the calling thread.
pub(crate) fn drop_root() -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }

    // Leave root's group, and join the group of the Docker socket if the socket is mounted.
    let mut groups = getgroups()?;
    groups.retain(|group| !group.is_root());
    let socket = fs::metadata(DOCKER_SOCKET)
        .ok()
        .filter(|socket| socket.file_type().is_socket());
    groups.extend(socket.map(|socket| Gid::from_raw(socket.gid())));

    // Change the user last, because only root may change the groups.
    let user = Uid::from_raw(IMAGE_USER);
    let group = Gid::from_raw(IMAGE_USER);
    set_thread_groups(&groups)?;
    set_thread_res_gid(group, group, group)?;
    Ok(set_thread_res_uid(user, user, user)?)
}
