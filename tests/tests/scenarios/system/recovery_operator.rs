//! What never happens by itself after the loss of a quorum, and what an operator's decision then does.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{
    ChainId, ChainRef, Epoch, Height, PublicKey, SignedRecord,
    legacy::decode_promises,
    membership::RecordKind,
    registry_api::{MembershipResponse, Notice, RecoveryPhase, StatusResponse},
};
use axolotl_storage::DataDir;
use axolotl_tests::{
    Cluster, Load, Timers, checks,
    cluster::{CALL, START},
    files::copy_tree,
    limit,
    loss::{self, AGAIN, Timeline, words},
    lost_registry::back_up,
    processes::{self, Signal},
    wait,
};
use serde_json::{Value, json};

/// A request that must be refused: its body, the status, and the code.
type Refused<'a> = (Value, u16, &'a str);

async fn refuses(cluster: &Cluster, requests: &[Refused<'_>]) -> anyhow::Result<()> {
    let token = cluster.admin_token()?;
    for (body, expected, reason) in requests {
        // After a stall of the machine the registry refuses everything until the next heartbeat.
        let answer = wait::until("the registry to hear a validator", AGAIN, async || {
            let answer = cluster.refused("/recover", body, Some(&token)).await;
            let is_cut_off = answer.as_ref().is_ok_and(|(_, why)| why == "cut_off");
            ensure!(!is_cut_off, "it is cut off");
            Ok(answer)
        });
        let (status, why) = answer.await??;
        ensure!(
            status == *expected && why == *reason,
            "{body} was refused with {status}: {why}"
        );
    }
    Ok(())
}

/// Waits until `/status` shows a recovery that waits for this reason.
async fn waits_for(cluster: &Cluster, code: &str) -> anyhow::Result<StatusResponse> {
    wait::until(code, AGAIN, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        let recovery = status.recovery.as_ref().context("nothing is said")?;
        ensure!(
            recovery.phase == RecoveryPhase::Waiting && recovery.summary.code == code,
            "{}",
            words(&status)
        );
        Ok(status)
    })
    .await
}

/// The forced record of this number, and its hash as nodes tell it.
async fn forced(cluster: &Cluster, number: Epoch) -> anyhow::Result<(SignedRecord, String)> {
    let membership: MembershipResponse = cluster.get("/membership").await?;
    let chain = ChainRef {
        id: ChainId(membership.chain_id.context("no chain")?),
        genesis_hash: membership.genesis_hash.context("no genesis")?,
    };
    let mut records = membership.records.into_iter();
    let record = records.find(|signed| signed.record.number == number);
    let record = record.with_context(|| format!("no record {number}"))?;
    ensure!(record.record.kind == RecordKind::Forced, "{record:?}");
    let hash = serde_json::to_value(record.record.hash(&chain))?;
    let hash = hash.as_str().context("a hash is text")?.to_owned();
    Ok((record, hash))
}

/// Waits until a node is in this epoch by this record.
async fn follows(node: &JsonRpcClient, epoch: Epoch, hash: &str) -> anyhow::Result<()> {
    let what = format!("epoch {epoch} at {}", node.url());
    wait::until(&what, AGAIN, async || {
        let now = node.call("axolotl_getMembership", json!([])).await?;
        ensure!(
            now["epoch"] == json!(epoch) && now["record_hash"] == json!(hash),
            "{now}"
        );
        Ok(())
    })
    .await
}

