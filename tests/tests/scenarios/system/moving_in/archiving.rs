//! The archive holds the old history, and the backup fails while it does not.

use axolotl_tests::ports::free_port;

use super::*;

const LACKS: &str = "backup_lacks_old_history";

impl Migration {
    /// Waits until an archive verifies, with every old block.
    async fn await_old_history_in(&self, archive: &str) -> anyhow::Result<()> {
        let verify = format!("backup verify {archive} --password-file pass");
        let report = wait::until("the old history to verify", COMMAND, async || {
            self.new.json(&verify).await
        })
        .await?;

        let expected =
            json!({ "stored": [[0, self.origin - 1]], "missing": [], "given_up": false });
        ensure!(report["old_history"] == expected, "{report}");
        Ok(())
    }

    /// Waits until the registry has, or has not, the condition of an archive without old history.
    async fn await_lack(&self, is_expected: bool) -> anyhow::Result<()> {
        wait::until(LACKS, COMMAND, async || {
            let conditions = self.new.status().await?.health_conditions;
            let found = conditions.iter().find(|condition| condition.code == LACKS);
            ensure!(
                found.map(|condition| condition.awaits_choice) == is_expected.then_some(true),
                "{conditions:?}"
            );
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_fails_until_it_has_the_old_history_and_the_scrub_repairs_that()
-> anyhow::Result<()> {
    let mut moved = Box::pin(Migration::perform(Source::RpcWithCopy, 0, 1)).await?;
    moved.stop_old_node().await?;
    moved.await_old_history_in("archive").await?;

    let mut parts = fs::read_dir(moved.new.path("archive/old-history"))?;
    let part = parts.next().context("no part")??.path();
    fs::write(&part, "rotten")?;
    moved.await_old_history_in("archive").await?;

    // No source has the lost part, and new blocks are archived meanwhile.
    let elsewhere = format!("{}-elsewhere", moved.history_url);
    fs::rename(&moved.history_url, &elsewhere)?;
    fs::remove_file(&part)?;
    moved.await_lack(true).await?;
    moved.new.archive_transfer(&moved.dao.app.rpc).await?;

    let (take, verify) = ("backup once", "backup verify once --password-file pass");
    moved.new.refuses(take, "`old-history` to WITHOUT").await?;
    moved.new.refuses(verify, "of the old history").await?;
    let listed = moved
        .new
        .run("backup list once --password-file pass")
        .await?;
    ensure!(listed.contains("Old history: none; MISSING"), "{listed}");
    moved
        .new
        .run(&format!("WITHOUT=old-history {take}"))
        .await?;

    // The copy lies at another gateway. Once it is stored, a run needs no source.
    let port = free_port()?;
    let settings = [("HISTORY_URL", elsewhere.as_str())];
    let gateway = moved.cluster().start_gateway_with(port, &settings).await?;
    wait::until("the gateway to serve old blocks", START, async || {
        gateway.block(0).await?.context("no block 0")
    })
    .await?;
    let from_gateway = format!("HISTORY_URL={} {take}", gateway.url());
    moved.new.run(&from_gateway).await?;
    moved.new.run(take).await?;
    moved.await_old_history_in("once").await?;

    fs::rename(&elsewhere, &moved.history_url)?;
    moved.await_lack(false).await?;
    moved.await_old_history_in("archive").await?;
    moved.finish().await
}
