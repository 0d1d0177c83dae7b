//! The machines of `tests/machines/machines.sh`.

use std::{
    env,
    fs::File,
    os::fd::AsFd,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use axolotl_tests::{binaries, docker, python};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::process::Command;

/// Where the machines reach the test.
pub(super) const OPERATOR: &str = "10.0.0.254";
/// Includes fetching Debian, where no run has done so.
const UP_TIMEOUT: Duration = Duration::from_mins(10);
const JOURNALS: &str = r#"for unit in etcd registry gateway node@1 node@2; do
    echo "-- axolotl-$unit: $(systemctl is-active axolotl-$unit)"
    journalctl --quiet --no-hostname --lines=25 --unit=axolotl-$unit | cut -c-400
done"#;

pub(super) struct Bed {
    name: String,
    directory: PathBuf,
    /// Whether the bed outlives a failure.
    is_kept: bool,
}

impl Bed {
    /// Boots machines 1 to 3.
    pub(super) async fn up() -> anyhow::Result<Self> {
        let pid = std::process::id();
        let kept = env::var("KEEP_BED").ok();
        let mut bed = Self {
            is_kept: kept.is_some(),
            name: kept.unwrap_or_else(|| format!("axt{pid}")),
            directory: PathBuf::new(),
        };
        let mut up = bed.command("up");
        if !bed.is_kept {
            up.env("BED_OWNER", pid.to_string());
        }
        python::run("machines.sh up", &mut up, UP_TIMEOUT).await?;
        bed.directory = docker::run(&mut bed.command("directory")).await?.into();
        Ok(bed)
    }

    fn command(&self, verb: &str) -> Command {
        let mut command = Command::new(binaries::repository().join("tests/machines/machines.sh"));
        command.env("BED", &self.name).arg(verb);
        command
    }

    /// Returns the operator's working directory, which is removed with the bed.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Moves this thread, and so every task of a single-threaded runtime, to the operator's network namespace.
    pub(super) fn join_network(&self) -> anyhow::Result<()> {
        let namespace = File::open(self.directory.join("net"))?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
            .context("entering the bed's network")
    }

    /// Returns the operator's shell for a script, with the program under test on its `PATH`.
    pub(super) fn shell(&self, script: &str) -> anyhow::Result<Command> {
        let mut command = self.command("operator");
        command
            .current_dir(&self.directory)
            .args(["sh", "-euc", &format!("PATH=$1:$PATH; {script}"), "sh"])
            .arg(binaries::directory()?);
        Ok(command)
    }

    /// Runs a script as the operator, and returns what it prints.
    pub(super) async fn operator(&self, script: &str) -> anyhow::Result<String> {
        docker::run(&mut self.shell(script)?).await
    }

    /// Runs a script as root on a machine, and returns what it prints.
    pub(super) async fn run(&self, machine: u8, script: &str) -> anyhow::Result<String> {
        docker::run(&mut self.root_shell(machine, script)).await
    }

    /// Waits until a file exists on a machine. Unlike [`Self::run`], this may take over a minute.
    pub(super) async fn wait_for_file(
        &self,
        machine: u8,
        path: &str,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        let script = format!("until test -e {path}; do sleep 0.1; done");
        let what = format!("waiting for {path} on m{machine}");
        python::run(&what, &mut self.root_shell(machine, &script), timeout).await
    }

    fn root_shell(&self, machine: u8, script: &str) -> Command {
        let mut command = self.command("run");
        command
            .arg(machine.to_string())
            .args(["sh", "-euc", script]);
        command
    }

    pub(super) async fn boot(&self, machines: &[u8]) -> anyhow::Result<()> {
        self.apply("boot", machines).await
    }

    pub(super) async fn destroy(&self, machines: &[u8]) -> anyhow::Result<()> {
        self.apply("destroy", machines).await
    }

    /// Cuts a machine's power, or brings it back.
    pub(super) async fn power(&self, machine: u8, is_on: bool) -> anyhow::Result<()> {
        let verb = if is_on { "on" } else { "off" };
        self.apply(verb, &[machine]).await
    }

    /// Replaces machines 1 to 3 by bare ones, and deletes their site directory and backup.
    pub(super) async fn reset(&self) -> anyhow::Result<()> {
        self.destroy(&[1, 2, 3]).await?;
        self.operator("rm -rf hosts.site memory/backup/*").await?;
        self.boot(&[1, 2, 3]).await
    }

    async fn apply(&self, verb: &str, machines: &[u8]) -> anyhow::Result<()> {
        let mut command = self.command(verb);
        command.args(machines.iter().map(u8::to_string));
        docker::run(&mut command).await.map(drop)
    }

    /// Prints the journals after a failure, removes the bed, and returns the test's outcome.
    pub(super) async fn finish(self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        if outcome.is_err() {
            for machine in 1..=9 {
                if let Ok(journals) = self.run(machine, JOURNALS).await {
                    println!("==== m{machine}\n{journals}");
                }
            }
            if self.is_kept {
                println!("kept BED={} in {}", self.name, self.directory.display());
                return outcome;
            }
        }
        outcome.and(self.apply("down", &[]).await)
    }
}
