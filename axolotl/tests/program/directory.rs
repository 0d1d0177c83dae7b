//! Data directories that cannot be used: exit code 1, with the reason and what to do.

use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::{PermissionsExt, chown},
    path::Path,
};

use anyhow::ensure;
use axolotl_client::json_rpc::RpcError;
use axolotl_storage::data_dir::NEWEST_FORMAT_VERSION;
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::{Value, json};

use crate::{
    chain::{Call, GENESIS_TIME, Solo, genesis_of, with_directory},
    harness::{Start, locks_held},
};

/// A user without rights: "nobody" on most systems.
const NOBODY: u32 = 65_534;

#[tokio::test]
async fn a_directory_in_use_names_the_process() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let solo = Solo::new(home.path())?;
    let first = solo.start().spawn()?;
    first.up().await?;
    let words = [
        format!("is in use by process {}", first.pid()),
        "another data directory".to_owned(),
    ];
    let words = words.each_ref().map(String::as_str);
    let elsewhere = tempfile::tempdir()?;
    let second = Start::node(elsewhere.path())
        .env("NODE_ID", "node1")
        .env("DATA_DIR", solo.data.display())
        .env("GENESIS_FILE", solo.genesis.display());
    second.refuses(1, &words).await?;
    first.goes_on(2).await?;
    first.stop(&solo.data).await?;
    Ok(())
}

#[tokio::test]
async fn a_directory_of_another_chain_is_left_alone() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let solo = Solo::new(home.path())?;
    let node = solo.start().spawn()?;
    node.reaches(2).await?;
    node.stop(&solo.data).await?;
    let before = fs::read(solo.data.join("genesis.json"))?;
    let other = with_directory(&solo.data, |directory| {
        genesis_of(directory, GENESIS_TIME + 1)
    })?;
    let own = fs::read(&solo.genesis)?;
    fs::write(&solo.genesis, other.to_string())?;
    let words = [
        "holds chain 7777",
        "is configured for chain 7777",
        "use another data directory",
    ];
    solo.start().refuses(1, &words).await?;
    assert_eq!(fs::read(solo.data.join("genesis.json"))?, before);

    // The state of another chain below the genesis of this one.
    fs::write(&solo.genesis, own)?;
    let other = tempfile::tempdir()?;
    let foreign = Solo::new(other.path())?;
    foreign.grow(&[Vec::new()])?;
    fs::copy(
        foreign.data.join("state.redb"),
        solo.data.join("state.redb"),
    )?;
    let words = [
        "holds the chain with genesis block",
        "use another data directory",
    ];
    solo.start().refuses(1, &words).await?;
    Ok(())
}

#[tokio::test]
async fn a_directory_of_a_newer_version_is_left_alone() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let solo = Solo::new(home.path())?;
    let version = solo.data.join("version");
    fs::write(&version, format!("{}\n", NEWEST_FORMAT_VERSION + 1))?;
    let before = fs::read(solo.data.join("incarnation"))?;
    let words = [
        format!("has format version {}", NEWEST_FORMAT_VERSION + 1),
        format!("supports up to {NEWEST_FORMAT_VERSION}"),
        "use a newer release".to_owned(),
    ];
    let words = words.each_ref().map(String::as_str);
    solo.start().refuses(1, &words).await?;
    assert_eq!(
        fs::read(solo.data.join("incarnation"))?,
        before,
        "nothing was written"
    );
    Ok(())
}

#[tokio::test]
async fn an_unwritable_data_directory_stops_the_start_with_advice_on_its_ownership()
-> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let solo = Solo::new(home.path())?;
    let mut start = solo.start();
    if rustix::process::getuid().is_root() {
        // For root every directory can be written: the program runs as a user without rights,
        // from a place that this user may enter.
        fs::set_permissions(home.path(), fs::Permissions::from_mode(0o755))?;
        let program = home.path().join("axolotl");
        {
            let _held = locks_held();
            fs::copy(env!("CARGO_BIN_EXE_axolotl"), &program)?;
        }
        start = start.program(&program).uid(NOBODY);
        give_readable(&solo.data)?;
    } else {
        fs::set_permissions(&solo.data, fs::Permissions::from_mode(0o500))?;
        fs::set_permissions(solo.data.join("lock"), fs::Permissions::from_mode(0o400))?;
    }
    let words = [
        "Permission denied",
        "must belong to the user running this program",
        "lock",
    ];
    let refused = start.refuses(1, &words).await;
    // Or only root could remove the temporary directory.
    fs::set_permissions(&solo.data, fs::Permissions::from_mode(0o700))?;
    refused?;

    // A file where the directory should be.
    let file = home.path().join("file");
    fs::write(&file, "")?;
    let start = start.env("DATA_DIR", file.display());
    start.refuses(1, &["cannot", "file"]).await?;
    let start = start.env("DATA_DIR", "/proc/axolotl");
    start
        .refuses(1, &["cannot create directory /proc/axolotl"])
        .await?;
    Ok(())
}

