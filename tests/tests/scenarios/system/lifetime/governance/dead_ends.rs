//! Situations from which a consortium must find a way out.

use alloy_primitives::{Address, B256};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::registry_api::{GovernanceProposalState::*, NodeSelfStatus, PastEpochChange};
use serde_json::json;

use super::{
    super::{
        actions, checks,
        deployment::{Deployment, registry_dir},
        shell::Kind,
        site::{REMOTE, Site, eventually},
    },
    NEW_KEY, approve, carry, consortium, fail, newest, reaches, revoke_retired,
};

async fn says(site: &Site, line: &str, expected: &[&str]) -> anyhow::Result<()> {
    let said = site.shell.run(&format!("{line} 2>&1")).await?;
    ensure!(
        expected.iter().all(|text| said.contains(text)),
        "not all of {expected:?} in: {said}"
    );
    Ok(())
}

async fn own_status(site: &Site, unit: usize) -> anyhow::Result<NodeSelfStatus> {
    eventually("a node's status", async || {
        Ok(site
            .http
            .get(format!("{}/status", site.units[unit].url))
            .send()
            .await?
            .json()
            .await?)
    })
    .await
}

#[tokio::test]
async fn a_governance_proposal_keeps_its_approvals_through_a_power_cut_and_routine_operations()
-> anyhow::Result<()> {
    let mut site = Site::start(consortium(0)).await?;
    site.operate("params set gas-limit=30000000 base-fee-floor=18ether")
        .await?;
    approve(&site, [1, 2]).await?;
    let first = reaches(&site, Proposed, 2).await?;

    let seen = [
        "1000000000wei -> 18000000000000000000wei",
        "378000 ether",
        "3 of 4 -> 3 of 4",
        "org1, org2",
    ];
    says(&site, &format!("{REMOTE} owner changes"), &seen).await?;
    site.operate("params set gas-limit=30000000 base-fee-floor=18ether")
        .await?;
    site.cut_power().await?;
    site.start_stopped()?;
    eventually("the approvals", async || {
        says(
            &site,
            &format!("{REMOTE} owner changes"),
            &[&first.record_hash.to_string(), "org1, org2"],
        )
        .await
    })
    .await?;
    site.until("all validators", |status| {
        status.nodes.values().all(|node| node.is_voting) && status.recovery.is_none()
    })
    .await?;
    site.operate("params set gas-limit=30000000 --at 5000")
        .await?;

    // A correction leaves one proposal, which others name.
    site.operate(&format!("owners add org6 {NEW_KEY}")).await?;
    site.operate(&format!("owners add org5 {NEW_KEY}")).await?;
    site.shell
        .refused(
            &site.command_at(site.registry(), "params set gas-limit=31000000"),
            "add owner org5",
        )
        .await?;
    approve(&site, [1, 2]).await?;
    site.shell
        .run(&format!(
            "{REMOTE} owner changes --json | jq -e 'length == 1'"
        ))
        .await?;
    reaches(&site, Proposed, 2).await?;
    says(
        &site,
        &format!("{REMOTE} status"),
        &[
            "add owner org5",
            "proposed; approved by org1, org2",
            "withdrawing",
        ],
    )
    .await?;
    revoke_retired(&site).await?;
    let record = reaches(&site, Proposed, 2).await?.record_hash;

    // The last approval comes late, through a program. Another is repeated offline.
    let node4 = site.all(Kind::Node)[3];
    fail(&mut site, node4).await?;
    let offline = format!(
        r#"set -e; {REMOTE} owner changes --json >proposal.json
        unshare -n axolotl owner approve {record} --file proposal.json --key org2.key
        printf "$(sed 's/../\\x&/g' <<<302e020100300506032b657004220420$(<org3.key))" >org3.der
        printf '#!/bin/sh\ncat >message; openssl pkeyutl -sign -rawin -keyform DER -inkey org3.der -in message | od -An -v -tx1 | tr -dc 0-9a-f' >hsm
        chmod +x hsm
        axolotl owner approve {record} --file proposal.json --key-command ./hsm --public-key {}
        {REMOTE} owner submit proposal.json"#,
        site.status().await?.owners[2].key
    );
    site.shell.run(&offline).await?;
    reaches(&site, WaitingForQuorum, 3).await?;
    site.client.progresses().await?;
    site.start_stopped()?;
    reaches(&site, InForce, 3).await?;
    eventually("the removal", || site.operate("owners remove org5")).await?;
    carry(&site).await?;

    let registry = site.registry();
    site.units[registry].kill().await?;
    eventually("the history", async || {
        let past: Vec<PastEpochChange> = serde_json::from_str(
            &site
                .shell
                .run(&format!("{REMOTE} owner history --json"))
                .await?,
        )?;
        let approvers = Vec::from_iter(past.iter().map(|change| change.approved_by.join(" ")));
        ensure!(
            approvers == ["", "org1 org2 org3", "org1 org2 org3 org4"],
            "{approvers:?}"
        );
        Ok(())
    })
    .await?;
    site.start_stopped()?;
    checks::finish(site).await
}

