use std::time::Duration;

use axolotl_metrics::MetricCatalog;
use prometheus_client::{encoding::text::encode, registry::Registry};

use super::RpcMetrics;
use crate::RpcError;

#[test]
fn unknown_method_names_share_one_metric_label() {
    let (metrics, mut registry) = (RpcMetrics::default(), Registry::default());
    metrics.declare(&mut MetricCatalog::new(&mut registry));
    let took = Duration::from_millis(20);
    metrics.called("eth_chainId", None, took);
    for method in ["eth_made_up", "x\"} 1\nevil 2"] {
        let error = RpcError::method_not_found(method);
        metrics.called(method, Some(&error), took);
    }
    let refusal = RpcError::invalid_params("no such block".to_owned());
    metrics.called("eth_getLogs", Some(&refusal), took);
    metrics.unreadable(&RpcError::invalid_request("no call".to_owned()));

    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    for line in [
        "axolotl_rpc_call_seconds_count{method=\"eth_chainId\"} 1",
        "axolotl_rpc_call_seconds_count{method=\"unknown\"} 2",
        "axolotl_rpc_errors_total{method=\"unknown\",code=\"-32601\"} 2",
        "axolotl_rpc_errors_total{method=\"unknown\",code=\"-32600\"} 1",
        "axolotl_rpc_errors_total{method=\"eth_getLogs\",code=\"-32602\"} 1",
    ] {
        assert!(text.lines().any(|l| l == line), "no {line} in {text}");
    }
    assert!(
        !text.contains("evil") && !text.contains("made_up"),
        "{text}"
    );
}
