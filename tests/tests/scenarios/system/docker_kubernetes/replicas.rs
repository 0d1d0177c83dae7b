//! The chart with registry replicas, cluster DNS and volumes that are tied to their hosts.

use std::time::Instant;

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{Role, UpgradePhase};
use axolotl_tests::{KubernetesCluster, Load, kubernetes::NEXT_RELEASE, wait};

use super::{AGAIN, MOVED, POLL, VALIDATORS, a_lost_quorum, all_vote, goes_on, replaced, without};

const VALUES: &str = "replica-values.yaml";

pub(super) async fn play(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    cluster.command(&["tied-volumes", "6"]).await?;
    cluster.command(&["store"]).await?;
    cluster.create_namespace().await?;
    let [key, token] = [("authority_key", "1"), ("admin_token", "2")]
        .map(|(name, digit)| format!("--from-literal={name}={}", digit.repeat(64)));
    cluster
        .kubectl(&["create", "secret", "generic", "registry-keys", &key, &token])
        .await?;
    cluster.deploy_chart("install", VALUES, &[]).await?;
    all_vote(cluster, AGAIN).await?;
    hosts_are_zones(cluster).await?;
    roll_the_gateways(cluster).await?;

    let voters: Vec<_> = cluster.voters().await?.into_values().collect();
    let load = Load::start(&voters, 2).await?;
    change_the_image(cluster).await?;
    goes_on(cluster, &load).await?;
    lose_the_active_replica(cluster).await?;
    goes_on(cluster, &load).await?;
    cluster.nothing_lost(load).await
}

/// Waits until each validator has its host as its zone, and the spare is ready.
async fn hosts_are_zones(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    wait::until_polling("the hosts as zones", AGAIN, POLL, async || {
        let (pods, status) = (cluster.pods_at_rest().await?, cluster.status().await?);
        let zones = status.zones.context("no zones")?.zones;
        for (label, pod) in &pods {
            let own = zones.iter().find(|one| {
                let mut seats = one.validators.iter();
                seats.any(|node| node.as_str() == label)
            });
            let zone = own.and_then(|one| one.zone.as_ref());
            ensure!(
                zone.is_some_and(|zone| zone.as_str() == pod.machine),
                "{zones:?}"
            );
        }
        let mut nodes = status.nodes.values();
        ensure!(nodes.any(|node| node.role == Role::Standby && node.is_healthy));
        Ok(())
    })
    .await
}

async fn rolled_out(cluster: &KubernetesCluster, object: &str) -> anyhow::Result<()> {
    let status = ["rollout", "status", object, "--timeout=50s"];
    wait::until_polling(object, MOVED, POLL, async || {
        cluster.kubectl(&status).await.map(drop)
    })
    .await
}

/// Calls the Service without a pause while its pods are replaced.
async fn roll_the_gateways(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    rolled_out(cluster, "deployment/gateway").await?;
    let address = [
        "get",
        "service/gateway",
        "--output=jsonpath={.spec.clusterIP}",
    ];
    let url = format!(
        "http://{}:8545/livez",
        cluster.kubectl(&address).await?.trim()
    );
    // A new connection for each of twenty calls.
    let batch = format!("{url}?[1-20]");
    let curl =
        "within 1 curl --noproxy * --fail-early -fsS --max-time 20 --header Connection:close";
    let curl: Vec<&str> = curl.split(' ').chain([batch.as_str()]).collect();
    wait::until_polling("the Service", AGAIN, POLL, async || {
        cluster.command(&curl).await
    })
    .await?;
    let refused = async {
        loop {
            if let Err(error) = cluster.command(&curl).await {
                return Ok(format!("a call through the Service failed: {error}"));
            }
        }
    };
    let rollout = async {
        let old = cluster.kubectl(&["get", "pods", "--output=name"]).await?;
        let mut gone = vec!["wait", "--for=delete", "--timeout=50s"];
        gone.extend(old.lines().filter(|pod| pod.starts_with("pod/gateway-")));
        cluster
            .kubectl(&["rollout", "restart", "deployment/gateway"])
            .await?;
        rolled_out(cluster, "deployment/gateway").await?;
        cluster.kubectl(&gone).await
    };
    without(refused, rollout).await.map(drop)
}

/// Checks that the one upgrade has ended, and that every node which runs has the new image.
async fn is_upgraded(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    let upgrade = cluster
        .status()
        .await?
        .latest_upgrade
        .context("no upgrade")?;
    ensure!(
        upgrade.phase == UpgradePhase::Completed && upgrade.target_program_or_image == NEXT_RELEASE,
        "{upgrade:?}"
    );
    let images = [
        "get",
        "pods",
        "--selector=role=validator",
        "--output=jsonpath={.items[*].spec.containers[0].image}",
    ];
    let images = cluster.kubectl(&images).await?;
    let new = images.split_whitespace().filter(|one| *one == NEXT_RELEASE);
    ensure!(new.count() >= VALIDATORS, "{images}");
    Ok(())
}

/// The rollout of the replicas makes them fail over during the upgrade.
async fn change_the_image(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    let started = Instant::now();
    let upgraded = async {
        let tag = "--set=images.node.tag=test-next";
        cluster.deploy_chart("upgrade", VALUES, &[tag]).await?;
        rolled_out(cluster, "statefulset/registry").await?;
        wait::until_polling("the upgrade", MOVED, POLL, async || {
            is_upgraded(cluster).await
        })
        .await
    };
    without(a_lost_quorum(cluster), upgraded).await?;
    println!(
        "MEASURED helm upgrade: done after {:.1?}",
        started.elapsed()
    );
    all_vote(cluster, AGAIN).await
}

async fn lose_the_active_replica(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    hosts_are_zones(cluster).await?;
    let replicas = cluster.status().await?.registry_replicas;
    let active = replicas.iter().find(|replica| replica.is_active);
    let url = &active.context("no replica is active")?.url;
    let mut pods = cluster.pods().await?.into_iter();
    let pod = pods.find(|pod| url.contains(&format!("//{}.", pod.name)));
    let host = pod.with_context(|| format!("no pod for {url}"))?.machine;
    let validators = cluster.validator_pods().await?.into_iter();
    let lost: Vec<String> = validators
        .filter_map(|(label, pod)| (pod.machine == host).then_some(label))
        .collect();
    ensure!(!lost.is_empty(), "{host} has no validator");

    let started = Instant::now();
    cluster.do_to("off", &[host]).await?;
    replaced(cluster, &lost, AGAIN).await?;
    println!(
        "MEASURED the active replica's host off, with {lost:?}: all vote after {:.1?}",
        started.elapsed()
    );

    // The successor's pod gets its label in the registry's next pass, which may follow its first vote.
    wait::until_polling("the new image everywhere", AGAIN, POLL, async || {
        is_upgraded(cluster).await
    })
    .await
}
