//! A development chain as the fixture of an application's tests.

use alloy_primitives::{Address, U256};
use anyhow::ensure;
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::genesis::{DEV_ACCOUNTS, KEYLESS_DEPLOYMENTS};
use axolotl_tests::{cluster::CALL, load::FEES};
use serde_json::{Value, json};

use super::{Machine, receipt};

const CHAIN_ID: u64 = 31_337;
const PAYEE: Address = Address::repeat_byte(0xab);

/// Checks what only a development chain has, except for `nodes kill`.
async fn check_development(document: &Value, rpc: &JsonRpcClient) -> anyhow::Result<()> {
    assert_eq!(document["chain_id"], CHAIN_ID);
    assert_eq!(document["accounts"], json!(DEV_ACCOUNTS));

    let payment = json!([{ "from": DEV_ACCOUNTS[0], "to": PAYEE, "value": "0x1" }]);
    receipt(rpc, rpc.get("eth_sendTransaction", payment).await?).await?;
    let history = rpc
        .call("axolotl_getTransactionsByAddress", json!([PAYEE]))
        .await?;
    assert_eq!(history["transactions"].as_array().map(Vec::len), Some(1));

    let http = axolotl_service::http_client::builder()
        .no_proxy()
        .timeout(CALL)
        .build()?;
    let faucet = http.post(format!("{}/faucet", rpc.url().trim_end_matches('/')));
    faucet
        .json(&json!({ "address": PAYEE }))
        .send()
        .await?
        .error_for_status()?;

    for known in KEYLESS_DEPLOYMENTS {
        let sender = known.sender.parse()?;
        ensure!(
            rpc.balance(sender).await? > U256::ZERO,
            "{sender} has no ether"
        );
    }
    ensure!(rpc.balance(Address::ZERO).await? > U256::ZERO);
    Ok(())
}

#[tokio::test]
async fn a_chosen_chain_id_keeps_the_development_features() -> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let (document, rpc) = machine.up(&["--nodes", "1", "--chain-id", "31337"]).await?;
    check_development(&document, &rpc).await?;

    // After a wipe, a wallet still counts on from its old nonce.
    let beyond_gap = SigningAccount::dev(1).transfer(CHAIN_ID, 41, PAYEE, U256::ONE, FEES);
    rpc.send_raw(&beyond_gap.raw).await?;
    let shown = machine.type_in(&format!("tx {}", beyond_gap.hash)).await?;
    ensure!(shown.contains("nonce 0, which is missing"), "{shown}");

    machine
        .refuses("up --chain-id 1337", "has chain ID 31337, not 1337")
        .await?;
    machine
        .type_in("nodes kill node1 --no-wait --home chain")
        .await?;
    machine.type_in("down --wipe --yes").await?;

    machine
        .type_in("genesis template --dev --chain-id 31337 --out dev.json")
        .await?;
    machine
        .refuses(
            "up --genesis dev.json --chain-id 31337",
            "has its own chain ID",
        )
        .await?;
    let (document, rpc) = machine
        .up(&["--nodes", "1", "--genesis", "dev.json"])
        .await?;
    check_development(&document, &rpc).await?;
    machine.up(&["--genesis", "dev.json"]).await?;
    machine
        .type_in("nodes kill node1 --no-wait --home chain")
        .await?;
    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}

mod system {
    use std::{collections::BTreeSet, fs, time::Instant};

    use anyhow::Context;
    use axolotl_common::registry_api::StatusResponse;
    use axolotl_tests::{
        binaries,
        document::steps,
        followers::{Follower, genesis_hash},
        python,
    };
    use futures::future::try_join_all;
    use tokio::process::Command;

    use super::*;
    use crate::own_chain::COMMAND;

