//! What an explorer gets from a development chain without any setting.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_development_chain_answers_otterscan() -> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let (_, gateway) = machine.up(&["--nodes", "1"]).await?;
    let send = async |request: Value| -> anyhow::Result<(B256, u64)> {
        let hash = gateway
            .call("eth_sendTransaction", json!([request]))
            .await?;
        let mined = wait::until("a receipt", START, async || {
            let receipt = gateway
                .call("eth_getTransactionReceipt", json!([hash]))
                .await?;
            let number = receipt["blockNumber"].as_str().context("no receipt yet")?;
            Ok(u64::from_str_radix(&number[2..], 16)?)
        });
        let block = mined.await?;
        Ok((serde_json::from_value(hash)?, block))
    };
    // Deploys a contract that reverts with the data that it is called with.
    let (created, _) =
        send(json!({ "from": PAYER, "data": "0x66365f5f37365ffd5f5260076019f3" })).await?;
    let payer: Address = PAYER.parse()?;
    let contract = payer.create(0);
    let (failed, block) =
        send(json!({ "from": PAYER, "to": contract, "data": "0xdeadbeef01", "gas": "0x20000" }))
            .await?;
    let queued = json!([{ "from": PAYER, "to": PAYEE, "nonce": "0x5" }]);
    gateway.call("eth_sendTransaction", queued).await?;

    // Method and parameters; a place in the result, and what is there.
    let checks = json!([
        ["ots_getApiLevel", [], "", 8],
        ["erigon_getHeaderByNumber", [block], "/number", format!("{block:#x}")],
        ["ots_hasCode", [contract, "latest"], "", true],
        ["ots_getBlockDetails", [block], "/block/transactionCount", 1],
        ["ots_getBlockTransactions", [block, 0, 25], "/fullblock/transactions/0/input", "0xdeadbeef"],
        ["ots_getTransactionError", [failed], "", "0xdeadbeef01"],
        ["ots_traceTransaction", [failed], "/0/to", contract],
        ["ots_getInternalOperations", [failed], "", []],
        ["ots_searchTransactionsBefore", [contract, 0, 1], "/txs/0/hash", failed],
        ["ots_searchTransactionsBefore", [contract, block, 1], "/lastPage", true],
        ["ots_searchTransactionsAfter", [payer, 0, 25], "/receipts/1/transactionHash", created],
        ["ots_getTransactionBySenderAndNonce", [payer, 1], "", failed],
        ["ots_getContractCreator", [contract], "", { "hash": created, "creator": payer }],
        ["axolotl_poolTransactions", [], "/transactions/0/expectedNonce", "0x2"],
    ]);
    let mut chain = Chain { machine, gateway };
    let checks: Vec<(String, Value, String, Value)> = serde_json::from_value(checks)?;
    for (method, params, place, expected) in checks {
        let answer = chain.ask(&method, params).await?;
        let found = answer["result"].pointer(&place);
        ensure!(found == Some(&expected), "{method}: {answer}");
    }

    chain.machine.run(&["down"]).await?;
    let explicit = ("ADDRESS_INDEX".to_owned(), "false".to_owned());
    chain.machine.variables.push(explicit);
    chain.machine.up(&[]).await?;
    let refused = chain
        .ask("ots_searchTransactionsBefore", json!([payer, 0, 25]))
        .await?;
    ensure!(
        refused["error"]["data"]["reason"] == "no_address_index",
        "{refused}"
    );
    chain.finish().await
}
