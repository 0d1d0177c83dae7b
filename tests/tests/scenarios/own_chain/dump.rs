//! Moving out: `axolotl snapshot dump`, then `axolotl genesis import` and a new chain.

use std::fs;

use alloy_primitives::B256;
use anyhow::ensure;
use axolotl_client::accounts::SigningAccount;
use serde_json::{Value, json};

use super::Machine;

const DATA: &str = "chain/nodes/node1/data";
/// Stores 42 in the slot with the hash of its creator, and deploys code that returns the slot with the hash of its caller.
pub(super) const BYTECODE: &str =
    "0x335f52602a60205f20556d335f5260205f20545f5260205ff35f52600e6012f3";

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_with_contracts_is_dumped_and_imported_to_the_same_root() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    let artifact = json!({ "abi": [], "bytecode": BYTECODE });
    fs::write(
        machine.cluster.home().join("contract.json"),
        artifact.to_string(),
    )?;
    let (_, old) = machine.up(&["--nodes", "1"]).await?;
    for dev in 0..2 {
        let deploy = format!(
            "contract deploy contract.json --dev {dev} --rpc {}",
            old.url()
        );
        machine.type_in(&deploy).await?;
    }
    let dump = format!("snapshot dump --data-dir {DATA} --json state.jsonl");
    machine.refuses(&dump, "stopped node").await?;
    machine.type_in("down").await?;
    let dumped: Value = machine.type_in(&dump).await?.parse()?;

    let import = format!(
        "genesis import {DATA}/genesis.json --state state.jsonl --restart-heights --out new.json --json"
    );
    let imported: Value = machine.type_in(&import).await?.parse()?;
    ensure!(imported["state"]["root_checked"] == true);
    ensure!(imported["state"]["root"] == dumped["state_root"]);

    machine.home.set_file_name("new");
    let (_, new) = machine
        .up(&["--nodes", "1", "--genesis", "new.json"])
        .await?;
    for dev in 0..2 {
        let creator = SigningAccount::dev(dev).address();
        let request = json!([{ "from": creator, "to": creator.create(0) }, "latest"]);
        let stored: B256 = new.get("eth_call", request).await?;
        ensure!(stored == B256::with_last_byte(42));
        ensure!(new.nonce(creator).await? == 1);
    }
    machine.type_in("down").await.map(drop)
}
