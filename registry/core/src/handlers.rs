//! One handler for each kind of input. Handlers coordinate the parts of the state, through their methods.

pub(crate) mod announce;
pub(crate) mod disks;
pub(crate) mod endorsing;
pub(crate) mod halts;
pub(crate) mod healing;
pub(crate) mod heartbeats;
pub(crate) mod instances;
pub(crate) mod inventory;
pub(crate) mod maintenance;
pub(crate) mod misconduct;
pub(crate) mod monitoring;
pub(crate) mod notices;
pub(crate) mod operator;
pub(crate) mod planning;
pub(crate) mod proposals;
pub(crate) mod records;
pub(crate) mod registrar;
pub(crate) mod registration;
mod revival;
pub(crate) mod scaling;
pub(crate) mod streams;
pub(crate) mod upgrading;
