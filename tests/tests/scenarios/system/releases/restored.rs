//! A home that release 0.7 restored. Its registry's store has only the genesis and the restart.

use std::time::Duration;

use axolotl_common::{Epoch, Fork, params::OldestRelease};

use super::*;

/// The epoch that the restart began. Epochs 1 to 4 came before it.
const RESTART: Epoch = Epoch(68);
/// Long enough for a validator that nothing holds to give a receipt.
const FORK_TIMEOUT: Duration = Duration::from_secs(10);

async fn start(home: &Released) -> anyhow::Result<JsonRpcClient> {
    home.shell("BACKUP_PASSWORD_FILE=backup.pass axolotl up --detach --home .")
        .await?;
    JsonRpcClient::new(GATEWAY, CALL)
}

/// Checks that the registry knows what was set before the first restore.
async fn check_rules() -> anyhow::Result<()> {
    let status = status().await?;

    let params = status.params.context("no parameters")?.params_in_force;
    ensure!(params.gas_limit == 30_000_000, "{params:?}");
    ensure!(
        params.oldest_allowed_release == Some(OldestRelease::V0_7),
        "{params:?}"
    );

    let next = status.forks.context("no forks")?.next_activation;
    let next = next.map(|next| (next.fork, next.height));
    ensure!(next == Some((Fork::OSAKA, Height(1_000_000))), "{next:?}");
    Ok(())
}

/// Boots the only validator of an old epoch, and checks that it gives no receipt. It has no token, so
/// the registry refuses it.
async fn boot_old_validator(home: &Released, directory: &str, port: u16) -> anyhow::Result<()> {
    let (http_port, rpc_port) = (port + 1, port + 2);
    home.shell(&format!(
        "DATA_DIR={directory}/data REGISTRY_URL={REGISTRY} \
         PORT={port} HTTP_PORT={http_port} RPC_PORT={rpc_port} axolotl node &>old-{port}.log &"
    ))
    .await?;

    let old = JsonRpcClient::new(&format!("http://127.0.0.1:{rpc_port}"), CALL)?;
    wait::until("the old validator", START, async || {
        Ok(old.chain_id().await?)
    })
    .await?;
    let forked = wait::until("a fork", FORK_TIMEOUT, || {
        load::transact(&old, 1, FORK_TIMEOUT)
    })
    .await;
    ensure!(forked.is_err(), "{directory} has acknowledged {forked:?}");
    Ok(())
}

async fn await_report_of_former_validator() -> anyhow::Result<()> {
    wait::until("the former validator in the status", START, async || {
        let conditions = status().await?.health_conditions;
        let is_reported = conditions
            .iter()
            .any(|one| one.code == "former_validator_back");
        ensure!(is_reported, "{conditions:?}");
        Ok(())
    })
    .await
}

/// Replaces the only validator, and returns the directory of its successor.
async fn replace_validator(home: &Released) -> anyhow::Result<String> {
    let voter = async || {
        let mut nodes = status().await?.nodes.into_values();
        let voter = nodes.find(|node| node.is_voting).context("nobody votes")?;
        anyhow::Ok(voter.id)
    };

    let old = wait::until("a validator", START, &voter).await?;
    home.shell(&format!("axolotl nodes drain {old} --yes --home ."))
        .await?;
    wait::until("its successor", START, async || {
        let new = voter().await?;
        ensure!(new != old, "{old} still votes");
        Ok(format!("nodes/{new}"))
    })
    .await
}

#[tokio::test]
async fn a_store_that_59c7b039_restarted_learns_its_past() -> anyhow::Result<()> {
    isolated("59c7b039-restored", async |home| {
        let gateway = start(home).await?;
        home.check_answers(&gateway).await?;
        load::transact(&gateway, 2, START).await?;
        wait::until("the rules from before the restore", START, check_rules).await?;
        ensure!(status().await?.epoch == RESTART);

        boot_old_validator(home, "old-validator", 7_000).await?;
        await_report_of_former_validator().await?;

        home.shell("axolotl registry forks --cancel --data-dir registry")
            .await?;
        wait::until("the cancellation", START, async || {
            let forks = status().await?.forks.context("no forks")?;
            ensure!(forks.next_activation.is_none(), "{forks:?}");
            Ok(())
        })
        .await
    })
    .await
}

#[tokio::test]
async fn a_second_restore_keeps_the_past_and_holds_validators_from_after_the_backup()
-> anyhow::Result<()> {
    isolated("59c7b039-restored", async |home| {
        let gateway = start(home).await?;
        replace_validator(home).await?;
        load::transact(&gateway, 2, START).await?;
        home.shell("axolotl backup backups --password-file backup.pass --home .")
            .await?;
        let unrecorded = replace_validator(home).await?;
        load::transact(&gateway, 2, START).await?;

        home.shell(
            "axolotl down --home .
             axolotl restore backups --home new --password-file backup.pass --old-site-is-off --accept-data-loss",
        )
        .await?;
        check_rules().await?;

        boot_old_validator(home, &unrecorded, 7_000).await?;
        boot_old_validator(home, "old-validator", 7_010).await?;
        await_report_of_former_validator().await
    })
    .await
}