/// Authors of the statements that a record rests on.
fn authors(record: &SignedRecord) -> Vec<PublicKey> {
    let statements = record
        .record
        .lost_epoch_handover
        .iter()
        .flat_map(|h| &h.seal_statements);
    statements.map(|signed| signed.statement.author).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_three_of_four_validators_halts_the_chain_until_the_operator_accepts_data_loss()
-> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(4, Timers::Short).await?;
    let validators = cluster.validators().await?;
    let (here, gone) = (&validators[..1], &validators[1..]);
    let (survivor, key) = (cluster.rpc(&here[0])?, cluster.key_of(&here[0])?);
    // Only what the survivor knows of is sure to be kept.
    let traffic = Load::start(std::slice::from_ref(&survivor), 2).await?;
    traffic.wait_for_more(10, AGAIN).await?;
    let before: MembershipResponse = cluster.get("/membership").await?;
    let epoch = before.epoch.context("no epoch")?;
    let loss = json!({ "epoch": epoch, "accept_data_loss": true });
    let lives = (loss.clone(), 409, "quorum_lives");
    refuses(&cluster, &[lives]).await?;

    let mut timeline = loss::take_away(&mut cluster, gone).await?;
    waits_for(&cluster, "too_few").await?;
    // Longer than any veto: nothing may be sealed or signed in it.
    wait::span(Duration::from_secs(20)).await;
    loss::nothing_done(&cluster, before.records.len(), here).await?;
    for token in [None, Some("guessed")] {
        let (status, why) = cluster.refused("/recover", &loss, token).await?;
        ensure!(status == 401 && why == "admin_token", "{status}: {why}");
    }
    let both = json!({ "epoch": epoch, "accept_data_loss": true, "take_over": true });
    refuses(
        &cluster,
        &[
            (json!({ "epoch": epoch }), 422, "one_thing"),
            (both, 422, "one_thing"),
            (
                json!({ "epoch": 7, "accept_data_loss": true }),
                409,
                "epoch",
            ),
            (
                json!({ "epoch": epoch, "take_over": true }),
                409,
                "not_refused",
            ),
        ],
    )
    .await?;
    loss::nothing_done(&cluster, before.records.len(), here).await?;

    timeline.note("the operator speaks");
    let taken: Notice = cluster.post("/recover", &loss).await?;
    ensure!(taken.code == "loss_accepted", "{taken:?}");
    loss::recovered(&cluster, gone, 4, &mut timeline).await?;
    loss::blocks_again(&mut cluster, &traffic).await?;
    timeline.note("acknowledged");
    println!("MEASURED three of four gone for good: {}", timeline.text());
    let number = Epoch(epoch.0 + 1);
    let (record, hash) = forced(&cluster, number).await?;
    ensure!(authors(&record) == [key], "{record:?}");
    follows(&survivor, number, &hash).await?;

    // A node that comes later sees it as well.
    let mut late = cluster.hand("late")?;
    late.env.push(("ROLE".to_owned(), "observer".to_owned()));
    cluster.start_hand(&late)?;
    let late = JsonRpcClient::new(&format!("http://127.0.0.1:{}", late.rpc), CALL)?;
    follows(&late, number, &hash).await?;
    let again = json!({ "epoch": number, "accept_data_loss": true });
    refuses(&cluster, &[(again, 409, "quorum_lives")]).await?;
    let acknowledged = traffic.stop().await?;
    let mut clients = cluster.voters().await?;
    clients.push(late);
    checks::all_present(&clients, &acknowledged).await?;
    checks::same_chain(&clients).await?;
    forced(&cluster, number).await?;
    loss::finish(cluster).await
}

/// Two validators are lost for good and replaced by a recovery.
async fn lose_two(cluster: &mut Cluster, traffic: &Load) -> anyhow::Result<()> {
    let gone = cluster.validators().await?[1..=2].to_vec();
    let mut timeline = loss::take_away(cluster, &gone).await?;
    loss::recovered(cluster, &gone, 4, &mut timeline).await?;
    loss::blocks_again(cluster, traffic).await
}

/// One validator is stopped and replaced by a planned record.
async fn replace_one(cluster: &mut Cluster, traffic: &Load) -> anyhow::Result<()> {
    cluster.refresh().await?;
    let gone = vec![cluster.validators().await?[1].clone()];
    processes::signal(cluster.pid(&gone[0])?, Signal::TERM)?;
    loss::recovered(cluster, &gone, 4, &mut Timeline::begin()).await?;
    loss::blocks_again(cluster, traffic).await
}

/// What comes between the copy of a store and the day when it is put back, beside a start of the registry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meanwhile {
    Nothing,
    Recovery,
    Change,
}

/// Waits until every validator has stored this start of the registry, and the registry has nothing to take over. The
/// latter alone is not enough: with its lease, a registry acts before the validators have answered.
async fn all_accept_start(cluster: &Cluster, counter: u64) -> anyhow::Result<()> {
    let over = [(json!({ "epoch": 0, "take_over": true }), 409, "not_refused")];
    wait::until("all to accept the registry", AGAIN, async || {
        for label in cluster.validators().await? {
            let stored = DataDir::record_in(&cluster.node_data(&label), "promises")?;
            let met = decode_promises(&stored.context("no promises yet")?)?.accepted_registry_run;
            ensure!(
                met.is_some_and(|start| start.start_number == counter),
                "{label} has seen {met:?}"
            );
        }
        refuses(cluster, &over).await
    })
    .await
}

