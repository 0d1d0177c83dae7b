//! A real S3 server on loopback: SeaweedFS. `scripts/test.sh --system` puts its program on the `PATH`.
//!
//! Every test names its endpoint, and none uses `credentials=instance`, so AWS itself and instance roles are untested.

use std::{
    fs::{self, File},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, ensure};
use serde_json::json;
use tempfile::TempDir;

use crate::{ports::reserve_span, processes, wait};

/// The only bucket.
pub const BUCKET: &str = "backups";
/// The secret half of each access key.
pub const SECRET: &str = "secret-of-the-bucket";
/// The access key of [`S3Server::credentials`], and one to replace it.
pub const KEY_IDS: [&str; 2] = [KEY_ID, "renewed"];
const KEY_ID: &str = "archiver";
const START: Duration = Duration::from_mins(2);

/// The servers in the process. Each has a port for HTTP, and the next one for gRPC.
const SERVERS: [&str; 4] = ["s3", "master", "volume", "filer"];
const FLAGS: [&str; 14] = [
    "-dir=.",
    "-ip=127.0.0.1",
    "-ip.bind=127.0.0.1",
    "-master.telemetry=false",
    // Skips the election.
    "-master.peers=none",
    "-master.volumeSizeLimitMB=64",
    "-volume.max=32",
    "-volume.minFreeSpace=0",
    "-filer.localSocket=filer.sock",
    "-s3",
    "-s3.config=s3.json",
    "-s3.iam=false",
    "-s3.port.iceberg=0",
    "-s3.localSocket=s3.sock",
];

/// The server, which is killed when this is dropped.
pub struct S3Server {
    home: TempDir,
    /// The first of its ports.
    port: u16,
    process: Option<Child>,
}

impl S3Server {
    /// Starts a server, and waits until its bucket takes objects.
    ///
    /// # Errors
    /// When SeaweedFS is not installed, or does not start.
    pub async fn start() -> anyhow::Result<Self> {
        let home = tempfile::Builder::new().prefix("axolotl-s3-").tempdir()?;
        let keys = KEY_IDS.map(|id| json!({ "accessKey": id, "secretKey": SECRET }));
        let identity = json!({ "name": KEY_ID, "credentials": keys, "actions": ["Admin"] });
        fs::write(
            home.path().join("s3.json"),
            json!({ "identities": [identity] }).to_string(),
        )?;
        let mut server = Self {
            home,
            port: reserve_span()?,
            process: None,
        };
        server.spawn()?;
        server.wait_for("", &["--request", "PUT"]).await?;
        server.wait_writable().await?;
        Ok(server)
    }

    /// Returns the `BACKUP_URL` of a prefix in its bucket.
    pub fn url(&self) -> String {
        format!(
            "s3://{BUCKET}/chain?endpoint=http://127.0.0.1:{}",
            self.port
        )
    }

    /// Returns the port of its S3 API.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the content of a `BACKUP_CREDENTIALS_FILE`.
    pub fn credentials(&self) -> String {
        format!("AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET}\n")
    }

    /// Returns the name, checksum and time of the first 1,000 objects, as XML.
    ///
    /// # Errors
    /// When the server is down.
    pub async fn listing(&self) -> anyhow::Result<String> {
        self.call("?list-type=2", &[]).await
    }

    /// Overwrites the object with this key, or deletes it if there is no content.
    ///
    /// # Errors
    /// When the server is down.
    pub async fn replace(&self, key: &str, content: Option<&str>) -> anyhow::Result<()> {
        let options = match content {
            Some(content) => vec!["--request", "PUT", "--data-binary", content],
            None => vec!["--request", "DELETE"],
        };
        self.call(&format!("/{key}"), &options).await.map(drop)
    }

    /// Kills the server. Its objects stay.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // It fails only if the server has exited.
            let _ = process.kill().and_then(|()| process.wait());
            for (server, port) in self.ports() {
                // No flag moves these.
                let _ = fs::remove_file(format!("/tmp/seaweedfs-{server}-grpc-{}.sock", port + 1));
            }
        }
    }

    /// Starts the server again at the same address.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.kill();
        self.spawn()?;
        self.wait_writable().await
    }

    fn ports(&self) -> impl Iterator<Item = (&'static str, u16)> {
        SERVERS.into_iter().zip((self.port..).step_by(2))
    }

    fn spawn(&mut self) -> anyhow::Result<()> {
        let mut command = Command::new("weed");
        command.args(["-logtostderr", "server"]).args(FLAGS);
        for (server, port) in self.ports() {
            command.arg(format!("-{server}.port={port}"));
            command.arg(format!("-{server}.port.grpc={}", port + 1));
        }
        let process = command
            // It would use the developer's AWS key, proxy and configuration.
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .env("HOME", self.home.path())
            .current_dir(self.home.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(self.home.path().join("weed.log"))?)
            .spawn();
        self.process = Some(
            process.context("weed cannot be run: scripts/test.sh --system installs SeaweedFS")?,
        );
        Ok(())
    }

    /// The port opens before the volume server has joined.
    async fn wait_writable(&self) -> anyhow::Result<()> {
        self.wait_for("/probe", &["--upload-file", "s3.json"]).await
    }

    async fn wait_for(&self, path: &str, options: &[&str]) -> anyhow::Result<()> {
        let answer = wait::until("the S3 server", START, || self.call(path, options)).await;
        answer
            .map(drop)
            .inspect_err(|_| eprintln!("{}", processes::log_tails(self.home.path())))
    }

    /// Sends a signed request about the bucket.
    async fn call(&self, path: &str, options: &[&str]) -> anyhow::Result<String> {
        let output = tokio::process::Command::new("curl")
            .args([
                "--disable",
                "--fail",
                "--no-progress-meter",
                "--noproxy",
                "*",
            ])
            .args(["--max-time", "60", "--aws-sigv4", "aws:amz:us-east-1:s3"])
            .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .args(["--user", &format!("{KEY_ID}:{SECRET}")])
            .args(options)
            .arg(format!("http://127.0.0.1:{}/{BUCKET}{path}", self.port))
            .current_dir(self.home.path())
            .kill_on_drop(true)
            .output()
            .await?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.kill();
    }
}
