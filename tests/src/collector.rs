//! A collector of traces, which keeps what nodes send.

use std::sync::Arc;

use anyhow::Context;
use parking_lot::Mutex;
use serde_json::Value;

use crate::posts;

/// A span, with the node that sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// Label of the node.
    pub node: String,
    /// Trace id, 32 hexadecimal digits.
    pub trace: String,
    /// Name of the span.
    pub name: String,
    /// Id of the span that it belongs to.
    pub parent: Option<String>,
    /// Its own id.
    pub id: String,
}

/// Takes OTLP over HTTP with JSON.
#[derive(Clone, Debug)]
pub struct Collector {
    url: String,
    spans: Arc<Mutex<Vec<Received>>>,
}

impl Collector {
    /// Listens on a port of this machine until the test ends.
    ///
    /// # Errors
    /// When no port can be used.
    pub async fn start() -> anyhow::Result<Self> {
        let mut collector = Self {
            url: String::new(),
            spans: Arc::default(),
        };
        let receiving = collector.clone();
        collector.url = posts::receive(move |request| receiving.take(request)).await?;
        Ok(collector)
    }

    /// The address to which nodes send.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The spans of a trace so far.
    pub fn trace(&self, id: &str) -> Vec<Received> {
        let spans = self.spans.lock();
        let of_trace = spans.iter().filter(|span| span.trace == id);
        of_trace.cloned().collect()
    }

    fn take(&self, request: &Value) -> anyhow::Result<()> {
        let resource = &request["resourceSpans"][0];
        let attributes = resource["resource"]["attributes"].as_array();
        let mut attributes = attributes.context("no attributes")?.iter();
        let node = attributes.find(|attribute| attribute["key"] == "service.instance.id");
        let node = text(&node.context("no node")?["value"]["stringValue"])?;
        let spans = resource["scopeSpans"][0]["spans"].as_array();
        for span in spans.context("no spans")? {
            let received = Received {
                node: node.clone(),
                trace: text(&span["traceId"])?,
                name: text(&span["name"])?,
                parent: span["parentSpanId"].as_str().map(str::to_owned),
                id: text(&span["spanId"])?,
            };
            self.spans.lock().push(received);
        }
        Ok(())
    }
}

fn text(value: &Value) -> anyhow::Result<String> {
    let text = value
        .as_str()
        .with_context(|| format!("{value} is no text"))?;
    Ok(text.to_owned())
}
