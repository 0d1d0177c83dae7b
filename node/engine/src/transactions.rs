//! Distributes transactions between the pool, the peers and the leader.
//!
//! The *entry node* of a transaction is the node to which a client has submitted it.
//!
//! - The entry node gossips a transaction to all peers: at once if it is idle, and in batches under
//!   load.
//! - A node that receives a transaction from a peer decodes it and recovers its sender on a
//!   blocking thread, and adds it to the pool. The node *relays* the transaction only if no block
//!   includes it soon. Unless a connection is missing, the entry node has reached all other nodes
//!   itself, and a duplicate costs them as much as the original.
//! - If blocks skip a transaction, its entry node sends a *reminder*: it sends the transaction
//!   directly to the leader and the next leader, until the transaction leaves the pool. Otherwise a
//!   leader that never received the transaction would go on leading with empty blocks.
//! - On a chain with account rules, a transaction that waits is [checked again](rule_sweep).
//! - A peer that connects is sent the transactions in the pool. A peer that is still syncing then
//!   discards most of them, and [fetches the pool](pool_sync) later.
//! - After a restart, the transactions in the pool's journal return to the pool ([`TxJournalReadmission`]).
//!   They are gossiped again once this node has caught up.

mod early;
pub mod pool_sync;
mod rule_sweep;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Bytes, keccak256};
use axolotl_chain::Chain;
use axolotl_common::{PublicKey, limits::MAX_MAX_TRANSACTION_BYTES};
use axolotl_consensus::BATCH_GAS;
use axolotl_ledger::{TransactionError, Tx};
use axolotl_metrics::spans::SpanCollector;
use axolotl_network::{
    GossipMessageToken, Network, PeerFault, PublishError, limits::MAX_QUEUED_TRANSACTION_BYTES,
};
use axolotl_txpool::{RecoveredJournal, SenderState, TxOrigin, TxPool, TxPoolError};
use tokio::sync::{Semaphore, mpsc};

use self::early::TxRetryQueue;
use crate::{
    engine::sender_state,
    inbox_budget::{InboxBudget, InboxReservation},
};

/// Limit on the transactions of clients that wait to be gossiped. Further ones are not gossiped.
const OUTBOX_CAPACITY: usize = 8_192;
/// Limit on the batches from peers that wait to be decoded. Further batches are dropped: their
/// entry nodes and other peers still hold the transactions.
const INBOX_CAPACITY: usize = 1_024;
/// Limit on the total size of the batches that wait to be decoded. It is twice what the network
/// queues, and amounts to seconds of work for the decoding threads.
const MAX_INBOX_BYTES: usize = 2 * MAX_QUEUED_TRANSACTION_BYTES;
/// Limit on the waiting batches that one decoding thread takes at once. It is low enough that
/// another core soon gets work too.
const MAX_BATCHES_PER_DECODER: usize = 16;

/// Limit on the transactions in a batch that this node gossips.
const MAX_BATCH_TRANSACTIONS: usize = 512;
/// Shortest interval between two gossiped batches, unless the second is full. It does not delay a
/// client that waits for each receipt, because such a client sends less often.
const MIN_BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Interval between the batches of a busy node. Batching pays because a message costs each peer as
/// much as three transfers. This is half the block time of a busy chain, so it delays a transaction
/// by at most one block.
const MAX_BATCH_INTERVAL: Duration = Duration::from_millis(30);
/// A node counts as busy if its clients submit transactions at this interval or faster. A batch
/// then has a dozen transactions.
const BUSY_ARRIVAL_INTERVAL: Duration = Duration::from_micros(2_500);

