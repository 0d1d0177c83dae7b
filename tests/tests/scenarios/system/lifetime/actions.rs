//! What operators do and suffer. Each action checks its own effect, and leaves no fault behind.

use anyhow::ensure;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{NodeState, NodeStatus, Role, StatusResponse};
use axolotl_tests::{dice::Dice, processes::Signal};
use std::collections::BTreeMap;

use super::{
    deployment::{Deployment, VALIDATORS, registry_dir},
    governance, halts, maintenance, members, outages,
    shell::Kind,
    site::{Site, validators},
    view::View,
};

/// The client adds two or three blocks a second, so the fork comes in the middle of a life.
const BLOCKS_UNTIL_FORK: u64 = 200;

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Restart(Kind),
    Crash(Kind),
    PowerCut,
    BadDisks,
    HungDisks,
    MuteRelease,
    LateFailure,
    Reboot,
    Maintenance,
    LoseMachine,
    LoseNodes,
    RebuildNode,
    RebuildEtcdMember,
    Drain,
    Remove,
    ReplaceAll,
    Scale,
    SetParameter,
    Upgrade,
    Backup,
    MoveGenesis,
    CommandTimesOut,
    Govern,
    MemberOutage,
    MemberDiskFull,
}

impl Action {
    /// Whether it may interrupt the archiver, its registry or the node that it reads.
    pub(super) fn is_outage(self) -> bool {
        !matches!(
            self,
            Self::Restart(Kind::Gateway) | Self::SetParameter | Self::Backup | Self::MoveGenesis
        )
    }
}

/// Returns the actions that a deployment allows; the more telling ones twice.
pub(super) fn possible(deployment: &Deployment) -> Vec<Action> {
    use Action::*;
    let mut all = vec![
        Restart(Kind::Registry),
        Restart(Kind::Registry),
        Restart(Kind::Gateway),
        Crash(Kind::Registry),
        PowerCut,
        BadDisks,
        HungDisks,
        Maintenance,
        LoseNodes,
        LoseNodes,
        ReplaceAll,
        Scale,
        SetParameter,
        Upgrade,
        Backup,
        MoveGenesis,
        CommandTimesOut,
    ];
    if deployment.managed {
        all.extend([MuteRelease, LateFailure]);
    } else {
        all.extend([
            Restart(Kind::Node),
            Crash(Kind::Node),
            Reboot,
            LoseMachine,
            LoseMachine,
            RebuildNode,
        ]);
    }
    if !deployment.owners || deployment.spares() > 0 {
        all.extend([Drain, Remove]);
    }
    if deployment.owners {
        all.extend([Govern, Govern]);
    }
    if deployment.owners && deployment.spares() > 0 {
        all.extend([MemberOutage, MemberDiskFull]);
    }
    if deployment.etcd {
        all.extend([Restart(Kind::Etcd), Reboot, RebuildEtcdMember]);
    }
    all
}

