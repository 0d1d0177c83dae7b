//! Moving in from another client: `axolotl genesis import`, then `axolotl up`.

use std::fs;

use alloy_consensus::TxLegacy;
use alloy_primitives::{Address, B256, U256, keccak256};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::genesis::MAX_TEMPLATE_BYTES;
use axolotl_ledger::standard_contracts::{CREATE2_DEPLOYER, MULTICALL3};
use axolotl_tests::{binaries, settings::Secrets};
use serde_json::{Value, json};

use super::{Machine, receipt};

const RECIPIENT: Address = Address::repeat_byte(0xb2);
/// Returns its slot 1.
const CONTRACT: Address = Address::repeat_byte(0xc3);
const CODE: &str = "0x6001545f5260205ff3";

fn save(machine: &Machine, name: &str, document: &Value) -> anyhow::Result<()> {
    Ok(fs::write(
        machine.cluster.home().join(name),
        document.to_string(),
    )?)
}

/// Runs an import; returns the codes of what differs, and the template.
async fn import(machine: &Machine, arguments: &str) -> anyhow::Result<(Vec<Value>, Value)> {
    let line = format!("genesis import {arguments} --out imported.json --json");
    let report: Value = serde_json::from_str(&machine.type_in(&line).await?)?;
    let differs = report["differs"].as_array().context("no `differs`")?;
    let codes = differs.iter().map(|entry| entry["code"].clone()).collect();
    let path = machine.cluster.home().join("imported.json");
    let template = serde_json::from_slice(&fs::read(&path)?)?;
    fs::remove_file(path)?;
    Ok((codes, template))
}

async fn number(
    chain: &JsonRpcClient,
    method: &'static str,
    params: Value,
) -> anyhow::Result<U256> {
    Ok(serde_json::from_value(chain.call(method, params).await?)?)
}

/// Returns number and time of the newest block.
async fn head(chain: &JsonRpcClient) -> anyhow::Result<[U256; 2]> {
    let mut block = chain
        .call("eth_getBlockByNumber", json!(["latest", false]))
        .await?;
    Ok([
        serde_json::from_value(block["number"].take())?,
        serde_json::from_value(block["timestamp"].take())?,
    ])
}

