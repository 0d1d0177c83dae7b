//! `axolotl genesis import --from-rpc` continues one of our own chains that has a past.

use std::fs;

use alloy_primitives::{Address, B256};
use anyhow::{Context, ensure};
use axolotl_client::accounts::SigningAccount;
use axolotl_tests::{checks, cluster::START, files, load, wait};
use serde_json::{Value, json};

use super::{Machine, dump::BYTECODE};

const IMPORT: &str = "genesis import chain/nodes/node1/data/genesis.json --from-rpc";
/// Lets a command find the admin token.
const AS_OPERATOR: &str = "--data-dir chain/registry";
const STATE_HISTORY_BLOCKS: u64 = 128;
/// Blocks from the request to the fork.
const FORK_NOTICE: u64 = 50;
const TREASURY: Address = Address::repeat_byte(0x7e);

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_older_than_its_state_history_is_imported_and_a_rehearsal_is_continued()
-> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    let directory = machine.cluster.home().to_owned();
    let mut template = files::dev_template();
    template["axolotl"]["timing"] = json!({ "minBlockIntervalMs": 0 });
    let forks = template["config"].as_object_mut().context("no config")?;
    forks.remove("osakaTime");
    fs::write(directory.join("old.json"), template.to_string())?;
    let artifact = json!({ "abi": [], "bytecode": BYTECODE });
    fs::write(directory.join("contract.json"), artifact.to_string())?;

    machine.variables = vec![("STATE_HISTORY".into(), STATE_HISTORY_BLOCKS.to_string())];
    let (_, old) = machine
        .up(&["--nodes", "1", "--genesis", "old.json"])
        .await?;
    let url = old.url();

    // Records change the state too, and no transaction shows that.
    let deploy = format!("contract deploy contract.json --dev 0 --rpc {url}");
    machine.type_in(&deploy).await?;
    let reward =
        format!("params set fee-recipient={TREASURY} block-reward=5wei --yes {AS_OPERATOR}");
    machine.type_in(&reward).await?;
    let fork_height = old.block_number().await? + FORK_NOTICE;
    let fork = format!("registry forks --fork osaka --at {fork_height} {AS_OPERATOR}");
    machine.type_in(&fork).await?;
    for _ in 0..2 * STATE_HISTORY_BLOCKS {
        load::transact(&old, 1, START).await?;
    }

    // A node drops old state at a checkpoint, which a restart brings forward.
    machine.type_in("down").await?;
    machine.up(&[]).await?;
    wait::until("the first states to be dropped", START, async || {
        let params = json!([TREASURY, format!("{fork_height:#x}")]);
        let balance = old.call("eth_getBalance", params).await;
        ensure!(balance.is_err(), "{balance:?}");
        Ok(())
    })
    .await?;

    let wrong_genesis = format!("genesis import old.json --from-rpc {url} --out new.json");
    machine
        .refuses(&wrong_genesis, "not the genesis of the node's chain")
        .await?;
    let rehearsal = format!("{IMPORT} {url} --chain-id 5 --out rehearsal.json --json");
    let rehearsal: Value = machine.type_in(&rehearsal).await?.parse()?;
    let rehearsed = rehearsal["old_head"]["number"].as_u64();
    let first_new_block = rehearsed.context("no head")? + 1;

    let creator = SigningAccount::dev(0).address();
    let permissions = format!("params set permissions={creator} --yes {AS_OPERATOR}");
    machine.type_in(&permissions).await?;
    let import = format!("{IMPORT} {url} --out new.json");
    let output = machine.output(&Vec::from_iter(import.split(' '))).await?;
    let notes = String::from_utf8(output.stderr)?;
    ensure!(output.status.success());
    ensure!(notes.contains(&format!("Executing the blocks from {first_new_block} ")));
    ensure!(!directory.join("new.json.download").exists());
    machine.type_in("down").await?;

    machine.home.set_file_name("new");
    machine
        .variables
        .push(("WITHOUT".into(), "old-history".into()));
    let (_, new) = machine
        .up(&["--nodes", "1", "--genesis", "new.json"])
        .await?;
    let request = json!([{ "from": creator, "to": creator.create(0) }, "latest"]);
    ensure!(new.get::<B256>("eth_call", request).await? == B256::with_last_byte(42));
    checks::follows_osaka(&new, "latest").await?;
    load::transact(&new, 0, START).await?;
    let send = format!("send --dev 1 {creator} 1wei --rpc {}", new.url());
    machine.refuses(&send, "not permitted").await?;
    machine.type_in("down").await.map(drop)
}
