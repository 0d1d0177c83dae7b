//! The loss of a quorum, on local processes: what recovers by itself, and what does not.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use alloy_primitives::U256;
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::{
    Epoch, SignedRecord,
    registry_api::{Event, EventKind, MembershipResponse, RecoveryPhase, StatusResponse},
};
use axolotl_tests::{
    Cluster, Dice, Hands, Load, Timers, checks, limit, load,
    loss::{self, AGAIN, RECOVERED, Timeline, words},
    monitoring::Monitoring,
    rounds, soak,
    times::median,
    wait,
};
use serde_json::json;

/// Blocks come back within this once a quorum of stopped validators is started again.
const BACK: Duration = Duration::from_secs(10);
/// An undisturbed recovery, from the loss to the record: kills come within it. Survivors that have just started veto for 10 s.
const WITHIN: Duration = Duration::from_secs(8);

/// `lost` of `n` validators end at once, their volumes with them. Returns when blocks came again, and the running load.
async fn lose_once(
    cluster: &mut Cluster,
    n: usize,
    lost: usize,
) -> anyhow::Result<(Duration, Load)> {
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    traffic.wait_for_more(10, AGAIN).await?;
    let gone: Vec<String> = cluster.validators().await?[1..=lost].to_vec();
    let mut timeline = loss::take_away(cluster, &gone).await?;
    loss::recovered(cluster, &gone, n, &mut timeline).await?;
    loss::blocks_again(cluster, &traffic).await?;
    timeline.note("acknowledged");
    let took = timeline.elapsed();
    println!(
        "MEASURED {lost} of {n} gone for good: blocks again after {took:.1?}: {}",
        timeline.text()
    );
    for line in loss::events(cluster).await? {
        println!("{line}");
    }
    Ok((took, traffic))
}

/// Returns the median time until blocks come again.
async fn lose_for_good(n: usize, lost: usize, timers: Timers) -> anyhow::Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..rounds(1, 5) {
        let mut cluster = Cluster::start_with(n, timers).await?;
        let (took, traffic) = lose_once(&mut cluster, n, lost).await?;
        times.push(took);
        cluster.nothing_lost(traffic).await?;
        loss::finish(cluster).await?;
    }
    let median = median(&mut times);
    println!("MEASURED {lost} of {n} gone for good: median {median:.1?} of {times:.1?}");
    Ok(median)
}

/// Waits until the registry reports one survivor of the two that it needs.
async fn wait_for_too_few(cluster: &Cluster) -> anyhow::Result<()> {
    wait::until("a summary of what is missing", AGAIN, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        let recovery = status.recovery.as_ref().context("nothing is said")?;
        ensure!(
            recovery.phase == RecoveryPhase::Waiting
                && (recovery.survivor_count, recovery.required_survivors) == (1, 2)
                && recovery.summary.code == "too_few",
            "{}",
            words(&status)
        );
        Ok(())
    })
    .await
}

