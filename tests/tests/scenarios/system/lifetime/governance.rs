//! Proposals, approvals and withdrawals between failures.
//!
//! The test runs a consortium. Between the approvals of a proposal it revokes a key, cuts the power, kills the registry or
//! fails a validator; the owners must then be able to complete or withdraw the proposal. Fixed scenarios cover an owner that
//! leaves, a mistyped administrator and the appointment of another registry.

mod dead_ends;

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{GovernanceProposalState, GovernanceProposalStatus};
use axolotl_tests::dice::Dice;

use super::{
    checks,
    deployment::{Deployment, VALIDATORS},
    site::{REMOTE, Site, eventually, validators},
};

/// A shell word for a public key whose secret nobody uses.
const NEW_KEY: &str = "$(axolotl owner new-key $(mktemp -up .) --json | jq -r .public_key)";

fn consortium(spares: usize) -> Deployment {
    Deployment {
        owners: true,
        machines: (1..=VALIDATORS).chain(1..=spares).collect(),
        ..Deployment::default()
    }
}

async fn newest(site: &Site) -> anyhow::Result<GovernanceProposalStatus> {
    site.status()
        .await?
        .governance_proposals
        .into_iter()
        .next()
        .context("no proposal")
}

/// Waits until the newest proposal is in a state, with so many approvals.
async fn reaches(
    site: &Site,
    state: GovernanceProposalState,
    approvals: usize,
) -> anyhow::Result<GovernanceProposalStatus> {
    eventually(
        &format!("a proposal that is {state}, with {approvals} approvals"),
        async || {
            let found = newest(site).await?;
            ensure!(
                (found.state, found.approved_by.len()) == (state, approvals),
                "{found}"
            );
            Ok(found)
        },
    )
    .await
}

/// Has owners approve the newest proposal, until it is in force.
async fn approve(site: &Site, owners: impl IntoIterator<Item = usize>) -> anyhow::Result<()> {
    for owner in owners {
        eventually("an approval", async || {
            let GovernanceProposalStatus {
                record_hash: record,
                state,
                ..
            } = newest(site).await?;
            if state != GovernanceProposalState::InForce {
                site.shell
                    .run(&format!(
                        "{REMOTE} owner approve {record} --key org{owner}.key"
                    ))
                    .await?;
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Has the owners approve the newest proposal, as often as it is issued, and waits until it is in force.
pub(super) async fn carry(site: &Site) -> anyhow::Result<()> {
    eventually("the proposal to take force", async || {
        approve(site, 1..=site.status().await?.quorum).await?;
        let found = newest(site).await?;
        ensure!(found.state == GovernanceProposalState::InForce, "{found}");
        Ok(())
    })
    .await
}

/// Kills a node, and waits until the registry has noticed.
async fn fail(site: &mut Site, unit: usize) -> anyhow::Result<()> {
    site.units[unit].kill().await?;
    let url = &site.units[unit].url;
    site.until("the failure", |status| {
        status
            .nodes
            .values()
            .all(|node| node.http_url != *url || !node.is_healthy)
    })
    .await
    .map(drop)
}

/// Has an owner revoke a retired key. The record of that displaces any proposal.
async fn revoke_retired(site: &Site) -> anyhow::Result<()> {
    let before = site.status().await?.epoch;
    site.shell
        .run(&format!(
            "{REMOTE} owner revoke {NEW_KEY} --key org4.key --genesis genesis.json"
        ))
        .await?;
    site.until("the revocation", |status| status.epoch > before)
        .await
        .map(drop)
}

/// Proposes a change, lets something go wrong among its approvals, and withdraws or completes it. Blocks go on, and the owners end
/// with the four seats that they had.
pub(super) async fn interleave(site: &mut Site, dice: &mut Dice) -> anyhow::Result<()> {
    let (before, adds_owner) = (site.status().await?, dice.one_in(2));
    let proposal = if adds_owner {
        format!("owners add guest {NEW_KEY}")
    } else {
        format!(
            "params set gas-limit={}",
            21_000_000 + dice.below(1_000_000)
        )
    };
    site.operate(&proposal).await?;
    let early_approvals = dice.pick(&[1, 2]);
    approve(site, 1..=early_approvals).await?;
    match dice.below(5) {
        0 => {
            revoke_retired(site).await?;
            reaches(site, GovernanceProposalState::Proposed, early_approvals).await?;
        }
        1 => {
            site.cut_power().await?;
            site.start_stopped()?;
        }
        2 => {
            let active = site.active_registry().await?;
            site.units[active].kill().await?;
            site.start_stopped()?;
        }
        _ => {
            fail(
                site,
                site.unit_of(dice.pick(&validators(&before)))
                    .context("no unit")?,
            )
            .await?;
        }
    }
    site.client.progresses().await?;
    if dice.one_in(3) {
        eventually("the withdrawal", || site.operate("owners withdraw")).await?;
        let after = site
            .until("its record", |status| {
                status.governance_proposals[0].state == GovernanceProposalState::Withdrawn
            })
            .await?;
        site.shell
            .refused(
                &format!(
                    "{REMOTE} owner approve {} --key org3.key",
                    after.governance_proposals[0].record_hash
                ),
                "record",
            )
            .await?;
        ensure!(
            after.owners.len() == VALIDATORS
                && after.params.map(|params| params.params_in_force)
                    == before.params.map(|params| params.params_in_force)
        );
        return Ok(());
    }
    approve(site, 1..VALIDATORS).await?;
    site.client.progresses().await?;
    site.start_stopped()?;
    carry(site).await?;
    if adds_owner && dice.one_in(2) {
        eventually("the parking", || site.operate("owners set-seats guest 0")).await?;
        carry(site).await?;
    }
    if adds_owner {
        eventually("the removal", || site.operate("owners remove guest")).await?;
        carry(site).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_consortium_returns_to_a_working_chain_after_random_governance_actions_and_faults()
-> anyhow::Result<()> {
    let (mut site, mut dice) = (
        Site::start(consortium(2)).await?,
        Dice::with_default("governance", 1),
    );
    for _ in 0..if axolotl_tests::soak() { 20 } else { 5 } {
        interleave(&mut site, &mut dice).await?;
        site.start_stopped()?;
        checks::settled(&site).await?;
    }
    checks::finish(site).await
}
