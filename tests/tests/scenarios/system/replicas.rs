//! Registry replicas on three machines, set up by tests/recipes/replicas.md, fail under load. A long run prints the times.

mod site;

use std::time::{Duration, Instant};

use anyhow::ensure;
use axolotl_tests::{processes::Signal, rounds, times::median};

use self::site::{HEALED, REPLICAS, Site};

fn report(what: &str, times: &[Duration]) {
    println!(
        "MEASURED {what}: median {:.1?} of {times:.1?}",
        median(&mut times.to_vec())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_takes_over_and_the_old_replica_does_no_harm() -> anyhow::Result<()> {
    let site = Site::start(&[4, 4, 4, 4]).await?;
    for fault in ["killed", "paused", "cut off"] {
        let mut times = Vec::new();
        for _ in 0..rounds(1, 3) {
            let old = site.await_replicas().await?;
            let began = Instant::now();
            match fault {
                "killed" => site.kill(old, "registry").await?,
                "paused" => drop(site.machines.signal(old, "registry", Signal::STOP)?),
                _ => site.machines.unplug(old).await?,
            }
            site.await_successor_of(old).await?;
            times.push(began.elapsed());
            site.await_healthy(old % 3 + 1).await?;
            match fault {
                "killed" => site.launch(old, "registry")?,
                "paused" => drop(site.machines.signal(old, "registry", Signal::CONT)?),
                _ => site.machines.plug(old).await?,
            }
            // It forwards again, so it has stepped down.
            site.await_healthy(old).await?;
        }
        report(
            &format!("active replica {fault}, until another one acts"),
            &times,
        );
    }
    let status = site.await_healthy(1).await?;
    ensure!(status.epoch.0 == 0, "a validator was replaced: {status:?}");
    site.finish(4).await
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_go_on_and_healing_waits_while_etcd_has_no_quorum() -> anyhow::Result<()> {
    let site = Site::start(&[4, 4, 4, 4, 4]).await?;
    site.await_replicas().await?;
    site.kill(1, "etcd").await?;
    site.kill(2, "etcd").await?;
    for machine in REPLICAS {
        let refused = "curl -s localhost:9090/status | grep 'no_active_registry.*no quorum'
            curl -s localhost:9090/metrics | grep -x 'axolotl_registry_store_available 0'";
        site.machines.until(machine, refused, HEALED).await?;
    }
    site.kill(4, "node1").await?;
    site.await_receipt(4).await?;
    let alerts = "test $(grep -c 'firing.*store_unavailable' alerts) -ge 3";
    site.machines.until(4, alerts, HEALED).await?;

    let began = Instant::now();
    site.launch(1, "etcd")?;
    let replaced = "curl -sf localhost:9090/status | jq -e '.nodes.node5.voting'";
    site.machines.until(3, replaced, HEALED).await?;
    println!(
        "MEASURED etcd has a quorum again, until a failed validator is replaced: {:.1?}",
        began.elapsed()
    );
    site.finish(4).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_is_lost_with_the_active_replica_and_two_validators() -> anyhow::Result<()> {
    let mut times = Vec::new();
    for _ in 0..rounds(1, 3) {
        let site = Site::start(&[1, 1, 2, 3, 2, 3]).await?;
        // Machine 1 started first, but a stall may have cost it the term.
        while let other @ 2.. = site.await_replicas().await? {
            site.kill(other, "registry").await?;
            site.await_successor_of(other).await?;
            site.launch(other, "registry")?;
        }
        site.await_receipt(3).await?;
        let began = Instant::now();
        // No connection is closed: the others only notice silence.
        site.machines.unplug(1).await?;
        site.kill(1, "").await?;
        let recovered = "curl -sf localhost:9090/status | jq -e '.epoch > 0'";
        site.machines.until(3, recovered, HEALED).await?;
        site.await_receipt(3).await?;
        times.push(began.elapsed());
        site.finish(3).await?;
    }
    report("machine lost, until the next receipt", &times);
    Ok(())
}
