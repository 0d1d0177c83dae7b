//! Requests to the registry.

use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow, bail};
use axolotl_common::registry_api::{Problem, StatusResponse};
use axolotl_service::user_file;
use serde_json::Value;

use super::options::{RegistryArgs, check_url};

/// Default address of a registry.
pub const DEFAULT_REGISTRY_URL: &str = "http://127.0.0.1:9090";

/// Returns `GET /status` as JSON, unknown fields included.
///
/// # Errors
/// When the registry cannot be asked or refuses; the message says what to do.
pub async fn status_json(registry: &RegistryArgs, timeout: Duration) -> anyhow::Result<Value> {
    Ok(status_and_date(registry, timeout).await?.0)
}

/// As [`status_json`], with the time of the registry's clock, if the answer contains one.
///
/// # Errors
/// As [`status_json`].
pub async fn status_and_date(
    registry: &RegistryArgs,
    timeout: Duration,
) -> anyhow::Result<(Value, Option<SystemTime>)> {
    let base = registry.url().trim_end_matches('/');
    check_url("--registry", base)?;
    let mut request = registry.client(timeout)?.get(format!("{base}/status"));
    if let Some(file) = &registry.read_token_file {
        let token = user_file::read(file);
        let token = token.with_context(|| format!("--read-token-file {}", file.display()))?;
        request = request.bearer_auth(token.trim());
    }
    let response = request.send().await.map_err(|error| {
        anyhow!(
            "no registry is reachable at {base}: {}\n\
                 Start a chain with `axolotl up` or ./scripts/start-auto-scaling.sh, or specify another \
                 registry with --registry or REGISTRY_URL.",
            super::cause(&error)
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
    let status = serde_json::from_slice(&body).with_context(|| {
        format!("the server at {base} is not an Axolotl registry; check --registry")
    })?;
    Ok((status, date))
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

/// The registry answered with an error.
#[derive(Debug, thiserror::Error)]
#[error("the registry at {url} returned {code}: {detail}")]
pub(crate) struct Refusal {
    pub(crate) url: String,
    pub(crate) code: reqwest::StatusCode,
    pub(crate) detail: String,
}
