//! Disks that are damaged or old copies, under `axolotl up` and through the gateway. The chain heals, or halts and says so.

mod composed;
mod inspection;
mod random;
mod timelines;

use std::{fs, path::PathBuf};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{RuntimeInfo, StatusResponse};
use axolotl_tests::{
    Acknowledged, checks,
    cluster::START,
    damage::{flip_block, flip_within, lose_tail, segment},
    files::{copy_tree, revert_tree},
    load,
    monitoring::Monitoring,
    processes::{self, Signal},
    wait,
};

use super::{
    COMMAND, CONSENTS, Shell, TO_DIRECTORY, archivers, check_kept, client, kill_all_but, number,
    voters,
};

/// A chain, and the receipts that its client has.
struct Site {
    shell: Shell,
    gateway: JsonRpcClient,
    validators: usize,
    receipts: Vec<Acknowledged>,
}

impl Site {
    /// Starts a chain, and sends three transfers.
    async fn new(validators: usize, variables: &str) -> anyhow::Result<Self> {
        let shell = Shell::new()?;
        let gateway = shell
            .up(variables, &format!("--nodes {validators}"))
            .await?;
        let mut site = Self {
            shell,
            gateway,
            validators,
            receipts: Vec::new(),
        };
        site.transfer(3, 0).await?;
        Ok(site)
    }

    /// Starts a chain, and takes a snapshot after three of twelve transfers.
    async fn start(validators: usize, variables: &str) -> anyhow::Result<Self> {
        let mut site = Self::new(validators, variables).await?;
        site.snapshot()?;
        site.transfer(9, 0).await?;
        Ok(site)
    }

    /// Suspends every process during an action, as a hypervisor does.
    fn suspended(&self, action: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let mut pids = archivers(&self.shell)?;
        pids.extend(self.shell.0.processes().iter().map(|one| one.pid));
        // A signal fails only if the process has exited.
        pids.retain(|pid| processes::signal(*pid, Signal::STOP).is_ok());
        action()?;
        pids.retain(|pid| processes::signal(*pid, Signal::CONT).is_ok());
        Ok(())
    }

    /// Copies the home to `snapshot`, and the archive to `old-archive`.
    fn snapshot(&self) -> anyhow::Result<()> {
        let path = |name| self.shell.path(name);
        self.suspended(|| {
            if path("archive").exists() {
                copy_tree(&path("archive"), &path("old-archive"))?;
            }
            copy_tree(&path("chain"), &path("snapshot"))
        })
    }

    /// Sends transfers, and checks that every validator has all receipts so far.
    async fn transfer(&mut self, count: usize, sender: usize) -> anyhow::Result<()> {
        let nodes = voters(&self.shell, self.validators, &[]).await?;
        for _ in 0..count {
            self.receipts
                .push(load::transact(&self.gateway, sender, START).await?);
        }
        check_kept(&nodes, &self.receipts).await
    }

    fn last_block(&self) -> u64 {
        self.receipts.last().map_or(0, |last| last.block_number)
    }

    fn data(&self, node: usize) -> PathBuf {
        self.shell.path(&format!("chain/nodes/node{node}/data"))
    }

