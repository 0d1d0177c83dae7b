//! The settings for exporting transaction traces: the collector and the sampling ratio.

use axolotl_service::traces::endpoint;
use axolotl_settings::value;
use clap::Args;
use reqwest::Url;

/// Settings of traces.
#[derive(Clone, Debug)]
pub struct TraceSettings {
    /// The URL of the OTLP collector.
    pub collector_url: Url,
    /// Share of the transactions that are traced, from 0 to 1.
    pub sampling_ratio: f64,
}

/// Settings of traces.
#[derive(Args, Clone, Debug)]
pub(super) struct TraceArgs {
    /// OTLP/HTTP endpoint for transaction traces, such as http://host:4318; if unset, tracing is off.
    #[arg(long, env = "OTEL_EXPORTER_OTLP_ENDPOINT", value_parser = endpoint)]
    otlp_endpoint: Option<Url>,
    /// Fraction of transactions to trace, from 0 to 1. Nodes with the same ratio sample the same transactions.
    #[arg(
        long = "trace-share",
        env = "OTEL_TRACES_SAMPLER_ARG",
        default_value = "1"
    )]
    #[arg(value_parser = value::within("a share", 0.0..=1.0))]
    #[arg(id = "trace_share", value_name = "TRACE_SHARE")]
    trace_sampling_ratio: f64,
}

impl TraceArgs {
    /// Returns the settings, or `None` if tracing is off.
    pub(super) fn settings(self) -> Option<TraceSettings> {
        Some(TraceSettings {
            collector_url: self.otlp_endpoint?,
            sampling_ratio: self.trace_sampling_ratio,
        })
    }
}
