//! Rights of nodes: who may connect, and who may be given a seat among the validators.
//!
//! | a node | connects | may be a validator |
//! |---|---|---|
//! | whose key an epoch has named | yes | yes |
//! | that the registry's runtime runs, by its instance's token | yes | yes |
//! | with a token for validators, which one key can use | yes | yes |
//! | whose key is in the settings, or that an operator approved | with the join token | yes |
//! | with the join token, or while registration is open | yes | no |
//!
//! A key that signed two conflicting messages never votes again, even if it is approved. An operator may revoke the
//! right to be a validator. It is checked wherever validators are chosen: for the genesis, for planned records and for
//! recoveries.

use axolotl_common::{NodeId, PublicKey, tokens::TokenId};
use serde::{Deserialize, Serialize};

/// Most tokens for validators at a time; expired ones do not count. Each admits one validator.
pub const MAX_TOKENS: usize = axolotl_common::membership::MAX_MEMBERS;

/// Decision about a node's right to be a validator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// None: the node has the right only if it follows from other facts.
    #[default]
    Undecided,
    /// An operator approved the node, or it came with a token for validators.
    Approved,
    /// An operator revoked the right.
    Revoked,
}

/// What the token of a registration allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Grant {
    /// To connect, and to follow the chain.
    Connect,
    /// To become a validator, too.
    Validate,
    /// The same, for as long as the registry's runtime has this instance. Whether it has may be found out later.
    Instance(NodeId),
}

/// A token with which one key may become a validator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidatorToken {
    /// The token, without its secret.
    pub id: TokenId,
    /// The only key that may use the token, if the operator named one.
    pub key: Option<PublicKey>,
    /// Wall clock, milliseconds since 1970, from which a key that has not used the token cannot use it.
    pub expires_ms: u64,
    /// The key that used the token.
    pub used_by: Option<PublicKey>,
}

impl ValidatorToken {
    pub(crate) fn admits(&self, key: &PublicKey, wall_ms: u64) -> bool {
        let is_bound = self.key.is_none_or(|bound| bound == *key);
        match self.used_by {
            Some(user) => user == *key,
            None => is_bound && !self.has_expired(wall_ms),
        }
    }

    /// Whether no key can use the token any more for the first time.
    pub fn has_expired(&self, wall_ms: u64) -> bool {
        self.used_by.is_none() && wall_ms >= self.expires_ms
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::KeyPair;

    use super::*;

    #[test]
    fn a_token_for_validators_admits_one_key() {
        let (one, two) = (PublicKey([1; 32]), PublicKey([2; 32]));
        let token = ValidatorToken {
            id: TokenId::Issued([7; 8]),
            key: None,
            expires_ms: 1_000,
            used_by: None,
        };
        assert!(token.admits(&one, 999) && !token.admits(&one, 1_000));
        let bound = ValidatorToken {
            key: Some(one),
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
