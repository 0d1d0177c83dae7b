//! Which form of a message the authority signs, and how long that may get (decision 77).

use axolotl_common::{
    PublicKey,
    recovery::max_recovery_message_bytes,
    registry_api::{Directive, SignedDirective},
    short_form::{SHORT_FORM_VERSION, SignatureForm},
};

use super::{
    discovery, membership::chain::TrackedChain, settings::CoreSettings, state::KernelState,
};

/// Returns the form of the directives to a node.
///
/// A signer that refuses a long list of peers blocks the directives behind it. So the form is short as soon as anything shows that
/// the chain has it or is about to: otherwise neither the adopting record could be sent, nor a new store learn of it.
pub(crate) fn directive_form(
    state: &KernelState,
    settings: &CoreSettings,
    to: &PublicKey,
) -> SignatureForm {
    let Some(node) = state.nodes.by_key(to) else {
        return SignatureForm::Long;
    };
    let reported = node
        .live
        .beat
        .as_ref()
        .and_then(|(_, beat)| beat.params.as_ref());
    let has_or_gets = |chain: &TrackedChain| {
        let pending = chain.pending.as_ref();
        chain.signs_short() || pending.is_some_and(|signed| signed.record.enables_short_form())
    };
    let chain = state.membership.chain();
    let is_due = chain.map_or_else(|| settings.founds_short(), has_or_gets)
        || reported.is_some_and(|params| params.newest().short_signatures);
    SignatureForm::short_if(is_due && node.record.versions.params >= SHORT_FORM_VERSION)
}

/// Returns the size of the longest message that healing may need signed; `None` if every message is short.
pub(crate) fn longest_message(state: &KernelState) -> Option<usize> {
    let chain = state.membership.chain();
    let validators = chain.filter(|chain| !chain.signs_short())?.validators.len();
    let peers = Directive::Peers {
        peers: discovery::peers(state),
    };
    let list = SignedDirective::unsigned(0, PublicKey([0; 32]), 0, peers);
    Some(max_recovery_message_bytes(validators).max(list.sign_bytes().len()))
}
