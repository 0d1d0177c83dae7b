//! Distribution of transactions between the pool, the peers and the leader.
//!
//! - A transaction from a client is gossiped to all peers: at once when it is alone, in batches under load.
//! - A transaction from a peer is decoded and its sender recovered on the blocking pool, then added
//!   to the pool. It is relayed only if no block holds it soon: its first node reaches the other nodes itself,
//!   unless a connection is missing, and a second copy costs them as much as the first.
//! - A transaction of this node's clients that blocks pass over is sent directly to the leader and to the next one,
//!   until it is gone: a leader that never receives a transaction would otherwise remain leader of empty blocks.
//! - A peer that connects receives the transactions of the pool. One that was syncing then [copies](pool_sync) the pool later.
//! - Transactions in the pool's journal are added to the pool again after a restart ([`Readmission`]),
//!   and gossiped again once this node has caught up.

mod early;
pub mod pool_sync;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Bytes, keccak256};
use axolotl_chain::Chain;
use axolotl_common::{PublicKey, limits::MAX_MAX_TRANSACTION_BYTES};
use axolotl_consensus::BATCH_GAS;
use axolotl_ledger::{TransactionError, Tx};
use axolotl_metrics::spans::Spans;
use axolotl_network::{
    Fault, MessageToken, Network, PublishError, limits::MAX_QUEUED_TRANSACTION_BYTES,
};
use axolotl_txpool::{Recovered, SenderState, TxOrigin, TxPool, TxPoolError};
use tokio::sync::{Semaphore, mpsc};

use self::early::Early;
use crate::{
    engine::sender_state,
    inbox_budget::{Charge, InboxBudget},
};

/// Own transactions that wait to be gossiped; further ones are not gossiped.
const OUTBOX: usize = 8_192;
/// Batches from peers that may wait to be decoded; beyond that they are dropped: other peers and
/// the sender's own node hold them.
const INBOX: usize = 1_024;
/// The same in bytes: twice what the network queues, and seconds of work for the decoders.
const INBOX_BYTES: usize = 2 * MAX_QUEUED_TRANSACTION_BYTES;
/// Batches that one thread takes when all were busy: few enough that another core soon has work, too.
const DECODED_TOGETHER: usize = 16;
/// Transactions that one batch gathers.
const BATCH_COUNT_MAX: usize = 512;
/// Least time between two batches. A client that waits for each receipt does not send more often.
const BATCH_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Time between the batches of a busy node. A message costs each peer as much as three transfers; half of a busy chain's
/// block time delays no transaction by more than one block.
const BATCH_INTERVAL_MAX: Duration = Duration::from_millis(30);
/// Pause between two transactions of clients at which a node is busy: a batch then has a dozen.
const BUSY_SPACING: Duration = Duration::from_micros(2_500);
/// Batches from peers that may wait to be relayed; further ones are not. More wait only when blocks are long in
/// coming or the pool fills, and then second copies are the first thing to save.
const HELD_MAX: usize = 64;
/// Least time after which a batch is relayed if a transaction of it is still in no block.
const RELAY_DELAY: Duration = Duration::from_millis(250);
/// The same after a block above [`BATCH_GAS`]. Transactions then wait longer for their block although the leader has them, and
/// second copies would take the CPU that large blocks save.
const BUSY_RELAY_DELAY: Duration = Duration::from_millis(400);
/// A batch that is older is not relayed: the network forgets messages after 1.5 s.
const RELAY_AGE_MAX: Duration = Duration::from_secs(1);
const _: () = assert!(RELAY_DELAY.as_millis() < BUSY_RELAY_DELAY.as_millis());
const _: () = assert!(2 * BUSY_RELAY_DELAY.as_millis() < RELAY_AGE_MAX.as_millis());
/// Interval at which the pool is searched for transactions that were passed over.
const REMINDER_INTERVAL: Duration = Duration::from_millis(500);
/// When blocks have included nothing of the pool for so long, everything in it counts as passed over.
const STANDSTILL: Duration = Duration::from_secs(2);
/// Most transactions in one reminder, one message for transfers. The next one has the others.
const REMINDED_MAX: usize = 512;
/// Most transactions given to a peer that connects. Twice a second's worth of a busy chain; the rest
/// reaches it by gossip, or by the leader's blocks.
const GREETING_MAX: usize = 4_096;
/// How often a transaction of the journal that the head does not allow is tried once the node has caught
/// up, and the pause between: blocks that this node did not know of when it seemed caught up arrive long
/// before the last attempt.
const READMISSION_ATTEMPTS: u32 = 15;
/// See [`READMISSION_ATTEMPTS`].
const READMISSION_INTERVAL: Duration = Duration::from_secs(1);

