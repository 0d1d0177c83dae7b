//! What the registry does for a validator that it refuses: it shows the frontier, and notes the call.
//!
//! The answer does not depend on why the node was refused, so no new reason can withhold the proofs.

use axolotl_common::{
    Epoch,
    registry_api::{FrontierRequest, FrontierResponse, hold_sign_bytes},
};

use crate::{
    Now,
    kernel::{frontier, settings::CoreSettings, state::KernelState},
    mutant,
    types::{
        call::{CallError, Signed},
        refusal::CallRefusal,
    },
};

/// Notes the outcome of a registration or heartbeat of a node in `epoch`.
pub(crate) fn note_outcome(
    state: &mut KernelState,
    now: Now,
    signed: Signed,
    epoch: Option<Epoch>,
    error: Option<&CallError>,
) {
    match (error, epoch) {
        (None, _) => state.refused_validators.note_accepted(&signed.key),
        // Anybody can cause this refusal, with a copy of an accepted request.
        (Some(CallError::Refused(CallRefusal::Replay { .. })), _) => {}
        (Some(_), Some(epoch)) if state.membership.has_named(&signed.key) => {
            state
                .refused_validators
                .note(&state.membership, now, signed, epoch);
        }
        (Some(_), _) => {}
    }
}

/// Handles `POST /frontier`.
///
/// # Errors
/// When the key has never had a seat, or asks too often.
pub(crate) fn show_frontier(
    state: &mut KernelState,
    settings: &CoreSettings,
    now: Now,
    signed: Signed,
    request: FrontierRequest,
) -> Result<FrontierResponse, CallRefusal> {
    let key = &signed.key;
    let chain = state.membership.chain().ok_or(CallRefusal::UnknownKey)?;

    // The store may be too old to know a validator of the archive's epoch.
    let later_archive = state.archives.ahead_of(chain);
    let had_seat =
        chain.has_named(key) || later_archive.is_some_and(|end| end.validators.contains(key));
    if !had_seat || mutant!(RefusedShownNothing) {
        return Err(CallRefusal::UnknownKey);
    }

    state
        .refused_validators
        .note(&state.membership, now, signed, request.epoch);
    if !state.refused_validators.count_request(now, key) {
        return Err(CallRefusal::TooMany);
    }

    let chain_id = chain.document.chain().id.0;
    let hold = request
        .process
        .filter(|_| frontier::holds(state, request.epoch))
        .map(|process| settings.refusal_proof(&hold_sign_bytes(chain_id, key, &process)));

    // A barred node learns that its epochs have ended, but not how the chain went on.
    let has_seat = state.membership.has_or_gets_seat(key);
    let certificate = state.certified().filter(|_| has_seat);

    Ok(FrontierResponse {
        proofs: frontier::proofs_for(state, key, request.epoch),
        certificate: certificate.cloned().map(Box::new),
        reads_archive: state.archives.is_awaited(now),
        hold,
        held: frontier::keeps_holding(state, request.epoch),
    })
}
