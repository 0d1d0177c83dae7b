//! The calls of methods about blocks and transactions.

use alloy_primitives::{Bytes, TxKind};
use serde_json::{Value, json};

use super::{
    TARGET, TOPIC, Varied,
    rows::{Row, row},
    shapes::{block, flat, header, pending, receipt, replayed, steps, transaction, with},
};

/// What every method that takes a block says to an unknown one, or to none.
fn named_wrongly() -> [(Value, i64); 3] {
    [
        (json!([]), -32602),
        (json!(["0x99", {}]), -32602),
        (json!(["new"]), -32602),
    ]
}

pub(super) fn about_blocks(varied: &Varied) -> Vec<Row> {
    let head = varied.fixture.context.chain.head().hash;
    let numbers = || ["0x0", "0x1", "0x2", "latest", "earliest", "finalized"].map(|n| json!([n]));
    let hashes = || [json!([head])];
    let full = |params: [Value; 6], full: bool| params.map(|p| json!([p[0], full]));
    let unknown = || [json!(["0x99"])];
    let unknown_hash = || [json!([TOPIC])];
    let by_hash = || {
        [
            (json!([]), -32602),
            (json!(["0x1"]), -32602),
            (json!(["latest"]), -32602),
        ]
    };
    let places = || (0..4).map(|index| json!(["0x2", format!("{index:#x}")]));
    let place = || {
        [
            (json!([]), -32602),
            (json!(["0x1"]), -32602),
            (json!(["0x1", "first"]), -32602),
            (json!(["0x1", 0]), -32602),
        ]
    };
    let first_of_head = || [json!([head, "0x0"])];
    let many = |method, form: Value, calls: Vec<Value>| Row {
        method,
        form,
        calls,
        wrong: Vec::new(),
    };
    vec![
        row(
            "eth_getBlockByNumber",
            block(json!("hash")),
            full(numbers(), false),
            named_wrongly(),
        ),
        row(
            "eth_getBlockByNumber",
            block(transaction()),
            full(numbers(), true),
            [],
        ),
        row("eth_getBlockByNumber", "null", unknown(), []),
        row(
            "eth_getBlockByHash",
            block(json!("hash")),
            hashes(),
            by_hash(),
        ),
        row("eth_getBlockByHash", "null", unknown_hash(), []),
        row(
            "eth_getHeaderByNumber",
            header(),
            numbers(),
            named_wrongly(),
        ),
        row("eth_getHeaderByHash", header(), hashes(), by_hash()),
        row("eth_getHeaderByHash", "null", unknown_hash(), []),
        row(
            "eth_getBlockReceipts",
            json!([receipt()]),
            numbers(),
            named_wrongly(),
        ),
        row("eth_getBlockReceipts", "null", unknown(), []),
        row(
            "eth_getBlockTransactionCountByNumber",
            "quantity",
            numbers(),
            named_wrongly(),
        ),
        row(
            "eth_getBlockTransactionCountByHash",
            "quantity",
            hashes(),
            by_hash(),
        ),
        row(
            "eth_getUncleCountByBlockNumber",
            "quantity",
            numbers(),
            named_wrongly(),
        ),
        row(
            "eth_getUncleCountByBlockHash",
            "quantity",
            hashes(),
            by_hash(),
        ),
        row(
            "eth_getUncleByBlockNumberAndIndex",
            "null",
            [json!(["0x1", "0x0"])],
            place(),
        ),
        row(
            "eth_getUncleByBlockHashAndIndex",
            "null",
            first_of_head(),
            by_hash(),
        ),
        many(
            "eth_getTransactionByBlockNumberAndIndex",
            transaction(),
            places().collect(),
        ),
        row(
            "eth_getTransactionByBlockNumberAndIndex",
            "null",
            [json!(["0x2", "0x9"])],
            place(),
        ),
        row(
            "eth_getTransactionByBlockHashAndIndex",
            "null",
            first_of_head(),
            by_hash(),
        ),
        many(
            "eth_getRawTransactionByBlockNumberAndIndex",
            json!("data"),
            places().collect(),
        ),
        row(
            "eth_getRawTransactionByBlockNumberAndIndex",
            "data",
            [json!(["0x2", "0x9"])],
            place(),
        ),
        row(
            "eth_getRawTransactionByBlockHashAndIndex",
            "data",
            first_of_head(),
            by_hash(),
        ),
        row("debug_getRawHeader", "data", numbers(), named_wrongly()),
        row("debug_getRawBlock", "data", numbers(), named_wrongly()),
        row(
            "debug_getRawReceipts",
            json!(["data"]),
            numbers(),
            named_wrongly(),
        ),
        row(
            "debug_getRawReceipts",
            json!(["data"]),
            hashes(),
            [(json!(["0x99"]), -32000)],
        ),
        row(
            "debug_traceBlockByNumber",
            json!([{ "txHash": "hash", "result": steps() }]),
            [
                json!(["0x1"]),
                json!(["0x2", { "disableStorage": true }]),
                json!(["latest", {}]),
            ],
            [
                (json!([]), -32602),
                (json!(["0x99"]), -32000),
                (json!(["0x0"]), -32000),
            ],
        ),
        row(
            "debug_traceBlockByHash",
            json!([{ "txHash": "hash", "result": steps() }]),
            hashes(),
            [(json!([TOPIC]), -32000), (json!(["0x1"]), -32602)],
        ),
        row("trace_block", flat(), numbers(), named_wrongly()),
        row("trace_block", "null", unknown(), []),
        row(
            "trace_replayBlockTransactions",
            json!([with(replayed(), json!({ "transactionHash": "hash" }))]),
            numbers().map(|block| json!([block[0], ["trace", "stateDiff"]])),
            [
                (json!(["0x1"]), -32602),
                (json!(["0x1", ["vmTrace"]]), -32602),
            ],
        ),
        row(
            "trace_replayBlockTransactions",
            "null",
            [json!(["0x99", ["trace"]])],
            [],
        ),
        row(
            "trace_filter",
            flat(),
            [
                json!([{ "fromBlock": "0x0", "toBlock": "latest" }]),
                json!([{ "fromBlock": "0x1", "toAddress": [varied.contract], "count": 2, "after": 1 }]),
                json!([{ "fromBlock": "earliest", "fromAddress": [TARGET], "mode": "union" }]),
            ],
            [
                (json!([]), -32602),
                (json!([{ "fromBlock": "0x2", "toBlock": "0x1" }]), -32602),
                (json!([{ "toBlock": "0x99" }]), -32602),
            ],
        ),
    ]
}

