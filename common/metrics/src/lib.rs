//! Registers metrics, and keeps a declaration of each.
//!
//! Each part of a program has a function that passes its metrics to a [`MetricCatalog`]. That function is
//! the only place that defines their names, labels and help texts. Tests compare `docs/metrics.md`,
//! the alerts and the dashboards with the declarations.
//!
//! Names follow Prometheus' conventions: the prefix `axolotl_`, base units, `_total` for counters.
//! Label values come from enums, from tables of methods, or from lists that the protocol bounds.

pub mod spans;

use std::{
    collections::BTreeSet,
    fmt::{self, Write as _},
};

use prometheus_client::registry::{Metric, Registry};

/// Prefix of every metric.
pub const PREFIX: &str = "axolotl_";

/// Histogram buckets for calls, executions and writes, in seconds. They range from a cached answer
/// to the time limit of a call.
pub const CALL_BUCKETS: [f64; 10] = [0.001, 0.0025, 0.01, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];
/// Histogram buckets, in seconds, for replacements and recoveries, which start processes and fetch
/// blocks.
pub const HEALING_BUCKETS: [f64; 10] =
    [1.0, 2.5, 5.0, 10.0, 20.0, 40.0, 60.0, 120.0, 600.0, 3_600.0];

/// Type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricType {
    /// Only grows while the process runs.
    Counter,
    /// Rises and falls.
    Gauge,
    /// Counts observations by size.
    Histogram,
}

impl fmt::Display for MetricType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        })
    }
}

/// Declaration of one metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricDeclaration {
    /// Name, as queries use it.
    pub name: &'static str,
    pub metric_type: MetricType,
    pub label_names: &'static [&'static str],
    /// Help text, without the final period.
    pub help: &'static str,
}

impl MetricDeclaration {
    /// Returns whether a time series with this name belongs to the metric.
    pub fn has_series(&self, series: &str) -> bool {
        match (self.metric_type, series.strip_prefix(self.name)) {
            (_, Some("")) => self.metric_type != MetricType::Histogram,
            (MetricType::Histogram, Some(rest)) => ["_bucket", "_sum", "_count"].contains(&rest),
            _ => false,
        }
    }
}

/// Registers metrics, and keeps their declarations.
#[derive(Debug)]
pub struct MetricCatalog<'a> {
    registry: &'a mut Registry,
    declarations: Vec<MetricDeclaration>,
}

impl<'a> MetricCatalog<'a> {
    /// Returns a catalog that registers metrics in `registry`.
    pub fn new(registry: &'a mut Registry) -> Self {
        Self {
            registry,
            declarations: Vec::new(),
        }
    }

    /// Registers a counter, whose name ends with `_total`.
    pub fn counter(
        &mut self,
        name: &'static str,
        labels: &'static [&'static str],
        help: &'static str,
        metric: impl Metric,
    ) {
        self.register(MetricType::Counter, name, labels, help, metric);
    }

    /// Registers a gauge.
    pub fn gauge(
        &mut self,
        name: &'static str,
        labels: &'static [&'static str],
        help: &'static str,
        metric: impl Metric,
    ) {
        self.register(MetricType::Gauge, name, labels, help, metric);
    }

    /// Registers a histogram.
    pub fn histogram(
        &mut self,
        name: &'static str,
        labels: &'static [&'static str],
        help: &'static str,
        metric: impl Metric,
    ) {
        self.register(MetricType::Histogram, name, labels, help, metric);
    }

    fn register(
        &mut self,
        metric_type: MetricType,
        name: &'static str,
        labels: &'static [&'static str],
        help: &'static str,
        metric: impl Metric,
    ) {
        let registered_name = match metric_type {
            // `prometheus_client` appends `_total` itself.
            MetricType::Counter => name.trim_suffix("_total"),
            MetricType::Gauge | MetricType::Histogram => name,
        };
        self.registry.register(registered_name, help, metric);

        self.declarations.push(MetricDeclaration {
            name,
            metric_type,
            label_names: labels,
            help,
        });
    }

    /// Returns the declarations, in the order of registration.
    pub fn declared(self) -> Vec<MetricDeclaration> {
        self.declarations
    }
}

/// Returns what `declare` declares, without keeping the metrics.
pub fn declarations(declare: impl FnOnce(&mut MetricCatalog<'_>)) -> Vec<MetricDeclaration> {
    let mut registry = Registry::default();
    let mut catalog = MetricCatalog::new(&mut registry);
    declare(&mut catalog);
    catalog.declared()
}

/// Returns a Markdown table of metrics, sorted by name.
pub fn table(declared: &[MetricDeclaration]) -> String {
    let mut sorted: Vec<&MetricDeclaration> = declared.iter().collect();
    sorted.sort_by_key(|declaration| declaration.name);

    let mut text = "| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n".to_owned();
    for metric in sorted {
        let labels = metric
            .label_names
            .iter()
            .map(|label| format!("`{label}`"))
            .collect::<Vec<_>>()
            .join(", ");
        writeln!(
            text,
            "| `{}` | {} | {labels} | {} |",
            metric.name, metric.metric_type, metric.help
        )
        .expect("writing to a String does not fail");
    }
    text
}

/// Returns the lines of a scrape that start with [`PREFIX`], but whose metric is not declared or is
/// declared with other labels.
pub fn undeclared(declared: &[MetricDeclaration], scraped: &str) -> Vec<String> {
    let is_declared = |line: &str| {
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        declared
            .iter()
            .find(|metric| metric.has_series(name))
            .is_some_and(|metric| label_names(line).eq(metric.label_names.iter().copied()))
    };

    scraped
        .lines()
        .filter(|line| line.starts_with(PREFIX) && !is_declared(line))
        .map(str::to_owned)
        .collect()
}

/// Returns the label names in a line of a scrape, except `le`, which names a histogram's bucket.
fn label_names(line: &str) -> impl Iterator<Item = &str> {
    let mut rest = line.split_once('{').map_or("", |(_, rest)| rest);
    let names = std::iter::from_fn(move || {
        let (name, value) = rest.split_once("=\"")?;
        let end = value.find('"')?;
        rest = value[end + 1..].trim_start_matches(',');
        Some(name)
    });
    names.filter(|name| *name != "le")
}

/// Returns a message for each violation of a convention of Prometheus or of this repository.
pub fn faults(declared: &[MetricDeclaration]) -> Vec<String> {
    let mut names = BTreeSet::new();
    let mut faults = Vec::new();
    for metric in declared {
        let name = metric.name;
        let is_counter = metric.metric_type == MetricType::Counter;
        let mut check = |holds: bool, fault: &str| {
            if !holds {
                faults.push(format!("{name}: {fault}"));
            }
        };

        check(names.insert(name), "declared twice");
        check(name.starts_with(PREFIX), "lacks the prefix axolotl_");
        check(
            is_counter == name.ends_with("_total"),
            "counters, and only they, end with _total",
        );
        check(
            metric.metric_type != MetricType::Histogram || name.ends_with("_seconds"),
            "a histogram is in seconds",
        );
        check(
            !["_ms", "_millis", "_kb", "_mb", "_minutes"]
                .iter()
                .any(|unit| name.contains(unit)),
            "use base units: seconds, bytes",
        );
        check(
            !metric.help.is_empty() && !metric.help.ends_with('.') && !metric.help.contains('|'),
            "the help text is one sentence without its period",
        );
    }
    faults
}

#[cfg(test)]
mod tests;
