//! Sends spans to a trace collector in batches, as OTLP (opentelemetry-proto 1.x) over HTTP with
//! JSON.
//!
//! The first 16 bytes of a transaction's hash are its trace id. The next 8 are the id of the root
//! span, the call that submitted the transaction. So the spans of all nodes form one trace,
//! although the nodes exchange no trace context. The registry and a joining node trace the join in
//! the same way.

use std::{
    fmt::Display,
    hash::{BuildHasher, Hasher, RandomState},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axolotl_metrics::spans::{SpanCollector, TraceSpan, TraceStage};
use reqwest::{StatusCode, Url, header::CONTENT_TYPE};
use serde_json::{Value, json};
use tokio::{sync::watch, time::MissedTickBehavior};

use crate::http_client::{RenewableClient, builder};

/// Interval at which spans are sent.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The most spans in one request, which makes 200 kB of JSON.
const MAX_BATCH_SPANS: usize = 512;
/// Timeout of one request. Meanwhile new spans queue up, and are dropped if the queue is full.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the collector did not take a batch.
#[derive(Debug, thiserror::Error)]
enum SpanExportError {
    /// The collector does not answer.
    #[error("the collector is unreachable: {0}")]
    Http(#[from] reqwest::Error),
    /// The collector refuses the spans.
    #[error("the collector returned status {0}")]
    Status(StatusCode),
}

/// Parses the URL of a collector.
///
/// # Errors
/// When the text is not an `http://` URL with a host. The error says what is expected.
pub fn endpoint(text: &str) -> Result<Url, &'static str> {
    match Url::parse(text) {
        Ok(url) if url.scheme() == "http" && url.has_host() => Ok(url),
        _ => Err("expected http://host:port; for https, use a collector that forwards the traces"),
    }
}

/// Sends the spans of a process.
#[derive(Debug)]
pub struct SpanExporter<L> {
    http: RenewableClient,
    traces_url: String,
    span_collector: SpanCollector,
    service_name: &'static str,
    instance_label: watch::Receiver<L>,
}

impl<L: Display> SpanExporter<L> {
    /// Creates the exporter for one process of `service`. `label` names the process, and may
    /// change while it runs.
    ///
    /// # Errors
    /// When the HTTP client cannot be made.
    pub fn new(
        endpoint: &Url,
        spans: SpanCollector,
        service: &'static str,
        label: watch::Receiver<L>,
    ) -> reqwest::Result<Self> {
        let http = RenewableClient::new(|| builder().timeout(REQUEST_TIMEOUT).no_proxy().build())?;
        let base = endpoint.as_str().trim_end_matches('/');

        Ok(Self {
            http,
            traces_url: format!("{base}/v1/traces"),
            span_collector: spans,
            service_name: service,
            instance_label: label,
        })
    }

    /// Sends the queued spans periodically, until the process ends.
    pub async fn run(self) {
        let mut tick = tokio::time::interval(EXPORT_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

        // Log only the start and the end of an outage, not every failure.
        let mut is_collector_down = false;
        loop {
            tick.tick().await;
            let outcome = self.flush().await;
            match &outcome {
                Err(error) if !is_collector_down => tracing::warn!(
                    %error,
                    "traces are lost until the collector at OTEL_EXPORTER_OTLP_ENDPOINT takes them"
                ),
                Ok(()) if is_collector_down => tracing::info!("the collector takes traces again"),
                _ => {}
            }
            is_collector_down = outcome.is_err();
        }
    }

    /// Sends batches until the queue is empty or a request fails. A failed batch is dropped.
    async fn flush(&self) -> Result<(), SpanExportError> {
        loop {
            let batch = self.span_collector.take(MAX_BATCH_SPANS);
            if batch.is_empty() {
                return Ok(());
            }

            let sent = self.post(&batch).await;
            match &sent {
                Ok(()) => self.span_collector.sent(batch.len()),
                Err(_) => self.span_collector.count_dropped(batch.len()),
            }
            sent?;
        }
    }

    async fn post(&self, batch: &[TraceSpan]) -> Result<(), SpanExportError> {
        let label = self.instance_label.borrow().to_string();
        let body = export_request(self.service_name, &label, batch).to_string();
        let request = self
            .http
            .current()
            .post(&self.traces_url)
            .header(CONTENT_TYPE, "application/json")
            .body(body);

        match self.http.send(request).await?.status() {
            status if status.is_success() => Ok(()),
            status => Err(SpanExportError::Status(status)),
        }
    }
}

fn attribute(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

/// Returns the body of the request that exports a batch.
fn export_request(service: &str, label: &str, batch: &[TraceSpan]) -> Value {
    let resource = [
        attribute("service.name", service),
        attribute("service.version", env!("CARGO_PKG_VERSION")),
        attribute("service.instance.id", label),
    ];
    let spans: Vec<Value> = batch.iter().map(encode_span).collect();

    json!({ "resourceSpans": [{
        "resource": { "attributes": resource },
        "scopeSpans": [{ "scope": { "name": "axolotl" }, "spans": spans }],
    }] })
}

/// Returns an id that is almost certainly unique, because the standard library seeds its hashers at
/// random.
fn random_span_id() -> String {
    format!("{:016x}", RandomState::new().build_hasher().finish())
}

/// Encodes a span in OTLP's JSON, where ids are hexadecimal and 64-bit numbers are strings.
fn encode_span(span: &TraceSpan) -> Value {
    const SPAN_KIND_INTERNAL: u8 = 1;
    const SPAN_KIND_SERVER: u8 = 2;

    let trace_id = hex::encode(&span.trace_hash[..16]);
    let root_span_id = hex::encode(&span.trace_hash[16..24]);
    let kind = if span.stage == TraceStage::Rpc {
        SPAN_KIND_SERVER
    } else {
        SPAN_KIND_INTERNAL
    };

    let mut attributes: Vec<Value> = span
        .attributes
        .iter()
        .map(|(key, value)| attribute(key, value))
        .collect();
    if span.stage.is_of_transaction() {
        let hash = format!("0x{}", hex::encode(span.trace_hash));
        attributes.push(attribute("axolotl.transaction", &hash));
    }

    let mut document = json!({
        "traceId": trace_id,
        "name": span.stage.name(),
        "kind": kind,
        "startTimeUnixNano": unix_nanos(span.start),
        "endTimeUnixNano": unix_nanos(span.end),
        "attributes": attributes,
    });
    if span.stage.is_root() {
        document["spanId"] = root_span_id.into();
    } else {
        document["spanId"] = random_span_id().into();
        document["parentSpanId"] = root_span_id.into();
    }
    document
}

fn unix_nanos(time: SystemTime) -> String {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_nanos().to_string()
}

#[cfg(test)]
mod tests;
