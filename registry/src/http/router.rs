//! The routes, and the layers that all calls share.

use std::future::ready;

use axolotl_service::{
    http_server::Connection,
    rpc_access::{Grant, TokenFile},
};
use axum::{
    Router,
    body::{Body, Bytes, HttpBody},
    extract::{Request, State},
    http::{Method, StatusCode, Uri, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use futures::StreamExt;
use tracing::Instrument;
use utoipa::openapi::OpenApi;
use utoipa_axum::{router::OpenApiRouter, routes};

use super::{
    Api, REQUEST_TIMEOUT,
    admission::RequestPermit,
    audit::socket_peer,
    backups,
    call::{self, OnControlSocket, Signer},
    control, dashboard,
    error::{ApiError, RequestFault},
    events, failures, forks, genesis, history, host, live, maintenance, monitoring, nodes,
    operator, owners, params, probes, status, targets, upgrades,
};

fn table() -> OpenApiRouter<Api> {
    OpenApiRouter::with_openapi(crate::openapi::head())
        .routes(routes!(nodes::register))
        .routes(routes!(nodes::frontier))
        .routes(routes!(nodes::discover))
        .routes(routes!(nodes::health, nodes::heartbeat))
        .routes(routes!(failures::consensus_failure))
        .routes(routes!(failures::disk_full))
        .routes(routes!(control::control))
        .merge(
            OpenApiRouter::new()
                .routes(routes!(control::answers))
                .layer(call::answer_limit()),
        )
        .routes(routes!(status::status))
        .routes(routes!(genesis::genesis))
        .routes(routes!(genesis::summary))
        .routes(routes!(status::membership))
        .routes(routes!(events::events))
        .routes(routes!(live::live))
        .routes(routes!(monitoring::samples))
        .routes(routes!(monitoring::incidents))
        .routes(routes!(operator::scale))
        .routes(routes!(operator::drain))
        .routes(routes!(operator::delete))
        .routes(routes!(operator::start))
        .routes(routes!(operator::kill))
        .routes(routes!(operator::approve))
        .routes(routes!(operator::revoke))
        .routes(routes!(operator::prune))
        .routes(routes!(operator::tokens, operator::issue_token))
        .routes(routes!(operator::rotate_token))
        .routes(routes!(operator::revoke_token))
        .routes(routes!(operator::recover))
        .routes(routes!(operator::backup))
        .routes(routes!(backups::registry))
        .routes(routes!(backups::sources))
        .routes(routes!(backups::snapshot))
        .routes(routes!(backups::blocks))
        .routes(routes!(backups::progress))
        .routes(routes!(backups::archives, backups::forget_archives))
        .routes(routes!(backups::disown))
        .routes(routes!(backups::success))
        .routes(routes!(backups::failure))
        .routes(routes!(history::offer))
        .merge(
            OpenApiRouter::new()
                .routes(routes!(history::answer))
                .layer(call::history_limit()),
        )
        .routes(routes!(history::read))
        .routes(routes!(history::loss))
        .routes(routes!(operator::shutdown))
        .routes(routes!(maintenance::begin))
        .routes(routes!(maintenance::end))
        .routes(routes!(upgrades::upgrade))
        .routes(routes!(upgrades::pause))
        .routes(routes!(upgrades::resume))
        .routes(routes!(upgrades::abort))
        .routes(routes!(forks::activate, forks::cancel))
        .routes(routes!(owners::propose))
        .routes(routes!(owners::endorse))
        .routes(routes!(params::set_params, params::cancel_params))
        .routes(routes!(probes::livez))
        .routes(routes!(probes::healthz))
        .routes(routes!(probes::readyz))
        .routes(routes!(probes::metrics))
        .routes(routes!(targets::targets))
        .routes(routes!(dashboard::page))
}

/// Returns the OpenAPI document of all calls.
pub fn document() -> OpenApi {
    crate::openapi::complete(table().into_openapi())
}

/// Returns the router of the service.
pub fn router(api: Api) -> Router {
    let (router, document) = table().split_for_parts();
    let document = crate::openapi::complete(document);
    // Written once: anybody may ask for it, as often as they like.
    let document = Bytes::from(document.to_json().expect("the document has a form in JSON"));
    let document = ([(header::CONTENT_TYPE, "application/json")], document);
    router
        .route("/openapi.json", get(async move |_: RequestPermit| document))
        .route("/docs", get(dashboard::reference))
        .route("/tx/{*id}", get(dashboard::explorer_link))
        .route("/block/{*id}", get(dashboard::explorer_link))
        .route("/address/{*id}", get(dashboard::explorer_link))
        .route("/token/{*id}", get(dashboard::explorer_link))
        .route("/dashboard/settings.json", get(dashboard::settings))
        .route("/dashboard/{*path}", get(dashboard::file))
        .fallback(not_found)
        .method_not_allowed_fallback(wrong_method)
        .layer(middleware::from_fn_with_state(api.clone(), around))
        .with_state(api)
}

/// Returns the [`router`] for callers who are operators by the way on which they call: their requests get the admin token here.
pub fn operators_router(admin_token: &TokenFile, router: Router) -> Router {
    let tokens = admin_token.clone();
    router.layer(middleware::map_request(move |mut request: Request| {
        if let Some(token) = tokens.outgoing() {
            request
                .headers_mut()
                .insert(header::AUTHORIZATION, token.header());
        }
        let uid = socket_peer(request.extensions()).and_then(|peer| peer.uid);
        request.extensions_mut().insert(OnControlSocket { uid });
        ready(request)
    }))
}

async fn not_found(uri: Uri) -> ApiError {
    let path = uri.path().to_owned();
    RequestFault::NoSuchPath { path }.into()
}

async fn wrong_method(method: Method, uri: Uri) -> ApiError {
    let (path, method) = (uri.path().to_owned(), method.to_string());
    RequestFault::Method { path, method }.into()
}

/// Returns the grant of the admin or read token on which a request relies.
fn grant_of(request: &Request, api: &Api) -> Option<Grant> {
    let (registry, headers) = (&api.registry, request.headers());
    let admin = registry.admin_token().grant_shown(headers);
    admin
        .or_else(|| registry.read_token()?.grant_shown(headers))
        .filter(|_| socket_peer(request.extensions()).is_none())
}

/// Ends a stream when its token is revoked.
fn until_revoked(body: Body, grant: Option<Grant>) -> Body {
    let Some(grant) = grant.filter(|_| body.size_hint().exact().is_none()) else {
        return body;
    };
    let revoked = async move { grant.withdrawn(None).await };
    Body::from_stream(body.into_data_stream().take_until(revoked))
}

/// Times and counts each request, and names it in the log.
async fn around(State(api): State<Api>, mut request: Request, next: Next) -> Response {
    let span = tracing::info_span!(
        "call",
        method = %request.method(),
        path = request.uri().path()
    );
    let metrics = api.registry.clone();
    let connection = request.extensions().get::<Connection>().cloned();
    let signer = Signer::default();
    request.extensions_mut().insert(signer.clone());
    let vouched = request.headers().get(super::standby::ON_SOCKET);
    let secret = vouched.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    if secret.is_some_and(|shown| api.registry.replica_secret().matches(shown)) {
        let uid = request.headers().get(super::standby::SOCKET_UID);
        let uid = uid.and_then(|value| value.to_str().ok()?.parse().ok());
        request.extensions_mut().insert(OnControlSocket { uid });
    }
    let grant = grant_of(&request, &api);
    let foreign = host::own_host(request.headers(), &api.hosts);
    let work = async {
        if let Err(fault) = foreign {
            return ApiError::from(fault).into_response();
        }
        match tokio::time::timeout(REQUEST_TIMEOUT, next.run(request)).await {
            Ok(response) => response.map(|body| until_revoked(body, grant)),
            Err(_) => ApiError::from(RequestFault::TooSlow).into_response(),
        }
    };
    let response = work.instrument(span.clone()).await;
    let response = api.admission.count_answer(response, connection.as_ref());
    // Only successful requests count as heard: a replayed one is refused.
    if let (Some(connection), Some(signer)) = (&connection, signer.get())
        && response.status().is_success()
        && api.registry.knows(signer)
    {
        connection.trust();
    }
    let answered = response.status();
    metrics.metrics().answered(answered.as_u16());
    span.in_scope(|| {
        if answered == StatusCode::INTERNAL_SERVER_ERROR {
            tracing::error!(status = answered.as_u16(), "a request failed");
        } else {
            tracing::debug!(status = answered.as_u16(), "answered");
        }
    });
    response
}
