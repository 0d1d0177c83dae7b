//! A chain whose genesis names offline keys: it heals alone, and grows when their holders say so or after the delay.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use axolotl_client::accounts::SigningAccount;
use axolotl_common::{
    Epoch,
    registry_api::{
        AcceptedChangeResponse, MembershipResponse, Notice, PendingRecordReport, StatusResponse,
    },
};
use axolotl_tests::{
    Cluster, Load, Options, binaries, checks,
    cluster::START,
    document,
    loss::{self, Timeline},
    lost_registry,
    processes::{self, Signal},
    rounds, wait,
};
use serde_json::{Value, json};
use tokio::process::Command;

/// Timeout of each wait.
const AGAIN: Duration = Duration::from_mins(1);
/// For this long a change without approvals is watched: the registry hands it over within a second.
const WATCHED: Duration = Duration::from_secs(10);

/// Runs `axolotl` in the cluster's directory; returns what it prints.
pub(super) async fn axolotl(cluster: &Cluster, words: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(binaries::axolotl()?)
        .args(words)
        .current_dir(cluster.home())
        .stdin(Stdio::null())
        .output()
        .await?;
    let (text, errors) = (
        String::from_utf8(output.stdout)?,
        String::from_utf8_lossy(&output.stderr),
    );
    ensure!(output.status.success(), "{words:?}: {text}{errors}");
    Ok(text)
}

/// Waits until the validators are these many, none of them `gone`.
pub(super) async fn wait_validators(
    cluster: &Cluster,
    count: usize,
    gone: &str,
) -> anyhow::Result<()> {
    wait::until(&format!("{count} validators"), AGAIN, async || {
        let labels = cluster.validators().await?;
        let is_done = labels.len() == count && !labels.iter().any(|label| label == gone);
        ensure!(is_done, "{labels:?}");
        Ok(())
    })
    .await
}

/// A running chain of four whose genesis names three offline keys, of which two decide. `flags` go to `genesis template`.
async fn start(flags: &[&str]) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::prepare(Options {
        registry_env: vec![("WITHOUT".to_owned(), "backup".to_owned())],
        ..Options::default()
    })?;
    let mut template = vec!["genesis", "template", "--chain-id", "4242"];
    template.extend(["--out", "chain.json", "--offline-threshold", "2"]);
    template.extend(flags);
    let mut keys = Vec::new();
    for file in ["offline1.key", "offline2.key", "offline3.key"] {
        keys.push(new_key(&cluster, file).await?);
    }
    for key in &keys {
        template.extend(["--offline-key", key]);
    }
    axolotl(&cluster, &template).await?;
    let file = cluster.home().join("chain.json").display().to_string();
    cluster.start_registry_with(&[("GENESIS_TEMPLATE_FILE".to_owned(), file)])?;
    cluster.wait_healthy(4, START).await?;
    cluster.wait_rpc(4, START).await?;
    Ok(cluster)
}

pub(super) async fn new_key(cluster: &Cluster, file: &str) -> anyhow::Result<String> {
    let made = axolotl(cluster, &["authority", "new-key", file, "--json"]).await?;
    let made: Value = serde_json::from_str(&made)?;
    Ok(made["public_key"].as_str().context("no key")?.to_owned())
}

/// Stops a validator; waits until another one has its seat.
async fn heals(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.refresh().await?;
    let gone = cluster.validators().await?[1].clone();
    processes::signal(cluster.pid(&gone)?, Signal::TERM)?;
    wait_validators(cluster, 4, &gone).await?;
    cluster.wait_healthy(4, AGAIN).await.map(drop)
}

