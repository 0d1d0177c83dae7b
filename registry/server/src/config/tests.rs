//! The settings: defaults, faults, order.

use axolotl_registry_core::features::scaling::types::LoadTarget;

use super::*;

fn read(flags: &[&str]) -> Result<Config, ConfigurationFaults> {
    ServeArgs::from_flags(flags)
}

#[test]
fn settings_have_their_expected_defaults() {
    let config = read(&[]).unwrap();
    let rules = &config.cluster_rules;
    assert_eq!(config.listen_address.port(), 9090);
    assert_eq!(
        (
            rules.min_validators,
            rules.genesis_node_count,
            rules.default_target_validators,
            rules.max_validators
        ),
        (2, 4, 4, 10)
    );
    assert_eq!(rules.timings.heartbeat_interval, Duration::from_secs(5));
    assert_eq!(
        rules.timings.unhealthy_after_silence,
        Duration::from_secs(15)
    );
    assert_eq!(config.max_reconcile_interval, Duration::from_secs(10));
    assert!(!rules.is_registration_open);
    assert!(
        config
            .admin_token_file
            .ends_with("registry-data/admin_token")
    );
    assert_eq!(
        read(&["--genesis-nodes", "7"])
            .unwrap()
            .cluster_rules
            .default_target_validators,
        7
    );
}

#[test]
fn the_number_of_spare_nodes_is_bounded_and_does_not_count_towards_max_nodes() {
    let spares = |count| read(&["--max-nodes", "4", "--spare-nodes", count]);
    assert_eq!(read(&[]).unwrap().cluster_rules.spare_node_count, 0);
    assert_eq!(spares("16").unwrap().cluster_rules.max_live_nodes(), 20);
    for wrong in ["17", "two"] {
        let faults = spares(wrong).unwrap_err().to_string();
        assert!(faults.contains("SPARE_NODES="), "{faults}");
    }
}

#[test]
fn exposed_plain_http_causes_a_warning_unless_it_is_intended() {
    let warns = |flags: &[&str]| {
        read(flags)
            .unwrap()
            .cluster_rules
            .exposes_unconfirmed_plain_http
    };
    assert!(!warns(&[]));
    assert!(!warns(&["--tls-port", "9443"]));
    for address in ["0.0.0.0", "::", "10.0.0.9"] {
        assert!(warns(&["--bind-addr", address]), "{address}");
        let meant = ["--bind-addr", address, "--insecure-http", "true"];
        assert!(!warns(&meant), "{address}");
    }
}

#[test]
fn all_faults_are_named_at_once() {
    let faults = read(&[
        "--insecure-http",
        "perhaps",
        "--port",
        "x",
        "--min-nodes",
        "9",
        "--unhealthy-after",
        "6s",
        "--runtime",
        "podman",
        "--registration",
        "maybe",
        "--recovery-trust",
        "blind",
        "--approved-keys",
        "0x12",
        "--keep-replaced",
        "for ever",
        "--rpc-port-base",
        "80",
        "--docker-image",
        " ",
        "--empty-block-interval",
        "61s",
        "--min-block-interval",
        "soon",
        "--log-format",
        "xml",
        "--docker-host",
        "podman://host",
        "--docker-hosts",
        "a=b",
        "--docker-network",
        "a b",
        "--docker-node-memory",
        "1m",
        "--port-start",
        "0",
        "--genesis-timeout",
        "soon",
    ])
    .unwrap_err();
    let text = faults.to_string();
    for name in [
        "INSECURE_HTTP",
        "PORT=",
        "MIN_NODES=9",
        "UNHEALTHY_AFTER",
        "RUNTIME",
        "REGISTRATION",
        "RECOVERY_TRUST",
        "APPROVED_KEYS",
        "KEEP_REPLACED",
        "RPC_PORT_BASE",
        "DOCKER_IMAGE",
        "EMPTY_BLOCK_INTERVAL",
        "MIN_BLOCK_INTERVAL",
        "LOG_FORMAT",
        "DOCKER_HOST=",
        "DOCKER_HOSTS",
        "DOCKER_NETWORK",
        "DOCKER_NODE_MEMORY",
        "PORT_START",
        "GENESIS_TIMEOUT",
    ] {
        assert!(text.contains(name), "{name} is missing in:\n{text}");
    }
    assert_eq!(faults.lines.len(), 20, "{text}");
}