    /// Sends a payment of 1 wei with this nonce, and checks that the next read shows it.
    async fn pay_and_read(rpc: &JsonRpcClient, nonce: u64) -> anyhow::Result<()> {
        let payment = SigningAccount::dev(0).transfer(CHAIN_ID, nonce, PAYEE, U256::ONE, FEES);
        rpc.send_raw(&payment.raw).await?;

        let balance = rpc.balance(PAYEE).await?;
        ensure!(
            balance == U256::from(nonce + 1),
            "after payment {nonce}, the balance is {balance}"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn each_read_after_a_send_is_current_also_through_a_failover() -> anyhow::Result<()> {
        let mut machine = Machine::prepare()?;
        machine
            .variables
            .push(("WAIT_FOR_FINALITY".into(), "true".into()));
        let (document, _) = machine.up(&["--chain-id", "31337"]).await?;
        let url = document["rpc_url"].as_str().context("no URL")?;
        let rpc = JsonRpcClient::new(url, COMMAND)?;

        for nonce in 0..30 {
            pay_and_read(&rpc, nonce).await?;
        }

        let status: StatusResponse = machine.cluster.get("/status").await?;
        let kill = format!(
            "nodes kill {} --home chain",
            status.leader.context("no leader")?
        );
        let payments = async {
            for nonce in 30..100 {
                pay_and_read(&rpc, nonce).await?;
            }
            anyhow::Ok(())
        };
        tokio::try_join!(machine.type_in(&kill), payments)?;

        // The first of these can be mined only with the second.
        let pair = [101, 100].map(|nonce| {
            json!([SigningAccount::dev(0)
                .transfer(CHAIN_ID, nonce, PAYEE, U256::ONE, FEES)
                .raw])
        });
        for answer in rpc.batch("eth_sendRawTransaction", &pair).await? {
            answer?;
        }
        assert_eq!(rpc.balance(PAYEE).await?, U256::from(102));

        let follower = Follower::new(&machine.cluster, "follower", &[url])?
            .with("GENESIS_HASH", genesis_hash(&rpc).await?)
            .with("WAIT_FOR_FINALITY", true)
            .started(&mut machine.cluster)?;
        follower.wait_ready().await?;
        for nonce in 102..112 {
            pay_and_read(follower.client(), nonce).await?;
        }

        // This client gives up long before the longest wait.
        let beyond_gap = SigningAccount::dev(1).transfer(CHAIN_ID, 5, PAYEE, U256::ONE, FEES);
        follower.client().send_raw(&beyond_gap.raw).await?;

        follower.stop().await?;
        machine.type_in("down --wipe --yes").await?;
        machine.cluster.finish().await
    }

    /// Returns a command without the ports that tests usually choose.
    fn without_ports(mut command: Command) -> Command {
        for name in [
            "AXOLOTL_REGISTRY",
            "GATEWAY_PORT",
            "REGISTRY_PORT",
            "P2P_PORT_BASE",
            "HTTP_PORT_BASE",
            "RPC_PORT_BASE",
        ] {
            command.env_remove(name);
        }
        command
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn eight_chains_start_at_once_without_a_chosen_port() -> anyhow::Result<()> {
        let machine = Machine::prepare()?;
        let homes = Vec::from_iter((1..=8).map(|number| format!("chain{number}")));
        let start = async |home: &String| {
            let up =
                machine.command(&["up", "--detach", "--json", "--port", "0", "--home", home])?;
            let output = without_ports(up).output().await?;
            ensure!(
                output.status.success(),
                "{home}: {}",
                String::from_utf8_lossy(&output.stderr)
            );
            anyhow::Ok(serde_json::from_slice::<Value>(&output.stdout)?)
        };

        let began = Instant::now();
        let documents = try_join_all(homes.iter().map(start)).await?;
        println!("eight chains were ready after {:?}", began.elapsed());

        let mut urls = BTreeSet::new();
        for (document, home) in documents.iter().zip(&homes) {
            let nodes = document["nodes"].as_array().context("no nodes")?;
            ensure!(nodes.len() == 4, "{home} has replaced a node: {document}");
            let of_nodes = nodes.iter().map(|node| &node["rpc_url"]);
            let of_services = [&document["rpc_url"], &document["registry_url"]];
            urls.extend(of_nodes.chain(of_services).filter_map(Value::as_str));

            let rpc = JsonRpcClient::new(document["rpc_url"].as_str().context("no URL")?, CALL)?;
            let payment = json!([{ "from": DEV_ACCOUNTS[0], "to": PAYEE, "value": "0x1" }]);
            receipt(&rpc, rpc.get("eth_sendTransaction", payment).await?).await?;
            assert_eq!(rpc.balance(PAYEE).await?, U256::ONE, "{home}");
        }
        assert_eq!(urls.len(), 8 * 6);

        for home in &homes {
            machine
                .run(&["down", "--wipe", "--yes", "--home", home])
                .await?;
        }
        machine.cluster.finish().await
    }

    /// Runs the page's blocks in one shell, and after each a check of what the page says about it.
    #[tokio::test(flavor = "multi_thread")]
    async fn the_scripts_in_the_guide_to_testing_an_application_work_as_documented()
    -> anyhow::Result<()> {
        let machine = Machine::prepare()?;
        let page =
            fs::read_to_string(binaries::repository().join("docs/test-your-application.md"))?;

        let mut script = format!(
            "set -euo pipefail\n\
             balance() {{ axolotl balance --json {PAYEE} | jq -r '.. | .wei? // empty'; }}\n"
        );
        for step in steps(&page)
            .iter()
            .filter(|step| step.language.as_deref() == Some("bash"))
        {
            script += &step.text;
            script += &match step.mark.as_deref().context("a block that no test runs")? {
                "start" => format!("axolotl send --dev 0 {PAYEE} 1wei\n"),
                "save" => format!("axolotl send --dev 0 {PAYEE} 1wei\ntest $(balance) = 2\n"),
                "return" => "test $(balance) = 1\n".to_owned(),
                "drill" | "stop" => String::new(),
                other => anyhow::bail!("unknown mark {other:?}"),
            };
        }

        let program_directory = machine.program.parent().context("no directory")?;
        let mut shell = without_ports(Command::new("bash"));
        shell
            .args(["-xc", &script])
            .current_dir(machine.cluster.home())
            .env("TMPDIR", machine.cluster.home())
            .env(
                "PATH",
                format!("{}:{}", program_directory.display(), std::env::var("PATH")?),
            );
        python::run("the page's script", &mut shell, 3 * COMMAND).await?;
        machine.cluster.finish().await
    }
}
