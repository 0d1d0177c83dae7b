//! Sends spans to a collector of traces: OTLP over HTTP with JSON (opentelemetry-proto 1.x), in batches.
//!
//! The first 16 bytes of a transaction's hash are its trace id, and the next 8 the id of the span of the call that handed it in,
//! so the spans of all nodes form one trace although no node talks to another about it. A node that joins is followed in the
//! same way, by registry and node.

use std::{
    fmt::Display,
    hash::{BuildHasher, Hasher, RandomState},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axolotl_metrics::spans::{Span, Spans, Stage};
use reqwest::{StatusCode, Url, header::CONTENT_TYPE};
use serde_json::{Value, json};
use tokio::{sync::watch, time::MissedTickBehavior};

/// Interval at which spans are sent.
const INTERVAL: Duration = Duration::from_secs(1);
/// Spans in one request: 200 kB of JSON.
const BATCH: usize = 512;
/// Time for one request. Meanwhile spans wait, and what does not fit is dropped.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Why the collector did not take a batch.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    /// It does not answer.
    #[error("the collector is unreachable: {0}")]
    Http(#[from] reqwest::Error),
    /// It refuses the spans.
    #[error("the collector returned status {0}")]
    Status(StatusCode),
}

/// Returns the address of a collector.
///
/// # Errors
/// Says what is expected.
pub fn endpoint(text: &str) -> Result<Url, &'static str> {
    match Url::parse(text) {
        Ok(url) if url.scheme() == "http" && url.has_host() => Ok(url),
        _ => Err("expected http://host:port; for https, use a collector that forwards the traces"),
    }
}

/// Sends the spans of a process.
#[derive(Debug)]
pub struct Exporter<L> {
    http: reqwest::Client,
    address: String,
    spans: Spans,
    service: &'static str,
    label: watch::Receiver<L>,
}

impl<L: Display> Exporter<L> {
    /// Returns what sends the spans of a process of this service, whose label may change.
    ///
    /// # Errors
    /// When the HTTP client cannot be made.
    pub fn new(
        endpoint: &Url,
        spans: Spans,
        service: &'static str,
        label: watch::Receiver<L>,
    ) -> reqwest::Result<Self> {
        let http = crate::http_client::builder()
            .timeout(TIMEOUT)
            .no_proxy()
            .build()?;
        let base = endpoint.as_str().trim_end_matches('/');
        Ok(Self {
            http,
            address: format!("{base}/v1/traces"),
            spans,
            service,
            label,
        })
    }

    /// Sends what there is, until the process ends.
    pub async fn run(self) {
        let mut tick = tokio::time::interval(INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_away = false;
        loop {
            tick.tick().await;
            let outcome = self.flush().await;
            match &outcome {
                Err(error) if !is_away => tracing::warn!(
                    %error,
                    "traces are lost until the collector at OTEL_EXPORTER_OTLP_ENDPOINT takes them"
                ),
                Ok(()) if is_away => tracing::info!("the collector takes traces again"),
                _ => {}
            }
            is_away = outcome.is_err();
        }
    }

    async fn flush(&self) -> Result<(), ExportError> {
        loop {
            let batch = self.spans.take(BATCH);
            if batch.is_empty() {
                return Ok(());
            }
            let sent = self.post(&batch).await;
            match &sent {
                Ok(()) => self.spans.sent(batch.len()),
                Err(_) => self.spans.lost(batch.len()),
            }
            sent?;
        }
    }

    async fn post(&self, batch: &[Span]) -> Result<(), ExportError> {
        let label = self.label.borrow().to_string();
        let body = document(self.service, &label, batch).to_string();
        let request = self.http.post(&self.address);
        let request = request.header(CONTENT_TYPE, "application/json").body(body);
        match request.send().await?.status() {
            status if status.is_success() => Ok(()),
            status => Err(ExportError::Status(status)),
        }
    }
}

fn attribute(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

/// Returns the request with these spans.
fn document(service: &str, label: &str, batch: &[Span]) -> Value {
    let resource = [
        attribute("service.name", service),
        attribute("service.version", env!("CARGO_PKG_VERSION")),
        attribute("service.instance.id", label),
    ];
    let spans: Vec<Value> = batch.iter().map(span).collect();
    json!({ "resourceSpans": [{
        "resource": { "attributes": resource },
        "scopeSpans": [{ "scope": { "name": "axolotl" }, "spans": spans }],
    }] })
}

/// Returns an id that differs from all others with all but certainty: the standard library seeds its hashers at random.
fn span_id() -> String {
    format!("{:016x}", RandomState::new().build_hasher().finish())
}

/// Ids are hexadecimal in OTLP's JSON, and 64-bit numbers are texts.
fn span(span: &Span) -> Value {
    /// `SPAN_KIND_INTERNAL` and `SPAN_KIND_SERVER`.
    const KINDS: [u8; 2] = [1, 2];
    let (trace, first) = (
        hex::encode(&span.trace[..16]),
        hex::encode(&span.trace[16..24]),
    );
    let mut attributes: Vec<Value> = span
        .attributes
        .iter()
        .map(|(key, value)| attribute(key, value))
        .collect();
    if span.stage.is_of_transaction() {
        let hash = format!("0x{}", hex::encode(span.trace));
        attributes.push(attribute("axolotl.transaction", &hash));
    }
    let mut document = json!({
        "traceId": trace,
        "name": span.stage.name(),
        "kind": KINDS[usize::from(span.stage == Stage::Rpc)],
        "startTimeUnixNano": nanos(span.start),
        "endTimeUnixNano": nanos(span.end),
        "attributes": attributes,
    });
    if span.stage.is_first() {
        document["spanId"] = first.into();
    } else {
        document["spanId"] = span_id().into();
        document["parentSpanId"] = first.into();
    }
    document
}

fn nanos(time: SystemTime) -> String {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_nanos().to_string()
}

#[cfg(test)]
mod tests;
