//! The commands of an operator who backs up and restores a chain. Its home is `chain`.

use std::{fs, path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::StatusResponse;
use axolotl_tests::{
    Acknowledged, Cluster, Options, Timers, binaries,
    cluster::{CALL, START},
    load, wait,
};
use serde_json::Value;
use tokio::{process::Command, time::timeout};

/// Any command must end within this.
pub(crate) const COMMAND: Duration = Duration::from_mins(3);

/// A directory in which a user types commands, with ports of its own.
pub(crate) struct Shell(pub(crate) Cluster);

impl Shell {
    /// Returns a shell whose directory has a password in the file `pass`.
    pub(crate) fn new() -> anyhow::Result<Self> {
        let shell = Self(Cluster::prepare(Options::default())?);
        fs::write(shell.path("pass"), "a password\n")?;
        Ok(shell)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.home().join(name)
    }

    /// Parses a line without quotes and without the program's name. It may start with `NAME=value`.
    pub(crate) fn command(&self, line: &str) -> anyhow::Result<Command> {
        let (home, port) = (fs::canonicalize(self.0.home())?, self.0.ports().registry);
        let mut ports = self.0.registry_env();
        ports.retain(|(name, _)| name.ends_with("_PORT_BASE"));
        let words = line.split_whitespace();
        let variables = words.clone().map_while(|word| word.split_once('='));
        let mut command = Command::new(binaries::axolotl()?);
        command
            .args(words.skip_while(|word| word.contains('=')))
            .env_clear()
            .envs(ports.into_iter().chain([Timers::Short.variable()]))
            .env("AXOLOTL_HOME", home.join("chain"))
            .env("REGISTRY_PORT", port.to_string())
            .env("GATEWAY_PORT", (port + 1).to_string())
            .envs(variables)
            .current_dir(home)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        Ok(command)
    }

    /// Returns whether a command succeeded, and its standard output and error.
    pub(crate) async fn output(&self, line: &str) -> anyhow::Result<(bool, String, String)> {
        let output = timeout(COMMAND, self.command(line)?.output()).await;
        let output = output.with_context(|| format!("`{line}` hangs"))??;
        let (out, err) = (
            String::from_utf8(output.stdout)?,
            String::from_utf8(output.stderr)?,
        );
        println!("axolotl {line}: {}\n{out}{err}", output.status);
        Ok((output.status.success(), out, err))
    }

    pub(crate) async fn run(&self, line: &str) -> anyhow::Result<String> {
        let (succeeded, out, _) = self.output(line).await?;
        ensure!(succeeded, "`{line}` failed");
        Ok(out)
    }

    pub(crate) async fn json(&self, line: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(
            &self.run(&format!("{line} --json")).await?,
        )?)
    }

    /// Runs a command that must fail and mention `reason`; returns its standard error.
    pub(crate) async fn refuses(&self, line: &str, reason: &str) -> anyhow::Result<String> {
        let (succeeded, _, err) = self.output(line).await?;
        ensure!(
            !succeeded && err.contains(reason),
            "`{line}` was not refused with {reason:?}"
        );
        Ok(err)
    }

    pub(crate) async fn status(&self) -> anyhow::Result<StatusResponse> {
        self.0.get("/status").await
    }

    /// Starts a chain whose backups have the password in `pass`; returns a client of its gateway.
    pub(crate) async fn up(&self, variables: &str, flags: &str) -> anyhow::Result<JsonRpcClient> {
        let line = format!("BACKUP_PASSWORD_FILE=pass {variables} up --detach {flags}");
        let chain = self.json(&line).await?;
        JsonRpcClient::new(chain["rpc_url"].as_str().context("no rpc_url")?, CALL)
    }

    /// Waits until the status shows a block as restorable; returns the height that it shows.
    pub(crate) async fn archived(&self, height: u64) -> anyhow::Result<u64> {
        wait::until(
            &format!("block {height} in the archive"),
            COMMAND,
            async || {
                let status = self.status().await?;
                let end = status
                    .backup_archive
                    .as_ref()
                    .and_then(|archive| archive.newest_restorable_height);
                let end = end.map(|end| end.0).filter(|end| *end >= height);
                end.with_context(|| format!("{:?}, {:?}", status.backup_archive, status.warnings))
            },
        )
        .await
    }

    /// Waits for the warning that the continuous backup fails with `cause`; returns the restorable height.
    pub(crate) async fn backup_fails(&self, cause: &str) -> anyhow::Result<Option<u64>> {
        wait::until(cause, COMMAND, async || {
            let status = self.status().await?;
            let mut warnings = status.warnings.iter();
            ensure!(
                warnings.any(|one| one.code == "backup_lagging" && one.message.contains(cause)),
                "{:?}",
                status.warnings
            );
            Ok(status
                .backup_archive
                .and_then(|archive| archive.newest_restorable_height)
                .map(|height| height.0))
        })
        .await
    }

    /// Waits until the scrub has verified a block, and nothing fails.
    pub(crate) async fn verified(&self, height: u64) -> anyhow::Result<()> {
        wait::until(
            &format!("the scrub of block {height}"),
            COMMAND,
            async || {
                let archive = self.status().await?.backup_archive.context("no archive")?;
                let is_verified = archive
                    .last_verified_block
                    .as_ref()
                    .is_some_and(|block| block.height.0 >= height);
                ensure!(
                    is_verified && archive.current_error.is_none(),
                    "{archive:?}"
                );
                Ok(())
            },
        )
        .await
    }

    /// Sends a transfer, and waits until its block is restorable.
    pub(crate) async fn archive_transfer(
        &self,
        node: &JsonRpcClient,
    ) -> anyhow::Result<Acknowledged> {
        let transfer = load::transact(node, 9, START).await?;
        self.archived(transfer.block_number).await?;
        Ok(transfer)
    }
}
