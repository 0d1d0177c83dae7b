//! Four members and a registry, each on a machine of its own.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::{
    NodeId,
    registry_api::{NodeStatus, Role, StatusResponse},
};
use axolotl_test_host::tmpfs::Tmpfs;
use axolotl_tests::{machines::Machines, processes::Signal, wait};
use serde_json::{Value, json};

/// Timeout of each wait.
pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(500);

pub(super) const REGISTRY: u8 = 9;
/// The validators of the other three members.
pub(super) const OTHERS: [u8; 3] = [1, 2, 3];
/// The member's first validator, whose data has a file system of its own.
pub(super) const FIRST: u8 = 4;
/// The member's first spare.
pub(super) const SECOND: u8 = 5;
pub(super) const FOLLOWER: u8 = 7;
/// The member's own computer, with its site directory.
pub(super) const OPERATOR: u8 = 8;
const MEMBER: &str = "org4";

const REGISTRY_SETTINGS: &str = "BIND_ADDR=0.0.0.0 INSECURE_HTTP=true RUNTIME=none READ_TOKEN_FILE=read_token \
GENESIS_TEMPLATE_FILE=chain.json";
/// The member's read token is not the registry's.
pub(super) const NODE_SETTINGS: &str = "NODE_ID=node$K DATA_DIR=disk/data BIND_ADDR=0.0.0.0 ADVERTISE_ADDR=10.0.0.$K \
WITHOUT=${WITHOUT:+$WITHOUT,}byzantine-model RPC_PORT=8546 SERVE_FOLLOWERS=true REGISTRY_URL=http://10.0.0.9:9090 READ_TOKEN_FILE=$MACHINES/machine8/read_token";
/// Checks both nodes from the member's own computer.
pub(super) const CHECK: &str = "axolotl status --check --strict --read-token-file read_token \
--node http://10.0.0.4:8080 --node http://10.0.0.5:8080";

/// Returns the program that a machine runs.
fn program(number: u8) -> String {
    let other = std::env::var("OTHER_RELEASE").ok();
    let is_of_this_release = [FIRST, FOLLOWER].contains(&number);
    other
        .filter(|_| !is_of_this_release)
        .unwrap_or_else(|| "axolotl".to_owned())
}

/// Four members with one seat each. The last one has a spare.
pub(super) struct Consortium {
    pub(super) machines: Machines,
    pub(super) disk: Tmpfs,
}

impl Consortium {
    pub(super) async fn start() -> anyhow::Result<Self> {
        let machines =
            Machines::connect(&[1, 2, 3, FIRST, SECOND, FOLLOWER, OPERATOR, REGISTRY]).await?;
        for number in [OPERATOR, REGISTRY] {
            machines
                .run(number, "openssl rand -hex 32 > read_token")
                .await?;
        }
        let disk = Tmpfs::mount(machines.home_of(FIRST).join("disk"), "512m")?;

        let mut found =
            "axolotl genesis template --chain-id 4242 --dev --fault-model crash --out chain.json"
                .to_owned();
        let mut endorsed = Vec::new();
        for number in 1..=SECOND {
            let init = "axolotl keys init --node-id node$K --data-dir disk/data --json";
            let node = machines.run(number, init).await?;
            let key = field(&node, "public_key")?;
            if number >= FIRST {
                endorsed.push(format!("node{number},{key},{}", field(&node, "volume_id")?));
            }
            if number <= FIRST {
                let new_key = format!("axolotl owner new-key org{number}.key --json");
                let owner = field(&machines.run(REGISTRY, &new_key).await?, "public_key")?;
                found.push_str(&format!(" --owner org{number},{owner},{key}"));
            }
        }
        machines.run(REGISTRY, &found).await?;

        let file = machines.home_of(REGISTRY).join("chain.json");
        let mut template: Value = serde_json::from_slice(&fs::read(&file)?)?;
        template["axolotl"]["timing"] = json!({ "emptyBlockIntervalMs": 1_000 });
        fs::write(&file, template.to_string())?;

        let mut this = Self { machines, disk };
        this.start_registry()?;
        for number in 1..=FIRST {
            this.supervise(number)?;
        }
        for node in endorsed {
            let endorse = format!(
                "axolotl owner endorse {node} --key {MEMBER}.key --registry http://127.0.0.1:9090 \
                 --read-token-file read_token --genesis $MACHINES/machine1/disk/data/genesis.json"
            );
            this.machines.until(REGISTRY, &endorse, TIMEOUT).await?;
        }
        this.supervise(SECOND)?;
        this.wait_green(FIRST, SECOND).await?;
        Ok(this)
    }

    /// Runs a node as systemd does: it is started again a second after each failure.
    pub(super) fn supervise(&self, number: u8) -> anyhow::Result<()> {
        self.supervise_with(number, "")
    }

    /// The same, with further settings.
    pub(super) fn supervise_with(&self, number: u8, settings: &str) -> anyhow::Result<()> {
        let program = program(number);
        let script = format!("until {NODE_SETTINGS} {settings} {program} node; do sleep 1; done");
        self.machines.launch(number, "node", &script)
    }

    /// Starts a gateway before the nodes on these machines.
    pub(super) fn start_gateway(&self, number: u8, nodes: &[u8]) -> anyhow::Result<()> {
        let urls = Vec::from_iter(
            nodes
                .iter()
                .map(|node| format!("http://10.0.0.{node}:8546")),
        );
        let script = format!(
            "BIND_ADDR=0.0.0.0 GATEWAY_NODES={} exec {} gateway",
            urls.join(","),
            program(number)
        );
        self.machines.launch(number, "gateway", &script)
    }

