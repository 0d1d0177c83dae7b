//! Sends this node's spans to a collector. A joining node also adds its own steps to the trace of
//! its join, which the registry starts (`registry/src/traces.rs`).

use std::{sync::Arc, time::SystemTime};

use axolotl_metrics::spans::{SpanCollector, TraceSpan, TraceStage};
use axolotl_service::traces::SpanExporter;
use reqwest::Url;
use tokio::sync::watch;

use crate::{admin::Readiness, node::Node};

/// Returns the task that sends spans until the node exits. `started` is the process's start time.
///
/// # Errors
/// When the HTTP client cannot be created.
pub(crate) fn run(
    collector: &Url,
    spans: SpanCollector,
    node: Arc<Node>,
    started: SystemTime,
    readiness: watch::Receiver<Readiness>,
) -> reqwest::Result<impl Future<Output = anyhow::Result<()>> + Send + use<>> {
    let label = node.label.subscribe();
    let exporter = SpanExporter::new(collector, spans.clone(), "axolotl-node", label)?;
    Ok(async move {
        tokio::join!(exporter.run(), trace_join(node, spans, started, readiness));
        Ok(())
    })
}

/// Records a span for each step of a new node on its way to a seat. Records nothing for a node that
/// restarts with its data, or that is a validator already.
async fn trace_join(
    node: Arc<Node>,
    spans: SpanCollector,
    started: SystemTime,
    mut readiness: watch::Receiver<Readiness>,
) {
    let is_restart = node.incarnation > 1;
    if is_restart
        || node
            .chain
            .head()
            .next_block_validators
            .contains(&node.public_key)
    {
        return;
    }

    let trace = node
        .label()
        .join_trace(&node.chain.spec().chain.genesis_hash)
        .0;
    // Records a span that ends at this moment, and returns its end as the start of the next span.
    let record_span = |stage: TraceStage, start: SystemTime| {
        let end = SystemTime::now();
        spans.push(TraceSpan {
            trace_hash: trace,
            stage,
            start,
            end,
            attributes: Vec::new(),
        });
        end
    };

    let registered_at = record_span(TraceStage::Registration, started);

    let caught_up = readiness.wait_for(|readiness| *readiness == Readiness::Ready);
    if caught_up.await.is_err() {
        return;
    }
    let caught_up_at = record_span(TraceStage::CatchUp, registered_at);

    let mut heads = node.chain.subscribe();
    let seated = heads.wait_for(|head| head.next_block_validators.contains(&node.public_key));
    if seated.await.is_ok() {
        record_span(TraceStage::Seat, caught_up_at);
    }
}
