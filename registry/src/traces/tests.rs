use std::time::Duration;

use axolotl_common::registry_api::EventKind;
use axolotl_registry_core::cluster_event::ClusterEvent;
use serde_json::{Value, json};
use strum::VariantNames;

use super::*;

/// An event at this second.
fn event(second: u64, code: &str, node: Option<u64>, data: Value) -> Event {
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
    Event {
        id: second,
        time: axolotl_userfile::time::format_rfc3339_millis(time),
        kind: EventKind::Decision,
        node: node.map(NodeId::numbered),
        actor: None,
        code: code.to_owned(),
        data: Some(data),
        message: String::new(),
    }
}

fn validators(numbers: [u64; 4]) -> Value {
    json!(numbers.map(NodeId::numbered))
}

#[test]
fn every_traced_code_is_a_cluster_event() {
    let of_failures = FAILED.into_iter().chain(RETURNED).chain(EPOCHS);
    for code in of_failures.chain([ADDED, SPAWNED, REMOVED, SIGNED]) {
        assert!(ClusterEvent::VARIANTS.contains(&code), "{code}");
    }
}

#[test]
fn a_replacement_is_one_trace() {
    let genesis = Hash([7; 32]);
    let formed = json!({ "genesis": genesis, "validators": validators([1, 2, 3, 4]) });
    let mut joins = JoinTracker::default();
    let mut spans = Vec::new();
    for event in [
        event(1, ADDED, Some(4), Value::Null),
        event(2, SPAWNED, Some(4), Value::Null),
        event(3, "genesis_formed", None, formed),
        event(10, "failed", Some(2), Value::Null),
        event(11, ADDED, Some(5), Value::Null),
        event(13, SPAWNED, Some(5), Value::Null),
        event(14, "healthy", Some(5), Value::Null),
        event(15, SIGNED, None, Value::Null),
        event(
            18,
            "epoch_in_force",
            None,
            json!({ "validators": validators([1, 5, 3, 4]) }),
        ),
    ] {
        spans.extend(joins.follow(&event));
    }
    let second = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let found = spans.iter().map(|span| {
        let (start, end) = (second(span.start), second(span.end));
        (span.stage, start.as_secs(), end.as_secs())
    });
    let expected = [
        (TraceStage::Runtime, 11, 13),
        (TraceStage::Join, 10, 18),
        (TraceStage::Epoch, 15, 18),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    let trace = NodeId::numbered(5).join_trace(&genesis).0;
    assert!(
        spans.iter().all(|span| span.trace_hash == trace),
        "{spans:?}"
    );
    for (name, value) in [("axolotl.replaces", "node2"), ("axolotl.event", "10")] {
        let expected = (name, value.to_owned());
        assert!(spans[1].attributes.contains(&expected), "{spans:?}");
    }
}
