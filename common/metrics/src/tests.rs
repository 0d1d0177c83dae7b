use prometheus_client::{
    encoding::text::encode,
    metrics::{counter::Counter, gauge::Gauge, histogram::Histogram},
};

use super::*;

fn declare(catalog: &mut MetricCatalog<'_>) {
    let calls = Counter::<u64>::default();
    catalog.counter("axolotl_calls_total", &[], "Calls", calls);
    let height = Gauge::<i64>::default();
    catalog.gauge("axolotl_height", &[], "Height of the head", height);
    let duration = Histogram::new(CALL_BUCKETS);
    catalog.histogram("axolotl_call_seconds", &[], "Duration of calls", duration);
}

#[test]
fn exported_series_match_the_declared_metrics() {
    let mut registry = Registry::default();
    let mut catalog = MetricCatalog::new(&mut registry);
    declare(&mut catalog);
    let declared = catalog.declared();
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    assert_eq!(undeclared(&declared, &text), Vec::<String>::new());
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let series: BTreeSet<&str> = lines
        .filter_map(|line| line.split(['{', ' ']).next())
        .collect();
    for name in &series {
        assert!(declared.iter().any(|d| d.has_series(name)), "{name}");
    }
    for metric in &declared {
        assert!(
            series.iter().any(|name| metric.has_series(name)),
            "{metric:?} is not in {series:?}"
        );
    }
    assert!(!declared[0].has_series("axolotl_calls"));
}

#[test]
fn series_with_an_undeclared_name_or_wrong_labels_are_reported() {
    let declared = [MetricDeclaration {
        name: "axolotl_calls_total",
        metric_type: MetricType::Counter,
        label_names: &["method", "code"],
        help: "Calls",
    }];
    let text = "# HELP axolotl_other Other.\n\
                axolotl_calls_total{method=\"a\",code=\"1\"} 5\n\
                axolotl_calls_total{method=\"a\"} 5\n\
                axolotl_other 1\n\
                libp2p_other 1\n";
    let expected = ["axolotl_calls_total{method=\"a\"} 5", "axolotl_other 1"];
    assert_eq!(undeclared(&declared, text), expected);
}

#[test]
fn metrics_that_break_the_naming_conventions_are_reported() {
    assert_eq!(faults(&declarations(declare)), Vec::<String>::new());
    let bad = declarations(|catalog| {
        let counter = Counter::<u64>::default;
        catalog.counter("axolotl_calls", &[], "Calls", counter());
        catalog.counter("calls_total", &[], "Calls", counter());
        catalog.gauge("axolotl_age_ms", &[], "Age.", Gauge::<i64>::default());
    });
    let found = faults(&bad).join("\n");
    for expected in [
        "axolotl_calls: counters",
        "calls_total: lacks the prefix",
        "axolotl_age_ms: use base units",
        "axolotl_age_ms: the help text",
    ] {
        assert!(found.contains(expected), "no {expected:?} in {found}");
    }
}
