//! Four nodes with a genesis of their own, hostile transactions, and honest transfers beside them.

use std::{
    collections::VecDeque,
    fs,
    time::{Duration, Instant},
};

use alloy_consensus::{TxEip1559, TxEip7702};
use alloy_primitives::{TxKind, U256, keccak256};
use anyhow::{Context, ensure};
use axolotl_client::{
    accounts::{DEV_SECRETS, SignedTransaction, SigningAccount},
    json_rpc::{JsonRpcClient, RpcError},
};
use axolotl_common::{
    Member, PublicKey,
    genesis::{AxolotlGenesis, DEV_BALANCE_HEX, DEV_CHAIN_ID, dev_genesis},
};
use axolotl_test_ledger::hostile::Row;
use serde_json::{Map, Value, json};
use tokio::{process::Command, sync::watch, task::JoinHandle};

use crate::{
    Cluster, HandNode, Options, binaries, cluster::CALL, load::FEES, ports::free_port, processes,
    times::Latencies, wait,
};

/// Deadline for four nodes to read a genesis of up to a million slots, and to make the first block.
const READY: Duration = Duration::from_mins(5);
/// Deadline for a node to return the memory that reading the genesis took.
const RETURNED: Duration = Duration::from_mins(1);
/// A node that serves an idle chain takes less, bytes.
const AT_REST: u64 = 150_000_000;
/// Nodes of the chain.
const NODES: usize = 4;
/// Senders of hostile transactions that the genesis gives ether; each sends one.
const SENDERS: u64 = 1_000;
/// Time between two honest transfers.
const INTERVAL: Duration = Duration::from_millis(100);
/// How often receipts of honest transfers are asked for.
const LOOK: Duration = Duration::from_millis(10);
/// Receipts asked for in one request.
const RECEIPTS: usize = 50;

/// What a chain is made of.
#[derive(Clone, Debug)]
pub struct Rules {
    /// Gas of a block.
    pub gas_limit: Option<u64>,
    /// Rules of Osaka and a limit of logs, as new chains have, with the largest contracts; else those of a chain of an earlier release.
    pub osaka: bool,
    /// Whether the base fee is fixed, instead of following EIP-1559.
    pub fixed_fee: bool,
    /// Accounts of the genesis beside those of development.
    pub alloc: Map<String, Value>,
}

/// A chain of four processes without a registry.
pub struct Chain {
    cluster: Cluster,
    nodes: Vec<JsonRpcClient>,
    pids: Vec<u32>,
    senders: u64,
}

impl Chain {
    /// Starts it, and waits until every node answers and blocks are made.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start(rules: Rules) -> anyhow::Result<Self> {
        let mut cluster = Cluster::prepare(Options::default())?;
        let mut hands = Vec::new();
        let mut members: Vec<Member> = Vec::new();
        let mut peers = Vec::new();
        for n in 1..=NODES {
            let hand = HandNode {
                data: cluster.home().join(format!("node{n}")),
                p2p: free_port()?,
                http: free_port()?,
                rpc: free_port()?,
                env: Vec::new(),
            };
            let (member, peer_id) = make_key(&hand, n).await?;
            peers.push(format!("/ip4/127.0.0.1/tcp/{}/p2p/{peer_id}", hand.p2p));
            members.push(member);
            hands.push(hand);
        }
        let genesis = cluster.home().join("genesis.json");
        fs::write(&genesis, document(&members, rules)?.to_string())?;
        let mut nodes = Vec::new();
        let mut pids = Vec::new();
        for (hand, member) in hands.iter_mut().zip(&members) {
            hand.env = vec![
                ("NODE_ID".to_owned(), member.node_id.to_string()),
                ("GENESIS_FILE".to_owned(), genesis.display().to_string()),
                ("BOOTSTRAP_PEERS".to_owned(), peers.join(",")),
            ];
            pids.push(cluster.start_hand(hand)?);
            let url = format!("http://127.0.0.1:{}", hand.rpc);
            nodes.push(JsonRpcClient::new(&url, CALL)?);
        }
        for node in &nodes {
            let what = format!("the first block at {}", node.url());
            wait::until(&what, READY, async || {
                let height = node.block_number().await?;
                ensure!(height > 0, "height {height}");
                Ok(())
            })
            .await?;
        }
        // Reading the genesis takes memory that serving the chain does not: peaks count once it is returned.
        for pid in &pids {
            let what = format!("process {pid} to return the memory of its start");
            wait::until(&what, RETURNED, async || {
                let resident = processes::memory(*pid, "VmRSS:")?;
                ensure!(resident <= AT_REST, "{resident} bytes");
                Ok(())
            })
            .await?;
            fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
        }
        Ok(Self {
            cluster,
            nodes,
            pids,
            senders: 0,
        })
    }

    /// Clients of its nodes.
    pub fn nodes(&self) -> &[JsonRpcClient] {
        &self.nodes
    }

    /// The transaction of a row, from an account that sends nothing else.
    ///
    /// # Errors
    /// When all accounts have sent.
    pub fn sign(&mut self, row: &Row) -> anyhow::Result<Hostile> {
        let sender = sender(self.senders)?;
        self.senders += 1;
        ensure!(self.senders <= SENDERS, "all senders have sent");
        let transaction = TxEip1559 {
            chain_id: DEV_CHAIN_ID,
            gas_limit: row.gas,
            max_fee_per_gas: FEES.max_fee_per_gas,
            max_priority_fee_per_gas: FEES.max_priority_fee_per_gas,
            to: TxKind::Call(row.address()),
            input: row.input.clone().into(),
            ..TxEip1559::default()
        };
        let signed = if row.authorizations.is_empty() {
            sender.sign(transaction)
        } else {
            sender.sign(TxEip7702 {
                chain_id: DEV_CHAIN_ID,
                gas_limit: row.gas,
                max_fee_per_gas: FEES.max_fee_per_gas,
                max_priority_fee_per_gas: FEES.max_priority_fee_per_gas,
                to: row.address(),
                authorization_list: row.authorizations.clone(),
                ..TxEip7702::default()
            })
        };
        Ok(Hostile {
            name: row.name,
            signed,
        })
    }

    /// The largest peak of a node's memory since the start, bytes.
    ///
    /// # Errors
    /// When a node is gone.
    pub fn peak(&self) -> anyhow::Result<u64> {
        let peaks = self
            .pids
            .iter()
            .map(|pid| processes::memory(*pid, "VmHWM:"));
        let peaks: Vec<u64> = peaks.collect::<anyhow::Result<_>>()?;
        peaks.into_iter().max().context("no nodes")
    }

    /// Ends a test that went well.
    ///
    /// # Errors
    /// When processes stay.
    pub async fn finish(self) -> anyhow::Result<()> {
        self.cluster.finish().await
    }
}

