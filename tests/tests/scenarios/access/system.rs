//! Backups by a remote machine whose token is limited to archiving.

use anyhow::ensure;
use axolotl_tests::{cluster::START, wait};
use serde_json::Value;

use super::site::{Server, Site};

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_archiving_is_enough_for_single_and_continuous_backups() -> anyhow::Result<()> {
    let site = Site::start().await?;

    let mut archiver = site.backup("archive --follow --cpu-percent 100")?.spawn()?;
    wait::until("the archive", START, async || {
        let status: Value = site.read(Server::Registry, "GET /status").await?.parse()?;
        ensure!(
            status["archive"]["height"].as_u64() > Some(0),
            "{}",
            status["archive"]
        );
        Ok(())
    })
    .await?;
    archiver.kill().await?;

    let single = site
        .backup("single --keep 1 --cpu-percent 100")?
        .output()
        .await?;
    ensure!(
        single.status.success(),
        "{}",
        String::from_utf8_lossy(&single.stderr)
    );
    let metrics = site.read(Server::Registry, "GET /metrics").await?;
    ensure!(!metrics.contains("token_limited"), "a call was refused");
    site.finish().await
}