/// Limit on the batches from peers that wait to be relayed. Further batches are not relayed. The
/// limit is reached only if blocks are slow or the pool is filling, and duplicates are then the
/// first work to shed.
const RELAY_QUEUE_CAPACITY: usize = 64;
/// Time for which a batch waits, at least, before it is relayed. It is relayed only if one of its
/// transactions is then still in no block.
const RELAY_DELAY: Duration = Duration::from_millis(250);
/// Replaces [`RELAY_DELAY`] after a block above [`BATCH_GAS`]. With such blocks, transactions wait
/// longer although the leader has them, and duplicates would use up the CPU time that large blocks
/// save.
const BUSY_RELAY_DELAY: Duration = Duration::from_millis(400);
/// A batch older than this is not relayed, because the network forgets a message after 1.5 s.
const MAX_RELAY_AGE: Duration = Duration::from_secs(1);
const _: () = assert!(RELAY_DELAY.as_millis() < BUSY_RELAY_DELAY.as_millis());
// The relay task sleeps once per group of batches, so a batch that arrives during a sleep waits for
// up to two delays. That batch must still be young enough to be relayed.
const _: () = assert!(2 * BUSY_RELAY_DELAY.as_millis() < MAX_RELAY_AGE.as_millis());

/// Interval at which the pool is searched for transactions that blocks have skipped.
const REMINDER_INTERVAL: Duration = Duration::from_millis(500);
/// If blocks include nothing from the pool for this long, all its transactions count as skipped.
const INCLUSION_TIMEOUT: Duration = Duration::from_secs(2);
/// Limit on the transactions in a reminder, so that transfers fit in one message. The others are
/// left for later reminders.
const MAX_REMINDER_TRANSACTIONS: usize = 512;
/// Limit on the transactions that are sent to a peer when it connects: two seconds' worth on a busy
/// chain. The others reach the peer by gossip or in blocks.
const MAX_TRANSACTIONS_ON_CONNECT: usize = 4_096;

/// Number of attempts, after catching up, to readmit a journaled transaction that the head does not
/// allow. The node may only seem to have caught up, but the blocks that it still lacks arrive long
/// before the last attempt.
const READMISSION_ATTEMPTS: u32 = 15;
/// Interval between the [`READMISSION_ATTEMPTS`].
const READMISSION_INTERVAL: Duration = Duration::from_secs(1);

/// A batch of encoded transactions from a peer, which waits to be decoded.
struct PeerTransactionBatch {
    from: PublicKey,
    transactions: Vec<Bytes>,
    /// Identifies the gossip message. `None` if the peer sent the batch directly.
    gossip_token: Option<GossipMessageToken>,
    _reservation: InboxReservation,
}

/// A gossiped batch that added transactions to the pool, and may have to be relayed.
struct BatchAwaitingRelay {
    gossip_token: GossipMessageToken,
    queued_at: Instant,
    /// The transactions that the batch added to the pool.
    added_transaction_hashes: Vec<B256>,
}

/// A handle that passes transactions to the [`TransactionTasks`]. It is cheap to clone.
#[derive(Clone)]
pub struct TransactionGossip {
    chain: Chain,
    txpool: TxPool,
    /// Transactions of this node's clients that wait to be gossiped.
    outbox: mpsc::Sender<Tx>,
    /// Batches from peers that wait to be decoded.
    inbox: mpsc::Sender<PeerTransactionBatch>,
    inbox_budget: InboxBudget,
    relay_queue: mpsc::Sender<BatchAwaitingRelay>,
    retry_queue: TxRetryQueue,
    network: Network,
    tracing_spans: SpanCollector,
}

/// The tasks that process transactions from clients and peers.
pub struct TransactionTasks {
    gossip: TransactionGossip,
    outbox: mpsc::Receiver<Tx>,
    inbox: mpsc::Receiver<PeerTransactionBatch>,
    relay_queue: mpsc::Receiver<BatchAwaitingRelay>,
    retry_queue: early::RetryQueueReceiver,
}