/// Transactions that arrived from a peer.
struct Arrived {
    from: PublicKey,
    batch: Vec<Bytes>,
    token: Option<MessageToken>,
    _charge: Charge,
}

/// A batch that brought the pool something new, and may have to be relayed.
struct Held {
    token: MessageToken,
    since: Instant,
    new: Vec<B256>,
}

/// A handle for passing transactions to the tasks; cheap to clone.
#[derive(Clone)]
pub struct Transactions {
    chain: Chain,
    txpool: TxPool,
    outbox: mpsc::Sender<Tx>,
    inbox: mpsc::Sender<Arrived>,
    budget: InboxBudget,
    held: mpsc::Sender<Held>,
    early: Early,
    network: Network,
    spans: Spans,
}

/// The tasks that process transactions from clients and peers.
pub struct TransactionTasks {
    handle: Transactions,
    outbox: mpsc::Receiver<Tx>,
    inbox: mpsc::Receiver<Arrived>,
    held: mpsc::Receiver<Held>,
    early: early::Waiting,
}

/// Creates a handle, and the tasks behind it. The arrival of transactions is noted in `spans`.
pub fn new(
    chain: Chain,
    txpool: TxPool,
    network: Network,
    spans: Spans,
) -> (Transactions, TransactionTasks) {
    let (outbox, outgoing) = mpsc::channel(OUTBOX);
    let (inbox, incoming) = mpsc::channel(INBOX);
    let (held, relayed) = mpsc::channel(HELD_MAX);
    let (early, retried) = Early::new();
    let handle = Transactions {
        early,
        chain,
        txpool,
        outbox,
        inbox,
        budget: InboxBudget::new(INBOX_BYTES),
        held,
        network,
        spans,
    };
    (
        handle.clone(),
        TransactionTasks {
            handle,
            outbox: outgoing,
            inbox: incoming,
            held: relayed,
            early: retried,
        },
    )
}

impl Transactions {
    /// Gossips a transaction of a client that is in the pool. When the queue is full, it stays in
    /// the pool until this node builds a block.
    pub fn announce(&self, tx: Tx) {
        if self.outbox.try_send(tx).is_err() {
            tracing::warn!(
                "transactions arrive faster than they can be gossiped; some must wait until this node proposes a block"
            );
        }
    }

    /// Queues a batch from a peer: gossiped, with its token, or sent directly.
    pub fn arrived(&self, from: PublicKey, batch: Vec<Bytes>, token: Option<MessageToken>) {
        let bytes = batch.iter().map(|raw| size_of::<Bytes>() + raw.len()).sum();
        let arrived = self.budget.charge(bytes).map(|charge| Arrived {
            from,
            batch,
            token,
            _charge: charge,
        });
        if arrived.is_none_or(|arrived| self.inbox.try_send(arrived).is_err()) {
            tracing::debug!(%from, "transactions dropped: too many wait to be decoded");
        }
    }

    /// Sends the transactions of the pool to a peer that connected: executable ones first, then
    /// those behind a nonce gap.
    pub fn greet(&self, peer: PublicKey) {
        let senders = self.txpool.content();
        let pending = senders.iter().flat_map(|sender| &sender.pending);
        let queued = senders.iter().flat_map(|sender| &sender.queued);
        let raws: Vec<Bytes> = pending
            .chain(queued)
            .take(GREETING_MAX)
            .map(|tx| tx.raw().clone())
            .collect();
        sent(self.network.send_transactions(peer, &raws));
    }

