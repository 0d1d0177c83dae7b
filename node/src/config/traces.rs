//! Where traces go, and how many there are.

use std::str::FromStr;

use axolotl_service::traces::endpoint;
use clap::Args;
use reqwest::Url;

use super::{Faults, Given};

/// Settings of traces.
#[derive(Clone, Debug)]
pub struct TraceSettings {
    /// The collector.
    pub endpoint: Url,
    /// Share of the transactions that are traced, from 0 to 1.
    pub share: f64,
}

/// The address of a collector. There is no TLS here.
#[derive(Clone, Debug)]
struct Endpoint(Url);

impl FromStr for Endpoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        endpoint(text).map(Self)
    }
}

/// A share, from 0 to 1.
#[derive(Clone, Copy, Debug)]
struct Share(f64);

impl FromStr for Share {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(share) if (0.0..=1.0).contains(&share) => Ok(Self(share)),
            _ => Err("expected a share from 0 to 1, such as 0.01"),
        }
    }
}

/// Settings of traces.
#[derive(Args, Clone, Debug)]
pub(super) struct TraceArgs {
    /// OTLP/HTTP endpoint for transaction traces, such as http://host:4318; if unset, tracing is off.
    #[arg(long, env = "OTEL_EXPORTER_OTLP_ENDPOINT")]
    otlp_endpoint: Option<Given<Endpoint>>,
    /// Fraction of transactions to trace, from 0 to 1. Nodes with the same ratio sample the same transactions.
    #[arg(long, env = "OTEL_TRACES_SAMPLER_ARG", default_value = "1")]
    trace_share: Given<Share>,
}

impl TraceArgs {
    /// Checks the values; `None` where no traces are wanted, or one is wrong.
    pub(super) fn settings(&self, faults: &mut Faults) -> Option<TraceSettings> {
        let share = faults.take("OTEL_TRACES_SAMPLER_ARG", &self.trace_share);
        let endpoint = self.otlp_endpoint.as_ref();
        let endpoint = endpoint.filter(|given| !given.text.is_empty())?;
        let Endpoint(endpoint) = faults.take("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)?;
        Some(TraceSettings {
            endpoint,
            share: share?.0,
        })
    }
}
