//! A chain has a history of replacements, recoveries and restores before its disks fail. Seeds draw both, and the faults that were
//! once found are scripted in the same terms.
//!
//! A copy of every acknowledged block survives each draw. So the chain must keep every receipt, and either heal or report its halt.

mod story;

use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{NodeStatus, RuntimeInfo, StatusResponse};
use axolotl_tests::{
    Dice, checks,
    damage::lose_blocks,
    files::copy_tree,
    load,
    processes::{self, Signal},
};

use self::story::{DiskLoss, Era, Story};
use super::{super::is_data_of, CONSENTS, Site, TO_DIRECTORY, advice, voters, warns};
use crate::system::backups::single::Holds;

/// A story that is being played.
struct Play {
    site: Site,
    variables: &'static str,
    dice: Dice,
    /// The first block that each node has voted on, by its peer ID.
    seated: BTreeMap<String, u64>,
}

impl Play {
    async fn voters(&self) -> anyhow::Result<Vec<NodeStatus>> {
        voters(&self.site.shell, self.site.validators, &[]).await
    }

    fn data(&self, node: &NodeStatus) -> anyhow::Result<PathBuf> {
        let homes = fs::read_dir(self.site.shell.path("chain/nodes"))?.flatten();
        homes
            .map(|home| home.path().join("data"))
            .find(|data| is_data_of(node, data))
            .context("a validator has no disk")
    }

    /// Waits until these nodes are replaced, and adds blocks.
    async fn continue_without(&mut self, gone: &[NodeStatus]) -> anyhow::Result<()> {
        let nodes = voters(&self.site.shell, self.site.validators, gone).await?;
        self.site.transfer(1, 0).await?;
        for node in nodes {
            self.seated
                .entry(node.peer_id.to_string())
                .or_insert(self.site.last_block() + 1);
        }
        self.site.transfer(3, 0).await
    }

    /// Restarts the chain from a snapshot of its state, so that no node has the first blocks.
    async fn drop_history(&mut self) -> anyhow::Result<()> {
        let shell = &self.site.shell;
        shell.single_backup("state", Holds::StateOnly).await?;
        self.site.cut_power().await?;
        fs::remove_dir_all(shell.path("chain"))?;
        shell
            .run(&format!("restore state --password-file pass {CONSENTS}"))
            .await?;
        shell.run("down").await?;
        shell.up(self.variables, "").await?;
        self.site.receipts.clear();
        Ok(())
    }

    async fn live(&mut self, era: Era) -> anyhow::Result<()> {
        let (mut gone, site) = (self.voters().await?, &self.site);
        self.dice.shuffle(&mut gone);
        match era {
            Era::Snapshot => {
                gone.clear();
                site.snapshot()?;
            }
            Era::Replacement => {
                gone.truncate(1);
                let nodes = site.shell.status().await?.nodes;
                let (label, _) = nodes
                    .iter()
                    .find(|(_, node)| node.peer_id == gone[0].peer_id)
                    .context("no label")?;
                site.shell
                    .run(&format!("nodes drain {label} --yes"))
                    .await?;
            }
            Era::Recovery { has_snapshot } => {
                gone.truncate(site.validators.div_ceil(3));
                site.suspended(|| {
                    gone.iter().try_for_each(|node| {
                        fs::remove_dir_all(self.data(node)?)?;
                        let Some(RuntimeInfo::Process { pid }) = node.runtime else {
                            anyhow::bail!("{node:?} has no process")
                        };
                        processes::signal(pid, Signal::KILL)
                    })
                })?;
                if has_snapshot {
                    site.snapshot()?;
                }
            }
            Era::Restore => {
                site.cut_power().await?;
                for node in &gone {
                    fs::remove_file(self.data(node)?.join("node.key"))?;
                }
                site.shell.run(&format!("restore {CONSENTS}")).await?;
            }
        }
        self.continue_without(&gone).await
    }

