//! HTTP requests to one upstream. Each is bounded in size, and by a deadline or a minimum speed.

use std::{fmt, time::Duration};

use alloy_primitives::keccak256;
use axolotl_common::{Hash, PublicKey};
use axolotl_gateway::OldEndpoint;
use axolotl_network::{
    limits::{MAX_SYNC_RESPONSE_BYTES, SYNC_STREAM_TIMEOUT},
    speed::{ByteCounter, MinSpeed, TooSlow},
};
use axolotl_rpc::followers::protocol::{self, METHOD, SyncRequest};
use axolotl_service::{
    basic_auth,
    http_client::{self, read_body_counting},
    outbound::Route,
    rpc_access::TokenFile,
    url_secrets::{self, PrivateUrl, Secrets},
};
use axolotl_shares::{ClientPath, FORWARDED_FOR};
use borsh::BorshDeserialize;
use reqwest::{
    StatusCode,
    header::{AUTHORIZATION, HeaderValue},
    redirect::Policy,
};
use serde_json::{Value, json};

use super::response::{self, UpstreamRpcError};
use crate::config::FollowSettings;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// An idle connection is closed before the upstream does it, which is after 30 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The largest answer of a peer, in Base64 and its envelope.
pub(super) const MAX_SYNC_BYTES: usize = MAX_SYNC_RESPONSE_BYTES / 3 * 4 + (4 << 10);

/// Why an upstream is of no use at present. No variant has a secret of its URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Trouble {
    #[error("has not answered yet")]
    Unheard,
    #[error("is unreachable: {why}")]
    Unreachable { why: String },
    #[error("does not answer in time: {0}")]
    TooSlow(#[from] TooSlow),
    #[error("answers HTTP {status} ({quote:?})")]
    Status { status: StatusCode, quote: String },
    #[error("answers HTTP {0}; FOLLOW needs the JSON-RPC address of a gateway or node")]
    NoJsonRpc(StatusCode),
    #[error("refuses the token: {message}; check FOLLOW_TOKEN_FILE")]
    Unauthorized { message: String },
    #[error("refuses: {}", .0.message)]
    Refused(UpstreamRpcError),
    #[error("sends more than was asked for")]
    TooLarge,
    #[error("sends malformed responses")]
    Malformed,
    #[error(
        "has another chain, with the genesis hash {0}; check the URL and GENESIS_HASH, which is not the hash of block 0"
    )]
    OtherChain(Hash),
    #[error("is on another timeline")]
    OtherTimeline,
    #[error("withheld blocks that it announced")]
    Withheld,
    #[error("sent blocks or state that are not of this chain, or contradict TRUSTED_BLOCK")]
    Invalid,
}

/// What one request may take.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) time: Duration,
    pub(super) bytes: usize,
}

pub(super) struct Endpoint {
    http: reqwest::Client,
    /// As it was given, without credentials.
    url: String,
    credentials: Option<HeaderValue>,
    token: Option<TokenFile>,
    route: Route,
    secrets: Secrets,
    /// This follower, by which a gateway chooses its node.
    follower: String,
    /// Bytes of all answers to sync requests.
    pub(super) received_bytes: ByteCounter,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&url_secrets::shown(&self.url))
    }
}

pub(super) fn call(id: usize, method: &str, params: &Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params })
}

impl Endpoint {
    pub(super) fn all(settings: &FollowSettings, follower: &str) -> reqwest::Result<Vec<Self>> {
        let http = settings
            .outbound
            .apply(http_client::trusting(settings.trust.clone()))?
            .redirect(Policy::none())
            .tcp_nodelay(true)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build()?;
        let endpoint = |upstream: &PrivateUrl| {
            let given = upstream.reveal_parts();
            let (url, credentials) = basic_auth::split(given.as_str());
            let route = settings.outbound.route(given);
            Self {
                http: http.clone(),
                url,
                credentials,
                token: settings.token.clone(),
                secrets: route.secrets(),
                route,
                follower: follower.to_owned(),
                received_bytes: ByteCounter::default(),
            }
        };
        Ok(settings.upstreams.iter().map(endpoint).collect())
    }

