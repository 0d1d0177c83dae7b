//! Who votes, as the registry reports it.

use std::time::Duration;

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{MembershipResponse, Role, StatusResponse};

use crate::wait;

/// Returns the labels of the validators of the epoch in force, in list order.
///
/// # Errors
/// When there is no epoch yet.
pub fn validators(membership: MembershipResponse) -> anyhow::Result<Vec<String>> {
    let epoch = membership.epoch.context("no epoch yet")?;
    let record = membership
        .records
        .into_iter()
        .find(|signed| signed.record.number == epoch);
    let members = record.context("no record of the epoch")?.record.members;
    let label = |member: &axolotl_common::Member| member.node_id.to_string();
    Ok(members.iter().map(label).collect())
}

/// Waits until the validators will not change without a new fault or request: there are as many as
/// desired, each votes according to a heartbeat that arrived during this call, and the registry
/// plans nothing.
///
/// A full set of voters is not enough. The registry may not have noticed the last fault yet, a
/// record may be pending, and a validator in a crash loop is replaced although it votes again.
///
/// # Errors
/// When the first call of `status` fails, or after the deadline.
pub async fn wait_at_rest(
    deadline: Duration,
    status: impl AsyncFn() -> anyhow::Result<StatusResponse>,
) -> anyhow::Result<()> {
    let before = status().await?.nodes;
    wait::until("the validators to be at rest", deadline, async || {
        let now = status().await?;
        ensure!(
            now.planned_work.is_empty(),
            "planned: {:?}",
            now.planned_work
        );

        let validators: Vec<_> = now
            .nodes
            .values()
            .filter(|node| node.role == Role::Validator)
            .collect();
        let count = validators.len();
        let target = now.target_validators;
        ensure!(count == target, "{count} validators, {target} desired");
        for node in validators {
            let earlier = before.get(&node.id);
            let has_reported =
                earlier.is_none_or(|earlier| earlier.last_heartbeat_at != node.last_heartbeat_at);
            ensure!(has_reported, "no new heartbeat: {node:?}");
            ensure!(node.is_voting, "not voting: {node:?}");
        }
        Ok(())
    })
    .await
}
