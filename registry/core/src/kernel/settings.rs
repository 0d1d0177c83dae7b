//! The settings of a registry process, and the signer that holds the authority key.

use axolotl_common::{
    Appointment, EpochRecord, KeyPair, PublicKey, Signature, SignedRecord,
    genesis::GenesisTemplate, registry_api::SignedStopOrNoVoteOrder,
};

use crate::types::rules::ClusterRules;

/// Settings that do not change while the process runs.
#[derive(Debug)]
pub struct CoreSettings {
    /// The limits, timings and policies by which the core decides.
    pub rules: ClusterRules,
    /// The template from which this registry forms a genesis.
    pub genesis_template: GenesisTemplate,
    /// Signs with the authority key.
    pub authority_signer: AuthoritySigner,
    /// The appointment of the authority key; `None` if the genesis names that key.
    pub authority_appointment: Option<Box<Appointment>>,
}

impl CoreSettings {
    /// Signs the notice that a node's process is refused, or must not vote.
    pub(crate) fn refusal_proof(&self, notice: &[u8]) -> Box<SignedStopOrNoVoteOrder> {
        Box::new(SignedStopOrNoVoteOrder {
            signature: self.authority_signer.sign(notice),
            signer_appointment: self.authority_appointment.clone(),
        })
    }

    /// Returns whether a chain that this registry forms uses the short form of signed messages,
    /// provided that its validators support it. With an external signer that is the default.
    pub(crate) fn genesis_prefers_short_signatures(&self) -> bool {
        let has_external_signer = matches!(self.authority_signer, AuthoritySigner::Outside(_));
        self.genesis_template
            .short_signatures()
            .unwrap_or(has_external_signer)
    }

    /// Signs a record. `message` is the encoding of the record in the form that its chain requires.
    pub(super) fn sign(&self, message: &[u8], record: EpochRecord) -> SignedRecord {
        let signature = self.authority_signer.sign(message);
        SignedRecord {
            authority_appointment: self.authority_appointment.clone(),
            ..record.with_signature(signature)
        }
    }
}

/// The holder of the authority key: this process, or an external signer.
///
/// If this process has the key, every message is signed in the turn that decides it. The core does
/// not wait for an external signer either. It puts [`Signature::MISSING`] into the message, and the
/// caller has the message signed before it leaves the process.
///
/// An epoch record is made durable before it is signed externally, so that no crash can lead to two
/// records with one number. The record is sent to nodes once
/// [`SigningInputs::add_signature`](crate::SigningInputs::add_signature) has supplied its
/// signature.
#[derive(Debug)]
pub enum AuthoritySigner {
    /// This process has the authority key.
    Key(KeyPair),
    /// An external signer has the private key that belongs to this public key.
    Outside(PublicKey),
}

impl AuthoritySigner {
    /// Returns the authority's public key.
    pub fn public(&self) -> PublicKey {
        match self {
            Self::Key(key) => key.public(),
            Self::Outside(key) => *key,
        }
    }

    /// Signs a message. Returns [`Signature::MISSING`] if the signer is external.
    pub fn sign(&self, message: &[u8]) -> Signature {
        match self {
            Self::Key(key) => key.sign(message),
            Self::Outside(_) => Signature::MISSING,
        }
    }
}

impl From<KeyPair> for AuthoritySigner {
    fn from(key: KeyPair) -> Self {
        Self::Key(key)
    }
}