/// Waits until a validator holds a change that it does not vote for yet. Returns the validator's
/// URL, and the change.
async fn wait_for_delayed_change(
    cluster: &Cluster,
) -> anyhow::Result<(String, PendingRecordReport)> {
    let validator = cluster.validators().await?[0].clone();
    let url = cluster.rpc(&validator)?.url().to_owned();
    let list = ["authority", "changes", "--json", "--rpc", &url];
    let change = wait::until("a change that waits", AGAIN, async || {
        let changes: Vec<PendingRecordReport> =
            serde_json::from_str(&axolotl(cluster, &list).await?)?;
        let change = changes
            .into_iter()
            .find(|change| change.reason_not_voting_yet.is_some());
        change.context("none")
    })
    .await?;
    Ok((url, change))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_with_offline_keys_heals_without_approval_but_waits_for_approval_to_add_a_validator()
-> anyhow::Result<()> {
    let mut cluster = start(&[]).await?;
    // One holder has lost the key: the others are enough, as the genesis says.
    std::fs::remove_file(cluster.home().join("offline2.key"))?;
    let genesis = genesis_of(&cluster, "node1");
    let shown = axolotl(&cluster, &["genesis", "show", &genesis]).await?;
    ensure!(shown.contains("2 of 3 decide"), "{shown}");
    heals(&mut cluster).await?;

    let grow = json!({ "target_nodes": 5 });
    cluster
        .post::<AcceptedChangeResponse>("/scale", &grow)
        .await?;
    let (node, change) = wait_for_delayed_change(&cluster).await?;
    ensure!(
        change.nodes_gaining_seat.len() == 1 && change.nodes_losing_seat.is_empty(),
        "{change:?}"
    );
    wait::span(WATCHED).await;
    let epoch = change.epoch.to_string();
    for key in ["offline1.key", "offline3.key"] {
        let now = cluster.validators().await?;
        ensure!(now.len() == 4, "too few have approved it: {now:?}");
        let approve = ["authority", "approve", &epoch, "--key", key, "--rpc", &node];
        println!("{}", axolotl(&cluster, &approve).await?);
    }
    wait_validators(&cluster, 5, "nobody").await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_offline_key_approval_a_validator_is_added_only_after_the_change_delay()
-> anyhow::Result<()> {
    let delay = Duration::from_secs(rounds(20, 120) as u64);
    let seconds = format!("{}s", delay.as_secs());
    let funds = format!("{}=1000ether", SigningAccount::dev(0).address());
    let cluster = start(&["--change-delay", &seconds, "--fund", &funds]).await?;
    // Records expire by height, so blocks must pass meanwhile.
    let traffic = Load::start(&cluster.rpcs()?, 1).await?;
    traffic.wait_for_more(1, AGAIN).await?;
    let (asked, grow) = (Instant::now(), json!({ "target_nodes": 5 }));
    cluster
        .post::<AcceptedChangeResponse>("/scale", &grow)
        .await?;
    wait::until("a fifth validator", delay + AGAIN, async || {
        let labels = cluster.validators().await?;
        ensure!(labels.len() == 5, "{labels:?}");
        Ok(())
    })
    .await?;
    let took = asked.elapsed();
    println!("MEASURED a change with a delay of {delay:?}: in force after {took:.1?}");
    ensure!(took >= delay, "in force after {took:?}");
    checks::all_present(&cluster.rpcs()?, &traffic.stop().await?).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seat_that_waits_for_the_change_delay_is_added_and_removed_again_after_scaling_back()
-> anyhow::Result<()> {
    let delay = Duration::from_secs(15);
    let cluster = start(&["--change-delay", &format!("{}s", delay.as_secs())]).await?;
    let scale = async |count: usize| {
        let request = json!({ "target_nodes": count });
        cluster
            .post::<AcceptedChangeResponse>("/scale", &request)
            .await
    };

    scale(5).await?;
    wait_for_delayed_change(&cluster).await?;
    scale(4).await?;

    wait::until("both changes", delay + AGAIN, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        ensure!(status.epoch == Epoch(2), "epoch {}", status.epoch);
        Ok(())
    })
    .await?;
    wait_validators(&cluster, 4, "node5").await?;
    cluster.finish().await
}

/// The genesis as a node keeps it.
fn genesis_of(cluster: &Cluster, label: &str) -> String {
    let genesis = cluster.node_data(label).join("genesis.json");
    genesis.display().to_string()
}

/// Two holders of offline keys appoint a new authority by the commands of tests/recipes/lower-commands.md, after the registry whose key
/// was stolen is gone; the new registry starts at its address.
async fn appoint_successor(cluster: &mut Cluster, genesis: &str) -> anyhow::Result<()> {
    let key = new_key(cluster, "new.key").await?;
    std::fs::copy(genesis, cluster.home().join("genesis.json"))?;
    let page =
        std::fs::read_to_string(binaries::repository().join("tests/recipes/lower-commands.md"))?;
    let mark = "two holders appoint another authority";
    let mut steps = document::steps(&page).into_iter();
    let step = steps.find(|step| step.mark.as_deref() == Some(mark));
    let text = step.context(mark)?.text.replace("NEW_PUBLIC_KEY", &key);
    let commands = text.lines().map(|line| line.split(' ').skip(1).collect());
    let mut commands: Vec<Vec<&str>> = commands.collect();
    let adopt = commands.pop().context("no commands")?;
    ensure!(commands.len() == 2, "{commands:?}");
    for appoint in &commands {
        let refused = axolotl(cluster, &adopt).await.err();
        refused.context("adopted without enough approvals")?;
        println!("{}", axolotl(cluster, appoint).await?);
    }
    let bare = ["registry", "adopt", "--authority-key", "new.key"];
    let bare = [&bare[..], &["--genesis", genesis, "--data-dir", "bare"]].concat();
    let refused = axolotl(cluster, &bare).await.err();
    refused.context("adopted without the appointment")?;
    axolotl(cluster, &adopt).await?;

    lost_registry::start_successor(cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_whose_new_authority_key_replaces_a_stolen_one_heals_the_chain()
-> anyhow::Result<()> {
    let mut cluster = start(&[]).await?;
    let genesis = genesis_of(&cluster, "node1");
    cluster.kill_registry().await?;
    appoint_successor(&mut cluster, &genesis).await?;
    let this = &cluster;
    wait::until("the decision to be accepted", AGAIN, async || {
        let over = json!({ "epoch": 0, "take_over": true });
        this.post::<Notice>("/recover", &over).await
    })
    .await?;
    cluster.wait_healthy(4, AGAIN).await?;
    heals(&mut cluster).await?;
    cluster.finish_after_take_over().await
}

/// Adds the approvals of two holders for a loss of data to a request; until both are there, the registry refuses it.
async fn approve_loss(
    cluster: &Cluster,
    genesis: &str,
    epoch: Epoch,
    bare: Value,
) -> anyhow::Result<Value> {
    let (token, number) = (cluster.admin_token()?, epoch.to_string());
    let accept = ["authority", "accept-loss", "--epoch", &number];
    let file = ["--genesis", genesis, "--file", "loss.json"];
    let mut approved = bare;
    for holder in ["offline1.key", "offline3.key"] {
        // The approvals so far are none, then one.
        let refused = cluster.refused("/recover", &approved, Some(&token)).await?;
        ensure!(refused.1 == "not_approved", "{refused:?}: {approved}");
        let accept = [&accept[..], &file, &["--key", holder]].concat();
        println!("{}", axolotl(cluster, &accept).await?);
        let approvals = std::fs::read(cluster.home().join("loss.json"))?;
        approved["approvals"] = serde_json::from_slice(&approvals)?;
    }
    Ok(approved)
}

/// Checks that enough approvals of `backup disown` do not approve a request for a forced recovery.
async fn refuses_approvals_to_disown(
    cluster: &Cluster,
    genesis: &str,
    epoch: Epoch,
    mut request: Value,
) -> anyhow::Result<()> {
    let number = epoch.to_string();
    let accept = [
        "authority",
        "accept-loss",
        "--epoch",
        &number,
        "--disown",
        "512",
    ];
    let file = ["--genesis", genesis, "--file", "disown.json", "--json"];
    for (holder, missing) in [("offline1.key", 1), ("offline3.key", 0)] {
        let accept = [&accept[..], &file, &["--key", holder]].concat();
        let report: Value = serde_json::from_str(&axolotl(cluster, &accept).await?)?;
        ensure!(report["missing"] == missing, "{report}");
    }

    let approvals = std::fs::read(cluster.home().join("disown.json"))?;
    request["approvals"] = serde_json::from_slice(&approvals)?;
    let token = cluster.admin_token()?;
    let refused = cluster.refused("/recover", &request, Some(&token)).await?;
    ensure!(refused == (409, "not_approved".to_owned()), "{refused:?}");
    Ok(())
}

/// Waits until the registry asks for the approvals of the holders: it knows then who is gone.
async fn asks_for_approvals(cluster: &Cluster, request: &Value) -> anyhow::Result<()> {
    let token = cluster.admin_token()?;
    wait::until("the registry to ask for approvals", AGAIN, async || {
        let refused = cluster.refused("/recover", request, Some(&token)).await?;
        ensure!(refused == (409, "not_approved".to_owned()), "{refused:?}");
        Ok(())
    })
    .await
}

/// The authority's key is stolen while two of four validators are gone for good: the holders of the offline keys
/// appoint another authority, and accept that blocks may be lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_registry_whose_new_authority_key_replaces_a_stolen_one_recovers_a_lost_quorum()
-> anyhow::Result<()> {
    let mut cluster = start(&[]).await?;
    cluster.refresh().await?;
    let validators = cluster.validators().await?;
    let (here, gone) = validators.split_at(2);
    let pids = gone.iter().map(|label| cluster.pid(label));
    let pids: Vec<u32> = pids.collect::<Result<_, _>>()?;
    // No registry sees the loss: nothing but the successor's decision continues the chain.
    cluster.kill_registry().await?;
    let mut timeline = Timeline::begin();
    for (label, pid) in gone.iter().zip(pids) {
        processes::kill(pid).await?;
        cluster.wipe(label)?;
    }

    let genesis = genesis_of(&cluster, &here[0]);
    appoint_successor(&mut cluster, &genesis).await?;
    timeline.note("the successor runs");
    let this = &cluster;
    wait::until("the survivors to refuse it", AGAIN, async || {
        let status: StatusResponse = this.get("/status").await?;
        let recovery = status.recovery.as_ref().context("no recovery yet")?;
        ensure!(recovery.summary.code == "refused", "{recovery:?}");
        Ok(())
    })
    .await?;
    // Two of four may know nothing of an earlier recovery: to take over is not enough.
    let token = cluster.admin_token()?;
    let over = json!({ "epoch": 0, "take_over": true });
    let refused = cluster.refused("/recover", &over, Some(&token)).await?;
    ensure!(refused.1 == "too_few_answer", "{refused:?}");

    let loss = json!({ "epoch": 0, "accept_data_loss": true });
    asks_for_approvals(&cluster, &loss).await?;
    let approved = approve_loss(&cluster, &genesis, Epoch(0), loss).await?;
    let taken: Notice = cluster.post("/recover", &approved).await?;
    ensure!(taken.code == "loss_accepted", "{taken:?}");
    loss::recovered(&cluster, gone, 4, &mut timeline).await?;
    println!(
        "MEASURED a stolen key and a lost quorum: {}",
        timeline.text()
    );
    let nodes = cluster.voters().await?;
    checks::goes_on(&nodes[0], 3).await?;
    checks::same_chain(&nodes).await?;
    cluster.finish_after_take_over().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_holders_of_the_offline_keys_accept_a_loss_of_data() -> anyhow::Result<()> {
    let mut cluster = start(&[]).await?;
    let validators = cluster.validators().await?;
    let (here, gone) = (&validators[0], &validators[1..]);
    let membership: MembershipResponse = cluster.get("/membership").await?;
    let epoch = membership.epoch.context("no epoch")?;
    let mut timeline = loss::take_away(&mut cluster, gone).await?;

    let bare = json!({ "epoch": epoch, "accept_data_loss": true });
    asks_for_approvals(&cluster, &bare).await?;
    let genesis = genesis_of(&cluster, here);
    refuses_approvals_to_disown(&cluster, &genesis, epoch, bare.clone()).await?;
    let approved = approve_loss(&cluster, &genesis, epoch, bare).await?;
    let taken: Notice = cluster.post("/recover", &approved).await?;
    ensure!(taken.code == "loss_accepted", "{taken:?}");
    loss::recovered(&cluster, gone, 4, &mut timeline).await?;
    println!(
        "MEASURED a loss that two holders accepted: {}",
        timeline.text()
    );
    loss::finish(cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_registry_takes_over_only_with_a_fresh_authorisation_by_the_offline_keys()
-> anyhow::Result<()> {
    let mut cluster = start(&[]).await?;
    let key = cluster
        .get::<MembershipResponse>("/membership")
        .await?
        .authority_key
        .to_string();
    let (genesis, token) = (genesis_of(&cluster, "node1"), cluster.admin_token()?);
    lost_registry::back_up(&cluster, "backup").await?;
    // The second time, the first appointment is used up.
    for generation in ["1", "2"] {
        lost_registry::lose_store(&mut cluster).await?;
        lost_registry::back_up(&cluster, "restore").await?;
        cluster.restart_registry().await?;
        wait::until(
            "the registry to ask for an appointment",
            AGAIN,
            async || {
                let over = json!({ "epoch": 0, "take_over": true });
                let (_, code) = cluster.refused("/recover", &over, Some(&token)).await?;
                ensure!(code == "not_appointed", "{code}");
                Ok(())
            },
        )
        .await?;
        for holder in ["offline1.key", "offline2.key"] {
            let appoint = ["authority", "appoint", &key, "--generation", generation];
            let files = ["--genesis", &genesis, "--key", holder, "--file", generation];
            axolotl(&cluster, &[&appoint[..], &files].concat()).await?;
        }
        cluster.kill_registry().await?;
        std::fs::copy(
            cluster.home().join(generation),
            cluster.registry_data().join("appointment.json"),
        )?;
        cluster.restart_registry().await?;
        lost_registry::take_over(&cluster).await?;
    }
    // A node whose data vanished approves its own replacement, which would otherwise wait for ten minutes.
    cluster.wipe("node2")?;
    wait_validators(&cluster, 4, "node2").await?;
    cluster.finish().await
}