    /// Adds a transaction of a peer to the pool, judged by the current head: sync may replace the state within a batch.
    fn pool(&self, tx: Tx) -> Result<(), TxPoolError> {
        let sender = self.sender_state(tx.sender());
        let (hash, from) = (tx.hash(), tx.sender());
        let added = self.txpool.add(tx, TxOrigin::Peer, sender);
        if added.as_ref().is_ok_and(|added| !added.executable) {
            self.txpool.advance(&from, self.sender_state(from));
        }
        match &added {
            Ok(_) => self.spans.pooled(hash.0),
            Err(error) => {
                tracing::trace!(%error, "a transaction of a peer was not pooled");
            }
        }
        added.map(drop)
    }

    /// Returns an account at the head; an empty one while there is no state.
    fn sender_state(&self, address: Address) -> SenderState {
        let head = self.chain.head();
        let state = self.chain.state(head.height());
        state.map_or_else(
            |_| SenderState::default(),
            |state| sender_state(&self.chain.params_above(&head), &*state, address),
        )
    }

    /// Decodes and pools a batch.
    fn take(&self, batch: &[Bytes]) -> Content {
        let (mut new, mut is_malformed) = (Vec::new(), false);
        for raw in batch {
            let hash = keccak256(raw);
            if self.txpool.knows(&hash) {
                continue;
            }
            // Its sender may be at a height with a larger limit.
            if raw.len() as u64 <= MAX_MAX_TRANSACTION_BYTES
                && let Err(TransactionError::Oversized { .. }) = self.txpool.check_size(raw)
            {
                continue;
            }
            match self.txpool.decode(&hash, raw) {
                Ok(tx) => match self.pool(Arc::clone(&tx)) {
                    Ok(()) => new.push(hash),
                    Err(refusal) => self.early.offer(tx, &refusal),
                },
                Err(error) => {
                    tracing::debug!(%error, "a transaction of a peer does not decode");
                    is_malformed = true;
                }
            }
        }
        match is_malformed {
            true => Content::Malformed,
            false if new.is_empty() => Content::Known,
            false => Content::New(new),
        }
    }

    /// Decodes and pools a batch, and decides about its message.
    fn process(&self, arrived: Arrived) {
        match (self.take(&arrived.batch), arrived.token) {
            (Content::New(new), Some(token)) => {
                let since = Instant::now();
                if let Err(error) = self.held.try_send(Held { token, since, new }) {
                    self.network.ignore(error.into_inner().token);
                }
            }
            (Content::Known, Some(token)) => self.network.ignore(token),
            (Content::Malformed, token) => {
                if let Some(token) = token {
                    self.network.reject(token);
                }
                self.network.report(arrived.from, Fault::InvalidMessage);
            }
            (Content::New(_) | Content::Known, None) => {}
        }
    }

    /// Returns whether one of these transactions still waits for a block.
    fn any_waits(&self, hashes: &[B256]) -> bool {
        hashes.iter().any(|hash| self.txpool.contains(hash))
    }
}

/// What a batch from a peer holds.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Content {
    /// Transactions that are in the pool because of it: other nodes may need them too.
    New(Vec<B256>),
    /// Nothing that the pool did not know, or takes. Relaying it would let one peer make all nodes send the same
    /// transactions for ever, in batches that always differ.
    Known,
    /// Bytes that are no transaction of this chain.
    Malformed,
}

/// Logs a failure to gossip. Gossip is best effort: unsent transactions are sent to the leader
/// later.
fn sent(outcome: Result<(), PublishError>) {
    if let Err(error) = outcome {
        tracing::debug!(%error, "transactions were not sent");
    }
}

/// How far blocks had come through the pool at the last reminder, and since when.
struct Progress {
    reached: u64,
    since: Instant,
}

impl TransactionTasks {
    /// Runs until every handle is dropped. `caught_up` resolves when this node holds the newest blocks
    /// and reaches a quorum.
    pub async fn run(self, readmission: Readmission, caught_up: impl Future<Output = ()>) {
        let Self {
            handle,
            outbox,
            inbox,
            held,
            early,
        } = self;
        let readmitted = async {
            caught_up.await;
            readmission.finish(&handle).await;
        };
        tokio::join!(
            send(handle.clone(), outbox),
            receive(handle.clone(), inbox),
            relay(handle.clone(), held),
            early::retry(handle.clone(), early),
            readmitted
        );
    }
}

