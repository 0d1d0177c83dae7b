//! Callers, and the errors of their calls.

use axolotl_common::{PublicKey, genesis::GenesisError, registry_api::RefusalProof};

use super::refusal::CallRefusal;

/// Signer and counter of a request. The signature was checked.
#[derive(Clone, Copy, Debug)]
pub struct Signed {
    /// The signer.
    pub key: PublicKey,
    /// Counter of the request.
    pub counter: u64,
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The caller is at fault, or called at the wrong time.
    #[error(transparent)]
    Refused(#[from] CallRefusal),
    /// Another process holds the caller's key.
    #[error("{refusal}")]
    OtherProcess {
        /// The refusal.
        refusal: CallRefusal,
        /// The authority's signature over the refusal.
        proof: Box<RefusalProof>,
    },
    /// The genesis that was built is invalid: a fault of this program, after which it ends.
    #[error("the generated genesis: {0}")]
    Genesis(#[from] GenesisError),
}
