//! A chain that `axolotl bench fill` has made, the validators that continue it, and observers that
//! join them. There is a registry only if the test asks for one.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{Height, KeyPair, PublicKey, genesis::GenesisDocument};
use axolotl_storage::DataDir;
use serde_json::Value;
use tokio::process::Command;

use crate::{
    Cluster, HandNode, binaries,
    cluster::{CALL, START},
    middleman::{Deceit, Middleman},
    ports::free_port,
    processes, wait,
};

/// The first contract of a filled chain. A transaction that writes to one of its slots logs the
/// slot as a topic.
pub const CONTRACT: &str = "0xfc00000000000000000000000000000000000000";
/// What a node logs when it begins to copy a state, with the key of the peer.
pub const COPY_BEGINS: &str = "starting state sync";
/// What a node logs when it gives up on a state sync peer, with the key and the reason.
pub const COPY_FAILS: &str = "state sync from a peer failed";
/// What a node logs when it has the state, with the key of the peer.
pub const COPIED: &str = "state sync from the peer finished";
/// Validators of the chain.
const VALIDATORS: usize = 4;
/// Timeout for the command that makes the chain: a million blocks take five minutes on an idle
/// machine.
const FILL_TIMEOUT: Duration = Duration::from_mins(20);

/// A validator of a filled chain.
pub struct FilledValidator {
    /// The validator's public key.
    pub key: PublicKey,
    /// The settings with which the validator is started.
    pub node: HandNode,
    /// The validator's process id.
    pub pid: u32,
    /// A JSON-RPC client of the validator.
    pub client: JsonRpcClient,
}

/// A filled chain whose validators run.
pub struct FilledChain {
    pub validators: Vec<FilledValidator>,
    /// The validators' libp2p addresses.
    addresses: Vec<String>,
    /// The genesis document.
    pub genesis: PathBuf,
}

impl FilledChain {
    /// Makes a chain with these arguments of `axolotl bench fill`, and starts its validators. They
    /// admit the observers with these labels, and get the variables of `env`.
    ///
    /// # Errors
    /// When the chain cannot be made, or its validators do not answer.
    pub async fn start(
        cluster: &mut Cluster,
        arguments: &[&str],
        observers: &[&str],
        env: &[(String, String)],
    ) -> anyhow::Result<Self> {
        let filled = fill(cluster, arguments).await?;
        Self::run(cluster, &filled, observers, env).await
    }

    /// Works like [`Self::start`], with a registry that has taken over the chain: it replaces
    /// validators by processes of its own.
    ///
    /// # Errors
    /// As [`Self::start`], and when the registry does not take it over.
    pub async fn start_with_registry(
        cluster: &mut Cluster,
        arguments: &[&str],
    ) -> anyhow::Result<Self> {
        // Keys of nodes and of registries lie in files of the same form.
        let authority = DataDir::open(&cluster.home().join("authority"))?;
        let file = authority.path().join("node.key");
        let key = file.display().to_string();
        let arguments = [arguments, &["--authority-key", key.as_str()]].concat();
        let filled = fill(cluster, &arguments).await?;

        let mut adopt = Command::new(binaries::axolotl()?);
        adopt.args(["registry", "adopt"]);
        adopt.arg("--authority-key").arg(&file);
        adopt.arg("--genesis").arg(genesis_of(cluster));
        adopt.arg("--data-dir").arg(cluster.registry_data());
        let output = tokio::time::timeout(START, adopt.output()).await??;
        ensure!(output.status.success(), "{output:?}");
        // The registry answers only after it has written the join token.
        cluster.restart_registry().await?;
        let token = cluster.registry_data().join("join_token");
        let env = [
            ("REGISTRY_URL".to_owned(), cluster.registry_url()),
            ("JOIN_TOKEN_FILE".to_owned(), token.display().to_string()),
        ];
        let chain = Self::run(cluster, &filled, &[], &env).await?;
        cluster.wait_healthy(VALIDATORS, START).await?;
        Ok(chain)
    }

    /// Starts the validators of a chain, with extra environment variables.
    async fn run(
        cluster: &mut Cluster,
        filled: &Value,
        observers: &[&str],
        env: &[(String, String)],
    ) -> anyhow::Result<Self> {
        let mut admitted = Vec::with_capacity(observers.len());
        for label in observers {
            let data = DataDir::open(&cluster.home().join(label))?;
            admitted.push(data.key().public().peer_id());
        }
        let mut chain = Self {
            validators: Vec::with_capacity(VALIDATORS),
            addresses: Vec::with_capacity(VALIDATORS),
            genesis: genesis_of(cluster),
        };
        let mut nodes = Vec::with_capacity(VALIDATORS);
        for validator in filled["validators"].as_array().context("no validators")? {
            let text = |field: &str| validator[field].as_str().context("a missing field");
            let peer_id = text("peer_id")?;
            let node = node_on_free_ports(text("data_dir")?.into())?;
            let address = format!("/ip4/127.0.0.1/tcp/{}/p2p/{peer_id}", node.p2p);
            chain.addresses.push(address);
            nodes.push((PublicKey::from_peer_id(peer_id)?, node));
        }

        for (number, (key, mut node)) in nodes.into_iter().enumerate() {
            let mut others = chain.addresses.clone();
            others.remove(number);
            node.env = vec![
                ("BOOTSTRAP_PEERS".to_owned(), others.join(",")),
                ("ALLOW_PEERS".to_owned(), admitted.join(",")),
            ];
            node.env.extend(env.iter().cloned());
            let pid = cluster.start_hand(&node)?;
            let client = client_of(&node)?;
            chain.validators.push(FilledValidator {
                key,
                node,
                pid,
                client,
            });
        }

        for validator in &chain.validators {
            wait::until("a validator", START, async || {
                Ok(validator.client.block_number().await?)
            })
            .await?;
        }
        Ok(chain)
    }