async fn role_at(site: &Site, url: &str, account: Address) -> anyhow::Result<B256> {
    let node = JsonRpcClient::with_http_client(site.http.clone(), url)?;
    let slot = json!([
        axolotl_ledger::permissions::PERMISSIONS_ADDRESS,
        account.into_word(),
        "latest"
    ]);
    Ok(node.get("eth_getStorageAt", slot).await?)
}

#[tokio::test]
async fn a_withdrawn_proposal_refuses_late_approvals_and_a_mistyped_administrator_is_replaced()
-> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        offline: true,
        ..consortium(0)
    })
    .await?;
    site.operate("owners remove org4").await?;
    approve(&site, [1, 2]).await?;
    let record = reaches(&site, Proposed, 2).await?.record_hash;

    let third = format!(
        "{REMOTE} owner changes --json >late.json && axolotl owner approve {record} --file late.json --key org3.key"
    );
    site.shell.run(&third).await?;
    says(
        &site,
        &site.command_at(site.registry(), "owners withdraw"),
        &["node4): withdrawing"],
    )
    .await?;

    site.client.progresses().await?;
    site.shell
        .refused(&format!("{REMOTE} owner submit late.json"), "withdrawn")
        .await?;
    ensure!(newest(&site).await?.state == Withdrawing && site.status().await?.owners.len() == 4);

    let (right, wrong) = (
        SigningAccount::dev(0).address(),
        SigningAccount::dev(0).address() ^ Address::with_last_byte(1),
    );
    let set = |list: String| {
        format!(
            "axolotl params set permissions={list} --no-wait --data-dir {}",
            registry_dir("registry0")
        )
    };
    site.shell
        .refused(
            &set(wrong.to_string()),
            &format!("{wrong} has never sent a transaction"),
        )
        .await?;
    site.operate(&format!("params set permissions={wrong:#x}"))
        .await?;
    carry(&site).await?;
    ensure!(site.status().await?.governance_proposals[1].state == Withdrawn);

    let send = format!("{REMOTE} send --dev 0 {wrong} 1");
    let sender = right.to_string();
    eventually("the lock-out", || site.shell.refused(&send, &sender)).await?;
    let stranger = SigningAccount::dev(1).address();
    site.shell
        .refused(
            &set(format!("{right},-{stranger}")),
            &format!("{stranger} has no role"),
        )
        .await?;
    site.shell.run(&set(format!("{right},-{wrong}"))).await?;
    carry(&site).await?;
    eventually("a transfer", || site.shell.run(&send)).await?;
    let role = role_at(&site, &site.units[site.all(Kind::Gateway)[0]].url, wrong).await?;
    ensure!(role == B256::ZERO, "{role}");
    site.shell.has_passed = true;
    Ok(())
}

/// Checks that running nodes get no block from anybody.
async fn are_cut_off(site: &Site, units: &[usize]) -> anyhow::Result<()> {
    site.client.progresses().await?;
    let head = own_status(site, site.all(Kind::Node)[1]).await?.height;
    for unit in units {
        own_status(site, *unit).await?;
    }
    site.until("ten more blocks", |status| status.height.0 > head.0 + 10)
        .await?;
    for unit in units {
        let height = own_status(site, *unit).await?.height;
        ensure!(
            height <= head,
            "{} has block {height}",
            site.units[*unit].name
        );
    }
    Ok(())
}

