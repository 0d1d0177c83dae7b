//! Calls about the tokens with which nodes join.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{crypto::PublicKey, ids::NodeId, tokens::TokenId};

/// Body of `POST /tokens`, which issues a token with which one node may become a validator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenRequest {
    /// The only node key that may use the token. If absent, any one key may use it.
    #[serde(rename = "key", default, skip_serializing_if = "Option::is_none")]
    pub bound_node_key: Option<PublicKey>,
    /// Seconds within which the token must be used; ten years at most.
    #[serde(default = "one_day_s")]
    pub valid_for_s: u64,
}

/// Limit on [`TokenRequest::valid_for_s`].
pub const MAX_TOKEN_LIFETIME_S: u64 = 10 * 365 * 86_400;

fn one_day_s() -> u64 {
    86_400
}

/// Answer to a call that issues a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenIssued {
    /// ID of the token. It does not include the secret.
    pub id: TokenId,
}

/// Answer to `GET /tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokensResponse {
    /// ID of the token with which any node may connect.
    pub join_token: Option<TokenId>,
    /// The tokens with which a node may become a validator.
    #[serde(rename = "validators")]
    pub validator_tokens: Vec<TokenStatus>,
}

/// A token with which one node may become a validator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenStatus {
    /// ID of the token. It does not include the secret.
    pub id: TokenId,
    /// The only node key that may use the token, if the token is bound to one.
    #[serde(rename = "key")]
    pub bound_node_key: Option<PublicKey>,
    /// The time before which the token must be used, RFC 3339.
    #[serde(rename = "expires")]
    pub expires_at: String,
    /// Label of the node that used the token.
    pub used_by: Option<NodeId>,
}
