//! `GET /metrics/targets`: where the metrics of the nodes are, for Prometheus' service discovery over HTTP. Nodes that are
//! replaced are scraped without anybody changing a configuration.

use axolotl_common::registry_api::{NodeState, NodeStatus, Problem};
use axum::{Json, extract::State};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Api, error::ApiError, reader::ReadCall};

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

fn target(node: &NodeStatus) -> Option<ScrapeTarget> {
    // A failed node is no target: its end is known, and `up` would count it for ever.
    if matches!(node.state, NodeState::Stopped | NodeState::Failed) {
        return None;
    }
    // Prometheus sends the read token to each target.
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
    State(api): State<Api>,
    _reader: ReadCall,
) -> Result<Json<Vec<ScrapeTarget>>, ApiError> {
    let status = api.registry.status().await?;
    Ok(Json(status.nodes.values().filter_map(target).collect()))
}
