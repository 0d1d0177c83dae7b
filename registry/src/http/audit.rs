//! Describes an administrative call for the audit trail.

use std::{net::IpAddr, sync::Arc};

use axolotl_common::{
    forks::ForkActivation,
    params::ParamsRequest,
    registry_api::{
        BeginMaintenance, ConsensusFailure, DisownTimelineRequest, EndMaintenance, HistoryLoss,
        OwnerChange, RecoverRequest, ScaleRequest, TokenRequest, UpgradeRequest,
    },
    tokens::TokenId,
};
use axolotl_registry_core::types::admin_call::{AdminCall, CallOutcome};
use axolotl_service::http_server::Connection;
use axum::{extract::Query, http::request::Parts, response::Response};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    Api,
    actor::{Actor, check_scope, socket_peer},
    call::Call,
    error::{ApiError, ErrorCode},
    rights::{is_any_of, is_route},
    standby::FORWARDED_FOR,
};
use crate::service::{AuditedCall, Registry, Repetition};

/// Most characters of a path, or of one text in a body.
const MAX_TEXT_CHARS: usize = 256;
/// Most items of one list in a body. No accepted call has more.
const MAX_ITEMS: usize = 128;
/// Bytes of a body above which its lists are cut to [`FEW_ITEMS`].
const MAX_BODY_BYTES: usize = 32 << 10;
const FEW_ITEMS: usize = 4;

type BodyReader = fn(&Call) -> Option<Value>;

/// The bodies that hold no secret, each with the type that its handler reads. Readers see the trail,
/// so other bodies are left out.
const PUBLIC_BODIES: &[(&str, BodyReader)] = &[
    ("POST /backup/disown", values::<DisownTimelineRequest>),
    ("POST /consensus-failure", values::<ConsensusFailure>),
    ("POST /forks", values::<ForkActivation>),
    ("POST /history/loss", values::<HistoryLoss>),
    ("POST /maintenance/begin", values::<BeginMaintenance>),
    ("POST /maintenance/end", values::<EndMaintenance>),
    ("POST /owners", values::<OwnerChange>),
    ("POST /params", values::<ParamsRequest>),
    ("POST /recover", values::<RecoverRequest>),
    ("POST /scale", values::<ScaleRequest>),
    ("POST /tokens", values::<TokenRequest>),
    ("POST /upgrade", values::<UpgradeRequest>),
];

/// The parameters of queries that change what a call does, or what it reveals.
const QUERY_SWITCHES: [&str; 3] = ["force", "receipts", "state_only"];

/// Calls that only list something, or report on a backup. Every other route is recorded.
const ROUTINE_ROUTES: &[&str] = &[
    "GET /tokens",
    "GET /backup/sources",
    "GET /backup/archives",
    "POST /backup/progress",
    "POST /backup/success",
    "POST /backup/failure",
];

/// Calls that commands repeat for as long as they run.
const POLLED_ROUTES: &[&str] = &[
    "POST /maintenance/begin",
    "POST /maintenance/end",
    "GET /nodes/{id}/blocks",
];

/// Hands the entry of a request from its extractor to the layer that sees the answer.
#[derive(Clone, Debug, Default)]
pub(super) struct AuditSlot(Arc<Mutex<Option<AuditedCall>>>);

impl AuditSlot {
    /// Records the answer, if the request has an entry.
    pub(super) async fn finish(&self, registry: &Registry, outcome: CallOutcome) {
        let audited = self.0.lock().take();
        if let Some(audited) = audited {
            // An error means that the registry is ending. The entry then stays without an outcome.
            let _ = audited.finish(registry, outcome).await;
        }
    }
}

pub(super) fn outcome_of(response: &Response) -> CallOutcome {
    let code = response.extensions().get::<ErrorCode>();
    CallOutcome {
        status: response.status().as_u16(),
        error: code.map(|ErrorCode(code)| code.clone()),
    }
}

