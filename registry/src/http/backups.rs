//! The calls of `axolotl backup` (decision 44): the registry's own encrypted backup, a node's snapshot, and the outcome.
//!
//! The registry only relays a snapshot. It neither stores nor verifies it.

use std::{error::Error, path::PathBuf, sync::Arc, time::Duration};

use axolotl_common::{
    NodeId, error_chain,
    registry_api::{
        BackupFailure, BackupSource, BackupSuccess, CPU_PERCENTS, DEFAULT_CPU_PERCENT, Notice,
        Problem, RegistryBackupRequest, SNAPSHOT_PATH, SNAPSHOT_TICKET_HEADER, SnapshotTicket,
    },
    tokens::ca_hash_in,
};
use axolotl_service::{
    http_client::{ServerFault, Trust, read_body, trusting},
    password::{self, Password},
};
use axum::{
    Json,
    body::Body,
    extract::{
        Path, Query, State,
        rejection::{PathRejection, QueryRejection},
    },
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::StreamExt;
use reqwest::redirect::Policy;
use serde::Deserialize;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};
use utoipa::IntoParams;

use super::{
    Api, REQUEST_TIMEOUT,
    call::OperatorCall,
    error::{ApiError, RequestFault},
    operator::in_path,
};
use crate::backup;

/// Time within which a node must accept or refuse a ticket.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
const _: () = assert!(NODE_TIMEOUT.as_secs() < REQUEST_TIMEOUT.as_secs());
/// Time to connect to an address of a node that has another one. Looking up a container's name outside its network may hang.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const _: () = assert!(CONNECT_TIMEOUT.as_secs() < NODE_TIMEOUT.as_secs());
/// Most bytes that are read of a node's refusal.
const MAX_REFUSAL_BYTES: usize = 4 << 10;
/// Content type of the files of a backup.
const BINARY: [(header::HeaderName, &str); 1] =
    [(header::CONTENT_TYPE, "application/octet-stream")];
/// Header that says whether the registry's backup holds the authority key. A caller without the password cannot look.
const HAS_KEY_HEADER: &str = "axolotl-has-authority-key";

/// The files that a backup needs. Each backup reads them again, so they can be replaced without a restart.
#[derive(Clone, Debug)]
pub struct BackupConfig {
    /// File with the password.
    pub password_file: Option<PathBuf>,
    /// File with the CAs of the nodes' certificates.
    pub ca_file: Option<PathBuf>,
}

/// What the calls share.
#[derive(Debug)]
pub(super) struct BackupAccess {
    config: BackupConfig,
    /// One backup is encrypted at a time, since each takes 32 MiB.
    encrypting: Arc<Semaphore>,
}

impl BackupAccess {
    pub(super) fn new(config: BackupConfig) -> Self {
        let encrypting = Arc::new(Semaphore::new(1));
        Self { config, encrypting }
    }

    fn password(&self) -> Result<Password, RequestFault> {
        let file = self.config.password_file.as_deref();
        let read = password::read(file.ok_or(RequestFault::NoBackupPassword)?);
        read.map_err(|fault| unusable("BACKUP_PASSWORD_FILE", &fault))
    }

    /// Returns the CAs that a node at this address must have its certificate from.
    fn trust(&self, url: &str) -> Result<Trust, RequestFault> {
        let file = self.config.ca_file.as_deref();
        let Some(file) = file.filter(|_| url.starts_with("https://")) else {
            return Ok(Trust::System);
        };
        Trust::from_file(file, ca_hash_in).map_err(|fault| unusable("CA_FILE", &fault))
    }
}

fn unusable(setting: &'static str, fault: &dyn Error) -> RequestFault {
    let detail = fault.to_string();
    RequestFault::BackupSetting { setting, detail }
}

