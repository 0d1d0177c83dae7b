//! No step of a move succeeds without its part of the old chain.

use std::os::unix::fs::PermissionsExt;

use axolotl_client::accounts::SigningAccount;

use super::*;

const RECEIPT: &str = "eth_getTransactionReceipt";

async fn start_first_chain() -> anyhow::Result<(Shell, JsonRpcClient)> {
    let shell = Shell::new()?;
    fs::write(shell.path("old.json"), files::dev_template().to_string())?;
    let gateway = shell.up("", "--nodes 1 --genesis old.json").await?;
    Ok((shell, gateway))
}

fn import_line(source: &str) -> String {
    format!("genesis import {OLD_DATA}/genesis.json --from-rpc {source} --out new.json")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_that_moves_twice_never_answers_null_for_an_old_receipt() -> anyhow::Result<()> {
    let (first, gateway) = start_first_chain().await?;
    let oldest = load::transact(&gateway, 0, START).await?;
    let copy = first.path(COPY).display().to_string();
    let setting = format!("HISTORY_URL={copy}");
    let import = format!("{} --history {copy}", import_line(gateway.url()));
    let (is_imported, _, advice) = first.output(&import).await?;
    ensure!(is_imported && advice.contains(&setting), "{advice}");
    for name in ["new.json", COPY] {
        let mode = fs::metadata(first.path(name))?.permissions().mode();
        ensure!(mode & 0o077 == 0, "{name} has the mode {mode:o}");
    }

    let second = Shell::new()?;
    fs::copy(first.path("new.json"), second.path("old.json"))?;
    let flags = "--nodes 1 --genesis old.json";
    second
        .refuses(&format!("up --detach {flags}"), "WITHOUT=old-history")
        .await?;
    let gateway = second.up(&setting, flags).await?;
    let newer = load::transact(&gateway, 0, START).await?;

    // A node has no old history, and must say so.
    let node_url = voters(&second, 1, &[]).await?.remove(0).rpc_url;
    let node = JsonRpcClient::new(node_url.as_str(), START)?;
    let answer = node.call(RECEIPT, json!([oldest.hash])).await;
    ensure!(
        matches!(&answer, Err(RpcError::Refused { reason: Some(reason), .. }) if reason == "block_not_held"),
        "{answer:?}"
    );

    let import = import_line(node.url());
    second
        .refuses(&format!("{import} --history other"), "earlier chain")
        .await?;
    second.run(&format!("{import} --history {copy}")).await?;

    let third = Shell::new()?;
    fs::copy(second.path("new.json"), third.path("old.json"))?;
    let gateway = third.up(&setting, flags).await?;
    for sent in [oldest, newer] {
        let receipt = gateway.call(RECEIPT, json!([sent.hash])).await?;
        ensure!(receipt["blockHash"] == json!(sent.block_hash), "{receipt}");
    }
    let verified = third
        .json(&format!("genesis verify --history {copy}"))
        .await?;
    ensure!(verified["history"]["first_block"] == 0, "{verified}");

    for shell in [third, second, first] {
        shell.0.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_finds_a_wrong_balance_after_the_first_state_has_expired() -> anyhow::Result<()> {
    const STATE_HISTORY_BLOCKS: u64 = 128;
    let (old, old_gateway) = start_first_chain().await?;
    let report = old.json(&import_line(old_gateway.url())).await?;
    let origin = number(&report["old_head"], "number")? + 1;

    let new = Shell::new()?;
    fs::copy(old.path("new.json"), new.path("right.json"))?;
    let mut template: Value = serde_json::from_slice(&fs::read(old.path("new.json"))?)?;
    let account = SigningAccount::dev(5).address();
    template["alloc"][format!("{account:#x}")]["balance"] = json!("0x1");
    template["axolotl"]["timing"] = json!({ "minBlockIntervalMs": 0, "emptyBlockIntervalMs": 10 });
    fs::write(new.path("wrong.json"), template.to_string())?;

    // A node drops old state at a checkpoint, which a restart brings forward.
    let old_url = old_gateway.url();
    let settings = format!("HISTORY_URL={old_url} STATE_HISTORY={STATE_HISTORY_BLOCKS}");
    let gateway = new.up(&settings, "--nodes 1 --genesis wrong.json").await?;
    checks::reach(&gateway, origin + 2 * STATE_HISTORY_BLOCKS).await?;
    new.run("down").await?;
    let gateway = new.up(&settings, "").await?;
    wait::until("the first state to be dropped", START, async || {
        let params = json!([account, format!("{origin:#x}")]);
        let balance = gateway.call("eth_getBalance", params).await;
        ensure!(balance.is_err(), "{balance:?}");
        Ok(())
    })
    .await?;

    let verify = format!("genesis verify --from-rpc {old_url}");
    new.refuses(&verify, "no account can be compared").await?;
    let of_other_chain = format!("{verify} --genesis right.json");
    new.refuses(&of_other_chain, "does not have the accounts")
        .await?;

    let (is_equal, printed, _) = new
        .output(&format!("{verify} --genesis wrong.json --json"))
        .await?;
    let verdict: Value = serde_json::from_str(&printed)?;
    let differences = verdict["differences"].as_array().context("no list")?;
    ensure!(
        !is_equal && differences.len() == 1 && differences[0]["params"][0] == json!(account),
        "{verdict}"
    );

    new.0.finish().await?;
    old.0.finish().await
}