/// Transactions of the journal that are added to the pool again after a restart.
///
/// They are checked by the rules of the next block, first at the head that this node had when it
/// stopped, before any peer connects, so that the first peer receives them. Those that this head does
/// not allow (the balance may come with a later block) are checked again when the node has caught up.
/// Until then the journal keeps them.
#[derive(Debug, Default)]
pub struct Readmission {
    /// Transactions that are in the pool again.
    admitted: Vec<Tx>,
    /// Transactions that a newer head may allow.
    later: Vec<Tx>,
    /// Number of transactions that no block can include any more; most of them are in one.
    refused: usize,
}

impl Readmission {
    /// Adds the transactions that the head allows.
    pub fn begin(chain: &Chain, txpool: &TxPool, recovered: Recovered) -> Self {
        let Recovered {
            transactions,
            interrupted,
            damaged,
            torn_bytes,
            surplus,
        } = recovered;
        if damaged + surplus > 0 || torn_bytes > 0 {
            tracing::warn!(
                damaged,
                torn_bytes,
                surplus,
                "the transaction journal is incomplete; readmitting the readable transactions"
            );
        }
        // The pool learns of a fork with the next block otherwise, and would take until then what no block includes.
        if let Ok(forks) = chain.forks() {
            txpool.follow_fork(forks.in_force);
        }
        txpool.follow_params(chain.next_params());
        let found = transactions.len();
        let mut readmission = Self {
            later: transactions,
            ..Self::default()
        };
        readmission.admit(chain, txpool);
        if found + interrupted.len() > 0 {
            tracing::info!(
                found,
                pooled = readmission.admitted.len(),
                later = readmission.later.len(),
                refused = readmission.refused,
                interrupted = interrupted.len(),
                "readmitted transactions from the journal"
            );
        }
        txpool.set_waiting(readmission.later.clone());
        readmission
    }

    fn admit(&mut self, chain: &Chain, txpool: &TxPool) {
        let Ok(state) = chain.state(chain.head().height()) else {
            return;
        };
        let params = chain.next_params();
        for tx in std::mem::take(&mut self.later) {
            let sender = sender_state(&params, &*state, tx.sender());
            match txpool.add(Arc::clone(&tx), TxOrigin::Returned, sender) {
                Ok(_) | Err(TxPoolError::AlreadyKnown) => self.admitted.push(tx),
                Err(error) if error.may_pass() => self.later.push(tx),
                Err(error) => {
                    tracing::debug!(hash = %tx.hash(), %error, "a transaction of the journal is not admitted again");
                    self.refused += 1;
                }
            }
        }
    }

    /// Gossips the transactions that are in the pool again, and retries those that the head did not
    /// allow.
    async fn finish(mut self, handle: &Transactions) {
        for attempt in 0..READMISSION_ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(READMISSION_INTERVAL).await;
            }
            if !self.later.is_empty() {
                let again = handle.clone();
                let tried = tokio::task::spawn_blocking(move || {
                    self.admit(&again.chain, &again.txpool);
                    again.txpool.set_waiting(self.later.clone());
                    self
                });
                match tried.await {
                    Ok(tried) => self = tried,
                    Err(_) => return,
                }
            }
            for tx in self.admitted.drain(..) {
                if handle.txpool.contains(&tx.hash()) && handle.outbox.send(tx).await.is_err() {
                    return;
                }
            }
            if self.later.is_empty() {
                return;
            }
        }
        for tx in &self.later {
            tracing::warn!(
                hash = %tx.hash(), sender = %tx.sender(), nonce = tx.nonce(),
                "dropping a journaled transaction: its account cannot pay for it, or the pool is full"
            );
        }
        handle.txpool.set_waiting(Vec::new());
    }
}

