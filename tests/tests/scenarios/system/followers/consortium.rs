//! A chain of four owners with one seat each. Its nodes and its gateway require TLS and a token.

use std::{collections::BTreeMap, fs, process::Stdio};

use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::registry_api::StatusResponse;
use axolotl_tests::{
    Cluster, Options, Timers, binaries, checks,
    cluster::START,
    followers::Credentials,
    loss::{self, Timeline},
    ports::free_port,
    processes::{self, Signal},
    wait,
};
use serde_json::Value;
use tokio::{process::Command, time::timeout};

use super::timing;

/// Owner K starts with node K.
const OWNERS: usize = 4;
/// The development account that has ether.
pub(super) const FUNDED: usize = 1;

struct Node {
    pid: u32,
    client: JsonRpcClient,
}

pub(super) struct Consortium {
    pub(super) cluster: Cluster,
    pub(super) credentials: Credentials,
    /// By the number in their label.
    nodes: BTreeMap<usize, Node>,
}

fn text<'a>(document: &'a Value, field: &str) -> anyhow::Result<&'a str> {
    document[field]
        .as_str()
        .with_context(|| format!("no {field} in {document}"))
}

impl Consortium {
    /// Founds the chain as docs/consortium.md does, and waits for its first block.
    pub(super) async fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::prepare(Options::default())?;
        let mut this = Self {
            credentials: Credentials::create(&cluster)?,
            cluster,
            nodes: BTreeMap::new(),
        };
        let funded = SigningAccount::dev(FUNDED).address();
        let mut line = format!(
            "genesis template --chain-id 4242 --fault-model crash --fund {funded}=1000ether"
        );
        for number in 1..=OWNERS {
            let owner = this
                .json(&format!("owner new-key owner{number}.key"))
                .await?;
            let node = this.create_key(number).await?;
            let (owner, node) = (text(&owner, "public_key")?, text(&node, "public_key")?);
            line.push_str(&format!(" --owner org{number},{owner},{node}"));
        }
        this.run(&format!("{line} --out chain.json")).await?;
        let file = this.cluster.home().join("chain.json");
        let mut template: Value = serde_json::from_slice(&fs::read(&file)?)?;
        template["axolotl"]["timing"] = timing();
        fs::write(&file, template.to_string())?;

