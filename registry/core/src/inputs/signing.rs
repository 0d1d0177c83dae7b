//! The exchange with an external signer of the authority: see
//! [`AuthoritySigner::Outside`](crate::AuthoritySigner::Outside).

use axolotl_common::{
    Epoch, PublicKey, Signature, registry_api::Notice, short_form::SignatureForm,
};

use super::RegistryCore;
use crate::{
    Now,
    kernel::signatures,
    types::effect::{ClockReadings, InputOutcome},
};

/// The exchange with an external signer. [`RegistryCore::signing`] returns this handle.
#[derive(Debug)]
pub struct SigningInputs<'a> {
    pub(super) core: &'a mut RegistryCore,
}

impl SigningInputs<'_> {
    /// Returns the number of the record that waits for its signature, and the bytes to be signed.
    pub fn unsigned_record(&self, now: Now) -> Option<(Epoch, Vec<u8>)> {
        let state = &self.core.cluster.kernel;
        if !state.holds_lease(now) {
            return None;
        }

        let chain = state.membership.chain()?;
        let record = &chain.unsigned_record()?.record;
        Some((record.number, chain.bytes_to_sign(record)))
    }

    /// Adds the signature of the record with this number. The record is then sent to the nodes.
    pub fn add_signature(
        &mut self,
        at: ClockReadings,
        number: Epoch,
        signature: Signature,
    ) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            let authority = core.authority_key();
            let state = &mut core.cluster.kernel;
            if state.holds_lease(at.monotonic_now) {
                state
                    .membership
                    .put_signature(&authority, number, signature, out);
            }
        })
    }

    /// Returns the form in which directives to a node are signed now.
    pub fn directive_form(&self, to: &PublicKey) -> SignatureForm {
        signatures::directive_form(&self.core.cluster.kernel, &self.core.settings, to)
    }

    /// Returns the chain id that notices to a process are signed with.
    pub fn chain_id(&self) -> u64 {
        let chain = self.core.cluster.kernel.membership.chain();
        chain.map_or(0, |chain| chain.genesis_document.chain().id.0)
    }

    /// Returns the size of the longest message that healing may need signed; `None` if every
    /// message is short.
    pub fn longest_message_size(&self) -> Option<usize> {
        signatures::longest_message_bytes(&self.core.cluster.kernel)
    }

    /// Records the size of a message that the signer refuses although it signs short ones, with the
    /// signer's answer; `None` if it refuses none.
    pub fn set_size_limit(&mut self, refused: Option<(usize, Notice)>) {
        self.core.shell_reports.signer_refused_size_and_answer = refused;
    }

    /// Records why the signer is unavailable; `None` when it signs.
    pub fn set_fault(&mut self, fault: Option<Notice>) {
        self.core.signing_fault = fault;
    }
}
