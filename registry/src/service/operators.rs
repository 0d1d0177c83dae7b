//! Calls of operators that need randomness, a file or a fencing check.

use axolotl_common::{
    NodeId,
    recovery::StartId,
    registry_api::{
        AcceptedChangeResponse, MAX_TOKEN_LIFETIME_S, Notice, RecoverRequest, TokenIssued,
        TokenRequest,
    },
    tokens::TokenId,
};
use axolotl_registry_core::{instance::Instance, types::rights::ValidatorToken};

use super::{Registry, ServiceError, wall_ms};

/// Calls of operators. Each returns the decision.
impl Registry {
    /// `POST /nodes/{id}/kill`. Returns the decision, and the instance that the runtime is to kill.
    pub async fn kill(
        &self,
        label: NodeId,
    ) -> Result<(AcceptedChangeResponse, Instance), ServiceError> {
        let killed = self
            .call(move |core, at| core.admin().kill(at, &label))
            .await?;
        self.confirm_writer().await?;
        Ok(killed)
    }

    /// `POST /tokens`: issues a token for a validator. Returns its id.
    pub async fn issue_token(&self, request: TokenRequest) -> Result<TokenIssued, ServiceError> {
        let id = TokenId::generate();
        let valid_for_s = request.valid_for_s.min(MAX_TOKEN_LIFETIME_S);
        let token = ValidatorToken {
            id: id.clone(),
            bound_node_key: request.bound_node_key,
            expires_if_unused_at_ms: wall_ms() + valid_for_s * 1_000,
            used_by: None,
        };
        self.call(move |core, at| core.admin().issue_token(at, token))
            .await?;
        Ok(TokenIssued { id })
    }

    /// `POST /tokens/rotate`: replaces the join token, and its file. Returns the new token's id.
    pub async fn rotate_join_token(&self) -> Result<TokenIssued, ServiceError> {
        let id = TokenId::generate();
        self.run(move |owned, outside| {
            let outcome = owned
                .core
                .admin()
                .rotate_join_token(outside.clocks(), id.clone());
            owned.settle(outside, outcome)?;
            outside.publish_join_token(&owned.core)?;
            Ok(TokenIssued { id })
        })
        .await
    }

    /// `POST /recover`. When this answers, the operator's decision is durable.
    pub async fn recover(&self, request: RecoverRequest) -> Result<Notice, ServiceError> {
        let new_start_id = StartId::generate();
        self.call(move |core, at| core.admin().grant_recovery(at, &request, new_start_id))
            .await
    }
}
