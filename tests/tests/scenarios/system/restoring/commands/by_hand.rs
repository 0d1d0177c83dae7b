//! Steps on a chain whose operator starts each node, as on several machines.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_chain::MIN_RETAINED_BLOCKS;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{NodeStatus, Role, StatusResponse};
use axolotl_tests::{
    Dice,
    cluster::{CALL, START},
    files::revert_tree,
    load,
    processes::Signal,
    wait,
};
use serde::Deserialize;

use super::{
    deployment::{BLOCK_INTERVALS, FAST_BACKFILL, Launcher},
    host::Host,
    managed::STATE_SYNC,
    oracle,
    world::{DISKS, World},
};

/// Time for a new node to sync, or to get its seat. After damage, it may never do so.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for a node that has started or stopped to have an effect. A node settles for 10 s.
const EFFECT_TIME: Duration = Duration::from_secs(12);

/// What `axolotl keys init` prints.
#[derive(Deserialize)]
struct Identity {
    public_key: String,
    volume_id: String,
}

/// A node, and how it is started.
pub(super) struct Machine {
    pub(super) label: String,
    pub(super) client: JsonRpcClient,
    /// The number of its owner, on a chain with owners.
    owner: usize,
    identity: Identity,
    variables: String,
    /// A copy of its disk from the time when it had a seat.
    snapshot: Option<String>,
    /// Whether it was replaced, and is no longer started with the others.
    is_retired: bool,
}

impl Machine {
    fn disk(&self) -> String {
        format!("chain/nodes/{}/data", self.label)
    }

    fn start(&self, host: &mut Host, backfill: &str) -> anyhow::Result<()> {
        if host.runs(&self.label) {
            return Ok(());
        }
        host.start_service(&self.label, &format!("{} {backfill} node", self.variables))
    }
}

/// Creates the disk of a new machine; returns its index.
async fn add_machine(world: &mut World, owner: usize, settings: &str) -> anyhow::Result<usize> {
    let host = &world.site.host;
    let index = world.site.machines.len();
    let label = format!("node{}", index + 1);
    let disk = format!("chain/nodes/{label}/data");
    fs::create_dir_all(host.path(&format!("chain/nodes/{label}")))?;
    let line = format!("keys init --node-id {label} --data-dir {disk} --json");
    let identity = serde_json::from_str(&host.require(&line).await?)?;

    let ports = host.shell.0.ports();
    let offset = u16::try_from(index)?;
    let mut variables = format!(
        "NODE_ID={label} DATA_DIR={disk} REGISTRY_URL={} PORT={} HTTP_PORT={} RPC_PORT={} {settings}",
        host.shell.0.registry_url(),
        ports.p2p + offset,
        ports.http + offset,
        ports.rpc + offset
    );
    if world.deployment.launcher != Launcher::Owners {
        variables += " JOIN_TOKEN_FILE=chain/registry/join_token";
    }

    world.site.machines.push(Machine {
        client: JsonRpcClient::new(&format!("http://127.0.0.1:{}", ports.rpc + offset), CALL)?,
        label,
        owner,
        identity,
        variables,
        snapshot: None,
        is_retired: false,
    });
    Ok(index)
}

/// Starts the registry, the gateway and the nodes in service, unless they run.
pub(super) async fn start_all(world: &mut World, backfill: &str) -> anyhow::Result<()> {
    let deployment = world.deployment;
    let host = &mut world.site.host;
    host.reap();

    if !host.runs("registry") {
        let genesis = match deployment.launcher {
            Launcher::Owners => "GENESIS_TEMPLATE_FILE=template.json".to_owned(),
            _ => format!("GENESIS_NODES=1 {BLOCK_INTERVALS}"),
        };
        let line = format!(
            "RUNTIME=none MIN_NODES=1 DATA_DIR=chain/registry PORT={} {genesis} {} registry serve",
            host.shell.0.ports().registry,
            deployment.backup_variables()
        );
        host.start_service("registry", &line)?;

        // The nodes need the token that it writes. A damaged registry exits instead.
        let answers = wait::until("the registry", JOIN_TIMEOUT, || host.shell.status()).await;
        if let Err(error) = answers {
            host.note(&error.to_string());
        }
    }
    if !host.runs("gateway") {
        let line = format!("REGISTRY_URL={} gateway", host.shell.0.registry_url());
        host.start_service("gateway", &line)?;
    }

    let mut in_service = world.site.machines.iter().filter(|one| !one.is_retired);
    in_service.try_for_each(|machine| machine.start(host, backfill))
}

