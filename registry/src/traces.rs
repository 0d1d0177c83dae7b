//! Traces of nodes that join: how long each step took from the failure of a validator until another
//! node votes.
//!
//! The spans are derived from the registry's events. The node adds its own spans to the same trace,
//! whose ID both sides derive from the genesis and the node's label. Steps that began before this
//! start of the registry are not traced.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::SystemTime,
};

use axolotl_common::{
    Hash, NodeId,
    registry_api::{Event, Role, StatusResponse},
};
use axolotl_metrics::spans::{SpanCollector, TraceSpan, TraceStage};
use axolotl_service::traces::SpanExporter;
use reqwest::Url;
use tokio::sync::watch;

use crate::service::{Registry, ServiceError};

/// Codes of events that begin the failure of a validator.
const FAILED: [&str; 3] = ["failed", "not_voting", "equivocated"];
/// Codes of events that end a validator's failure without a replacement.
const RETURNED: [&str; 3] = ["healthy", "votes_again", "removed"];
/// Codes of events with the validators of an epoch.
const EPOCHS: [&str; 2] = ["genesis_formed", "epoch_in_force"];
/// Code of the event with which a node starts to join.
const ADDED: &str = "node_added";
/// Code of the event after which a joining node's process runs.
const SPAWNED: &str = "spawned";
/// Code of the event that removes a joining node before it gets a seat.
const REMOVED: &str = "removed";
/// Code of the event after which validators may decide on an epoch.
const SIGNED: &str = "epoch_signed";

/// Tracks nodes on their way to a seat, and the validators that they may replace. Both are bounded
/// by the number of nodes on record.
#[derive(Debug, Default)]
struct JoinTracker {
    genesis_hash: Option<Hash>,
    validators: BTreeSet<NodeId>,
    /// For each failed validator, the time and ID of the event that reported the failure.
    failed_validators: BTreeMap<NodeId, (SystemTime, u64)>,
    node_added_at: BTreeMap<NodeId, SystemTime>,
    epoch_signed_at: Option<SystemTime>,
}

impl JoinTracker {
    fn begin(status: &StatusResponse) -> Self {
        let validators = status
            .nodes
            .values()
            .filter(|node| node.role == Role::Validator);
        Self {
            genesis_hash: status.genesis_hash,
            validators: validators.map(|node| node.id.clone()).collect(),
            ..Self::default()
        }
    }

    /// Processes an event, and returns the spans that end with it.
    fn follow(&mut self, event: &Event) -> Vec<TraceSpan> {
        let Ok(at) = axolotl_userfile::time::parse_rfc3339(&event.time) else {
            return Vec::new();
        };
        let code = event.code.as_str();

        if EPOCHS.contains(&code) {
            return self.on_new_epoch(at, event);
        }
        if code == SIGNED {
            self.epoch_signed_at = Some(at);
        }

        let Some(node) = &event.node else {
            return Vec::new();
        };
        if FAILED.contains(&code) && self.validators.contains(node) {
            let failure = (at, event.id);
            self.failed_validators
                .entry(node.clone())
                .or_insert(failure);
        }
        if RETURNED.contains(&code) {
            self.failed_validators.remove(node);
        }

        match code {
            ADDED => {
                self.node_added_at.insert(node.clone(), at);
            }
            REMOVED => {
                self.node_added_at.remove(node);
            }
            SPAWNED => {
                let added = self.node_added_at.get(node);
                let span =
                    added.and_then(|added| self.span(node, TraceStage::Runtime, (*added, at)));
                return span.into_iter().collect();
            }
            _ => {}
        }
        Vec::new()
    }

    /// Records the new validator set, and returns the spans of the nodes that got a seat.
    fn on_new_epoch(&mut self, at: SystemTime, event: &Event) -> Vec<TraceSpan> {
        let data = event.data.clone().unwrap_or_default();
        let Ok(validators) = serde_json::from_value(data["validators"].clone()) else {
            return Vec::new();
        };
        let previous_validators = std::mem::replace(&mut self.validators, validators);
        let signed = self.epoch_signed_at.take();
        if let Ok(genesis) = serde_json::from_value(data["genesis"].clone()) {
            // The first validators replace nobody.
            self.genesis_hash = Some(genesis);
            self.node_added_at.clear();
            return Vec::new();
        }

        let departed: Vec<&NodeId> = previous_validators.difference(&self.validators).collect();
        let first_failure = departed
            .iter()
            .filter_map(|node| self.failed_validators.remove(*node))
            .min();
        let departed: Vec<&str> = departed.into_iter().map(NodeId::as_str).collect();

        let mut spans = Vec::new();
        for node in self.validators.difference(&previous_validators) {
            let added = self.node_added_at.remove(node);
            let since = first_failure.map(|(at, _)| at).or(added).unwrap_or(at);
            if let Some(mut join) = self.span(node, TraceStage::Join, (since, at)) {
                let replaced = ("axolotl.replaces", departed.join(", "));
                let failure = first_failure.map(|(_, event)| ("axolotl.event", event.to_string()));
                join.attributes
                    .extend([replaced].into_iter().chain(failure));
                spans.push(join);
            }
            spans
                .extend(signed.and_then(|signed| self.span(node, TraceStage::Epoch, (signed, at))));
        }
        spans
    }

    /// Returns the span for one stage of a node's join, or `None` before there is a chain.
    fn span(
        &self,
        node: &NodeId,
        stage: TraceStage,
        (start, end): (SystemTime, SystemTime),
    ) -> Option<TraceSpan> {
        Some(TraceSpan {
            trace_hash: node.join_trace(&self.genesis_hash?).0,
            stage,
            start,
            end,
            attributes: vec![("axolotl.node", node.to_string())],
        })
    }
}

/// Sends traces to this collector until the registry ends.
pub(crate) async fn run(registry: Registry, collector: Url) {
    let spans = SpanCollector::new(1.0);
    let (_label, label) = watch::channel("registry");
    let exporter = match SpanExporter::new(&collector, spans.clone(), "axolotl-registry", label) {
        Ok(exporter) => exporter,
        Err(error) => {
            tracing::error!(%error, "tracing is disabled: cannot create the HTTP client");
            registry.shutdown_token().cancelled().await;
            return;
        }
    };

    let ending = registry.shutdown_token().clone();
    tokio::select! {
        () = ending.cancelled() => {}
        () = exporter.run() => {}
        followed = follow(&registry, &spans) => {
            if let Err(error) = followed {
                tracing::debug!(%error, "traces end with the registry");
            }
            ending.cancelled().await;
        }
    }
}

async fn follow(registry: &Registry, spans: &SpanCollector) -> Result<(), ServiceError> {
    let mut newest = registry.newest_event();
    let mut last_event_id = *newest.borrow_and_update();
    let mut joins = JoinTracker::begin(&registry.status().await?);
    while newest.changed().await.is_ok() {
        loop {
            let events = registry.events_after(last_event_id).await?;
            let Some(event) = events.last() else { break };
            last_event_id = event.id;
            for span in events.iter().flat_map(|event| joins.follow(event)) {
                spans.push(span);
            }
        }
    }
    Ok(())
}
