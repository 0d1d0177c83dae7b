//! Archives that only scheduled runs of `axolotl backup` have written.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_tests::{
    checks,
    cluster::{CALL, START},
    damage::files,
    load,
    old_history::OldHistory,
    wait,
};

use super::{
    COMMAND, CONSENTS, Shell, TO_DIRECTORY, lose_site, number,
    signers::{restore_approved, write_template},
    voters,
};
use crate::system::backups::single::Holds;

fn contents(directory: &Path) -> anyhow::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut contents = BTreeMap::new();
    for file in files(directory)? {
        let bytes = fs::read(&file)?;
        contents.insert(file, bytes);
    }
    Ok(contents)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_gets_all_blocks_and_leaves_its_source_unchanged() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    let history = OldHistory::write(&gateway, &SigningAccount::dev(3), 5).await?;
    let single = shell.single_backup("share", Holds::StateOnly).await?;
    let kept = load::transact(&gateway, 0, START).await?;
    shell.run("backup share --password-file pass").await?;
    lose_site(&shell).await?;

    let stored = || ["share", "archive"].map(|name| contents(&shell.path(name)).ok());
    let before = stored();
    ensure!(before.iter().all(Option::is_some));
    let verified = shell
        .json("backup verify share --password-file pass")
        .await?;
    ensure!(
        verified["backups"][0]["height"] == single.height.0
            && verified["backups"][0]["timeline"] == 0
            && number(&verified["timelines"][0], "last_block")? >= kept.block_number,
        "{verified}"
    );

    let restore = "restore share --password-file pass";
    let earlier = format!("{restore} --height {} --dry-run", single.height);
    let plan = shell.json(&earlier).await?;
    ensure!(
        plan["height"] == single.height.0 && plan["oldest_block"] == 1,
        "{plan}"
    );

    let report = shell.json(&format!("{restore} {CONSENTS}")).await?;
    let found = report["found"].as_array().map(Vec::len);
    ensure!(found == Some(2), "{report}");
    history.check(&gateway).await?;
    let new = load::transact(&gateway, 0, START).await?;
    checks::all_present(&[gateway], &[kept, new]).await?;
    let archiver = shell.status().await?.backup_archive;
    ensure!(archiver.is_none(), "{archiver:?}");

    shell.run("down").await?;
    ensure!(stored() == before, "the drill has changed a backup");
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_archiver_only_an_idle_and_approved_timeline_is_disowned() -> anyhow::Result<()>
{
    let (site, drill) = (Shell::new()?, Shell::new()?);
    let offline = drill.json("authority new-key offline.key").await?;
    write_template(&site, offline["public_key"].as_str().context("no key")?).await?;
    let gateway = site.up("", "--nodes 1 --genesis chain.json").await?;
    load::transact(&gateway, 9, START).await?;
    site.run("backup share --password-file pass").await?;
    site.run("down").await?;

    // The drill is made to write to the site's backups.
    let home = fs::canonicalize(site.0.home())?;
    let share = format!("{} --password-file pass", home.join("share").display());
    let holder = "--key offline.key --records rehearsal";
    restore_approved(&drill, &format!("restore {share}"), "", holder).await?;
    let timeline = drill.status().await?.epoch;
    let mut archiver = drill
        .command(&format!("backup {share} --follow"))?
        .spawn()?;
    let validator = JsonRpcClient::new(&voters(&drill, 1, &[]).await?[0].rpc_url, CALL)?;
    drill.archive_transfer(&validator).await?;

    site.up("", "").await?;
    site.refuses(&format!("backup {share}"), "later timeline")
        .await?;
    let disown = format!("backup disown {share} --timeline {timeline} --accept-data-loss");
    site.refuses(&disown, "requires approvals").await?;

    let approvals = home.join("approvals.json");
    drill
        .run(&format!(
            "authority accept-loss --epoch {} --disown {timeline} --genesis {} --key offline.key --file {}",
            site.status().await?.epoch,
            home.join("chain/nodes/node1/data/genesis.json").display(),
            approvals.display()
        ))
        .await?;
    let disown = format!("{disown} --approvals approvals.json");
    site.refuses(&disown, "still grows").await?;
    ensure!(!site.path("share/disowned").exists());

    // The refusals leave the site as it was.
    let kept = load::transact(&gateway, 9, START).await?;
    wait::until("no warning of an old copy", COMMAND, async || {
        let warnings = site.status().await?.warnings;
        let is_old_copy = warnings.iter().any(|warning| warning.code == "old_copy");
        ensure!(!is_old_copy, "{warnings:?}");
        Ok(())
    })
    .await?;

    archiver.kill().await?;
    drill.run("down").await?;
    for _ in 0..2 {
        site.run(&disown).await?;
    }
    site.run(&format!("backup {share}")).await?;
    lose_site(&site).await?;

    let plan = site.json(&format!("restore {share} --dry-run")).await?;
    ensure!(
        plan["timeline"] == 0
            && number(&plan, "height")? >= kept.block_number
            && number(&plan, "epoch")? > timeline.0,
        "{plan}"
    );
    drill.0.finish().await?;
    site.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeline_that_only_single_backups_have_can_be_disowned() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up("", "--nodes 1").await?;
    load::transact(&gateway, 0, START).await?;
    shell.single_backup("share", Holds::AllBlocks).await?;
    shell.run("down").await?;
    fs::rename(shell.path("chain"), shell.path("site"))?;

    let restore = "restore share --password-file pass";
    let drill = shell.json(&format!("{restore} {CONSENTS}")).await?;
    let timeline = number(&drill, "epoch")?;
    load::transact(&gateway, 1, START).await?;
    shell.single_backup("share", Holds::AllBlocks).await?;
    lose_site(&shell).await?;

    fs::rename(shell.path("site"), shell.path("chain"))?;
    shell.up("", "").await?;
    let kept = load::transact(&gateway, 0, START).await?;
    shell.refuses("backup share", "later timeline").await?;
    let disown = format!("--timeline {timeline} --accept-data-loss");
    shell
        .refuses(&format!("backup disown typo {disown}"), "typo")
        .await?;
    ensure!(!shell.path("typo").exists());
    shell.run(&format!("backup disown share {disown}")).await?;

    let listed = shell.json("backup list share --password-file pass").await?;
    let last = &listed["backups"][1];
    ensure!(
        last["timeline"] == timeline && last["disowned"] == true,
        "{listed}"
    );
    shell.run("backup share").await?;
    lose_site(&shell).await?;

    let plan = shell.json(&format!("{restore} --dry-run")).await?;
    ensure!(
        plan["timeline"] == 0
            && number(&plan, "height")? >= kept.block_number
            && number(&plan, "epoch")? > timeline,
        "{plan}"
    );
    shell.0.finish().await
}
