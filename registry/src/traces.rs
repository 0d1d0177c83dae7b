//! Traces of nodes that join: how long each step took from the failure of a validator until another node votes.
//!
//! All of it follows from the registry's events. The node adds its own steps to the same trace, whose id both derive from the
//! genesis and the node's label. What began before this start of the registry is not in it.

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
use axolotl_metrics::spans::{Span, Spans, Stage};
use axolotl_service::traces::Exporter;
use reqwest::Url;
use tokio::sync::watch;

use crate::service::{Registry, ServiceError};

/// Codes of events that begin the failure of a validator.
const FAILED: [&str; 3] = ["failed", "not_voting", "equivocated"];
/// Codes of events that end it without a replacement.
const RETURNED: [&str; 3] = ["healthy", "votes_again", "removed"];
/// Codes of events with the validators of an epoch.
const EPOCHS: [&str; 2] = ["genesis_formed", "epoch_in_force"];
/// Code of the event that begins the way of a node.
const ADDED: &str = "node_added";
/// Code of the event after which its process runs.
const SPAWNED: &str = "spawned";
/// Code of the event that ends it without a seat.
const REMOVED: &str = "removed";
/// Code of the event after which validators may decide on an epoch.
const SIGNED: &str = "epoch_signed";

/// Nodes on their way to a seat, and the validators that they may replace. Both are as many as the registry has on record.
#[derive(Debug, Default)]
struct Joins {
    genesis: Option<Hash>,
    validators: BTreeSet<NodeId>,
    /// Since when they failed, and the number of the event.
    failed: BTreeMap<NodeId, (SystemTime, u64)>,
    added: BTreeMap<NodeId, SystemTime>,
    signed: Option<SystemTime>,
}

impl Joins {
    fn begin(status: &StatusResponse) -> Self {
        let validators = status
            .nodes
            .values()
            .filter(|node| node.role == Role::Validator);
        Self {
            genesis: status.genesis_hash,
            validators: validators.map(|node| node.id.clone()).collect(),
            ..Self::default()
        }
    }

    /// Returns the steps that end with an event.
    fn follow(&mut self, event: &Event) -> Vec<Span> {
        let Ok(at) = humantime::parse_rfc3339(&event.time) else {
            return Vec::new();
        };
        let code = event.code.as_str();
        if EPOCHS.contains(&code) {
            return self.seated(at, event);
        }
        if code == SIGNED {
            self.signed = Some(at);
        }
        let Some(node) = &event.node else {
            return Vec::new();
        };
        if FAILED.contains(&code) && self.validators.contains(node) {
            let failure = (at, event.id);
            self.failed.entry(node.clone()).or_insert(failure);
        }
        if RETURNED.contains(&code) {
            self.failed.remove(node);
        }
        match code {
            ADDED => {
                self.added.insert(node.clone(), at);
            }
            REMOVED => {
                self.added.remove(node);
            }
            SPAWNED => {
                let added = self.added.get(node);
                let span = added.and_then(|added| self.span(node, Stage::Runtime, (*added, at)));
                return span.into_iter().collect();
            }
            _ => {}
        }
        Vec::new()
    }

    fn seated(&mut self, at: SystemTime, event: &Event) -> Vec<Span> {
        let data = event.data.clone().unwrap_or_default();
        let Ok(validators) = serde_json::from_value(data["validators"].clone()) else {
            return Vec::new();
        };
        let before = std::mem::replace(&mut self.validators, validators);
        let signed = self.signed.take();
        if let Ok(genesis) = serde_json::from_value(data["genesis"].clone()) {
            // The first validators replace nobody.
            self.genesis = Some(genesis);
            self.added.clear();
            return Vec::new();
        }
        let gone: Vec<&NodeId> = before.difference(&self.validators).collect();
        let failed = gone.iter().filter_map(|node| self.failed.remove(*node));
        let failed = failed.min();
        let gone: Vec<&str> = gone.into_iter().map(NodeId::as_str).collect();
        let mut spans = Vec::new();
        for node in self.validators.difference(&before) {
            let added = self.added.remove(node);
            let since = failed.map(|(at, _)| at).or(added).unwrap_or(at);
            if let Some(mut join) = self.span(node, Stage::Join, (since, at)) {
                let replaced = ("axolotl.replaces", gone.join(", "));
                let failure = failed.map(|(_, event)| ("axolotl.event", event.to_string()));
                join.attributes
                    .extend([replaced].into_iter().chain(failure));
                spans.push(join);
            }
            spans.extend(signed.and_then(|signed| self.span(node, Stage::Epoch, (signed, at))));
        }
        spans
    }

    /// Returns a step of a node; `None` before there is a chain.
    fn span(
        &self,
        node: &NodeId,
        stage: Stage,
        (start, end): (SystemTime, SystemTime),
    ) -> Option<Span> {
        Some(Span {
            trace: node.join_trace(&self.genesis?).0,
            stage,
            start,
            end,
            attributes: vec![("axolotl.node", node.to_string())],
        })
    }
}

/// Sends traces to this collector until the registry ends.
pub(crate) async fn run(registry: Registry, collector: Url) {
    let spans = Spans::new(1.0);
    let (_label, label) = watch::channel("registry");
    let exporter = match Exporter::new(&collector, spans.clone(), "axolotl-registry", label) {
        Ok(exporter) => exporter,
        Err(error) => {
            tracing::error!(%error, "tracing is disabled: cannot create the HTTP client");
            registry.ending().cancelled().await;
            return;
        }
    };
    let ending = registry.ending().clone();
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

async fn follow(registry: &Registry, spans: &Spans) -> Result<(), ServiceError> {
    let mut newest = registry.newest_event();
    let mut last = *newest.borrow_and_update();
    let mut joins = Joins::begin(&registry.status().await?);
    while newest.changed().await.is_ok() {
        loop {
            let events = registry.events_after(last).await?;
            let Some(event) = events.last() else { break };
            last = event.id;
            for span in events.iter().flat_map(|event| joins.follow(event)) {
                spans.push(span);
            }
        }
    }
    Ok(())
}
