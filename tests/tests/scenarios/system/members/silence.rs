//! Members that fall silent or vanish, and a registry that moves, by the steps of docs/consortium.md.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{
    consortium::{REGISTRY, TIMEOUT},
    owners::{Owners, machines_of, validator_of},
};
use crate::system::own_machines::section;

const PAGE: &str = "docs/consortium.md";
const RECIPIENT: &str = "0x000000000000000000000000000000000000dEaD";
/// The least lag at which `SYNC=snapshot` copies a state.
const STATE_SYNC_LAG: u64 = 8;

/// Returns the commands that have this mark in a section of the manual.
fn documented(title: &str, mark: &str) -> anyhow::Result<String> {
    let mut steps = section(PAGE, title)?.into_iter();
    let step = steps.find(|step| step.mark.as_deref() == Some(mark));
    Ok(step.with_context(|| format!("no step {mark:?}"))?.text)
}

fn vanish(owners: &Owners, owner: u8) -> anyhow::Result<()> {
    machines_of(owner)
        .into_iter()
        .try_for_each(|machine| owners.switch_off(machine))
}

/// Waits until a node has this condition, or has it no longer. Returns the node's conditions.
async fn wait_condition(
    owners: &Owners,
    machine: u8,
    code: &str,
    holds: bool,
) -> anyhow::Result<String> {
    let ask = format!(
        "curl --silent --fail http://127.0.0.1:8080/status | jq -e '.conditions | select(any(.code == \"{code}\") == {holds})'"
    );
    owners.machines.until(machine, &ask, TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_warned_of_a_silent_member_suspend_its_validator_and_later_readmit_it()
-> anyhow::Result<()> {
    let owners = Owners::start(4, json!({})).await?;
    let title = "Members that disappear";

    vanish(&owners, 4)?;
    for machine in [1, 2, 3] {
        let conditions = wait_condition(&owners, machine, "member_silent", true).await?;
        ensure!(
            conditions.contains("no validator of org4 votes"),
            "{conditions}"
        );
    }

    let park = documented(title, "park")?;
    owners
        .decide(park.trim().trim_start_matches("axolotl "), &[1, 2, 3])
        .await?;
    let status = owners.status().await?;
    ensure!(
        status.target_validators == 3 && status.owners.len() == 4,
        "{:?}",
        status.owners
    );
    wait_condition(&owners, 1, "member_silent", false).await?;

    // Its nodes were not barred, so they follow the chain again before they have a seat.
    for machine in machines_of(4) {
        owners.supervise(machine)?;
    }
    owners
        .wait("the parked member's nodes", |status| {
            ensure!(status.owners[3].spare_count == 2, "{:?}", status.owners);
            Ok(())
        })
        .await?;
    let unpark = documented(title, "return")?;
    owners
        .decide(unpark.trim().trim_start_matches("axolotl "), &[1, 2, 3])
        .await?;
    owners.wait_whole(1..=4).await?;
    owners.machines.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn after_two_of_four_members_vanish_the_advised_steps_start_a_new_chain_with_the_old_history()
-> anyhow::Result<()> {
    let owners = Owners::start(4, json!({})).await?;
    let machines = &owners.machines;
    let send = format!("axolotl send --dev 1 {RECIPIENT} 7wei --json --rpc");
    let sent: Value = serde_json::from_str(
        &machines
            .run(1, &format!("{send} http://127.0.0.1:8546"))
            .await?,
    )?;

    // The spare that will serve as the old node fetches the transfer's block, but never has the
    // state before it.
    let ask = |method: &str, params: Value, filter: &str| {
        let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        format!("curl --silent --fail --json '{body}' http://127.0.0.1:8546 | jq -e '{filter}'")
    };
    let sent_at = owners.status().await?.height.0;
    owners
        .wait("the chain to age", |status| {
            ensure!(status.height.0 > sent_at + 2 * STATE_SYNC_LAG);
            Ok(())
        })
        .await?;
    owners.replace_spare(11).await?;
    let has_first_block = ask("eth_getBlockByNumber", json!(["0x1", false]), ".result");
    machines.until(11, &has_first_block, TIMEOUT).await?;
    let old_balance = json!([RECIPIENT, sent["receipt"]["blockNumber"]]);
    let lacks_old_state = ask(
        "eth_getBalance",
        old_balance,
        ".error.message | test(\"state sync\")",
    );
    machines.run(11, &lacks_old_state).await?;

    vanish(&owners, 3)?;
    vanish(&owners, 4)?;
    for command in [
        "status",
        "recover --accept-data-loss",
        "registry owners remove org4",
    ] {
        let ask = format!(
            "(axolotl {command} 2>&1 || true) | tr -s ' \\n' ' ' | grep -F 'no node of org3, org4 is running'"
        );
        let said = machines.until(REGISTRY, &ask, TIMEOUT).await?;
        ensure!(said.contains("successor chain"), "{said}");
        ensure!(
            !said.contains("automatically") && !said.contains("retry"),
            "{said}"
        );
    }

    // Steps 1 and 2: only the spare of org1 goes on running, and the validators get new keys.
    for machine in [REGISTRY, 1, 2, 12] {
        owners.switch_off(machine)?;
    }
    for owner in [1, 2] {
        let introduce = r#"mv data old-data && axolotl keys init --node-id node$K --data-dir data --json >key.json
            echo "$(cut -d, -f1,2 $MACHINES/machine9/org$K.txt),$(jq -r .public_key key.json)" >$MACHINES/machine9/new$K.txt"#;
        machines.run(owner, introduce).await?;
    }

    let import = documented("Members that disappear", "successor")?
        .replace("https://10.0.0.5", "http://10.0.0.11");
    let prepare = "mkdir old.site && cp $MACHINES/machine11/data/genesis.json old.site && mv registry-data old-registry
        mkdir hosts.site && mv new1.txt hosts.site/owner.txt && mv new2.txt org2.txt
        openssl rand -hex 32 >old.site/node_token
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=old -keyout /dev/null -out old.site/ca.pem 2>/dev/null";
    machines
        .run(REGISTRY, &format!("{prepare}\n{import}"))
        .await?;

    owners.start_registry("GENESIS_TEMPLATE_FILE=successor.json")?;
    for owner in [1, 2] {
        owners.supervise(owner)?;
    }
    let gateway = "GATEWAY_NODES=http://127.0.0.1:8546 HISTORY_URL=http://10.0.0.11:8546 exec axolotl gateway";
    machines.launch(1, "gateway", gateway)?;

    let again = machines
        .until(1, &format!("{send} http://127.0.0.1:8545"), TIMEOUT)
        .await?;
    let again: Value = serde_json::from_str(&again)?;
    let call = |method: &str, params: Value| {
        let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        format!("curl --silent --fail --json '{body}' http://127.0.0.1:8545 | jq -e .result")
    };
    let receipt = machines
        .until(
            1,
            &call("eth_getTransactionReceipt", json!([sent["hash"]])),
            TIMEOUT,
        )
        .await?;
    let receipt: Value = serde_json::from_str(&receipt)?;
    ensure!(
        receipt["blockHash"] == sent["receipt"]["blockHash"],
        "{receipt}"
    );
    ensure!(again["receipt"]["blockHash"] != receipt["blockHash"]);

    let balance = machines
        .run(1, &call("eth_getBalance", json!([RECIPIENT, "latest"])))
        .await?;
    ensure!(balance.trim() == "\"0xe\"", "{balance}");
    owners.machines.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_follow_the_registrys_url_in_their_settings_without_a_restart() -> anyhow::Result<()>
{
    let owners = Owners::start(4, json!({})).await?;
    let machines = &owners.machines;
    let starts_before = machines.run(1, "cat data/incarnation").await?;

    owners.switch_off(REGISTRY)?;
    owners.start_registry("PORT=9191")?;
    wait_condition(&owners, 1, "registry_unreachable", true).await?;

    // A file that is being edited changes nothing.
    machines
        .run(
            1,
            "cp node.env whole.env && echo 'REGISTRY_URL=nonsense' >node.env",
        )
        .await?;
    machines
        .until(
            1,
            "grep -h 'REGISTRY_URL keeps its value' $MACHINES/*.log",
            TIMEOUT,
        )
        .await?;
    machines.run(1, "mv whole.env node.env").await?;

    for machine in (1..=4).flat_map(machines_of) {
        machines
            .run(machine, "sed -i s/9090/9191/ node.env")
            .await?;
    }
    owners.wait_whole(1..=4).await?;
    ensure!(machines.run(1, "cat data/incarnation").await? == starts_before);

    // The control streams have moved too: the registry can still replace a validator.
    let validator = validator_of(&owners.status().await?, 2)?;
    owners.switch_off(validator)?;
    owners
        .wait("the spare to vote", |status| {
            ensure!(validator_of(status, 2)? != validator);
            Ok(())
        })
        .await?;
    owners.machines.finish().await
}
