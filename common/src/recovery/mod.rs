//! The data and the checks by which a chain recovers from the loss of its quorum.
//!
//! The registry leads a recovery, and numbers each attempt with a [`Ballot`]. The steps are:
//!
//! 1. The surviving validators *seal*: they durably promise not to vote again in the epoch. Each
//!    then signs a [`Statement`] of its last block and its lock. A node refuses to seal while the
//!    chain may be alive ([`Veto`]), and obeys no outdated registry or ballot ([`Promises`]).
//! 2. The statements determine the *base*, the last block of the old epoch ([`Finding`]). The base
//!    is the highest final block that they report, or a locked block directly above that. The
//!    recovery *adopts* such a locked block, which makes it final.
//! 3. The registry writes a *draft*: an unsigned epoch record with the new validators, the
//!    statements and the base ([`Handover`]). Nodes *stage* the draft, that is, store it durably,
//!    and each answers with an [`Acknowledgement`].
//! 4. The registry signs the draft, and each node checks the record against its own chain
//!    ([`place_record`]).
//!
//! A *forced* recovery takes the same steps with too few survivors, after an operator has accepted
//! data loss. With no survivor at all, the chain needs a [`restart`].
//!
//! All checks are pure. The registry runs them to decide whether it may continue, each node repeats
//! them before it stages or accepts a record, and the simulator drives both. `docs/recovery.md`
//! explains why the protocol is safe.

pub mod ballot;
pub mod draft;
pub mod judge;
pub mod place;
pub mod promises;
pub mod restart;
#[cfg(test)]
mod size_tests;
pub mod statement;
#[cfg(test)]
mod tests;
pub mod veto;

pub use ballot::{Ballot, MAX_COUNTER_STEP, RegistryStart, StartId, counters_before};
pub use draft::{
    Acknowledgement, AcknowledgementFault, DraftError, Handover, adopting_set,
    check_acknowledgements, check_draft, check_witnesses, is_binding, recovery_message_bytes,
    witnesses,
};
pub use judge::{
    Finding, KNOWN_EPOCHS, Obstacle, Sets, condition_margin, fewest_survivors, judge, judge_forced,
    with_set,
};
pub use place::{
    Adopted, BlockFault, ChainView, CheckDraft, Conflict, ExecuteAdopted, MalformedRecord,
    Misplaced, PlaceError, Placed, Void, ends_epoch, place_draft, place_record,
};
pub use promises::{PromiseRefusal, Promises};
pub use restart::{RESTART_STEP, RestartFault, check_restart, old_validator, restart_record};
pub use statement::{SealNote, SignedStatement, StatedLock, Statement, StatementError};
pub use veto::{Sight, Veto, veto};
