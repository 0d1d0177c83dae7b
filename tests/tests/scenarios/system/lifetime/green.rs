//! Compares a passing `status --check --strict` with what the nodes and the client know.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{NodeSelfStatus, StatusResponse, ZoneLossEffect};
use serde_json::json;

use super::{members, shell::Kind, site::Site};

const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// For how long the check may pass wrongly (docs/monitoring.md).
const DETECTION_TIME: Duration = Duration::from_secs(30);

/// Returns once the check has passed wrongly for too long.
pub(super) async fn lasting_lie(site: &Site) -> anyhow::Error {
    let (mut ticks, mut wrong_since) = (tokio::time::interval(CHECK_INTERVAL), None);
    loop {
        ticks.tick().await;
        match is_true(site).await {
            Ok(()) => wrong_since = None,
            Err(fault)
                if wrong_since.get_or_insert_with(Instant::now).elapsed() > DETECTION_TIME =>
            {
                return fault.context("the strict check passes");
            }
            Err(_) => {}
        }
    }
}

/// Fails if the check passes although a seat is empty, a receipt is missing, or a tolerated failure would halt the chain.
/// The same goes for each member's own check.
pub(super) async fn is_true(site: &Site) -> anyhow::Result<()> {
    for member in members::with_spares(site) {
        member.is_check_true(site).await?;
    }

    let check = site
        .shell
        .poll(&format!("{} --strict --json", site.check_command()))
        .await?;
    if !check.status.success() {
        return Ok(());
    }
    let status: StatusResponse = serde_json::from_slice(&check.stdout)?;
    let mut voting = Vec::new();
    for node in status.nodes.values() {
        let own = JsonRpcClient::with_http_client(site.http.clone(), &node.rpc_url)?
            .get::<NodeSelfStatus>("axolotl_status", json!([]))
            .await;
        voting.extend(
            own.is_ok_and(|own| own.is_voting && own.epoch >= status.epoch)
                .then_some(&node.id),
        );
    }
    ensure!(
        voting.len() >= status.target_validators,
        "only {voting:?} vote"
    );

    let zones = status
        .zones
        .iter()
        .flat_map(|all| &all.zones)
        .map(|zone| (zone.effect_of_loss, &zone.validators));
    for (loss, lost) in status
        .healing_readiness
        .loss_forecasts
        .iter()
        .map(|one| (one.effect_of_loss, &one.assumed_lost_nodes))
        .chain(zones)
    {
        let left = voting.iter().filter(|node| !lost.contains(node)).count();
        ensure!(
            (loss == ZoneLossEffect::Replacement) == (left >= status.quorum),
            "{loss:?} without {lost:?}, while {voting:?} vote"
        );
    }

    let gateway = JsonRpcClient::with_http_client(
        site.http.clone(),
        &site.units[site.all(Kind::Gateway)[0]].url,
    )?;
    if let Some(history) = &site.history {
        history.check(&gateway).await?;
    }
    for hash in site.client.hashes() {
        gateway
            .receipt(hash)
            .await?
            .with_context(|| format!("the receipt of {hash} is not served"))?;
    }
    Ok(())
}