/// A hostile transaction, signed.
#[derive(Clone, Debug)]
pub struct Hostile {
    /// Its row.
    pub name: &'static str,
    signed: SignedTransaction,
}

/// What became of a hostile transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is in a block, with so much gas used.
    Included(u64),
    /// The node that builds blocks gave it up, for this reason.
    SetAside {
        /// As the node says it.
        message: String,
    },
}

impl Hostile {
    /// Hands it in at every node: the one that builds blocks has it for certain.
    ///
    /// # Errors
    /// When a node does not take it.
    pub async fn send(&self, nodes: &[JsonRpcClient]) -> anyhow::Result<()> {
        for node in nodes {
            match node.send_raw(&self.signed.raw).await {
                Ok(()) => {}
                // It came by gossip, or is in a block already.
                Err(RpcError::Refused { reason, .. }) if is_known(reason.as_deref()) => {}
                Err(error) => return Err(error).context(self.name),
            }
        }
        Ok(())
    }

    /// Waits until it is included or set aside.
    ///
    /// # Errors
    /// When it is neither in time.
    pub async fn outcome(
        &self,
        nodes: &[JsonRpcClient],
        deadline: Duration,
    ) -> anyhow::Result<Outcome> {
        let hash = self.signed.hash;
        wait::until(self.name, deadline, async || {
            let method = "eth_getTransactionReceipt";
            if let Some(receipt) = nodes[0].by_hash(method, hash).await? {
                let used: U256 = receipt["gasUsed"].as_str().unwrap_or_default().parse()?;
                return Ok(Outcome::Included(used.to()));
            }
            for node in nodes {
                if let Err(RpcError::Refused {
                    message, reason, ..
                }) = node.send_raw(&self.signed.raw).await
                {
                    let reason = reason.as_deref();
                    if reason == Some("set_aside") {
                        return Ok(Outcome::SetAside { message });
                    }
                    ensure!(is_known(reason), "{} refused it: {message}", node.url());
                }
            }
            anyhow::bail!("it waits in the pools")
        })
        .await
    }
}

fn is_known(reason: Option<&str>) -> bool {
    matches!(
        reason,
        Some("already_known" | "nonce_too_low" | "set_aside")
    )
}

/// Honest transfers at a steady rate, however long they take to be final.
pub struct Honest {
    stop: watch::Sender<bool>,
    task: JoinHandle<anyhow::Result<Vec<Duration>>>,
}

impl Honest {
    /// Starts them: one account's, at `nodes` in turn, from its nonce on.
    ///
    /// # Errors
    /// When no node answers.
    pub async fn start(nodes: &[JsonRpcClient], limit: Duration) -> anyhow::Result<Self> {
        let (stop, stopped) = watch::channel(false);
        let nodes = nodes.to_vec();
        let nonce = nodes[0].nonce(SigningAccount::dev(0).address()).await?;
        let task = tokio::spawn(async move { transfers(&nodes, nonce, &stopped, limit).await });
        Ok(Self { stop, task })
    }