    /// Waits until the registry's store can witness the last transfer.
    async fn certified(&self) -> anyhow::Result<()> {
        let epoch = self.shell.status().await?.epoch;
        let pattern = |height| format!(r#""certificate":{{"epoch":{epoch},"height":{height},"#);
        wait::until("the certificate in the store", START, async || {
            let store = fs::read(self.shell.path("chain/registry/store/db"))?;
            let (store, head) = (
                String::from_utf8_lossy(&store),
                self.gateway.block_number().await?,
            );
            ensure!(
                (self.last_block()..=head).any(|height| store.contains(&pattern(height))),
                "none"
            );
            Ok(())
        })
        .await
    }

    async fn cut_power(&self) -> anyhow::Result<()> {
        kill_all_but(&self.shell, &[]).await
    }

    /// Replaces a directory of the home by its snapshot.
    fn revert(&self, part: &str) -> anyhow::Result<()> {
        revert_tree(
            &self.shell.path("snapshot").join(part),
            &self.shell.path("chain").join(part),
        )
    }

    async fn until(
        &self,
        what: &str,
        holds: impl Fn(&StatusResponse) -> bool,
    ) -> anyhow::Result<StatusResponse> {
        wait::until(what, COMMAND, async || {
            let status = self.shell.status().await?;
            ensure!(holds(&status), "{}", serde_json::to_string(&status)?);
            Ok(status)
        })
        .await
    }

    /// Checks that the chain goes on, with every receipt. Another sender makes any block differ that is decided again.
    async fn finish(mut self) -> anyhow::Result<()> {
        self.transfer(2, 1).await?;
        let nodes = voters(&self.shell, self.validators, &[]).await?;
        checks::same_chain(&nodes.iter().map(client).collect::<Result<Vec<_>, _>>()?).await?;
        self.cut_power().await?;
        checks::never_signed_twice_despite_damage(self.shell.0.home())
    }

    /// Starts the chain, which must heal with the validators that it had.
    async fn heals_in_place(self) -> anyhow::Result<()> {
        self.shell.up("", "").await?;
        voters(&self.shell, self.validators, &[]).await?;
        ensure!(
            self.shell.status().await?.epoch.0 == 0,
            "a validator was replaced"
        );
        self.finish().await
    }
}

fn warns(status: &StatusResponse, code: &str) -> bool {
    status.warnings.iter().any(|warning| warning.code == code)
}

/// Returns the code of the advice for a halt.
fn advice(status: &StatusResponse) -> Option<&str> {
    Some(&status.recovery.as_ref()?.advice.as_ref()?.code)
}

#[tokio::test]
async fn validators_that_each_have_a_different_corrupt_block_repair_it_from_their_peers()
-> anyhow::Result<()> {
    let site = Site::start(4, "").await?;
    site.cut_power().await?;
    for node in 1..=4 {
        // Without its precommits, the block must come from a peer.
        let hash = site.receipts[3 + node].block_hash;
        while flip_within(&segment(&site.data(node), "consensus"), hash.as_slice()).is_ok() {}
        flip_block(&site.data(node), site.receipts[3 + node].block_number)?;
    }
    site.shell.up("", "").await?;
    checks::all_present(std::slice::from_ref(&site.gateway), &site.receipts).await?;
    site.until("a warning", |status| warns(status, "blocks_repaired"))
        .await?;
    site.heals_in_place().await
}

#[tokio::test]
async fn a_block_corrupt_on_every_node_is_reported_and_later_corrupt_blocks_are_still_repaired()
-> anyhow::Result<()> {
    let site = Site::start(4, "").await?;
    site.shell.run("down").await?;
    for (node, receipt) in [(1, 2), (2, 2), (3, 2), (4, 2), (1, 6)] {
        flip_block(&site.data(node), site.receipts[receipt].block_number)?;
        // Otherwise the block would be repaired from the consensus log.
        let lost = site.receipts[2].block_hash;
        while flip_within(&segment(&site.data(node), "consensus"), lost.as_slice()).is_ok() {}
    }
    site.shell.up("SCRUB_INTERVAL=1s", "").await?;
    let status = site
        .until("a warning", |status| warns(status, "blocks_damaged"))
        .await?;
    ensure!(
        !site.shell.output("status --check").await?.0,
        "the check passes"
    );
    let monitoring = Monitoring::of_registry(&site.shell.0.registry_url(), 4).await?;
    monitoring.fired(&["AxolotlDiskDamaged"]).await?;
    let first = client(status.nodes.values().next().context("no nodes")?)?;
    wait::until("the later block", START, async || {
        Ok(first.block(site.receipts[6].block_number).await?)
    })
    .await?
    .context("it is missing")?;
    site.cut_power().await
}

#[tokio::test]
async fn corrupt_logged_votes_for_already_final_blocks_do_not_prevent_a_normal_start()
-> anyhow::Result<()> {
    let site = Site::start(4, "").await?;
    site.cut_power().await?;
    for node in 1..=3 {
        flip_within(
            &segment(&site.data(node), "consensus"),
            site.receipts[node].block_hash.as_slice(),
        )?;
    }
    ensure!(site.shell.json("restore --dry-run").await?["procedure"] == "start");
    site.heals_in_place().await
}

#[tokio::test]
async fn the_chain_resumes_after_every_validator_loses_the_end_of_its_consensus_log()
-> anyhow::Result<()> {
    let site = Site::start(4, "").await?;
    site.cut_power().await?;
    (1..=4).try_for_each(|node| lose_tail(&segment(&site.data(node), "consensus"), 8 << 10))?;
    site.shell.up("", "").await?;
    site.finish().await
}

#[tokio::test]
async fn a_sole_validator_whose_consensus_log_was_deleted_refuses_every_start_until_restored()
-> anyhow::Result<()> {
    let site = Site::start(1, "").await?;
    site.cut_power().await?;
    fs::remove_file(segment(&site.data(1), "consensus"))?;
    for _ in 0..2 {
        site.shell
            .refuses("up --detach --timeout 30s", "axolotl restore")
            .await?;
        site.cut_power().await?;
    }
    site.shell.run(&format!("restore {CONSENTS}")).await?;
    site.finish().await
}

#[tokio::test]
async fn recovery_from_validators_reverted_to_a_disk_snapshot_needs_consent_to_data_loss()
-> anyhow::Result<()> {
    let mut site = Site::start(4, "").await?;
    site.certified().await?;
    let pids = site
        .shell
        .status()
        .await?
        .nodes
        .into_values()
        .filter_map(|node| match node.runtime {
            Some(RuntimeInfo::Process { pid }) => Some(pid),
            _ => None,
        });
    let pids: Vec<u32> = pids.collect();
    pids.iter()
        .try_for_each(|pid| processes::signal(*pid, Signal::STOP))?;
    for node in 1..=2 {
        site.revert(&format!("nodes/node{node}/data"))?;
        processes::kill(pids[node - 1]).await?;
    }
    let status = site
        .until("a halt", |status| {
            advice(status) == Some("restore") || status.epoch.0 > 0
        })
        .await?;
    ensure!(status.epoch.0 == 0, "it recovered without consent");
    ensure!(
        !site.shell.output("status --check").await?.0,
        "the check passes"
    );

    site.cut_power().await?;
    (3..=4).try_for_each(|node| fs::remove_dir_all(site.data(node)))?;
    site.shell.refuses("restore", "--accept-data-loss").await?;
    site.shell.run(&format!("restore {CONSENTS}")).await?;
    site.receipts.truncate(3);
    site.finish().await
}

/// The registry is an old copy too, so that the fourth disk is the only witness.
async fn restores_beside_old_copies(has_key: bool) -> anyhow::Result<()> {
    let site = Site::start(4, "").await?;
    site.cut_power().await?;
    ["registry", "nodes/node1", "nodes/node2", "nodes/node3"]
        .iter()
        .try_for_each(|part| site.revert(part))?;
    if !has_key {
        fs::remove_file(site.data(4).join("node.key"))?;
    }
    let plan = site.shell.json("restore --dry-run").await?;
    ensure!(
        plan["procedure"] == "restart" && number(&plan, "height")? >= site.last_block(),
        "{plan}"
    );
    site.shell.run(&format!("restore {CONSENTS}")).await?;
    site.finish().await
}

#[tokio::test]
async fn restore_continues_from_the_one_current_disk_rather_than_a_quorum_of_outdated_disks()
-> anyhow::Result<()> {
    restores_beside_old_copies(true).await
}

#[tokio::test]
async fn restore_uses_the_blocks_on_the_newest_disk_even_if_its_node_key_is_missing()
-> anyhow::Result<()> {
    restores_beside_old_copies(false).await
}

#[tokio::test]
async fn a_deployment_reverted_to_a_state_behind_its_backup_archive_refuses_to_start_until_restored()
-> anyhow::Result<()> {
    let mut site = Site::start(4, TO_DIRECTORY).await?;
    // Too few of the snapshot's validators sign the last block to halt the others.
    for node in 1..=3 {
        site.shell.run(&format!("nodes drain node{node}")).await?;
        site.transfer(1, 0).await?;
    }
    site.shell.archived(site.last_block()).await?;
    site.cut_power().await?;
    site.revert("")?;
    site.shell
        .refuses(
            &format!("BACKUP_PASSWORD_FILE=pass {TO_DIRECTORY} up --detach"),
            "axolotl restore",
        )
        .await?;
    site.shell.run("down").await?;
    site.shell.run(&format!("restore {CONSENTS}")).await?;
    site.finish().await
}

#[tokio::test]
async fn a_registry_whose_database_lost_a_write_blocks_healing_until_an_operator_takeover()
-> anyhow::Result<()> {
    let mut site = Site::start(4, "").await?;
    site.shell.run("nodes drain node2").await?;
    site.transfer(1, 0).await?;
    site.shell.run("nodes revoke node2").await?;
    site.cut_power().await?;
    flip_within(&site.shell.path("chain/registry/store/db"), b"revoked")?;
    site.shell.up("", "").await?;
    let status = site.shell.status().await?;
    ensure!(
        warns(&status, "store_lost_writes") && warns(&status, "take_over_needed"),
        "{:?}",
        status.warnings
    );
    let monitoring = Monitoring::of_registry(&site.shell.0.registry_url(), 4).await?;
    monitoring.fired(&["AxolotlHealingBlocked"]).await?;
    site.shell.run("nodes revoke node2").await?;
    site.shell
        .run("registry take-over --data-dir chain/registry")
        .await?;
    site.until("the warning to end", |status| {
        !warns(status, "store_lost_writes")
    })
    .await?;
    site.finish().await
}

/// Their successors must run beside them, above `MAX_NODES`.
#[tokio::test]
async fn restore_replaces_six_of_seven_validators_whose_disks_were_reverted_to_an_older_state()
-> anyhow::Result<()> {
    let site = Site::start(7, "").await?;
    site.certified().await?;
    site.cut_power().await?;
    for node in 1..=6 {
        site.revert(&format!("nodes/node{node}/data"))?;
    }
    site.shell.run(&format!("restore {CONSENTS}")).await?;
    site.finish().await
}
