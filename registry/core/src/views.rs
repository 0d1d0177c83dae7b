//! What the HTTP API shows of the state.

pub(crate) mod backup_sources;
pub(crate) mod damage;
pub(crate) mod discovery;
pub(crate) mod disks;
mod halt;
pub(crate) mod maintenance;
mod params;
mod proposals;
pub(crate) mod readiness;
pub(crate) mod status;
pub(crate) mod warnings;
