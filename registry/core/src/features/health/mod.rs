//! Health: what is wrong now ([`conditions`], from `warnings`, `damage` and `halt`), and what the next failure would cause
//! ([`readiness`]). Healing reads none of it.

pub mod conditions;
pub(crate) mod damage;
pub(crate) mod deployment;
pub(crate) mod halt;
pub mod readiness;
pub(crate) mod view;
pub(crate) mod warnings;
