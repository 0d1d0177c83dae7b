//! What a consortium member or a follower learns from its own nodes and gateway (decision 90).
//!
//! Neither has a token for the registry. Instead, each node reports its own health, and passes on
//! what the registry says about the node's owner. `axolotl status` and `doctor` both read the
//! resulting [`MemberSurvey`].

mod endpoints;
mod render;
#[cfg(test)]
mod tests;

use axolotl_common::{
    health::node::NodeFault,
    registry_api::{HealthCondition, NodeSelfStatus, Notice},
};
use axolotl_registry_core::features::health::conditions::policy;
use serde::Serialize;

pub(crate) use self::{endpoints::OwnEndpoints, render::render};
use crate::status::gateway::GatewayStatus;

/// The answer of one node.
#[derive(Debug, Serialize)]
pub(crate) struct NodeAnswer {
    /// The URL at which the node was asked, which may be a gateway's.
    url: String,
    status: Option<NodeSelfStatus>,
    /// Why there is no status.
    error: Option<String>,
}

/// The answers of a member's nodes and gateway.
#[derive(Debug, Serialize)]
pub(crate) struct MemberSurvey {
    #[serde(rename = "own_nodes")]
    nodes: Vec<NodeAnswer>,
    gateway: Option<GatewayStatus>,
}

impl MemberSurvey {
    fn statuses(&self) -> impl Iterator<Item = &NodeSelfStatus> {
        self.nodes.iter().filter_map(|node| node.status.as_ref())
    }

    /// Returns the status of the node with the newest view of the chain.
    pub(crate) fn newest(&self) -> Option<&NodeSelfStatus> {
        self.statuses()
            .max_by_key(|status| (status.epoch, status.height))
    }

    /// Returns whether a node that answered is a follower, or belongs to an owner.
    pub(crate) fn has_node_of_member(&self) -> bool {
        self.statuses().any(is_of_member)
    }

    /// Returns all health conditions of the nodes and the gateway. A condition that several nodes
    /// report is listed once, with its highest severity.
    pub(crate) fn conditions(&self) -> Vec<HealthCondition> {
        let of_nodes = self.nodes.iter().flat_map(conditions_of_node);
        let of_gateway = self.gateway.iter().flat_map(conditions_of_gateway);

        let mut merged: Vec<HealthCondition> = Vec::new();
        for condition in of_nodes.chain(of_gateway) {
            let duplicate = merged
                .iter_mut()
                .find(|listed| listed.notice() == condition.notice());
            match duplicate {
                Some(listed) => listed.severity = listed.severity.max(condition.severity),
                None => merged.push(condition),
            }
        }
        merged
    }
}

/// Returns whether a node is a follower, or belongs to an owner.
pub(crate) fn is_of_member(status: &NodeSelfStatus) -> bool {
    status
        .chain_view
        .as_ref()
        .is_some_and(|view| view.is_follower || view.node_owner.is_some())
}

fn conditions_of_node(node: &NodeAnswer) -> Vec<HealthCondition> {
    let no_status = |cause: &str| {
        let fault = NodeFault::NoStatus {
            url: node.url.clone(),
            cause: cause.to_owned(),
        };
        vec![fault.raise()]
    };

    let Some(status) = &node.status else {
        return no_status(node.error.as_deref().unwrap_or_default());
    };
    // A node that says nothing about its health must not pass a check.
    let Some(mut found) = status.conditions.clone() else {
        return no_status("its answer has no health conditions");
    };

    for condition in &mut found {
        condition.affected_node.clone_from(&status.node_id);
    }
    found
}

fn conditions_of_gateway(gateway: &GatewayStatus) -> Vec<HealthCondition> {
    let mut found = Vec::from_iter(gateway.fault());

    // Report the unready nodes separately. A gateway prefers ready nodes, so the node status that
    // it passes on says nothing about them.
    let unready = gateway.unready_nodes.iter().cloned();
    found.extend(unready.map(|node| NodeFault::GatewayNodeUnready { node }.raise()));

    let warnings = gateway.warnings.iter().cloned();
    found.extend(warnings.map(condition_of_gateway_warning));
    found
}

/// Returns a gateway's warning as a condition. One that is declared to await a choice keeps that
/// policy, or it would hold up an upgrade for ever.
fn condition_of_gateway_warning(why: Notice) -> HealthCondition {
    match policy(&why.code).filter(|declared| declared.awaits_choice) {
        Some(declared) => declared.raise(why),
        None => NodeFault::GatewayWarning { why }.raise(),
    }
}
