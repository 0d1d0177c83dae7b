//! Settings are read from flags, and every fault is reported.

use super::*;

fn read(args: &[&str]) -> Result<Config, ConfigurationFaults> {
    NodeArgs::from_flags(args)
}

#[test]
fn a_registry_url_or_a_node_id_with_a_stored_genesis_is_enough_configuration() {
    let config = read(&["--registry-url", "http://registry:9090/"]).unwrap();
    assert_eq!(config.registry.unwrap().url, "http://registry:9090");
    let (found, default) = (config.rpc_limits, RpcLimits::default());
    assert_eq!(
        format!("{found:?}"),
        format!("{default:?}"),
        "the settings repeat the defaults of the interface"
    );
    assert_eq!(
        (
            config.p2p_address.port(),
            config.http_address.port(),
            config.rpc_address.port()
        ),
        (50051, 8080, 8545)
    );
    assert!(
        !config.state_history_and_indexes.address_index(false),
        "validators have enough to do"
    );
    let observer = ["--registry-url=http://registry:9090", "--role=observer"];
    assert!(
        read(&observer)
            .unwrap()
            .state_history_and_indexes
            .address_index(false)
    );
    let error = read(&["--data-dir", "/nowhere"]).unwrap_err();
    assert_eq!(error.lines.len(), 2, "{error}");
    assert!(
        error.lines[0].starts_with("NODE_ID") && error.lines[1].starts_with("GENESIS_FILE"),
        "{error}"
    );
    // A node that was started before keeps its genesis.
    let home = tempfile::tempdir().unwrap();
    let data = home.path().to_str().unwrap();
    std::fs::write(home.path().join("genesis.json"), "{}").unwrap();
    let config = read(&["--node-id", "node1", "--data-dir", data]).unwrap();
    assert!(config.registry.is_none());
}

#[test]
fn all_faults_are_reported_at_once() {
    let error = read(&[
        "--node-id",
        "Node 1",
        "--port",
        "70000",
        "--http-port",
        "8545",
        "--role",
        "king",
        "--heartbeat-interval",
        "5",
        "--registry-url",
        "registry",
        "--allow-peers",
        "x",
        "--bootstrap-peers",
        "node1",
        "--genesis-file",
        "/nowhere/genesis.json",
        "--genesis-hash",
        "0x12",
        "--data-dir",
        "",
        "--advertise-addr",
        "a b",
        "--zone",
        "a b",
        "--log-format",
        "xml",
        "--otlp-endpoint",
        "https://collector:4318",
        "--trace-share",
        "7",
        "--state-history",
        "100",
        "--trusted-block",
        "1200",
        "--address-index",
        "some",
        "--mempool-max-per-sender",
        "0",
        "--rpc-timeout",
        "1s",
        "--rpc-max-logs",
        "0",
        "--rpc-max-log-blocks",
        "many",
        "--rpc-methods",
        "eth",
        "--rpc-token-file",
        "/nowhere/token",
        "--tls-cert-file",
        "cert.pem",
        "--log",
        "=",
    ])
    .unwrap_err();
    for name in [
        "NODE_ID",
        "PORT=70000: expected a port, 0 to 65535",
        "must differ",
        "ROLE",
        "HEARTBEAT_INTERVAL",
        "REGISTRY_URL",
        "ALLOW_PEERS",
        "BOOTSTRAP_PEERS",
        "GENESIS_FILE=/nowhere/genesis.json",
        "GENESIS_HASH=0x12: expected 64 hexadecimal digits",
        "DATA_DIR",
        "ADVERTISE_ADDR",
        "ZONE=a b: zone: \"a b\" is not",
        "LOG_FORMAT",
        "OTEL_EXPORTER_OTLP_ENDPOINT=https://collector:4318: expected http://host:port",
        "OTEL_TRACES_SAMPLER_ARG=7: expected a share",
        "STATE_HISTORY=100: expected 128 blocks at least",
        "TRUSTED_BLOCK=1200: expected height:hash",
        "ADDRESS_INDEX=some: expected true or false",
        "MEMPOOL_MAX_PER_SENDER",
        "RPC_TIMEOUT=1s",
        "RPC_MAX_LOGS=0",
        "only one of TLS_CERT_FILE and TLS_KEY_FILE is set",
        "RPC_MAX_LOG_BLOCKS=many",
        "RPC_METHODS=eth",
        "RPC_TOKEN_FILE=/nowhere/token",
        "RUST_LOG",
    ] {
        assert!(
            error.to_string().contains(name),
            "{name} is missing in:\n{error}"
        );
    }
}
#[test]
fn an_empty_value_unsets_an_optional_setting_but_is_an_error_for_port_and_role() {
    let line = [
        "--node-id=",
        "--registry-url=http://registry:9090",
        "--join-token-file=",
        "--genesis-hash=",
    ];
    let config = read(&line).unwrap();
    assert_eq!(config.pinned_genesis_hash, None);
    assert_eq!(config.registry.unwrap().join_token_file, None);
    let line = [
        "--node-id=",
        "--genesis-file=",
        "--registry-url=",
        "--data-dir=/nowhere",
    ];
    let error = read(&line).unwrap_err();
    assert_eq!(error.lines.len(), 2, "{error}");
    assert!(error.lines[0].starts_with("NODE_ID is not set"), "{error}");
    let error = read(&["--registry-url=http://registry:9090", "--port=", "--role="]).unwrap_err();
    assert_eq!(error.lines.len(), 2, "{error}");
    assert!(error.lines[0].starts_with("PORT=: it is empty"), "{error}");
}

