//! Probes and metrics.

use axolotl_common::registry_api::Problem;
use axum::{extract::State, http::header, response::IntoResponse};

use super::{
    ApiState,
    error::{ApiError, RequestFault},
    reader::ReadCall,
};

pub(super) const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Liveness probe
#[utoipa::path(get, path = "/livez", tag = "probes", responses((status = 200, body = String, content_type = "text/plain")))]
pub(super) async fn livez() -> &'static str {
    "ok\n"
}

/// Liveness probe (same as `/livez`)
#[utoipa::path(get, path = "/healthz", tag = "probes", responses((status = 200, body = String, content_type = "text/plain")))]
pub(super) async fn healthz() -> &'static str {
    "ok\n"
}

/// Readiness probe
#[utoipa::path(
    get, path = "/readyz", tag = "probes",
    responses(
        (status = 200, body = String, content_type = "text/plain"),
        (status = 503, body = Problem, description = "why the registry is not ready"),
    )
)]
pub(super) async fn readyz(State(api): State<ApiState>) -> Result<&'static str, ApiError> {
    // This probe takes no request permit. Otherwise readers that use up all permits would make the
    // probe fail, and the registry would be taken out of service.
    let obstacles = api.registry.readiness_obstacles().await?;
    if obstacles.is_empty() {
        Ok("ok\n")
    } else {
        Err(RequestFault::NotReady { obstacles }.into())
    }
}

/// Metrics in Prometheus' text format
#[utoipa::path(
    get, path = "/metrics", tag = "probes",
    responses(
        (status = 200, body = String, content_type = "application/openmetrics-text"),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
pub(super) async fn metrics(
    State(api): State<ApiState>,
    _reader: ReadCall,
) -> Result<impl IntoResponse, ApiError> {
    let status = api.registry.status().await?;
    let backups = api
        .registry
        .with_core(|core, _| core.views().newest_backups())
        .await?;

    let text = api.registry.metrics().text(&status, &backups);
    Ok(([(header::CONTENT_TYPE, OPEN_METRICS)], text))
}