#[test]
fn nodes_may_be_given_the_urls_of_all_replicas() {
    let list = "https://a:9443,https://b:9443";
    let config = read(&["--node-registry-url", list]).unwrap();
    assert_eq!(config.docker.registry_url(), list);
    assert_eq!(read(&[]).unwrap().docker.registry_urls_for_nodes, None);
    let faults = read(&["--node-registry-url", "https://a:9443,b:9443"]).unwrap_err();
    let is_named = faults.to_string().contains("\"b:9443\": expected");
    assert!(is_named, "{faults}");
}

#[test]
fn several_docker_hosts_require_the_registry_url_for_nodes_to_be_set() {
    let engines = [
        "--runtime",
        "docker",
        "--docker-hosts",
        "a=ssh://one,b=ssh://two",
    ];
    let faults = read(&engines).unwrap_err();
    assert!(faults.to_string().contains("NODE_REGISTRY_URL"), "{faults}");
    let url = ["--node-registry-url", "http://10.0.0.9:9090"];
    let config = read(&[&engines[..], &url].concat()).unwrap();
    let zones: Vec<String> = config
        .cluster_rules
        .available_zones
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(zones, ["a", "b"]);
    assert_eq!(
        config.cluster_rules.external_genesis_nodes_timeout,
        Duration::ZERO
    );
}

#[test]
fn inconsistent_or_out_of_range_minimum_target_and_maximum_node_counts_are_refused() {
    for flags in [
        ["--min-nodes", "0"],
        ["--min-nodes", "5"],
        ["--target-nodes", "3"],
        ["--target-nodes", "11"],
        ["--max-nodes", "3"],
        ["--max-nodes", "1000"],
    ] {
        assert!(read(&flags).is_err(), "{flags:?}");
    }
}

#[test]
fn observer_autoscaling_settings_need_valid_bounds_and_at_most_one_load_target() {
    let observers = |flags: &[&str]| read(flags).map(|config| config.cluster_rules.observers);
    let rules = observers(&["--max-observers", "6", "--observer-target-rps", "200"]).unwrap();
    let target = Some(LoadTarget::ReadsPerSecond(200));
    assert_eq!(
        (rules.min_observers, rules.max_observers, rules.load_target),
        (0, 6, target)
    );
    let rules = observers(&["--min-observers", "1", "--observer-target-cpu", "50"]).unwrap();
    assert_eq!(rules.load_target, Some(LoadTarget::CpuPercent(50)));
    assert_eq!(
        observers(&["--observer-target-rps", ""])
            .unwrap()
            .load_target,
        None
    );
    let wrong: [&[&str]; 5] = [
        &["--min-observers", "5"],
        &["--max-observers", "1000"],
        &["--observer-target-rps", "0"],
        &["--observer-target-cpu", "50"],
        &[
            "--min-observers=1",
            "--observer-target-cpu=50",
            "--observer-target-rps=50",
        ],
    ];
    for flags in wrong {
        let faults = observers(flags).unwrap_err();
        assert_eq!(faults.lines.len(), 1, "{flags:?}: {faults}");
    }
}

#[test]
fn limits_of_nodes_are_read_with_their_units() {
    let limits = |flags: &[&str]| read(flags).map(|config| config.node_limits);
    let none = NodeLimits {
        disk_forecast_window: Duration::from_hours(6),
        ..NodeLimits::default()
    };
    assert_eq!(limits(&["--node-cpus", ""]).unwrap(), none);
    let flags = [
        "--node-cpus=0.5",
        "--node-disk=20g",
        "--disk-forecast-window=1day",
        "--full-copies=3",
        "--process-node-memory=512m",
    ];
    let expected = NodeLimits {
        node_cpus: Some(0.5),
        node_disk_bytes: Some(20 << 30),
        disk_forecast_window: Duration::from_hours(24),
        full_history_node_count: Some(3),
        process_node_memory_bytes: Some(512 << 20),
    };
    assert_eq!(limits(&flags).unwrap(), expected);
    let wrong = [
        "--node-cpus=0",
        "--node-cpus=nan",
        "--node-disk=1m",
        "--process-node-memory=much",
        "--disk-forecast-window=5s",
        "--full-copies=1",
    ];
    let faults = limits(&wrong[1..]).unwrap_err();
    assert_eq!(faults.lines.len(), 5, "{faults}");
    assert!(limits(&wrong[..1]).is_err());
}
