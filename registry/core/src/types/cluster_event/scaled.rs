//! The message for an operator who changes the desired number of validators.

use std::fmt;

use axolotl_common::NodeId;

use crate::types::text::join_labels;

/// Smallest number of validators that tolerates the loss of one.
const MIN_FAULT_TOLERANT_VALIDATORS: usize = 4;

/// Writes the message of [`ClusterEvent::Scaled`](super::ClusterEvent::Scaled): the change, what
/// will delay it, and a warning if the result tolerates no failure.
pub(super) fn describe(
    f: &mut fmt::Formatter<'_>,
    have: usize,
    wanted: usize,
    failed: &[NodeId],
    delay_s: u64,
) -> fmt::Result {
    if wanted == have {
        write!(f, "{wanted} validators desired, currently {have}")?;
    } else {
        write!(
            f,
            "scaling from {have} to {wanted} validators, one at a time"
        )?;
    }
    if wanted < have {
        f.write_str(": the newest first, the leader last")?;
    }

    if wanted > have && !failed.is_empty() {
        write!(
            f,
            "; deferred until {} votes again or is replaced: the validator set does not grow while a validator is down",
            join_labels(failed, ", ")
        )?;
    }
    if wanted != have && delay_s > 0 {
        write!(
            f,
            "; each step takes effect after {delay_s} s, or once the holders of the offline keys approve it"
        )?;
    }

    if wanted < MIN_FAULT_TOLERANT_VALIDATORS {
        write!(
            f,
            "; with {wanted} validators any failure halts the chain until the node is back or the quorum is recovered; \
             tolerating one failure takes at least {MIN_FAULT_TOLERANT_VALIDATORS}"
        )?;
    }
    Ok(())
}
