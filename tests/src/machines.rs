//! Machines with a network and an address each, on one machine: network namespaces on a bridge.
//!
//! Machine k has the address 10.0.0.k and a home directory of its own; `K` is its number. `scp` copies
//! between their homes, since nobody listens for ssh there. Needs root and iproute2.

mod engines;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, ensure};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

use crate::{
    binaries,
    capture::Capture,
    processes::{self, Signal},
    wait,
};

/// Most time for one block of commands.
const COMMANDS: Duration = Duration::from_secs(90);
/// Most time for an orderly end.
const END: Duration = Duration::from_secs(15);
/// Pause between two attempts of a script, each of which starts several processes.
const POLL: Duration = Duration::from_millis(150);
/// Stands in for `scp`: the host's last number is the machine's.
const SCP: &str = r#"#!/bin/sh
set -eu
place() {
    case $1 in
    *:/*) echo "${1#*:}" ;;
    *:*) host=${1%%:*} && echo "$MACHINES/machine${host##*.}/${1#*:}" ;;
    *) echo "$1" ;;
    esac
}
for argument; do
    shift
    set -- "$@" "$(place "$argument")"
done
exec cp "$@"
"#;

/// Passes the frames between two network devices, which it makes: each one late, by up to a tenth more than the delay and
/// in order, and some never. The kernels of many machines lack the module that could do so (tc-netem(8)).
const CABLE: &str = r#"
import fcntl, heapq, os, random, select, struct, sys, time

def device(name):
    end = os.open("/dev/net/tun", os.O_RDWR)
    # TUNSETIFF with IFF_TAP | IFF_NO_PI
    fcntl.ioctl(end, 0x400454CA, struct.pack("16sH22x", name.encode(), 0x1002))
    return end

one, other = device(sys.argv[1]), device(sys.argv[2])
delay, loss = float(sys.argv[3]), float(sys.argv[4])
opposite, waiting, number = {one: other, other: one}, [], 0
last = {one: 0, other: 0}
random.seed(1)
print("ready", flush=True)
while True:
    now = time.monotonic()
    while waiting and waiting[0][0] <= now:
        _, _, end, frame = heapq.heappop(waiting)
        try:
            os.write(end, frame)
        except OSError:
            pass  # that side is down
    pause = waiting[0][0] - now if waiting else None
    for end in select.select([one, other], [], [], pause)[0]:
        frame = os.read(end, 65536)
        if random.random() >= loss:
            number += 1
            due = time.monotonic() + delay * (1 + random.random() / 10)
            last[end] = max(last[end], due)
            heapq.heappush(waiting, (last[end], number, opposite[end], frame))
"#;

pub struct Machines {
    home: TempDir,
    prefix: String,
    numbers: Vec<u8>,
    /// What goes on in the background, with its script.
    running: BTreeMap<u8, (Child, String)>,
    /// Long cables.
    cables: Vec<Child>,
    engines: Vec<Child>,
    /// Whether commands run with `WITHOUT=tokens`.
    is_public: bool,
    finished: bool,
}

impl Machines {
    /// Connects machines with these numbers.
    ///
    /// # Errors
    /// When this user may not do that.
    pub async fn connect(numbers: &[u8]) -> anyhow::Result<Self> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "machines are network namespaces, and only root makes those: run the tests as root"
        );
        let home = tempfile::Builder::new().prefix("axolotl-test-").tempdir()?;
        let machines = Self {
            home,
            prefix: format!("axt{}", std::process::id()),
            numbers: numbers.to_vec(),
            running: BTreeMap::new(),
            cables: Vec::new(),
            engines: Vec::new(),
            is_public: false,
            finished: false,
        };
        let tools = machines.home.path().join("tools");
        fs::create_dir(&tools)?;
        fs::write(tools.join("scp"), SCP)?;
        fs::set_permissions(tools.join("scp"), fs::Permissions::from_mode(0o755))?;
        let lan = machines.lan();
        ip(&["netns", "add", &lan]).await?;
        ip(&["-n", &lan, "link", "add", "bridge", "type", "bridge"]).await?;
        ip(&["-n", &lan, "link", "set", "bridge", "up"]).await?;
        for number in numbers {
            fs::create_dir(machines.home_of(*number))?;
            let space = machines.space(*number);
            let (port, address) = (format!("port{number}"), format!("10.0.0.{number}/24"));
            let pair = ["link", "add", "eth0", "type", "veth", "peer", "name", &port];
            ip(&["netns", "add", &space]).await?;
            ip(&[&["-n", &space], &pair[..], &["netns", &lan]].concat()).await?;
            ip(&["-n", &lan, "link", "set", &port, "master", "bridge", "up"]).await?;
            ip(&["-n", &space, "addr", "add", &address, "dev", "eth0"]).await?;
            ip(&["-n", &space, "link", "set", "lo", "up"]).await?;
            machines.plug(*number).await?;
        }
        Ok(machines)
    }

    /// Declares the chain public on every machine, so that a real chain needs no tokens.
    #[must_use]
    pub fn public(mut self) -> Self {
        self.is_public = true;
        self
    }

    fn lan(&self) -> String {
        format!("{}lan", self.prefix)
    }

    fn space(&self, number: u8) -> String {
        format!("{}m{number}", self.prefix)
    }

    /// Home directory on a machine.
    pub fn home_of(&self, number: u8) -> PathBuf {
        self.home.path().join(format!("machine{number}"))
    }

    /// Connects a machine with the network.
    ///
    /// # Errors
    /// When there is no such machine.
    pub async fn plug(&self, number: u8) -> anyhow::Result<()> {
        ip(&["-n", &self.space(number), "link", "set", "eth0", "up"]).await
    }

    /// Cuts a machine off; what runs on it goes on.
    ///
    /// # Errors
    /// When there is no such machine.
    pub async fn unplug(&self, number: u8) -> anyhow::Result<()> {
        ip(&["-n", &self.space(number), "link", "set", "eth0", "down"]).await
    }

    /// Moves a machine away: from now on each packet to and from it takes `one_way`, and this share of them is lost.
    /// Connections stay open.
    ///
    /// # Errors
    /// When there is no such machine, or no Python.
    pub async fn move_away(
        &mut self,
        number: u8,
        one_way: Duration,
        loss: f64,
    ) -> anyhow::Result<()> {
        let (space, lan) = (self.space(number), self.lan());
        let near = format!("{}n{number}", self.prefix);
        let far = format!("{}f{number}", self.prefix);
        let mut cable = Command::new("python3")
            .args(["-c", CABLE, &near, &far])
            .args([one_way.as_secs_f64().to_string(), loss.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("python3 cannot be run")?;
        let said = cable.stdout.take().context("it says nothing")?;
        let mut said = BufReader::new(said).lines();
        let ready = tokio::time::timeout(END, said.next_line()).await??;
        ensure!(ready.as_deref() == Some("ready"), "no cable: {ready:?}");
        self.cables.push(cable);

        let hardware = "cat /sys/class/net/eth0/address";
        let hardware = self.run(number, hardware).await?;
        let address = format!("10.0.0.{number}/24");
        ip(&["link", "set", &far, "netns", &lan]).await?;
        ip(&["-n", &lan, "link", "set", &far, "master", "bridge", "up"]).await?;
        ip(&["link", "set", &near, "netns", &space]).await?;
        // As the others know it.
        ip(&[
            "-n",
            &space,
            "link",
            "set",
            &near,
            "address",
            hardware.trim(),
        ])
        .await?;
        ip(&["-n", &space, "addr", "add", &address, "dev", &near]).await?;
        ip(&["-n", &space, "link", "set", &near, "up"]).await?;
        ip(&["-n", &space, "addr", "del", &address, "dev", "eth0"]).await?;
        self.unplug(number).await
    }

    /// Begins to read everything that the machines send each other.
    ///
    /// # Errors
    /// When this user is not root.
    pub fn capture(&self) -> anyhow::Result<Capture> {
        Capture::start_in(&Path::new("/run/netns").join(self.lan()))
    }

    /// From now on a machine exchanges no packets with `others`; everything else passes.
    ///
    /// # Errors
    /// When there is no such machine, or this user is not root.
    pub async fn cut_from(&self, number: u8, others: &[u8]) -> anyhow::Result<()> {
        let rules = others.iter().map(|other| {
            format!(
                "iptables -w -A INPUT -s 10.0.0.{other} -j DROP
iptables -w -A OUTPUT -d 10.0.0.{other} -j DROP"
            )
        });
        let rules: Vec<String> = rules.collect();
        self.run(number, &rules.join("\n")).await.map(drop)
    }

    /// Splits the network in two: these machines on one side, all others on the other.
    ///
    /// # Errors
    /// When it is split already.
    pub async fn split(&self, side: &[u8]) -> anyhow::Result<()> {
        let lan = self.lan();
        ip(&["-n", &lan, "link", "add", "island", "type", "bridge"]).await?;
        ip(&["-n", &lan, "link", "set", "island", "up"]).await?;
        for number in side {
            let port = format!("port{number}");
            ip(&["-n", &lan, "link", "set", &port, "master", "island"]).await?;
        }
        Ok(())
    }

    /// Ends a [`Self::split`].
    ///
    /// # Errors
    /// When the network is not split.
    pub async fn unite(&self) -> anyhow::Result<()> {
        let lan = self.lan();
        for number in &self.numbers {
            let port = format!("port{number}");
            ip(&["-n", &lan, "link", "set", &port, "master", "bridge"]).await?;
        }
        ip(&["-n", &lan, "link", "del", "island"]).await
    }

    /// Lets these machines reach all but one another, or (`cut` is false) one another again.
    ///
    /// # Errors
    /// When there is no such machine.
    pub async fn part(&self, numbers: &[u8], cut: bool) -> anyhow::Result<()> {
        let (lan, cut) = (self.lan(), if cut { "on" } else { "off" });
        for number in numbers {
            let port = format!("port{number}");
            let isolate = [
                "link",
                "set",
                &port,
                "type",
                "bridge_slave",
                "isolated",
                cut,
            ];
            ip(&[&["-n", &lan], &isolate[..]].concat()).await?;
        }
        Ok(())
    }

    fn command(&self, number: u8, script: &str) -> anyhow::Result<Command> {
        let tools = self.home.path().join("tools");
        // Beside the program lies the link that the commands of the documents name.
        let registry = binaries::registry()?;
        let programs = registry.parent().context("a program lies in a directory")?;
        let system = std::env::var("PATH").unwrap_or_default();
        let path = format!("{}:{}:{system}", tools.display(), programs.display());
        let mut command = Command::new("ip");
        command
            .args([
                "netns",
                "exec",
                &self.space(number),
                "bash",
                "-euo",
                "pipefail",
                "-c",
                script,
            ])
            .env_clear()
            .env("PATH", path)
            .env("HOME", self.home_of(number))
            .env("MACHINES", self.home.path())
            .env("K", number.to_string())
            .envs(self.is_public.then_some(("WITHOUT", "tokens")))
            .current_dir(self.home_of(number))
            .stdin(Stdio::null())
            .process_group(0)
            .kill_on_drop(true);
        Ok(command)
    }

    /// Runs commands on a machine; gives what they printed.
    ///
    /// # Errors
    /// When one of them fails, with what was said.
    pub async fn run(&self, number: u8, script: &str) -> anyhow::Result<String> {
        let output = tokio::time::timeout(COMMANDS, self.command(number, script)?.output())
            .await
            .with_context(|| format!("on machine {number} this does not end:\n{script}"))??;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success(),
            "on machine {number}: {}\n{script}{text}{}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(text)
    }

    /// Starts commands on a machine that go on.
    ///
    /// # Errors
    /// When something goes on there already.
    pub fn start(&mut self, number: u8, script: &str) -> anyhow::Result<()> {
        ensure!(
            !self.running.contains_key(&number),
            "machine {number} is busy"
        );
        let log = self.home.path().join(format!("machine{number}.log"));
        let open = || File::options().create(true).append(true).open(&log);
        let mut command = self.command(number, script)?;
        let child = command.stdout(open()?).stderr(open()?).spawn()?;
        self.running.insert(number, (child, script.to_owned()));
        Ok(())
    }

    /// Starts one of several services on a machine. It runs until it is signalled, or the machines are dropped.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn launch(&self, number: u8, service: &str, script: &str) -> anyhow::Result<()> {
        let log = self.home.path().join(format!("{service}-{number}.log"));
        let open = || File::options().create(true).append(true).open(&log);
        let mut command = self.command(number, script)?;
        command.env("SERVICE", service).kill_on_drop(false);
        command.stdout(open()?).stderr(open()?).spawn()?;
        Ok(())
    }

    /// Sends a signal to the services of a machine whose names begin with `prefix`. Returns their processes.
    ///
    /// # Errors
    /// When there is none.
    pub fn signal(&self, number: u8, prefix: &str, signal: Signal) -> anyhow::Result<Vec<u32>> {
        let home = self.home_of(number).display().to_string();
        let mut found = processes::naming(self.home.path());
        found.retain(|process| {
            let service = process.variable("SERVICE");
            process.variable("HOME") == Some(&home)
                && service.is_some_and(|name| name.starts_with(prefix))
        });
        ensure!(!found.is_empty(), "no {prefix} runs on machine {number}");
        for process in &found {
            // A shell ends with its program.
            let _ = processes::signal(process.pid, signal);
        }
        Ok(found.iter().map(|process| process.pid).collect())
    }

    /// Ends what goes on at a machine in order; gives the script that started it.
    ///
    /// # Errors
    /// When nothing goes on, or it does not end, or not well.
    pub async fn end(&mut self, number: u8) -> anyhow::Result<String> {
        let (mut child, script) = self
            .running
            .remove(&number)
            .with_context(|| format!("nothing goes on at machine {number}"))?;
        for process in self.programs(number) {
            processes::signal(process, Signal::TERM)?;
        }
        let ended = tokio::time::timeout(END, child.wait()).await;
        let status = ended.with_context(|| format!("machine {number} does not end"))??;
        ensure!(status.success(), "machine {number} ended with {status}");
        Ok(script)
    }

    /// Ends what goes on at a machine with -9; gives the script that started it.
    ///
    /// # Errors
    /// When nothing goes on.
    pub async fn kill(&mut self, number: u8) -> anyhow::Result<String> {
        let (mut child, script) = self
            .running
            .remove(&number)
            .with_context(|| format!("nothing goes on at machine {number}"))?;
        for process in self.programs(number) {
            processes::kill(process).await?;
        }
        let ended = tokio::time::timeout(END, child.wait()).await;
        ended.with_context(|| format!("machine {number} does not end"))??;
        Ok(script)
    }

    /// Process ids of Axolotl's programs on a machine.
    fn programs(&self, number: u8) -> Vec<u32> {
        let home = self.home_of(number).display().to_string();
        processes::naming(self.home.path())
            .into_iter()
            .filter(|process| process.variable("HOME") == Some(&home))
            .filter(|process| process.program.starts_with("axolotl"))
            .map(|process| process.pid)
            .collect()
    }

    /// Waits until commands succeed on a machine.
    ///
    /// # Errors
    /// After the deadline, with what they said last.
    pub async fn until(
        &self,
        number: u8,
        script: &str,
        deadline: Duration,
    ) -> anyhow::Result<String> {
        let what = format!("machine {number}: {script}");
        wait::until_polling(&what, deadline, POLL, async || {
            self.run(number, script).await
        })
        .await
    }

    /// Ends a test that went well: ends everything in order.
    ///
    /// # Errors
    /// When something does not end.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        let running: Vec<u8> = self.running.keys().copied().collect();
        for number in running {
            self.end(number).await?;
        }
        self.finished = true;
        Ok(())
    }

    fn remove(home: &Path, spaces: &[String]) {
        processes::kill_all_naming(home);
        for space in spaces {
            let _ = std::process::Command::new("ip")
                .args(["netns", "del", space])
                .output();
        }
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if !self.finished {
            eprintln!(
                "the test did not end well; the ends of its logs:\n{}",
                processes::log_tails(self.home.path())
            );
        }
        let spaces = self.numbers.iter().map(|number| self.space(*number));
        let spaces: Vec<String> = spaces.chain([self.lan()]).collect();
        Self::remove(self.home.path(), &spaces);
    }
}

async fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new("ip").args(arguments).output().await;
    let output = output.context("ip cannot be run: scripts/test.sh installs iproute2")?;
    ensure!(
        output.status.success(),
        "ip {}: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
