//! Requests to the registry.

use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow, bail};
use axolotl_common::registry_api::{NodeStatus, Problem, StatusResponse};
use axolotl_service::{
    registry_urls::{NO_REPLICA_ADVICE, Retry, SendError},
    user_file,
};
use serde_json::Value;

use super::options::RegistryArgs;

/// Default address of a registry.
pub const DEFAULT_REGISTRY_URL: &str = "http://127.0.0.1:9090";

/// Returns `GET /status` as JSON, unknown fields included.
///
/// # Errors
/// When the registry cannot be asked or refuses; the message says what to do.
pub async fn status_json(registry: &RegistryArgs, timeout: Duration) -> anyhow::Result<Value> {
    get(registry, "/status", timeout).await?.json()
}

/// A successful response of the registry.
pub struct Fetched {
    /// The URL of the replica that responded.
    pub url: String,
    /// The time on the registry's clock, if the response has it.
    pub date: Option<SystemTime>,
    /// Its body.
    pub body: Vec<u8>,
}

impl Fetched {
    /// Parses the body.
    pub fn json(&self) -> anyhow::Result<Value> {
        serde_json::from_slice(&self.body).with_context(|| {
            let url = &self.url;
            format!("the server at {url} is not an Axolotl registry; check --registry")
        })
    }
}

/// Reads `path` from the first replica that serves it; `timeout` applies to each.
pub async fn get(
    registry: &RegistryArgs,
    path: &str,
    timeout: Duration,
) -> anyhow::Result<Fetched> {
    call(registry, path, None, timeout).await
}

/// As [`get`], for a call that may be repeated.
pub async fn post(
    registry: &RegistryArgs,
    path: &str,
    body: &Value,
    timeout: Duration,
) -> anyhow::Result<Fetched> {
    call(registry, path, Some(body), timeout).await
}

async fn call(
    registry: &RegistryArgs,
    path: &str,
    body: Option<&Value>,
    timeout: Duration,
) -> anyhow::Result<Fetched> {
    let (urls, http) = (registry.urls()?, registry.client(timeout)?);
    let token = registry.read_token_file.as_deref().map(|file| {
        user_file::read(file).with_context(|| format!("--read-token-file {}", file.display()))
    });
    let token = token.transpose()?;
    let request = |url: &str| {
        let request = match body {
            Some(body) => http.post(format!("{url}{path}")).json(body),
            None => http.get(format!("{url}{path}")),
        };
        match &token {
            Some(token) => request.bearer_auth(token.trim()),
            None => request,
        }
    };
    let sent = urls.send(Retry::OtherUrls, timeout, request).await;
    let (base, response) = sent.map_err(|error| {
        let cause = match &error {
            SendError::Http(error) => crate::http::cause(error),
            SendError::Dns(_) | SendError::Late => error.to_string(),
            SendError::NoReplica(_) => return anyhow!("no registry replica is available: {error}\n{NO_REPLICA_ADVICE}"),
        };
        let may_have_arrived = match &error {
            SendError::Http(error) => !error.is_connect(),
            other => matches!(other, SendError::Late),
        };
        if body.is_some() && may_have_arrived {
            return anyhow!("no response from {urls}: {cause}\nThe command may have taken effect; it is safe to repeat it.");
        }
        anyhow!(
            "no registry is reachable at {urls}: {cause}\n\
                 Start a chain with `axolotl up` or ./scripts/start-auto-scaling.sh, or specify another \
                 registry with --registry or REGISTRY_URL."
        )
    })?;
    let code = response.status();
    let date = response
        .headers()
        .get("date")
        .and_then(|date| date.to_str().ok());
    let date = date.and_then(|date| httpdate::parse_http_date(date).ok());
    let body = response
        .bytes()
        .await
        .with_context(|| format!("the response from {base} was truncated; try again"))?;
    if !code.is_success() {
        let detail = serde_json::from_slice::<Problem>(&body).map(|problem| problem.detail);
        bail!(Refusal {
            url: base.to_owned(),
            code,
            detail: detail.unwrap_or_else(|_| {
                "is it a registry? Check --registry, or look into its log".to_owned()
            }),
        });
    }
    Ok(Fetched {
        url: base.to_owned(),
        date,
        body: body.into(),
    })
}

/// Returns `GET /status`.
///
/// # Errors
/// As [`status_json`], and when the registry is of an incompatible version.
pub async fn status(registry: &RegistryArgs, timeout: Duration) -> anyhow::Result<StatusResponse> {
    read_status(status_json(registry, timeout).await?)
}

/// Parses an answer of [`status_json`].
///
/// # Errors
/// When the JSON is not the status of a registry of this version.
pub fn read_status(value: Value) -> anyhow::Result<StatusResponse> {
    serde_json::from_value(value)
        .context("cannot parse the registry's status; is it the same version as this binary?")
}

/// Returns the JSON-RPC address as this machine reaches it, if the registry knows it.
pub fn url_of(node: &NodeStatus) -> &str {
    node.public_rpc_url.as_deref().unwrap_or(&node.rpc_url)
}

/// The registry answered with an error.
#[derive(Debug, thiserror::Error)]
#[error("the registry at {url} returned {code}: {detail}")]
pub struct Refusal {
    /// The URL of the replica that answered.
    pub url: String,
    /// The status.
    pub code: reqwest::StatusCode,
    /// Its explanation.
    pub detail: String,
}
