//! Calls of operators: see the methods of `Core` with the same names.

use axolotl_common::{
    ForkChange, NodeId,
    params::ParamsRequest,
    recovery::StartId,
    registry_api::{
        EndorsementRequest, MAX_TOKEN_LIFETIME_S, Notice, OwnerChange, PlanResponse,
        RecoverRequest, TokenIssued, TokenRequest, TokensResponse, UpgradeRequest,
    },
    tokens::TokenId,
};
use axolotl_registry_core::{
    Signed,
    instance::Instance,
    types::{
        node::Leaving,
        rights::{Standing, ValidatorToken},
        upgrade::UpgradeChange,
    },
};

use super::{Registry, ServiceError, wall_ms};

/// Calls of operators. Each returns the decision.
impl Registry {
    /// `POST /scale`.
    pub async fn scale(&self, target: usize) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.scale(at, target)).await
    }

    /// `POST /upgrade`. `release` is the requested one, as the runtime starts it.
    pub async fn upgrade(
        &self,
        request: UpgradeRequest,
        release: String,
    ) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.upgrade(at, &request, release))
            .await
    }

    /// `POST /upgrade/pause`, `/upgrade/resume` and `/upgrade/abort`.
    pub async fn change_upgrade(
        &self,
        change: UpgradeChange,
    ) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.change_upgrade(at, change))
            .await
    }

    /// `POST /scale`: sets the number of observers that run at least.
    pub async fn scale_observers(&self, requested: usize) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.scale_observers(at, requested))
            .await
    }

    /// `POST /forks` and `DELETE /forks`.
    pub async fn change_forks(&self, change: ForkChange) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.change_forks(at, change))
            .await
    }

    /// `POST /params`.
    pub async fn set_params(&self, request: ParamsRequest) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.set_params(at, request))
            .await
    }

    /// `DELETE /params`.
    pub async fn cancel_params(&self) -> Result<PlanResponse, ServiceError> {
        self.call(|core, at| core.cancel_params(at)).await
    }

    /// `POST /owners`.
    pub async fn change_owners(&self, change: OwnerChange) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.change_owners(at, change))
            .await
    }

    /// `POST /endorsements`.
    pub async fn endorse(&self, request: EndorsementRequest) -> Result<Notice, ServiceError> {
        self.call(move |core, at| core.endorse(at, request)).await
    }

    /// Takes a node out of the validators and then stops it.
    pub async fn leave(&self, label: NodeId, how: Leaving) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.leave(at, &label, how)).await
    }

    /// As [`Self::leave`], for a node that asks for itself.
    pub async fn leave_itself(
        &self,
        signed: Signed,
        label: NodeId,
    ) -> Result<PlanResponse, ServiceError> {
        self.of_node(&signed.key)
            .call(move |core, at| core.leave_itself(at, signed, &label))
            .await
    }

    /// `POST /nodes/{id}/start`.
    pub async fn start_node(&self, label: NodeId) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.start_node(at, &label)).await
    }

    /// `POST /nodes/{id}/kill`. Returns the decision, and the instance that the runtime is to kill.
    pub async fn kill(&self, label: NodeId) -> Result<(PlanResponse, Instance), ServiceError> {
        let killed = self.call(move |core, at| core.kill(at, &label)).await?;
        self.confirm_writer().await?;
        Ok(killed)
    }

    /// `POST /nodes/{id}/approve` and `/revoke`.
    pub async fn decide(
        &self,
        label: NodeId,
        standing: Standing,
    ) -> Result<PlanResponse, ServiceError> {
        self.call(move |core, at| core.decide(at, &label, standing))
            .await
    }

    /// `GET /tokens`.
    pub async fn tokens(&self) -> Result<TokensResponse, ServiceError> {
        self.run(|owned, _| Ok(owned.core.tokens_shown())).await
    }

    /// `POST /tokens`: issues a token for a validator. Returns its id.
    pub async fn issue_token(&self, request: TokenRequest) -> Result<TokenIssued, ServiceError> {
        let id = TokenId::generate();
        let valid_for_s = request.valid_for_s.min(MAX_TOKEN_LIFETIME_S);
        let token = ValidatorToken {
            id: id.clone(),
            key: request.key,
            expires_ms: wall_ms() + valid_for_s * 1_000,
            used_by: None,
        };
        self.call(move |core, at| core.issue_token(at, token))
            .await?;
        Ok(TokenIssued { id })
    }

    /// `DELETE /tokens/{id}`.
    pub async fn revoke_token(&self, id: TokenId) -> Result<(), ServiceError> {
        self.call(move |core, at| core.revoke_token(at, &id)).await
    }

    /// `POST /tokens/rotate`: replaces the join token, and its file. Returns the new token's id.
    pub async fn rotate_join_token(&self) -> Result<TokenIssued, ServiceError> {
        let id = TokenId::generate();
        self.run(move |owned, outside| {
            let outcome = owned.core.rotate_join_token(outside.at(), id.clone());
            owned.settle(outside, outcome)?;
            outside.publish_join_token(&owned.core)?;
            Ok(TokenIssued { id })
        })
        .await
    }

    /// `POST /shutdown`.
    pub async fn shut_down(&self) -> Result<Notice, ServiceError> {
        self.input(|core, at| core.shut_down(at)).await
    }

    /// `POST /recover`. When this answers, the operator's decision is durable.
    pub async fn recover(&self, request: RecoverRequest) -> Result<Notice, ServiceError> {
        let fresh = StartId::generate();
        self.call(move |core, at| core.grant_recovery(at, &request, fresh))
            .await
    }
}