        let file = file.display().to_string();
        this.cluster.start_registry_with(&[
            ("RUNTIME".to_owned(), "none".to_owned()),
            ("GENESIS_TEMPLATE_FILE".to_owned(), file),
            Timers::Short.variable(),
        ])?;
        for number in 1..=OWNERS {
            this.start_node(number)?;
        }
        this.cluster.wait_healthy(OWNERS, START).await?;
        for node in this.nodes.values() {
            checks::reach(&node.client, 1).await?;
        }
        Ok(this)
    }

    /// Runs a command in the cluster's directory; returns what it prints. The line has no quotes.
    async fn run(&self, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(binaries::axolotl()?);
        command
            .args(line.split_whitespace())
            .env_clear()
            .env("HOME", self.cluster.home())
            .env("SSL_CERT_FILE", self.credentials.certificate())
            .current_dir(self.cluster.home())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = timeout(START, command.output()).await;
        let output = output.with_context(|| format!("`{line}` hangs"))??;
        ensure!(output.status.success(), "`{line}`: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    async fn json(&self, line: &str) -> anyhow::Result<Value> {
        let printed = self.run(&format!("{line} --json")).await?;
        Ok(serde_json::from_str(&printed)?)
    }

    async fn create_key(&self, number: usize) -> anyhow::Result<Value> {
        let line = format!("keys init --data-dir node{number} --node-id node{number}");
        self.json(&line).await
    }

    fn start_node(&mut self, number: usize) -> anyhow::Result<()> {
        let label = format!("node{number}");
        let mut node = self.cluster.hand(&label)?;
        node.env = self.credentials.server_settings();
        node.env.extend([
            ("NODE_ID".to_owned(), label),
            ("REGISTRY_URL".to_owned(), self.cluster.registry_url()),
            ("SERVE_FOLLOWERS".to_owned(), "true".to_owned()),
        ]);
        let started = Node {
            pid: self.cluster.start_hand(&node)?,
            client: self.credentials.client(node.rpc)?,
        };
        self.nodes.insert(number, started);
        Ok(())
    }

    fn node(&self, number: usize) -> anyhow::Result<&Node> {
        let node = self.nodes.get(&number);
        node.with_context(|| format!("there is no node{number}"))
    }

    pub(super) fn client(&self, number: usize) -> anyhow::Result<JsonRpcClient> {
        Ok(self.node(number)?.client.clone())
    }

    pub(super) async fn start_gateway(&mut self) -> anyhow::Result<JsonRpcClient> {
        let mut settings = self.credentials.server_settings();
        let own_node = self.client(1)?.url().to_owned();
        settings.extend([
            ("GATEWAY_NODES".to_owned(), own_node),
            ("GATEWAY_TOKEN_FILE".to_owned(), self.credentials.tokens()),
            ("CA_FILE".to_owned(), self.credentials.certificate()),
        ]);
        let settings: Vec<(&str, &str)> = settings
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        let port = free_port()?;
        self.cluster.spawn_gateway(port, &settings)?;
        let gateway = self.credentials.client(port)?;
        checks::reach(&gateway, 1).await?;
        Ok(gateway)
    }

    /// Changes the gas limit with the approval of three owners, each at its first node.
    pub(super) async fn set_gas_limit(&self, gas: u64) -> anyhow::Result<()> {
        let propose = format!("params set gas-limit={gas} --no-wait --data-dir registry");
        self.run(&propose).await?;
        let status: StatusResponse = self.cluster.get("/status").await?;
        let params = status.params.context("no parameters")?;
        let record = params.pending_record.context("no proposal")?.record_hash;
        for owner in 1..OWNERS {
            let node = self.client(owner)?;
            let approve = format!(
                "owner approve {record} --key owner{owner}.key --rpc {} --rpc-token-file rpc.tokens",
                node.url()
            );
            wait::until("the record to reach the node", START, async || {
                self.run(&approve).await
            })
            .await?;
        }
        wait::until("the new gas limit", START, async || {
            let status: StatusResponse = self.cluster.get("/status").await?;
            let params = status.params.context("no parameters")?;
            ensure!(params.params_in_force.gas_limit == gas, "{params:?}");
            Ok(())
        })
        .await
    }

    /// Starts a node that an owner endorses, and waits until it could take the owner's seat.
    pub(super) async fn add_spare(&mut self, owner: usize, number: usize) -> anyhow::Result<()> {
        let made = self.create_key(number).await?;
        let (key, volume) = (text(&made, "public_key")?, text(&made, "volume_id")?);
        let endorse = format!(
            "owner endorse node{number},{key},{volume} --key owner{owner}.key \
             --genesis node1/genesis.json --registry {}",
            self.cluster.registry_url()
        );
        self.run(&endorse).await?;
        self.start_node(number)?;
        let (cluster, name) = (&self.cluster, format!("org{owner}"));
        wait::until(&format!("a spare of {name}"), START, async || {
            let owners = cluster.get::<StatusResponse>("/status").await?.owners;
            let found = owners.iter().find(|one| one.name.to_string() == name);
            ensure!(found.is_some_and(|one| one.spare_count == 1), "{owners:?}");
            Ok(())
        })
        .await
    }

    /// Kills these validators at once (-9), and waits until spares vote in their seats.
    pub(super) async fn lose(&self, numbers: &[usize]) -> anyhow::Result<()> {
        for number in numbers {
            processes::signal(self.node(*number)?.pid, Signal::KILL)?;
        }
        let gone: Vec<String> = numbers.iter().map(|one| format!("node{one}")).collect();
        loss::recovered(&self.cluster, &gone, OWNERS, &mut Timeline::begin()).await
    }
}
