//! Docker engines, one on a machine.

use std::{fs::File, process::Stdio, time::Duration};

use anyhow::Context;
use tokio::process::Command;

use super::Machines;
use crate::{
    docker::{docker, images},
    wait,
};

/// Most time for an engine to come up: 2 s on an idle machine.
const UP: Duration = Duration::from_mins(1);
/// What begins as the first process of the machine, in its home.
const ENGINE: &str = "mkdir -p run /run/docker
mount --bind run /run/docker
echo '{}' > daemon.json
exec dockerd --config-file $PWD/daemon.json --data-root $PWD/data --exec-root /run/docker --pidfile $PWD/pid \
-H unix://$PWD/docker.sock -H tcp://0.0.0.0:2375 --tls=false --log-level warn";

impl Machines {
    /// Starts Docker engines on these machines, with the image of the nodes. Other machines reach them at port 2375.
    ///
    /// # Errors
    /// When one does not come up.
    pub async fn start_engines(&mut self, numbers: &[u8]) -> anyhow::Result<()> {
        images().await?;
        let image = self.home.path().join("image.tar").display().to_string();
        docker(&["save", "-o", &image, "axolotl-node:test"]).await?;
        for number in numbers {
            let home = self.home_of(*number);
            let log = File::create(self.home.path().join(format!("engine{number}.log")))?;
            // Not `ip netns exec`, which hides the cgroups under a new /sys.
            let engine = Command::new("nsenter")
                .arg(format!("--net=/run/netns/{}", self.space(*number)))
                .args(["unshare", "--mount", "--uts", "--pid", "--fork"])
                .args(["--kill-child", "--mount-proc", "bash", "-euc", ENGINE])
                // By its home a process is found and ended with the machine.
                .env("HOME", &home)
                .current_dir(home)
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log)
                .kill_on_drop(true)
                .spawn()
                .context("nsenter cannot be run")?;
            self.engines.push(engine);
        }
        for number in numbers {
            let what = format!("the engine of machine {number}");
            wait::until(&what, UP, async || self.docker(*number, &["version"]).await).await?;
            self.docker(*number, &["load", "-q", "-i", &image]).await?;
        }
        Ok(())
    }

    /// Runs `docker` with the engine of a machine, whether that has a network or not.
    ///
    /// # Errors
    /// When it fails, with what it said.
    pub async fn docker(&self, number: u8, arguments: &[&str]) -> anyhow::Result<String> {
        let socket = self.home_of(number).join("docker.sock");
        let host = format!("unix://{}", socket.display());
        docker(&[&["-H", &*host], arguments].concat()).await
    }
}
