//! Restarts that are signed by keys in an HSM, or by an appointed key.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_client::accounts::SigningAccount;
use axolotl_tests::{binaries, cluster::START, document, load, wait};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};

use super::{
    COMMAND, CONSENTS, RESTORE, Shell, TO_DIRECTORY, check_kept, lose_site, number, voters,
};

/// Signs a message as long as the registry's longest, and verifies it.
const LONG_MESSAGE: &str = "
head -c 600000 /dev/urandom >message
unhex() { tr a-f A-F | basenc -d --base16; }
./authority-sign <message | unhex >signature
echo 302a300506032b6570032100$(cat authority.pub) | unhex >public.der
openssl pkeyutl -verify -pubin -inkey public.der -rawin -in message -sigfile signature";

/// Runs the manual's recipe; returns the variable that its signers need.
async fn create_keys(shell: &Shell) -> anyhow::Result<String> {
    let (tokens, config) = (shell.path("tokens"), shell.path("softhsm2.conf"));
    fs::create_dir(&tokens)?;
    fs::write(
        &config,
        format!("directories.tokendir = {}\n", tokens.display()),
    )?;
    let page = fs::read_to_string(binaries::repository().join("docs/access.md"))?;
    let recipe = document::steps(&page)
        .into_iter()
        .find(|step| step.mark.as_deref() == Some("hsm"));
    let script = recipe.context("no recipe")?.text + LONG_MESSAGE;
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", &script])
        .env("SOFTHSM2_CONF", &config)
        .current_dir(shell.0.home())
        .kill_on_drop(true);
    let output = timeout(COMMAND, bash.output()).await??;
    ensure!(output.status.success(), "{output:?}");
    Ok(format!("SOFTHSM2_CONF={}", config.display()))
}

pub(super) async fn write_template(shell: &Shell, offline: &str) -> anyhow::Result<()> {
    let funded = SigningAccount::dev(9).address();
    let line = format!(
        "genesis template --chain-id 4242 --out chain.json --fund {funded}=9ether --offline-key {offline}"
    );
    shell.run(&line).await.map(drop)
}

fn text<'a>(document: &'a Value, field: &str) -> anyhow::Result<&'a str> {
    document[field]
        .as_str()
        .with_context(|| format!("no {field} in {document}"))
}

/// Restores as the playbook does. `key` are the holder's flags, and `variables` those of the holder's signer.
pub(super) async fn restore_approved(
    shell: &Shell,
    restore: &str,
    variables: &str,
    key: &str,
) -> anyhow::Result<()> {
    let consented = format!("{restore} {CONSENTS}");
    let (succeeded, out, _) = shell.output(&format!("{consented} --json")).await?;
    let report: Value = serde_json::from_str(&out)?;
    ensure!(!succeeded && report["restored"] == false, "{report}");
    let files = &report["to_approve"];
    let (record, genesis) = (text(files, "record")?, text(files, "genesis")?);
    let staged = fs::read(record)?;

    let plan = shell.json(&format!("{restore} --dry-run")).await?;
    ensure!(plan["offline_keys"]["threshold"] == 1, "{plan}");
    shell
        .refuses(&consented, "approval of 1 offline keys")
        .await?;
    ensure!(fs::read(record)? == staged, "the record was replaced");

    shell
        .run(&format!(
            "{variables} authority approve-restart --genesis {genesis} --file {record} {key}"
        ))
        .await?;
    let report = shell.json(&consented).await?;
    ensure!(
        report["restored"] == true && report["to_approve"].is_null(),
        "{report}"
    );
    Ok(())
}

pub(super) fn create_claims(shell: &Shell, mounts: &str) -> anyhow::Result<()> {
    for claim in ["node1", "registry"] {
        fs::create_dir_all(shell.path(mounts).join(claim))?;
    }
    Ok(())
}

