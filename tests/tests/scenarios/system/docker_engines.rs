//! One registry, and four machines with a Docker engine and a zone each: a machine is lost, and the chain goes on; then the one
//! that holds two validators, and the chain recovers. Before and after, a zone is under maintenance.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use axolotl_common::{
    Height,
    membership::RecordKind,
    registry_api::{MembershipResponse, StatusResponse, ZoneLossEffect, ZonesStatus},
};
use axolotl_tests::{limit, machines::Machines, wait};

const REGISTRY: u8 = 9;
/// Timeout of what has no bound of its own.
const AGAIN: Duration = Duration::from_mins(2);
/// From the loss of a machine until a replacement votes: the silence alone takes `UNHEALTHY_AFTER`, 15 s.
const REPLACED: Duration = Duration::from_secs(25);
/// Twice the time after which a stopped validator is replaced.
const STOPPED: Duration = Duration::from_secs(3);
const SERVE: &str = "mkdir -p ~/axolotl && cd ~/axolotl
TLS_PORT=9443 RUNTIME=docker DOCKER_IMAGE=axolotl-node:test NODE_REGISTRY_URL=https://10.0.0.9:9443 \
DOCKER_HOSTS=a=tcp://10.0.0.1:2375,b=tcp://10.0.0.2:2375,c=tcp://10.0.0.3:2375,d=tcp://10.0.0.4:2375 \
axolotl registry serve";

/// Waits until four validators vote whose zones are as `wanted` says, and the chain has reached `height`. After a recovery
/// they report that they vote before their first block is final.
async fn until(
    machines: &Machines,
    what: &str,
    deadline: Duration,
    height: Height,
    wanted: impl Fn(&ZonesStatus) -> bool,
) -> anyhow::Result<StatusResponse> {
    wait::until(what, deadline, async || {
        let ask = "axolotl status --json --registry http://127.0.0.1:9090";
        let status = machines.run(REGISTRY, ask).await?;
        let status: StatusResponse = serde_json::from_str(&status)?;
        let voting = status.nodes.values().filter(|node| node.is_voting).count();
        let zones = status.zones.as_ref().context("no zones")?;
        let seen = format!("{voting} vote, {zones:?}, {:?}", status.planned_work);
        ensure!(voting == 4 && wanted(zones), "{seen}");
        ensure!(status.height >= height, "height {}: {seen}", status.height);
        Ok(status)
    })
    .await
}

/// Returns the number of validators in each zone, with what its loss means, the fullest last.
fn losses(zones: &ZonesStatus) -> Vec<(usize, ZoneLossEffect)> {
    let zones = zones.zones.iter();
    let mut losses: Vec<_> = zones
        .map(|z| (z.validators.len(), z.effect_of_loss))
        .collect();
    losses.sort_by_key(|(validators, _)| *validators);
    losses
}

/// Runs `axolotl maintenance`, and returns the status right after it.
async fn maintenance(machines: &Machines, words: &str) -> anyhow::Result<StatusResponse> {
    let chain = "--data-dir ~/axolotl/registry-data";
    let line = format!(
        "axolotl maintenance {words} --timeout 80s {chain} >&2 && axolotl status --json {chain}"
    );
    Ok(serde_json::from_str(&machines.run(REGISTRY, &line).await?)?)
}

/// A shutdown stops a machine's containers. In a reserved zone they keep their seats, and `end` starts them.
async fn stop_a_reserved_zone(machines: &Machines) -> anyhow::Result<()> {
    let before = maintenance(machines, "begin a").await?;
    let container = machines.docker(1, &["ps", "-q"]).await?;
    machines.docker(1, &["stop", container.trim()]).await?;
    wait::span(STOPPED).await;
    let after = maintenance(machines, "end a").await?;
    ensure!(
        after.epoch == before.epoch && after.nodes.keys().eq(before.nodes.keys()),
        "a replacement: {after:?}"
    );
    ensure!(after.nodes.values().all(|node| node.is_voting), "{after:?}");
    Ok(())
}

