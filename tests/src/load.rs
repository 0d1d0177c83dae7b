//! Sends transfers while a test injects faults, and records which were acknowledged.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use alloy_primitives::{B256, U256};
use anyhow::{Context, bail, ensure};
use axolotl_client::{
    accounts::{DEV_SECRETS, Eip1559Fees, SignedTransaction, SigningAccount},
    json_rpc::{JsonRpcClient, RpcError},
};
use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinSet};

use crate::wait;

/// Fees that any block of a test takes.
pub const FEES: Eip1559Fees = Eip1559Fees {
    max_fee_per_gas: 50_000_000_000,
    max_priority_fee_per_gas: 1_000_000_000,
};
/// Without a receipt for this long, a transfer is handed to the next node as well.
const RESEND_AFTER: Duration = Duration::from_millis(500);
/// Senders run flat out for this long after a test last waited for them, which is when tests inject
/// faults.
const BURST_DURATION: Duration = Duration::from_secs(1);
/// Pause between a sender's transfers otherwise. Flat out, a cluster takes most of a core, and
/// several run at once.
const THROTTLED_PAUSE: Duration = Duration::from_secs(1);
/// Returns the timeout for one transfer, faults included. A soak run stops validators for ten
/// minutes.
fn deadline() -> Duration {
    Duration::from_secs(if crate::soak() { 900 } else { 180 })
}

/// A transfer whose receipt some client got: it must never be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    pub hash: B256,
    /// Height of its block.
    pub block_number: u64,
    /// Hash of its block.
    pub block_hash: B256,
}

/// Why transfers are not acknowledged.
#[derive(Default)]
struct SendFailures {
    /// The error of the first sender that failed.
    first_fatal_error: OnceLock<String>,
    /// The last attempt that brought no receipt, by the node's URL.
    last_attempt_by_url: Mutex<BTreeMap<String, String>>,
}

impl SendFailures {
    fn note(&self, node: &JsonRpcClient, attempt: String) {
        let mut last_attempt_by_url = self.last_attempt_by_url.lock();
        last_attempt_by_url.insert(node.url().to_owned(), attempt);
    }

    fn describe(&self) -> String {
        let last_attempt_by_url = self.last_attempt_by_url.lock();
        format!("last failed attempts: {last_attempt_by_url:?}")
    }
}

/// Transfers that go on until they are stopped.
pub struct Load {
    acknowledged: Arc<Mutex<Vec<Acknowledged>>>,
    count: Arc<AtomicUsize>,
    failures: Arc<SendFailures>,
    nodes: watch::Sender<Vec<JsonRpcClient>>,
    stop: watch::Sender<bool>,
    /// When the current burst ends; `None` if it never does.
    burst_end: watch::Sender<Option<Instant>>,
    senders: JoinSet<anyhow::Result<()>>,
}

impl Load {
    /// Starts `senders` of the ten development accounts. Each sends a transfer, waits for its
    /// receipt at whichever node answers, and sends the next.
    ///
    /// # Errors
    /// When no node answers.
    pub async fn start(nodes: &[JsonRpcClient], senders: usize) -> anyhow::Result<Self> {
        let first = nodes.first().context("no node to send to")?;
        let chain_id = first.chain_id().await?;
        let (stop, stopped) = watch::channel(false);
        let burst_end =
            watch::Sender::new((!crate::soak()).then(|| Instant::now() + BURST_DURATION));
        let (nodes_sender, receiver) = watch::channel(nodes.to_vec());
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let count = Arc::new(AtomicUsize::new(0));
        let failures = Arc::new(SendFailures::default());

        let mut tasks = JoinSet::new();
        for index in 0..senders.min(DEV_SECRETS.len()) {
            let sender = Sender {
                account: SigningAccount::dev(index),
                chain_id,
                nodes: receiver.clone(),
                burst_end: burst_end.subscribe(),
                rotation_index: index,
                acknowledged: acknowledged.clone(),
                count: count.clone(),
                failures: failures.clone(),
            };
            let nonce = first.nonce(sender.account.address()).await?;
            tasks.spawn(sender.run(nonce, stopped.clone()));
        }
        Ok(Self {
            acknowledged,
            count,
            failures,
            nodes: nodes_sender,
            stop,
            burst_end,
            senders: tasks,
        })
    }

    /// Keeps the senders running flat out, as they always do in a soak run.
    pub fn unthrottle(&self) {
        self.burst_end.send_replace(None);
    }

    /// Redirects further transfers to these nodes.
    pub fn follow(&self, nodes: Vec<JsonRpcClient>) {
        self.nodes.send_replace(nodes);
    }

    /// Returns the number of transfers acknowledged so far.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Waits until `more` transfers more are acknowledged: the chain goes on.
    ///
    /// # Errors
    /// When the deadline passes, or as soon as a sender has failed.
    pub async fn wait_for_more(&self, more: usize, deadline: Duration) -> anyhow::Result<()> {
        let goal = self.count() + more;
        wait::until("acknowledged transfers", deadline, async || {
            self.burst_end
                .send_modify(|end| *end = end.map(|_| Instant::now() + BURST_DURATION));
            let count = self.count();
            let is_over = count >= goal || self.failures.first_fatal_error.get().is_some();
            ensure!(is_over, "{count} of {goal}; {}", self.failures.describe());
            Ok(())
        })
        .await?;
        if let Some(error) = self.failures.first_fatal_error.get() {
            bail!("a sender failed: {error}; {}", self.failures.describe());
        }
        Ok(())
    }

