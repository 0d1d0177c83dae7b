//! `GET /metrics/targets`: the nodes' metrics addresses, for Prometheus' HTTP service discovery.
//! Replacement nodes are thus scraped without a change of configuration.

use axolotl_common::registry_api::{NodeState, NodeStatus, Problem};
use axum::{Json, extract::State};
use serde::Serialize;
use utoipa::ToSchema;

use super::{ApiState, error::ApiError, reader::ReadCall};

/// One node, in the form that `http_sd_configs` reads.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(super) struct ScrapeTarget {
    /// `host:port` of the node's HTTP port.
    targets: Vec<String>,
    /// Labels of all metrics from there.
    labels: TargetLabels,
}

#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(super) struct TargetLabels {
    /// Label of the node.
    node: String,
}

/// Returns the scrape target of a node, or `None` if the node should not be scraped.
fn scrape_target(node: &NodeStatus) -> Option<ScrapeTarget> {
    // These nodes are known to be down, and Prometheus' `up` metric would report them forever.
    if matches!(node.state, NodeState::Stopped | NodeState::Failed) {
        return None;
    }

    // Prometheus sends the read token to each target, so an unapproved node would learn the token.
    if !node.is_approved_for_seat {
        return None;
    }

    let address = node.http_url.strip_prefix("http://")?;
    Some(ScrapeTarget {
        targets: vec![address.trim_end_matches('/').to_owned()],
        labels: TargetLabels {
            node: node.id.to_string(),
        },
    })
}

/// Nodes whose metrics can be read, for Prometheus' `http_sd_configs`
#[utoipa::path(
    get, path = "/metrics/targets", tag = "probes",
    responses(
        (status = 200, body = Vec<ScrapeTarget>),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
pub(super) async fn targets(
    State(api): State<ApiState>,
    _reader: ReadCall,
) -> Result<Json<Vec<ScrapeTarget>>, ApiError> {
    let status = api.registry.status().await?;
    Ok(Json(
        status.nodes.values().filter_map(scrape_target).collect(),
    ))
}
