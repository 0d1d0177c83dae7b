//! The short form of what the authority signs, for signers that take only small messages (decision 77).
//!
//! Ed25519 needs the whole message, and a recovery's record has kilobytes. The short form stands for it by its kind, chain, number
//! and digest. The number is in the clear, so that a signer can still refuse a second record of one number.
//!
//! Either form proves the signature. Validators vote for a record in the short form only on a chain that has adopted it, since
//! earlier releases cannot verify that form.

use borsh::{BorshDeserialize, BorshSerialize};

use crate::{
    crypto::{PublicKey, Signature, domain, sign_bytes},
    ids::{ChainRef, Hash},
    mutant,
};

/// Version of the parameter records from which a release verifies the short form.
pub const SHORT_FORM_VERSION: u32 = 4;

/// The bytes over which a signature is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The whole message.
    Long,
    /// Its [`ShortForm`].
    Short,
}

impl Form {
    /// Returns [`Self::Short`] if the condition holds.
    pub fn short_if(is_short: bool) -> Self {
        if is_short { Self::Short } else { Self::Long }
    }
}

/// The kind of a message, with its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Subject {
    /// An epoch record.
    Record(ChainRef),
    /// A directive, with its chain id.
    Directive(u64),
}

/// What stands for a long message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct ShortForm {
    /// Kind and chain.
    pub subject: Subject,
    /// Number of the record or directive.
    pub number: u64,
    /// SHA-256 of the long form. Of a record that is [its hash](crate::EpochRecord::hash).
    pub digest: Hash,
}

impl ShortForm {
    /// Reads the signed bytes of a short form; `None` when they are something else.
    pub fn parse(message: &[u8]) -> Option<Self> {
        Self::try_from_slice(message.strip_prefix(domain::SHORT)?).ok()
    }
}

/// A record or directive, which can be signed in either form.
#[derive(Clone, Debug)]
pub struct Signable {
    pub(crate) subject: Subject,
    pub(crate) number: u64,
    pub(crate) long: Vec<u8>,
}

impl Signable {
    /// Returns the bytes to be signed.
    pub fn bytes(self, form: Form) -> Vec<u8> {
        match form {
            Form::Long => self.long,
            Form::Short => self.short(),
        }
    }

    /// Returns the form in which a key has signed; `None` if it has not.
    pub fn verify(&self, key: &PublicKey, signature: &Signature) -> Option<Form> {
        if key.verify(&self.long, signature) {
            return Some(Form::Long);
        }
        key.verify(&self.short(), signature).then_some(Form::Short)
    }

    fn short(&self) -> Vec<u8> {
        let long: &[u8] = if mutant!(ShortFormWithoutDigest) {
            &[]
        } else {
            &self.long
        };
        let short = ShortForm {
            subject: self.subject,
            number: self.number,
            digest: Hash::sha256(long),
        };
        sign_bytes(domain::SHORT, &short)
    }
}

#[cfg(test)]
mod tests;
