//! `scripts/check-upgrade.sh`, with this program on both sides.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Output};

use anyhow::ensure;
use axolotl_tests::binaries;
use tokio::process::Command;

/// Prints a version, and refuses everything else.
const BROKEN_PROGRAM: &str = r#"#!/bin/sh
[ "$1" != --version ] || exec echo axolotl broken
echo "this program is broken" >&2
exit 1
"#;

/// Runs the script from this program to `new`. It must leave no file behind.
async fn check_upgrade(new: &Path, flags: &[&str]) -> anyhow::Result<Output> {
    let temporary = tempfile::tempdir()?;
    let output = Command::new(binaries::repository().join("scripts/check-upgrade.sh"))
        .args(["--rate", "2"])
        .args(flags)
        .arg(binaries::axolotl()?)
        .arg(new)
        .env("TMPDIR", temporary.path())
        .kill_on_drop(true)
        .output()
        .await?;
    print!("{}", String::from_utf8_lossy(&output.stdout));
    eprint!("{}", String::from_utf8_lossy(&output.stderr));

    let left: Vec<_> = fs::read_dir(temporary.path())?.collect();
    ensure!(left.is_empty(), "it has left {left:?}");
    Ok(output)
}

async fn passes_with(flags: &[&str]) -> anyhow::Result<()> {
    let output = check_upgrade(&binaries::axolotl()?, flags).await?;

    ensure!(output.status.success(), "{}", output.status);
    ensure!(String::from_utf8(output.stdout)?.contains("Passed: "));
    Ok(())
}

#[tokio::test]
async fn a_loaded_chain_is_upgraded_and_rolled_back() -> anyhow::Result<()> {
    passes_with(&[]).await
}

#[tokio::test]
async fn a_chain_that_never_raised_its_oldest_release_is_upgraded_and_rolled_back()
-> anyhow::Result<()> {
    passes_with(&["--unraised"]).await
}

#[tokio::test]
async fn a_real_chain_with_tokens_is_upgraded_while_validators_are_replaced() -> anyhow::Result<()>
{
    passes_with(&["--real", "tokens"]).await
}

#[tokio::test]
async fn a_broken_program_fails_the_check_with_its_cause() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let broken = directory.path().join("axolotl");
    fs::write(&broken, BROKEN_PROGRAM)?;
    fs::set_permissions(&broken, fs::Permissions::from_mode(0o755))?;

    let output = check_upgrade(&broken, &[]).await?;

    ensure!(output.status.code() == Some(1), "{}", output.status);
    ensure!(String::from_utf8(output.stderr)?.contains("this program is broken"));
    Ok(())
}
