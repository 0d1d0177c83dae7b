//! The task that performs the actions of [`SyncMachine`], and the handle through which the node
//! sends events to that task and serves the requests of peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::Bytes;
use axolotl_chain::{ImportRejection, StateSyncPriority};
use axolotl_common::{Height, PublicKey};
use axolotl_ledger::snapshot::Progress;
use axolotl_network::{
    SyncBlock, SyncReplyChannel,
    limits::{MAX_SYNC_BLOCKS, SYNC_ANSWER_TARGET_BYTES},
    speed::{ByteCounter, MinSpeed},
};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::{AbortHandle, JoinError, JoinHandle, JoinSet},
    time::MissedTickBehavior,
};
use tokio_util::sync::CancellationToken;

use super::{
    ChainDataSources, SourceError,
    machine::{MAX_PEERS, RequestId, SyncAction, SyncInput, SyncMachine},
    state_sync::{StateSyncOutcome, StateSyncer},
    status::SyncStatus,
};

/// Limit on the events about peers that wait for the task. Further events are dropped, and a peer's
/// next status repeats its heights.
const INPUT_QUEUE_CAPACITY: usize = 1_024;
/// Limit on the requests of peers that are served at once. Further requests are declined, and the
/// peers ask elsewhere.
const MAX_SERVED_REQUESTS: usize = 4;
/// Additional requests that are served at once for the state sync of approved nodes, so that other
/// peers cannot crowd them out.
const RESERVED_SERVED_REQUESTS: usize = 2;
/// Interval at which timeouts are checked while blocks are missing.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// Time allowed for sync to stop. State sync writes its last few megabytes within a second, and the
/// node still has other data to write before it exits.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Applies blocks to the chain.
pub trait BlockApplier: Send + Sync + 'static {
    /// Returns the height of the chain.
    fn tip_height(&self) -> Height;

    /// Verifies and applies blocks of consecutive heights, in order, and makes them durable.
    /// Returns the new height of the chain. Called on a blocking thread, one call at a time.
    ///
    /// A block at or below the tip is skipped. Any other block must follow the tip, and its
    /// certificate must name its hash and height, and be valid for the validators of that height.
    /// The block is then executed and appended.
    ///
    /// The implementation must keep consensus from appending blocks meanwhile.
    ///
    /// # Errors
    /// If a block is rejected or the store fails. The blocks before that block stay applied.
    fn apply(&self, blocks: Vec<SyncBlock>) -> Result<Height, ApplyError>;
}

/// The failure to apply all blocks of a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("block {} was not applied: {why}", .tip.next())]
pub struct ApplyError {
    /// Height of the chain after the blocks that were applied.
    pub tip: Height,
    /// The reason why the next block was not applied.
    pub why: ApplyFault,
}

impl ApplyError {
    /// Returns whether the block is invalid, which is the fault of the peer that sent it. Otherwise
    /// the fault is this node's, and sync ends.
    pub fn is_peer_fault(&self) -> bool {
        self.why != ApplyFault::Stopped
    }
}

/// The reason why a block from a peer was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyFault {
    /// The engine has stopped, and accepts no more blocks.
    #[error("the engine has stopped")]
    Stopped,
    /// The block is invalid, which is the peer's fault.
    #[error(transparent)]
    Rejected(#[from] ImportRejection),
}

/// Reads the data that this node serves to peers. All methods are called on a blocking thread.
pub trait BlockSource: Send + Sync + 'static {
    /// Returns up to `count` durable blocks from `first` on, in order, or none if block `first` is
    /// missing. Their total size is at most about `max_bytes`, except that the first block is
    /// returned whatever its size.
    fn blocks(&self, first: Height, count: usize, max_bytes: usize) -> Vec<SyncBlock>;

    /// Returns blocks like [`Self::blocks`], for a peer that accepts unverified certificates.
    fn old_blocks(&self, first: Height, count: usize, max_bytes: usize) -> Vec<SyncBlock> {
        self.blocks(first, count, max_bytes)
    }

    /// Returns the receipts of a durable block in their stored encoding, if this node has them.
    fn receipts(&self, height: Height) -> Option<Bytes>;

    /// Answers a state sync request, as [`super::serve_snapshot`] does. Returns `None` if this node
    /// does not serve the requested state.
    fn snapshot(&self, request: &[u8], requester: StateSyncPriority) -> Option<Bytes>;
}

