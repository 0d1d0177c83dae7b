//! The tokens that admit nodes.
//!
//! The *join token* lets any number of nodes connect. A *validator token* is issued by an operator,
//! and lets one key become a validator.

use std::collections::BTreeMap;

use axolotl_common::{PublicKey, sim_assert, tokens::TokenId};

use crate::types::{
    call::CallError,
    cluster_event::ClusterEvent,
    effect::EffectCollector,
    refusal::CallRefusal,
    rights::{AdmissionTokenRights, MAX_TOKENS, ValidatorToken},
    stored::StoreWrite,
};

/// The join token and the validator tokens.
#[derive(Clone, Debug)]
pub struct AdmissionTokens {
    join_token: Option<TokenId>,
    validator_tokens: BTreeMap<TokenId, ValidatorToken>,
}

impl AdmissionTokens {
    pub(crate) fn restored(
        join_token: Option<TokenId>,
        validator_tokens: BTreeMap<TokenId, ValidatorToken>,
    ) -> Self {
        Self {
            join_token,
            validator_tokens,
        }
    }

    /// Returns the token with which any node may connect.
    pub fn join_token(&self) -> Option<&TokenId> {
        self.join_token.as_ref()
    }

    /// Returns the tokens with which nodes may become validators.
    pub fn issued(&self) -> &BTreeMap<TokenId, ValidatorToken> {
        &self.validator_tokens
    }

    /// Returns what a token allows `key` to do, or `None` if it allows nothing. The caller has
    /// checked that the owner of `key` possesses the token.
    pub fn grant(
        &self,
        token: &TokenId,
        key: &PublicKey,
        wall_ms: u64,
    ) -> Option<AdmissionTokenRights> {
        if self.join_token.as_ref() == Some(token) {
            return Some(AdmissionTokenRights::Connect);
        }
        if let TokenId::Instance(label) = token {
            return Some(AdmissionTokenRights::Instance(label.clone()));
        }

        let validator_token = self.validator_tokens.get(token)?;
        validator_token
            .admits(key, wall_ms)
            .then_some(AdmissionTokenRights::Validate)
    }

    /// Binds a validator token to the first key that uses it.
    pub(crate) fn redeem(&mut self, id: &TokenId, key: PublicKey, out: &mut EffectCollector) {
        sim_assert!(
            self.grant(id, &key, out.input_time.wall_ms) == Some(AdmissionTokenRights::Validate),
            "a token is redeemed only by a key that it admits"
        );

        if let Some(token) = self.validator_tokens.get_mut(id)
            && token.used_by.is_none()
        {
            token.used_by = Some(key);
            out.persist(StoreWrite::Token(token.clone()));
        }
    }

    /// Replaces the join token.
    pub(crate) fn rotate_join_token(&mut self, new_token: TokenId, out: &mut EffectCollector) {
        out.persist(StoreWrite::JoinToken(new_token.clone()));
        self.join_token = Some(new_token);
        out.event(&ClusterEvent::JoinTokenReplaced);
    }

    /// Issues a validator token, and drops the tokens that have expired.
    pub(crate) fn issue(
        &mut self,
        token: ValidatorToken,
        out: &mut EffectCollector,
    ) -> Result<(), CallError> {
        let wall_ms = out.input_time.wall_ms;
        let expired_tokens = self
            .validator_tokens
            .extract_if(.., |_, token| token.has_expired(wall_ms));
        for (id, _) in expired_tokens {
            out.persist(StoreWrite::RevokeToken(id));
        }

        let unused_tokens = self
            .validator_tokens
            .values()
            .filter(|token| token.used_by.is_none());
        if unused_tokens.count() >= MAX_TOKENS {
            return Err(CallRefusal::TooManyTokens.into());
        }

        out.persist(StoreWrite::Token(token.clone()));
        out.event(&ClusterEvent::TokenIssued {
            id: token.id.clone(),
        });
        self.validator_tokens.insert(token.id.clone(), token);
        Ok(())
    }

    /// Revokes a validator token. A node that has already used the token stays approved.
    pub(crate) fn revoke(
        &mut self,
        id: &TokenId,
        out: &mut EffectCollector,
    ) -> Result<(), CallError> {
        if self.validator_tokens.remove(id).is_none() {
            return Err(CallRefusal::NoSuchToken { id: id.clone() }.into());
        }
        out.persist(StoreWrite::RevokeToken(id.clone()));
        out.event(&ClusterEvent::TokenRevoked { id: id.clone() });
        Ok(())
    }
}
