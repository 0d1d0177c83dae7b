//! Votes of the owners while validators change.

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{GovernanceProposalState, PastEpochChange};
use serde_json::json;
use tokio::sync::Notify;

use super::{
    consortium::TIMEOUT,
    owners::{Owners, machines_of, validator_of},
};

/// The owner that the others remove, and that resists.
const OPPONENT: u8 = 7;
const APPROVERS: [u8; 5] = [1, 2, 3, 4, 5];

#[tokio::test(flavor = "multi_thread")]
async fn five_approvals_remove_one_of_seven_owners_while_validators_keep_being_replaced()
-> anyhow::Result<()> {
    let owners = Owners::start(OPPONENT, json!({})).await?;
    owners.operate("registry owners remove org7").await?;
    let proposal = owners
        .wait_proposal(|newest| newest.state.is_open())
        .await?;

    // Each approver drains its validator, and approves at the successor while the next one drains.
    let opponent_swapped = Notify::new();
    let vote = async {
        owners.drain(APPROVERS[0]).await?;
        for owner in APPROVERS {
            // The planner replaces leaving validators in the order of their numbers. If the
            // approvers drained without a pause, the opponent would never get a record.
            opponent_swapped.notified().await;

            let machine = validator_of(&owners.status().await?, owner)?;
            tokio::try_join!(owners.approve(machine, &proposal), owners.drain(owner + 1))?;
        }
        owners.wait_proposal(|newest| !newest.state.is_open()).await
    };
    let resist = async {
        loop {
            let resisted = async {
                owners.revoke_unused_key(OPPONENT).await?;
                owners.drain(OPPONENT).await
            };
            let Err(error) = resisted.await else {
                opponent_swapped.notify_one();
                continue;
            };

            // The registry refuses an owner that has just been removed.
            let is_removed = owners.status().await?.owners.len() < OPPONENT.into();
            ensure!(is_removed, "{error:#}");
            return std::future::pending().await;
        }
    };
    let ended = tokio::select! {
        ended = vote => ended?,
        failed = resist => failed?,
    };

    ensure!(ended.state == GovernanceProposalState::InForce, "{ended}");
    ensure!(ended.record_hash == proposal.record_hash, "{ended}");
    ensure!(owners.status().await?.owners.len() == 6);

    let history = "axolotl owner history --json --rpc http://127.0.0.1:8546";
    let history: Vec<PastEpochChange> =
        serde_json::from_str(&owners.machines.until(1, history, TIMEOUT).await?)?;
    let is_motion = |past: &PastEpochChange| past.motion_hash == Some(proposal.record_hash);
    let position = history
        .iter()
        .position(is_motion)
        .context("no record has the motion")?;
    ensure!(history[position].approved_by == ["org1", "org2", "org3", "org4", "org5"]);
    ensure!(
        position >= 2 * APPROVERS.len(),
        "only {position} records came before it"
    );

    // Both of the opponent's nodes are barred, whichever had the seat.
    let charter = history[position]
        .signed_record
        .record
        .charter()
        .context("no charter")?;
    ensure!(
        charter.barred_node_keys.len() == machines_of(OPPONENT).len(),
        "{charter:?}"
    );
    owners.machines.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn approvals_survive_a_validator_replacement_only_once_oldest_release_is_raised_to_0_7()
-> anyhow::Result<()> {
    let owners = Owners::start_unraised(4).await?;
    owners
        .machines
        .run(
            1,
            "jq -e '.axolotl | has(\"oldestRelease\") | not' data/genesis.json",
        )
        .await?;

    // Until the parameter rises, a swap voids the approvals.
    owners
        .operate("params set oldest-release=0.7 --no-wait")
        .await?;
    let first = owners
        .wait_proposal(|newest| newest.state.is_open())
        .await?;
    owners.approve(1, &first).await?;
    owners.drain(4).await?;
    let second = owners
        .wait_proposal(|newest| newest.state == GovernanceProposalState::IssuedAgain)
        .await?;
    ensure!(second.approved_by.is_empty() && second.record_hash != first.record_hash);
    let warnings = owners.status().await?.warnings;
    ensure!(
        warnings
            .iter()
            .any(|warning| warning.code == "approve_again"),
        "{warnings:?}"
    );

    // Storage does not wait for the parameter.
    let is_compact = "test $(<data/version) = 3";
    owners.machines.until(11, is_compact, TIMEOUT).await?;

    let review = format!(
        "axolotl owner changes --rpc http://127.0.0.1:8546 | grep -A99 {}",
        second.record_hash
    );
    for owner in [1, 2, 3] {
        let shown = owners.machines.until(owner, &review, TIMEOUT).await?;
        ensure!(shown.contains("cannot be undone"), "{shown}");
        owners.approve(owner, &second).await?;
    }
    owners
        .wait_proposal(|newest| newest.state == GovernanceProposalState::InForce)
        .await?;

    for release in ["0.6", "0.7"] {
        let refusal = owners
            .operate(&format!("params set oldest-release={release} --no-wait"))
            .await;
        let refusal = format!("{:#}", refusal.err().context("the parameter did not rise")?);
        ensure!(refusal.contains("can only rise"), "{refusal}");
    }

    owners
        .operate("params set gas-limit=30000000 --no-wait")
        .await?;
    let motion = owners
        .wait_proposal(|newest| newest.state.is_open())
        .await?;
    owners.approve(1, &motion).await?;
    owners.drain(4).await?;
    owners.approve(2, &motion).await?;
    owners.revoke_unused_key(4).await?;
    owners.approve(3, &motion).await?;
    owners
        .wait_proposal(|newest| newest.state == GovernanceProposalState::InForce)
        .await?;

    let in_force = owners
        .status()
        .await?
        .params
        .context("no parameters")?
        .params_in_force;
    ensure!(
        in_force.gas_limit == 30_000_000 && !in_force.authority_signs_short_form,
        "{in_force:?}"
    );
    owners.machines.finish().await
}
