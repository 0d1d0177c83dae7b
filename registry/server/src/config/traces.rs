//! Where traces go.

use axolotl_service::traces::endpoint;
use clap::Args;
use reqwest::Url;

/// Arguments about traces.
#[derive(Debug, Args)]
pub struct TraceArgs {
    /// OTLP/HTTP endpoint for traces of node replacements, such as http://host:4318; if unset, tracing is off. Managed
    /// nodes also use it unless NODE_ENV overrides it.
    #[arg(long, env = "OTEL_EXPORTER_OTLP_ENDPOINT", value_name = "URL", value_parser = endpoint)]
    pub otlp_endpoint: Option<Url>,
    /// Fraction of transactions that managed nodes trace, from 0 to 1, unless NODE_ENV overrides it [default: 1].
    #[arg(
        long = "trace-share",
        env = "OTEL_TRACES_SAMPLER_ARG",
        value_name = "SHARE"
    )]
    #[arg(id = "trace_share")]
    pub traced_transaction_fraction: Option<String>,
}