/// Records a call before it is handled, unless it is routine.
pub(super) async fn record(actor: &Actor, call: &Call, api: &Api) -> Result<(), ApiError> {
    let request = call.parts();
    let pid = socket_peer(&request.extensions).and_then(|peer| peer.pid);
    let is_own_archiver = pid.is_some_and(|pid| api.registry.is_archiver(pid));
    let is_allowed = check_scope(actor.scope, request).is_ok();
    if is_own_archiver || (is_allowed && is_any_of(request, ROUTINE_ROUTES)) {
        return Ok(());
    }

    let repetition = if is_any_of(request, POLLED_ROUTES) {
        Repetition::Folded
    } else if is_route(request, "POST /backup/registry") {
        Repetition::NotArchived
    } else {
        Repetition::Recorded
    };
    let audited = AuditedCall::begin(&api.registry, describe(actor, call), repetition).await?;

    if let Some(slot) = request.extensions.get::<AuditSlot>() {
        *slot.0.lock() = Some(audited);
    }
    Ok(())
}

fn describe(actor: &Actor, call: &Call) -> AdminCall {
    let request = call.parts();
    let connection = request.extensions.get::<Connection>();
    let is_on_socket = socket_peer(&request.extensions).is_some();

    AdminCall {
        actor: actor.name.clone(),
        uid: actor.uid,
        address: connection
            .filter(|_| !is_on_socket)
            .map(Connection::address),
        forwarded_for: forwarded_for(request),
        method: request.method.to_string(),
        path: public_path(request.uri.path()),
        query: switches(request),
        body: public_body(call),
        outcome: None,
    }
}

/// Returns the client that the peer has added to `X-Forwarded-For`. Earlier entries are that client's own claims.
fn forwarded_for(request: &Parts) -> Option<IpAddr> {
    let last_header = request.headers.get_all(FORWARDED_FOR).iter().next_back()?;
    let last_entry = last_header.to_str().ok()?.rsplit(',').next()?;
    last_entry.trim().parse().ok()
}

/// Returns a path without a whole token that was given in place of its ID.
fn public_path(path: &str) -> String {
    match path.strip_prefix("/tokens/") {
        Some(id) if id != "rotate" && id.parse::<TokenId>().is_err() => "/tokens/{id}".to_owned(),
        _ => path.chars().take(MAX_TEXT_CHARS).collect(),
    }
}

/// Returns the switches that a query turns on, however it spells them.
fn switches(request: &Parts) -> Option<String> {
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(&request.uri).ok()?;
    let is_on = |switch: &&str| {
        pairs
            .iter()
            .any(|(name, value)| name == switch && value == "true")
    };

    let switches = QUERY_SWITCHES.into_iter().filter(is_on);
    let switches: Vec<String> = switches.map(|switch| format!("{switch}=true")).collect();
    (!switches.is_empty()).then(|| switches.join("&"))
}

fn public_body(call: &Call) -> Option<String> {
    let (_, read) = PUBLIC_BODIES
        .iter()
        .find(|(route, _)| is_route(call.parts(), route))?;
    let mut body = read(call)?;

    shorten(&mut body, MAX_ITEMS);
    if body.to_string().len() > MAX_BODY_BYTES {
        shorten(&mut body, FEW_ITEMS);
    }
    Some(body.to_string())
}

/// Returns what a handler gets of a body. Spaces, unknown fields and escapes are gone, so they hide nothing.
fn values<T: DeserializeOwned + Serialize>(call: &Call) -> Option<Value> {
    serde_json::to_value(call.json::<T>().ok()?).ok()
}

/// Drops absent fields, and ends each long text or list with `…`. One long value thus displaces no other.
fn shorten(value: &mut Value, max_items: usize) {
    match value {
        Value::String(text) => {
            if let Some((end, _)) = text.char_indices().nth(MAX_TEXT_CHARS) {
                text.replace_range(end.., "…");
            }
        }
        Value::Array(items) => {
            if items.len() > max_items {
                items.truncate(max_items);
                items.push("…".into());
            }
            for item in items {
                shorten(item, max_items);
            }
        }
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            for field in fields.values_mut() {
                shorten(field, max_items);
            }
        }
        _ => {}
    }
}
