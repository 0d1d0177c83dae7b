//! The short form of the records and directives that the authority signs, for signers that accept
//! only small messages. See docs/decisions/0077-short-signatures.md.
//!
//! Ed25519 signs the whole message, called the *long form*, and a recovery record has kilobytes.
//! The *short form* replaces the message by its kind, chain, number and digest. The number stays
//! readable, so that a signer can still refuse to sign two records with the same number.
//!
//! A signature over either form authenticates the message. But outside verifiers may know only the
//! long form, so validators vote for a record in the short form only on a chain that has adopted it.

use borsh::{BorshDeserialize, BorshSerialize};

use crate::{
    crypto::{PublicKey, Signature, domain, sign_bytes},
    ids::{ChainRef, Hash},
    mutant,
};

/// The lowest [`PARAMS_VERSION`](crate::params::PARAMS_VERSION) of a release that can verify the
/// short form.
pub const SHORT_FORM_VERSION: u32 = 4;

/// Which form of a message a signature covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureForm {
    /// The whole message.
    Long,
    /// The message's [`ShortSigningPayload`].
    Short,
}

impl SignatureForm {
    /// Returns [`Self::Short`] if the condition holds.
    pub fn short_if(is_short: bool) -> Self {
        if is_short { Self::Short } else { Self::Long }
    }
}

/// The kind of a signed message, and the chain that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum SignedMessageSubject {
    /// An epoch record.
    Record(ChainRef),
    /// A directive, with its chain id.
    Directive(u64),
}

/// The summary that is signed instead of a long message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct ShortSigningPayload {
    /// Kind and chain of the message.
    pub subject: SignedMessageSubject,
    /// Number of the record or directive.
    pub epoch_or_directive_number: u64,
    /// SHA-256 of the long form. For a record, this is [its hash](crate::EpochRecord::hash).
    pub full_payload_digest: Hash,
}

impl ShortSigningPayload {
    /// Reads the signed bytes of a short form; `None` when they are something else.
    pub fn parse(message: &[u8]) -> Option<Self> {
        Self::try_from_slice(message.strip_prefix(domain::SHORT)?).ok()
    }
}

/// A record or directive, which can be signed in either form.
#[derive(Clone, Debug)]
pub struct SignableMessage {
    pub(crate) subject: SignedMessageSubject,
    pub(crate) epoch_or_directive_number: u64,
    pub(crate) full_signing_payload: Vec<u8>,
}

impl SignableMessage {
    /// Returns the bytes to be signed.
    pub fn bytes(self, form: SignatureForm) -> Vec<u8> {
        match form {
            SignatureForm::Long => self.full_signing_payload,
            SignatureForm::Short => self.short(),
        }
    }

    /// Returns the form over which `signature` is a valid signature of `key`; `None` if it is valid
    /// for neither form.
    pub fn verify(&self, key: &PublicKey, signature: &Signature) -> Option<SignatureForm> {
        if key.verify(&self.full_signing_payload, signature) {
            return Some(SignatureForm::Long);
        }
        key.verify(&self.short(), signature)
            .then_some(SignatureForm::Short)
    }

    fn short(&self) -> Vec<u8> {
        let long: &[u8] = if mutant!(ShortFormWithoutDigest) {
            &[]
        } else {
            &self.full_signing_payload
        };
        let short = ShortSigningPayload {
            subject: self.subject,
            epoch_or_directive_number: self.epoch_or_directive_number,
            full_payload_digest: Hash::sha256(long),
        };
        sign_bytes(domain::SHORT, &short)
    }
}

#[cfg(test)]
mod tests;
