//! The answer to an operator who changes the number of validators.

use std::fmt;

use axolotl_common::NodeId;

use crate::forming::names;

/// Smallest number of validators that tolerates the loss of one.
const BEARS_ONE_LOSS: usize = 4;

/// Writes [`Occurrence::Scaled`](super::Occurrence::Scaled).
pub(super) fn describe(
    f: &mut fmt::Formatter<'_>,
    have: usize,
    wanted: usize,
    failed: &[NodeId],
    delay_s: u64,
) -> fmt::Result {
    if wanted == have {
        write!(f, "{wanted} validators are wanted, and there are {have}")?;
    } else {
        write!(f, "{have} validators become {wanted}, one by one")?;
    }
    if wanted < have {
        f.write_str(": followers before the leader, the newest first")?;
    }
    if wanted > have && !failed.is_empty() {
        write!(
            f,
            "; deferred until {} votes again or is replaced: the number of validators is not raised while \
             one is failed",
            names(failed, ", ")
        )?;
    }
    if wanted != have && delay_s > 0 {
        write!(
            f,
            "; each step takes force after {delay_s} s, or once the holders of the offline keys approve it"
        )?;
    }
    if wanted < BEARS_ONE_LOSS {
        write!(
            f,
            "; with {wanted} validators every failure stops the chain until the node is back, \
             {BEARS_ONE_LOSS} is the smallest number that bears one"
        )?;
    }
    Ok(())
}
