//! It heals itself, on local processes: failed validators are replaced, the set grows and shrinks, and
//! nothing that was acknowledged is lost. The Docker tests show the same on containers.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{AcceptedChangeResponse, EventKind, StatusResponse};
use axolotl_tests::{
    Cluster, Dice, Load, Options, checks,
    cluster::START,
    events, limit, membership,
    processes::{self, Signal},
    rounds,
    times::median,
    wait,
};
use serde_json::json;

/// A validator that was stopped is replaced by one that votes within this, in the median.
const REPLACED: Duration = Duration::from_secs(5);
/// The same where only the silence of the validator reveals it.
const REPLACED_SILENT: Duration = Duration::from_secs(25);
/// A validator that crashed votes again within this.
const BACK: Duration = Duration::from_secs(5);
/// Timeout of each wait.
const AGAIN: Duration = Duration::from_mins(1);

/// Waits until these are the validators and all of them vote.
async fn wait_validators(
    cluster: &mut Cluster,
    what: &str,
    deadline: Duration,
    holds: impl Fn(&[String]) -> bool,
) -> anyhow::Result<Vec<String>> {
    let this = &*cluster;
    let labels = wait::until(what, deadline, async || {
        let labels = this.validators().await?;
        let status: StatusResponse = this.get("/status").await?;
        ensure!(
            holds(&labels) && status.planned_work.is_empty(),
            "{labels:?}, about {:?}, decided {:?}",
            status.planned_work,
            status
                .recent_decisions
                .iter()
                .map(|event| &event.message)
                .collect::<Vec<_>>()
        );
        Ok(labels)
    })
    .await?;
    cluster.refresh().await?;
    Ok(labels)
}

/// Waits until a validator that was not among those `before` it went votes in the place of `gone`, by the
/// chain's own record; returns its label.
async fn replacement(
    cluster: &mut Cluster,
    before: &[String],
    gone: &str,
    deadline: Duration,
) -> anyhow::Result<String> {
    let labels = wait_validators(
        cluster,
        &format!("{gone} to be replaced"),
        deadline,
        |now| now.len() == before.len() && !now.iter().any(|label| label == gone),
    )
    .await?;
    let new = labels.into_iter().find(|label| !before.contains(label));
    new.with_context(|| format!("nobody new among the validators instead of {gone}"))
}

/// Waits until four processes are left: what was replaced is gone.
async fn wait_four(cluster: &Cluster) -> anyhow::Result<()> {
    wait::until("four processes", AGAIN, async || {
        let left: Vec<String> = cluster.node_processes().into_keys().collect();
        ensure!(left.len() == 4, "{left:?}");
        Ok(())
    })
    .await
}

/// Event texts of a kind, oldest first.
async fn events_of(cluster: &Cluster, kind: EventKind) -> anyhow::Result<Vec<String>> {
    let events = cluster.events().await?;
    let of_kind = events.into_iter().filter(|event| event.kind == kind);
    Ok(of_kind.map(|event| event.message).collect())
}

