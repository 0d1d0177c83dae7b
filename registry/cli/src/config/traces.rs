//! Where traces go.

use axolotl_service::traces::endpoint;
use clap::Args;
use reqwest::Url;

use super::Faults;

/// Arguments about traces, as they were written.
#[derive(Debug, Args)]
pub struct TraceArgs {
    /// OTLP/HTTP endpoint for traces of node replacements, such as http://host:4318; if unset, tracing is off. Managed
    /// nodes also use it unless NODE_ENV overrides it.
    #[arg(long, env = "OTEL_EXPORTER_OTLP_ENDPOINT", value_name = "URL")]
    pub otlp_endpoint: Option<String>,
    /// Fraction of transactions that managed nodes trace, from 0 to 1, unless NODE_ENV overrides it [default: 1].
    #[arg(long, env = "OTEL_TRACES_SAMPLER_ARG", value_name = "SHARE")]
    pub trace_share: Option<String>,
}

impl TraceArgs {
    /// Reads the sampling rate of nodes. Without a collector the variable may be meant for another program, and is ignored.
    pub(super) fn read_share(&self, faults: &mut Faults) -> Option<f64> {
        let text = self
            .otlp_endpoint
            .as_ref()
            .and(self.trace_share.as_deref())?;
        let share = text
            .trim()
            .parse()
            .ok()
            .filter(|share| (0.0..=1.0).contains(share));
        if share.is_none() {
            faults.add(format!(
                "OTEL_TRACES_SAMPLER_ARG={text}: expected a share from 0 to 1, such as 0.01"
            ));
        }
        share
    }

    /// Reads and checks the address; `None` where no traces are wanted, or it is wrong.
    pub(super) fn read(&self, faults: &mut Faults) -> Option<Url> {
        let text = self.otlp_endpoint.as_deref().map(str::trim);
        let text = text.filter(|text| !text.is_empty())?;
        match endpoint(text) {
            Ok(url) => Some(url),
            Err(why) => {
                faults.add(format!("OTEL_EXPORTER_OTLP_ENDPOINT={text}: {why}"));
                None
            }
        }
    }
}
