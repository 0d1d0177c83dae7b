//! What replicas that share a store in etcd know of it and of each other. See docs/decisions/0041-registry-replicas.md.

pub mod alerts;
pub mod election;
pub mod lookout;
pub mod metrics;
pub mod witness;

use axolotl_common::tokens::TokenDerivationKey;
use axolotl_service::bearer::BearerToken;
use reqwest::Url;

use crate::etcd::EtcdError;

/// What a replica knows about who is active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This replica is.
    Own,
    /// Another one is, since this revision.
    Other(Url, u64),
    /// An election is under way.
    Vacant,
    /// etcd cannot be used, for this reason.
    Unknown(EtcdError),
}

/// Returns the secret that only holders of the authority key can derive.
pub fn secret(tokens: &TokenDerivationKey) -> BearerToken {
    tokens
        .replica_secret()
        .parse()
        .expect("64 hexadecimal digits are a token")
}
