//! A home that release 0.7 restored. Its registry's store has only the genesis and the restart.

use axolotl_common::{Epoch, params::OldestRelease};

use super::*;

/// The epoch that the restart began. Epochs 1 to 4 came before it.
const RESTART: Epoch = Epoch(68);

#[tokio::test]
async fn a_chain_that_59c7b039_restored_keeps_its_past() -> anyhow::Result<()> {
    isolated("59c7b039-restored", async |home| {
        home.shell("BACKUP_PASSWORD_FILE=backup.pass axolotl up --detach --home .")
            .await?;
        let gateway = JsonRpcClient::new(GATEWAY, CALL)?;
        home.check_answers(&gateway).await?;
        load::transact(&gateway, 2, START).await?;

        wait::until(
            "the parameters from before the restore",
            START,
            async || {
                let status = status().await?;
                let params = status.params.context("no parameters")?.params_in_force;
                ensure!(status.epoch == RESTART, "epoch {}", status.epoch);
                ensure!(params.gas_limit == 30_000_000, "{params:?}");
                ensure!(
                    params.oldest_allowed_release == Some(OldestRelease::V0_7),
                    "{params:?}"
                );
                Ok(())
            },
        )
        .await
    })
    .await
}