/// Creates a handle and the tasks behind it. The arrival of transactions is recorded in `spans`.
pub fn new(
    chain: Chain,
    txpool: TxPool,
    network: Network,
    spans: SpanCollector,
) -> (TransactionGossip, TransactionTasks) {
    let (outbox_sender, outbox_receiver) = mpsc::channel(OUTBOX_CAPACITY);
    let (inbox_sender, inbox_receiver) = mpsc::channel(INBOX_CAPACITY);
    let (relay_sender, relay_receiver) = mpsc::channel(RELAY_QUEUE_CAPACITY);
    let (early_sender, early_receiver) = TxRetryQueue::new();

    let handle = TransactionGossip {
        chain,
        txpool,
        outbox: outbox_sender,
        inbox: inbox_sender,
        inbox_budget: InboxBudget::new(MAX_INBOX_BYTES),
        relay_queue: relay_sender,
        retry_queue: early_sender,
        network,
        tracing_spans: spans,
    };
    let tasks = TransactionTasks {
        gossip: handle.clone(),
        outbox: outbox_receiver,
        inbox: inbox_receiver,
        relay_queue: relay_receiver,
        retry_queue: early_receiver,
    };
    (handle, tasks)
}

impl TransactionGossip {
    /// Queues a client's transaction, which is already in the pool, to be gossiped. If the queue is
    /// full, the transaction is not gossiped, but stays in the pool.
    pub fn gossip(&self, tx: Tx) {
        if self.outbox.try_send(tx).is_err() {
            tracing::warn!(
                "transactions arrive faster than they can be gossiped; some must wait until this node proposes a block"
            );
        }
    }

    /// Queues a batch from a peer to be decoded, or drops the batch if the inbox is full. `token`
    /// identifies the gossip message, and is `None` if the peer sent the batch directly.
    pub fn queue_peer_batch(
        &self,
        from: PublicKey,
        batch: Vec<Bytes>,
        token: Option<GossipMessageToken>,
    ) {
        let batch_bytes = batch.iter().map(|raw| size_of::<Bytes>() + raw.len()).sum();
        let is_queued = self
            .inbox_budget
            .reserve(batch_bytes)
            .is_some_and(|reservation| {
                let peer_batch = PeerTransactionBatch {
                    from,
                    transactions: batch,
                    gossip_token: token,
                    _reservation: reservation,
                };
                self.inbox.try_send(peer_batch).is_ok()
            });

        if !is_queued {
            tracing::debug!(%from, "transactions dropped: too many wait to be decoded");
        }
    }

    /// Sends the transactions in the pool to a peer that has just connected: first the executable
    /// ones, then those behind a nonce gap.
    pub fn send_pool_to(&self, peer: PublicKey) {
        let senders = self.txpool.content();
        let pending = senders.iter().flat_map(|sender| &sender.pending);
        let queued = senders.iter().flat_map(|sender| &sender.queued);

        let batch: Vec<Bytes> = pending
            .chain(queued)
            .take(MAX_TRANSACTIONS_ON_CONNECT)
            .map(|tx| tx.raw().clone())
            .collect();
        log_send_failure(self.network.send_transactions(peer, &batch));
    }

    /// Adds a transaction from a peer to the pool.
    ///
    /// The head is read again for each transaction, because sync may replace the state in the
    /// middle of a batch.
    fn add_to_pool(&self, tx: Tx) -> Result<(), TxPoolError> {
        let hash = tx.hash();
        let sender = tx.sender();
        let account = self.sender_state(sender);

        match self.txpool.add(tx, TxOrigin::Peer, account) {
            Ok(added) => {
                // The transaction seems to wait for an earlier nonce, but a block may have included
                // that nonce since the account was read. Read the account again, or the transaction
                // would not become executable until the next block.
                if !added.is_executable {
                    self.txpool.advance(&sender, self.sender_state(sender));
                }
                self.tracing_spans.pooled(hash.0);
                Ok(())
            }
            Err(error) => {
                tracing::trace!(%error, "a transaction of a peer was not pooled");
                Err(error)
            }
        }
    }

    /// Returns an account as of the head, or an empty account if the chain has no state yet.
    fn sender_state(&self, address: Address) -> SenderState {
        let head = self.chain.head();
        match self.chain.state(head.height()) {
            Ok(state) => sender_state(&self.chain.params_above(&head), &*state, address),
            Err(_) => SenderState::default(),
        }
    }