/// Lets a silent node speak again; once it is replaced it is removed in time, and may be gone.
fn resume(cluster: &Cluster, label: &str) {
    if let Err(error) = cluster.resume(label) {
        println!("{label}: {error:#}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chain_recovers_from_permanently_losing_two_of_four_validators() -> anyhow::Result<()> {
    lose_for_good(4, 2, Timers::Production).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chain_recovers_from_permanently_losing_two_of_five_validators() -> anyhow::Result<()> {
    lose_for_good(5, 2, Timers::Short).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chain_recovers_from_permanently_losing_four_of_seven_validators() -> anyhow::Result<()>
{
    lose_for_good(7, 4, Timers::Short).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_validators_return_to_a_chain_that_continued_without_them() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(4, Timers::Short).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    traffic.wait_for_more(10, AGAIN).await?;
    let gone: Vec<String> = cluster.validators().await?[1..=2].to_vec();
    cluster.refresh().await?;
    for label in &gone {
        cluster.pause(label)?;
    }
    loss::recovered(&cluster, &gone, 4, &mut Timeline::begin()).await?;
    loss::blocks_again(&mut cluster, &traffic).await?;
    for label in &gone {
        resume(&cluster, label);
    }
    // What they still had to say counts for nothing.
    traffic.wait_for_more(10, AGAIN).await?;
    let now = cluster.validators().await?;
    ensure!(!gone.iter().any(|label| now.contains(label)), "{now:?}");
    cluster.nothing_lost(traffic).await?;
    loss::finish(cluster).await
}

/// Blocks must come within `deadline` once two of the three are back.
async fn pause_three_of_four(deadline: Duration) -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(4, Timers::Short).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    traffic.wait_for_more(10, AGAIN).await?;
    let before: MembershipResponse = cluster.get("/membership").await?;
    let validators = cluster.validators().await?;
    let (here, gone) = (&validators[..1], &validators[1..]);
    cluster.refresh().await?;
    for label in gone {
        cluster.pause(label)?;
    }
    wait_for_too_few(&cluster).await?;
    // Longer than any veto: nothing may be sealed or signed in it.
    wait::span(Duration::from_secs(20)).await;
    loss::nothing_done(&cluster, before.records.len(), here).await?;
    for label in &gone[..2] {
        cluster.resume(label)?;
    }
    let begun = Instant::now();
    traffic.wait_for_more(5, deadline).await?;
    println!(
        "MEASURED a quorum is back: blocks after {:.1?}",
        begun.elapsed()
    );
    let acknowledged = traffic.stop().await?;
    resume(&cluster, &gone[2]);
    let clients = cluster.voters().await?;
    checks::all_present(&clients, &acknowledged).await?;
    loss::finish(cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn with_three_of_four_validators_paused_the_chain_waits_and_resumes_when_two_return()
-> anyhow::Result<()> {
    pause_three_of_four(AGAIN).await
}

/// The records that nodes and registry hold: one for each number, the same one at everybody, for ever.
async fn one_record_per_number(
    cluster: &mut Cluster,
    known: &mut BTreeMap<Epoch, SignedRecord>,
) -> anyhow::Result<()> {
    let membership: MembershipResponse = cluster.get("/membership").await?;
    let epoch = membership.epoch.context("no epoch")?;
    for signed in membership.records {
        let number = signed.record.number;
        let first = known.entry(number).or_insert_with(|| signed.clone());
        ensure!(
            *first == signed,
            "two records {number}: {first:?}, {signed:?}"
        );
    }
    let members = known.get(&epoch).map(|signed| &signed.record.members);
    for node in cluster.voters().await? {
        let now = node.call("axolotl_getMembership", json!([])).await?;
        ensure!(
            now["epoch"] == json!(epoch) && now["validators"] == json!(members),
            "{} says {now}, epoch {epoch} has {members:?}",
            node.url()
        );
    }
    for number in known.keys() {
        let said = format!(" epoch {number}: ");
        let events = loss::events(cluster).await?.into_iter();
        let signed: Vec<String> = events
            .filter(|line| line.contains(&said) && line.ends_with("the record is signed"))
            .collect();
        ensure!(signed.len() <= 1, "{signed:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_within_a_recovery_make_one_record_each() -> anyhow::Result<()> {
    let mut dice = Dice::new("kills_within_a_recovery_make_one_record_each");
    let mut cluster = Cluster::start(4).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    let mut known = BTreeMap::new();
    let mut times = Vec::new();
    for round in 0..rounds(2, 20) {
        traffic.wait_for_more(10, AGAIN).await?;
        let mut labels = cluster.validators().await?;
        dice.shuffle(&mut labels);
        let (gone, here) = labels.split_at(2);
        let mut timeline = loss::take_away(&mut cluster, gone).await?;
        let moment = dice.moment(WITHIN);
        wait::span(moment.saturating_sub(timeline.elapsed())).await;
        let whom = match dice.below(2) {
            0 => {
                cluster.kill_registry().await?;
                cluster.restart_registry().await?;
                "the registry"
            }
            _ => {
                cluster.kill(&here[0]).await?;
                &here[0]
            }
        };
        timeline.note(&format!("{whom} was killed"));
        loss::recovered(&cluster, gone, 4, &mut timeline).await?;
        loss::blocks_again(&mut cluster, &traffic).await?;
        timeline.note("acknowledged");
        println!("round {round}, {gone:?} gone: {}", timeline.text());
        times.push(timeline.elapsed());
        one_record_per_number(&mut cluster, &mut known).await?;
    }
    let median = median(&mut times);
    println!("MEASURED a kill within a recovery: median {median:.1?} of {times:.1?}");
    cluster.nothing_lost(traffic).await?;
    loss::finish(cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_missing_three_of_four_validators_recovers_when_one_of_them_returns()
-> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(4, Timers::Short).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    traffic.wait_for_more(10, AGAIN).await?;
    let validators = cluster.validators().await?;
    let (back, gone) = (&validators[1], &validators[2..]);
    cluster.refresh().await?;
    cluster.pause(back)?;
    let mut timeline = loss::take_away(&mut cluster, gone).await?;
    wait_for_too_few(&cluster).await?;
    cluster.resume(back)?;
    loss::recovered(&cluster, gone, 4, &mut timeline).await?;
    loss::blocks_again(&mut cluster, &traffic).await?;
    cluster.nothing_lost(traffic).await?;
    loss::finish(cluster).await
}

/// Needs Prometheus and Alertmanager.
mod system {
    use super::*;

    /// Alerts of a lost quorum; Alertmanager delivers the first, which says it all.
    const ALERTS: [&str; 2] = ["AxolotlQuorumLost", "AxolotlChainHalted"];

    /// The alerts of a lost quorum fired and were resolved, and the board shows the chain.
    async fn was_reported(monitoring: &Monitoring, gateway: &JsonRpcClient) -> anyhow::Result<()> {
        monitoring.fired_and_resolved(&ALERTS).await?;
        monitoring.delivered(ALERTS[0]).await?;
        // Refusals are on the board: a nonce that was used.
        let (from, to) = (SigningAccount::dev(0), SigningAccount::dev(1).address());
        let used = from.transfer(gateway.chain_id().await?, 0, to, U256::from(2), load::FEES);
        let refused = gateway.send_raw(&used.raw).await;
        ensure!(refused.is_err(), "a used nonce was accepted");
        monitoring.check_board().await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_lost_quorum_fires_its_alerts() -> anyhow::Result<()> {
        // With the exit veto the chain would be back before any alert fires.
        let timing = json!({ "exitVetoMs": null, "minBlockIntervalMs": 0 });
        let mut cluster = Cluster::start_with_timing(4, Timers::Production, timing).await?;
        let gateway = cluster.start_gateway().await?;
        let monitoring = Monitoring::start(&cluster, gateway.url(), 4).await?;
        let (_, traffic) = lose_once(&mut cluster, 4, 2).await?;
        was_reported(&monitoring, &gateway).await?;
        cluster.nothing_lost(traffic).await?;
        loss::finish(cluster).await
    }
}

mod timed {
    use super::*;

    async fn recovers_in_time(n: usize, lost: usize, timers: Timers) -> anyhow::Result<()> {
        let median = lose_for_good(n, lost, timers).await?;
        ensure!(median <= RECOVERED, "the median is {median:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_loss_of_two_of_four_is_recovered_in_time() -> anyhow::Result<()> {
        recovers_in_time(4, 2, Timers::Production).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_loss_of_two_of_five_is_recovered_in_time() -> anyhow::Result<()> {
        recovers_in_time(5, 2, Timers::Short).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_loss_of_four_of_seven_is_recovered_in_time() -> anyhow::Result<()> {
        recovers_in_time(7, 4, Timers::Short).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn blocks_resume_in_time_when_enough_paused_validators_return_for_a_quorum()
    -> anyhow::Result<()> {
        pause_three_of_four(limit(Duration::from_secs(15))).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn two_of_four_validators_stopped_for_a_while_resume_without_a_needless_recovery()
    -> anyhow::Result<()> {
        let mut hands = Hands::start(4).await?;
        let traffic = Load::start(&hands.cluster.rpcs()?, 2).await?;
        traffic.wait_for_more(10, AGAIN).await?;
        let before: MembershipResponse = hands.cluster.get("/membership").await?;
        let validators = hands.cluster.validators().await?;
        let (gone, here) = validators.split_at(2);
        for label in gone {
            hands.stop(label).await?;
        }
        // How long they are away is what is tested: rounds fail one after the other all the while.
        wait::span(Duration::from_secs(if soak() { 600 } else { 60 })).await;
        let status: StatusResponse = hands.cluster.get("/status").await?;
        let recovery = status.recovery.as_ref().context("nothing is said")?;
        ensure!(
            recovery.survivor_count == 2 && recovery.summary.code == "lacking",
            "{}",
            words(&status)
        );
        loss::nothing_done(&hands.cluster, before.records.len(), here).await?;
        let events = hands.cluster.events().await?.into_iter();
        // The harness requests the nodes' tokens, and each request is audited.
        let is_ours = |event: &Event| event.actor.is_some() || event.code == "token_issued";
        let decided = events.filter(|event| event.kind == EventKind::Decision && !is_ours(event));
        let decided: Vec<String> = decided.map(|event| event.message).collect();
        ensure!(
            decided.len() < 20,
            "nothing new is reported again and again: {decided:?}"
        );
        let round = hands.cluster.own_status(&here[0]).await?.round;
        let begun = Instant::now();
        for label in gone {
            hands.run(label)?;
        }
        let head = hands.cluster.rpc(&here[0])?;
        let height = head.block_number().await?;
        wait::until("the next block", limit(BACK), async || {
            let now = head.block_number().await?;
            ensure!(now > height, "height {now}");
            Ok(())
        })
        .await?;
        println!(
            "MEASURED two of four started again in round {round}: a block after {:.1?}",
            begun.elapsed()
        );
        traffic.wait_for_more(10, AGAIN).await?;
        loss::nothing_done(&hands.cluster, before.records.len(), here).await?;
        hands.cluster.wait_healthy(4, AGAIN).await?;
        hands.cluster.nothing_lost(traffic).await?;
        loss::finish(hands.cluster).await
    }
}