    async fn lose_tails(
        &mut self,
        nodes: usize,
        percent: u64,
        is_clean: bool,
    ) -> anyhow::Result<()> {
        let mut victims = self.voters().await?;
        self.dice.shuffle(&mut victims);
        // From here on, two consensus logs have the blocks: one validator may have synced a block instead of deciding it.
        let mut seated: Vec<u64> = victims
            .iter()
            .filter_map(|node| self.seated.get(&node.peer_id.to_string()).copied())
            .collect();
        seated.sort_unstable();
        let (logged, last) = (seated[1 % seated.len()], self.site.last_block());
        let first = last - (last - logged) * percent / 100;
        if is_clean {
            self.site.shell.run("down").await?;
        }
        self.site.cut_power().await?;
        println!("{nodes} block logs lose the blocks from {first} on");
        for node in &victims[..nodes] {
            lose_blocks(&self.data(node)?, first)?;
        }
        self.site.shell.up(self.variables, "").await.map(drop)
    }

    /// Puts machines back from the snapshot. A node that is younger than the snapshot loses its disk.
    async fn revert(&mut self, nodes: usize, with_registry: bool) -> anyhow::Result<()> {
        let (mut victims, site) = (self.voters().await?, &self.site);
        self.dice.shuffle(&mut victims);
        if !with_registry {
            site.certified().await?;
        }
        site.cut_power().await?;
        if with_registry && nodes == site.validators {
            return site.revert("");
        }
        for node in &victims[..nodes] {
            let data = self.data(node)?;
            let copy = site
                .shell
                .path("snapshot")
                .join(data.strip_prefix(site.shell.path("chain"))?);
            fs::remove_dir_all(&data)?;
            if copy.exists() {
                copy_tree(&copy, &data)?;
            }
        }
        if with_registry {
            site.revert("registry")?;
        }
        Ok(())
    }

    /// A snapshot with memory: the processes of the old copy have passed every check at startup before they meet the later archive.
    async fn wake_old_copy(&mut self) -> anyhow::Result<()> {
        self.start_old_copy_with_old_archive().await?;
        self.meet_later_archive().await?;
        self.restore().await
    }

    fn swap_archives(&self) -> anyhow::Result<()> {
        let shell = &self.site.shell;
        for (from, to) in [
            ("archive", "swapped"),
            ("old-archive", "archive"),
            ("swapped", "old-archive"),
        ] {
            fs::rename(shell.path(from), shell.path(to))?;
        }
        Ok(())
    }

    async fn start_old_copy_with_old_archive(&mut self) -> anyhow::Result<()> {
        // The archived branch is to be the longer one, which `restore` keeps without being asked.
        self.site.transfer(20, 0).await?;
        self.site.shell.archived(self.site.last_block()).await?;

        self.revert(self.site.validators, true).await?;
        self.swap_archives()?;
        self.site.shell.up(self.variables, "").await?;
        self.voters().await.map(drop)
    }

    /// Puts the later archive back, and waits for the alarm.
    async fn meet_later_archive(&self) -> anyhow::Result<()> {
        let site = &self.site;
        site.shell
            .archived(site.gateway.block_number().await?)
            .await?;
        site.suspended(|| self.swap_archives())?;

        // Nothing can prevent the first block of the second branch, though the archiver may be faster.
        println!(
            "{:?}",
            load::transact(&site.gateway, 2, Duration::from_secs(5)).await
        );
        site.until("an alarm", needs_restore).await.map(drop)
    }

    async fn heals_or_halts(&self) -> anyhow::Result<()> {
        let site = &self.site;
        site.shell
            .output(&format!(
                "BACKUP_PASSWORD_FILE=pass {} up --detach --timeout 15s",
                self.variables
            ))
            .await?;
        let is_whole = |status: &StatusResponse| {
            let voting = status
                .nodes
                .values()
                .filter(|node| node.is_voting && node.is_healthy);
            voting.count() == site.validators && status.height.0 >= site.last_block()
        };
        let needs_operator =
            |status: &StatusResponse| needs_restore(status) || warns(status, "take_over_needed");
        let status = site
            .until("the chain to heal, or to report a halt", |status| {
                is_whole(status) || needs_operator(status)
            })
            .await?;
        match needs_operator(&status) {
            true => self.restore().await,
            false => Ok(()),
        }
    }

