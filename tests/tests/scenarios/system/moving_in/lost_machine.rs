//! A moved chain loses its machine, with the source of its old history. Only the archive survives.

use super::*;

/// Where a restore writes the archive's copy.
const RESTORED_COPY: &str = "chain/restored/old-history";
const STRICT_CHECK: &str = "status --check --strict";
const GATEWAY_WARNS: &str = "the gateway warns";
/// What every message about the return of the old history has.
const OLD_CHAIN_IS_BACK: &str = "of the old chain are back";

impl Migration {
    /// Waits until the archive has all of the old history and of the new chain, and loses the home.
    async fn lose_machine(&self) -> anyhow::Result<()> {
        let for_other_machines = format!("{RESTORE} --home empty --unpack files --dry-run");
        wait::until("the old history in the archive", COMMAND, async || {
            let report = self.new.json(&for_other_machines).await?;
            let plan = &report["old_history"];
            ensure!(
                plan["state"] == "step" && plan["archived_from"] == 0,
                "{report}"
            );
            Ok(())
        })
        .await?;

        self.new.archive_transfer(&self.dao.app.rpc).await?;
        lose_site(&self.new).await
    }

    /// Restores the chain; returns what became of the old history, and the command's notes.
    async fn restore_machine(&self) -> anyhow::Result<(Value, String)> {
        let restore = format!("{RESTORE} {CONSENTS} --json");
        let (succeeded, report, notes) = self.new.output(&restore).await?;
        ensure!(succeeded, "{notes}");
        let report: Value = serde_json::from_str(&report)?;
        Ok((report["old_history"]["state"].clone(), notes))
    }

    /// Checks that new transactions get receipts, old hashes get errors, and the check fails.
    async fn check_runs_without_old_history(&mut self) -> anyhow::Result<()> {
        self.check_without_old_node().await?;
        wait::until("the check to miss the old history", START, async || {
            self.new.refuses(STRICT_CHECK, GATEWAY_WARNS).await
        })
        .await
        .map(drop)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_copy_of_the_old_history_returns_after_the_first_receipt() -> anyhow::Result<()> {
    let mut moved = Box::pin(Migration::perform(Source::RpcWithCopy, 0, 1)).await?;
    let gateway = moved.dao.app.rpc.clone();
    moved.stop_old_node().await?;
    moved.lose_machine().await?;
    fs::remove_dir_all(&moved.history_url)?;

    // While its directory is locked, no block of the copy can be written.
    fs::create_dir_all(moved.new.path(RESTORED_COPY))?;
    let lock = fs::File::open(moved.new.path(RESTORED_COPY))?;
    lock.lock()?;
    let restore = format!("{RESTORE} {CONSENTS}");
    let notes = moved
        .new
        .refuses(&restore, "lacks the old chain's history")
        .await?;
    ensure!(
        !notes.contains(OLD_CHAIN_IS_BACK) && !notes.contains("old blocks are back"),
        "{notes}"
    );
    moved.check_runs_without_old_history().await?;
    let transfer = load::transact(&gateway, 9, START).await?;

    drop(lock);
    let (state, notes) = moved.restore_machine().await?;
    ensure!(
        state == "restore" && notes.contains(OLD_CHAIN_IS_BACK),
        "{state}"
    );
    moved.check_copy_at(&gateway).await?;
    checks::all_present(slice::from_ref(&gateway), &[transfer]).await?;
    let (_, _, faults) = moved.new.output(STRICT_CHECK).await?;
    ensure!(!faults.contains(GATEWAY_WARNS), "{faults}");

    // The step for a gateway on another machine.
    let write_only = format!("{RESTORE} --old-history elsewhere");
    let written = moved.new.json(&write_only).await?;
    ensure!(
        written["first_block"] == 0 && written["last_block"] == moved.origin - 1,
        "{written}"
    );
    moved.new.run("genesis verify --history elsewhere").await?;

    // An archive of 0.7 has no old history.
    moved.lose_machine().await?;
    fs::remove_dir_all(moved.new.path("archive/old-history"))?;
    moved
        .new
        .refuses(&write_only, "lacks the old history")
        .await?;
    let (state, notes) = moved.restore_machine().await?;
    ensure!(
        state == "missing" && !notes.contains(OLD_CHAIN_IS_BACK),
        "{state}"
    );
    moved.check_runs_without_old_history().await?;
    moved.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_node_is_kept_while_it_survives_and_else_replaced_by_the_archives_copy()
-> anyhow::Result<()> {
    let mut moved = Box::pin(Migration::perform(Source::Rpc, 0, 1)).await?;
    let gateway = moved.dao.app.rpc.clone();

    // Only the old node has the old state, which `check` asks for.
    moved.lose_machine().await?;
    let (state, _) = moved.restore_machine().await?;
    ensure!(
        state == "keep" && !moved.new.path(RESTORED_COPY).exists(),
        "{state}"
    );
    moved.check().await?;

    moved.lose_machine().await?;
    moved.stop_old_node().await?;
    let (state, _) = moved.restore_machine().await?;
    ensure!(state == "restore", "{state}");
    moved.check_copy_at(&gateway).await?;
    moved.dao.transfer_and_check_votes().await?;

    // The chain remembers its new source.
    moved.new.run("down").await?;
    moved.new.run("up --detach").await?;
    moved.check_copy_at(&gateway).await?;
    moved.finish().await
}
