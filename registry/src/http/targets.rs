//! `GET /metrics/targets`: the nodes' metrics addresses, for Prometheus' HTTP service discovery.
//! Replacement nodes are thus scraped without a change of configuration.

use axolotl_common::{
    owners::OwnerName,
    registry_api::{NodeState, NodeStatus, Problem},
};
use axum::{
    Json,
    extract::{Query, State, rejection::QueryRejection},
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    ApiState,
    error::{ApiError, RequestFault},
    reader::ReadCall,
};

#[derive(Debug, Deserialize)]
pub(super) struct TargetsQuery {
    owner: Option<OwnerName>,
}

/// Checks that a list for this owner has the nodes of one member. Prometheus sends its read token
/// to each target, so a list of all nodes would give one member's token to the others.
fn check_owner(requested: Option<&OwnerName>, owners: &[&OwnerName]) -> Result<(), RequestFault> {
    match requested {
        None if owners.is_empty() => Ok(()),
        Some(owner) if owners.contains(&owner) => Ok(()),
        None => Err(RequestFault::BadQuery {
            detail: "this chain has owners, and other members' nodes must not get your read token; add ?owner=NAME to the URL".to_owned(),
        }),
        Some(owner) => Err(RequestFault::NoSuchOwner { owner: owner.clone() }),
    }
}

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
    /// `https` if the node serves its metrics over TLS. If absent, the job's scheme applies.
    #[serde(rename = "__scheme__", skip_serializing_if = "Option::is_none")]
    scheme: Option<String>,
}

/// Returns the scheme that keeps Prometheus' read token encrypted, if the node offers one. A node
/// uses its JSON-RPC certificate for its metrics too, except in release 0.7.
fn encrypted_scheme(rpc_url: &str, software_version: &str) -> Option<String> {
    let has_certificate = rpc_url.starts_with("https://");
    (has_certificate && !software_version.starts_with("0.7.")).then(|| "https".to_owned())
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
            scheme: encrypted_scheme(&node.rpc_url, &node.software_version),
        },
    })
}

/// Nodes whose metrics can be read, for Prometheus' `http_sd_configs`
#[utoipa::path(
    get, path = "/metrics/targets", tag = "probes",
    params(("owner" = Option<OwnerName>, Query, description = "the owner whose nodes are listed; required on a chain with owners")),
    responses(
        (status = 200, body = Vec<ScrapeTarget>),
        (status = 404, body = Problem, description = "the chain has no such owner"),
        (status = 422, body = Problem, description = "the owner is missing, or is no valid name"),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
pub(super) async fn targets(
    State(api): State<ApiState>,
    _reader: ReadCall,
    query: Result<Query<TargetsQuery>, QueryRejection>,
) -> Result<Json<Vec<ScrapeTarget>>, ApiError> {
    let Query(TargetsQuery { owner }) = query.map_err(|rejection| RequestFault::BadQuery {
        detail: rejection.body_text(),
    })?;
    let status = api.registry.status().await?;

    // Until the genesis is formed, the status does not say whether the chain has owners.
    if status.genesis_hash.is_none() {
        return Ok(Json(Vec::new()));
    }
    let owners = Vec::from_iter(status.owners.iter().map(|owner| &owner.name));
    check_owner(owner.as_ref(), &owners)?;

    let own_nodes = status.nodes.values().filter(|node| node.owner == owner);
    Ok(Json(own_nodes.filter_map(scrape_target).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_a_certificate_is_scraped_over_tls_unless_it_runs_0_7() {
        let scheme = |rpc_url, version| {
            let labels = TargetLabels {
                node: "node1".to_owned(),
                scheme: encrypted_scheme(rpc_url, version),
            };
            let labels = serde_json::to_value(labels).unwrap();
            labels.get("__scheme__").cloned()
        };

        assert_eq!(scheme("https://a:8545", "0.8.0"), Some("https".into()));
        assert_eq!(scheme("http://a:8545", "0.8.0"), None);
        assert_eq!(scheme("https://a:8545", "0.7.0"), None);
    }

    #[test]
    fn on_a_chain_with_owners_a_scrape_list_must_name_one_of_them() {
        let [acme, birch] = ["acme", "birch"].map(|name| name.parse::<OwnerName>().unwrap());

        assert!(check_owner(None, &[]).is_ok());
        assert!(check_owner(Some(&acme), &[&acme, &birch]).is_ok());
        assert!(check_owner(None, &[&acme, &birch]).is_err());

        let unknown = check_owner(Some(&acme), &[&birch]).unwrap_err();
        assert_eq!(unknown, RequestFault::NoSuchOwner { owner: acme });
        let response = axum::response::IntoResponse::into_response(ApiError::from(unknown));
        assert_eq!(response.status().as_u16(), 404);
    }
}
