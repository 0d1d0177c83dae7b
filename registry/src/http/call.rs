//! Reads requests and checks them.

use std::sync::{Arc, OnceLock};

use axolotl_common::{
    ProcessId, PublicKey, json,
    registry_api::{MAX_ANSWER_BYTES, MAX_BODY_BYTES, MAX_HISTORY_ANSWER_BYTES},
    signed_request::{HEADER_KEY, RequestSignature},
    tokens::{HEADER_TOKEN, TokenId, TokenPossessionProof},
};
use axolotl_registry_core::VerifiedCaller;
use axolotl_service::{
    bearer::BearerToken,
    http_server::{BodyBudget, BodyError, BudgetedBody, BusyConnectionGuard, Connection},
    rpc_access::AdminScope,
};
use axum::{
    Extension,
    extract::{FromRequest, Request},
    http::{HeaderMap, header, request::Parts},
};
use futures::StreamExt;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use super::{
    ApiState, REQUEST_TIMEOUT,
    actor::{AuthenticatedOperator, check_scope},
    admission::{CallerClass, RequestPermit},
    audit,
    error::{ApiError, RequestFault},
    reader::authorise_read,
};
use crate::service::wall_ms;

/// The most bytes of an oversized body that are read and discarded: a little more than the largest
/// body of any call. Discarding costs no memory, and the connection's time is bounded.
const MAX_DISCARDED_BYTES: usize = MAX_ANSWER_BYTES + (1 << 20);

/// The size of the largest body that is first parsed into a tree of JSON values.
const MAX_TREE_BYTES: usize = 64 << 10;

/// Overrides [`MAX_BODY_BYTES`] for a route.
#[derive(Clone, Copy, Debug)]
pub(super) struct BodyLimit(usize);

/// Allows [`MAX_ANSWER_BYTES`] for answers to directives.
pub(super) fn answer_limit() -> Extension<BodyLimit> {
    Extension(BodyLimit(MAX_ANSWER_BYTES))
}

/// Allows [`MAX_HISTORY_ANSWER_BYTES`] for the answers of history readers, which serve old blocks.
pub(super) fn history_limit() -> Extension<BodyLimit> {
    Extension(BodyLimit(MAX_HISTORY_ANSWER_BYTES))
}

/// A request that has arrived completely, with its concurrency permit.
#[derive(Debug)]
pub(super) struct ReceivedRequest {
    parts: Parts,
    body: BudgetedBody,
    /// The signer, or the fault of the signature; `None` for an unsigned request.
    verified_signer: Option<Result<VerifiedCaller, ApiError>>,
    /// The token that the signer has proven to have.
    proven_token_id: Option<TokenId>,
    _permit: RequestPermit,
}

/// The key that signed a request, for layers that see only the answer.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestSignerSlot(Arc<OnceLock<PublicKey>>);

impl RequestSignerSlot {
    /// Returns the key, if the request had a valid signature.
    pub(super) fn get(&self) -> Option<&PublicKey> {
        self.0.get()
    }
}

/// Reads a body of at most `max_bytes`.
pub(super) async fn read_body(
    mut body: axum::body::Body,
    max_bytes: usize,
    budget: &BodyBudget,
    connection: Option<&Connection>,
) -> Result<BudgetedBody, RequestFault> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let read = budget.read(&mut body, max_bytes, deadline, connection);
    let error = match read.await {
        Ok(body) => return Ok(body),
        Err(error) => error,
    };

    Err(match error {
        BodyError::TooLarge { max_bytes } => {
            // Drain the body first. A client whose connection closes while it is still writing
            // would not read the error.
            let mut chunks = body.into_data_stream();
            let mut discarded = 0;
            while discarded < MAX_DISCARDED_BYTES
                && let Some(Ok(chunk)) = chunks.next().await
            {
                discarded += chunk.len();
            }
            RequestFault::BodyTooLarge { max_bytes }
        }
        BodyError::Late => RequestFault::TooSlow,
        BodyError::Broken(_) => RequestFault::BodyBroken,
        BodyError::NoBytesLeft => RequestFault::Busy,
    })
}