pub(super) async fn perform(
    site: &mut Site,
    action: Action,
    dice: &mut Dice,
) -> anyhow::Result<()> {
    match action {
        Action::Restart(kind) => {
            let unit = dice.pick(&site.all(kind));
            site.units[unit].stop(&site.shell).await?;
        }
        Action::Crash(kind) => {
            let unit = dice.pick(&site.all(kind));
            site.units[unit].kill().await?;
        }
        Action::PowerCut => site.cut_power().await?,
        Action::BadDisks => outages::damage_disks(site, dice).await?,
        Action::HungDisks => drop(halts::hang_disks(site, dice.pick(&[1, 2, 2, 3])).await?),
        Action::MuteRelease => halts::mute_release(site).await?,
        Action::LateFailure => halts::late_failure(site).await?,
        Action::Govern => governance::interleave(site, dice).await?,
        Action::MemberOutage | Action::MemberDiskFull => {
            let is_disk_full = matches!(action, Action::MemberDiskFull);
            Box::pin(members::suffer(site, dice, is_disk_full)).await?;
        }
        Action::Reboot | Action::LoseMachine => {
            let machine = dice.pick(&site.deployment.machines);
            outages::lose_machine(site, machine, matches!(action, Action::Reboot)).await?;
            halts::follow_advice(site, &mut BTreeMap::new()).await?;
        }
        Action::Maintenance => {
            let machine = dice.pick(&site.deployment.machines);
            Box::pin(maintenance::attempt(site, machine)).await?;
        }
        Action::LoseNodes => {
            let losses = site.status().await?.healing_readiness.loss_forecasts;
            // The last one costs the quorum.
            let from = dice.pick(&[0, losses.len() - 1]);
            outages::lose_nodes(site, &dice.pick(&losses[from..])).await?;
            if dice.one_in(2) && !site.deployment.managed {
                outages::fail_over_with_open_alert(site).await?;
                for registry in site
                    .units
                    .iter_mut()
                    .filter(|unit| unit.kind == Kind::Registry && !unit.is_started())
                {
                    registry.start(&site.shell)?;
                }
            }
            halts::follow_advice(site, &mut BTreeMap::new()).await?;
        }
        Action::RebuildNode => {
            outages::rebuild_node(site, dice.pick(&site.all(Kind::Node))).await?;
        }
        Action::RebuildEtcdMember => {
            outages::rebuild_etcd_member(site, dice.pick(&[0, 1, 2])).await?;
        }
        Action::Drain => take_out(site, "drain", dice).await?,
        Action::Remove => take_out(site, "remove", dice).await?,
        Action::ReplaceAll => replace_all(site).await?,
        Action::Scale => scale(site, dice.pick(&[3, 5])).await?,
        Action::SetParameter => set_gas_limit(site, 20_000_000 + dice.below(1_000_000)).await?,
        Action::Upgrade => upgrade(site, dice.below(1_000_000)).await?,
        Action::Backup => back_up(site, dice.pick(&site.all(Kind::Registry))).await?,
        Action::MoveGenesis => {
            let edit = r#"echo '{"config": {"chainId": 5}, "alloc": {}}' >chain.json"#;
            site.shell
                .run(dice.pick(&["rm -f chain.json", "echo '{' >chain.json", edit]))
                .await?;
        }
        Action::CommandTimesOut => {
            let active = site.active_registry().await?;
            site.units[active].signal(Signal::STOP)?;
            let line = site.command_at(active, &format!("scale {VALIDATORS}"));
            site.shell.refused(&line, "may have taken effect").await?;
            site.units[active].signal(Signal::CONT)?;
        }
    }
    site.start_stopped()
}

/// Drains or removes a validator. A hand-started one returns with the next start of its service.
async fn take_out(site: &mut Site, verb: &str, dice: &mut Dice) -> anyhow::Result<()> {
    let status = site.status().await?;
    let mut able = validators(&status);
    able.retain(|node| {
        status
            .owners
            .iter()
            .all(|owner| owner.spare_count > 0 || Some(&owner.name) != node.owner.as_ref())
    });
    take_out_node(site, verb, dice.pick(&able)).await
}

async fn take_out_node(site: &mut Site, verb: &str, node: &NodeStatus) -> anyhow::Result<()> {
    site.operate(&format!("nodes {verb} {}", node.id)).await?;
    if let Some(unit) = site.unit_of(node) {
        site.units[unit].exited().await?;
    }
    let expected = (verb == "drain").then_some((NodeState::Stopped, false));
    let shown = |status: &StatusResponse| {
        status
            .nodes
            .get(&node.id)
            .map(|node| (node.state, node.role == Role::Validator))
    };
    site.until(&format!("the {verb} to show"), |status| {
        shown(status) == expected
    })
    .await?;
    if site.deployment.managed && verb == "drain" {
        site.operate(&format!("nodes remove {}", node.id)).await?;
    }
    Ok(())
}

/// Gives every seat to a node that starts empty, while a client compares what it sees.
pub(super) async fn replace_all(site: &mut Site) -> anyhow::Result<()> {
    let http = site.http.clone();
    let client = |url: &str| JsonRpcClient::with_http_client(http.clone(), url);
    let before = super::checks::settled(site).await?;
    let view = View::record(client(&site.units[site.all(Kind::Gateway)[0]].url)?).await?;
    let is_everywhere = async |site: &Site| {
        let status = super::checks::settled(site).await?;
        let nodes = status.nodes.values().map(|node| client(&node.rpc_url));
        view.is_held_by(&nodes.collect::<Result<Vec<_>, _>>()?)
            .await
    };
    let replace = async {
        for node in validators(&before) {
            if let Some(unit) = site.unit_of(node) {
                // A wipe is not planned, so nothing waits for the last successor's backfill.
                is_everywhere(site).await?;
                outages::rebuild_node(site, unit).await?;
                site.start_stopped()?;
            } else {
                take_out_node(site, "drain", node).await?;
            }
        }
        is_everywhere(site).await
    };
    tokio::select! {
        replaced = Box::pin(replace) => replaced?,
        Err(changed) = view.watch() => return Err(changed),
    }
    view.finish().await
}