    async fn restore(&self) -> anyhow::Result<()> {
        let shell = &self.site.shell;
        ensure!(!shell.output("status --check").await?.0, "the check passes");
        shell.run("down").await?;
        shell.run(&format!("restore {CONSENTS}")).await.map(drop)
    }
}

fn needs_restore(status: &StatusResponse) -> bool {
    let has_nobody = status
        .recovery
        .as_ref()
        .is_some_and(|one| one.summary.code == "nobody_answers");
    warns(status, "old_copy")
        || warns(status, "forked")
        || (!status.is_consensus_possible && (advice(status).is_some() || has_nobody))
}

/// Starts a chain, and plays a story up to its disk loss.
async fn play_eras(story: &Story, dice: Dice) -> anyhow::Result<Play> {
    println!("{story:?}");
    let variables = if story.has_archive { TO_DIRECTORY } else { "" };
    let site = Site::new(
        story.validators,
        if story.lacks_history { "" } else { variables },
    )
    .await?;
    let mut play = Play {
        site,
        variables,
        dice,
        seated: BTreeMap::new(),
    };
    if story.lacks_history {
        play.drop_history().await?;
    }
    play.continue_without(&[]).await?;
    for era in story.eras.iter().map(Some).chain([None]) {
        if story.has_archive {
            play.site.shell.archived(play.site.last_block()).await?;
        }
        if let Some(era) = era {
            play.live(*era).await?;
        }
    }
    Ok(play)
}

async fn play(story: Story, dice: Dice) -> anyhow::Result<()> {
    let mut play = play_eras(&story, dice).await?;
    match story.loss {
        DiskLoss::Tails {
            nodes,
            percent,
            is_clean,
        } => play.lose_tails(nodes, percent, is_clean).await?,
        DiskLoss::Revert {
            nodes,
            with_registry,
        } => {
            play.revert(nodes, with_registry).await?;
            play.heals_or_halts().await?;
        }
        DiskLoss::RevertWithMemory => play.wake_old_copy().await?,
    }

    // Every validator must have each receipt in its block, whose hash covers the chain below it.
    let mut site = play.site;
    site.transfer(2, 1).await?;
    if story.has_archive {
        site.shell.archived(site.last_block()).await?;
        site.shell
            .run("backup verify archive --password-file pass")
            .await?;
    }
    site.cut_power().await?;
    match story.loss {
        // Its validators have signed twice.
        DiskLoss::RevertWithMemory => Ok(()),
        _ => checks::never_signed_twice_despite_damage(site.shell.0.home()),
    }
}

async fn drawn(validators: usize) -> anyhow::Result<()> {
    let mut dice = Dice::with_default("composed", validators as u64);
    play(Story::draw(validators, &mut dice), dice).await
}

async fn scripted(story: Story) -> anyhow::Result<()> {
    play(story, Dice::new("composed")).await
}

#[tokio::test]
async fn one_validator_survives_random_fault_sequences() -> anyhow::Result<()> {
    drawn(1).await
}

#[tokio::test]
async fn four_validators_survive_random_fault_sequences() -> anyhow::Result<()> {
    drawn(4).await
}

#[tokio::test]
async fn seven_validators_survive_random_fault_sequences() -> anyhow::Result<()> {
    drawn(7).await
}

#[tokio::test]
async fn a_chain_without_early_history_survives_all_validators_losing_their_last_block()
-> anyhow::Result<()> {
    let loss = DiskLoss::Tails {
        nodes: 4,
        percent: 0,
        is_clean: true,
    };
    scripted(Story {
        lacks_history: true,
        ..Story::of_four(&[], loss)
    })
    .await
}

#[tokio::test]
async fn a_deployment_reverted_to_a_disk_snapshot_from_before_a_recovery_does_not_repeat_it()
-> anyhow::Result<()> {
    let loss = DiskLoss::Revert {
        nodes: 4,
        with_registry: true,
    };
    scripted(Story::of_four(
        &[Era::Recovery { has_snapshot: true }],
        loss,
    ))
    .await
}

