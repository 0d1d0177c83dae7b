//! The kernel's handlers, one for each kind of input. A handler coordinates several parts of the
//! state, and changes them through their methods.

pub(crate) mod announce;
pub(crate) mod endorsing;
pub(crate) mod halts;
pub(crate) mod healing;
pub(crate) mod heartbeats;
pub(crate) mod instances;
pub(crate) mod inventory;
pub(crate) mod labels;
pub(crate) mod misconduct;
pub(crate) mod notices;
pub(crate) mod proposals;
pub(crate) mod records;
pub(crate) mod refused;
pub(crate) mod registrar;
pub(crate) mod registration;
mod revival;
pub(crate) mod streams;
