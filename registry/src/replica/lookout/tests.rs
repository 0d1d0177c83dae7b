use axolotl_common::{Height, KeyPair};
use serde_json::json;

use super::*;

fn halt_at(height: u64) -> ChainHalt {
    ChainHalt {
        last_block_height: Height(height),
        seconds_without_block: 20,
        advice: None,
    }
}

fn probe(is_ready: bool, halted_at: Option<u64>) -> HaltProbe {
    HaltProbe {
        peer_id: "12D3KooW".to_owned(),
        is_ready,
        chain_halt: halted_at.map(halt_at),
    }
}

/// Returns the status of a node that reaches no quorum.
fn unready_status(height: u64, is_stalled: bool) -> NodeSelfStatus {
    let key = KeyPair::from_seed(&[1; 32]).public();
    let status = json!({
        "node_id": "node1", "public_key": key, "peer_id": key.peer_id(),
        "volume_id": format!("0x{}", "01".repeat(16)), "incarnation": 1, "version": "0.7.0",
        "chain_id": 4242, "height": height, "epoch": 0, "round": 0, "is_validator": true, "voting": true,
        "ready": false, "syncing": false, "peers": 0, "reachable": [], "tx_pool_size": 0, "conditions": [],
        "halted": is_stalled.then(|| halt_at(height)),
    });
    serde_json::from_value(status).unwrap()
}

/// Returns the height of the halt after one poll.
fn halted_at(
    before: Option<u64>,
    statuses: &[NodeSelfStatus],
    probes: &[HaltProbe],
) -> Option<u64> {
    let own_url = Url::parse("http://127.0.0.1:9090").unwrap();
    let mut halt = before.map(halt_at);
    KnownNodes::default().update_halt(&mut halt, statuses, probes, &own_url);
    halt.map(|halt| halt.last_block_height.0)
}

#[test]
fn probes_alone_show_a_halt_and_its_end() {
    for (before, probes, expected) in [
        (
            None,
            [probe(false, Some(7)), probe(false, Some(8))],
            Some(8),
        ),
        // A quorum is in reach but makes no block, and one node has just restarted.
        (None, [probe(true, Some(8)), probe(true, None)], Some(8)),
        // All nodes have just restarted.
        (Some(8), [probe(false, None), probe(false, None)], Some(8)),
        // The chain goes on without one node.
        (Some(8), [probe(false, Some(8)), probe(true, None)], None),
    ] {
        assert_eq!(halted_at(before, &[], &probes), expected, "{probes:?}");
    }
    assert_eq!(halted_at(Some(8), &[], &[]), Some(8));
}

#[test]
fn a_node_that_is_cut_off_is_no_halt() {
    let stalled = [unready_status(8, true)];
    assert_eq!(halted_at(None, &stalled, &[probe(true, None)]), None);
    assert_eq!(halted_at(None, &stalled, &[probe(false, None)]), Some(8));

    let behind = [probe(false, Some(8))];
    assert_eq!(halted_at(None, &[unready_status(9, false)], &behind), None);
    assert_eq!(
        halted_at(None, &[unready_status(8, false)], &behind),
        Some(8)
    );
}
