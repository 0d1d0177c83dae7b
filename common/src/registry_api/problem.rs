//! Errors of the registry and the node: RFC 9457 problem documents, and the kinds that programs act on.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    authority::Appointment,
    crypto::{PublicKey, Signature, domain, sign_bytes},
    ids::ProcessId,
};

/// The registry does not know the calling key: register (again).
pub const UNKNOWN_NODE: &str = "/problems/unknown-node";
/// A key that the registry does not know needs a token.
pub const JOIN_TOKEN: &str = "/problems/join-token";
/// The clocks differ too much.
pub const CLOCK: &str = "/problems/clock";
/// The registry has seen the request before, or a newer one of the same caller.
pub const REPLAY: &str = "/problems/replay";
/// Another process has the caller's key: that process is alive, or its directory was started more often. The
/// authority signs this refusal.
pub const OTHER_PROCESS: &str = "/problems/other-process";
/// The caller belongs to another chain than the registry's.
pub const OTHER_CHAIN: &str = "/problems/other-chain";
/// The registry's store is empty although a chain exists.
pub const STORE_LOST: &str = "/problems/store-lost";
/// The requested label belongs to a living node.
pub const LABEL_TAKEN: &str = "/problems/label-taken";
/// A number is outside its limits.
pub const LIMITS: &str = "/problems/limits";
/// The change would leave fewer living validators than their quorum.
pub const QUORUM: &str = "/problems/quorum";
/// The genesis is not formed yet.
pub const FORMING: &str = "/problems/forming";

/// RFC 9457 problem document: the body of every error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// URI reference that names the kind of problem.
    #[serde(rename = "type")]
    pub kind: String,
    /// Short name of the kind.
    pub title: String,
    /// HTTP status.
    pub status: u16,
    /// Stable code of the fault; finer than `type`.
    #[serde(default)]
    pub code: String,
    /// Data of the code; absent where the code says everything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub data: Option<serde_json::Value>,
    /// What is wrong with this request, and what to do, for people.
    #[serde(deserialize_with = "crate::text::read")]
    pub detail: String,
    /// With `/problems/other-process`: the authority's signature.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Box<RefusalProof>>,
}

/// Proof that the authority refuses a process, because another one has its key, or holds it as an old copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusalProof {
    /// The authority's signature over chain id, key and process.
    pub signature: Signature,
    /// The authority's appointment, unless its key is the one in the genesis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub appointment: Option<Box<Appointment>>,
}

/// Returns what the authority signs as its notice to a process that registers with `key`: another process has that key, and
/// this one must not act. A node accepts the notice only with this signature, because it shuts down on it.
pub fn refusal_sign_bytes(chain_id: u64, key: &PublicKey, process: &ProcessId) -> Vec<u8> {
    sign_bytes(domain::OTHER_PROCESS, &(chain_id, key, process))
}

/// Returns what the authority signs to keep a starting validator from voting. Nobody else must be able to do that without a proof.
pub fn hold_sign_bytes(chain_id: u64, key: &PublicKey, process: &ProcessId) -> Vec<u8> {
    sign_bytes(domain::HOLD, &(chain_id, key, process))
}

impl Problem {
    /// Returns whether the authority states that another process has the key of this one.
    pub fn refuses_process(
        &self,
        authority: &PublicKey,
        chain_id: u64,
        key: &PublicKey,
        process: &ProcessId,
    ) -> bool {
        let bytes = refusal_sign_bytes(chain_id, key, process);
        self.kind == OTHER_PROCESS
            && (self.proof.as_ref()).is_some_and(|proof| authority.verify(&bytes, &proof.signature))
    }
}