pub(super) fn about_transactions(varied: &Varied) -> Vec<Row> {
    let wrong = || {
        [
            (json!([]), -32602),
            (json!(["0x12"]), -32602),
            (json!([7]), -32602),
        ]
    };
    let mined = |method, form: Value| Row {
        method,
        form,
        calls: varied.mined.iter().map(|hash| json!([hash])).collect(),
        wrong: wrong().into(),
    };
    let unknown = || [json!([TOPIC])];
    let waiting = || [json!([varied.waiting])];
    let from = varied.fixture.account.address();
    let call = json!({ "from": from, "to": varied.contract });
    let new = varied.fixture.sign(TxKind::Call(TARGET), 2, Bytes::new());
    vec![
        mined("eth_getTransactionByHash", transaction()),
        row("eth_getTransactionByHash", pending(), waiting(), []),
        row("eth_getTransactionByHash", "null", unknown(), []),
        mined("eth_getRawTransactionByHash", json!("data")),
        row("eth_getRawTransactionByHash", "data", waiting(), []),
        mined("debug_getRawTransaction", json!("data")),
        mined("eth_getTransactionReceipt", receipt()),
        row("eth_getTransactionReceipt", "null", waiting(), []),
        mined("trace_transaction", flat()),
        row("trace_transaction", "null", unknown(), []),
        row(
            "trace_replayTransaction",
            with(replayed(), json!({ "transactionHash": "hash" })),
            [
                json!([varied.mined[0], ["trace"]]),
                json!([varied.mined[2], ["trace", "stateDiff"]]),
            ],
            [
                (json!([varied.mined[0]]), -32602),
                (json!([varied.mined[0], ["vmTrace"]]), -32602),
            ],
        ),
        row(
            "trace_replayTransaction",
            "null",
            [json!([TOPIC, ["trace"]])],
            [],
        ),
        row(
            "trace_call",
            replayed(),
            [
                json!([call, ["trace"]]),
                json!([call, ["stateDiff"], "0x1"]),
                json!([call, [], "pending"]),
            ],
            [
                (json!([call, "latest"]), -32602),
                (json!([call, ["calls"]]), -32602),
                (json!([call, ["trace", "vmTrace"]]), -32602),
                (json!([call, ["trace"], "0x99"]), -32000),
            ],
        ),
        mined("debug_traceTransaction", steps()),
        row(
            "debug_traceTransaction",
            "object",
            [],
            [
                (json!([TOPIC]), -32000),
                (
                    json!([varied.mined[0], { "tracer": "noSuchTracer" }]),
                    -32000,
                ),
                (json!([varied.mined[0], { "timeout": "soon" }]), -32000),
                (json!([varied.mined[0], []]), -32602),
            ],
        ),
        row(
            "debug_traceCall",
            steps(),
            [
                json!([call]),
                json!([call, "0x1"]),
                json!([call, "0x2", { "txIndex": "0x1" }]),
                json!([call, "latest", { "blockOverrides": { "time": "0x1" }, "stateOverrides": {} }]),
            ],
            [
                (json!([]), -32602),
                (json!([call, "pending"]), -32000),
                (json!([call, "0x99"]), -32000),
            ],
        ),
        row(
            "eth_sendRawTransaction",
            "hash",
            [json!([new])],
            [
                (json!([]), -32602),
                (json!(["0x1"]), -32602),
                (json!(["0x"]), -32000),
                (json!([new]), -32000),
            ],
        ),
        // What it answers is tried where a block is made meanwhile.
        row(
            "eth_sendRawTransactionSync",
            "object",
            [],
            [
                (json!([]), -32602),
                (json!(["0x1"]), -32602),
                (json!([new, "soon"]), -32602),
                (json!([new, [1]]), -32602),
                (json!(["0x"]), -32000),
                (json!([new]), -32000),
            ],
        ),
    ]
}
