//! A chain moves in with its heights and its history. The old chain is one of ours, and goes on making empty blocks.

mod archiving;
mod completeness;
mod dao;
mod lost_machine;
mod retiring;

use std::{fs, slice};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::{JsonRpcClient, RpcError};
use axolotl_common::{
    membership::RecordKind,
    registry_api::{MembershipResponse, ZoneLossEffect},
};
use axolotl_tests::{
    Cluster, Timers, binaries, checks,
    cluster::START,
    files::{self, HIGH_ORIGIN},
    filled::{COPIED, client_of},
    load,
    processes::{self, Signal},
    python, wait,
};
use serde_json::{Value, json};

use self::dao::Dao;
use super::{
    backups::shell::{COMMAND, Shell},
    restoring::{CONSENTS, RESTORE, TO_DIRECTORY, lose_site, number, voters},
};

const OLD_DATA: &str = "chain/nodes/node1/data";
const COPY: &str = "history";
/// Gives up what precedes an old chain that itself begins above block 0.
const NO_EARLIER_CHAIN: &str = "WITHOUT=old-history";

/// Where the import reads the state.
pub(super) enum Source {
    Rpc,
    /// As `Rpc`, with a copy of the blocks and receipts in place of the old node.
    RpcWithCopy,
    Dump,
}

/// Both chains after the switch.
pub(super) struct Migration {
    old: Shell,
    new: Shell,
    origin: u64,
    dao: Dao,
    /// Calls, with the old chain's answers.
    pub(super) recorded: Vec<(&'static str, Value, Value)>,
    old_url: String,
    pub(super) history_url: String,
}

impl Migration {
    pub(super) async fn perform(
        source: Source,
        old_origin: u64,
        nodes: usize,
    ) -> anyhow::Result<Self> {
        let (old, new) = (Shell::new()?, Shell::new()?);
        let mut template = files::dev_template();
        files::set_origin(&mut template, old_origin);
        template["axolotl"]["timing"] = json!({ "minBlockIntervalMs": 0 });
        fs::write(old.path("old.json"), template.to_string())?;
        let history = old
            .up(NO_EARLIER_CHAIN, "--nodes 1 --genesis old.json")
            .await?;
        let mut dao = Dao::deploy(&history).await?;
        let mut recorded = Vec::new();
        for (method, params) in dao.queries()? {
            let answer = history.call(method, params.clone()).await.context(method)?;
            ensure!(
                !answer.is_null() && answer != json!([]),
                "{method} found nothing"
            );
            recorded.push((method, params, answer));
        }

        let flags = match source {
            Source::Rpc => format!("--from-rpc {}", history.url()),
            Source::RpcWithCopy => format!("--from-rpc {} --history {COPY}", history.url()),
            Source::Dump => {
                old.run("down").await?;
                old.run(&format!("snapshot dump --data-dir {OLD_DATA} state.jsonl"))
                    .await?;
                old.up(NO_EARLIER_CHAIN, "").await?;
                "--state state.jsonl --keep-heights".to_owned()
            }
        };
        let waiver = if old_origin > 0 { NO_EARLIER_CHAIN } else { "" };
        let import =
            format!("{waiver} genesis import {OLD_DATA}/genesis.json {flags} --out new.json");
        let report = old.json(&import).await?;
        ensure!(report["state"]["root_checked"] == true, "{report}");
        let origin = number(&report["old_head"], "number")? + 1;
        fs::copy(old.path("new.json"), new.path("new.json"))?;
        let old_url = history.url().to_owned();
        let history_url = report["history"]["directory"]
            .as_str()
            .unwrap_or(&old_url)
            .to_owned();
        let settings =
            format!("{TO_DIRECTORY} SERVE_FOLLOWERS=true {waiver} HISTORY_URL={history_url}");
        dao.app.rpc = new
            .up(&settings, &format!("--nodes {nodes} --genesis new.json"))
            .await?;

        let last = history.block(origin - 1).await?.context("no old head")?;
        let first = dao.app.rpc.block(origin).await?.context("no genesis")?;
        ensure!(
            first.parent_hash == last.hash && first.timestamp >= last.timestamp,
            "{first:?} follows {last:?}"
        );
        let migration = Self {
            old,
            new,
            origin,
            dao,
            recorded,
            old_url,
            history_url,
        };
        // The old node's own block at that height must not show.
        checks::reach(&history, origin).await?;
        let stray = history.block(origin).await?.context("no later block")?;
        let shown = migration
            .dao
            .app
            .rpc
            .call("eth_getBlockByHash", json!([stray.hash, false]))
            .await?;
        ensure!(shown.is_null(), "{shown}");
        if matches!(source, Source::Rpc) {
            let again = format!(
                "{} --at-block {}",
                import.replace("new.json", "again.json"),
                origin - 1
            );
            let report = migration.old.json(&again).await?;
            ensure!(
                report["warnings"]
                    .to_string()
                    .contains("stop its validators"),
                "{report}"
            );
        }
        Ok(migration)
    }

