//! One of four clocks is wrong, and is set while the chain runs. docs/disasters.md says what happens then.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use axolotl_common::registry_api::{NodeState, StatusResponse};
use axolotl_tests::{Hands, Load, checks, clock::Clock, monitoring::Monitoring, wait};

/// Timeout of each wait.
const AGAIN: Duration = Duration::from_mins(1);
/// The clock that is wrong.
const WRONG: &str = "node4";
/// How far it is ahead, one setting after the other, seconds: 10 s, 10 minutes, a day, then set back.
const SETTINGS: [i64; 6] = [10, 600, 86_400, -10, -600, -86_400];
/// Furthest that a block may be ahead of the true time, seconds.
const AHEAD_MAX: u64 = 15;
/// Transfers that become final by each setting.
const TRANSFERS: usize = 20;

/// Lets the node with the wrong clock lead: nobody votes for the blocks of a leader whose clock is ahead.
async fn lead(hands: &mut Hands, traffic: &Load) -> anyhow::Result<()> {
    loop {
        let leader = hands.cluster.leader().await?;
        if leader == WRONG {
            return Ok(());
        }
        hands.stop(&leader).await?;
        traffic.wait_for_more(1, AGAIN).await?;
        hands.run(&leader)?;
        votes(hands, &leader).await?;
    }
}

/// Waits until a node that was started again votes.
async fn votes(hands: &Hands, label: &str) -> anyhow::Result<()> {
    let key = hands.cluster.key_of(label)?;
    wait::until(&format!("{label} to vote"), AGAIN, async || {
        hands.cluster.votes(&key, 2).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_clock_of_four_may_say_anything() -> anyhow::Result<()> {
    let mut hands = Hands::start(4).await?;
    let monitoring = Monitoring::of_registry(&hands.cluster.registry_url(), 4).await?;
    let clock = Clock::new(hands.cluster.home().join("clock"))?;
    hands.stop(WRONG).await?;
    hands.run_by(&clock, WRONG)?;
    votes(&hands, WRONG).await?;
    let nodes = hands.cluster.rpcs()?;
    let traffic = Load::start(&nodes[..3], 2).await?;
    lead(&mut hands, &traffic).await?;

    let mut last = 0;
    for ahead in SETTINGS {
        clock.set(ahead)?;
        traffic.wait_for_more(TRANSFERS, AGAIN).await?;
        let time = nodes[0].latest_block().await?.timestamp;
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        println!("MEASURED clock {ahead} s ahead: a block of {time} at {now}");
        ensure!(
            time >= last && time <= now + AHEAD_MAX,
            "{time} after {last}"
        );
        last = time;
    }

    monitoring.fired(&["AxolotlClockSkew"]).await?;
    // The registry refuses the calls of a node that is a day behind; it follows the chain.
    wait::until("the registry to miss the node", AGAIN, async || {
        let status: StatusResponse = hands.cluster.get("/status").await?;
        let node = status.nodes.values().find(|node| node.id.as_str() == WRONG);
        let state = node.map(|node| node.state);
        ensure!(state == Some(NodeState::Unreachable), "{state:?}");
        Ok(())
    })
    .await?;
    checks::reach(&nodes[3], nodes[0].block_number().await?).await?;

    // Nothing has to be restarted.
    clock.set(0)?;
    votes(&hands, WRONG).await?;
    let acknowledged = traffic.stop().await?;
    checks::all_present(&nodes, &acknowledged).await?;
    checks::same_chain(&nodes).await?;
    hands.cluster.finish().await
}

/// A spare node is there, so a registry that believed its clock could replace somebody.
#[tokio::test(flavor = "multi_thread")]
async fn a_registry_with_a_wrong_clock_replaces_nobody() -> anyhow::Result<()> {
    let mut hands = Hands::start(4).await?;
    hands.run("node5")?;
    hands.cluster.wait_healthy(5, AGAIN).await?;
    let first = hands.cluster.validators().await?;
    let clock = Clock::new(hands.cluster.home().join("clock"))?;
    hands.cluster.kill_registry().await?;
    hands.cluster.start_registry_by(&clock)?;
    hands.cluster.wait_healthy(5, AGAIN).await?;
    let traffic = Load::start(&hands.cluster.rpcs()?, 2).await?;

    for ahead in [86_400, -86_400] {
        clock.set(ahead)?;
        hands.cluster.wait_healthy(0, AGAIN).await?;
        traffic.wait_for_more(TRANSFERS, AGAIN).await?;
        clock.set(0)?;
        hands.cluster.wait_healthy(5, AGAIN).await?;
        traffic.wait_for_more(TRANSFERS, AGAIN).await?;
        let now = hands.cluster.validators().await?;
        ensure!(now == first, "{now:?} in place of {first:?}");
    }
    hands.cluster.nothing_lost(traffic).await?;
    hands.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_started_with_its_clock_ahead_heals_once_the_clock_is_set_back()
-> anyhow::Result<()> {
    let mut hands = Hands::start(4).await?;
    let clock = Clock::new(hands.cluster.home().join("clock"))?;
    clock.set(3_600)?;
    hands.cluster.kill_registry().await?;
    hands.cluster.start_registry_by(&clock)?;
    hands.cluster.wait_healthy(0, AGAIN).await?;

    clock.set(0)?;
    hands.cluster.wait_healthy(4, AGAIN).await?;

    // A new node is heard too, and takes the seat of one that stops.
    hands.run("node5")?;
    hands.cluster.wait_healthy(5, AGAIN).await?;
    hands.stop(WRONG).await?;
    let successor = hands.cluster.key_of("node5")?;
    wait::until("node5 to vote", AGAIN, || {
        hands.cluster.votes(&successor, 1)
    })
    .await?;
    hands.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_continue_after_all_clocks_were_ahead() -> anyhow::Result<()> {
    let mut hands = Hands::start(4).await?;
    let (clock, nodes) = (
        Clock::new(hands.cluster.home().join("clock"))?,
        hands.cluster.rpcs()?,
    );
    for label in hands.cluster.labels()? {
        hands.stop(&label).await?;
        let node = hands.node(&label)?;
        hands.cluster.start_hand_by(&node, &clock)?;
        votes(&hands, &label).await?;
    }
    let traffic = Load::start(&nodes, 2).await?;
    for ahead in [365 * 86_400, 0] {
        clock.set(ahead)?;
        traffic.wait_for_more(TRANSFERS, AGAIN).await?;
    }
    wait::until("a warning", AGAIN, async || {
        let status: StatusResponse = hands.cluster.get("/status").await?;
        ensure!(
            status
                .warnings
                .iter()
                .any(|one| one.code == "head_in_future"),
            "{:?}",
            status.warnings
        );
        Ok(())
    })
    .await?;
    let monitoring = Monitoring::of_registry(&hands.cluster.registry_url(), 4).await?;
    monitoring.fired(&["AxolotlHeadInFuture"]).await?;
    checks::all_present(&nodes, &traffic.stop().await?).await?;
    hands.cluster.finish().await
}