/// Returns the median time until the replacement votes.
async fn stop_each_validator() -> anyhow::Result<Duration> {
    let mut cluster = Cluster::start(4).await?;
    let traffic = Load::start(&cluster.rpcs()?, 4).await?;
    let mut times = Vec::new();
    for round in 0..rounds(3, 40) {
        traffic.wait_for_more(10, AGAIN).await?;
        let before = cluster.validators().await?;
        let gone = before[round % 4].clone();
        cluster.refresh().await?;
        let pid = cluster.pid(&gone)?;
        let begun = Instant::now();
        processes::signal(pid, Signal::TERM)?;
        let new = replacement(&mut cluster, &before, &gone, AGAIN).await?;
        let took = begun.elapsed();
        println!("round {round}: {gone} stopped, {new} votes after {took:.1?}");
        ensure!(
            new == format!("node{}", 5 + round),
            "one replacement for one failure, with the next number; got {new}"
        );
        times.push(took);
        traffic.follow(cluster.voters().await?);
    }
    println!("MEASURED stopped validator replaced: {times:.1?}");
    // A new node fetches every block there is: later ones take longer on a chain under load.
    times.truncate(10);
    let median = median(&mut times);
    println!("MEASURED median of the first {}: {median:.1?}", times.len());
    cluster.nothing_lost(traffic).await?;
    // Replaced nodes are gone with their data, four processes are left.
    wait_four(&cluster).await?;
    cluster.finish().await?;
    Ok(median)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_validator_in_turn_is_stopped_and_replaced() -> anyhow::Result<()> {
    stop_each_validator().await.map(drop)
}

/// A node with the join token alone is there before the registry's own replacement, and gets no seat.
#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_node_votes_only_once_it_is_approved() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let stranger = cluster.hand("stranger")?;
    cluster.start_hand(&stranger)?;
    let this = &cluster;
    wait::until("the stranger to have caught up", AGAIN, async || {
        let status: StatusResponse = this.get("/status").await?;
        let waits = status
            .planned_work
            .iter()
            .any(|notice| notice.code == "approval");
        ensure!(waits, "{:?}", status.planned_work);
        Ok(())
    })
    .await?;
    // The stranger is node5.
    for (gone, expected) in [("node2", "node6"), ("node3", "node5")] {
        if expected == "node5" {
            let approved: AcceptedChangeResponse =
                cluster.post("/nodes/node5/approve", &json!({})).await?;
            ensure!(approved.code == "approved", "{approved:?}");
        }
        cluster.refresh().await?;
        processes::signal(cluster.pid(gone)?, Signal::TERM)?;
        let this = &cluster;
        let what = format!("{expected} to vote in the place of {gone}");
        wait::until(&what, AGAIN, async || {
            let labels = this.validators().await?;
            ensure!(!labels.iter().any(|label| label == gone), "{labels:?}");
            ensure!(labels.iter().any(|label| label == expected), "{labels:?}");
            Ok(())
        })
        .await?;
    }
    cluster.finish().await
}