    /// Returns the cluster of the new chain.
    pub(super) fn cluster(&mut self) -> &mut Cluster {
        &mut self.new.0
    }

    /// Points the application at another address of the new chain, and checks it there.
    pub(super) async fn check_at(&mut self, entry_point: &JsonRpcClient) -> anyhow::Result<()> {
        self.move_application(entry_point).await?;
        self.check().await
    }

    /// The same after [`Self::stop_old_node`].
    pub(super) async fn check_without_old_node_at(
        &mut self,
        entry_point: &JsonRpcClient,
    ) -> anyhow::Result<()> {
        self.move_application(entry_point).await?;
        self.check_without_old_node().await
    }

    async fn move_application(&mut self, entry_point: &JsonRpcClient) -> anyhow::Result<()> {
        checks::reach(entry_point, self.dao.app.rpc.block_number().await?).await?;
        self.dao.app.rpc = entry_point.clone();
        Ok(())
    }

    /// Checks that the application notices nothing.
    async fn check(&mut self) -> anyhow::Result<()> {
        let gateway = self.dao.app.rpc.clone();
        for (method, params, expected) in &self.recorded {
            let found = gateway
                .call(method, params.clone())
                .await
                .context(*method)?;
            ensure!(
                found == *expected,
                "{method} {params}: {:.2000} instead of {:.2000}",
                found.to_string(),
                expected.to_string()
            );
        }
        self.dao.transfer_and_check_votes().await?;
        self.dao.check_logs().await?;
        self.dao
            .check_block_hashes(gateway.block_number().await?)
            .await
    }

    pub(super) async fn stop_old_node(&self) -> anyhow::Result<()> {
        self.old.run("down").await.map(drop)
    }

    async fn interrupt_history(&mut self) -> anyhow::Result<()> {
        self.stop_old_node().await?;
        self.check_without_old_node().await?;
        self.old.up(NO_EARLIER_CHAIN, "").await.map(drop)
    }

    /// Checks that old data gets an error while the old node is down, and that the new chain works.
    async fn check_without_old_node(&mut self) -> anyhow::Result<()> {
        let old = self
            .recorded
            .iter()
            .map(|(method, params, _)| (*method, params.clone()));
        let spanning = ("eth_getLogs", self.dao.logs_until(&json!("latest")));
        for (method, params) in old.chain([spanning]) {
            let answer = self.dao.app.rpc.call(method, params).await;
            ensure!(
                matches!(&answer, Err(RpcError::Refused { reason: Some(reason), .. }) if reason == "history_unavailable"),
                "{method}: {answer:?}"
            );
        }
        self.dao.transfer_and_check_votes().await
    }

    /// Stops two of four validators, and waits for the recovery.
    async fn lose_quorum(&self) -> anyhow::Result<()> {
        let lost = wait::until("a recovery to be possible", COMMAND, async || {
            let status = self.new.status().await?;
            let losses = &status.healing_readiness.loss_forecasts;
            let loss = losses
                .iter()
                .find(|one| one.effect_of_loss == ZoneLossEffect::Recovery);
            let labels = &loss
                .with_context(|| format!("{losses:?}"))?
                .assumed_lost_nodes;
            Ok(Vec::from_iter(
                labels.iter().map(|label| status.nodes[label].clone()),
            ))
        })
        .await?;
        let running = self.new.0.node_processes();
        for node in &lost {
            let process = running.get(node.id.as_str()).context("no process")?;
            processes::signal(process.pid, Signal::TERM)?;
        }
        voters(&self.new, 4, &lost).await?;
        let membership: MembershipResponse = self.new.0.get("/membership").await?;
        let mut records = membership.records.iter();
        ensure!(
            records.any(|signed| matches!(signed.record.kind, RecordKind::Recovery)),
            "{membership:?}"
        );
        Ok(())
    }

    /// Loses every disk of the new chain. `HISTORY_URL` must return from the archive too.
    async fn restore(&self) -> anyhow::Result<()> {
        self.new.archive_transfer(&self.dao.app.rpc).await?;
        lose_site(&self.new).await?;
        let report = self.new.json(&format!("{RESTORE} {CONSENTS}")).await?;
        ensure!(report["oldest_block"] == self.origin + 1, "{report}");
        voters(&self.new, 4, &[]).await.map(drop)
    }

