use axolotl_common::Height;

use super::*;

const ORIGIN: Origin = Origin::at(Height(0x10));
const HASH: B256 = B256::repeat_byte(7);

fn plan(method: &str, params: &Value) -> Option<HistoryPlan> {
    let call = ClientCall::new("1", method, params);
    assert_eq!(
        HistoryPlan::of(&call, Origin::ZERO),
        None,
        "{method} {params}"
    );
    HistoryPlan::of(&call, ORIGIN)
}

#[test]
fn every_form_of_a_block_is_routed_by_its_height() {
    let by_hash = Some(HistoryPlan::Hash(LookupHash::Block(HASH)));
    for (block, expected) in [
        (json!("earliest"), Some(HistoryPlan::Block(0))),
        (json!("0xf"), Some(HistoryPlan::Block(15))),
        (json!(15), Some(HistoryPlan::Block(15))),
        (
            json!({ "blockNumber": "0xf" }),
            Some(HistoryPlan::Block(15)),
        ),
        (json!(HASH), by_hash),
        (json!({ "blockHash": HASH }), by_hash),
        (json!("0x10"), None),
        (json!({ "blockNumber": "latest" }), None),
        (json!("pending"), None),
        (json!("finalized"), None),
        (json!("0x0f"), None),
        (Value::Null, None),
    ] {
        for (method, params) in [
            ("eth_getBlockReceipts", json!([block])),
            ("eth_call", json!([{}, block])),
            ("eth_feeHistory", json!(["0x1", block])),
            ("eth_getTransactionCount", json!(["0x1", block])),
            ("eth_getStorageAt", json!(["0x1", "0x1", block])),
        ] {
            assert_eq!(plan(method, &params), expected, "{method} {params}");
        }
    }
}

#[test]
fn a_block_range_is_split_between_the_old_chain_and_the_chain_that_continues_it() {
    let range = |old, to: Option<BlockParam>| {
        let new = to.map(|to| (16, to));
        Some(HistoryPlan::Range(SplitRange {
            old_chain_blocks: old,
            this_chain_blocks: new,
        }))
    };
    for (from, to, expected) in [
        (Some("0x2"), Some("0xf"), range((2, 15), None)),
        (
            Some("0xf"),
            Some("0x10"),
            range((15, 15), Some(BlockParam::Number(16))),
        ),
        (
            Some("earliest"),
            None,
            range((0, 15), Some(BlockParam::Latest)),
        ),
        (Some("0x10"), None, None),
        (Some("0x3"), Some("0x2"), None),
        (None, Some("0x2"), None),
    ] {
        for method in ["eth_getLogs", "trace_filter"] {
            let params = json!([{ "fromBlock": from, "toBlock": to }]);
            assert_eq!(plan(method, &params), expected, "{method} {params}");
        }
    }
}

#[test]
fn only_allowlisted_read_methods_are_forwarded_to_the_old_chain() {
    for (method, expected) in [
        (
            "debug_traceTransaction",
            Some(HistoryPlan::Hash(LookupHash::Transaction(HASH))),
        ),
        ("eth_sendRawTransaction", None),
        ("eth_sendRawTransactionSync", None),
        ("eth_sendTransaction", None),
        ("eth_sign", None),
        ("debug_setHead", None),
        ("txpool_dropped", None),
        ("axolotl_getCommitCertificate", None),
    ] {
        assert_eq!(plan(method, &json!([HASH, "0x1"])), expected, "{method}");
    }
}

#[test]
fn unparsed_fields_of_a_parameter_are_not_forwarded_to_the_old_chain() {
    for (method, other) in [
        ("eth_getBlockReceipts", "BlockNumber"),
        ("eth_getLogs", "BLOCKHASH"),
    ] {
        let call = ClientCall::new(
            "1",
            method,
            &json!([{ "blockHash": HASH, other: "latest" }]),
        );
        assert_eq!(
            forwarded_params(&call).unwrap(),
            json!([{ "blockHash": HASH }])
        );
    }
}
