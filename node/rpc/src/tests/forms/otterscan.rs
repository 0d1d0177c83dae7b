//! The calls of Otterscan's API.

use serde_json::{Value, json};

use super::{
    TARGET, TOPIC, Varied,
    rows::{Row, row},
    shapes::{header, receipt, transaction, with},
};

pub(super) fn about_otterscan(varied: &Varied) -> Vec<Row> {
    let from = varied.fixture.account.address();
    let block = json!({
        "logsBloom": "null", "size": "quantity", "uncles": ["null"], "withdrawals": ["null"], "transactionCount": "number",
    });
    let block = with(header(), block);
    let details =
        json!({ "block": block, "issuance": { "*": "quantity" }, "totalFees": "quantity" });
    let page = json!({
        "fullblock": with(block, json!({ "transactions": [transaction()] })),
        "receipts": [with(receipt(), json!({ "logs": "null", "logsBloom": "null" }))],
    });
    let search = |method| {
        let form = json!({
            "txs": [transaction()], "receipts": [with(receipt(), json!({ "timestamp": "number" }))],
            "firstPage": "bool", "lastPage": "bool",
        });
        let calls = [json!([from, 0, 25]), json!([varied.contract, "0x1", 1])];
        let wrong = [
            json!([from]),
            json!([from, -1, 1]),
            json!([from, 0, 0]),
            json!([from, 0, 101]),
        ];
        row(method, form, calls, wrong.map(|params| (params, -32602)))
    };
    let traced = |method, form: Value| {
        let calls = [0, 2, 6].map(|index| json!([varied.mined[index]]));
        let wrong = [
            (json!([TOPIC]), -32000),
            (json!([varied.waiting]), -32000),
            (json!([]), -32602),
        ];
        row(method, form, calls, wrong)
    };
    let entry = json!({
        "type": "text", "depth": "number", "from": "address", "to": "address", "value": "quantity|null",
        "input": "data", "output": "data",
    });
    let no_number = || {
        [
            (json!([]), -32602),
            (json!([-1]), -32602),
            (json!([TOPIC]), -32602),
        ]
    };
    vec![
        row("ots_getApiLevel", "number", [json!([])], []),
        row(
            "erigon_getHeaderByNumber",
            header(),
            [json!([0]), json!(["latest"])],
            no_number(),
        ),
        row(
            "ots_getBlockDetails",
            details,
            [json!([0]), json!(["0x2"])],
            no_number(),
        ),
        row(
            "ots_getBlockDetails",
            "null",
            [json!([99]), json!([u64::MAX])],
            [],
        ),
        row(
            "ots_getBlockDetailsByHash",
            "null",
            [json!([TOPIC])],
            [(json!([1]), -32602)],
        ),
        row(
            "ots_getBlockTransactions",
            page,
            [json!([2, 0, 25]), json!([0, 0, 255])],
            [(json!([2, 0, 256]), -32602), (json!([2, -1, 1]), -32602)],
        ),
        row("ots_getBlockTransactions", "null", [json!([99, 0, 25])], []),
        row(
            "ots_hasCode",
            "bool",
            [json!([varied.contract, "latest"]), json!([TARGET, 1])],
            [(json!([TARGET, 99]), -32000), (json!([]), -32602)],
        ),
        search("ots_searchTransactionsBefore"),
        search("ots_searchTransactionsAfter"),
        row(
            "ots_getTransactionBySenderAndNonce",
            "hash",
            [json!([from, 0]), json!([from, "0x6"])],
            [(json!([from]), -32602)],
        ),
        // The nonce that an authorization used, and the account that it delegated.
        row(
            "ots_getTransactionBySenderAndNonce",
            "null",
            [json!([varied.delegated, 0])],
            [],
        ),
        row(
            "ots_getContractCreator",
            "null",
            [json!([varied.delegated])],
            [],
        ),
        row(
            "ots_getContractCreator",
            json!({ "hash": "hash", "creator": "address" }),
            [json!([varied.contract])],
            [(json!([TOPIC]), -32602)],
        ),
        traced("ots_traceTransaction", json!([entry])),
        traced("ots_getInternalOperations", json!(["object"])),
        traced("ots_getTransactionError", json!("data")),
    ]
}
