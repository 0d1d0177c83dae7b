//! The authority key is behind a signer that takes 1 KB, as a KMS or HSM might.

use std::{fs, os::unix::fs::PermissionsExt};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{
    membership::RecordKind,
    registry_api::{MembershipResponse, NodeStatus},
};
use axolotl_tests::{
    binaries,
    cluster::START,
    load,
    processes::{self, Signal},
    wait,
};

use super::{COMMAND, CONSENTS, RESTORE, Shell, TO_DIRECTORY, is_data_of, lose_site, voters};

/// Writes a signer for the key in `vault.key`; returns the variables that name it.
fn limit_signer(shell: &Shell, bytes: usize) -> anyhow::Result<String> {
    let (key, program) = (shell.path("vault.key"), shell.path("sign"));
    let script = format!(
        "#!/bin/sh
        export PATH=/usr/bin:/bin
        message=$(base64)
        [ $(echo \"$message\" | base64 -d | wc -c) -le {bytes} ] || {{ echo too long >&2; exit 1; }}
        echo \"$message\" | base64 -d | {} authority sign --key {}\n",
        binaries::axolotl()?.display(),
        key.display()
    );
    fs::write(&program, script)?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    let public = axolotl_common::key_file::read(&fs::read_to_string(key)?, None)?.public();
    Ok(format!(
        "AUTHORITY_COMMAND={} AUTHORITY_PUBLIC_KEY={public}",
        program.display()
    ))
}

/// Destroys so many of `count` validators at once, and waits for their successors.
async fn destroy(shell: &Shell, lost: usize, count: usize) -> anyhow::Result<()> {
    let gone: Vec<NodeStatus> = voters(shell, count, &[]).await?.split_off(count - lost);
    let mut doomed = Vec::new();
    for process in shell.0.processes() {
        let data = process.variable("DATA_DIR").unwrap_or_default();
        if gone.iter().any(|node| is_data_of(node, data.as_ref())) {
            doomed.push((process.pid, data.to_owned()));
        }
    }
    ensure!(doomed.len() == lost, "{doomed:?}");
    for (pid, _) in &doomed {
        processes::signal(*pid, Signal::STOP)?;
    }
    for (pid, data) in doomed {
        fs::remove_dir_all(data)?;
        processes::signal(pid, Signal::KILL)?;
    }
    voters(shell, count, &gone).await.map(drop)
}

async fn lose_quorum(shell: &Shell, lost: usize, count: usize) -> anyhow::Result<()> {
    let before = shell.status().await?.epoch;
    destroy(shell, lost, count).await?;
    let membership: MembershipResponse = shell.0.get("/membership").await?;
    let mut records = membership.records.iter().map(|signed| &signed.record);
    let recovery =
        records.find(|record| record.number > before && record.kind == RecordKind::Recovery);
    ensure!(recovery.context("no recovery")?.size() > 1_024);
    Ok(())
}

/// Loses the site and restores it, replaces a validator there, and proves a new transfer from the genesis.
async fn restore_and_prove(
    shell: &Shell,
    gateway: &JsonRpcClient,
    count: usize,
) -> anyhow::Result<()> {
    shell.archive_transfer(gateway).await?;
    lose_site(shell).await?;
    shell
        .run(&format!("{RESTORE} {CONSENTS} --spares 0"))
        .await?;
    destroy(shell, 1, count).await?;
    let hash = load::transact(gateway, 1, START).await?.hash;
    let genesis = shell.status().await?.genesis_hash.context("no genesis")?;
    shell.run(&format!("tx {hash} --proof proof.json")).await?;
    shell
        .run(&format!("verify proof.json --genesis-hash {genesis}"))
        .await?;
    shell.run("down").await.map(drop)
}

async fn is_limited(shell: &Shell) -> anyhow::Result<bool> {
    let warnings = shell.status().await?.warnings;
    Ok(warnings.iter().any(|one| one.code == "signer_limited"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_chain_recovers_and_is_restored_with_a_signer_of_1_kb() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    shell.run("authority new-key vault.key").await?;
    let variables = format!(
        "{TO_DIRECTORY} MAX_NODES=24 {}",
        limit_signer(&shell, 1_024)?
    );
    let gateway = shell
        .up(&variables, "--nodes 7 --spares 10 --timeout 3m")
        .await?;
    wait::until("the spares", COMMAND, async || {
        ensure!(shell.status().await?.healthy_nodes == 17);
        Ok(())
    })
    .await?;
    lose_quorum(&shell, 3, 7).await?;
    ensure!(!is_limited(&shell).await?);
    restore_and_prove(&shell, &gateway, 7).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_with_a_size_limited_signer_gets_a_warning_until_short_signatures_are_enabled()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    shell.up(TO_DIRECTORY, "--nodes 4").await?;
    shell.run("down").await?;
    fs::rename(
        shell.path("chain/registry/authority_key"),
        shell.path("vault.key"),
    )?;
    let variables = format!("{TO_DIRECTORY} {}", limit_signer(&shell, 1_024)?);
    let gateway = shell.up(&variables, "").await?;
    wait::until("the warning", COMMAND, async || {
        ensure!(is_limited(&shell).await?);
        Ok(())
    })
    .await?;
    let (passes, report, notes) = shell.output("status --check --strict").await?;
    let command = "params set short-signatures=on";
    ensure!(!passes && (report + &notes).contains(command));

    shell.run(command).await?;
    wait::until("the end of the warning", COMMAND, async || {
        ensure!(!is_limited(&shell).await?);
        Ok(())
    })
    .await?;
    shell
        .refuses("params set short-signatures=off", "cannot be switched off")
        .await?;
    lose_quorum(&shell, 2, 4).await?;
    // The restored store has only the restart's record to tell the form from.
    restore_and_prove(&shell, &gateway, 4).await?;
    shell.run(&format!("{variables} up --detach")).await?;
    lose_quorum(&shell, 2, 4).await?;
    shell.run("down").await?;
    shell.0.finish().await
}
