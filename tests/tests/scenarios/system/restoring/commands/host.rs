//! The machine of a site. Runs commands, also in the background, and prints each as it is typed.

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::Context;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_tests::{
    cluster::{CALL, STOP},
    processes::{self, Signal},
};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use super::super::{COMMAND, Shell, archivers, kill_all_but};

/// The directory, in every host's own, that survives the loss of a site.
pub(super) const OFFSITE: &str = "offsite";
/// How long an operator waits for an interrupted command before killing it.
const COMMAND_GRACE: Duration = Duration::from_secs(2);
const NAMESPACES: [&str; 4] = ["--net", "--pid", "--kill-child", "--mount-proc"];

/// How a command has ended.
pub(super) struct Outcome {
    pub(super) succeeded: bool,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl Outcome {
    async fn of(line: &str, mut command: Command) -> anyhow::Result<Self> {
        let output = timeout(COMMAND, command.output()).await;
        let output = output.with_context(|| format!("`{line}` hangs"))??;

        Ok(Self {
            succeeded: output.status.success(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }
}

/// A process in the background.
struct Job {
    name: String,
    child: Child,
    /// Whether it is a command, whose output is shown when it ends, and not a service.
    is_command: bool,
}

pub(super) struct Host {
    pub(super) shell: Shell,
    pub(super) gateway: JsonRpcClient,
    /// The variables by which commands find a registry that was started by hand.
    pub(super) registry_access: String,
    jobs: Vec<Job>,
    commands_started: usize,
    run_started: Instant,
}

impl Host {
    pub(super) fn new(offsite: &Path, run_started: Instant) -> anyhow::Result<Self> {
        let shell = Shell::new()?;
        symlink(offsite, shell.path(OFFSITE))?;
        let gateway_url = format!("http://127.0.0.1:{}", shell.0.ports().registry + 1);

        Ok(Self {
            shell,
            gateway: JsonRpcClient::new(&gateway_url, CALL)?,
            registry_access: String::new(),
            jobs: Vec::new(),
            commands_started: 0,
            run_started,
        })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.shell.path(name)
    }

    /// Returns a path as it is typed in this host's directory.
    pub(super) fn relative(&self, path: &Path) -> String {
        let inside = path.strip_prefix(self.shell.0.home()).unwrap_or(path);
        inside.display().to_string()
    }

    pub(super) fn note(&self, text: &str) {
        println!("# {:.0?}: {text}", self.run_started.elapsed());
    }

    fn command(&self, line: &str) -> anyhow::Result<Command> {
        // A chain with a drawn origin continues one that never existed.
        self.shell.command(&format!(
            "WITHOUT=old-history {} {line}",
            self.registry_access
        ))
    }

    /// Runs a command without printing it.
    pub(super) async fn poll(&self, line: &str) -> anyhow::Result<Outcome> {
        Outcome::of(line, self.command(line)?).await
    }

    /// Runs a command that may fail.
    pub(super) async fn attempt(&self, line: &str) -> anyhow::Result<Outcome> {
        println!("{}", as_typed(line));
        Ok(self.show(self.poll(line).await?))
    }

    /// As [`Self::attempt`], but the command sees neither the processes nor the ports of other hosts.
    pub(super) async fn attempt_isolated(&self, line: &str) -> anyhow::Result<Outcome> {
        println!("unshare {} {}", NAMESPACES.join(" "), as_typed(line));
        let plain = self.command(line)?.into_std();
        let variables = plain.get_envs();

        let mut command = Command::new("unshare");
        command
            .args(NAMESPACES)
            .arg(plain.get_program())
            .args(plain.get_args())
            .env_clear()
            .envs(variables.filter_map(|(name, value)| Some((name, value?))))
            .current_dir(self.shell.0.home())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        Ok(self.show(Outcome::of(line, command).await?))
    }

    fn show(&self, outcome: Outcome) -> Outcome {
        quote(&outcome.stderr);
        if !outcome.succeeded {
            self.note("it failed");
        }
        outcome
    }

    /// Runs a command without which the run cannot go on; returns its standard output.
    pub(super) async fn require(&self, line: &str) -> anyhow::Result<String> {
        let outcome = self.attempt(line).await?;
        anyhow::ensure!(outcome.succeeded, "`{line}`: {}", outcome.stderr);
        Ok(outcome.stdout)
    }

    /// Returns the name that [`Self::start_command`] gives to its next job.
    pub(super) fn next_command(&self) -> String {
        format!("command{}", self.commands_started + 1)
    }

    /// Starts a command in the background; returns the name of its job.
    pub(super) fn start_command(&mut self, line: &str) -> anyhow::Result<String> {
        let name = self.next_command();
        self.commands_started += 1;
        self.spawn(&name, line, true)?;
        Ok(name)
    }

    /// Starts a node, registry or gateway.
    pub(super) fn start_service(&mut self, name: &str, line: &str) -> anyhow::Result<()> {
        self.spawn(name, line, false)
    }

    fn spawn(&mut self, name: &str, line: &str, is_command: bool) -> anyhow::Result<()> {
        println!("{} & {name}=$!", as_typed(line));
        let path = self.path(&format!("{name}.log"));
        let log = File::options().create(true).append(true).open(path)?;

        let mut command = self.shell.command(line)?;
        let child = command.stdout(log.try_clone()?).stderr(log).spawn()?;
        self.jobs.push(Job {
            name: name.to_owned(),
            child,
            is_command,
        });
        Ok(())
    }

    /// Forgets the jobs that have ended, and shows what the commands among them have printed.
    pub(super) fn reap(&mut self) {
        for mut job in std::mem::take(&mut self.jobs) {
            let Ok(Some(status)) = job.child.try_wait() else {
                self.jobs.push(job);
                continue;
            };

            self.note(&format!("${} has ended ({status})", job.name));
            if job.is_command {
                quote(&self.output_of(&job.name));
            }
        }
    }

    pub(super) fn output_of(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    /// Whether a job was running at the last [`Self::reap`].
    pub(super) fn runs(&self, name: &str) -> bool {
        self.jobs.iter().any(|job| job.name == name)
    }

    /// Whether a command was running at the last [`Self::reap`].
    pub(super) fn runs_command(&self) -> bool {
        self.jobs.iter().any(|job| job.is_command)
    }

    /// Ends a job, if it runs.
    pub(super) async fn end(&mut self, name: &str, signal: Signal) -> anyhow::Result<()> {
        let job = self.jobs.iter_mut().find(|job| job.name == name);
        if let Some(job) = job
            && let Some(pid) = job.child.id()
        {
            println!("kill -{} ${name}", signal.as_raw());
            processes::signal(pid, signal)?;

            let grace = if job.is_command { COMMAND_GRACE } else { STOP };
            if timeout(grace, job.child.wait()).await.is_err() {
                println!("kill -9 ${name}    # it still runs after {grace:?}");
                job.child.kill().await?;
            }
        }

        self.reap();
        Ok(())
    }

    /// Kills every process, commands included.
    pub(super) async fn cut_power(&mut self) -> anyhow::Result<()> {
        self.note("power cut: every process of this directory is killed");
        kill_all_but(&self.shell, &[]).await?;
        self.reap();
        Ok(())
    }

    /// Copies a directory as it is at one moment, as a hypervisor does.
    pub(super) async fn snapshot(&self, from: &str, to: &str) -> anyhow::Result<()> {
        println!("cp -a {from} {to}    # with all processes suspended");
        let mut pids = archivers(&self.shell)?;
        pids.extend(self.shell.0.processes().iter().map(|process| process.pid));

        // A signal fails only if the process has exited.
        pids.retain(|pid| processes::signal(*pid, Signal::STOP).is_ok());
        let copy = async || axolotl_tests::files::copy_tree(&self.path(from), &self.path(to));
        // A process that is in a system call stops only afterwards, and may still rename a file.
        let copied = axolotl_tests::wait::until("a copy", CALL, async || {
            if self.path(to).exists() {
                fs::remove_dir_all(self.path(to))?;
            }
            copy().await
        })
        .await;
        pids.retain(|pid| processes::signal(*pid, Signal::CONT).is_ok());

        copied
    }

    /// Deletes a file or directory, if it exists.
    pub(super) fn remove(&self, name: &str) -> anyhow::Result<()> {
        let path = self.path(name);
        if !path.exists() {
            return Ok(());
        }

        println!("rm -r {name}");
        if path.is_dir() {
            Ok(fs::remove_dir_all(path)?)
        } else {
            Ok(fs::remove_file(path)?)
        }
    }

    pub(super) fn copy(&self, from: &str, to: &str) -> anyhow::Result<()> {
        println!("cp {from} {to}");
        fs::copy(self.path(from), self.path(to))?;
        Ok(())
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> anyhow::Result<()> {
        println!("mv {from} {to}");
        Ok(fs::rename(self.path(from), self.path(to))?)
    }

    /// Returns the entries of a directory, sorted, as they are typed; none if it does not exist.
    pub(super) fn list(&self, directory: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(directory)).into_iter().flatten();
        let mut names = Vec::from_iter(entries.flatten().map(|entry| self.relative(&entry.path())));
        names.sort();
        names
    }
}

/// Puts the program's name between the variables and the arguments of a line.
fn as_typed(line: &str) -> String {
    let mut words = Vec::from_iter(line.split_whitespace());
    let variables = words.iter().take_while(|word| word.contains('=')).count();
    words.insert(variables, "axolotl");
    words.join(" ")
}

fn quote(output: &str) {
    for line in output.lines().filter(|line| !line.is_empty()) {
        println!("#     {line}");
    }
}