/// Returns the time until the replacement votes.
async fn silence_a_validator() -> anyhow::Result<Duration> {
    let mut cluster = Cluster::start(4).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    let before = cluster.validators().await?;
    let pid = cluster.pid("node3")?;
    let begun = Instant::now();
    processes::signal(pid, Signal::STOP)?;
    let new = replacement(&mut cluster, &before, "node3", AGAIN).await?;
    let took = begun.elapsed();
    println!("MEASURED silent validator replaced: {new} votes after {took:.1?}");
    let spawned = events_of(&cluster, EventKind::Spawned).await?;
    ensure!(spawned.len() == 5, "{spawned:?}");
    let acknowledged = traffic.stop().await?;
    let clients = cluster.voters().await?;
    checks::all_present(&clients, &acknowledged).await?;
    cluster.finish().await?;
    Ok(took)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_validator_is_replaced_and_returns_as_a_non_validator() -> anyhow::Result<()> {
    silence_a_validator().await.map(drop)
}

/// After each of the first two crashes, the validator must vote again within `deadline`.
async fn crash_three_times(deadline: Duration) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    for crash in 1..=2 {
        let key = cluster.key_of("node2")?;
        let begun = Instant::now();
        let next = cluster.node("node2")?.node_start_count + 1;
        cluster.kill("node2").await?;
        let this = &cluster;
        wait::until("node2 to vote again", deadline, async || {
            this.votes(&key, next).await
        })
        .await?;
        println!(
            "MEASURED crash {crash}: node2 votes again after {:.1?}",
            begun.elapsed()
        );
        cluster.wait_healthy(4, START).await?;
    }
    let before = cluster.validators().await?;
    ensure!(!before.contains(&"node5".to_owned()), "{before:?}");
    cluster.kill("node2").await?;
    let new = replacement(&mut cluster, &before, "node2", AGAIN).await?;
    ensure!(new == "node5", "{new}");
    let acknowledged = traffic.stop().await?;
    wait_four(&cluster).await?;
    checks::all_present(&cluster.voters().await?, &acknowledged).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crashed_validator_votes_again_and_one_in_a_crash_loop_is_replaced() -> anyhow::Result<()>
{
    crash_three_times(AGAIN).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_validator_set_grows_and_shrinks_under_load() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let traffic = Load::start(&cluster.rpcs()?, 4).await?;
    for target in [5, 7, 4] {
        let answer: AcceptedChangeResponse = cluster
            .post("/scale", &json!({ "target_nodes": target }))
            .await?;
        println!("scale to {target}: {}", answer.message);
        wait_validators(
            &mut cluster,
            &format!("{target} validators"),
            AGAIN,
            |now| now.len() == target,
        )
        .await?;
        traffic.wait_for_more(20, AGAIN).await?;
    }
    events::leaders_stay(&cluster.events().await?)?;
    for target in [0, 11] {
        let refused = cluster
            .post::<AcceptedChangeResponse>(
                "/scale",
                &serde_json::json!({ "target_nodes": target }),
            )
            .await;
        let why = format!("{:#}", refused.err().context("it was taken")?);
        ensure!(
            why.contains("422") && why.contains("MIN_NODES 2 to MAX_NODES 10"),
            "{why}"
        );
    }
    let acknowledged = traffic.stop().await?;
    wait_four(&cluster).await?;
    let clients = cluster.voters().await?;
    checks::all_present(&clients, &acknowledged).await?;
    checks::same_chain(&clients).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_killed_during_a_replacement_makes_one() -> anyhow::Result<()> {
    let mut dice = Dice::new("a_registry_killed_during_a_replacement_makes_one");
    let mut cluster = Cluster::start(4).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    for round in 0..rounds(4, 30) {
        let gone = cluster.validators().await?[round % 4].clone();
        cluster.refresh().await?;
        processes::signal(cluster.pid(&gone)?, Signal::TERM)?;
        let moment = dice.moment(Duration::from_millis(4_000));
        wait::span(moment).await;
        cluster.kill_registry().await?;
        cluster.restart_registry().await?;
        let labels = wait_validators(&mut cluster, "a replacement", AGAIN, |now| {
            now.len() == 4 && !now.contains(&gone)
        })
        .await?;
        println!("round {round}: {gone} stopped, registry killed after {moment:.1?}: {labels:?}");
        let expected = format!("node{}", 5 + round);
        ensure!(
            labels.contains(&expected),
            "{expected} is not among {labels:?}"
        );
        traffic.follow(cluster.voters().await?);
        wait_four(&cluster).await?;
    }
    let acknowledged = traffic.stop().await?;
    checks::all_present(&cluster.voters().await?, &acknowledged).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_cannot_run_is_retried_with_back_off() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.start_registry()?;
    cluster.wait_healthy(4, START).await?;
    // From now on what is started crashes at once.
    cluster.kill_registry().await?;
    let broken = [("NODE_BINARY".to_owned(), "/bin/false".to_owned())];
    cluster.start_registry_with(&broken)?;
    cluster.wait_healthy(4, START).await?;
    let begun = Instant::now();
    processes::signal(cluster.pid("node4")?, Signal::TERM)?;
    let this = &cluster;
    let watched = Duration::from_secs(if axolotl_tests::soak() { 120 } else { 15 });
    wait::until("three starts that failed", AGAIN, async || {
        let exits = events_of(this, EventKind::Exited).await?;
        ensure!(exits.len() >= 3, "{exits:?}");
        Ok(())
    })
    .await?;
    let status: axolotl_common::registry_api::StatusResponse = cluster.get("/status").await?;
    ensure!(
        status
            .planned_work
            .iter()
            .any(|waits| waits.field("node") == Some(&"node5".into())),
        "a start that fails again and again is visible: {:?}",
        status.planned_work
    );
    wait::span(watched.saturating_sub(begun.elapsed())).await;
    let exits = events_of(&cluster, EventKind::Exited).await?;
    println!("{} starts in {:.0?}", exits.len(), begun.elapsed());
    ensure!(exits.len() <= 5, "a storm: {exits:?}");
    ensure!(
        exits.iter().all(|exit| exit.starts_with("node5")),
        "one replacement only: {exits:?}"
    );
    cluster.finish().await
}

/// Validators are killed, stopped and paused, and others wished for, one after the other and without waiting until the
/// last thing has healed.
#[tokio::test(flavor = "multi_thread")]
async fn random_faults_and_scaling_lose_no_transaction() -> anyhow::Result<()> {
    let mut dice = Dice::new("random_faults_and_scaling_lose_no_transaction");
    let mut cluster = Cluster::start(4).await?;
    let traffic = Load::start(&cluster.rpcs()?, 4).await?;
    let (begun, mut faults) = (Instant::now(), 0);
    while begun.elapsed() < Duration::from_secs(rounds(30, 300) as u64) {
        cluster.refresh().await?;
        let validators = cluster.validators().await?;
        let chosen = validators[dice.below(validators.len() as u64) as usize].clone();
        // One that ended a moment ago has no process until the registry has started it again.
        let pid = cluster
            .pid(&chosen)
            .ok()
            .filter(|pid| processes::is_alive(*pid));
        let what = match (dice.below(5), pid) {
            (0 | 1, Some(pid)) => {
                processes::signal(pid, Signal::KILL)?;
                "killed"
            }
            (2, Some(pid)) => {
                processes::signal(pid, Signal::TERM)?;
                "stopped"
            }
            (3, Some(pid)) => {
                processes::signal(pid, Signal::STOP)?;
                wait::span(dice.moment(Duration::from_secs(20))).await;
                // It may have been replaced meanwhile.
                if processes::is_alive(pid) {
                    processes::signal(pid, Signal::CONT)?;
                }
                "paused"
            }
            _ => {
                let target = 4 + dice.below(3);
                let wish = serde_json::json!({ "target_nodes": target });
                let answer: AcceptedChangeResponse = cluster.post("/scale", &wish).await?;
                println!("{:.1?}: {}", begun.elapsed(), answer.message);
                continue;
            }
        };
        faults += 1;
        println!("{:.1?}: {chosen} {what}", begun.elapsed());
        traffic.wait_for_more(5, 2 * AGAIN).await?;
        traffic.follow(cluster.voters().await?);
    }
    let wish = serde_json::json!({ "target_nodes": 4 });
    cluster
        .post::<AcceptedChangeResponse>("/scale", &wish)
        .await?;
    membership::wait_at_rest(2 * AGAIN, async || cluster.get("/status").await).await?;
    let acknowledged = traffic.stop().await?;
    println!(
        "MEASURED {faults} faults, {} transfers acknowledged",
        acknowledged.len()
    );
    let clients = cluster.voters().await?;
    ensure!(clients.len() == 4, "{} validators", clients.len());
    checks::all_present(&clients, &acknowledged).await?;
    checks::same_chain(&clients).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_validator_that_is_killed_on_request_comes_back() -> anyhow::Result<()> {
    let cluster = Cluster::start(4).await?;
    let key = cluster.key_of("node3")?;
    let path = "/nodes/node3/kill";
    let (status, code) = cluster.refused(path, &json!({}), None).await?;
    ensure!((status, code.as_str()) == (401, "admin_token"), "{code}");
    let answer: AcceptedChangeResponse = cluster.post(path, &json!({})).await?;
    ensure!(answer.code == "kill_requested", "{answer:?}");
    let this = &cluster;
    wait::until("node3 to vote in its second start", AGAIN, async || {
        this.votes(&key, 2).await
    })
    .await?;
    let exits = events_of(&cluster, EventKind::Exited).await?;
    ensure!(
        exits.iter().any(|text| text.contains("signal 9")),
        "{exits:?}"
    );
    cluster.finish().await
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stopped_validator_is_replaced_in_time() -> anyhow::Result<()> {
        let median = stop_each_validator().await?;
        ensure!(median <= limit(REPLACED), "the median is {median:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_silent_validator_is_replaced_in_time() -> anyhow::Result<()> {
        let took = silence_a_validator().await?;
        ensure!(took <= limit(REPLACED_SILENT), "it took {took:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_crashed_validator_votes_again_in_time() -> anyhow::Result<()> {
        crash_three_times(limit(BACK)).await
    }
}
