//! A genesis that was written for another client: `up` honours each field, or names it on the terminal.

use std::fs;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::Machine;

const PAYER: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
const UP: &str = "up --detach --nodes 1 --genesis chain.json";

#[tokio::test(flavor = "multi_thread")]
async fn each_field_of_another_clients_genesis_is_applied_or_reported_and_no_private_key_is_served()
-> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let file = machine.cluster.home().join("chain.json");
    let restricted = json!({ "config": { "chainId": 4242, "txAllowListConfig": { "adminAddresses": [PAYER] } }, "alloc": {} });
    let future =
        json!({ "config": { "chainId": 4242 }, "alloc": {}, "timestamp": "1790000000000" });
    for (text, reason) in [
        (String::new(), "is empty"),
        (restricted.to_string(), "config.txAllowListConfig"),
        (future.to_string(), "is in the future"),
    ] {
        fs::write(&file, text)?;
        machine.refuses(UP, reason).await?;
        ensure!(machine.left().is_empty(), "something started");
    }

    fs::write(
        file.with_extension("toml"),
        "[registry]\ngenesis_template_file = 'chain.json'",
    )?;
    machine
        .refuses("up --config chain.toml", "is in the future")
        .await?;

    let key = "11".repeat(32);
    let besu = json!({
        "config": {
            "chainId": "4242", "muirglacierblock": 0, "constantinoplefixblock": 0, "zeroBaseFee": true,
            "contractSizeLimit": 65_536, "qbft": { "blockperiodseconds": 3, "blockreward": "1000" },
        },
        "gaslimit": "3000000000",
        "alloc": { PAYER: { "balance": "5", "privateKey": key } },
    });
    let saved = format!("\u{feff}{besu:#}").replace('\n', "\r\n");
    fs::write(
        &file,
        saved
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<_>>(),
    )?;
    let started = machine.output(&UP.split(' ').collect::<Vec<_>>()).await?;
    let warnings = String::from_utf8(started.stderr)?;
    ensure!(started.status.success());
    for named in [
        "contractSizeLimit",
        "qbft.blockperiodseconds",
        "qbft.blockreward",
        "privateKey",
        "gasLimit 3000000000",
    ] {
        ensure!(warnings.contains(named), "{named} is not named");
    }
    let genesis: Value = machine.cluster.get("/genesis").await?;
    ensure!(!genesis.to_string().contains(&key), "the key is served");

    machine.type_in("down").await?;
    let (_, chain) = machine.up(&["--genesis", "chain.json"]).await?;
    ensure!(chain.chain_id().await? == 4242);
    ensure!(chain.call("eth_gasPrice", json!([])).await? == "0x0");
    let block = chain
        .call("eth_getBlockByNumber", json!(["0x0", false]))
        .await?;
    ensure!(
        block["gasLimit"].as_str().context("no gas limit")? == format!("{:#x}", 3_000_000_000_u64)
    );
    machine.type_in("down").await.map(drop)
}
