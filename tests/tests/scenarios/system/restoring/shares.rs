//! An archive on a share that has no hard links, and belongs to another user.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    process::Stdio,
};

use anyhow::ensure;
use tokio::process::Command;

use super::Shell;

const SERVICE_USER: u32 = 65_534;
/// Runs its arguments with a private umask, on a system that refuses hard links.
const WRAPPER: &str = "umask 077; exec strace -qq -f -o calls -e trace=linkat -e inject=linkat:error=EOPNOTSUPP \"$@\"";

#[tokio::test(flavor = "multi_thread")]
async fn an_archiver_run_as_root_on_a_share_without_hard_links_gives_its_files_to_the_shares_owner()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let share = shell.path("share");
    fs::create_dir(&share)?;
    fs::set_permissions(&share, Permissions::from_mode(0o770))?;
    chown(&share, Some(SERVICE_USER), Some(SERVICE_USER))?;
    let gateway = shell.up("", "--nodes 1").await?;
    let plain = shell
        .command("backup share --follow --supervised --password-file pass")?
        .into_std();
    let mut archiver = Command::new("sh")
        .args(["-c", WRAPPER, "sh"])
        .arg(plain.get_program())
        .args(plain.get_args())
        .env_clear()
        .envs(
            plain
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        )
        .current_dir(shell.0.home())
        .stdin(Stdio::piped())
        .spawn()?;
    // The first may be in the base.
    for _ in 0..2 {
        shell.archive_transfer(&gateway).await?;
    }
    shell.run("down").await?;
    // This closes its input, at which it exits.
    archiver.wait().await?;
    ensure!(
        fs::read_to_string(shell.path("calls"))?.contains("INJECTED"),
        "no link was refused"
    );

    let mut pending = vec![share];
    while let Some(path) = pending.pop() {
        let entry = fs::metadata(&path)?;
        let mode = if entry.is_dir() { 0o770 } else { 0o640 };
        ensure!(
            (entry.uid(), entry.gid(), entry.mode() & 0o777) == (SERVICE_USER, SERVICE_USER, mode),
            "{path:?}: {entry:?}"
        );
        pending.extend(
            fs::read_dir(path)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path()),
        );
    }
    shell
        .run("backup verify share --password-file pass")
        .await?;
    shell.0.finish().await
}
