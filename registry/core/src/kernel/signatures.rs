//! Chooses the form in which the authority signs directives, and computes the size of the longest
//! message that it may have to sign.
//!
//! In the *long form* the authority signs a whole message, which may exceed the size limit of an
//! external signer. In the *short form* the signed bytes have a small, fixed size. See
//! docs/decisions/0077-short-signatures.md.

use axolotl_common::{
    PublicKey,
    recovery::max_recovery_message_bytes,
    registry_api::{Directive, SignedDirective},
    short_form::SignatureForm,
};

use super::{discovery, settings::CoreSettings, state::KernelState};

/// Returns the form in which the directives to a node are signed.
///
/// If the signer refuses a long list of peers, all directives behind that list are blocked. The
/// short form is therefore used at the first sign that the chain has adopted it, or is about to.
/// Otherwise the record that adopts it could not be sent, and a new store could not learn of that
/// record.
pub(crate) fn directive_form(
    state: &KernelState,
    settings: &CoreSettings,
    recipient: &PublicKey,
) -> SignatureForm {
    let Some(node) = state.nodes.by_key(recipient) else {
        return SignatureForm::Long;
    };

    let store_expects_short_form = match state.membership.chain() {
        Some(chain) => {
            let pending = chain.pending_epoch_record.as_ref();
            chain.uses_short_signatures()
                || pending.is_some_and(|signed| signed.record.enables_short_form())
        }
        None => settings.genesis_prefers_short_signatures(),
    };
    let node_reports_short_form = node
        .last_heartbeat()
        .and_then(|heartbeat| heartbeat.params.as_ref())
        .is_some_and(|params| params.newest().authority_signs_short_form);

    SignatureForm::short_if(store_expects_short_form || node_reports_short_form)
}

/// Returns the size in bytes of the longest message that healing may need signed. Returns `None` if
/// the chain uses the short form, or does not exist yet.
pub(crate) fn longest_message_bytes(state: &KernelState) -> Option<usize> {
    let chain = state.membership.chain()?;
    if chain.uses_short_signatures() {
        return None;
    }

    let peers = Directive::Peers {
        peers: discovery::peers(state),
    };
    let peer_list = SignedDirective::unsigned(0, PublicKey([0; 32]), 0, peers);
    let recovery_message_bytes = max_recovery_message_bytes(chain.validators_in_force.len());
    Some(recovery_message_bytes.max(peer_list.sign_bytes().len()))
}
