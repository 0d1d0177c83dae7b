//! The tokens that admit nodes.

use std::collections::BTreeMap;

use axolotl_common::{PublicKey, tokens::TokenId};

use crate::types::{
    call::CallError,
    cluster_event::ClusterEvent,
    effect::Output,
    refusal::CallRefusal,
    rights::{Grant, MAX_TOKENS, ValidatorToken},
    stored::Write,
};

/// The join token and the tokens for validators.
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

    /// Returns what a token, which `key` has proven to have, allows; `None` when it allows nothing.
    pub fn grant(&self, token: &TokenId, key: &PublicKey, wall_ms: u64) -> Option<Grant> {
        if self.join_token.as_ref() == Some(token) {
            return Some(Grant::Connect);
        }
        if let TokenId::Instance(label) = token {
            return Some(Grant::Instance(label.clone()));
        }
        let known = self.issued.get(token)?;
        known.admits(key, wall_ms).then_some(Grant::Validate)
    }

    /// Binds a validator token to the first key that uses it.
    pub(crate) fn redeem(&mut self, id: &TokenId, key: PublicKey, out: &mut Output) {
        if let Some(token) = self
            .issued
            .get_mut(id)
            .filter(|token| token.used_by.is_none())
        {
            token.used_by = Some(key);
            out.persist(Write::Token(token.clone()));
        }
    }

    /// Replaces the join token.
    pub(crate) fn rotate(&mut self, fresh: TokenId, out: &mut Output) {
        out.persist(Write::JoinToken(fresh.clone()));
        self.join_token = Some(fresh);
        out.event(&ClusterEvent::JoinTokenReplaced);
    }

    /// Issues a token for one validator, and drops those that expired.
    pub(crate) fn issue(
        &mut self,
        token: ValidatorToken,
        out: &mut Output,
    ) -> Result<(), CallError> {
        let wall_ms = out.at.wall_ms;
        for (id, _) in self
            .issued
            .extract_if(.., |_, token| token.has_expired(wall_ms))
        {
            out.persist(Write::RevokeToken(id));
        }
        if self
            .issued
            .values()
            .filter(|token| token.used_by.is_none())
            .count()
            >= MAX_TOKENS
        {
            return Err(CallRefusal::TooManyTokens.into());
        }
        out.persist(Write::Token(token.clone()));
        out.event(&ClusterEvent::TokenIssued {
            id: token.id.clone(),
        });
        self.issued.insert(token.id.clone(), token);
        Ok(())
    }

    /// Revokes a validator token. A node that used it keeps its right.
    pub(crate) fn revoke(&mut self, id: &TokenId, out: &mut Output) -> Result<(), CallError> {
        if self.issued.remove(id).is_none() {
            return Err(CallRefusal::NoSuchToken { id: id.clone() }.into());
        }
        out.persist(Write::RevokeToken(id.clone()));
        out.event(&ClusterEvent::TokenRevoked { id: id.clone() });
        Ok(())
    }
}
