//! The layer around every call: its timeout, its outcome in metrics, log and audit trail, and the
//! end of its stream.

use axolotl_registry_core::types::admin_call::CallOutcome;
use axolotl_service::{
    http_server::Connection,
    refusals::Requester,
    rpc_access::{Grant, TokenHolder},
};
use axum::{
    body::{Body, HttpBody},
    extract::{Request, State},
    http::StatusCode,
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures::StreamExt;
use tokio::time::timeout;
use tracing::Instrument;

use super::{
    Api, REQUEST_TIMEOUT,
    actor::socket_peer,
    audit::{AuditSlot, outcome_of},
    call::{OnControlSocket, Signer},
    error::{ApiError, RequestFault},
    host,
    reader::ReadingKey,
    standby::{ON_SOCKET, SOCKET_UID},
};

pub(super) async fn around(State(api): State<Api>, mut request: Request, next: Next) -> Response {
    let span = tracing::info_span!(
        "call",
        method = %request.method(),
        path = request.uri().path()
    );
    note_forwarded_socket(&mut request, &api);

    let is_on_socket = socket_peer(request.extensions()).is_some();
    let admin = api.registry.admin_token().holder_shown(request.headers());
    let is_operator = is_on_socket || admin.is_some();
    let admin = admin.filter(|_| !is_on_socket);
    let answering = answer(api, request, next, admin).instrument(span);
    if !is_operator {
        return answering.await;
    }

    // A task of its own, or an operator could keep the outcome out of the trail by disconnecting.
    match tokio::spawn(answering).await {
        Ok(response) => response,
        Err(_) => ApiError::from(RequestFault::Failed).into_response(),
    }
}

/// Marks a request that a standby has received on its control socket, and vouches for.
fn note_forwarded_socket(request: &mut Request, api: &Api) {
    let text = |name| request.headers().get(name)?.to_str().ok();
    let secret = text(ON_SOCKET).and_then(|value| value.strip_prefix("Bearer "));

    if secret.is_some_and(|shown| api.registry.replica_secret().matches(shown)) {
        let uid = text(SOCKET_UID).and_then(|uid| uid.parse().ok());
        request.extensions_mut().insert(OnControlSocket { uid });
    }
}

async fn answer(
    api: Api,
    mut request: Request,
    next: Next,
    admin: Option<TokenHolder>,
) -> Response {
    let connection = request.extensions().get::<Connection>().cloned();
    let grant = match &admin {
        Some(admin) => Some(admin.grant.clone()),
        None => read_token_grant(&request, &api),
    };

    let (signer, reading_key, audit) = (
        Signer::default(),
        ReadingKey::default(),
        AuditSlot::default(),
    );
    request.extensions_mut().insert(signer.clone());
    request.extensions_mut().insert(reading_key.clone());
    request.extensions_mut().insert(audit.clone());

    let handled = match host::own_host(request.headers(), &api.hosts) {
        Ok(()) => timeout(REQUEST_TIMEOUT, next.run(request))
            .await
            .map_err(|_| RequestFault::TooSlow),
        Err(fault) => Err(fault),
    };
    let response = handled.unwrap_or_else(|fault| ApiError::from(fault).into_response());

    let outcome = outcome_of(&response);
    let requester = Requester {
        token_name: admin.as_ref().map(|admin| admin.name.as_str()),
        ..Requester::at(connection.as_ref().map(Connection::address))
    };
    count(&api, &outcome, requester);
    audit.finish(&api.registry, outcome).await;

    // Only successful requests count as heard: a replayed one is refused.
    if let (Some(connection), Some(signer)) = (&connection, signer.get())
        && response.status().is_success()
        && api.registry.knows(signer)
    {
        connection.trust();
    }

    let response = response.map(|body| until_revoked(body, &api, grant, &reading_key));
    api.admission.count_answer(response, connection.as_ref())
}

fn read_token_grant(request: &Request, api: &Api) -> Option<Grant> {
    let grant = api.registry.read_token()?.grant_shown(request.headers());
    grant.filter(|_| socket_peer(request.extensions()).is_none())
}

fn count(api: &Api, outcome: &CallOutcome, requester: Requester<'_>) {
    let (metrics, status) = (api.registry.metrics(), outcome.status);
    metrics.answered(status);

    let is_refusal = status == StatusCode::UNAUTHORIZED || status == StatusCode::FORBIDDEN;
    if let Some(reason) = outcome.error.as_deref().filter(|_| is_refusal) {
        metrics.refusals().note(reason, requester);
    }

    if status == StatusCode::INTERNAL_SERVER_ERROR {
        tracing::error!(status, "a request failed");
    } else {
        tracing::debug!(status, "answered");
    }
}

/// Ends a stream when the token or the node key that opened it no longer could.
fn until_revoked(body: Body, api: &Api, grant: Option<Grant>, key: &ReadingKey) -> Body {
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
