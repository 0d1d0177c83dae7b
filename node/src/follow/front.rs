//! Adapters that put an embedded gateway in front of a follower's JSON-RPC server (decision 89).
//! Neither package depends on the other.

use std::{io, sync::Arc};

use axolotl_chain::Chain;
use axolotl_common::head_mark::HeadMark;
use axolotl_gateway::{
    EmbeddedConfig, EmbeddedGateway, EmbeddedMetrics, EmbeddedRequest, LocalNode, OldEndpoint,
};
use axolotl_rpc::{Front, FrontBackend, FrontRequest, StartFront};
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;

use super::Follower;
use crate::config::Config;

/// The gateway, as the server sees it.
struct EmbeddedGatewayAdapter(EmbeddedGateway);

impl Front for EmbeddedGatewayAdapter {
    fn answer(&self, request: FrontRequest<'_>) -> Option<BoxFuture<'static, Response>> {
        self.0.answer(EmbeddedRequest {
            body: request.body,
            headers: request.headers,
            client_address_chain: request.client,
            grant: request.grant,
            node: Arc::new(RpcBackendAdapter(request.backend)),
        })
    }
}

/// The server, as the gateway sees it.
struct RpcBackendAdapter(FrontBackend);

impl LocalNode for RpcBackendAdapter {
    fn answer(&self, body: Bytes, seen: HeadMark) -> BoxFuture<'static, Response> {
        Box::pin(self.0.clone().answer(body, seen))
    }
}

/// Returns a function that starts a follower's embedded gateway, or `None` for any other node.
pub(crate) fn front(
    config: &Config,
    follower: Option<Arc<Follower>>,
    chain: &Chain,
    metrics: EmbeddedMetrics,
) -> Option<StartFront> {
    let settings = config.follow_settings.as_ref()?;
    let follower = follower?;
    let certificate = config.rpc_tls.as_ref().map(|tls| tls.expiry().clone());

    let embedded = EmbeddedConfig {
        genesis_hash: chain.spec().chain.genesis_hash,
        chain_id: chain.spec().chain_id(),
        genesis_height: chain.origin(),
        access: config.rpc_access.clone(),
        cors_origins: config.rpc_cors_origins.clone(),
        client_nonce_cache_ttl: settings.client_nonce_cache_time,
        waits_for_finality: settings.should_sends_await_finality,
        old_chain_history_url: settings.pre_genesis_history_url.clone(),
        is_old_history_waived: config.is_old_history_waived,
        history_tls_trust: settings.tls_trust.clone(),
        history_proxy: settings.proxy_settings.clone(),
        fallback_history_upstreams: Arc::new(move || usable_upstreams(&follower)),
        max_history_answer_bytes: config.rpc_limits.max_response_bytes,
        max_history_logs: config.rpc_limits.max_logs_per_answer,
        certificate_expiry: certificate.unwrap_or_default(),
        metrics,
    };

    Some(Box::new(move |backend, connections| {
        let node = Arc::new(RpcBackendAdapter(backend));
        let gateway =
            EmbeddedGateway::start(embedded, node, connections).map_err(io::Error::other)?;
        Ok(Box::new(EmbeddedGatewayAdapter(gateway)))
    }))
}

/// Returns the upstreams that answer properly, the primary first.
fn usable_upstreams(follower: &Follower) -> Vec<OldEndpoint> {
    let usable = Vec::from_iter(follower.upstream_roster.lock().usable());
    usable
        .into_iter()
        .map(|index| follower.upstreams[index].endpoint.for_old_history())
        .collect()
}
