//! Settings of one process, and the signer of the authority.

use axolotl_common::{
    Appointment, EpochRecord, KeyPair, PublicKey, Signature, SignedRecord,
    genesis::GenesisTemplate, registry_api::RefusalProof,
};

use crate::types::rules::Rules;

/// Settings that do not change while the process runs.
#[derive(Debug)]
pub struct CoreSettings {
    /// Settings of the rules.
    pub rules: Rules,
    /// What a genesis formed here is made from.
    pub genesis: GenesisTemplate,
    /// What signs for the authority.
    pub authority: AuthoritySigner,
    /// Its appointment by the offline keys, unless the key is the one in the genesis.
    pub appointment: Option<Box<Appointment>>,
}

impl CoreSettings {
    /// Signs the notice that a process is refused or held.
    pub(crate) fn refusal_proof(&self, notice: &[u8]) -> Box<RefusalProof> {
        Box::new(RefusalProof {
            signature: self.authority.sign(notice),
            appointment: self.appointment.clone(),
        })
    }

    /// Whether a chain that is formed here takes the short form of signatures, if its validators know it.
    pub(crate) fn founds_short(&self) -> bool {
        let is_outside = matches!(self.authority, AuthoritySigner::Outside(_));
        self.genesis.short_signatures().unwrap_or(is_outside)
    }

    /// Signs a record, by the message that its chain requires.
    pub(super) fn sign(&self, message: &[u8], record: EpochRecord) -> SignedRecord {
        let signature = self.authority.sign(message);
        SignedRecord {
            appointment: self.appointment.clone(),
            ..record.with_signature(signature)
        }
    }
}

/// What signs for the authority.
///
/// With the key, everything is signed in the turn that decides it. Without it the core decides as quickly, and gives out
/// [`Signature::MISSING`]: the caller has that signed before it leaves the process. A record is durable before, so that its number
/// has one content whatever happens meanwhile; it is sent once
/// [`SigningInputs::add_signature`](crate::SigningInputs::add_signature) has its signature.
#[derive(Debug)]
pub enum AuthoritySigner {
    /// The authority key.
    Key(KeyPair),
    /// Somebody outside, who has the key with this public half.
    Outside(PublicKey),
}

impl AuthoritySigner {
    /// Returns the public half of the authority key.
    pub fn public(&self) -> PublicKey {
        match self {
            Self::Key(key) => key.public(),
            Self::Outside(key) => *key,
        }
    }

    /// Signs a message, or leaves that to the caller.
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
