//! Runs commands and services in one directory, and prints each as it would be typed.

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    path::Path,
    process::{Output, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use axolotl_tests::{
    binaries,
    processes::{self, Signal},
};
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::timeout,
};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

/// A directory with `axolotl` on its PATH. Its processes are killed on drop.
pub(super) struct Shell {
    directory: TempDir,
    started: Instant,
    pub(super) has_passed: bool,
}

impl Shell {
    pub(super) fn new() -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("life-").tempdir()?;
        symlink(binaries::axolotl()?, directory.path().join("axolotl"))?;
        Ok(Self {
            directory,
            started: Instant::now(),
            has_passed: false,
        })
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn note(&self, text: &str) {
        println!("# {:.0?}: {text}", self.started.elapsed());
    }

    fn command(&self, line: &str) -> Command {
        let path = format!(
            "{}:{}",
            self.path().display(),
            std::env::var("PATH").unwrap_or_default()
        );
        let mut command = Command::new("bash");
        command
            .args(["-c", line])
            .env_clear()
            .env("PATH", path)
            // The archiver inherits only this one, by which it is found and killed.
            .env("TMPDIR", self.path())
            .env("HOME", self.path());
        command
            .current_dir(self.path())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// Runs a command without printing it, for polls.
    pub(super) async fn poll(&self, line: &str) -> anyhow::Result<Output> {
        let output = timeout(COMMAND_TIMEOUT, self.command(line).output()).await;
        Ok(output.with_context(|| format!("`{line}` hangs"))??)
    }

    /// Runs a command that must succeed; returns its output.
    pub(super) async fn run(&self, line: &str) -> anyhow::Result<String> {
        println!("{line}");
        let output = self.poll(line).await?;
        ensure!(
            output.status.success(),
            "`{line}`: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a command that must fail, and mention `reason`.
    pub(super) async fn refused(&self, line: &str, reason: &str) -> anyhow::Result<()> {
        println!("! {line}");
        let output = self.poll(line).await?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(
            !output.status.success() && said.contains(reason),
            "`{line}` was not refused with {reason:?}: {said}"
        );
        Ok(())
    }

    /// Writes a file of settings, which are separated by spaces here.
    pub(super) async fn write_settings(&self, name: &str, settings: &str) -> anyhow::Result<()> {
        self.run(&format!("printf '%s\\n' {settings} >{name}.env"))
            .await
            .map(drop)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        processes::kill_all_naming(self.path());
        if !self.has_passed {
            eprintln!("{}", processes::log_tails(self.path()));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Etcd,
    Registry,
    Node,
    Gateway,
}

/// A service, started and stopped as systemd would. Its settings are in NAME.env, and its state is in NAME/.
pub(super) struct Unit {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) machine: usize,
    /// Its HTTP address.
    pub(super) url: String,
    child: Option<Child>,
}

impl Unit {
    pub(super) fn new(name: String, kind: Kind, machine: usize, url: String) -> Self {
        Self {
            name,
            kind,
            machine,
            url,
            child: None,
        }
    }

    /// Returns a command of the packaged unit file, with the environment that the unit gives it.
    fn exec(&self, key: &str) -> anyhow::Result<Option<String>> {
        let packaged = |role| {
            fs::read_to_string(
                binaries::repository().join(format!("deploy/systemd/axolotl-{role}.service")),
            )
        };
        let text = match self.kind {
            Kind::Etcd => "ExecStart=etcd".to_owned(),
            Kind::Registry => packaged("registry")?,
            Kind::Node => packaged("node")?,
            Kind::Gateway => packaged("gateway")?,
        };
        let name = &self.name;
        let text = text
            .replace("/usr/bin/", "")
            .replace("/var/lib/axolotl", &format!("$PWD/{name}"));
        let variables = text
            .lines()
            .filter_map(|line| line.strip_prefix("Environment="));
        let variables =
            Vec::from_iter(variables.filter(|variable| !variable.contains("/etc/"))).join(" ");
        let command = text.lines().find_map(|line| line.strip_prefix(key));
        Ok(command.map(|command| format!("env {variables} $(<{name}.env) {command}")))
    }

    pub(super) fn start(&mut self, shell: &Shell) -> anyhow::Result<()> {
        let line = self.exec("ExecStart=")?.context("no ExecStart")?;
        println!("{line} & {}=$!", self.name);
        let log = File::options()
            .create(true)
            .append(true)
            .open(shell.path().join(format!("{}.log", self.name)))?;
        self.child = Some(
            shell
                .command(&format!("exec {line}"))
                .stdout(log.try_clone()?)
                .stderr(log)
                .spawn()?,
        );
        Ok(())
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    pub(super) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        println!("kill -{} ${}", signal.as_raw(), self.name);
        self.pid()
            .map_or(Ok(()), |pid| processes::signal(pid, signal))
    }

    /// `systemctl stop`.
    pub(super) async fn stop(&mut self, shell: &Shell) -> anyhow::Result<()> {
        if let Some(line) = self.exec("ExecStop=")? {
            shell.run(&line).await?;
        }
        self.signal(Signal::TERM)?;
        self.exited().await
    }

    pub(super) async fn kill(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::KILL)?;
        self.exited().await
    }

    pub(super) async fn exited(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            timeout(COMMAND_TIMEOUT, child.wait())
                .await
                .with_context(|| format!("{} does not exit", self.name))??;
        }
        Ok(())
    }

    pub(super) fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Whether it has exited although nobody stopped it.
    pub(super) fn has_crashed(&self) -> bool {
        self.pid().is_some_and(|pid| !processes::is_alive(pid))
    }
}
