//! The health of the chain: what is wrong now, and what the next failure would cause.
//!
//! [`conditions`] answers the first question, from the findings of `warnings`, `damage` and `halt`.
//! [`readiness`] answers the second. Both only report: healing does not depend on them.

pub mod conditions;
pub(crate) mod damage;
pub(crate) mod deployment;
pub(crate) mod halt;
pub mod readiness;
pub(crate) mod view;
pub(crate) mod warnings;
