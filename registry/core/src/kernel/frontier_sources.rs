//! What the registry knows of the [frontier](axolotl_common::frontier). [`crate::kernel::frontier`] draws the conclusions.
//!
//! | Witness | Knows | Stops |
//! |---|---|---|
//! | `certificates` | the highest certificate of each epoch, verified and stored | any validator that verifies it; a recovery below it |
//! | `archives` | where each archive ends, as its archiver reports it | starting validators, healing and archiving |

pub(crate) mod archives;
pub(crate) mod certificates;
