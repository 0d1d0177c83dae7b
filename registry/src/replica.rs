//! Coordination of registry replicas that share a store in etcd.
//!
//! See docs/decisions/0041-registry-replicas.md.

pub mod alerts;
pub mod election;
pub mod lookout;
pub mod metrics;
pub mod witness;

use axolotl_common::tokens::TokenDerivationKey;
use axolotl_service::bearer::BearerToken;
use reqwest::Url;

use crate::etcd::EtcdError;

/// Which replica is active, as far as this replica knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This replica is active.
    Own,
    /// The replica at this URL has been active since this etcd revision.
    Other(Url, u64),
    /// An election is under way.
    Vacant,
    /// etcd cannot be used, for this reason.
    Unknown(EtcdError),
}

/// Returns the secret that replicas share. Only holders of the authority key can derive it.
pub fn secret(tokens: &TokenDerivationKey) -> BearerToken {
    tokens
        .replica_secret()
        .parse()
        .expect("64 hexadecimal digits are a token")
}