/// Without spares, a zone with two seats hands one to a new node on another engine.
async fn reserve_a_full_zone(machines: &Machines, status: StatusResponse) -> anyhow::Result<()> {
    let zone = status
        .zones
        .and_then(|mut all| all.zones.pop()?.zone)
        .context("no zone")?;
    // Validators vote before the registry has ended the recovery, and until then it refuses.
    let dry_run = format!("begin {zone} --dry-run");
    wait::until(&dry_run, AGAIN, || maintenance(machines, &dry_run)).await?;
    let ready = maintenance(machines, &format!("begin {zone}")).await?;
    let outside = ready
        .nodes
        .values()
        .filter(|node| node.is_voting && node.zone.as_ref() != Some(&zone));
    ensure!(outside.count() >= ready.quorum, "{:?}", ready.zones);
    maintenance(machines, &format!("end {zone}"))
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_validators_of_a_lost_machine_are_replaced_in_another_zone() -> anyhow::Result<()> {
    let mut machines = Machines::connect(&[1, 2, 3, 4, REGISTRY]).await?;
    machines.start_engines(&[1, 2, 3, 4]).await?;
    machines.start(REGISTRY, SERVE)?;
    let each = (1, ZoneLossEffect::Replacement);
    let what = "a validator in each zone";
    let before = until(&machines, what, AGAIN, Height(0), |zones| {
        zones.tolerated_zone_failures == 1 && losses(zones) == [each; 4]
    })
    .await?;
    ensure!(before.warnings.is_empty(), "{:?}", before.warnings);
    stop_a_reserved_zone(&machines).await?;

    let begun = Instant::now();
    machines.unplug(2).await?;
    let larger = (2, ZoneLossEffect::Recovery);
    let what = "a replacement in another zone";
    let next = before.height.next();
    let after = until(&machines, what, limit(REPLACED), next, |zones| {
        zones.tolerated_zone_failures == 0 && losses(zones) == [each, each, larger]
    })
    .await?;
    println!(
        "MEASURED machine lost: a replacement votes after {:.1?}",
        begun.elapsed()
    );
    let mut warnings = after.warnings.iter();
    let warns = warnings.any(|warning| warning.code == "full_zone");
    ensure!(warns, "{:?}", after.warnings);

    // The loss of the larger of three zones leaves two of four validators: no quorum, and enough to recover it.
    let zones = after.zones.context("no zones")?.zones;
    let fullest = zones
        .iter()
        .find(|zone| zone.effect_of_loss == ZoneLossEffect::Recovery);
    let name = fullest
        .and_then(|zone| zone.zone.as_ref())
        .map(ToString::to_string);
    let fullest = match name.as_deref() {
        Some("a") => 1,
        Some("c") => 3,
        Some("d") => 4,
        other => bail!("the larger zone is {other:?}"),
    };
    machines.unplug(fullest).await?;
    let what = "a block after the recovery";
    let recovered = until(&machines, what, AGAIN, after.height.next(), |zones| {
        losses(zones) == [larger; 2]
    })
    .await?;
    let ask = "curl --noproxy '*' -sSf http://127.0.0.1:9090/membership";
    let membership: MembershipResponse = serde_json::from_str(&machines.run(REGISTRY, ask).await?)?;
    let mut kinds = membership
        .records
        .iter()
        .map(|signed| signed.record.kind.clone());
    ensure!(
        kinds.any(|kind| kind == RecordKind::Recovery),
        "no recovery"
    );
    machines.plug(fullest).await?;

    // Its container ran on all the time.
    let running = machines.docker(2, &["ps", "-q"]).await?;
    ensure!(!running.is_empty(), "the lost machine runs nothing");
    machines.plug(2).await?;
    wait::until("the replaced node to be stopped", AGAIN, async || {
        let running = machines.docker(2, &["ps", "-q"]).await?;
        ensure!(running.is_empty(), "{running}");
        Ok(())
    })
    .await?;
    reserve_a_full_zone(&machines, recovered).await?;
    machines.finish().await
}
