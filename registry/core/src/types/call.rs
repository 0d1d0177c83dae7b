//! Callers, and the errors of their calls.

use axolotl_common::{PublicKey, genesis::GenesisError, registry_api::SignedStopOrNoVoteOrder};

use super::refusal::CallRefusal;

/// The sender of a request whose signature has been verified.
#[derive(Clone, Copy, Debug)]
pub struct VerifiedCaller {
    /// The key that signed the request.
    pub key: PublicKey,
    /// The signed counter of the request, by which replays are detected.
    pub request_counter: u64,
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
        refusal: CallRefusal,
        /// The authority's signature over the refusal.
        proof: Box<SignedStopOrNoVoteOrder>,
    },
    /// The registry has built an invalid genesis. That is a bug, and the registry exits.
    #[error("the generated genesis: {0}")]
    Genesis(#[from] GenesisError),
}
