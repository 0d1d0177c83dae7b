//! What the HTTP API shows of the state.

mod params;
pub(crate) mod proposals;
pub(crate) mod status;
