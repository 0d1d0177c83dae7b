//! `axolotl up --docker`: a chain of containers, from the program alone.
//!
//! The containers are Compose's, so that `docker compose stop node2` works on them. The Compose file and the recipe of the images
//! are built in.

pub(super) mod client;
pub(super) mod images;
pub(super) mod in_volume;
mod installation;
pub(super) mod project;
pub(super) mod running;
mod size;
pub(super) mod start;
pub(super) mod stop;
mod survivors;
mod volume_access;
pub(super) mod volumes;