/// A fatal error of sync. The process must end.
#[derive(Debug, thiserror::Error)]
pub enum FatalSyncError {
    /// The node could not apply a block, through no fault of the block.
    #[error("sync: {0}")]
    Apply(#[from] ApplyError),
    /// A task that applies blocks, requests blocks or runs state sync has panicked.
    #[error("sync: applying blocks panicked: {0}")]
    Panic(#[from] JoinError),
}

/// Sends events to the sync task without waiting, and serves peers. It is cheap to clone.
#[derive(Clone)]
pub struct SyncHandle {
    inputs: mpsc::Sender<SyncInput>,
    /// Highest height that consensus has committed.
    committed_height: watch::Sender<Height>,
    /// Highest height of which consensus has seen an authenticated message.
    highest_height_seen: watch::Sender<Height>,
    status: watch::Receiver<SyncStatus>,
    block_source: Arc<dyn BlockSource>,
    /// Permits to serve a request of any peer.
    serving_permits: Arc<Semaphore>,
    /// Permits to serve a state sync request of an approved peer.
    approved_state_sync_permits: Arc<Semaphore>,
    approved_peers: watch::Sender<BTreeSet<PublicKey>>,
}

impl SyncHandle {
    /// Reports the height of a peer's chain and its oldest block, as given in its status.
    pub fn report_peer_heights(&self, peer: PublicKey, height: Height, oldest: Height) {
        // If the queue is full, the heights can be dropped: the peer's next status repeats them.
        let _ = self.inputs.try_send(SyncInput::PeerStatus {
            peer,
            height,
            oldest,
        });
    }

    /// Reports that a peer is no longer connected.
    pub fn report_peer_disconnected(&self, peer: PublicKey) {
        // If the queue is full, the event can be dropped: requests to the disconnected peer fail
        // immediately, which puts the peer in back-off.
        let _ = self.inputs.try_send(SyncInput::PeerDisconnected(peer));
    }

    /// Reports that consensus has appended a block of this height. Must be called for each block,
    /// so that sync continues above that block.
    pub fn report_committed(&self, height: Height) {
        send_if_higher(&self.committed_height, height);
    }

    /// Reports that consensus has seen an authenticated message of this later height.
    pub fn report_later_height(&self, height_seen: Height) {
        send_if_higher(&self.highest_height_seen, height_seen);
    }

    /// Subscribes to the progress of sync.
    pub fn status(&self) -> watch::Receiver<SyncStatus> {
        self.status.clone()
    }

    /// Waits, after a shutdown, until the sync task has saved its progress and ended. Gives up
    /// after a few seconds.
    pub async fn wait_until_stopped(&self) {
        // The status channel closes when the task ends.
        let mut status = self.status.clone();
        let task_end = async { while status.changed().await.is_ok() {} };

        if tokio::time::timeout(SHUTDOWN_TIMEOUT, task_end)
            .await
            .is_err()
        {
            tracing::warn!("sync did not stop in time; the next start fetches the last part again");
        }
    }

    /// Answers a peer's request for blocks, or declines it if too many requests are being served.
    /// `accepts_unverified` says whether the peer accepts certificates that were not verified here.
    pub fn serve_blocks(
        &self,
        first: Height,
        count: u32,
        accepts_unverified: bool,
        reply: SyncReplyChannel,
    ) {
        let count = (count as usize).min(MAX_SYNC_BLOCKS);
        self.spawn_answer(StateSyncPriority::Other, move |source| {
            let blocks = if accepts_unverified {
                source.old_blocks(first, count, SYNC_ANSWER_TARGET_BYTES)
            } else {
                source.blocks(first, count, SYNC_ANSWER_TARGET_BYTES)
            };
            reply.send(blocks);
        });
    }

    /// Answers a peer's request for the receipts of blocks, or declines it like
    /// [`Self::serve_blocks`]. The answer ends when it is full, or before the first block whose
    /// receipts this node lacks.
    pub fn serve_receipts(&self, first: Height, count: u32, reply: SyncReplyChannel) {
        self.spawn_answer(StateSyncPriority::Other, move |source| {
            let mut answer = Vec::new();
            let mut answer_bytes = 0;
            for height in (first.0..).take(count as usize) {
                let Some(receipts) = source.receipts(Height(height)) else {
                    break;
                };

                // The receipts of the first block are sent whatever their size.
                answer_bytes += receipts.len();
                if answer_bytes > SYNC_ANSWER_TARGET_BYTES && !answer.is_empty() {
                    break;
                }
                answer.push(receipts);
            }
            reply.send_items(answer);
        });
    }

    /// Replaces the set of peers whose state sync has priority: see
    /// [`StateSyncPriority::Approved`].
    pub fn set_approved(&self, peers: BTreeSet<PublicKey>) {
        self.approved_peers.send_replace(peers);
    }

    /// Answers a peer's state sync request, or declines it like [`Self::serve_blocks`]. Approved
    /// peers have additional capacity reserved for them.
    pub fn serve_snapshot(&self, peer: &PublicKey, request: Bytes, reply: SyncReplyChannel) {
        let requester = if self.approved_peers.borrow().contains(peer) {
            StateSyncPriority::Approved
        } else {
            StateSyncPriority::Other
        };
        self.spawn_answer(requester, move |source| {
            reply.send_items(source.snapshot(&request, requester));
        });
    }

    /// Runs `answer` on a blocking thread if a permit is free. Otherwise drops `answer` and the
    /// reply that it owns, which declines the request.
    fn spawn_answer(
        &self,
        requester: StateSyncPriority,
        answer: impl FnOnce(&dyn BlockSource) + Send + 'static,
    ) {
        let try_acquire = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
        let permit = if requester == StateSyncPriority::Approved {
            try_acquire(&self.approved_state_sync_permits)
                .or_else(|| try_acquire(&self.serving_permits))
        } else {
            try_acquire(&self.serving_permits)
        };
        let Some(permit) = permit else {
            return;
        };

        // Detach the task: it ends by itself, and nothing waits for it.
        let source = self.block_source.clone();
        drop(tokio::task::spawn_blocking(move || {
            answer(&*source);
            drop(permit);
        }));
    }
}

/// Raises the height in a watch channel. A height that is not higher wakes no receiver.
fn send_if_higher(sender: &watch::Sender<Height>, height: Height) {
    sender.send_if_modified(|current| {
        let is_higher = height > *current;
        if is_higher {
            *current = height;
        }
        is_higher
    });
}

/// Starts the sync task. Without a `state_syncer`, every block is fetched and applied.
///
/// When `shutdown` is cancelled, the task finishes the batch that is being applied, and ends.
pub fn start(
    sources: ChainDataSources,
    applier: Arc<dyn BlockApplier>,
    block_source: Arc<dyn BlockSource>,
    state_syncer: Option<StateSyncer>,
    shutdown: CancellationToken,
) -> (SyncHandle, JoinHandle<Result<(), FatalSyncError>>) {
    let tip = applier.tip_height();
    let (input_sender, input_receiver) = mpsc::channel(INPUT_QUEUE_CAPACITY);
    let (committed_sender, committed_receiver) = watch::channel(tip);
    let (height_seen_sender, height_seen_receiver) = watch::channel(Height(0));
    let (status_sender, status_receiver) = watch::channel(SyncStatus {
        own_tip_height: tip,
        highest_peer_height: tip,
        ..SyncStatus::default()
    });

    let machine = match &state_syncer {
        Some(syncer) => SyncMachine::new(tip)
            .with_state_sync(syncer.mode, syncer.chain.origin())
            .with_role(syncer.role),
        None => SyncMachine::new(tip),
    };
    let runner = SyncRunner {
        sources,
        applier,
        machine,
        state_syncer,
        state_sync_task: JoinSet::new(),
        state_sync_progress: watch::Sender::new(None),
        min_state_sync_speed: MinSpeed::PREFERRED,
        started_at: Instant::now(),
        block_requests: JoinSet::new(),
        open_requests: BTreeMap::new(),
        apply_task: JoinSet::new(),
        status_requests: JoinSet::new(),
        status: status_sender,
        shutdown: shutdown.clone(),
    };
    let task = tokio::spawn(runner.run(
        input_receiver,
        committed_receiver,
        height_seen_receiver,
        shutdown,
    ));

    let handle = SyncHandle {
        inputs: input_sender,
        committed_height: committed_sender,
        highest_height_seen: height_seen_sender,
        status: status_receiver,
        block_source,
        serving_permits: Arc::new(Semaphore::new(MAX_SERVED_REQUESTS)),
        approved_state_sync_permits: Arc::new(Semaphore::new(RESERVED_SERVED_REQUESTS)),
        approved_peers: watch::Sender::default(),
    };
    (handle, task)
}

/// The ID of a request for blocks, and its result.
type BlockRequestOutcome = (RequestId, Result<Vec<SyncBlock>, SourceError>);

/// The sync task. It feeds inputs to the state machine, and spawns a task for each slow action.
struct SyncRunner {
    sources: ChainDataSources,
    applier: Arc<dyn BlockApplier>,
    machine: SyncMachine,
    state_syncer: Option<StateSyncer>,
    /// Holds at most one task.
    state_sync_task: JoinSet<StateSyncOutcome>,
    /// Progress of state sync, while it is running.
    state_sync_progress: watch::Sender<Option<Progress>>,
    /// The speed that the next state sync demands of its peers.
    min_state_sync_speed: MinSpeed,
    /// The instant from which the state machine's time is counted.
    started_at: Instant,
    /// Bounded by the number of ranges in the state machine.
    block_requests: JoinSet<BlockRequestOutcome>,
    /// The tasks of `block_requests` whose answers the state machine awaits.
    open_requests: BTreeMap<RequestId, RunningRequest>,
    /// Holds at most one task.
    apply_task: JoinSet<Result<Height, ApplyError>>,
    /// Holds at most [`MAX_PEERS`] tasks.
    status_requests: JoinSet<()>,
    status: watch::Sender<SyncStatus>,
    shutdown: CancellationToken,
}

/// A request for blocks whose answer is awaited.
struct RunningRequest {
    task: AbortHandle,
    /// Counts the bytes that arrive from the request's source.
    received_bytes: ByteCounter,
    /// The total of `received` at the last step of the state machine.
    bytes_at_last_step: u64,
}

impl SyncRunner {
    async fn run(
        mut self,
        mut inputs: mpsc::Receiver<SyncInput>,
        mut committed: watch::Receiver<Height>,
        mut height_seen: watch::Receiver<Height>,
        shutdown: CancellationToken,
    ) -> Result<(), FatalSyncError> {
        let mut ticker = tokio::time::interval(TICK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);

        // Publish a status right away: a chain without a state must count as syncing even before
        // any peer has reported.
        self.step(SyncInput::Tick);

        loop {
            let input = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Some(joined) = self.apply_task.join_next() => match joined {
                    Ok(result) => input_from_apply_result(result)?,
                    Err(error) => return Err(FatalSyncError::Panic(error)),
                },
                Some(joined) = self.block_requests.join_next() => match joined {
                    Ok((id, Ok(blocks))) => SyncInput::Answer(id, blocks),
                    Ok((id, Err(error))) => {
                        tracing::debug!(%error, "a sync request has no answer");
                        SyncInput::RequestFailed(id)
                    }
                    Err(error) if error.is_cancelled() => continue,
                    Err(error) => return Err(FatalSyncError::Panic(error)),
                },
                // A requested status arrives through `inputs`, so the task has no result.
                Some(_) = self.status_requests.join_next() => continue,
                Some(joined) = self.state_sync_task.join_next() => match joined {
                    Ok(outcome) => {
                        self.adjust_state_sync_speed(&outcome);
                        SyncInput::StateSyncEnded(outcome)
                    }
                    Err(error) => return Err(FatalSyncError::Panic(error)),
                },
                Ok(()) = committed.changed() => SyncInput::Committed(*committed.borrow_and_update()),
                Ok(()) = height_seen.changed() => SyncInput::LaterHeightSeen(*height_seen.borrow_and_update()),
                Some(input) = inputs.recv() => input,
                _ = ticker.tick(), if !self.machine.is_idle() => SyncInput::Tick,
            };
            self.step(input);
        }

        // Wait for state sync, which reacts to the shutdown by saving what it has downloaded.
        if let Some(Err(error)) = self.state_sync_task.join_next().await {
            return Err(FatalSyncError::Panic(error));
        }

        // Wait for the batch that is being applied. Its thread cannot be stopped, and the store is
        // closed once this task has ended.
        match self.apply_task.join_next().await {
            Some(Ok(result)) => input_from_apply_result(result).map(|_| ()),
            Some(Err(error)) => Err(FatalSyncError::Panic(error)),
            None => Ok(()),
        }
    }

    /// Feeds an input to the state machine, performs the resulting actions, and publishes the
    /// status.
    fn step(&mut self, input: SyncInput) {
        let now = self.started_at.elapsed();
        if let Some(syncer) = &self.state_syncer {
            self.machine.set_lacks_state(syncer.chain.lacks_state());
        }
        let received_bytes = self.take_received_bytes();
        self.machine.note_received_bytes(now, received_bytes);

        for action in self.machine.step(now, input) {
            self.perform(action);
        }
        self.abort_obsolete_requests();
        self.publish_status(now);
    }

    /// Returns the bytes that have arrived for open requests since the last call.
    fn take_received_bytes(&mut self) -> u64 {
        // All requests to one upstream share a counter, so add each counter's bytes only once.
        let mut new_bytes_by_counter: Vec<(ByteCounter, u64)> = Vec::new();
        for request in self.open_requests.values_mut() {
            let total = request.received_bytes.total();
            let new_bytes = total - mem::replace(&mut request.bytes_at_last_step, total);

            let is_already_counted = new_bytes_by_counter
                .iter()
                .any(|(counter, _)| counter.is_same(&request.received_bytes));
            if !is_already_counted {
                new_bytes_by_counter.push((request.received_bytes.clone(), new_bytes));
            }
        }

        new_bytes_by_counter.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Ends the requests that the state machine has given up. Their answers would take a share of
    /// the line from the others.
    fn abort_obsolete_requests(&mut self) {
        self.open_requests.retain(|id, request| {
            let is_awaited = self.machine.awaits_answer(*id);
            if !is_awaited {
                request.task.abort();
            }
            is_awaited
        });
    }

    /// Keeps a lowered speed until a state has arrived. Otherwise a node behind a slow line would
    /// give up its only peer at the same speed again and again.
    fn adjust_state_sync_speed(&mut self, outcome: &StateSyncOutcome) {
        if outcome.new_tip.is_some() {
            self.min_state_sync_speed = MinSpeed::PREFERRED;
        } else if let Some(speed) = outcome.lowered_min_speed {
            self.min_state_sync_speed = speed;
        }
    }

    fn perform(&mut self, action: SyncAction) {
        match action {
            SyncAction::Request {
                id,
                peer,
                from,
                count,
            } => {
                let source = self.sources.peer(peer);
                let received = source.received_bytes().cloned().unwrap_or_default();
                let answer = async move { (id, source.blocks(from, count).await) };
                let request = RunningRequest {
                    bytes_at_last_step: received.total(),
                    received_bytes: received,
                    task: self.block_requests.spawn(answer),
                };
                self.open_requests.insert(id, request);
            }
            SyncAction::Apply(blocks) => {
                let applier = self.applier.clone();
                self.apply_task
                    .spawn_blocking(move || applier.apply(blocks));
            }
            SyncAction::StartStateSync(peers) => {
                if let Some(syncer) = self.state_syncer.clone() {
                    let sources = self.sources.clone();
                    let progress = self.state_sync_progress.clone();
                    let horizon = self.machine.retention_horizon();
                    let state_sync = syncer.run(
                        sources,
                        peers,
                        horizon,
                        self.min_state_sync_speed,
                        progress,
                        self.shutdown.clone(),
                    );
                    self.state_sync_task.spawn(state_sync);
                }
            }
            SyncAction::ChargePeer(peer, fault) => self.sources.peer(peer).charge(fault),
            SyncAction::RequestStatus(peer) => {
                if self.status_requests.len() < MAX_PEERS {
                    let source = self.sources.peer(peer);
                    self.status_requests.spawn(async move {
                        let _ = source.refresh().await;
                    });
                }
            }
        }
    }

    /// Publishes the status if it has changed, and logs when syncing starts or stops.
    fn publish_status(&self, now: Duration) {
        let mut status = self.machine.status(now);
        status.state_sync_progress = *self.state_sync_progress.borrow();

        self.status.send_if_modified(|published| {
            if published.is_syncing != status.is_syncing {
                tracing::info!(
                    tip = status.own_tip_height.0,
                    target = status.highest_peer_height.0,
                    syncing = status.is_syncing,
                    "sync"
                );
            }

            let has_changed = *published != status;
            *published = status;
            has_changed
        });
    }
}

/// Converts the result of applying a batch into an input of the state machine.
///
/// # Errors
/// If the batch failed through no fault of the peer that sent it.
fn input_from_apply_result(
    result: Result<Height, ApplyError>,
) -> Result<SyncInput, FatalSyncError> {
    match result {
        Ok(tip) => Ok(SyncInput::BatchApplied {
            tip,
            has_invalid_block: false,
        }),
        Err(error) if error.is_peer_fault() => {
            tracing::warn!(%error, "rejected a block from a peer; requesting it from another");
            Ok(SyncInput::BatchApplied {
                tip: error.tip,
                has_invalid_block: true,
            })
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