/// Estimates the deployment of a contract with so many bytes.
async fn deploys(chain: &JsonRpcClient, from: Address, bytes: u16) -> bool {
    let request = json!([{ "from": from, "data": format!("0x61{bytes:04x}5ff3") }]);
    chain.call("eth_estimateGas", request).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_besu_chain_continues_with_its_rules_and_a_large_state() -> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let sender = SigningAccount::dev(0).address();
    let qbft =
        json!({ "blockperiodseconds": 2, "blockreward": "1000", "miningbeneficiary": RECIPIENT });
    let config = json!({ "chainId": 1337, "londonBlock": 0, "zeroBaseFee": true, "contractSizeLimit": 49_152, "qbft": qbft });
    save(
        &machine,
        "besu.json",
        &json!({ "config": config, "gasLimit": "0x1fffffffffffff" }),
    )?;
    let mut accounts = json!({
        sender.to_string(): { "nonce": 41, "balance": "0x0" },
        CONTRACT.to_string(): { "nonce": 1, "balance": "0x5", "code": CODE, "storage": { "0x1": "0x2a" } },
    });
    for filler in 0..MAX_TEMPLATE_BYTES / 48_000 + 1 {
        accounts[format!("0xff{filler:038x}")] = json!({ "nonce": 1, "code": "00".repeat(24_000) });
    }
    save(&machine, "state.json", &json!({ "accounts": accounts }))?;
    let report = machine
        .type_in(
            "genesis import besu.json --state state.json --restart-heights --out chain.json --json",
        )
        .await?;
    ensure!(serde_json::from_str::<Value>(&report)?["client"] == "besu");
    ensure!(
        fs::metadata(machine.cluster.home().join("chain.json"))?.len() > MAX_TEMPLATE_BYTES as u64
    );

    let (_, chain) = machine
        .up(&["--nodes", "1", "--genesis", "chain.json"])
        .await?;
    ensure!(chain.chain_id().await? == 1337);
    ensure!(
        chain
            .call("eth_getCode", json!([CONTRACT, "latest"]))
            .await?
            == CODE
    );
    ensure!(
        number(&chain, "eth_call", json!([{ "to": CONTRACT }, "latest"])).await? == U256::from(42)
    );
    ensure!(chain.balance(CONTRACT).await? == U256::from(5));
    ensure!(deploys(&chain, sender, 49_152).await && !deploys(&chain, sender, 49_153).await);

    let summary: Value = machine.cluster.get("/genesis/summary").await?;
    ensure!(summary["document"]["axolotl"]["timing"]["minBlockIntervalMs"] == 2_000);

    // The sender has no ether. Each transfer needs a block of its own.
    let send = format!("send --dev 0 {CONTRACT} 0 --rpc {}", chain.url());
    machine.type_in(&send).await?;
    let [first, since] = head(&chain).await?;
    for _ in 0..3 {
        machine.type_in(&send).await?;
    }
    let [last, until] = head(&chain).await?;
    ensure!(chain.nonce(sender).await? == 45);
    // Timestamps are whole seconds.
    let least = (last - first - U256::ONE) * U256::from(2);
    ensure!(
        until - since >= least,
        "blocks {first} to {last} took from {since} to {until}"
    );
    ensure!(
        number(&chain, "eth_getBalance", json!([RECIPIENT, last])).await?
            == last * U256::from(1_000)
    );

    machine.type_in("down").await?;
    machine
        .type_in("genesis import besu.json --out other.json")
        .await?;
    machine
        .refuses("up --detach --genesis other.json", "alloc")
        .await?;
    let (_, chain) = machine.up(&["--genesis", "chain.json"]).await?;
    ensure!(chain.nonce(sender).await? == 45);
    machine.type_in("down").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_lists_are_enforced_and_up_adds_the_standard_contracts() -> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let [admin, member, stranger] = [0, 1, 2].map(|index| SigningAccount::dev(index).address());
    let funded = json!({ "balance": "1" });
    let alloc = json!({ member.to_string(): funded, stranger.to_string(): funded });
    let config = json!({
        "chainId": 43_999,
        "feeConfig": { "gasLimit": 8_000_000, "minBaseFee": 0 },
        "txAllowListConfig": { "blockTimestamp": 0, "adminAddresses": [admin], "enabledAddresses": [member] },
        "contractDeployerAllowListConfig": { "blockTimestamp": 0, "adminAddresses": [admin] },
    });
    save(
        &machine,
        "subnet.json",
        &json!({ "config": config, "alloc": alloc }),
    )?;
    machine
        .refuses(
            "up --detach --genesis subnet.json",
            "axolotl genesis import",
        )
        .await?;
    machine
        .type_in("genesis import subnet.json --out chain.json")
        .await?;
    let (_, chain) = machine
        .up(&[
            "--nodes",
            "1",
            "--genesis",
            "chain.json",
            "--standard-contracts",
        ])
        .await?;

    let send = |from: u8| format!("send --dev {from} {RECIPIENT} 0 --rpc {}", chain.url());
    machine.type_in(&send(1)).await?;
    machine.refuses(&send(2), "not permitted").await?;
    ensure!(deploys(&chain, admin, 1).await && !deploys(&chain, member, 1).await);

    let get_chain_id = &keccak256("getChainId()").to_string()[..10];
    let id = number(
        &chain,
        "eth_call",
        json!([{ "to": MULTICALL3.address, "data": get_chain_id }, "latest"]),
    )
    .await?;
    ensure!(id == U256::from(43_999));
    let request =
        json!([{ "from": admin, "to": CREATE2_DEPLOYER.address, "data": B256::ZERO }, "latest"]);
    let created: Address = chain
        .call("eth_call", request)
        .await?
        .as_str()
        .context("no output")?
        .parse()?;
    ensure!(created == CREATE2_DEPLOYER.address.create2_from_code(B256::ZERO, b""));

    // The flag matters for a new chain only.
    machine.type_in("down").await?;
    machine.up(&["--genesis", "chain.json"]).await?;
    machine.type_in("down").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn importing_a_nethermind_chainspec_is_refused_with_an_error_that_names_the_format()
-> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let chainspec = json!({
        "engine": { "clique": { "params": { "period": 7 } } },
        "params": { "chainID": "0x1092", "maxCodeSize": "0x6000", "eip1559Transition": "0x0" },
        "genesis": { "gasLimit": "0x1000000" },
        "accounts": { RECIPIENT.to_string(): { "balance": "0x1000" } },
    });
    save(&machine, "spec.json", &chainspec)?;
    machine
        .refuses("genesis import spec.json --out chain.json", "Nethermind")
        .await?;
    ensure!(!machine.cluster.home().join("chain.json").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn import_does_not_restore_a_block_reward_that_a_timestamp_transition_ended()
-> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let config = json!({
        "chainId": 4242, "londonBlock": 0, "shanghaiTime": 0, "zeroBaseFee": true,
        "qbft": { "blockperiodseconds": 2, "blockreward": "5000000000000000000", "miningbeneficiary": CONTRACT },
        "transitions": { "qbft": [{ "block": 1_750_000_000, "blockreward": "0", "miningbeneficiary": RECIPIENT }] },
    });
    save(
        &machine,
        "timed.json",
        &json!({ "config": config, "alloc": {} }),
    )?;
    for arguments in ["timed.json", "timed.json --at-block 3000000"] {
        let (codes, template) = import(&machine, arguments).await?;
        ensure!(codes.contains(&json!("past_transition")), "{codes:?}");
        ensure!(template["axolotl"]["blockReward"].is_null(), "{template}");
        ensure!(
            template["axolotl"]["feeRecipient"] == json!(RECIPIENT),
            "{template}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn importing_a_permissioned_besu_chain_drops_permissioning_only_on_request()
-> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let short = "7".repeat(39);
    let genesis = json!({
        "config": { "chainId": 4242, "qbft": { "blockperiodseconds": 2 } },
        "alloc": {
            "0x0000000000000000000000000000000000008888": { "code": CODE },
            "0x0000000000000000000000000000000000009999": { "code": CODE },
            short.as_str(): { "balance": "5" },
        },
    });
    save(&machine, "besu.json", &genesis)?;
    machine
        .refuses(
            "genesis import besu.json --out chain.json",
            "account permissioning",
        )
        .await?;

    let roles = format!("besu.json --administrator {RECIPIENT} --sender {RECIPIENT}");
    let (codes, closed) = import(&machine, &roles).await?;
    for code in [
        "permissioning_replaced",
        "node_permissioning",
        "short_address",
    ] {
        ensure!(codes.contains(&json!(code)), "no {code} in {codes:?}");
    }
    ensure!(closed["axolotl"]["permissions"] == true, "{closed}");
    ensure!(
        closed["alloc"][format!("0x0{short}")]["balance"] == "0x5",
        "{closed}"
    );

    let (codes, open) = import(&machine, "besu.json --ignore-permissioning").await?;
    ensure!(codes.contains(&json!("permissioning_ignored")), "{codes:?}");
    ensure!(open["axolotl"]["permissions"].is_null(), "{open}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_without_a_chain_id_are_reported_or_kept() -> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let config = json!({ "chainId": 1337, "londonBlock": 0, "zeroBaseFee": true, "qbft": {} });
    save(
        &machine,
        "besu.json",
        &json!({ "config": config, "gasLimit": "0x1000000", "alloc": {} }),
    )?;
    // As web3j signs by default.
    let signed = SigningAccount::random().sign(TxLegacy {
        chain_id: None,
        gas_limit: 21_000,
        to: RECIPIENT.into(),
        ..TxLegacy::default()
    });
    for (flag, is_kept) in [("", false), ("--unprotected-transactions", true)] {
        let (differs, template) = import(&machine, &format!("besu.json {flag}")).await?;
        assert_eq!(
            differs.contains(&json!("unprotected_transactions")),
            !is_kept
        );
        save(&machine, "chain.json", &template)?;
        let (_, chain) = machine
            .up(&["--nodes", "1", "--genesis", "chain.json"])
            .await?;
        let sent = chain.send_raw(&signed.raw).await;
        if is_kept {
            sent?;
            receipt(&chain, signed.hash).await?;
        } else {
            let refusal = sent.err().context("it was accepted")?.to_string();
            ensure!(refusal.contains("only replay-protected"), "{refusal}");
        }
        machine.type_in("down --wipe --yes").await?;
    }
    machine.cluster.finish().await
}

#[test]
fn the_manual_warns_that_besus_websocket_port_8546_is_the_rpc_port_of_node1() -> anyhow::Result<()>
{
    let page = |name| fs::read_to_string(binaries::repository().join("docs").join(name));
    // This page is compared with the program.
    ensure!(page("configuration.md")?.contains("`--rpc-port-base` | `8546`"));
    for name in ["ethereum-tools.md", "migration.md"] {
        let is_warning = |text: &str| {
            ["WebSocket", "8545", "8546", "node1"]
                .iter()
                .all(|term| text.contains(term))
        };
        ensure!(page(name)?.split("\n\n").any(is_warning), "{name}");
    }
    Ok(())
}

#[tokio::test]
async fn import_over_https_trusts_the_source_node_only_when_ca_file_names_its_ca()
-> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    let secrets = Secrets::write(machine.cluster.home())?;
    machine.variables = vec![
        ("TLS_CERT_FILE".into(), secrets.path("cert.pem")),
        ("TLS_KEY_FILE".into(), secrets.path("key.pem")),
    ];
    let (_, old_node) = machine.up(&["--nodes", "1"]).await?;
    let import = format!(
        "genesis import chain/nodes/node1/data/genesis.json --from-rpc {} --chain-id 5 --out new.json",
        old_node.url()
    );

    machine
        .refuses(&import, "name that CA with CA_FILE")
        .await?;
    machine.variables = vec![("CA_FILE".into(), secrets.path("cert.pem"))];
    machine.type_in(&import).await?;

    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}

/// As a tree of values, this file would take 2 GB.
#[tokio::test]
async fn import_refuses_a_huge_blocks_file_without_blocks_using_little_memory() -> anyhow::Result<()>
{
    const MEMORY_KIB: u32 = 1_500_000;
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("dump.json"), r#"{"accounts":{}}"#)?;
    fs::write(
        directory.path().join("blocks.json"),
        format!("[{}0]", "0,".repeat(30_000_000)),
    )?;

    let line = format!(
        "ulimit -d {MEMORY_KIB}; exec \"$0\" genesis import --chain-id 5 --state dump.json --keep-heights=blocks.json --out new.json"
    );
    let output = tokio::process::Command::new("sh")
        .args(["-c", &line])
        .arg(binaries::axolotl()?)
        .current_dir(directory.path())
        .output()
        .await?;

    let error = String::from_utf8(output.stderr)?;
    ensure!(
        error.contains("expected the responses to eth_getBlockByNumber"),
        "{}: {error}",
        output.status
    );
    Ok(())
}
