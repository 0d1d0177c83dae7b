//! Metrics of a token file.

use axolotl_metrics::MetricCatalog;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};

use super::grant::TokenCallCounters;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CallLabels {
    token: String,
    outcome: &'static str,
}

/// Returns the labels of a token's allowed and denied calls, in that order.
fn labels(name: &str) -> [CallLabels; 2] {
    ["allowed", "denied"].map(|outcome| CallLabels {
        token: name.to_owned(),
        outcome,
    })
}

/// Metrics of a token file. Only names that are in the file have time series.
#[derive(Debug, Default)]
pub struct TokenMetrics {
    calls: Family<CallLabels, Counter>,
    pub(super) is_token_file_valid: Gauge,
}

impl TokenMetrics {
    /// Returns the counters for a token name, and creates their time series if necessary.
    pub(super) fn counted_token(&self, name: &str) -> TokenCallCounters {
        let [allowed_calls, denied_calls] =
            labels(name).map(|labels| self.calls.get_or_create_owned(&labels));

        TokenCallCounters {
            name: name.to_owned(),
            allowed_calls,
            denied_calls,
        }
    }

    /// Removes the time series of a token name.
    pub(super) fn remove(&self, name: &str) {
        for labels in labels(name) {
            self.calls.remove(&labels);
        }
    }

    /// Declares and registers the metrics.
    pub fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.counter(
            "axolotl_rpc_token_calls_total",
            &["token", "outcome"],
            "JSON-RPC calls by the name of their token: `allowed`, or `denied` by a method list",
            self.calls.clone(),
        );
        catalog.gauge(
            "axolotl_rpc_token_file_valid",
            &[],
            "0 while the token file is unreadable, empty or has an invalid line, else 1; absent without one",
            self.is_token_file_valid.clone(),
        );
    }
}