/// Export the store and the authority key, encrypted with BACKUP_PASSWORD_FILE
///
/// The file is that of `axolotl registry backup`. With AUTHORITY_COMMAND it lacks the key, and the header
/// `axolotl-has-authority-key` is `false`.
#[utoipa::path(
    post, path = "/backup/registry", operation_id = "backup_registry", tag = "operator", security(("admin" = [])),
    request_body = RegistryBackupRequest,
    responses(
        (status = 200, content_type = "application/octet-stream", description = "the encrypted file"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 403, body = Problem, description = "a password was sent, and not by the control socket; or a cross-origin request"),
        (status = 409, body = Problem, description = "the registry has no password"),
    )
)]
pub(super) async fn registry(
    State(api): State<Api>,
    call: OperatorCall,
) -> Result<Response, ApiError> {
    let request: RegistryBackupRequest = call.json()?;
    let password = match request.password.map(Password::new) {
        Some(_) if !call.is_on_control_socket() => Err(RequestFault::ForeignBackupPassword),
        Some(given) if !given.is_empty() => Ok(given),
        _ => api.backups.password(),
    }?;
    let place = Arc::clone(&api.backups.encrypting).acquire_owned().await;
    let (key, appointment, store) = api.registry.backup_contents().await?;
    let has_key = [(HAS_KEY_HEADER, key.is_some().to_string())];
    let encrypted = spawn_blocking(move || {
        let _place = place;
        backup::encrypted(&password, key.as_ref(), appointment, store)
    });
    let bytes = encrypted.await.map_err(|_| RequestFault::Ending)?;
    Ok((BINARY, has_key, bytes).into_response())
}

/// Nodes that can provide the chain for a backup
///
/// In the order of preference: nodes without a seat, then followers, then the leader.
#[utoipa::path(
    get, path = "/backup/sources", operation_id = "backup_sources", tag = "operator", security(("admin" = [])),
    responses(
        (status = 200, body = Vec<BackupSource>),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
    )
)]
pub(super) async fn sources(
    State(api): State<Api>,
    _call: OperatorCall,
) -> Result<Json<Vec<BackupSource>>, ApiError> {
    Ok(Json(
        api.registry
            .with_core(|core, at| core.backup_sources(at.now))
            .await?,
    ))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct SnapshotQuery {
    /// Whether the older blocks are left out.
    #[serde(default)]
    state_only: bool,
    /// Share of one core that the node may spend; 20 by default.
    #[param(minimum = 1, maximum = 100, nullable = false)]
    cpu_percent: Option<u8>,
}

/// Stream a snapshot of the chain from a running node
///
/// The file is that of `axolotl snapshot export`. It is not verified, and breaks off if the node fails.
#[utoipa::path(
    get, path = "/nodes/{id}/snapshot", operation_id = "node_snapshot", tag = "operator", security(("admin" = [])),
    params(("id" = String, Path, description = "label of the node"), SnapshotQuery),
    responses(
        (status = 200, content_type = "application/octet-stream", description = "the snapshot file"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "there is no such node, or it is not approved"),
        (status = 409, body = Problem, description = "the node refuses, or cannot be reached"),
        (status = 422, body = Problem, description = "a parameter is invalid"),
    )
)]
pub(super) async fn snapshot(
    State(api): State<Api>,
    id: Result<Path<NodeId>, PathRejection>,
    query: Result<Query<SnapshotQuery>, QueryRejection>,
    call: OperatorCall,
) -> Result<Response, ApiError> {
    let id = in_path(id)?;
    let query = query.map_err(|e| RequestFault::BadQuery {
        detail: e.body_text(),
    })?;
    let cpu_percent = query.cpu_percent.unwrap_or(DEFAULT_CPU_PERCENT);
    if !CPU_PERCENTS.contains(&cpu_percent) {
        let detail = "cpu_percent: expected 1 to 100".to_owned();
        return Err(RequestFault::BadQuery { detail }.into());
    }
    let issued = api
        .registry
        .snapshot_ticket(id, !query.state_only, cpu_percent);
    let (urls, ticket) = issued.await?;
    let failed = |detail| RequestFault::NoSnapshot { detail };
    let ticket = ticket.map_err(|fault| failed(fault.to_string()))?;
    let asked = timeout(NODE_TIMEOUT, ask(&api.backups, &urls, &ticket)).await;
    let silent = |_| {
        failed(format!(
            "{} does not answer the registry",
            urls.join(" or ")
        ))
    };
    let response = asked.map_err(silent)??;

    let busy = call.streaming();
    let chunks = response.bytes_stream().map(move |chunk| {
        let _busy = &busy;
        chunk
    });
    let chunks = chunks.take_until(api.registry.ending().clone().cancelled_owned());
    Ok((BINARY, Body::from_stream(chunks)).into_response())
}