    /// Decodes a batch from a peer, and adds its transactions to the pool. The valid transactions
    /// are added even if others in the batch are malformed.
    fn add_batch_to_pool(&self, batch: &[Bytes]) -> PeerBatchOutcome {
        let mut new_hashes = Vec::new();
        let mut is_malformed = false;

        for raw in batch {
            let hash = keccak256(raw);
            if self.txpool.knows(&hash) {
                continue;
            }

            // Skip an oversized transaction without blaming the peer: the size limit is a chain
            // parameter, and may be higher at the peer's height. The peer is at fault only if the
            // transaction exceeds the highest value that the parameter can have.
            if raw.len() as u64 <= MAX_MAX_TRANSACTION_BYTES
                && let Err(TransactionError::Oversized { .. }) = self.txpool.check_size(raw)
            {
                continue;
            }

            match self.txpool.decode(&hash, raw) {
                Ok(tx) => match self.add_to_pool(Arc::clone(&tx)) {
                    Ok(()) => new_hashes.push(hash),
                    Err(refusal) => self.retry_queue.queue_if_retryable(tx, &refusal),
                },
                Err(error) => {
                    tracing::debug!(%error, "a transaction of a peer does not decode");
                    is_malformed = true;
                }
            }
        }

        if is_malformed {
            PeerBatchOutcome::Malformed
        } else if new_hashes.is_empty() {
            PeerBatchOutcome::NothingNew
        } else {
            PeerBatchOutcome::Added(new_hashes)
        }
    }

    /// Adds a batch from a peer to the pool. If the batch was gossiped, its message is then queued
    /// for relaying, ignored or rejected.
    fn process_batch(&self, peer_batch: PeerTransactionBatch) {
        let outcome = self.add_batch_to_pool(&peer_batch.transactions);

        match (outcome, peer_batch.gossip_token) {
            (PeerBatchOutcome::Added(hashes), Some(token)) => {
                let candidate = BatchAwaitingRelay {
                    gossip_token: token,
                    queued_at: Instant::now(),
                    added_transaction_hashes: hashes,
                };
                if let Err(error) = self.relay_queue.try_send(candidate) {
                    self.network.ignore(error.into_inner().gossip_token);
                }
            }
            (PeerBatchOutcome::NothingNew, Some(token)) => self.network.ignore(token),
            (PeerBatchOutcome::Malformed, token) => {
                if let Some(token) = token {
                    self.network.reject(token);
                }
                self.network
                    .report(peer_batch.from, PeerFault::InvalidMessage);
            }
            // A batch that was sent directly is never relayed.
            (PeerBatchOutcome::Added(_) | PeerBatchOutcome::NothingNew, None) => {}
        }
    }

    /// Returns whether any of these transactions is still in the pool, and thus in no block.
    fn is_any_in_pool(&self, hashes: &[B256]) -> bool {
        hashes.iter().any(|hash| self.txpool.contains(hash))
    }
}

/// The result of adding a batch from a peer to the pool.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PeerBatchOutcome {
    /// The batch added these transactions to the pool. Other nodes may lack them too.
    Added(Vec<B256>),
    /// The pool already knew or has refused every transaction. Such a batch is not relayed, or one
    /// peer could make all nodes send the same transactions for ever, by varying the batches.
    NothingNew,
    /// The batch has an entry that is not a transaction of this chain.
    Malformed,
}

/// Logs a failure to send transactions. Sending is best effort: a transaction that the leader does
/// not receive is sent to it later, in a reminder.
fn log_send_failure(result: Result<(), PublishError>) {
    if let Err(error) = result {
        tracing::debug!(%error, "transactions were not sent");
    }
}

/// How far blocks had advanced through the pool, in order of arrival, at the last reminder.
struct TxInclusionProgress {
    /// The value of [`TxPool::reached_arrival`] at that reminder. The pool numbers transactions as they
    /// arrive, and blocks have skipped the executable ones with lower numbers.
    last_included_arrival_number: u64,
    /// When the pool was last searched for skipped transactions.
    last_skipped_tx_search_at: Instant,
}

