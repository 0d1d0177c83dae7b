//! Sends the spans of this node to a collector, and adds its own steps to the trace of a node that joins. The registry begins
//! that trace (`registry/src/traces.rs`).

use std::{sync::Arc, time::SystemTime};

use axolotl_metrics::spans::{Span, Spans, Stage};
use axolotl_service::traces::Exporter;
use reqwest::Url;
use tokio::sync::watch;

use crate::{admin::Readiness, node::Node};

/// Returns the task that sends spans until the node ends. The process began at `started`.
///
/// # Errors
/// When the HTTP client cannot be made.
pub(crate) fn run(
    collector: &Url,
    spans: Spans,
    node: Arc<Node>,
    started: SystemTime,
    readiness: watch::Receiver<Readiness>,
) -> reqwest::Result<impl Future<Output = anyhow::Result<()>> + Send + use<>> {
    let label = node.label.subscribe();
    let exporter = Exporter::new(collector, spans.clone(), "axolotl-node", label)?;
    Ok(async move {
        tokio::join!(exporter.run(), join(node, spans, started, readiness));
        Ok(())
    })
}

/// Reports the steps of a new node on its way to a seat. One that starts again with its data does not join.
async fn join(
    node: Arc<Node>,
    spans: Spans,
    started: SystemTime,
    mut readiness: watch::Receiver<Readiness>,
) {
    if node.incarnation > 1 || node.chain.head().validators.contains(&node.key) {
        return;
    }
    let trace = node
        .label()
        .join_trace(&node.chain.spec().chain.genesis_hash)
        .0;
    let report = |stage: Stage, start: SystemTime| {
        let end = SystemTime::now();
        spans.push(Span {
            trace,
            stage,
            start,
            end,
            attributes: Vec::new(),
        });
        end
    };
    let registered = report(Stage::Registration, started);
    let caught_up = readiness.wait_for(|readiness| *readiness == Readiness::Ready);
    if caught_up.await.is_err() {
        return;
    }
    let caught_up = report(Stage::CatchUp, registered);
    let mut heads = node.chain.subscribe();
    let seated = heads.wait_for(|head| head.validators.contains(&node.key));
    if seated.await.is_ok() {
        report(Stage::Seat, caught_up);
    }
}
