use alloy_primitives::{Address, B256};
use serde_json::json;

use super::*;
use crate::plan::PlannedTx;

/// A load of `count` transactions from `senders` accounts to nodes that do not exist.
fn load(count: usize, senders: u8, batch_size: usize) -> RunningLoad {
    let planned = |index: usize| PlannedTx {
        hash: B256::with_last_byte(index as u8),
        serialised_request: format!("{index}").into_bytes().into(),
    };
    let plan = TransactionPlan {
        transactions: (0..count).map(planned).collect(),
        index_by_hash: (0..count)
            .map(|index| (planned(index).hash, index))
            .collect(),
        senders: (0..senders).map(Address::with_last_byte).collect(),
    };
    let target = |url: &str| {
        let (url, token) = (url.to_owned(), None);
        BenchTargetNode::new(&JsonRpcEndpoint { url, token }, Duration::from_secs(1)).unwrap()
    };
    RunningLoad::new(
        ["http://a", "http://b"].map(target).into(),
        plan,
        batch_size,
        1,
    )
}

#[test]
fn answers_count_once_for_each_transaction() {
    let load = load(4, 4, 4);
    for sender in 0..4 {
        load.book().take(sender, Instant::now());
    }
    let known =
        json!({"code": -32000, "message": "already known", "data": {"reason": "already_known"}});
    load.record(&[0], Ok(json!({"id": 0, "error": known})));
    let refused = json!({"id": 2, "error": {"code": -32000, "message": "nonce too low"}});
    let answers = json!([{"id": 1, "result": "0x"}, refused, {"id": 1, "result": "0x"}]);
    load.record(&[1, 2, 3], Ok(answers));
    assert_eq!(load.book().accepted_count, 2);
    assert!(!load.book().is_settled(), "two are accepted, none is final");
    load.include(&[0, 1]);
    load.include(&[1]);
    assert!(load.book().is_settled());
    let refusals = load.book().refusals.by_reason();
    assert_eq!(refusals.get("nonce too low (code -32000)"), Some(&1));
    assert_eq!(refusals.values().sum::<usize>(), 2);
}

#[test]
fn a_sender_group_uses_one_node_and_one_request() {
    let load = load(12, 6, 2);
    let groups: Vec<usize> = (0..12).map(|index| load.group_of(index)).collect();
    assert_eq!(groups, [0, 0, 1, 1, 2, 2, 0, 0, 1, 1, 2, 2]);
    let nodes = load.by_node((0..12).collect());
    assert_eq!(nodes[&1], [2, 3, 8, 9]);
    assert_eq!(load.body(&[7]), b"7");
    assert_eq!(load.body(&[2, 3]), b"[2,3]");
}

#[test]
fn requests_are_scheduled_at_even_intervals_and_a_batch_is_scheduled_at_one_instant() {
    let started_at = Instant::now();
    let due = |batch_size, index| {
        let schedule = OpenLoopSchedule {
            started_at,
            requests_per_s: 1_000.0,
            requests_per_batch: batch_size,
        };
        (schedule.due(index) - started_at).as_millis()
    };
    assert_eq!([0, 1, 2_500].map(|index| due(1, index)), [0, 1, 2_500]);
    assert_eq!(
        [0, 9, 10, 19, 20].map(|index| due(10, index)),
        [0, 0, 10, 10, 20]
    );
}
