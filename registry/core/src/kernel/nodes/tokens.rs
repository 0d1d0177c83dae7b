//! The tokens that admit nodes.
//!
//! The *join token* lets any number of nodes connect. A *validator token* is issued by an operator,
//! and lets one key become a validator.

use std::collections::BTreeMap;

use axolotl_common::{PublicKey, sim_assert, tokens::TokenId};

use crate::types::{
    call::CallError,
    cluster_event::ClusterEvent,
    effect::Output,
    refusal::CallRefusal,
    rights::{Grant, MAX_TOKENS, ValidatorToken},
    stored::Write,
};

/// The join token and the validator tokens.
#[derive(Clone, Debug)]
pub struct Tokens {
    join_token: Option<TokenId>,
    issued: BTreeMap<TokenId, ValidatorToken>,
}

impl Tokens {
    pub(crate) fn restored(
        join_token: Option<TokenId>,
        issued: BTreeMap<TokenId, ValidatorToken>,
    ) -> Self {
        Self { join_token, issued }
    }

    /// Returns the token with which any node may connect.
    pub fn join_token(&self) -> Option<&TokenId> {
        self.join_token.as_ref()
    }

    /// Returns the tokens with which nodes may become validators.
    pub fn issued(&self) -> &BTreeMap<TokenId, ValidatorToken> {
        &self.issued
    }

    /// Returns what a token allows `key` to do, or `None` if it allows nothing. The caller has
    /// checked that the owner of `key` possesses the token.
    pub fn grant(&self, token: &TokenId, key: &PublicKey, wall_ms: u64) -> Option<Grant> {
        if self.join_token.as_ref() == Some(token) {
            return Some(Grant::Connect);
        }
        if let TokenId::Instance(label) = token {
            return Some(Grant::Instance(label.clone()));
        }

        let validator_token = self.issued.get(token)?;
        validator_token
            .admits(key, wall_ms)
            .then_some(Grant::Validate)
    }

    /// Binds a validator token to the first key that uses it.
    pub(crate) fn redeem(&mut self, id: &TokenId, key: PublicKey, out: &mut Output) {
        sim_assert!(
            self.grant(id, &key, out.at.wall_ms) == Some(Grant::Validate),
            "a token is redeemed only by a key that it admits"
        );

        if let Some(token) = self.issued.get_mut(id)
            && token.used_by.is_none()
        {
            token.used_by = Some(key);
            out.persist(Write::Token(token.clone()));
        }
    }

    /// Replaces the join token.
    pub(crate) fn rotate(&mut self, new_token: TokenId, out: &mut Output) {
        out.persist(Write::JoinToken(new_token.clone()));
        self.join_token = Some(new_token);
        out.event(&ClusterEvent::JoinTokenReplaced);
    }

    /// Issues a validator token, and drops the tokens that have expired.
    pub(crate) fn issue(
        &mut self,
        token: ValidatorToken,
        out: &mut Output,
    ) -> Result<(), CallError> {
        let wall_ms = out.at.wall_ms;
        let expired_tokens = self
            .issued
            .extract_if(.., |_, token| token.has_expired(wall_ms));
        for (id, _) in expired_tokens {
            out.persist(Write::RevokeToken(id));
        }

        let unused_tokens = self.issued.values().filter(|token| token.used_by.is_none());
        if unused_tokens.count() >= MAX_TOKENS {
            return Err(CallRefusal::TooManyTokens.into());
        }

        out.persist(Write::Token(token.clone()));
        out.event(&ClusterEvent::TokenIssued {
            id: token.id.clone(),
        });
        self.issued.insert(token.id.clone(), token);
        Ok(())
    }

    /// Revokes a validator token. A node that has already used the token stays approved.
    pub(crate) fn revoke(&mut self, id: &TokenId, out: &mut Output) -> Result<(), CallError> {
        if self.issued.remove(id).is_none() {
            return Err(CallRefusal::NoSuchToken { id: id.clone() }.into());
        }
        out.persist(Write::RevokeToken(id.clone()));
        out.event(&ClusterEvent::TokenRevoked { id: id.clone() });
        Ok(())
    }
}