    pub(super) async fn finish(self) -> anyhow::Result<()> {
        self.new.0.finish().await?;
        self.old.0.finish().await
    }
}

async fn move_and_survive(source: Source, old_origin: u64) -> anyhow::Result<()> {
    let mut moved = Box::pin(Migration::perform(source, old_origin, 4)).await?;
    moved.dao.check_block_hashes(moved.origin).await?;
    moved.check().await.context("after the switch")?;
    moved.dao.open_lock(moved.origin).await?;
    moved.interrupt_history().await?;
    moved.lose_quorum().await?;
    moved.check().await.context("after the recovery")?;
    moved.restore().await?;
    moved.check().await.context("after the restore")?;
    moved.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_migrated_over_rpc_gives_the_same_answers_as_the_old_chain() -> anyhow::Result<()> {
    Box::pin(move_and_survive(Source::Rpc, 0)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_migrated_from_a_dump_at_a_large_height_gives_the_same_answers_as_the_old_chain()
-> anyhow::Result<()> {
    Box::pin(move_and_survive(Source::Dump, HIGH_ORIGIN)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn up_warns_of_development_keys() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let mut template = files::dev_template();
    files::set_origin(&mut template, HIGH_ORIGIN);
    template["axolotl"]["development"] = json!(true);
    fs::write(shell.path("new.json"), template.to_string())?;
    let (started, _, said) = shell
        .output("WITHOUT=old-history up --detach --nodes 1 --genesis new.json")
        .await?;
    ensure!(started && said.contains("Everybody knows"), "{said}");
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_explorer_shows_blocks_from_before_and_after_a_migration() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    let mut moved = Box::pin(Migration::perform(Source::Dump, HIGH_ORIGIN, 1)).await?;
    moved.dao.transfer_and_check_votes().await?;
    let node = voters(&moved.new, 1, &[]).await?.remove(0);
    let tests = binaries::repository().join("tests/browser/test_origin.py");
    let run = async |selection: &str| {
        let mut pytest = python::pytest(&environment, &tests);
        pytest
            .args(["-k", selection])
            .env("AXOLOTL_REGISTRY_URL", moved.new.0.registry_url())
            .env(
                "AXOLOTL_RPC_URLS",
                [moved.dao.app.rpc.url(), node.rpc_url.as_str()].join(","),
            )
            .env("AXOLOTL_ORIGIN", moved.origin.to_string())
            .env("AXOLOTL_CONTRACT", moved.dao.token.to_string())
            .env(
                "AXOLOTL_SCREENSHOTS",
                binaries::directory()?.join("screenshots"),
            );
        python::run("pytest", &mut pytest, COMMAND).await
    };
    run("not old_node_is_down").await?;
    moved.old.run("down").await?;
    run("old_node_is_down").await?;
    moved.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_join_by_state_sync_and_from_a_snapshot_on_a_chain_whose_first_block_is_far_above_0()
-> anyhow::Result<()> {
    let edit = |template: &mut Value| files::set_origin(template, HIGH_ORIGIN);
    let mut shell = Shell(Cluster::start_with_template(1, Timers::Short, edit).await?);
    let validator = shell.0.rpc("node1")?;
    let mut transfers = Vec::new();
    for _ in 0..30 {
        transfers.push(load::transact(&validator, 0, START).await?);
    }
    let http = &shell.0.node("node1")?.http_url;
    wait::until("a state to serve", 2 * START, async || {
        let checkpoints = shell
            .0
            .metric_at(http, "axolotl_chain_checkpoint_seconds_count");
        ensure!(checkpoints.await? > 0, "no checkpoint yet");
        Ok(())
    })
    .await?;
    // Runs an observer until it holds every block.
    let join = async |cluster: &mut Cluster, label: &str, sync: &str| {
        let mut node = cluster.hand(label)?;
        node.env.extend(
            [("ROLE", "observer"), ("SYNC", sync)]
                .map(|(name, value)| (name.to_owned(), value.to_owned())),
        );
        let (pid, rpc) = (cluster.start_hand(&node)?, client_of(&node)?);
        checks::all_present(slice::from_ref(&rpc), &transfers).await?;
        checks::reach_back(&rpc, HIGH_ORIGIN).await?;
        let newest = load::transact(&validator, 0, START).await?;
        checks::reach(&rpc, newest.block_number).await?;
        checks::same_chain(&[validator.clone(), rpc]).await?;
        processes::signal(pid, Signal::TERM)?;
        processes::wait_gone(pid).await
    };
    join(&mut shell.0, "synced", "snapshot").await?;
    ensure!(shell.0.log("synced")?.contains(COPIED), "no state sync");

    fs::copy(
        shell.0.node_data("node1").join("genesis.json"),
        shell.path("genesis.json"),
    )?;
    for (label, flag) in [("whole", "--blocks"), ("bare", "")] {
        let exported = shell
            .json(&format!("snapshot export --data-dir synced {flag} file"))
            .await?;
        let verified = shell
            .json("snapshot verify --genesis genesis.json file")
            .await?;
        let block = validator.block(number(&exported, "height")?).await?;
        ensure!(
            verified["block_hash"] == json!(block.context("no block")?.hash),
            "{verified}"
        );
        shell
            .run(&format!(
                "snapshot import --genesis genesis.json --data-dir {label} file"
            ))
            .await?;
        join(&mut shell.0, label, "auto").await?;
    }
    shell.0.finish().await
}