#[tokio::test]
async fn resuming_a_deployment_from_an_old_vm_snapshot_raises_an_alarm_and_keeps_the_archive_intact()
-> anyhow::Result<()> {
    scripted(Story::of_four(&[Era::Snapshot], DiskLoss::RevertWithMemory)).await
}

/// The steps of "The chain has forked" in docs/disasters.md.
#[tokio::test]
async fn after_a_fork_the_nodes_branch_continues_from_a_snapshot_with_a_new_archive()
-> anyhow::Result<()> {
    let story = Story::of_four(&[Era::Snapshot], DiskLoss::RevertWithMemory);
    let mut play = play_eras(&story, Dice::new("composed")).await?;
    play.start_old_copy_with_old_archive().await?;
    let abandoned = play.site.receipts.pop().context("no receipt")?;
    play.site.receipts.truncate(3);
    play.site.transfer(2, 3).await?;
    play.meet_later_archive().await?;

    let mut site = play.site;
    let shell = &site.shell;
    shell.run("down").await?;
    shell.output("restore --dry-run").await?;
    fs::rename(shell.path("chain"), shell.path("forked"))?;
    let data = "forked/nodes/node1/data";
    shell
        .run(&format!(
            "snapshot export --data-dir {data} --blocks chain.snapshot"
        ))
        .await?;
    let settings = "backup_url = 'new-archive'\nbackup_password_file = 'pass'\n";
    fs::write(shell.path("chain.toml"), settings)?;
    shell
        .run(&format!(
            "restore chain.snapshot --genesis {data}/genesis.json \
             --authority-key forked/registry/authority_key --config chain.toml {CONSENTS}"
        ))
        .await?;

    ensure!(
        site.gateway.receipt(abandoned.hash).await?.is_none(),
        "the archive's branch goes on"
    );
    site.transfer(2, 1).await?;
    site.shell.archived(site.last_block()).await?;
    for archive in ["archive", "new-archive"] {
        let verify = format!("backup verify {archive} --password-file pass");
        site.shell.run(&verify).await?;
    }
    site.cut_power().await
}

#[tokio::test]
async fn recent_blocks_lost_from_every_block_log_are_regained_on_a_chain_that_had_a_recovery()
-> anyhow::Result<()> {
    for is_clean in [false, true] {
        let loss = DiskLoss::Tails {
            nodes: 4,
            percent: 100,
            is_clean,
        };
        scripted(Story::of_four(
            &[Era::Recovery {
                has_snapshot: false,
            }],
            loss,
        ))
        .await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_replacement_validator_fetches_all_remaining_blocks_when_no_node_has_the_earliest_ones()
-> anyhow::Result<()> {
    let loss = DiskLoss::Tails {
        nodes: 1,
        percent: 0,
        is_clean: false,
    };
    scripted(Story {
        lacks_history: true,
        ..Story::of_four(&[Era::Replacement; 2], loss)
    })
    .await
}

#[tokio::test]
async fn a_registry_reverted_to_an_older_database_replaces_a_validator_that_it_never_started()
-> anyhow::Result<()> {
    let loss = DiskLoss::Revert {
        nodes: 6,
        with_registry: true,
    };
    let story = Story::of_four(&[Era::Snapshot, Era::Replacement], loss);
    scripted(Story {
        validators: 7,
        ..story
    })
    .await
}

#[tokio::test]
async fn a_registry_from_before_a_restore_is_not_revived() -> anyhow::Result<()> {
    let loss = DiskLoss::Revert {
        nodes: 3,
        with_registry: true,
    };
    scripted(Story::of_four(&[Era::Snapshot, Era::Restore], loss)).await
}

#[tokio::test]
async fn disks_from_before_a_restore_do_not_block_a_recovery() -> anyhow::Result<()> {
    let loss = DiskLoss::Revert {
        nodes: 2,
        with_registry: false,
    };
    scripted(Story::of_four(&[Era::Snapshot, Era::Restore], loss)).await
}
