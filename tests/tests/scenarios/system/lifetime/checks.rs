//! What must hold whenever the faults have ended.

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{NodeStatus, Role, StatusResponse, ZONE_AT_RISK};
use axolotl_tests::agreement;

use super::{
    archive, green,
    shell::Kind,
    site::{REMOTE, Site, eventually, validators, warns},
};
use crate::system::receipt_proofs::prove;

/// Waits until the chain is whole again, and says so itself.
pub(super) async fn settled(site: &Site) -> anyhow::Result<StatusResponse> {
    let whole = async || {
        site.client.progresses().await?;
        eventually("the chain to be whole", async || {
            let status = site.status().await?;
            check_whole(site, &status)?;
            check_balance(&status)?;
            for registry in site.all(Kind::Registry) {
                site.http
                    .get(format!("{}/readyz", site.units[registry].url))
                    .send()
                    .await?
                    .error_for_status()?;
            }
            let check = site.shell.poll(&site.check_command()).await?;
            ensure!(
                check.status.success(),
                "{}",
                String::from_utf8_lossy(&check.stderr)
            );
            green::is_true(site).await?;
            Ok(status)
        })
        .await
    };
    let crashed = eventually("", async || {
        site.units
            .iter()
            .find(|unit| unit.has_crashed())
            .context("all run")
    });
    tokio::select! {
        status = whole() => status,
        lie = green::lasting_lie(site) => Err(lie),
        Ok(unit) = crashed => anyhow::bail!("{} has exited by itself", unit.name),
    }
}

/// Waits until the registry says what the nodes do.
pub(super) async fn registry_agrees(site: &Site) -> anyhow::Result<()> {
    let connect = |url: &str| JsonRpcClient::with_http_client(site.http.clone(), url);
    eventually("the registry to agree with the nodes", async || {
        agreement::check(&site.status().await?, connect).await
    })
    .await
}

fn check_whole(site: &Site, status: &StatusResponse) -> anyhow::Result<()> {
    for node in status.nodes.values() {
        let is_sound = node.is_healthy && node.is_voting == (node.role == Role::Validator);
        ensure!(
            is_sound,
            "{} is {:?}: {:?}",
            node.id,
            node.state,
            node.state_explanation
        );
    }
    ensure!(
        status.planned_work.is_empty() && status.recovery.is_none(),
        "still to do: {:?} {:?}",
        status.planned_work,
        status.recovery
    );
    ensure!(
        validators(status).len() == status.target_validators,
        "the number of validators is not the target"
    );
    ensure!(
        status.spares.ready_count == site.deployment.spares(),
        "{:?}",
        status.spares
    );
    // A replacement that was not needed is removed after a grace period, and is in no plan until then.
    ensure!(
        !site.deployment.managed
            || status.nodes.len() == status.target_validators + status.spares.ready_count,
        "surplus nodes among {:?}",
        status.nodes.keys()
    );
    ensure!(
        status.registry_replicas.len() == site.all(Kind::Etcd).len(),
        "{:?}",
        status.registry_replicas
    );
    ensure!(!warns(status, "store_degraded"), "{:?}", status.warnings);
    Ok(())
}

/// Fails while a spare could relieve a zone that holds more validators than may fail.
pub(super) fn check_balance(status: &StatusResponse) -> anyhow::Result<()> {
    let seated = validators(status);
    let beside = |node: &NodeStatus| {
        seated
            .iter()
            .filter(|other| other.zone == node.zone)
            .count()
    };
    for spare in status
        .nodes
        .values()
        .filter(|node| node.role != Role::Validator)
    {
        for validator in seated.iter().filter(|node| node.owner == spare.owner) {
            let held = beside(validator);
            ensure!(
                held <= (seated.len() - status.quorum).max(beside(spare) + 1),
                "zones are not balanced: {} should have the seat of {}",
                spare.id,
                validator.id
            );
        }
    }
    Ok(())
}

/// Checks that there is one chain with every acknowledged transaction, that its proofs verify, that its archive is intact, and
/// that every alert is resolved.
pub(super) async fn finish(mut site: Site) -> anyhow::Result<()> {
    let status = settled(&site).await?;
    ensure!(
        status.genesis_height.height().0 == site.deployment.origin,
        "the origin is {}",
        status.genesis_height
    );
    let gateway = &site.units[site.all(Kind::Gateway)[0]].url;
    for url in status
        .nodes
        .values()
        .map(|node| &node.rpc_url)
        .chain([gateway])
    {
        let node = JsonRpcClient::with_http_client(site.http.clone(), url)?;
        site.client.check(&node).await?;
        if let Some(history) = &site.history {
            eventually("the first blocks", async || history.check(&node).await).await?;
        }
    }
    let axolotl = async |line: &str| site.shell.run(&format!("{REMOTE} {line}")).await;
    for hash in site.client.samples() {
        prove(&status, hash, "", &axolotl).await?;
    }
    if site.deployment.archived {
        archive::verify(&site).await?;
    }
    // A layout without enough spares stays at risk, and must say so.
    let is_at_risk = warns(&status, ZONE_AT_RISK);
    eventually("all alerts to be resolved", async || {
        let open = site.alerts.borrow();
        ensure!(
            open.iter()
                .map(|(code, _)| code)
                .filter(|code| !site.has_bad_disks || *code != "blocks_repaired")
                .eq(is_at_risk.then_some(ZONE_AT_RISK)),
            "open are {:?}",
            *open
        );
        Ok(())
    })
    .await?;
    site.shell
        .note(&format!("passed, with {} receipts", site.client.count()));
    site.shell.has_passed = true;
    Ok(())
}
