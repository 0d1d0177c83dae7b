//! What a node sends to prove its head to a caller that knows only the genesis hash.
//!
//! The query is a parameter of `axolotl_status`, because that is the only method besides `eth_`
//! which a node must allow its gateway.

use serde::{Deserialize, Serialize};

use crate::{CommitCertificate, Epoch, SignedRecord, genesis::GenesisExcerpt};

/// A request for a [`HeadProof`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HeadProofQuery {
    /// The newest epoch whose validators the caller knows; `null` if it lacks the genesis too.
    #[serde(deserialize_with = "Option::deserialize")]
    pub proof_after: Option<Epoch>,
}

/// One page of the proof. A caller asks again until it has the epoch of the certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeadProof {
    /// The genesis, if the caller lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub genesis: Option<GenesisExcerpt>,
    /// The next records after the caller's epoch, oldest first.
    pub records: Vec<SignedRecord>,
    /// The certificate of the head. The genesis block has none, nor has an adopted block.
    pub certificate: Option<CommitCertificate>,
}