/// Waits until the registry reports something of a node; returns whether it did.
async fn reports(host: &Host, label: &str, holds: impl Fn(&NodeStatus) -> bool) -> bool {
    let reported = wait::until(label, JOIN_TIMEOUT, async || {
        let StatusResponse {
            nodes,
            planned_work: plan,
            ..
        } = host.shell.status().await?;
        let node = nodes.values().find(|node| node.id.as_str() == label);
        let node = node.context("it is not registered")?;
        ensure!(
            holds(node),
            "{:?}, {:?}, {plan:?}",
            node.role,
            node.state_explanation
        );
        Ok(())
    });

    let outcome = reported.await;
    outcome
        .inspect_err(|error| host.note(&error.to_string()))
        .is_ok()
}

/// Starts a new machine, and has it endorsed or approved.
async fn admit(world: &mut World, index: usize, backfill: &str) -> anyhow::Result<()> {
    let host = &mut world.site.host;
    let machine = &world.site.machines[index];
    let label = &machine.label;

    if world.deployment.launcher == Launcher::Owners {
        let Identity {
            public_key,
            volume_id,
        } = &machine.identity;
        let node = format!("{label},{public_key},{volume_id}");
        host.attempt(&as_owner(machine, &format!("endorse {node}")))
            .await?;
        return machine.start(host, backfill);
    }

    machine.start(host, backfill)?;
    reports(host, label, |_| true).await;
    host.attempt(&format!("nodes approve {label}"))
        .await
        .map(drop)
}

fn as_owner(machine: &Machine, arguments: &str) -> String {
    format!(
        "owner {arguments} --key org{}.key --genesis genesis.json",
        machine.owner
    )
}

pub(super) async fn create(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let host = &mut world.site.host;
    host.registry_access = format!(
        "REGISTRY_URL={} ADMIN_TOKEN_FILE=chain/registry/admin_token",
        host.shell.0.registry_url()
    );

    match world.deployment.launcher {
        Launcher::Owners => create_with_owners(world).await,
        _ => create_with_mixed_retention(world, dice).await,
    }
}

async fn create_with_owners(world: &mut World) -> anyhow::Result<()> {
    let mut template = "genesis template --dev --chain-id 4242 --out template.json \
         --min-block-interval 5ms --empty-block-interval 1s"
        .to_owned();
    for owner in 1..=world.deployment.validators {
        let index = add_machine(world, owner, "").await?;
        let line = format!("owner new-key org{owner}.key --json");
        let key: serde_json::Value = serde_json::from_str(&world.site.host.require(&line).await?)?;

        let owner_key = key["public_key"].as_str().context("no key")?;
        let node_key = &world.site.machines[index].identity.public_key;
        template += &format!(" --owner org{owner},{owner_key},{node_key}");
    }
    world.site.host.require(&template).await?;
    start_all(world, FAST_BACKFILL).await?;

    let host = &world.site.host;
    ensure!(
        reports(host, "node1", |node| node.is_voting).await,
        "no chain"
    );
    println!("cp chain/nodes/node1/data/genesis.json .");
    fs::copy(
        host.path("chain/nodes/node1/data/genesis.json"),
        host.path("genesis.json"),
    )?;
    Ok(())
}

async fn create_with_mixed_retention(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    start_all(world, FAST_BACKFILL).await?;
    let validator = add_machine(world, 0, "").await?;
    admit(world, validator, FAST_BACKFILL).await?;
    ensure!(super::steps::await_service(world, START).await?, "no chain");
    oracle::transfer(world, 10).await?;

    // No node keeps fewer blocks than this, so only a longer chain has some that a validator lacks.
    // The gateway would hold each request for a receipt for a quarter of a second.
    let node = &world.site.machines[validator].client;
    let goal = node.block_number().await? + MIN_RETAINED_BLOCKS;
    world
        .site
        .host
        .note(&format!("transfers up to block {goal}"));
    while load::transact(node, 1, START).await?.block_number < goal {}

    let observer = add_machine(world, 0, "ROLE=observer").await?;
    admit(world, observer, FAST_BACKFILL).await?;
    let is_full = |node: &NodeStatus| node.height.0 >= goal && node.oldest_held_block.0 <= 1;
    reports(&world.site.host, "node2", is_full).await;

    replace_validator(world, dice).await
}