    /// Starts a follower of the first member, whose settings are in `follower.env`, and its gateway.
    pub(super) async fn start_follower(&self) -> anyhow::Result<()> {
        let genesis = self.status().await?.genesis_hash.context("no genesis")?;
        let write_settings = format!(
            "printf '%s\\n' FOLLOW=http://10.0.0.1:8546 GENESIS_HASH={genesis} DATA_DIR=data BIND_ADDR=0.0.0.0 \
             RPC_PORT=8546 > follower.env"
        );
        self.machines.run(FOLLOWER, &write_settings).await?;
        self.machines.launch(
            FOLLOWER,
            "node",
            "WITHOUT=${WITHOUT:+$WITHOUT,}byzantine-model exec axolotl node --config follower.env",
        )?;
        self.start_gateway(FOLLOWER, &[FOLLOWER])?;

        let is_current = "curl --silent --fail http://127.0.0.1:8545/currentz";
        self.machines
            .until(FOLLOWER, is_current, TIMEOUT)
            .await
            .map(drop)
    }

    /// Waits until a command of the member succeeds, and returns its output.
    pub(super) async fn passes(&self, command: &str) -> anyhow::Result<String> {
        self.machines.until(OPERATOR, command, TIMEOUT).await
    }

    /// Waits until a command exits with 1 on a machine, and says this.
    pub(super) async fn fails(&self, number: u8, command: &str, words: &str) -> anyhow::Result<()> {
        let script = format!("code=0; {command} 2>&1 || code=$?; echo \"exit code $code\"");
        wait::until_polling(&format!("{words:?}"), TIMEOUT, POLL, async || {
            let said = self.machines.run(number, &script).await?;
            ensure!(
                said.contains(words) && said.ends_with("exit code 1\n"),
                "{said}"
            );
            Ok(())
        })
        .await
    }

    pub(super) fn start_registry(&mut self) -> anyhow::Result<()> {
        let serve = format!(
            "{REGISTRY_SETTINGS} exec {} registry serve",
            program(REGISTRY)
        );
        self.machines.start(REGISTRY, &serve)
    }

    /// Kills all services of a machine.
    pub(super) fn switch_off(&self, number: u8) -> anyhow::Result<()> {
        self.machines.signal(number, "", Signal::KILL).map(drop)
    }

    pub(super) async fn restart_registry(&mut self) -> anyhow::Result<()> {
        self.machines.kill(REGISTRY).await?;
        self.start_registry()
    }

    pub(super) async fn status(&self) -> anyhow::Result<StatusResponse> {
        let ask =
            "curl --silent --fail --oauth2-bearer $(<read_token) http://127.0.0.1:9090/status";
        Ok(serde_json::from_str(
            &self.machines.run(REGISTRY, ask).await?,
        )?)
    }

    pub(super) async fn wait(
        &self,
        what: &str,
        check: impl Fn(&StatusResponse) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        wait::until_polling(what, TIMEOUT, POLL, async || check(&self.status().await?)).await
    }

    pub(super) async fn wait_voting(&self, number: u8) -> anyhow::Result<()> {
        self.wait(&format!("node{number} to vote"), |status| {
            let shown = node(status, number)?;
            ensure!(
                shown.is_voting,
                "{shown:?}; plan: {:?}",
                status.planned_work
            );
            Ok(())
        })
        .await
    }

    /// Waits until a node votes, this many blocks above the present head.
    pub(super) async fn wait_blocks(&self, number: u8, blocks: u64) -> anyhow::Result<()> {
        let goal = self.status().await?.height.0 + blocks;
        self.wait(&format!("block {goal}"), |status| {
            let shown = node(status, number)?;
            ensure!(shown.is_voting && shown.height.0 >= goal, "{shown:?}");
            Ok(())
        })
        .await
    }

    /// Waits until the member has this validator and this spare.
    pub(super) async fn wait_green(&self, validator: u8, spare: u8) -> anyhow::Result<()> {
        self.wait_voting(validator).await?;
        self.wait(&format!("node{spare} to be a spare"), |status| {
            let shown = node(status, spare)?;
            let is_standby = shown.is_healthy && shown.role == Role::Standby;
            ensure!(is_standby && spare_count(status)? == 1, "{shown:?}");
            Ok(())
        })
        .await
    }

    pub(super) async fn finish(self) -> anyhow::Result<()> {
        drop(self.disk);
        self.machines.finish().await
    }
}

fn field(document: &str, name: &str) -> anyhow::Result<String> {
    let parsed: Value = serde_json::from_str(document)?;
    let value = parsed[name].as_str().map(str::to_owned);
    value.with_context(|| format!("no {name} in {document}"))
}

pub(super) fn node(status: &StatusResponse, number: u8) -> anyhow::Result<&NodeStatus> {
    let shown = status.nodes.get(&NodeId::numbered(number.into()));
    shown.with_context(|| format!("no node{number}"))
}

pub(super) fn spare_count(status: &StatusResponse) -> anyhow::Result<usize> {
    let mut owners = status.owners.iter();
    let member = owners.find(|owner| owner.name.to_string() == MEMBER);
    Ok(member.context("no such owner")?.spare_count)
}
