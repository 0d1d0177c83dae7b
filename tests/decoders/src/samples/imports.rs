//! What `axolotl genesis import` reads.

use alloy_primitives::{Address, keccak256};
use axolotl_ledger::{Account, state::StateRootBuilder};
use serde_json::json;

use super::text;

const A: Address = Address::repeat_byte(1);

pub(crate) fn foreign_geneses() -> Vec<Vec<u8>> {
    let besu = json!({
        "config": {
            "chainId": 5, "zeroBaseFee": true, "contractSizeLimit": 49_152,
            "qbft": { "blockperiodseconds": 2, "blockreward": "0x5", "miningbeneficiary": A },
            "transitions": { "qbft": [{ "block": 9, "emptyblockperiodseconds": 70 }] },
        },
        "gasLimit": "0xffffff",
        "alloc": { A.to_string(): { "balance": "9", "comment": "", "storage": { "0x1": "0x2" } } },
    });
    let edge = json!({
        "genesis": { "gasLimit": "0x500000", "baseFee": "0x7" },
        "params": {
            "chainID": 5, "forks": { "london": 0 }, "engine": { "polybft": { "blockTime": "2s" } },
            "transactionsAllowList": { "adminAddresses": [A] },
        },
    });
    vec![text(&besu), text(&edge)]
}

pub(crate) fn state_dumps() -> Vec<Vec<u8>> {
    let account = Account {
        nonce: 3,
        ..Account::default()
    };
    let mut root = StateRootBuilder::default();
    root.push(keccak256(A), account);
    let root = root.finish();
    let entry = json!({ "balance": "0", "nonce": 3, "root": account.storage_root, "address": A, "key": keccak256(A) });
    let contract = json!({ "nonce": 1, "balance": "0x0", "code": "0x5f", "storage": { "0x1": "0x2", "0x3": "0x0" } });
    vec![
        format!("{}\n{entry}\n", json!({ "root": root })).into_bytes(),
        text(&json!({ "result": { "root": root, "accounts": { A.to_string(): entry } } })),
        text(&json!({ "accounts": { A.to_string(): contract }, "blocks": [[]] })),
    ]
}