/// Lets others look into a directory, not write.
fn give_readable(directory: &Path) -> anyhow::Result<()> {
    chown(directory, Some(0), Some(0))?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
    Ok(())
}

/// What is read from a pipe is gone, as with `KEY_PASSWORD_FILE=<(…)`.
#[tokio::test]
async fn an_encrypted_key_takes_its_password_from_a_pipe() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let solo = Solo::new(home.path())?;
    fs::write(home.path().join("password"), "of a test\n")?;
    let encrypt = "keys encrypt --data-dir data --password-file password";
    let encrypt: Vec<&str> = encrypt.split(' ').collect();
    let (status, log) = Start::tool(home.path(), &encrypt).ends().await?;
    ensure!(status.success(), "{log}");
    solo.start().refuses(1, &["KEY_PASSWORD_FILE"]).await?;

    let path = home.path().join("pipe");
    mkfifoat(CWD, &path, Mode::RUSR | Mode::WUSR)?;
    // Open for both, so that no side waits for the other.
    let mut pipe = File::options().read(true).write(true).open(&path)?;
    pipe.write_all(b"of a test\n")?;
    let start = solo.start().env("KEY_PASSWORD_FILE", path.display());
    let node = start.spawn()?;
    node.reaches(1).await?;
    node.stop(&solo.data).await?;
    Ok(())
}

/// The key alone would be enough for blocks: it is that of the only validator.
#[tokio::test]
async fn a_node_restored_from_a_snapshot_with_a_copied_validator_key_produces_no_blocks()
-> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let solo = Solo::new(home.path())?;
    let node = solo.start().spawn()?;
    node.reaches(2).await?;
    node.stop(&solo.data).await?;
    let copy = home.path().join("copy");
    for args in [
        "snapshot export --data-dir data chain.snapshot",
        "snapshot import --genesis genesis.json --data-dir copy chain.snapshot",
    ] {
        let args: Vec<&str> = args.split(' ').collect();
        let (status, log) = Start::tool(home.path(), &args).ends().await?;
        ensure!(status.success(), "{args:?}: {log}");
    }

    fs::copy(solo.data.join("node.key"), copy.join("node.key"))?;
    let start = solo.start().env("DATA_DIR", copy.display());
    start.refuses(1, &["belongs to"]).await?;

    // Even if the volume is made to fit the key, the chain names another one for it.
    let path = copy.join("volume.json");
    let mut volume: Value = serde_json::from_slice(&fs::read(&path)?)?;
    volume["public_key"] = json!(solo.public_key());
    fs::write(&path, volume.to_string())?;
    let node = start.spawn()?;
    node.up().await?;
    let rpc = node.rpc().await?;
    let head = rpc.block_number().await?;
    // An empty block would come every 50 ms, and one with a transaction at once.
    let waits = json!([Call::data(0, 0, 10).sign()?, "0x3e8"]);
    let sent = rpc.call("eth_sendRawTransactionSync", waits).await;
    let in_vain = matches!(sent, Err(RpcError::Refused { code: 4, .. }));
    ensure!(in_vain, "not waited for in vain: {sent:?}");
    ensure!(rpc.block_number().await? == head, "it made a block");
    node.stop(&copy).await?;
    Ok(())
}

#[tokio::test]
async fn a_genesis_valid_only_in_the_first_release_runs_an_existing_chain_but_starts_no_new_one()
-> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let solo = Solo::new(home.path())?;
    let mut old: Value = serde_json::from_slice(&fs::read(&solo.genesis)?)?;
    old["axolotl"] = json!({
        "validators": old["axolotl"]["validators"],
        "timing": { "emptyBlockIntervalMs": 100 },
    });
    old["gasLimit"] = 1_000_000_000.into();
    old["config"]["bpo1Time"] = 0.into();
    fs::write(&solo.genesis, old.to_string())?;
    let fields = ["gasLimit", "config.osakaTime", "config.bpo1Time"];
    solo.start().refuses(2, &fields).await?;

    old["config"]["terminalTotalDifficulty"] = json!(5.875e22);
    fs::write(&solo.genesis, old.to_string())?;
    fs::copy(&solo.genesis, solo.data.join("genesis.json"))?;
    solo.grow(&[Vec::new()])?;
    let node = solo.start().spawn()?;
    node.reaches(3).await?;
    node.stop(&solo.data).await?;
    Ok(())
}