/// Adds a validator with the holder's approval, long before the change delay ends.
async fn grow(shell: &Shell, from: usize, variables: &str, key: &str) -> anyhow::Result<()> {
    let node = voters(shell, from, &[]).await?.remove(0).rpc_url;
    shell.run(&format!("scale {} --no-wait", from + 1)).await?;
    let epoch = wait::until("a pending change", COMMAND, async || {
        number(
            &shell
                .json(&format!("authority changes --rpc {node}"))
                .await?[0],
            "epoch",
        )
    })
    .await?;
    shell
        .run(&format!(
            "{variables} authority approve {epoch} --rpc {node} {key}"
        ))
        .await?;
    voters(shell, from + 1, &[]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_stay_in_an_hsm_from_the_genesis_to_a_restore() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let hsm = create_keys(&shell).await?;
    let authority = fs::read_to_string(shell.path("authority.pub"))?;
    let offline = fs::read_to_string(shell.path("offline1.pub"))?;
    let holder = format!("--key-command ./offline1-sign --public-key {offline}");
    let program = shell.path("authority-sign").display().to_string();
    write_template(&shell, &offline).await?;
    let variables = format!(
        "{hsm} {TO_DIRECTORY} AUTHORITY_COMMAND={program} AUTHORITY_PUBLIC_KEY={authority}"
    );
    let gateway = shell
        .up(&variables, "--nodes 4 --genesis chain.json")
        .await?;
    grow(&shell, 4, &hsm, &holder).await?;
    let kept = shell.archive_transfer(&gateway).await?;
    lose_site(&shell).await?;

    let config = format!(
        "[registry]\nauthority_command = '{program}'\nauthority_public_key = '{authority}'\nbackup_password_file = 'pass'\nbackup_url = 'archive'\n"
    );
    fs::write(shell.path("site.toml"), config)?;
    create_claims(&shell, "claims")?;
    let to_claims = format!("{hsm} restore archive --claims claims --config site.toml");
    // This one has the signer's settings from the backup.
    let to_home = format!("{hsm} {RESTORE} --nodes 4");
    fs::rename(shell.path("authority.pin"), shell.path("away"))?;
    for restore in [&to_claims, &to_home] {
        shell
            .refuses(&format!("{restore} --dry-run"), "authority-sign: failed")
            .await?;
    }
    fs::rename(shell.path("away"), shell.path("authority.pin"))?;

    // The claims never start, so their record does not count against the next one.
    restore_approved(
        &shell,
        &to_claims,
        &hsm,
        &format!("{holder} --records rehearsal"),
    )
    .await?;
    restore_approved(&shell, &to_home, &hsm, &holder).await?;
    for site in ["claims", "chain"] {
        ensure!(
            !shell.path(site).join("registry/authority_key").exists(),
            "{site} has a key file"
        );
    }
    grow(&shell, 4, &hsm, &holder).await?;
    let new = load::transact(&gateway, 9, START).await?;
    check_kept(&voters(&shell, 5, &[]).await?, &[kept, new]).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_authority_key_approved_by_offline_keys_restarts_a_chain_that_has_no_backup()
-> anyhow::Result<()> {
    const HOLDER: &str = "--key offline.key";
    let shell = Shell::new()?;
    let offline = shell.json("authority new-key offline.key").await?;
    write_template(&shell, text(&offline, "public_key")?).await?;
    let gateway = shell.up("", "--nodes 1 --genesis chain.json").await?;
    load::transact(&gateway, 9, START).await?;
    create_claims(&shell, "claims")?;
    let to_claims = "restore --claims claims --disk chain/nodes/node1";
    let plan = shell.json(&format!("{to_claims} --dry-run")).await?;
    ensure!(
        plan["offline_keys"]["keys"] == json!([offline["public_key"]]),
        "{plan}"
    );
    shell.run("down").await?;
    fs::rename(shell.path("chain"), shell.path("old"))?;

    let new = shell.json("authority new-key new.key").await?;
    let new = text(&new, "public_key")?;
    shell.run(&format!("authority appoint {new} --generation 1 --genesis old/nodes/node1/data/genesis.json {HOLDER} --file appointment.json")).await?;
    let to_home = "restore --disk old/nodes/node1 --authority-key new.key --config /dev/null";
    restore_approved(&shell, to_home, "", HOLDER).await?;
    load::transact(&gateway, 9, START).await?;
    shell.run("down").await?;

    // Now the chain's records have the appointment.
    fs::remove_file(shell.path("appointment.json"))?;
    restore_approved(
        &shell,
        &format!("{to_claims} --authority-key new.key"),
        "",
        HOLDER,
    )
    .await?;
    ensure!(
        shell.path("claims/registry/appointment.json").is_file(),
        "the registry lacks its appointment"
    );
    shell.0.finish().await
}
