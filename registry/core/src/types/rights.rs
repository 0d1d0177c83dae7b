//! Rights of nodes: who may connect, and who may be given a seat among the validators.
//!
//! | a node | may connect | may be a validator |
//! |---|---|---|
//! | whose key has been in a validator set | yes | yes |
//! | that the registry's runtime runs, as proved by its instance's token | yes | yes |
//! | with a validator token, which only one key can use | yes | yes |
//! | whose key is in the settings, or that an operator approved | with the join token | yes |
//! | with the join token, which all nodes share, or while registration is open | yes | no |
//!
//! A key that signed two conflicting messages never votes again, even if it is approved. An
//! operator may revoke the right to be a validator. That right is checked wherever validators are
//! chosen: for the genesis, for planned records and for recoveries.

use axolotl_common::{NodeId, PublicKey, tokens::TokenId};
use serde::{Deserialize, Serialize};

/// Limit on the validator tokens, each of which admits one validator. Expired ones do not count.
pub const MAX_TOKENS: usize = axolotl_common::membership::MAX_MEMBERS;

/// An operator's decision on whether a node may become a validator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeatApproval {
    /// There is no decision. The node may still have the right for another reason in the
    /// [module's table](self).
    #[default]
    Undecided,
    /// An operator approved the node, or the node registered with a validator token.
    Approved,
    /// An operator revoked the right.
    Revoked,
}

/// The rights that a node gets from the token with which it registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmissionTokenRights {
    /// The node may connect and follow the chain.
    Connect,
    /// The node may also become a validator.
    Validate,
    /// The node may become a validator for as long as the registry's runtime has the instance with
    /// this label. The registry may learn only later whether the runtime has it.
    Instance(NodeId),
}

/// A token with which one key may become a validator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidatorToken {
    /// The token, without its secret.
    pub id: TokenId,
    /// The only key that may use the token, if the operator named one.
    #[serde(rename = "key")]
    pub bound_node_key: Option<PublicKey>,
    /// When the token expires if no key has used it, in milliseconds since 1970.
    #[serde(rename = "expires_ms")]
    pub expires_if_unused_at_ms: u64,
    /// The key that used the token.
    pub used_by: Option<PublicKey>,
}

impl ValidatorToken {
    /// Returns whether `key` may register with this token. The key that has used the token may use
    /// it again at any time, since the response to its registration may have been lost.
    pub(crate) fn admits(&self, key: &PublicKey, wall_ms: u64) -> bool {
        let is_key_allowed = self.bound_node_key.is_none_or(|only_key| only_key == *key);
        match self.used_by {
            Some(user) => user == *key,
            None => is_key_allowed && !self.has_expired(wall_ms),
        }
    }

    /// Returns whether the token has expired unused. A used token never expires.
    pub fn has_expired(&self, wall_ms: u64) -> bool {
        self.used_by.is_none() && wall_ms >= self.expires_if_unused_at_ms
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::KeyPair;

    use super::*;

    #[test]
    fn a_validator_token_admits_one_key_and_expires_only_if_unused() {
        let (one, two) = (PublicKey([1; 32]), PublicKey([2; 32]));
        let token = ValidatorToken {
            id: TokenId::Issued([7; 8]),
            bound_node_key: None,
            expires_if_unused_at_ms: 1_000,
            used_by: None,
        };
        assert!(token.admits(&one, 999) && !token.admits(&one, 1_000));
        let bound = ValidatorToken {
            bound_node_key: Some(one),
            ..token.clone()
        };
        assert!(bound.admits(&one, 0) && !bound.admits(&two, 0));
        let used = ValidatorToken {
            used_by: Some(KeyPair::from_seed(&[3; 32]).public()),
            ..token
        };
        let user = used.used_by.unwrap();
        assert!(
            used.admits(&user, 5_000),
            "the same node again, after a lost answer"
        );
        assert!(!used.admits(&one, 0));
    }
}
