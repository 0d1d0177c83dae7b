//! Gives up root in a container of the Compose file.
//!
//! Compose cannot look up the group of the Docker socket, so the services that use the socket start as root. They join its group
//! and become the image's user before they read any input.

use std::{
    fs, io,
    os::unix::fs::{FileTypeExt, MetadataExt},
};

use axolotl_tools::local::IMAGE_USER;
use rustix::{
    process::{Gid, Uid, geteuid, getgroups},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};

const SOCKET: &str = "/var/run/docker.sock";

/// Becomes the image's user, which clears all capabilities. These calls change one thread, so no other may exist yet.
pub(crate) fn drop_root() -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let mut groups = getgroups()?;
    groups.retain(|group| !group.is_root());
    let socket = fs::metadata(SOCKET)
        .ok()
        .filter(|socket| socket.file_type().is_socket());
    groups.extend(socket.map(|socket| Gid::from_raw(socket.gid())));
    let (user, group) = (Uid::from_raw(IMAGE_USER), Gid::from_raw(IMAGE_USER));
    set_thread_groups(&groups)?;
    set_thread_res_gid(group, group, group)?;
    Ok(set_thread_res_uid(user, user, user)?)
}