impl TransactionTasks {
    /// Runs the tasks until every handle is dropped. `caught_up` must resolve when this node holds
    /// the newest blocks and is connected to a quorum.
    pub async fn run(self, readmission: TxJournalReadmission, caught_up: impl Future<Output = ()>) {
        let handle = self.gossip;
        let finish_readmission = async {
            caught_up.await;
            readmission.finish(&handle).await;
        };

        tokio::join!(
            gossip_and_remind(handle.clone(), self.outbox),
            decode_peer_batches(handle.clone(), self.inbox),
            relay_unincluded_batches(handle.clone(), self.relay_queue),
            early::retry(handle.clone(), self.retry_queue),
            rule_sweep::run(handle.chain.clone(), handle.txpool.clone()),
            finish_readmission
        );
    }
}

/// Returns the transactions in the journal to the pool after a restart.
///
/// The transactions are checked against the rules of the next block. The first check uses the head
/// at which this node stopped. It runs before any peer connects, so that the first peer already
/// receives the transactions.
///
/// A transaction that this head does not allow is *deferred*: a later block may fund its sender,
/// for example. Deferred transactions stay in the journal, and are checked again once the node has
/// caught up.
#[derive(Debug, Default)]
pub struct TxJournalReadmission {
    /// Transactions that are back in the pool, and have yet to be gossiped.
    readmitted: Vec<Tx>,
    /// Transactions that a newer head may allow.
    awaiting_newer_head: Vec<Tx>,
    /// Number of transactions that no future block can include. Most are already in a block.
    refused_count: usize,
}

impl TxJournalReadmission {
    /// Adds to the pool the recovered transactions that the current head allows.
    pub fn begin(chain: &Chain, txpool: &TxPool, recovered: RecoveredJournal) -> Self {
        let RecoveredJournal {
            transactions,
            interrupted,
            damaged_record_count: damaged,
            torn_tail_bytes: torn_bytes,
            dropped_for_capacity: surplus,
        } = recovered;
        let is_journal_incomplete = damaged + surplus > 0 || torn_bytes > 0;
        if is_journal_incomplete {
            tracing::warn!(
                damaged,
                torn_bytes,
                surplus,
                "the transaction journal is incomplete; readmitting the readable transactions"
            );
        }

        // Give the pool the current hard fork and chain parameters now. Otherwise it would get them
        // only with the next block, and until then accept transactions that no block can include.
        if let Ok(forks) = chain.forks() {
            txpool.follow_fork(forks.fork_before_next_activation);
        }
        txpool.follow_params(chain.next_params());

        let journaled_count = transactions.len();
        let mut readmission = Self {
            awaiting_newer_head: transactions,
            ..Self::default()
        };
        readmission.admit_deferred(chain, txpool);
        if journaled_count + interrupted.len() > 0 {
            tracing::info!(
                found = journaled_count,
                pooled = readmission.readmitted.len(),
                later = readmission.awaiting_newer_head.len(),
                refused = readmission.refused_count,
                interrupted = interrupted.len(),
                "readmitted transactions from the journal"
            );
        }

        // Keep the transactions that the pool refused for now in the on-disk journal, so that they
        // survive another restart before they are retried.
        txpool.set_awaiting_admission(readmission.awaiting_newer_head.clone());
        readmission
    }

    /// Tries to add each deferred transaction to the pool. Does nothing if the chain has no state.
    fn admit_deferred(&mut self, chain: &Chain, txpool: &TxPool) {
        let Ok(state) = chain.state(chain.head().height()) else {
            return;
        };
        let params = chain.next_params();

        for tx in std::mem::take(&mut self.awaiting_newer_head) {
            let account = sender_state(&params, &*state, tx.sender());
            match txpool.add(Arc::clone(&tx), TxOrigin::Returned, account) {
                Ok(_) | Err(TxPoolError::AlreadyKnown) => self.readmitted.push(tx),
                Err(error) if error.is_retryable() => self.awaiting_newer_head.push(tx),
                Err(error) => {
                    tracing::debug!(
                        hash = %tx.hash(),
                        %error,
                        "a transaction of the journal is not admitted again"
                    );
                    self.refused_count += 1;
                }
            }
        }
    }