#[test]
fn all_blocks_are_retained_unless_a_setting_limits_them() {
    let retention = |flags: &[&str]| {
        let line = [&["--registry-url=http://registry:9090"], flags].concat();
        read(&line).map(|config| config.block_retention)
    };
    assert_eq!(retention(&[]), Ok(BlockRetention::All));
    assert_eq!(retention(&["--data-budget="]), Ok(BlockRetention::All));
    let budget = "--data-budget=2 GiB";
    assert_eq!(retention(&[budget]), Ok(BlockRetention::Bytes(2 << 30)));
    assert_eq!(
        retention(&[budget, "--state-history=all"]),
        Ok(BlockRetention::All)
    );
    let both = retention(&[budget, "--history-blocks=5000"]).unwrap_err();
    assert!(both.lines[0].contains("are both set"), "{both}");
    let no_unit = retention(&["--data-budget=100"]).unwrap_err().to_string();
    assert!(
        no_unit.starts_with("DATA_BUDGET=100: expected a size"),
        "{no_unit}"
    );
}

#[test]
fn a_node_keeps_its_state_history_until_it_is_changed_or_waived() {
    let directory = tempfile::tempdir().unwrap();
    let data_dir = format!("--data-dir={}", directory.path().display());
    let start = |flags: &[&str]| {
        let common = ["--registry-url=http://registry:9090", data_dir.as_str()];
        let line: Vec<&str> = common.into_iter().chain(flags.iter().copied()).collect();
        let lookups = read(&line).unwrap().state_history_and_indexes;
        lookups.save_state_history(directory.path()).unwrap();
        lookups.state_history(false)
    };
    let minutes = |count: u64| StateHistoryRetention::Time(Duration::from_mins(count));

    for (flag, kept) in [
        ("--state-history=all", StateHistoryRetention::All),
        ("--state-history=5000", StateHistoryRetention::Blocks(5000)),
        ("--state-history=2h", minutes(120)),
        ("--without=state_history", minutes(30)),
    ] {
        assert_eq!(start(&[flag]), kept, "{flag}");
        assert_eq!(start(&[]), kept, "the start after {flag}");
    }
}

#[test]
fn a_development_chain_defaults_to_longer_state_history_and_an_address_index() {
    let kept = |flags: &[&str], is_development| {
        let line = [&["--registry-url=http://registry:9090"], flags].concat();
        let lookups = read(&line).unwrap().state_history_and_indexes;
        (
            lookups.state_history(is_development),
            lookups.address_index(is_development),
        )
    };
    let minutes = |count: u64| StateHistoryRetention::Time(Duration::from_secs(60 * count));
    assert_eq!(kept(&[], false), (minutes(30), false));
    assert_eq!(kept(&[], true), (minutes(24 * 60), true));
    assert_eq!(kept(&["--state-history="], true), kept(&[], true));
    let explicit = ["--state-history=30m", "--address-index=false"];
    assert_eq!(kept(&explicit, true), (minutes(30), false));
}

#[test]
fn a_followers_token_file_goes_to_one_host_unless_separate_tokens_are_waived() {
    let mut token = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut token, b"0123456789abcdef0123456789abcdef").unwrap();
    let token_file = format!("--follow-token-file={}", token.path().display());
    let genesis_hash = format!("--genesis-hash=0x{}", "ab".repeat(32));
    let follow = |upstreams: &str, flags: &[&str]| {
        let required = ["--follow", upstreams, genesis_hash.as_str()];
        read(&[required.as_slice(), flags].concat()).map(drop)
    };

    let two_hosts = "https://acme.example/key123,https://birch.example";
    let error = follow(two_hosts, &[&token_file]).unwrap_err();
    assert_eq!(error.lines.len(), 1, "{error}");
    for part in ["(acme.example, birch.example)", "WITHOUT=separate-tokens"] {
        assert!(error.lines[0].contains(part), "{error}");
    }
    follow(two_hosts, &[&token_file, "--without=tokens"]).unwrap_err();

    follow(two_hosts, &[]).unwrap();
    follow(two_hosts, &[&token_file, "--without=separate-tokens"]).unwrap();
    for upstreams in [
        "https://acme.example:8545,https://acme.example:8546",
        "https://acme.example,https://me:secret@birch.example",
    ] {
        follow(upstreams, &[&token_file]).unwrap();
    }
}