/// A registry whose store was put back to a copy.
async fn on_an_older_store(meanwhile: Meanwhile) -> anyhow::Result<(Cluster, Load)> {
    let mut cluster = Cluster::start_with(4, Timers::Short).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    traffic.wait_for_more(10, AGAIN).await?;
    all_accept_start(&cluster, 1).await?;
    cluster.kill_registry().await?;
    let (store, copy) = (
        cluster.registry_data().join("store"),
        cluster.home().join("copy"),
    );
    copy_tree(&store, &copy)?;
    // As in a snapshot of the volume, so that only the nodes can notice.
    let counter = store.with_extension("writes");
    let count = fs::read(&counter)?;
    cluster.restart_registry().await?;
    cluster.wait_healthy(4, START).await?;
    all_accept_start(&cluster, 2).await?;
    match meanwhile {
        Meanwhile::Nothing => {}
        Meanwhile::Recovery => lose_two(&mut cluster, &traffic).await?,
        Meanwhile::Change => replace_one(&mut cluster, &traffic).await?,
    }
    cluster.kill_registry().await?;
    fs::remove_dir_all(&store)?;
    fs::rename(&copy, &store)?;
    fs::write(counter, count)?;
    cluster.restart_registry().await?;
    Ok((cluster, traffic))
}

/// The registry says that it is refused, and what to do.
async fn says_so(cluster: &Cluster) -> anyhow::Result<()> {
    wait::until("the advice to take over", AGAIN, async || {
        let status = waits_for(cluster, "refused").await?;
        let advice = status.recovery.and_then(|recovery| recovery.advice);
        ensure!(
            advice.is_some_and(|advice| advice.code == "one_registry")
                && status
                    .warnings
                    .iter()
                    .any(|warning| warning.code == "refused"),
            "{:?}",
            status.warnings
        );
        Ok(())
    })
    .await
}

/// A validator exits, and a registry that is refused neither replaces nor starts it.
async fn does_nothing(
    cluster: &mut Cluster,
    traffic: &Load,
    signal: Signal,
) -> anyhow::Result<String> {
    let before: MembershipResponse = cluster.get("/membership").await?;
    let running = cluster.node_processes();
    let validators = cluster.validators().await?;
    let victim = validators.last().context("nobody votes")?.clone();
    let process = running.get(&victim).context("it does not run")?;
    processes::signal(process.pid, signal)?;
    processes::wait_gone(process.pid).await?;
    traffic.wait_for_more(10, AGAIN).await?;
    // Longer than it takes to replace a node, or to start it again.
    wait::span(Duration::from_secs(20)).await;
    let after: MembershipResponse = cluster.get("/membership").await?;
    ensure!(
        after.records.len() == before.records.len() && after.pending_record_epoch.is_none(),
        "a record was signed: {after:?}"
    );
    let now = cluster.node_processes();
    let expected: Vec<&String> = running.keys().filter(|label| **label != victim).collect();
    ensure!(
        now.keys().collect::<Vec<_>>() == expected,
        "{:?}",
        now.keys()
    );
    traffic.wait_for_more(10, AGAIN).await?;
    Ok(victim)
}

