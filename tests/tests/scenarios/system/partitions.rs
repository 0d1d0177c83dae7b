//! A network that falls apart, between machines with an address each: blocks on one side at most, and none
//! where a quorum lives that only the registry can reach. And validators whose votes are late, or lost.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use axolotl_common::{
    Epoch, Hash, Height,
    registry_api::{NodeSelfStatus, Role, StatusResponse},
};
use axolotl_tests::{limit, machines::Machines, rounds, soak, wait};

/// Timeout of each wait.
const AGAIN: Duration = Duration::from_secs(90);
const REGISTRY: u8 = 9;
/// Delay of a far validator's packets in each direction, and the share of them that is lost.
const FAR: (Duration, f64) = (Duration::from_millis(150), 0.05);
/// Way from the zone of each of four validators to the middle of the network, in milliseconds: the first one has a round
/// trip of 40, 80 and 120 ms to the others.
const ZONES: [u64; 4] = [0, 20, 40, 60];
/// Share of packets that zones lose.
const ZONE_LOSS: f64 = 0.01;
/// A transfer is final within so many round trips to the nearest quorum: one and a half are needed.
const ROUND_TRIPS: f64 = 2.5;
/// The next block comes within this after the leader's zone is lost.
const ZONE_LOST: Duration = Duration::from_secs(3);
/// Time between two transfers while a validator is far away. The account that sends them has ether for 10,000.
const PAUSE: Duration = Duration::from_secs(1);
/// A validator whose votes are lost is replaced within this.
const REPLACED: Duration = Duration::from_secs(45);
const SERVE: &str = "mkdir -p ~/axolotl && cd ~/axolotl
BIND_ADDR=0.0.0.0 INSECURE_HTTP=true RUNTIME=none GENESIS_NODES=4 axolotl registry serve";
const JOIN: &str = "mkdir -p ~/axolotl && cd ~/axolotl
scp 10.0.0.9:axolotl/registry-data/join_token .";
const RUN: &str = "cd ~/axolotl
NODE_ID=node$K BIND_ADDR=0.0.0.0 ADVERTISE_ADDR=10.0.0.$K REGISTRY_URL=http://10.0.0.9:9090 \
JOIN_TOKEN_FILE=join_token axolotl node";
const SEND: &str = "axolotl send --dev 0 0x000000000000000000000000000000000000dEaD 1ether";
const BENCH: &str =
    "axolotl bench --rate 3 --duration 8s --senders 4 --rpc http://127.0.0.1:8545 --json";
const BALANCE: &str = "axolotl balance 0x000000000000000000000000000000000000dEaD";

/// Starts a node on each of these machines, and has the operator approve them.
async fn join(machines: &mut Machines, numbers: &[u8]) -> anyhow::Result<()> {
    for number in numbers {
        machines.until(*number, JOIN, AGAIN).await?;
        machines.start(*number, RUN)?;
    }
    let labels: Vec<String> = numbers.iter().map(|n| format!("node{n}")).collect();
    let approve = format!(
        "cd ~/axolotl && axolotl nodes approve {} --no-wait",
        labels.join(" ")
    );
    machines.until(REGISTRY, &approve, AGAIN).await?;
    for number in numbers {
        let ready = "axolotl health --ready";
        machines.until(*number, ready, AGAIN).await?;
    }
    Ok(())
}

/// A registry, and four validators.
async fn four(others: &[u8]) -> anyhow::Result<Machines> {
    let numbers = [&[1, 2, 3, 4, REGISTRY], others].concat();
    let mut machines = Machines::connect(&numbers).await?;
    machines.start(REGISTRY, SERVE)?;
    join(&mut machines, &[1, 2, 3, 4]).await?;
    machines.run(1, SEND).await?;
    Ok(machines)
}

/// What the registry says.
async fn status(machines: &Machines) -> anyhow::Result<StatusResponse> {
    let ask = "axolotl status --json --registry http://127.0.0.1:9090";
    Ok(serde_json::from_str(&machines.run(REGISTRY, ask).await?)?)
}

/// What a node says of itself.
async fn own(machines: &Machines, number: u8) -> anyhow::Result<NodeSelfStatus> {
    let ask = "curl --silent --fail http://127.0.0.1:8080/status";
    Ok(serde_json::from_str(&machines.run(number, ask).await?)?)
}