    /// Returns how an observer is started; its label is one of those that the validators admit.
    ///
    /// # Errors
    /// When no port is free.
    pub fn observer(&self, cluster: &Cluster, label: &str) -> anyhow::Result<HandNode> {
        let mut node = node_on_free_ports(cluster.home().join(label))?;
        node.env = vec![
            ("NODE_ID".to_owned(), label.to_owned()),
            ("ROLE".to_owned(), "observer".to_owned()),
            (
                "GENESIS_FILE".to_owned(),
                self.genesis.display().to_string(),
            ),
            ("BOOTSTRAP_PEERS".to_owned(), self.addresses.join(",")),
        ];
        Ok(node)
    }

    /// Starts a peer that passes on the state of the first validator to an observer, and deceives
    /// it. The labels of both are among those that the validators admit.
    ///
    /// # Errors
    /// When the validator does not let it in.
    pub async fn middleman(
        &self,
        cluster: &Cluster,
        (label, victim): (&str, &str),
        height: Height,
        deceit: Deceit,
    ) -> anyhow::Result<Middleman> {
        let key = |label: &str| -> anyhow::Result<KeyPair> {
            Ok(DataDir::open(&cluster.home().join(label))?.key().clone())
        };
        let genesis = GenesisDocument::parse(&std::fs::read(&self.genesis)?)?;
        let honest = self.validators.first().context("no validator")?.key;
        let address = self.addresses.first().context("no address")?.clone();
        let chain = (&genesis, height);
        Middleman::start(
            key(label)?,
            chain,
            (honest, address),
            key(victim)?.public(),
            deceit,
        )
        .await
    }

    /// Returns clients of the validators.
    pub fn clients(&self) -> Vec<JsonRpcClient> {
        self.validators
            .iter()
            .map(|validator| validator.client.clone())
            .collect()
    }

    /// Kills a validator (-9).
    ///
    /// # Errors
    /// When it does not run.
    pub async fn kill(&self, number: usize) -> anyhow::Result<()> {
        let validator = self.validators.get(number).context("no such validator")?;
        processes::kill(validator.pid).await
    }

    /// Starts a validator again that was killed.
    ///
    /// # Errors
    /// When the node's program is missing.
    pub fn start_again(&mut self, cluster: &mut Cluster, number: usize) -> anyhow::Result<()> {
        let validator = self
            .validators
            .get_mut(number)
            .context("no such validator")?;
        validator.pid = cluster.start_hand(&validator.node)?;
        Ok(())
    }
}

/// Returns the data directory of a validator.
fn directory(cluster: &Cluster, number: usize) -> PathBuf {
    cluster.home().join(format!("filled{number}"))
}

/// Returns the genesis document of the chain.
fn genesis_of(cluster: &Cluster) -> PathBuf {
    directory(cluster, 1).join("genesis.json")
}

/// Makes a chain, and returns what the command says about it.
async fn fill(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<Value> {
    let mut fill = Command::new(binaries::axolotl()?);
    fill.args(["bench", "fill", "--json"]).args(arguments);
    let directories = (1..=VALIDATORS).map(|number| directory(cluster, number));
    fill.arg("--keys").args(directories);
    let output = tokio::time::timeout(FILL_TIMEOUT, fill.output()).await??;
    ensure!(output.status.success(), "{output:?}");
    let filled: Value = serde_json::from_slice(&output.stdout)?;
    println!("MEASURED {filled}");
    Ok(filled)
}

/// Returns a client of a node that is started by hand.
///
/// # Errors
/// When the HTTP client cannot be set up.
pub fn client_of(node: &HandNode) -> anyhow::Result<JsonRpcClient> {
    JsonRpcClient::new(&format!("http://127.0.0.1:{}", node.rpc), CALL)
}

/// Returns a node on free ports.
fn node_on_free_ports(data: PathBuf) -> anyhow::Result<HandNode> {
    Ok(HandNode {
        data,
        p2p: free_port()?,
        http: free_port()?,
        rpc: free_port()?,
        env: Vec::new(),
    })
}
