//! Handles present and former validators whose calls the registry refuses.
//!
//! The registry notes that such a node is running, and still gives it the proofs of the frontier,
//! from which the node learns that it must not vote. The answer does not depend on why the node was
//! refused, so a new kind of refusal cannot withhold the proofs by accident.

use axolotl_common::{
    Epoch,
    registry_api::{FrontierRequest, FrontierResponse, hold_sign_bytes},
};

use crate::{
    Now,
    kernel::{frontier, settings::CoreSettings, state::KernelState},
    mutant,
    types::{
        call::{CallError, VerifiedCaller},
        refusal::CallRefusal,
    },
};

/// Notes whether a registration or heartbeat was refused. `epoch` is the one that the node reports.
pub(crate) fn note_outcome(
    state: &mut KernelState,
    now: Now,
    signed: VerifiedCaller,
    epoch: Option<Epoch>,
    error: Option<&CallError>,
) {
    match (error, epoch) {
        (None, _) => state.refused_validators.note_accepted(&signed.key),
        // A replay says nothing about the node: anybody can resend a request that was accepted.
        (Some(CallError::Refused(CallRefusal::Replay { .. })), _) => {}
        (Some(_), Some(epoch)) if state.membership.has_named(&signed.key) => {
            state
                .refused_validators
                .note_refused(&state.membership, now, signed, epoch);
        }
        (Some(_), _) => {}
    }
}

/// Handles `POST /frontier`: returns the proofs of how far the chain has come.
///
/// # Errors
/// When the key is not known to have had a seat and needs no hold, or asks too often.
pub(crate) fn answer_frontier_request(
    state: &mut KernelState,
    settings: &CoreSettings,
    now: Now,
    signed: VerifiedCaller,
    request: FrontierRequest,
) -> Result<FrontierResponse, CallRefusal> {
    let key = &signed.key;
    let chain = state.membership.chain().ok_or(CallRefusal::UnknownKey)?;

    // Also answer the validators that the backup archive names: the store may be too old to know
    // them.
    let archive_ahead_of_store = state.backup_archive_reports.ahead_of(chain);
    let had_seat = chain.has_named(key)
        || archive_ahead_of_store.is_some_and(|end| end.frontier_validators.contains(key));

    // A validator that got its seat after the backup from which the chain was restarted is in no
    // record here, and can still fork the chain. So hold any key. A stranger learns only that its
    // epoch has ended: the proofs below are for the keys that they concern.
    let must_hold = frontier::must_hold_validator(state, request.epoch);
    let is_answered = had_seat || (must_hold && !mutant!(UnknownKeyNotHeld));
    if !is_answered || mutant!(RefusedShownNothing) {
        return Err(CallRefusal::UnknownKey);
    }

    if had_seat {
        state
            .refused_validators
            .note_refused(&state.membership, now, signed, request.epoch);
    }
    if !state.refused_validators.allow_frontier_request(now, key) {
        return Err(CallRefusal::TooMany);
    }

    // If the validator's epoch has ended, sign a hold: an order not to vote. The validator needs it
    // because it may be unable to verify any of the proofs.
    let chain_id = chain.genesis_document.chain().id.0;
    let hold = match request.starting_process_id {
        Some(process) if must_hold => {
            Some(settings.refusal_proof(&hold_sign_bytes(chain_id, key, &process)))
        }
        _ => None,
    };

    // Only a node with a seat gets the highest certificate. A former validator, which may have been
    // banned, may learn that its own epochs have ended, but not how the chain has continued.
    let has_seat = state.membership.has_or_gets_seat(key);
    let certificate = state.highest_certificate().filter(|_| has_seat);

    Ok(FrontierResponse {
        frontier_proofs: frontier::proofs_for(state, key, request.epoch),
        highest_certificate: certificate.cloned().map(Box::new),
        is_registry_reading_backup: state.backup_archive_reports.awaits_first_report(now),
        order_not_to_vote: hold,
        is_still_ordered_not_to_vote: frontier::keeps_holding(state, request.epoch),
    })
}