async fn wait_role(machines: &Machines, label: &str, role: Role) -> anyhow::Result<()> {
    wait::until(&format!("{label} as {role:?}"), AGAIN, async || {
        let status = status(machines).await?;
        let node = status.nodes.values().find(|node| node.id.as_str() == label);
        let node = node.with_context(|| format!("no {label}"))?;
        ensure!(node.is_healthy && node.role == role, "{node:?}");
        Ok(())
    })
    .await
}

/// Waits until all of these have one head, and so many transfers in it.
async fn agree(machines: &Machines, numbers: &[u8], transfers: u32) -> anyhow::Result<Height> {
    let what = format!("one head with {transfers} transfers");
    wait::until(&what, AGAIN, async || {
        let mut heads: Vec<(u8, Height, Option<Hash>)> = Vec::new();
        for number in numbers {
            let own = own(machines, *number).await?;
            heads.push((*number, own.height, own.head_hash));
        }
        let (_, height, head) = heads[0];
        let same = heads
            .iter()
            .all(|(_, h, hash)| (*h, *hash) == (height, head));
        ensure!(same, "{heads:?}");
        for number in numbers {
            let said = machines.run(*number, BALANCE).await?;
            let words: Vec<&str> = said.split_whitespace().collect();
            let there = words.join(" ").contains(&format!("dEaD 0 {transfers}"));
            ensure!(there, "{number}: {said}");
        }
        Ok(height)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_even_network_split_only_the_registrys_side_continues_and_the_other_rejoins()
-> anyhow::Result<()> {
    let mut machines = four(&[5, 6]).await?;
    join(&mut machines, &[5, 6]).await?;
    for label in ["node5", "node6"] {
        wait_role(&machines, label, Role::Standby).await?;
    }
    machines.split(&[3, 4]).await?;
    // What was on its way when the network was split has arrived or is lost by then.
    wait::span(Duration::from_secs(2)).await;
    let before = [own(&machines, 3).await?, own(&machines, 4).await?];
    wait::until("a recovery on the registry's side", AGAIN, async || {
        let status = status(&machines).await?;
        let voting = status.nodes.values().filter(|node| node.is_voting);
        let labels: Vec<&str> = voting.map(|node| node.id.as_str()).collect();
        let expected = ["node1", "node2", "node5", "node6"];
        ensure!(
            status.epoch > Epoch(0) && labels == expected,
            "{labels:?}: {:?}",
            status.recovery
        );
        Ok(())
    })
    .await?;
    machines.run(1, SEND).await?;
    // The other side goes on with nothing, however long it is left.
    wait::span(Duration::from_secs(15)).await;
    for (number, before) in [3, 4].into_iter().zip(before) {
        let now = own(&machines, number).await?;
        ensure!(
            (now.height, now.head_hash, now.epoch) == (before.height, before.head_hash, Epoch(0)),
            "{number} went from {before:?} to {now:?}"
        );
    }
    machines.unite().await?;
    agree(&machines, &[1, 2, 3, 4, 5, 6], 2).await?;
    machines.run(3, SEND).await?;
    let height = agree(&machines, &[1, 2, 3, 4, 5, 6], 3).await?;
    println!("all agree at {height}");
    for label in ["node3", "node4"] {
        wait_role(&machines, label, Role::Standby).await?;
    }
    machines.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn validators_cut_off_from_each_other_but_not_from_the_registry_trigger_no_recovery()
-> anyhow::Result<()> {
    let machines = four(&[]).await?;
    machines.part(&[1, 2, 3, 4], true).await?;
    machines.run(1, &format!("{SEND} --no-wait")).await?;
    wait::until("a warning about it", AGAIN, async || {
        let status = status(&machines).await?;
        let recovery = status.recovery.as_ref().context("nothing is said")?;
        ensure!(recovery.summary.code == "no_blocks", "{recovery:?}");
        Ok(())
    })
    .await?;
    // Longer than any veto: nothing may be sealed or signed in it.
    wait::span(Duration::from_secs(20)).await;
    for number in 1..=4 {
        let own = own(&machines, number).await?;
        ensure!(
            own.sealed_epoch.is_none() && own.epoch == Epoch(0),
            "{own:?}"
        );
    }
    ensure!(
        status(&machines).await?.epoch == Epoch(0),
        "a record was signed"
    );
    machines.part(&[1, 2, 3, 4], false).await?;
    let height = agree(&machines, &[1, 2, 3, 4], 2).await?;
    println!("all agree at {height}");
    machines.finish().await
}

/// Sends a transfer, which is final when this returns, and gives the labels of the validators that vote.
async fn voters_after_a_block(
    machines: &Machines,
) -> anyhow::Result<(StatusResponse, Vec<String>)> {
    machines.run(1, SEND).await?;
    let status = status(machines).await?;
    let voting = status.nodes.values().filter(|node| node.is_voting);
    let labels = voting.map(|node| node.id.to_string()).collect();
    Ok((status, labels))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_far_validator_keeps_its_seat_and_one_whose_votes_are_lost_does_not() -> anyhow::Result<()>
{
    let mut machines = four(&[5, 6]).await?;
    join(&mut machines, &[5, 6]).await?;
    for label in ["node5", "node6"] {
        wait_role(&machines, label, Role::Standby).await?;
    }

    // 300 ms to it and back: its signature comes too late for every certificate.
    machines.move_away(3, FAR.0, FAR.1).await?;
    let (begun, far_for) = (Instant::now(), rounds(35, 3_600));
    let (mut transfers, mut doubts) = (0, 0);
    while begun.elapsed() < Duration::from_secs(far_for as u64) {
        let (status, voting) = voters_after_a_block(&machines).await?;
        transfers += 1;
        // A heartbeat or some votes may be late for a moment.
        doubts += usize::from(voting != ["node1", "node2", "node3", "node4"]);
        ensure!(
            status.epoch == Epoch(0),
            "after {:?}: {voting:?} vote in epoch {}: {:?}",
            begun.elapsed(),
            status.epoch,
            status.recent_decisions
        );
        wait::span(PAUSE).await;
    }
    println!(
        "MEASURED {transfers} transfers in {far_for} s with a far validator: it keeps its seat; {doubts} times not all \
         were shown to vote"
    );
    ensure!(10 * doubts <= transfers, "{doubts} of {transfers} times");

    // The registry hears it, and nobody else does.
    machines.cut_from(4, &[1, 2, 3, 5, 6]).await?;
    let begun = Instant::now();
    wait::until("another node in the place of node4", AGAIN, async || {
        let (status, voting) = voters_after_a_block(&machines).await?;
        let expected = [
            ["node1", "node2", "node3", "node5"],
            ["node1", "node2", "node3", "node6"],
        ];
        ensure!(
            status.epoch == Epoch(1) && expected.iter().any(|labels| voting == labels),
            "{voting:?} vote in epoch {}; about {:?}",
            status.epoch,
            status.planned_work
        );
        Ok(())
    })
    .await?;
    let took = begun.elapsed();
    println!("MEASURED the votes of node4 are lost: it is replaced after {took:.1?}");
    ensure!(took <= limit(REPLACED), "{took:.1?}");
    if soak() {
        // The cause is where both run: its successor is mute, too, and nobody follows it.
        let (_, voting) = voters_after_a_block(&machines).await?;
        let successor = if voting.contains(&"node5".to_owned()) {
            5
        } else {
            6
        };
        machines
            .cut_from(successor, &[1, 2, 3, 4, 11 - successor])
            .await?;
        wait::until("an alert", AGAIN, async || {
            let (status, _) = voters_after_a_block(&machines).await?;
            let mut alerts = status.warnings.iter();
            let is_raised = alerts.any(|warning| warning.code == "same_symptom");
            ensure!(
                is_raised,
                "{:?}: {:?}",
                status.warnings,
                status.planned_work
            );
            Ok(())
        })
        .await?;
        // Longer than the time after which the first one was replaced.
        wait::span(AGAIN).await;
        let (status, _) = voters_after_a_block(&machines).await?;
        ensure!(status.epoch == Epoch(1), "{:?}", status.recent_decisions);
        println!(
            "MEASURED the votes of its successor are lost, too: an alert, and no other replacement"
        );
    }
    machines.finish().await
}

/// Returns the machine of the validator that leads.
async fn leader(machines: &Machines) -> anyhow::Result<u8> {
    let leader = own(machines, 1).await?.head_block_builder;
    for number in 1..=4 {
        if Some(own(machines, number).await?.public_key) == leader {
            return Ok(number);
        }
    }
    anyhow::bail!("none of the four is {leader:?}")
}

/// The round trip from a zone to the last validator of the nearest quorum, in milliseconds: to the second of the others.
fn to_quorum(zone: usize) -> u64 {
    let others = (0..ZONES.len()).filter(|other| *other != zone);
    let mut ways: Vec<u64> = others
        .map(|other| 2 * (ZONES[zone] + ZONES[other]))
        .collect();
    ways.sort_unstable();
    ways[1]
}

#[tokio::test(flavor = "multi_thread")]
async fn four_zones_are_fast_and_continue_without_the_leaders_zone() -> anyhow::Result<()> {
    let mut machines = four(&[]).await?;
    for (number, one_way) in (1..).zip(ZONES).filter(|(_, way)| *way > 0) {
        let one_way = Duration::from_millis(one_way);
        machines.move_away(number, one_way, ZONE_LOSS).await?;
    }
    let expected = to_quorum(0);
    wait::until(
        "round trips measured by the first zone",
        AGAIN,
        async || {
            machines.run(1, SEND).await?;
            let own = own(&machines, 1).await?;
            let measured = own
                .validator_latencies
                .iter()
                .filter_map(|l| l.round_trip_us);
            let far = measured.filter(|us| *us >= expected * 1_000).count();
            ensure!(far == 2, "{:?}", own.validator_latencies);
            Ok(())
        },
    )
    .await?;

    let leads = leader(&machines).await?;
    let report = machines.run(leads, BENCH).await?;
    let report: serde_json::Value = serde_json::from_str(&report)?;
    let p50 = report["final_ms"]["p50"].as_f64();
    let p50 = p50.with_context(|| format!("nothing is final: {report}"))?;
    let round_trip = to_quorum(usize::from(leads) - 1);
    println!("MEASURED zone {leads} leads, {round_trip} ms from a quorum: p50 {p50:.0} ms");
    let bound = Duration::from_millis(round_trip).mul_f64(ROUND_TRIPS);
    ensure!(p50 <= limit(bound).as_secs_f64() * 1_000.0, "{report}");

    let others: Vec<u8> = (1..=4).filter(|number| *number != leads).collect();
    machines
        .cut_from(leads, &[&others[..], &[REGISTRY]].concat())
        .await?;
    let begun = Instant::now();
    machines.run(others[0], SEND).await?;
    let took = begun.elapsed();
    println!("MEASURED the leader's zone is lost: next transfer final after {took:.1?}");
    ensure!(took <= limit(ZONE_LOST), "{took:.1?}");
    machines.finish().await
}

/// The bench fails when a transfer that was accepted does not become final.
#[tokio::test(flavor = "multi_thread")]
async fn distant_validators_finalise_all_of_a_load() -> anyhow::Result<()> {
    let (round_trips, rates, seconds): (&[u64], &[u32], _) = match soak() {
        true => (&[0, 50, 150], &[2, 500, 1_500], 10),
        false => (&[150], &[100], 2),
    };
    for round_trip in round_trips {
        let mut machines = four(&[]).await?;
        // A packet passes the cables of two machines.
        let one_way = Duration::from_millis(*round_trip) / 4;
        for number in (1..=4).filter(|_| *round_trip > 0) {
            machines.move_away(number, one_way, ZONE_LOSS / 2.0).await?;
        }
        for rate in rates {
            let bench = format!(
                "axolotl bench --rate {rate} --duration {seconds}s --rpc http://127.0.0.1:8545 --json"
            );
            let report = machines.run(leader(&machines).await?, &bench).await?;
            let report: serde_json::Value = serde_json::from_str(&report)?;
            let figure = |path| {
                let found = report.pointer(path).and_then(serde_json::Value::as_f64);
                found.with_context(|| format!("no {path} in {report}"))
            };
            println!(
                "MEASURED round trip of {round_trip} ms, {rate} transfers a second: {:.0} finalised, p50 {:.0} ms, p99 {:.0} ms",
                figure("/finalised_per_s")?,
                figure("/final_ms/p50")?,
                figure("/final_ms/p99")?
            );
        }
        let status = status(&machines).await?;
        ensure!(status.epoch == Epoch(0), "{:?}", status.recent_decisions);
        machines.finish().await?;
    }
    Ok(())
}