/// Reads a whole request, identifies its signer, and takes a concurrency permit for it.
async fn receive_call(
    request: Request,
    api: &ApiState,
    caller: Option<CallerClass>,
) -> Result<ReceivedRequest, ApiError> {
    let (parts, body) = request.into_parts();
    let connection = parts.extensions.get::<Connection>();
    let max_bytes = parts
        .extensions
        .get::<BodyLimit>()
        .map_or(MAX_BODY_BYTES, |limit| limit.0);
    let body = read_body(
        body,
        max_bytes,
        &api.admission.request_body_budget,
        connection,
    )
    .await?;

    let signed = parts
        .headers
        .contains_key(HEADER_KEY)
        .then(|| verify(&parts, &body, api));
    let signer = signed.as_ref().and_then(|signed| signed.as_ref().ok());
    if let (Some(signer_slot), Some(signer)) = (parts.extensions.get::<RequestSignerSlot>(), signer)
    {
        // The slot is still empty, because a request has only one signer.
        let _ = signer_slot.0.set(signer.key);
    }

    let token = signer.and_then(|_| proven_token(&parts.headers, api));
    let caller = caller.unwrap_or_else(|| match (signer, &token) {
        (Some(_), Some(TokenId::Instance(_))) => CallerClass::Known,
        (Some(signer), _) if api.registry.trusts(&signer.key) => CallerClass::Known,
        _ => CallerClass::Unknown,
    });
    let permit = api.admission.admit(caller, connection)?;
    Ok(ReceivedRequest {
        parts,
        body,
        verified_signer: signed,
        proven_token_id: token,
        _permit: permit,
    })
}

/// Returns the token that the signer of a request has proven to have. The request's signature must
/// have been checked already.
fn proven_token(headers: &HeaderMap, api: &ApiState) -> Option<TokenId> {
    let proof: TokenPossessionProof = text(headers, HEADER_TOKEN)?.parse().ok()?;
    let signature = RequestSignature::from_headers(|name| text(headers, name)).ok()?;
    let is_valid = api.registry.token_key().accepts(&proof, &signature);
    is_valid.then_some(proof.id)
}

/// Returns the part of the URL that a signature covers.
fn signed_path(parts: &Parts) -> &str {
    parts.uri.path_and_query().map_or("/", |path| path.as_str())
}

/// Returns whether the query of a request, which its signature covers, has this nonce.
fn has_nonce(parts: &Parts, nonce: ProcessId) -> bool {
    let expected = format!("nonce={nonce}");
    let query = parts.uri.query().unwrap_or_default();
    query.split('&').any(|pair| pair == expected)
}

/// Checks the signature of a request. The registry checks the anti-replay counter later.
pub(super) fn verify(
    parts: &Parts,
    body: &[u8],
    api: &ApiState,
) -> Result<VerifiedCaller, ApiError> {
    let signature = RequestSignature::from_headers(|name| text(&parts.headers, name))?;
    let path = signed_path(parts);
    let now_ms = wall_ms();
    signature.verify(parts.method.as_str(), path, body, now_ms)?;

    // The previous process, whose counters are lost, may have accepted a request that was signed
    // before this one started. Once the clock was set back, no timestamp tells such a request from
    // a new one, so the signer gets a nonce that only a new request can have.
    let started_ms = api.registry.started_ms();
    let nonce = api.registry.nonce();
    if signature.timestamp_ms < started_ms && !has_nonce(parts, nonce) {
        return Err(RequestFault::BeforeStart {
            timestamp_ms: signature.timestamp_ms,
            started_ms,
            now_ms,
            nonce,
        }
        .into());
    }
    Ok(VerifiedCaller {
        key: signature.key,
        request_counter: signature.anti_replay_counter,
    })
}

impl FromRequest<ApiState> for ReceivedRequest {
    type Rejection = ApiError;

    async fn from_request(request: Request, api: &ApiState) -> Result<Self, ApiError> {
        receive_call(request, api, None).await
    }
}

/// Marks a request that came by the control socket, from the user who runs the registry.
#[derive(Clone, Copy, Debug)]
pub(super) struct OnControlSocket {
    /// The caller, on the machine of that socket.
    pub(super) caller_uid: Option<u32>,
}

/// A call of an operator. The body is read only after the operator is authenticated.
#[derive(Debug)]
pub(super) struct OperatorCall(ReceivedRequest, Option<AdminScope>);