    /// Returns the name under which sync knows it. It outlasts a restart, so that a state sync resumes.
    pub(super) fn key(&self) -> PublicKey {
        PublicKey(keccak256(&self.url).0)
    }

    /// Returns the credentials of its URL, or else the current token.
    fn authorization(&self) -> Option<HeaderValue> {
        let token = || Some(self.token.as_ref()?.outgoing()?.header());
        self.credentials.clone().or_else(token)
    }

    /// Returns what must not be quoted from its answers. A proxy may repeat the request in them,
    /// with the URL and the token.
    pub(super) fn current_secrets(&self) -> Secrets {
        match self.token.as_ref().and_then(TokenFile::outgoing) {
            Some(token) => self.secrets.clone().with(token.reveal()),
            None => self.secrets.clone(),
        }
    }

    /// Returns how the gateway's code asks it for blocks below the origin.
    pub(super) fn for_old_history(&self) -> OldEndpoint {
        OldEndpoint {
            http: self.http.clone(),
            url: self.url.clone(),
            authorization: self.authorization(),
            secrets: self.current_secrets(),
            route: self.route.clone().into(),
        }
    }

    /// Posts calls in the name of `clients`, the nearest last, and returns the body of the response.
    pub(super) async fn post(
        &self,
        calls: &Value,
        client: Option<ClientPath>,
        bounds: Bounds,
    ) -> Result<Vec<u8>, Trouble> {
        self.post_counting(calls, client, bounds, |_| {}).await
    }

    /// As [`Self::post`], and passes the length of each piece of the body to `count`.
    async fn post_counting(
        &self,
        calls: &Value,
        client: Option<ClientPath>,
        bounds: Bounds,
        count: impl Fn(usize),
    ) -> Result<Vec<u8>, Trouble> {
        let mut request = self.http.post(&self.url).json(calls).timeout(bounds.time);
        if let Some(authorization) = self.authorization() {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(client) = client {
            request = request.header(FORWARDED_FOR, client.to_header());
        }
        let unreachable = |error| Trouble::Unreachable {
            why: self.secrets.hide(&self.route.failure(&error)),
        };
        let response = request.send().await.map_err(unreachable)?;
        let status = response.status();
        let body = read_body_counting(response, bounds.bytes, count)
            .await
            .map_err(unreachable)?;
        if status.is_success() {
            return body.ok_or(Trouble::TooLarge);
        }
        let body = body.unwrap_or_default();
        let secrets = self.current_secrets();
        let refusal = response::refusal(&body, &secrets);
        if refusal.is_none()
            && let Some(why) = self.route.refusal(status)
        {
            return Err(Trouble::Unreachable { why });
        }
        let quote = refusal.map_or_else(|| secrets.quote(&body), |refusal| refusal.message);
        Err(match status {
            StatusCode::UNAUTHORIZED => Trouble::Unauthorized { message: quote },
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Trouble::NoJsonRpc(status),
            status => Trouble::Status { status, quote },
        })
    }

    /// Returns the borsh form of the answer to a request. A short answer must arrive within
    /// `period`, and a long one must keep the floor of speed in each period.
    pub(super) async fn sync_bytes(
        &self,
        request: &SyncRequest,
        period: Duration,
    ) -> Result<Vec<u8>, Trouble> {
        let call = call(
            1,
            METHOD,
            &json!([protocol::encode(request), self.follower]),
        );
        let bounds = Bounds {
            time: SYNC_STREAM_TIMEOUT,
            bytes: MAX_SYNC_BYTES,
        };

        let received = ByteCounter::default();
        let transfer = self.post_counting(&call, None, bounds, |bytes| {
            received.add(bytes);
            self.received_bytes.add(bytes);
        });
        let body = MinSpeed::floor(period)
            .download(self, &received, transfer)
            .await??;

        response::sync_answer(&body, &self.current_secrets())
    }

    pub(super) async fn sync<T: BorshDeserialize>(
        &self,
        request: &SyncRequest,
        period: Duration,
    ) -> Result<T, Trouble> {
        borsh::from_slice(&self.sync_bytes(request, period).await?).map_err(|_| Trouble::Malformed)
    }
}