    /// Gossips the transactions that are back in the pool, and retries the deferred ones. Drops
    /// those that are still deferred after the last attempt.
    async fn finish(mut self, handle: &TransactionGossip) {
        for attempt in 0..READMISSION_ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(READMISSION_INTERVAL).await;
            }

            // Retry on a blocking thread, because reading accounts may wait for the disk.
            if !self.awaiting_newer_head.is_empty() {
                let handle = handle.clone();
                let retry = tokio::task::spawn_blocking(move || {
                    self.admit_deferred(&handle.chain, &handle.txpool);
                    handle
                        .txpool
                        .set_awaiting_admission(self.awaiting_newer_head.clone());
                    self
                });
                match retry.await {
                    Ok(readmission) => self = readmission,
                    Err(_) => return,
                }
            }

            for tx in self.readmitted.drain(..) {
                // A block may have included the transaction since it was readmitted.
                if !handle.txpool.contains(&tx.hash()) {
                    continue;
                }
                if handle.outbox.send(tx).await.is_err() {
                    return;
                }
            }

            if self.awaiting_newer_head.is_empty() {
                return;
            }
        }

        for tx in &self.awaiting_newer_head {
            tracing::warn!(
                hash = %tx.hash(), sender = %tx.sender(), nonce = tx.nonce(),
                "dropping a journaled transaction: its account cannot pay for it, or the pool is full"
            );
        }
        handle.txpool.set_awaiting_admission(Vec::new());
    }
}

/// Decodes the batches from peers, on at most one blocking thread per core.
///
/// Batches that arrive while all threads are busy are passed to the next free thread together. So
/// the higher the load, the fewer threads are woken per batch.
async fn decode_peer_batches(
    handle: TransactionGossip,
    mut inbox: mpsc::Receiver<PeerTransactionBatch>,
) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let decoder_permits = Arc::new(Semaphore::new(cores));
    let mut received = Vec::new();

    loop {
        let Ok(permit) = Arc::clone(&decoder_permits).acquire_owned().await else {
            return;
        };
        let batch_count = inbox
            .recv_many(&mut received, MAX_BATCHES_PER_DECODER)
            .await;
        if batch_count == 0 {
            return;
        }

        let handle = handle.clone();
        let batches = std::mem::take(&mut received);
        tokio::task::spawn_blocking(move || {
            for batch in batches {
                handle.process_batch(batch);
            }
            drop(permit);
        });
    }
}

/// Relays each gossiped batch that, after a delay, still has a transaction that is in no block.
///
/// A node that is not connected to the entry node may lack that transaction. Nodes that already
/// have the batch drop the duplicate by its message ID.
async fn relay_unincluded_batches(
    handle: TransactionGossip,
    mut queue: mpsc::Receiver<BatchAwaitingRelay>,
) {
    let mut candidates = Vec::new();
    while queue.recv_many(&mut candidates, RELAY_QUEUE_CAPACITY).await > 0 {
        let is_chain_busy = handle.chain.head().header.gas_used > u64::from(BATCH_GAS);
        let delay = if is_chain_busy {
            BUSY_RELAY_DELAY
        } else {
            RELAY_DELAY
        };
        tokio::time::sleep(delay).await;

        // `accept` makes gossip relay the message. The messages that are not relayed need no
        // verdict, because gossip forgets them after a while.
        for candidate in candidates.drain(..) {
            let is_recent = candidate.queued_at.elapsed() <= MAX_RELAY_AGE;
            if is_recent && handle.is_any_in_pool(&candidate.added_transaction_hashes) {
                handle.network.accept(candidate.gossip_token);
            }
        }
    }
}

