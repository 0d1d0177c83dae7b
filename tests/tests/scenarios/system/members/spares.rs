//! What counts as a spare can take a seat, whatever has happened to it before.

use anyhow::ensure;
use axolotl_common::registry_api::{Role, StatusResponse};
use axolotl_test_host::tmpfs;

use super::consortium::{Consortium, FIRST, NODE_SETTINGS, OTHERS, SECOND, node, spare_count};

/// Checks that the first validator, which has lost its seat, becomes a spare and can take over.
async fn finish_with_take_over(consortium: Consortium) -> anyhow::Result<()> {
    consortium.wait_green(SECOND, FIRST).await?;
    consortium.switch_off(SECOND)?;
    consortium.wait_voting(FIRST).await?;
    consortium.finish().await
}

/// Waits until the alert and the status of the first validator both name its disk.
async fn wait_full_disk_named(consortium: &Consortium) -> anyhow::Result<()> {
    consortium
        .wait("the full disk to be named", |status| {
            let shown = node(status, FIRST)?;
            let explanation = shown.state_explanation.as_deref().unwrap_or_default();
            ensure!(explanation.contains("its disk is full"), "{shown:?}");
            ensure!(is_disk_alerted(status), "{:?}", status.health_conditions);
            Ok(())
        })
        .await
}

fn is_disk_alerted(status: &StatusResponse) -> bool {
    let mut conditions = status.health_conditions.iter();
    conditions.any(|condition| condition.code == "disk_nearly_full")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_validator_replaced_during_an_outage_can_later_take_over_from_its_replacement()
-> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let machines = &consortium.machines;

    machines.cut_from(FIRST, &[1, 2, 3, SECOND]).await?;
    consortium.wait_voting(SECOND).await?;
    machines.run(FIRST, "iptables -w -F").await?;

    finish_with_take_over(consortium).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_reaches_only_its_owners_validator_is_no_spare() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;

    consortium.machines.cut_from(SECOND, &OTHERS).await?;
    let is_no_spare = |status: &StatusResponse| {
        let shown = node(status, SECOND)?;
        let is_explained = shown.state_reason_code.as_deref() == Some("cut_off");
        ensure!(is_explained && shown.role == Role::Learner, "{shown:?}");
        ensure!(spare_count(status)? == 0, "{:?}", status.owners);
        Ok(())
    };
    consortium
        .wait("the spare to be cut off", is_no_spare)
        .await?;

    consortium.machines.run(SECOND, "iptables -w -F").await?;
    consortium.wait_green(FIRST, SECOND).await?;
    consortium.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_validator_that_lost_votes_and_then_its_seat_becomes_a_spare() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let machines = &consortium.machines;

    consortium.switch_off(FIRST)?;
    machines
        .run(FIRST, "flock disk/data/lock cp -a disk/data copy")
        .await?;
    consortium.supervise(FIRST)?;
    consortium.wait_blocks(FIRST, 10).await?;

    // The count of starts is kept, as after a loss of writes. Otherwise the registry would refuse
    // the node until its supervisor has started it often enough.
    consortium.switch_off(FIRST)?;
    let revert = "flock disk/data/lock cp disk/data/incarnation copy/
rm -r disk/data
cp -a copy disk/data";
    machines.run(FIRST, revert).await?;
    consortium.wait_voting(SECOND).await?;
    consortium.supervise(FIRST)?;

    consortium.wait_green(SECOND, FIRST).await?;
    let log = "grep 'missing from its log' $MACHINES/node-$K.log";
    machines.run(FIRST, log).await?;
    finish_with_take_over(consortium).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_validator_that_crashes_after_every_start_is_replaced() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;

    // Each process lives long enough to register, and then the supervisor starts the next one.
    consortium.switch_off(FIRST)?;
    let script =
        format!("until {NODE_SETTINGS} timeout --signal KILL 3 axolotl node; do sleep 1; done");
    consortium.machines.launch(FIRST, "node", &script)?;
    consortium.wait_voting(SECOND).await?;

    consortium.switch_off(FIRST)?;
    consortium.supervise(FIRST)?;
    finish_with_take_over(consortium).await
}

/// The disk fills while the node is down, so no process gets as far as a heartbeat.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_named_although_every_start_fails_at_its_first_write() -> anyhow::Result<()>
{
    let mut consortium = Consortium::start().await?;

    consortium.switch_off(FIRST)?;
    let fill = "flock disk/data/lock true; ! cat /dev/zero > disk/ballast";
    consortium.machines.run(FIRST, fill).await?;
    consortium.supervise(FIRST)?;
    wait_full_disk_named(&consortium).await?;
    consortium.wait_voting(SECOND).await?;

    // A new registry process knows nothing of the disk until the node's next exit.
    consortium.restart_registry().await?;
    wait_full_disk_named(&consortium).await?;

    consortium.machines.run(FIRST, "rm disk/ballast").await?;
    let is_cleared = |status: &StatusResponse| {
        ensure!(!is_disk_alerted(status), "{:?}", status.health_conditions);
        Ok(())
    };
    consortium.wait("the alert to end", is_cleared).await?;
    finish_with_take_over(consortium).await
}

/// Without a free inode, appends to the logs succeed and the free space looks ample. The first write
/// that fails is the record of a directive, with which a restarted registry introduces itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_without_inodes_is_named_when_a_directive_cannot_be_stored() -> anyhow::Result<()> {
    let mut consortium = Consortium::start().await?;

    tmpfs::run(
        "mount",
        &["-o", "remount,nr_inodes=200"],
        &consortium.disk.0,
    )?;
    let fill = "for file in $(seq 200); do touch disk/$file || break; done";
    consortium.machines.run(FIRST, fill).await?;
    consortium.restart_registry().await?;

    wait_full_disk_named(&consortium).await?;
    consortium.wait_voting(SECOND).await?;
    wait_full_disk_named(&consortium).await?;
    consortium.finish().await
}