#[tokio::test]
async fn the_nodes_of_an_organisation_that_leaves_the_consortium_are_banned() -> anyhow::Result<()>
{
    let mut site = Site::start(consortium(2)).await?;
    let (nodes, status) = (site.all(Kind::Node), site.status().await?);
    // Every node names every other one in its own settings, which a bar overrides.
    for node in status.nodes.values() {
        let others = status.nodes.values().filter(|other| other.id != node.id);
        let peers = Vec::from_iter(
            others.map(|other| format!("{}/p2p/{}", other.p2p_addresses[0], other.peer_id)),
        )
        .join(",");
        site.shell
            .run(&format!("echo BOOTSTRAP_PEERS={peers} >>{}.env", node.id))
            .await?;
    }
    // Revoking another owner's spare bars nobody: it returns at the end.
    let foreign = format!(
        "{REMOTE} owner revoke {} --key org3.key --genesis genesis.json",
        site.key(nodes[5]).await?["public_key"]
    );
    site.shell.run(&foreign).await?;
    site.until("the revocation", |now| now.epoch > status.epoch)
        .await?;

    // org1 leaves with its validator and its spare, and the operator bars the spare of org2.
    let out = [nodes[0], nodes[4], nodes[5]];
    site.operate("owners remove org1").await?;
    approve(&site, [2, 3, 4]).await?;
    site.operate("nodes revoke node6").await?;
    site.operate("nodes remove node6").await?;
    site.until("three nodes", |status| status.nodes.len() == 3)
        .await?;
    for settings in ["true", "sed -i /REGISTRY_URL/d node1.env node5.env"] {
        site.cut_power().await?;
        site.shell.run(settings).await?;
        site.start_stopped()?;
        are_cut_off(&site, &out).await?;
        let logged = "for k in 1 5 6; do grep -q 'is barred' node$k.log || exit; done";
        eventually("the registry's refusals", || site.shell.run(logged)).await?;
    }
    site.shell
        .refused(
            &site.command_at(site.registry(), "nodes approve node5"),
            "barred",
        )
        .await?;
    site.operate("nodes approve node6").await?;
    site.until("the spare to return", |status| {
        status.spares.ready_count == 1
    })
    .await?;
    site.shell.has_passed = true;
    Ok(())
}

#[tokio::test]
async fn owners_and_an_offline_key_replace_the_registry_twice() -> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        offline: true,
        ..consortium(1)
    })
    .await?;
    let (registry, nodes, directory) = (
        site.registry(),
        site.all(Kind::Node),
        registry_dir("registry0"),
    );
    for generation in 1..=2 {
        site.units[registry].kill().await?;
        let files =
            format!("$(<new.pub) --genesis genesis.json --file appointment{generation}.json");
        let adopt = format!(
            "axolotl registry adopt --genesis genesis.json --authority-key new.key --appointment appointment{generation}.json --data-dir {directory}"
        );
        site.shell.run("rm -rf registry0 new.key && axolotl authority new-key new.key --json | jq -r .public_key >new.pub").await?;
        site.shell
            .run(&format!("{REMOTE} owner appoint {files} --key org1.key"))
            .await?;
        let holder = format!(
            "axolotl authority appoint {files} --key offline.key --generation {generation}"
        );
        says(&site, &holder, &["needs the owners of 2 more seats"]).await?;
        site.shell
            .run(&format!(
                "unshare -n axolotl owner appoint {files} --key org2.key"
            ))
            .await?;
        site.shell.refused(&adopt, "lacks approvals").await?;
        says(
            &site,
            &format!("unshare -n axolotl owner appoint {files} --key org3.key"),
            &["is complete"],
        )
        .await?;
        site.shell.run(&adopt).await?;
        site.start_stopped()?;
        let before = site
            .until("the validators", |status| status.is_consensus_possible)
            .await?
            .epoch;
        let take_over = format!("axolotl registry take-over --data-dir {directory}");
        eventually("the take-over", || site.shell.run(&take_over)).await?;
        site.until("the anchor", |status| status.epoch > before)
            .await?;
        // The appointment outlasts the owner set that made it.
        site.operate(&format!("owners add guest{generation} {NEW_KEY} --seats 0"))
            .await?;
        carry(&site).await?;
    }
    // A spare that starts from the genesis does not know the owners who appointed this registry.
    site.units[nodes[4]].kill().await?;
    site.shell
        .run(&format!("rm -r node5 && cp {directory}/join_token ."))
        .await?;
    site.start_stopped()?;
    for node in &nodes {
        site.admit(*node).await?;
    }
    checks::settled(&site).await?;
    // The quorum is lost, so the spare must obey that registry.
    site.units[nodes[0]].kill().await?;
    site.units[nodes[1]].kill().await?;
    site.client.progresses().await.context("no recovery")?;
    actions::back_up(&site, registry).await?;
    site.start_stopped()?;
    checks::finish(site).await
}