    /// Ends them, and gives how long each took from the moment it was due until it was final.
    ///
    /// # Errors
    /// When one is refused, or not final within the timeout.
    pub async fn stop(self) -> anyhow::Result<Latencies> {
        self.stop.send_replace(true);
        let all = self.task.await??;
        ensure!(!all.is_empty(), "no honest transfer");
        Ok(Latencies::of(all))
    }
}

async fn transfers(
    nodes: &[JsonRpcClient],
    first: u64,
    stopped: &watch::Receiver<bool>,
    limit: Duration,
) -> anyhow::Result<Vec<Duration>> {
    let account = SigningAccount::dev(0);
    let to = SigningAccount::dev(DEV_SECRETS.len() - 1).address();
    let mut nonce = first;
    let mut due = Instant::now();
    let mut waiting = VecDeque::new();
    let mut took = Vec::new();
    while !*stopped.borrow() || !waiting.is_empty() {
        // All that are due: a gateway holds a request for receipts until the next block.
        while !*stopped.borrow() && due <= Instant::now() {
            let signed = account.transfer(DEV_CHAIN_ID, nonce, to, U256::from(1), FEES);
            let node = &nodes[nonce as usize % nodes.len()];
            let sent = node.send_raw(&signed.raw).await;
            sent.with_context(|| format!("honest transfer {nonce}"))?;
            waiting.push_back((signed.hash, due));
            nonce += 1;
            due += INTERVAL;
        }
        let hashes: Vec<_> = waiting.iter().take(RECEIPTS).map(|(h, _)| *h).collect();
        if !hashes.is_empty() {
            // In the order of their nonces: none is final before the one ahead of it.
            let receipts = nodes[0].receipts(&hashes).await?;
            for receipt in receipts.into_iter().map_while(|receipt| receipt) {
                ensure!(receipt.is_success, "an honest transfer failed");
                let (_, due) = waiting
                    .pop_front()
                    .context("more receipts than asked for")?;
                took.push(due.elapsed());
            }
        }
        if let Some((hash, due)) = waiting.front() {
            ensure!(
                due.elapsed() < limit,
                "honest transfer {hash} is not final after {limit:?}; {} wait",
                waiting.len()
            );
        }
        wait::span(LOOK).await;
    }
    Ok(took)
}

/// One of the accounts that send hostile transactions.
fn sender(n: u64) -> anyhow::Result<SigningAccount> {
    let secret = keccak256(format!("hostile sender {n}"));
    SigningAccount::from_secret(&secret.0).context("no key")
}

async fn make_key(hand: &HandNode, n: usize) -> anyhow::Result<(Member, String)> {
    let output = Command::new(binaries::axolotl()?)
        .args(["keys", "init", "--json", "--data-dir"])
        .arg(&hand.data)
        .args(["--node-id", &format!("node{n}")])
        .env_clear()
        .output()
        .await?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "axolotl keys init: {output:?}");
    let key: Value = serde_json::from_str(&text).context("axolotl keys init --json")?;
    let public_key: PublicKey = serde_json::from_value(key["public_key"].clone())?;
    let member = json!({
        "node_id": key["node_id"],
        "public_key": key["public_key"],
        "volume_id": key["volume_id"],
    });
    Ok((serde_json::from_value(member)?, public_key.peer_id()))
}

fn document(members: &[Member], rules: Rules) -> anyhow::Result<Value> {
    let axolotl: AxolotlGenesis = serde_json::from_value(json!({ "validators": members }))?;
    let mut document = dev_genesis(&axolotl, 1);
    if !rules.osaka {
        remove(&mut document["config"], "osakaTime");
        remove(&mut document["axolotl"], "maxLogBytes");
    }
    if rules.osaka {
        document["axolotl"]["maxCodeBytes"] = axolotl_common::limits::MAX_MAX_CODE_BYTES.into();
    }
    if rules.fixed_fee {
        document["axolotl"]["maxBaseFeeMultiple"] = 1.into();
    }
    if let Some(gas_limit) = rules.gas_limit {
        document["gasLimit"] = gas_limit.into();
    }
    let alloc = document["alloc"].as_object_mut().context("no alloc")?;
    alloc.extend(rules.alloc);
    for n in 0..SENDERS {
        let address = sender(n)?.address().to_string();
        alloc.insert(address, json!({ "balance": DEV_BALANCE_HEX }));
    }
    Ok(document)
}

fn remove(object: &mut Value, field: &str) {
    if let Some(object) = object.as_object_mut() {
        object.remove(field);
    }
}