/// Checks that a command is refused, and changes nothing.
async fn refused(site: &Site, words: &str) -> anyhow::Result<()> {
    let desired = |status: StatusResponse| {
        (
            status.target_validators,
            status.epoch,
            status.params,
            status.latest_upgrade,
            status.planned_work,
        )
    };
    let before = desired(site.status().await?);
    site.shell
        .refused(&site.command_at(site.registry(), words), "")
        .await?;
    site.client.progresses().await?;
    let after = desired(site.status().await?);
    ensure!(
        before == after,
        "the refused `{words}` changed {before:?} to {after:?}"
    );
    Ok(())
}

async fn scale(site: &Site, target: usize) -> anyhow::Result<()> {
    if site.deployment.owners {
        return refused(site, &format!("scale {target}")).await;
    }
    refused(site, "scale 99").await?;
    let most = if site.deployment.managed {
        target
    } else {
        site.deployment.machines.len()
    };
    for target in [target.min(most), VALIDATORS] {
        site.operate(&format!("scale {target}")).await?;
        site.until(&format!("{target} validators"), |status| {
            validators(status).len() == target
        })
        .await?;
    }
    Ok(())
}

async fn set_gas_limit(site: &Site, limit: u64) -> anyhow::Result<()> {
    refused(site, "params set gas-limit=1").await?;
    site.operate(&format!("params set gas-limit={limit}"))
        .await?;
    if site.deployment.owners {
        governance::carry(site).await?;
    }
    let is_in_force = |status: &StatusResponse| {
        status
            .params
            .as_ref()
            .is_some_and(|params| params.params_in_force.gas_limit == limit)
    };
    site.until("the new gas limit", is_in_force).await.map(drop)
}

/// Changes a parameter and schedules a fork, so that the genesis no longer describes the chain.
pub(super) async fn leave_genesis_behind(site: &Site) -> anyhow::Result<()> {
    set_gas_limit(site, 19_000_000).await?;

    let before = site.status().await?;
    let height = before.height.0 + BLOCKS_UNTIL_FORK;
    site.operate(&format!("forks --fork osaka --at {height}"))
        .await?;
    if site.deployment.owners {
        governance::carry(site).await?;
    }
    site.until("the fork's record", |status| status.epoch > before.epoch)
        .await
        .map(drop)
}

/// Rolls out a copy of the program, or restarts hand-started nodes one at a time as a package upgrade would.
async fn upgrade(site: &mut Site, number: u64) -> anyhow::Result<()> {
    if site.deployment.managed {
        site.shell
            .run(&format!("install -D axolotl release{number}/axolotl"))
            .await?;
        site.operate(&format!("upgrade start $PWD/release{number}/axolotl"))
            .await?;
        let is_done = |status: &StatusResponse| {
            status.latest_upgrade.as_ref().is_some_and(|upgrade| {
                !upgrade.phase.is_active() && upgrade.upgraded_count == upgrade.managed_node_count
            })
        };
        return site.until("the upgrade", is_done).await.map(drop);
    }
    refused(site, "upgrade start $PWD/axolotl").await?;
    for unit in site.all(Kind::Node) {
        site.units[unit].stop(&site.shell).await?;
        site.start_stopped()?;
        super::checks::settled(site).await?;
    }
    Ok(())
}

/// Takes a backup on the machine of a registry, whether that is the active one or not.
pub(super) async fn back_up(site: &Site, registry: usize) -> anyhow::Result<()> {
    let before = site.status().await?.newest_verified_backup;
    let directory = registry_dir(&site.units[registry].name);
    site.shell
        .run(&format!(
            "axolotl backup backups --keep 1 --password-file token --data-dir {directory}"
        ))
        .await?;
    site.shell
        .run("axolotl backup verify backups --password-file token")
        .await?;
    ensure!(
        site.status().await?.newest_verified_backup != before,
        "the status does not show the backup"
    );
    Ok(())
}