    /// Lets each sender end its transfer, and returns everything that was acknowledged.
    ///
    /// # Errors
    /// When a transfer was refused unexpectedly, failed, or got no receipt in time.
    pub async fn stop(mut self) -> anyhow::Result<Vec<Acknowledged>> {
        self.stop.send_replace(true);
        while let Some(ended) = self.senders.join_next().await {
            ended??;
        }
        let mut all = self.acknowledged.lock();
        Ok(std::mem::take(&mut all))
    }
}

struct Sender {
    account: SigningAccount,
    chain_id: u64,
    nodes: watch::Receiver<Vec<JsonRpcClient>>,
    burst_end: watch::Receiver<Option<Instant>>,
    rotation_index: usize,
    acknowledged: Arc<Mutex<Vec<Acknowledged>>>,
    count: Arc<AtomicUsize>,
    failures: Arc<SendFailures>,
}

impl Sender {
    async fn run(mut self, mut nonce: u64, stop: watch::Receiver<bool>) -> anyhow::Result<()> {
        while !*stop.borrow() {
            self.pace().await;
            let to = SigningAccount::dev((self.rotation_index + 1) % DEV_SECRETS.len()).address();
            let signed = self
                .account
                .transfer(self.chain_id, nonce, to, U256::from(1), FEES);
            let outcome = self.send(&signed).await;
            let acknowledged = outcome.inspect_err(|error| {
                self.failures
                    .first_fatal_error
                    .get_or_init(|| format!("{error:#}"));
            })?;
            let mut all = self.acknowledged.lock();
            all.push(acknowledged);
            self.count.fetch_add(1, Ordering::Relaxed);
            nonce += 1;
        }
        Ok(())
    }

    async fn pace(&mut self) {
        let is_bursting = |end: &Option<Instant>| end.is_none_or(|end| Instant::now() < end);
        let _ = tokio::time::timeout(THROTTLED_PAUSE, self.burst_end.wait_for(is_bursting)).await;
    }

    async fn send(&mut self, signed: &SignedTransaction) -> anyhow::Result<Acknowledged> {
        let started_at = Instant::now();
        loop {
            self.rotation_index += 1;
            let node = {
                let nodes = self.nodes.borrow();
                nodes[self.rotation_index % nodes.len()].clone()
            };
            let mut last_error = node.send_raw(&signed.raw).await.err();
            if let Some(RpcError::Refused {
                message, reason, ..
            }) = &last_error
            {
                // These refusals are harmless: the transfer is already in the pool or in a block,
                // or this node's disk is full or slow and the next node may accept it.
                let expected = ["already_known", "nonce_too_low", "journal"].map(Some);
                ensure!(
                    expected.contains(&reason.as_deref()),
                    "{} refused {}: {message}",
                    node.url(),
                    signed.hash
                );
            }

            let sent_at = Instant::now();
            while sent_at.elapsed() < RESEND_AFTER {
                match node.receipt(signed.hash).await {
                    Ok(Some(receipt)) => {
                        ensure!(receipt.is_success, "transfer {} failed", signed.hash);
                        return Ok(Acknowledged {
                            hash: signed.hash,
                            block_number: receipt.block_number,
                            block_hash: receipt.block_hash,
                        });
                    }
                    Ok(None) => wait::span(wait::backoff(started_at.elapsed())).await,
                    // This node is down: ask another, but not in a hot loop.
                    Err(error) => {
                        last_error = Some(error);
                        wait::span(wait::backoff(started_at.elapsed())).await;
                        break;
                    }
                }
            }

            let answer =
                last_error.map_or_else(|| "accepted".to_owned(), |error| error.to_string());
            self.failures.note(&node, answer);
            if started_at.elapsed() > deadline() {
                bail!(
                    "transfer {} has no receipt after {:?}",
                    signed.hash,
                    deadline()
                );
            }
        }
    }
}

/// Sends one transfer through `node` and waits for its receipt there.
///
/// # Errors
/// When it is refused or has no receipt in time.
pub async fn transact(
    node: &JsonRpcClient,
    from: usize,
    deadline: Duration,
) -> anyhow::Result<Acknowledged> {
    let account = SigningAccount::dev(from);
    let nonce = node.pending_nonce(account.address()).await?;
    let to = SigningAccount::dev((from + 1) % DEV_SECRETS.len()).address();
    let chain_id = node.chain_id().await?;
    let signed = account.transfer(chain_id, nonce, to, U256::from(1), FEES);
    node.send_raw(&signed.raw).await?;
    wait::until_polling(
        "a receipt",
        deadline,
        Duration::from_millis(2),
        async || {
            let receipt = node.receipt(signed.hash).await?.context("no receipt yet")?;
            ensure!(receipt.is_success, "the transfer failed");
            Ok(Acknowledged {
                hash: signed.hash,
                block_number: receipt.block_number,
                block_hash: receipt.block_hash,
            })
        },
    )
    .await
}