/// Gossips the transactions of this node's clients in batches, and periodically reminds the leaders
/// of those that blocks have skipped.
async fn gossip_and_remind(handle: TransactionGossip, mut outbox: mpsc::Receiver<Tx>) {
    let mut progress = TxInclusionProgress {
        last_included_arrival_number: 0,
        last_skipped_tx_search_at: Instant::now(),
    };
    let mut reminder_timer = tokio::time::interval(REMINDER_INTERVAL);
    reminder_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let mut unsent = Vec::new();
    let mut last_batch_at = Instant::now();
    let mut next_batch_at = Instant::now();

    loop {
        tokio::select! {
            count = outbox.recv_many(&mut unsent, MAX_BATCH_TRANSACTIONS) => {
                if count == 0 {
                    return;
                }

                // Unless the batch is full, wait until it is due and add what has arrived by then.
                if count < MAX_BATCH_TRANSACTIONS && Instant::now() < next_batch_at {
                    tokio::time::sleep_until(next_batch_at.into()).await;
                    while unsent.len() < MAX_BATCH_TRANSACTIONS
                        && let Ok(tx) = outbox.try_recv()
                    {
                        unsent.push(tx);
                    }
                }

                let batch: Vec<Bytes> = unsent.drain(..).map(|tx| tx.raw().clone()).collect();
                log_send_failure(handle.network.publish_transactions(&batch));

                let now = Instant::now();
                next_batch_at = now + batch_interval(batch.len(), now - last_batch_at);
                last_batch_at = now;
            }
            _ = reminder_timer.tick() => remind_leaders(&handle, &mut progress),
        }
    }
}

/// Returns the interval until the next batch, given that the last one collected `count`
/// transactions in `collection_time`. The interval grows with the rate of transactions.
fn batch_interval(count: usize, collection_time: Duration) -> Duration {
    // The load is the rate of transactions as a fraction of the rate at which a node is busy.
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    let collection_time_if_busy = BUSY_ARRIVAL_INTERVAL.saturating_mul(count);
    let load = collection_time_if_busy.div_duration_f64(collection_time.max(MIN_BATCH_INTERVAL));

    MAX_BATCH_INTERVAL
        .mul_f64(load.min(1.0))
        .max(MIN_BATCH_INTERVAL)
}

/// Sends the transactions of this node's clients that blocks have skipped to the leader and to the
/// validator after it.
fn remind_leaders(handle: &TransactionGossip, progress: &mut TxInclusionProgress) {
    // The pool numbers transactions in order of arrival, and `reached_arrival` is how far blocks have got
    // in that order. A transaction with a lower number that is still pending was skipped, perhaps
    // because the leader never received it.
    let reached_arrival = handle.txpool.reached_arrival();
    let skipped_below = if reached_arrival > progress.last_included_arrival_number {
        // Use the value from the previous call, not the current one. The leader receives recent
        // transactions in a different order, so it may well have one that it has not included yet.
        std::mem::replace(&mut progress.last_included_arrival_number, reached_arrival)
    } else if progress.last_skipped_tx_search_at.elapsed() >= INCLUSION_TIMEOUT {
        // No block has included a transaction of this pool for too long, so treat all as skipped.
        u64::MAX
    } else {
        return;
    };
    progress.last_skipped_tx_search_at = Instant::now();

    let skipped = handle
        .txpool
        .own_transactions_before(skipped_below, MAX_REMINDER_TRANSACTIONS);
    if skipped.is_empty() {
        return;
    }
    let reminder: Vec<Bytes> = skipped.iter().map(|tx| tx.raw().clone()).collect();

    // Assume that the validator that built the head block is still the leader.
    let head = handle.chain.head();
    let members = head.next_block_validators.members();
    let leader_index = head
        .block_builder
        .and_then(|key| head.next_block_validators.position(&key))
        .unwrap_or(0);
    let next_leader_index = (leader_index + 1) % members.len();

    for index in [leader_index, next_leader_index] {
        let validator = members[index].public_key;
        log_send_failure(handle.network.send_transactions(validator, &reminder));
    }
}

#[cfg(test)]
mod tests;