/// Replaces a validator, switches its machine off, and mostly bars its key.
pub(super) async fn replace_validator(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let Ok(status) = world.site.host.shell.status().await else {
        return Ok(());
    };
    let machines = &world.site.machines;
    let votes = |index: &usize| {
        let mut nodes = status.nodes.values();
        nodes.any(|node| node.is_voting && node.id.as_str() == machines[*index].label)
    };
    let voters = Vec::from_iter((0..machines.len()).filter(votes));
    if voters.is_empty() {
        return Ok(());
    }
    let old = dice.pick(&voters);

    let snapshot = world.unused_path(&format!("{DISKS}/disk"));
    let disk = world.site.machines[old].disk();
    world.site.host.snapshot(&disk, &snapshot).await?;
    world.site.machines[old].snapshot = Some(snapshot);
    oracle::transfer(world, 3).await?;

    let (settings, backfill) = match world.deployment.launcher {
        Launcher::Owners => (STATE_SYNC.to_owned(), world.deployment.draw_backfill(dice)),
        _ => (
            format!("HISTORY_BLOCKS={MIN_RETAINED_BLOCKS}"),
            FAST_BACKFILL,
        ),
    };
    let new = add_machine(world, world.site.machines[old].owner, &settings).await?;
    admit(world, new, backfill).await?;

    let host = &mut world.site.host;
    let successor = world.site.machines[new].label.clone();
    let machine = &mut world.site.machines[old];
    if !reports(host, &successor, |node| node.role == Role::Standby).await {
        return Ok(());
    }
    let drain = format!("nodes drain {} --yes --no-wait", machine.label);
    host.attempt(&drain).await?;
    if !reports(host, &successor, |node| node.is_voting).await {
        return Ok(());
    }

    host.end(&machine.label, Signal::KILL).await?;
    machine.is_retired = true;
    let remove = format!("nodes remove {} --yes --timeout 5s", machine.label);
    let commands = match world.deployment.launcher {
        _ if dice.one_in(5) => vec![remove],
        Launcher::Owners => vec![as_owner(
            machine,
            &format!("revoke {}", machine.identity.public_key),
        )],
        _ => vec![format!("nodes revoke {}", machine.label), remove],
    };
    for command in commands {
        host.attempt(&command).await?;
    }
    Ok(())
}

/// Stops any node that runs, and leaves it off for a while.
pub(super) async fn stop_node(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let host = &mut world.site.host;
    let labels = world.site.machines.iter().map(|machine| &machine.label);
    let running = Vec::from_iter(labels.filter(|label| host.runs(label)));
    if running.is_empty() {
        return Ok(());
    }

    let label = dice.pick(&running);
    host.end(label, dice.pick(&[Signal::TERM, Signal::KILL]))
        .await?;
    oracle::watch(world, EFFECT_TIME).await
}

/// Returns the indices of the replaced machines that are off.
pub(super) fn old_machines(world: &World) -> Vec<usize> {
    let machines = world.site.machines.iter().enumerate();
    machines
        .filter(|(_, machine)| machine.is_retired && !world.site.host.runs(&machine.label))
        .map(|(index, _)| index)
        .collect()
}

/// Boots the replaced machines, mostly from snapshots in which they still have their seats.
pub(super) async fn return_old_machines(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    // Without a registry, nothing could show them that their epoch has ended.
    if world.site.host.shell.status().await.is_err() {
        return Ok(());
    }

    for index in old_machines(world) {
        let host = &mut world.site.host;
        let machine = &world.site.machines[index];
        if let Some(snapshot) = machine.snapshot.as_ref().filter(|_| !dice.one_in(5)) {
            let disk = machine.disk();
            println!("rsync -a --delete {snapshot}/ {disk}");
            revert_tree(&host.path(snapshot), &host.path(&disk))?;
            world.last_inventory.clear();
        }
        machine.start(host, FAST_BACKFILL)?;
    }
    oracle::watch(world, EFFECT_TIME).await
}
