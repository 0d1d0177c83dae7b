//! The registry's sources of knowledge about the [frontier](axolotl_common::frontier).
//! [`crate::kernel::frontier`] draws the conclusions.
//!
//! | Source | What it provides | What that can stop |
//! |---|---|---|
//! | `certificates` | the highest certificate of each epoch, verified and stored | any validator that verifies it; a recovery below it |
//! | `archives` | where each archive ends, as its archiver reports it | starting validators, healing and archiving; with a later timeline, answers to clients |

pub(crate) mod archives;
pub(crate) mod certificates;