impl FromRequest<ApiState> for OperatorCall {
    type Rejection = ApiError;

    async fn from_request(request: Request, api: &ApiState) -> Result<Self, ApiError> {
        check_same_origin(request.headers())?;
        let actor = AuthenticatedOperator::of(&request, api)?;
        let call = receive_call(request, api, Some(CallerClass::Known)).await?;

        // Record the call before checking its scope, so that the audit trail shows refused attempts
        // too.
        audit::record(&actor, &call, api).await?;
        check_scope(actor.scope, &call.parts)?;
        call.check_mutating()?;
        Ok(Self(call, actor.scope))
    }
}

impl OperatorCall {
    /// Reads the body.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, RequestFault> {
        self.0.json()
    }

    /// Returns whether the caller's token is limited to one job.
    pub(super) fn has_limited_token(&self) -> bool {
        self.1.is_some()
    }

    /// Returns whether the caller is the user who runs the registry, rather than just a holder of
    /// the admin token.
    pub(super) fn is_on_control_socket(&self) -> bool {
        self.0.parts.extensions.get::<OnControlSocket>().is_some()
    }

    /// See [`ReceivedRequest::mark_streaming`].
    pub(super) fn streaming(&self) -> Option<BusyConnectionGuard> {
        self.0.mark_streaming()
    }
}

/// A call of a history reader, a process that serves stored blocks. The reader presents the admin
/// token, or the token that the runtime gave it. These calls are too frequent for the audit trail.
#[derive(Debug)]
pub(super) struct HistoryReaderCall {
    call: ReceivedRequest,
    /// Whether the runtime started the reader.
    pub(super) is_reader_started_by_runtime: bool,
}

impl FromRequest<ApiState> for HistoryReaderCall {
    type Rejection = ApiError;

    async fn from_request(request: Request, api: &ApiState) -> Result<Self, ApiError> {
        check_same_origin(request.headers())?;
        let token = api.registry.reader_token().reveal().parse::<BearerToken>();
        let is_managed = token.is_ok_and(|token| token.is_presented(request.headers()));
        let scope = if is_managed {
            None
        } else {
            AuthenticatedOperator::of(&request, api)?.scope
        };

        let call = receive_call(request, api, Some(CallerClass::Known)).await?;
        check_scope(scope, &call.parts)?;
        Ok(Self {
            call,
            is_reader_started_by_runtime: is_managed,
        })
    }
}

impl HistoryReaderCall {
    /// Reads a body of JSON.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, RequestFault> {
        self.call.check_mutating()?;
        self.call.json()
    }

    /// Returns the body.
    pub(super) fn body(&self) -> &[u8] {
        &self.call.body
    }
}

/// A call that a node signs about itself, or that an operator makes with the admin token.
#[derive(Debug)]
pub(super) enum ReportCall {
    /// A caller with the admin token.
    Operator(OperatorCall),
    /// The node that signed the request.
    Node(ReceivedRequest),
}

impl FromRequest<ApiState> for ReportCall {
    type Rejection = ApiError;

    async fn from_request(request: Request, api: &ApiState) -> Result<Self, ApiError> {
        let headers = request.headers();
        let is_operator_call =
            headers.contains_key(header::AUTHORIZATION) || !headers.contains_key(HEADER_KEY);
        if is_operator_call {
            return Ok(Self::Operator(
                OperatorCall::from_request(request, api).await?,
            ));
        }

        let call = ReceivedRequest::from_request(request, api).await?;
        call.check_mutating()?;
        Ok(Self::Node(call))
    }
}

fn text(headers: &HeaderMap, name: impl header::AsHeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// Converts floats such as 5.0 to integers. The parser bounds the depth of `value`, and thus the
/// recursion.
fn normalise_whole_numbers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            // Negative numbers fit no field, with or without a fraction.
            if let Some(whole) = number.as_f64()
                && whole.fract() == 0.0
                && (0.0..u64::MAX as f64).contains(&whole)
            {
                *number = (whole as u64).into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(normalise_whole_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalise_whole_numbers),
        _ => {}
    }
}