/// Shows a node its ticket at the first of its addresses that answers; returns the response with the snapshot.
async fn ask(
    access: &BackupAccess,
    urls: &[String],
    ticket: &SnapshotTicket,
) -> Result<reqwest::Response, RequestFault> {
    let mut causes = Vec::new();
    for (index, url) in urls.iter().enumerate() {
        let connect_timeout = match index + 1 < urls.len() {
            true => CONNECT_TIMEOUT,
            false => NODE_TIMEOUT,
        };
        let trust = access.trust(url)?;
        match send_ticket(url, trust, connect_timeout, ticket).await {
            Ok(response) => return accepted(url, response).await,
            Err(error) => causes.push(describe(url, error)),
        }
    }
    let detail = causes.join("; ");
    Err(RequestFault::NoSnapshot { detail })
}

async fn send_ticket(
    url: &str,
    trust: Trust,
    connect_timeout: Duration,
    ticket: &SnapshotTicket,
) -> reqwest::Result<reqwest::Response> {
    let builder = trusting(trust).no_proxy().redirect(Policy::none());
    let client = builder.connect_timeout(connect_timeout).build()?;
    let ticket = serde_json::to_string(ticket).expect("plain data of ours is always JSON");
    let path = format!("{}{SNAPSHOT_PATH}", url.trim_end_matches('/'));
    let request = client.get(path).header(SNAPSHOT_TICKET_HEADER, ticket);
    request.send().await
}

/// Returns why a call to a node failed, for people.
fn describe(url: &str, error: reqwest::Error) -> String {
    match ServerFault::behind(&error) {
        Some(ServerFault::OtherCa) => {
            format!("the registry does not trust the certificate of {url}; set CA_FILE for it")
        }
        Some(fault) => format!("{url}: {fault}"),
        None => {
            let cause = error_chain(&error.without_url());
            format!("the registry cannot reach {url}: {cause}")
        }
    }
}

/// Returns a node's response unless it is a refusal.
async fn accepted(
    url: &str,
    response: reqwest::Response,
) -> Result<reqwest::Response, RequestFault> {
    let failed = |error: reqwest::Error| RequestFault::NoSnapshot {
        detail: describe(url, error),
    };
    let detail = match response.status() {
        StatusCode::OK => return Ok(response),
        StatusCode::NOT_FOUND => "its release has no online backups; upgrade it".to_owned(),
        status => {
            let body = read_body(response, MAX_REFUSAL_BYTES)
                .await
                .map_err(failed)?;
            let refusal = body.and_then(|body| serde_json::from_slice::<Notice>(&body).ok());
            refusal.map_or_else(|| format!("{url} returned {status}"), |why| why.message)
        }
    };
    Err(RequestFault::NoSnapshot { detail })
}

/// Report a verified backup
///
/// `GET /status` shows it, and warns once it is older than BACKUP_MAX_AGE.
#[utoipa::path(
    post, path = "/backup/success", operation_id = "backup_success", tag = "operator", security(("admin" = [])),
    request_body = BackupSuccess,
    responses(
        (status = 204, description = "it is recorded"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
    )
)]
pub(super) async fn success(
    State(api): State<Api>,
    call: OperatorCall,
) -> Result<StatusCode, ApiError> {
    let report = call.json()?;
    api.registry
        .input(move |core, at| core.backup_succeeded(at, report))
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct FailureQuery {
    /// Whether the backup was to leave out the older blocks.
    #[serde(default)]
    state_only: bool,
}

/// Report a failed backup
///
/// `GET /status` warns until a full backup or one of the same kind succeeds, or the registry restarts.
#[utoipa::path(
    post, path = "/backup/failure", operation_id = "backup_failure", tag = "operator", security(("admin" = [])),
    params(FailureQuery),
    request_body = BackupFailure,
    responses(
        (status = 204, description = "it is recorded"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 422, body = Problem, description = "a parameter or the body is invalid"),
    )
)]
pub(super) async fn failure(
    State(api): State<Api>,
    query: Result<Query<FailureQuery>, QueryRejection>,
    call: OperatorCall,
) -> Result<StatusCode, ApiError> {
    let query = query.map_err(|e| RequestFault::BadQuery {
        detail: e.body_text(),
    })?;
    let report: BackupFailure = call.json()?;
    api.registry
        .backup_failed(query.state_only, report.cause)
        .await;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests;