/// Sends the operator's decision; waits until all four validators vote again.
async fn take_over(cluster: &mut Cluster, epoch: Epoch) -> anyhow::Result<()> {
    let this = &*cluster;
    let body = json!({ "epoch": epoch, "take_over": true });
    let mut timeline = Timeline::begin();
    // The answers of a node that was silent come with its next stream.
    let taken: Notice = wait::until("the decision to be accepted", AGAIN, async || {
        this.post("/recover", &body).await
    })
    .await?;
    ensure!(taken.code == "take_over_granted", "{taken:?}");
    loss::recovered(cluster, &[], 4, &mut timeline).await?;
    println!("MEASURED taken over: {}", timeline.text());
    let this = &*cluster;
    wait::until("nothing left to say", limit(AGAIN), async || {
        let status: StatusResponse = this.get("/status").await?;
        ensure!(status.recovery.is_none(), "{}", words(&status));
        ensure!(status.warnings.is_empty(), "{:?}", status.warnings);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_with_an_outdated_database_replaces_validators_only_after_an_operator_takeover()
-> anyhow::Result<()> {
    let (mut cluster, traffic) = on_an_older_store(Meanwhile::Nothing).await?;
    says_so(&cluster).await?;
    let victim = does_nothing(&mut cluster, &traffic, Signal::KILL).await?;
    // Two of four answer: too few for a take-over.
    cluster.refresh().await?;
    let others: Vec<String> = cluster.validators().await?;
    let silent = others.iter().find(|label| **label != victim);
    let silent = silent.context("nobody else votes")?.clone();
    cluster.pause(&silent)?;
    let few = (
        json!({ "epoch": 0, "take_over": true }),
        409,
        "too_few_answer",
    );
    let this = &cluster;
    wait::until("the registry to miss it", AGAIN, async || {
        let status: StatusResponse = this.get("/status").await?;
        let recovery = status.recovery.as_ref().context("nothing is said")?;
        ensure!(recovery.survivor_count == 2, "{recovery:?}");
        Ok(())
    })
    .await?;
    refuses(&cluster, &[few]).await?;
    cluster.resume(&silent)?;
    let other = (json!({ "epoch": 3, "take_over": true }), 409, "epoch");
    refuses(&cluster, &[other]).await?;
    take_over(&mut cluster, Epoch(0)).await?;

    // It acts: who is stopped is replaced.
    replace_one(&mut cluster, &traffic).await?;
    cluster.nothing_lost(traffic).await?;
    loss::finish(cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_from_a_back_up_is_refused_until_it_takes_over() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(4, Timers::Short).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    traffic.wait_for_more(10, AGAIN).await?;
    all_accept_start(&cluster, 1).await?;
    // No start of a registry comes between the back-up and its use.
    back_up(&cluster, "backup").await?;
    ensure!(
        back_up(&cluster, "restore").await.is_err(),
        "restored over a registry that lives"
    );
    cluster.kill_registry().await?;
    for lost in ["store", "authority_key"] {
        let lost = cluster.registry_data().join(lost);
        fs::rename(&lost, lost.with_extension("lost"))?;
    }
    back_up(&cluster, "restore").await?;
    cluster.restart_registry().await?;
    says_so(&cluster).await?;
    // It restarts a node that crashes, and replaces none that is stopped.
    cluster.wait_healthy(4, START).await?;
    cluster.crash("node4").await?;
    cluster.wait_healthy(4, START).await?;
    let stopped = does_nothing(&mut cluster, &traffic, Signal::TERM).await?;
    take_over(&mut cluster, Epoch(0)).await?;
    ensure!(!cluster.validators().await?.contains(&stopped));
    replace_one(&mut cluster, &traffic).await?;
    cluster.nothing_lost(traffic).await?;
    loss::finish(cluster).await
}

/// The registry's store lacks the newest record, of a recovery or of a planned change: the validators show it.
async fn learns_of_it(meanwhile: Meanwhile) -> anyhow::Result<()> {
    let (mut cluster, traffic) = on_an_older_store(meanwhile).await?;
    says_so(&cluster).await?;
    let this = &cluster;
    wait::until("the record that the store lacks", AGAIN, async || {
        let now: MembershipResponse = this.get("/membership").await?;
        ensure!(
            now.epoch == Some(Epoch(1)) && now.records.len() == 2,
            "{now:?}"
        );
        Ok(())
    })
    .await?;
    does_nothing(&mut cluster, &traffic, Signal::KILL).await?;
    take_over(&mut cluster, Epoch(1)).await?;
    replace_one(&mut cluster, &traffic).await?;
    let head = cluster.voters().await?[0].block_number().await?;
    let now: MembershipResponse = cluster.get("/membership").await?;
    let numbers: Vec<Epoch> = now
        .records
        .iter()
        .map(|signed| signed.record.number)
        .collect();
    ensure!(
        numbers == [Epoch(2), Epoch(1), Epoch(0)],
        "{numbers:?} at {}",
        Height(head)
    );
    cluster.nothing_lost(traffic).await?;
    loss::finish(cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_with_an_outdated_database_learns_the_epoch_of_a_recovery_that_it_missed()
-> anyhow::Result<()> {
    learns_of_it(Meanwhile::Recovery).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_with_an_outdated_database_learns_the_validator_change_that_it_missed()
-> anyhow::Result<()> {
    learns_of_it(Meanwhile::Change).await
}