/// Refuses requests that a foreign web page makes a browser send.
fn check_same_origin(headers: &HeaderMap) -> Result<(), RequestFault> {
    let Some(origin) = text(headers, header::ORIGIN) else {
        return Ok(());
    };

    let authority = origin.split_once("://").map(|(_, authority)| authority);
    let is_same_origin = authority.is_some() && authority == text(headers, header::HOST);
    if is_same_origin {
        return Ok(());
    }

    Err(RequestFault::ForeignPage {
        origin: origin.to_owned(),
    })
}

impl ReceivedRequest {
    /// Returns the request without its body.
    pub(super) fn parts(&self) -> &Parts {
        &self.parts
    }

    /// Returns the headers.
    pub(super) fn headers(&self) -> &HeaderMap {
        &self.parts.headers
    }

    /// Checks that the caller may read what the registry knows.
    pub(super) fn may_read(&self, api: &ApiState) -> Result<(), ApiError> {
        authorise_read(&self.parts, api)
    }

    fn text(&self, name: impl header::AsHeaderName) -> Option<&str> {
        text(&self.parts.headers, name)
    }

    /// Checks the rules for every mutating call: its origin is not a foreign web page, and its
    /// body, if any, has the content type JSON.
    pub(super) fn check_mutating(&self) -> Result<(), RequestFault> {
        check_same_origin(&self.parts.headers)?;
        if self.body.is_empty() {
            return Ok(());
        }

        let content_type = self.text(header::CONTENT_TYPE).unwrap_or_default();
        let media_type = content_type.split(';').next().unwrap_or_default().trim();
        if media_type.eq_ignore_ascii_case("application/json") {
            Ok(())
        } else {
            Err(RequestFault::ContentType {
                found: content_type.to_owned(),
            })
        }
    }

    /// Parses the body as a JSON object. As in JSON Schema, 5.0 counts as the integer 5, except in
    /// a large body, which only nodes send. The conversion needs a tree of values, which takes many
    /// times the memory of the body.
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, RequestFault> {
        if self.body.len() > MAX_TREE_BYTES {
            return json::from_slice(&self.body).map_err(|e| RequestFault::BadField {
                detail: e.to_string(),
            });
        }

        let mut value: Value = json::from_slice(&self.body).map_err(|e| RequestFault::NotJson {
            detail: e.to_string(),
        })?;
        if !value.is_object() {
            return Err(RequestFault::NotObject);
        }

        normalise_whole_numbers(&mut value);
        serde_json::from_value(value).map_err(|e| RequestFault::BadField {
            detail: e.to_string(),
        })
    }

    /// Returns whether the call claims to be signed by a node, validly or not.
    pub(super) fn claims_signature(&self) -> bool {
        self.verified_signer.is_some()
    }

    /// Marks the connection busy for as long as a stream is open on it.
    pub(super) fn mark_streaming(&self) -> Option<BusyConnectionGuard> {
        let connection = self.parts.extensions.get::<Connection>();
        connection.map(Connection::busy)
    }

    /// Returns the signer, whose signature was checked.
    pub(super) fn signed(&self, api: &ApiState) -> Result<VerifiedCaller, ApiError> {
        match &self.verified_signer {
            Some(signed) => signed.clone(),
            None => verify(&self.parts, &self.body, api),
        }
    }

    /// Returns the signer without checking the timestamp, because a machine that resumes from a
    /// snapshot has an outdated clock. Use this only for calls that are harmless to replay.
    pub(super) fn signed_at_any_time(&self) -> Result<VerifiedCaller, ApiError> {
        let signature = RequestSignature::from_headers(|name| self.text(name))?;
        let method = self.parts.method.as_str();
        let path = signed_path(&self.parts);
        signature.verify(method, path, &self.body, signature.timestamp_ms)?;

        Ok(VerifiedCaller {
            key: signature.key,
            request_counter: signature.anti_replay_counter,
        })
    }

    /// Returns whether a registered node signed the call.
    pub(super) fn is_known(&self, api: &ApiState) -> bool {
        self.verified_signer
            .as_ref()
            .and_then(|signed| signed.as_ref().ok())
            .is_some_and(|signer| api.registry.knows(&signer.key))
    }

    /// Returns the token that the signer has proven to have.
    pub(super) fn token(&self) -> Option<&TokenId> {
        self.proven_token_id.as_ref()
    }
}