/// Decodes batches from peers on as many threads as there are cores. Those that arrive while all are busy are taken
/// together, so that fewer threads are woken the more there is to do.
async fn receive(handle: Transactions, mut inbox: mpsc::Receiver<Arrived>) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let decoders = Arc::new(Semaphore::new(cores));
    let mut waiting = Vec::new();
    loop {
        let Ok(permit) = Arc::clone(&decoders).acquire_owned().await else {
            return;
        };
        if inbox.recv_many(&mut waiting, DECODED_TOGETHER).await == 0 {
            return;
        }
        let (handle, batches) = (handle.clone(), std::mem::take(&mut waiting));
        tokio::task::spawn_blocking(move || {
            for batch in batches {
                handle.process(batch);
            }
            drop(permit);
        });
    }
}

/// Relays batches of which a transaction is still in no block: a node may lack it that its sender's node does not
/// reach. A node that has the batch drops the copy by its id.
async fn relay(handle: Transactions, mut held: mpsc::Receiver<Held>) {
    let mut waiting = Vec::new();
    while held.recv_many(&mut waiting, HELD_MAX).await > 0 {
        let delay = match handle.chain.head().header.gas_used > u64::from(BATCH_GAS) {
            true => BUSY_RELAY_DELAY,
            false => RELAY_DELAY,
        };
        tokio::time::sleep(delay).await;
        for Held { token, since, new } in waiting.drain(..) {
            // The network forgets the others by itself.
            if since.elapsed() <= RELAY_AGE_MAX && handle.any_waits(&new) {
                handle.network.accept(token);
            }
        }
    }
}

/// Gossips own transactions in batches, and reminds leaders of those that they pass over.
async fn send(handle: Transactions, mut outbox: mpsc::Receiver<Tx>) {
    let mut progress = Progress {
        reached: 0,
        since: Instant::now(),
    };
    let mut reminders = tokio::time::interval(REMINDER_INTERVAL);
    reminders.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut waiting = Vec::new();
    let (mut last_batch, mut next_batch) = (Instant::now(), Instant::now());
    loop {
        tokio::select! {
            count = outbox.recv_many(&mut waiting, BATCH_COUNT_MAX) => {
                if count == 0 {
                    return;
                }
                if count < BATCH_COUNT_MAX && Instant::now() < next_batch {
                    tokio::time::sleep_until(next_batch.into()).await;
                    while waiting.len() < BATCH_COUNT_MAX
                        && let Ok(tx) = outbox.try_recv()
                    {
                        waiting.push(tx);
                    }
                }
                let raws: Vec<Bytes> = waiting.drain(..).map(|tx| tx.raw().clone()).collect();
                sent(handle.network.publish_transactions(&raws));
                let now = Instant::now();
                next_batch = now + batch_interval(raws.len(), now - last_batch);
                last_batch = now;
            }
            _ = reminders.tick() => remind(&handle, &mut progress),
        }
    }
}

/// Returns the pause after a batch of `count` transactions that gathered for so long. It grows with their rate.
fn batch_interval(count: usize, gathered: Duration) -> Duration {
    let when_busy = BUSY_SPACING.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
    let load = when_busy.div_duration_f64(gathered.max(BATCH_INTERVAL_MIN));
    BATCH_INTERVAL_MAX
        .mul_f64(load.min(1.0))
        .max(BATCH_INTERVAL_MIN)
}

/// Sends transactions that blocks pass over to the leader and the next one.
fn remind(handle: &Transactions, progress: &mut Progress) {
    let reached = handle.txpool.reached();
    // Passed over for an interval at least: peers have the transactions of the last milliseconds in another order.
    let before = if reached > progress.reached {
        std::mem::replace(&mut progress.reached, reached)
    } else if progress.since.elapsed() >= STANDSTILL {
        u64::MAX
    } else {
        return;
    };
    progress.since = Instant::now();
    let late = handle.txpool.own_before(before, REMINDED_MAX);
    if late.is_empty() {
        return;
    }
    let late: Vec<Bytes> = late.iter().map(|tx| tx.raw().clone()).collect();
    let head = handle.chain.head();
    let members = head.validators.members();
    let leader = head
        .last_builder
        .and_then(|key| head.validators.position(&key))
        .unwrap_or(0);
    for place in [leader, (leader + 1) % members.len()] {
        sent(
            handle
                .network
                .send_transactions(members[place].public_key, &late),
        );
    }
}

#[cfg(test)]
mod tests;
