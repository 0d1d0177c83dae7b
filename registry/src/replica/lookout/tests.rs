use serde_json::{Value, json};

use super::*;

fn listed_node(rpc_url: &str, runtime: &Value) -> NodeStatus {
    let node = json!({
        "id": "node1", "address": "10.0.0.1", "port": 50_051, "is_leader": false, "is_healthy": true,
        "last_seen": "2026-01-01T00:00:00Z", "height": 128, "tx_pool_size": 0, "peer_id": "12D3KooW", "addresses": [],
        "http_url": "http://10.0.0.1:8080", "rpc_url": rpc_url, "public_rpc_url": null, "role": "validator",
        "approved": true, "state": "healthy", "voting": true, "peers": 3, "incarnation": 1, "version": "0.1.0",
        "managed": !runtime.is_null(), "runtime": runtime,
    });
    serde_json::from_value(node).unwrap()
}

#[test]
fn the_read_token_goes_to_no_other_member_and_to_no_site_that_encrypts_its_tokens() {
    let managed = json!({ "kind": "process", "pid": 1_000 });
    let (plain, tls) = ("http://10.0.0.1:8545", "https://10.0.0.1:8545");

    for (rpc_url, runtime, has_owners, expected) in [
        (tls, &managed, false, true),
        (plain, &Value::Null, false, true),
        (tls, &Value::Null, false, false),
        (plain, &Value::Null, true, false),
    ] {
        assert_eq!(
            may_get_token_remotely(&listed_node(rpc_url, runtime), has_owners),
            expected,
            "{rpc_url} {runtime} {has_owners}"
        );
    }
}

#[test]
fn a_cached_list_of_release_0_7_sends_the_token_to_no_other_machine() {
    let node = json!({
        "label": "node1", "peer_id": "12D3KooW", "url": "http://10.0.0.1:8080", "zone": null, "is_validator": true,
    });
    let node: KnownNode = serde_json::from_value(node).unwrap();
    assert!(!node.may_get_token_remotely);
}
