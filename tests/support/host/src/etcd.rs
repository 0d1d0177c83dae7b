//! A real etcd of three members on this machine. `scripts/test.sh --system` puts its programs on the `PATH`.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command},
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use tempfile::TempDir;

use crate::ports::free_port;

const MEMBERS: usize = 3;
const START: Duration = Duration::from_mins(2);

/// The members, which are killed when this is dropped.
pub struct EtcdCluster {
    home: TempDir,
    /// The client and the peer port of each member.
    ports: Vec<(u16, u16)>,
    members: Vec<Child>,
}

impl EtcdCluster {
    /// Starts the members, and waits for their quorum.
    ///
    /// # Errors
    /// When etcd is not installed, or does not start.
    pub fn start() -> anyhow::Result<Self> {
        let ports = (0..MEMBERS).map(|_| Ok((free_port()?, free_port()?)));
        let mut cluster = Self {
            home: tempfile::Builder::new().prefix("axolotl-etcd-").tempdir()?,
            ports: ports.collect::<anyhow::Result<_>>()?,
            members: Vec::new(),
        };
        cluster.run()?;
        Ok(cluster)
    }

    /// Returns the `STORE_URL` for a prefix.
    pub fn url(&self, prefix: &str) -> String {
        format!("etcd://{}/{prefix}", self.endpoints().join(","))
    }

    /// Saves a snapshot with `etcdctl`.
    ///
    /// # Errors
    /// When `etcdctl` fails.
    pub fn save(&self, file: &Path) -> anyhow::Result<()> {
        let endpoint = &self.endpoints()[0];
        let save = ["--endpoints", endpoint, "snapshot", "save"];
        succeed(Command::new("etcdctl").args(save).arg(file))
    }

    /// Replaces all members by ones restored from a snapshot, with the same names and so with the same cluster id.
    ///
    /// # Errors
    /// When `etcdctl` fails, or the members do not start.
    pub fn restore(&mut self, file: &Path) -> anyhow::Result<()> {
        self.kill();
        for member in 0..MEMBERS {
            fs::remove_dir_all(self.home.path().join(member.to_string()))?;
            let mut command = Command::new("etcdctl");
            command.args(["snapshot", "restore"]).arg(file);
            succeed(command.args(self.identity(member)))?;
        }
        self.run()
    }

    fn endpoints(&self) -> Vec<String> {
        let clients = self.ports.iter().map(|(client, _)| client);
        clients.map(|port| format!("127.0.0.1:{port}")).collect()
    }

    fn peer_url(&self, member: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports[member].1)
    }

    fn identity(&self, member: usize) -> [String; 4] {
        let all = (0..MEMBERS).map(|other| format!("m{other}={}", self.peer_url(other)));
        let data = self.home.path().join(member.to_string());
        [
            format!("--name=m{member}"),
            format!("--data-dir={}", data.display()),
            format!("--initial-advertise-peer-urls={}", self.peer_url(member)),
            format!("--initial-cluster={}", all.collect::<Vec<_>>().join(",")),
        ]
    }

    fn run(&mut self) -> anyhow::Result<()> {
        for (member, endpoint) in self.endpoints().iter().enumerate() {
            let child = Command::new("etcd")
                .args(self.identity(member))
                .arg(format!("--listen-peer-urls={}", self.peer_url(member)))
                .arg(format!("--listen-client-urls=http://{endpoint}"))
                .arg(format!("--advertise-client-urls=http://{endpoint}"))
                .stderr(File::create(
                    self.home.path().join(format!("{member}.log")),
                )?)
                .spawn();
            let child =
                child.context("etcd cannot be run: scripts/test.sh --system installs it")?;
            self.members.push(child);
        }
        let (began, endpoints) = (Instant::now(), self.endpoints().join(","));
        // Each attempt waits for the members by itself.
        let health = ["--endpoints", &endpoints, "endpoint", "health"];
        loop {
            match succeed(Command::new("etcdctl").args(health)) {
                Err(_) if began.elapsed() < START => {}
                outcome => return outcome,
            }
        }
    }

    /// Kills all members.
    pub fn kill(&mut self) {
        for mut member in self.members.drain(..) {
            // It fails only if the member has exited.
            let _ = member.kill().and_then(|()| member.wait());
        }
    }
}

impl Drop for EtcdCluster {
    fn drop(&mut self) {
        self.kill();
    }
}

fn succeed(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {said}");
    Ok(())
}
