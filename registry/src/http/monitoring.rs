//! Endpoints for the recent past of the network: time series and incidents.

use axolotl_common::registry_api::{
    IncidentsResponse, Problem, SampleTimeRange, TimeSeriesResponse,
};
use axum::{
    Json,
    extract::{Query, State, rejection::QueryRejection},
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    ApiState,
    error::{ApiError, RequestFault},
    reader::ReadCall,
};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct SamplesQuery {
    /// The time to cover; `1h` by default.
    #[serde(default)]
    #[param(inline, required = false)]
    range: SampleTimeRange,
    /// Labels, separated by commas. The response has the first ten of them that are `available`; by default, of all nodes.
    #[serde(rename = "nodes")]
    comma_separated_node_labels: Option<String>,
}

/// Time series of the chain and its nodes
///
/// Up to an hour in steps of 10 s, or up to a day in steps of 5 minutes. Samples are kept in memory, and start again with the
/// registry.
#[utoipa::path(
    get, path = "/samples", tag = "network", params(SamplesQuery),
    responses(
        (status = 200, body = TimeSeriesResponse),
        (status = 422, body = Problem, description = "unknown range"),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
pub(super) async fn samples(
    State(api): State<ApiState>,
    _reader: ReadCall,
    query: Result<Query<SamplesQuery>, QueryRejection>,
) -> Result<Json<TimeSeriesResponse>, ApiError> {
    let Query(query) = query.map_err(|rejection| RequestFault::BadQuery {
        detail: rejection.body_text(),
    })?;
    let nodes: Option<Vec<_>> = query.comma_separated_node_labels.map(|list| {
        list.split(',')
            .filter_map(|label| label.trim().parse().ok())
            .collect()
    });

    let time_series = api
        .registry
        .for_readers()
        .with_core(move |core, at| core.views().samples(at, query.range, nodes.as_deref()))
        .await?;
    Ok(Json(time_series))
}

/// Failures of validators, and how they were healed
///
/// The newest 50 incidents, each with its timeline and its effect on clients. They are derived from the event log, and survive a
/// restart or failover of the registry with it.
#[utoipa::path(
    get, path = "/incidents", tag = "network",
    responses(
        (status = 200, body = IncidentsResponse),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
pub(super) async fn incidents(
    State(api): State<ApiState>,
    _reader: ReadCall,
) -> Result<Json<IncidentsResponse>, ApiError> {
    Ok(Json(
        api.registry
            .for_readers()
            .with_core(|core, _| core.views().incidents())
            .await?,
    ))
}
