//! The middleware around every call. It applies the timeout, records the outcome in the metrics,
//! log and audit trail, and ends a stream whose credentials are revoked.

use axolotl_registry_core::types::admin_call::CallOutcome;
use axolotl_service::{
    http_server::Connection,
    refusals::Requester,
    rpc_access::{AccessGrant, TokenHolder},
};
use axum::{
    body::{Body, HttpBody},
    extract::{Request, State},
    http::{HeaderValue, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures::StreamExt;
use tokio::time::timeout;
use tracing::Instrument;

use super::{
    ApiState, REQUEST_TIMEOUT,
    actor::socket_peer,
    audit::{AuditSlot, outcome_of},
    call::{OnControlSocket, RequestSignerSlot},
    error::{ApiError, RequestFault},
    host,
    reader::ReaderKeySlot,
    standby::{ON_SOCKET, SOCKET_UID},
};

/// Tells the dashboard that its token is the read token, which it may show to the gateway too. It
/// cannot tell that token from an admin token itself.
const TOKEN_KIND: &str = "x-axolotl-token-kind";

pub(super) async fn around(
    State(api): State<ApiState>,
    mut request: Request,
    next: Next,
) -> Response {
    let span = tracing::info_span!(
        "call",
        method = %request.method(),
        path = request.uri().path()
    );
    note_forwarded_socket(&mut request, &api);

    let is_on_socket = socket_peer(request.extensions()).is_some();
    let admin = api
        .registry
        .admin_token()
        .holder_of_request(request.headers());
    let is_operator = is_on_socket || admin.is_some();
    let admin = admin.filter(|_| !is_on_socket);
    let answering = handle_request(api, request, next, admin).instrument(span);
    if !is_operator {
        return answering.await;
    }

    // Run an operator's call in its own task. Otherwise the operator could keep the outcome out of
    // the audit trail by disconnecting.
    match tokio::spawn(answering).await {
        Ok(response) => response,
        Err(_) => ApiError::from(RequestFault::Failed).into_response(),
    }
}

/// Marks a request that a standby replica received on its control socket and forwarded. The standby
/// vouches for the request with the replicas' shared secret.
fn note_forwarded_socket(request: &mut Request, api: &ApiState) {
    let text = |name| request.headers().get(name)?.to_str().ok();
    let secret = text(ON_SOCKET).and_then(|value| value.strip_prefix("Bearer "));

    if secret.is_some_and(|shown| api.registry.replica_secret().matches(shown)) {
        let uid = text(SOCKET_UID).and_then(|uid| uid.parse().ok());
        request
            .extensions_mut()
            .insert(OnControlSocket { caller_uid: uid });
    }
}

async fn handle_request(
    api: ApiState,
    mut request: Request,
    next: Next,
    admin: Option<TokenHolder>,
) -> Response {
    let connection = request.extensions().get::<Connection>().cloned();
    let grant = match &admin {
        Some(admin) => Some(admin.grant.clone()),
        None => read_token_grant(&request, &api),
    };

    // Only routes that refuse a wrong token confirm a right one, so that guesses are recorded.
    let confirms_read_token =
        admin.is_none() && grant.is_some() && matches!(request.uri().path(), "/live" | "/status");

    // Extractors fill these slots while the request is handled, and this layer reads them
    // afterwards.
    let signer = RequestSignerSlot::default();
    let reading_key = ReaderKeySlot::default();
    let audit = AuditSlot::default();
    request.extensions_mut().insert(signer.clone());
    request.extensions_mut().insert(reading_key.clone());
    request.extensions_mut().insert(audit.clone());

    let handled = match host::check_host(request.headers(), &api.own_hosts) {
        Ok(()) => timeout(REQUEST_TIMEOUT, next.run(request))
            .await
            .map_err(|_| RequestFault::TooSlow),
        Err(fault) => Err(fault),
    };
    let mut response = handled.unwrap_or_else(|fault| ApiError::from(fault).into_response());
    if confirms_read_token {
        let kind = HeaderValue::from_static("read");
        response.headers_mut().insert(TOKEN_KIND, kind);
    }

    let outcome = outcome_of(&response);
    let requester = Requester {
        token_name: admin.as_ref().map(|admin| admin.name.as_str()),
        ..Requester::from_address(connection.as_ref().map(Connection::address))
    };
    record_outcome(&api, &outcome, requester);
    audit.finish(&api.registry, outcome).await;

    // Trust the connection only after a successful request. A replayed request has a valid
    // signature too, but is refused.
    if let (Some(connection), Some(signer)) = (&connection, signer.get())
        && response.status().is_success()
        && api.registry.knows(signer)
    {
        connection.trust();
    }

    let response = response.map(|body| until_revoked(body, &api, grant, &reading_key));
    api.admission.count_answer(response, connection.as_ref())
}

fn read_token_grant(request: &Request, api: &ApiState) -> Option<AccessGrant> {
    let grant = api
        .registry
        .read_token()?
        .grant_of_request(request.headers());
    grant.filter(|_| socket_peer(request.extensions()).is_none())
}

fn record_outcome(api: &ApiState, outcome: &CallOutcome, requester: Requester<'_>) {
    let metrics = api.registry.metrics();
    let status = outcome.http_status;
    metrics.count_response(status);

    let is_refusal = status == StatusCode::UNAUTHORIZED || status == StatusCode::FORBIDDEN;
    if let Some(reason) = outcome.error_code.as_deref().filter(|_| is_refusal) {
        metrics.refusals().record(reason, requester);
    }

    if status == StatusCode::INTERNAL_SERVER_ERROR {
        tracing::error!(status, "a request failed");
    } else {
        tracing::debug!(status, "answered");
    }
}

/// Ends a stream once the token or node key that opened it loses access.
fn until_revoked(
    body: Body,
    api: &ApiState,
    grant: Option<AccessGrant>,
    key: &ReaderKeySlot,
) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }

    match (key.get(), grant) {
        (Some((key, needed)), _) => {
            let registry = api.registry.clone();
            end_at(
                body,
                async move { registry.standing_lost(key, needed).await },
            )
        }
        (None, Some(grant)) => end_at(body, async move { grant.withdrawn(None).await }),
        (None, None) => body,
    }
}

fn end_at(body: Body, end: impl Future<Output = ()> + Send + 'static) -> Body {
    Body::from_stream(body.into_data_stream().take_until(end))
}
