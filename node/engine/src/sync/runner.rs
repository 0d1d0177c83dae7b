//! The task that performs the actions of [`SyncState`], and the handle through which the node
//! sends events to that task and serves the requests of peers.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::Bytes;
use axolotl_chain::{Rejection, Requester};
use axolotl_common::{Height, PublicKey};
use axolotl_ledger::snapshot::Progress;
use axolotl_network::{
    BlocksReply, SyncBlock,
    limits::{MAX_SYNC_BLOCKS, SYNC_ANSWER_TARGET_BYTES},
};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::{JoinError, JoinHandle, JoinSet},
    time::MissedTickBehavior,
};
use tokio_util::sync::CancellationToken;

use super::{
    SourceError, Sources,
    copy::{Copied, Copier},
    state::{Action, Input, MAX_PEERS, RequestId, SyncState},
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
pub trait Applier: Send + Sync + 'static {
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
    Rejected(#[from] Rejection),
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
    fn snapshot(&self, request: &[u8], requester: Requester) -> Option<Bytes>;
}

/// A fatal error of sync. The process must end.
#[derive(Debug, thiserror::Error)]
pub enum SyncFatal {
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
    inputs: mpsc::Sender<Input>,
    /// Highest height that consensus has committed.
    committed: watch::Sender<Height>,
    /// Highest height of which consensus has seen an authenticated message.
    behind: watch::Sender<Height>,
    status: watch::Receiver<SyncStatus>,
    source: Arc<dyn BlockSource>,
    /// Permits to serve a request of any peer.
    serving: Arc<Semaphore>,
    /// Permits to serve a state sync request of an approved peer.
    reserved: Arc<Semaphore>,
    approved: watch::Sender<BTreeSet<PublicKey>>,
}

impl SyncHandle {
    /// Reports the height of a peer's chain and its oldest block, as given in its status.
    pub fn peer_height(&self, peer: PublicKey, height: Height, oldest: Height) {
        // If the queue is full, the heights can be dropped: the peer's next status repeats them.
        let _ = self.inputs.try_send(Input::Claim(peer, height));
        let _ = self.inputs.try_send(Input::Oldest(peer, oldest));
    }

    /// Reports that a peer is no longer connected.
    pub fn peer_gone(&self, peer: PublicKey) {
        // If the queue is full, the event can be dropped: requests to the disconnected peer fail
        // immediately, which puts the peer in back-off.
        let _ = self.inputs.try_send(Input::Gone(peer));
    }

    /// Reports that consensus has appended a block of this height. Must be called for each block,
    /// so that sync continues above that block.
    pub fn committed(&self, height: Height) {
        send_if_higher(&self.committed, height);
    }

    /// Reports that consensus has seen an authenticated message of this later height.
    pub fn behind(&self, height_seen: Height) {
        send_if_higher(&self.behind, height_seen);
    }

    /// Subscribes to the progress of sync.
    pub fn status(&self) -> watch::Receiver<SyncStatus> {
        self.status.clone()
    }

    /// Waits, after a shutdown, until the sync task has saved its progress and ended. Gives up
    /// after a few seconds.
    pub async fn ended(&self) {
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
    pub fn serve(&self, first: Height, count: u32, accepts_unverified: bool, reply: BlocksReply) {
        let count = (count as usize).min(MAX_SYNC_BLOCKS);
        self.spawn_answer(Requester::Other, move |source| {
            let blocks = if accepts_unverified {
                source.old_blocks(first, count, SYNC_ANSWER_TARGET_BYTES)
            } else {
                source.blocks(first, count, SYNC_ANSWER_TARGET_BYTES)
            };
            reply.send(blocks);
        });
    }

    /// Answers a peer's request for the receipts of blocks, or declines it like [`Self::serve`].
    /// The answer ends when it is full, or before the first block whose receipts this node lacks.
    pub fn serve_receipts(&self, first: Height, count: u32, reply: BlocksReply) {
        self.spawn_answer(Requester::Other, move |source| {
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

    /// Replaces the set of peers whose state sync has priority: see [`Requester::Approved`].
    pub fn set_approved(&self, peers: BTreeSet<PublicKey>) {
        self.approved.send_replace(peers);
    }

    /// Answers a peer's state sync request, or declines it like [`Self::serve`]. Approved peers
    /// have additional capacity reserved for them.
    pub fn serve_snapshot(&self, peer: &PublicKey, request: Bytes, reply: BlocksReply) {
        let requester = if self.approved.borrow().contains(peer) {
            Requester::Approved
        } else {
            Requester::Other
        };
        self.spawn_answer(requester, move |source| {
            reply.send_items(source.snapshot(&request, requester));
        });
    }

    /// Runs `answer` on a blocking thread if a permit is free. Otherwise drops `answer` and the
    /// reply that it owns, which declines the request.
    fn spawn_answer(
        &self,
        requester: Requester,
        answer: impl FnOnce(&dyn BlockSource) + Send + 'static,
    ) {
        let try_acquire = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
        let permit = if requester == Requester::Approved {
            try_acquire(&self.reserved).or_else(|| try_acquire(&self.serving))
        } else {
            try_acquire(&self.serving)
        };
        let Some(permit) = permit else {
            return;
        };

        // Detach the task: it ends by itself, and nothing waits for it.
        let source = self.source.clone();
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
    sources: Sources,
    applier: Arc<dyn Applier>,
    block_source: Arc<dyn BlockSource>,
    state_syncer: Option<Copier>,
    shutdown: CancellationToken,
) -> (SyncHandle, JoinHandle<Result<(), SyncFatal>>) {
    let tip = applier.tip_height();
    let (input_sender, input_receiver) = mpsc::channel(INPUT_QUEUE_CAPACITY);
    let (committed_sender, committed_receiver) = watch::channel(tip);
    let (height_seen_sender, height_seen_receiver) = watch::channel(Height(0));
    let (status_sender, status_receiver) = watch::channel(SyncStatus {
        tip,
        target: tip,
        ..SyncStatus::default()
    });

    let machine = match &state_syncer {
        Some(syncer) => SyncState::new(tip).copying(syncer.mode, syncer.chain.origin()),
        None => SyncState::new(tip),
    };
    let runner = Runner {
        sources,
        applier,
        state: machine,
        copier: state_syncer,
        copying: JoinSet::new(),
        copied: watch::Sender::new(None),
        started: Instant::now(),
        requests: JoinSet::new(),
        applying: JoinSet::new(),
        refreshing: JoinSet::new(),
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
        committed: committed_sender,
        behind: height_seen_sender,
        status: status_receiver,
        source: block_source,
        serving: Arc::new(Semaphore::new(MAX_SERVED_REQUESTS)),
        reserved: Arc::new(Semaphore::new(RESERVED_SERVED_REQUESTS)),
        approved: watch::Sender::default(),
    };
    (handle, task)
}

/// The ID of a request for blocks, and its result.
type BlockRequestOutcome = (RequestId, Result<Vec<SyncBlock>, SourceError>);

/// The sync task. It feeds inputs to the state machine, and spawns a task for each slow action.
struct Runner {
    sources: Sources,
    applier: Arc<dyn Applier>,
    state: SyncState,
    copier: Option<Copier>,
    /// Holds at most one task.
    copying: JoinSet<Copied>,
    /// Progress of state sync, while it is running.
    copied: watch::Sender<Option<Progress>>,
    /// The instant from which the state machine's time is counted.
    started: Instant,
    /// Bounded by the number of ranges in the state machine.
    requests: JoinSet<BlockRequestOutcome>,
    /// Holds at most one task.
    applying: JoinSet<Result<Height, ApplyError>>,
    /// Holds at most [`MAX_PEERS`] tasks.
    refreshing: JoinSet<()>,
    status: watch::Sender<SyncStatus>,
    shutdown: CancellationToken,
}

impl Runner {
    async fn run(
        mut self,
        mut inputs: mpsc::Receiver<Input>,
        mut committed: watch::Receiver<Height>,
        mut height_seen: watch::Receiver<Height>,
        shutdown: CancellationToken,
    ) -> Result<(), SyncFatal> {
        let mut ticker = tokio::time::interval(TICK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);

        // Publish a status right away: a chain without a state must count as syncing even before
        // any peer has reported.
        self.step(Input::Tick);

        loop {
            let input = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Some(joined) = self.applying.join_next() => match joined {
                    Ok(result) => input_from_apply_result(result)?,
                    Err(error) => return Err(SyncFatal::Panic(error)),
                },
                Some(joined) = self.requests.join_next() => match joined {
                    Ok((id, Ok(blocks))) => Input::Answer(id, blocks),
                    Ok((id, Err(error))) => {
                        tracing::debug!(%error, "a sync request has no answer");
                        Input::Failed(id)
                    }
                    Err(error) => return Err(SyncFatal::Panic(error)),
                },
                // A requested status arrives through `inputs`, so the task has no result.
                Some(_) = self.refreshing.join_next() => continue,
                Some(joined) = self.copying.join_next() => match joined {
                    Ok(outcome) => Input::Copied(outcome),
                    Err(error) => return Err(SyncFatal::Panic(error)),
                },
                Ok(()) = committed.changed() => Input::Committed(*committed.borrow_and_update()),
                Ok(()) = height_seen.changed() => Input::Behind(*height_seen.borrow_and_update()),
                Some(input) = inputs.recv() => input,
                _ = ticker.tick(), if !self.state.is_at_rest() => Input::Tick,
            };
            self.step(input);
        }

        // Wait for state sync, which reacts to the shutdown by saving what it has downloaded.
        if let Some(Err(error)) = self.copying.join_next().await {
            return Err(SyncFatal::Panic(error));
        }

        // Wait for the batch that is being applied. Its thread cannot be stopped, and the store is
        // closed once this task has ended.
        match self.applying.join_next().await {
            Some(Ok(result)) => input_from_apply_result(result).map(|_| ()),
            Some(Err(error)) => Err(SyncFatal::Panic(error)),
            None => Ok(()),
        }
    }

    /// Feeds an input to the state machine, performs the resulting actions, and publishes the
    /// status.
    fn step(&mut self, input: Input) {
        let now = self.started.elapsed();
        if let Some(syncer) = &self.copier {
            self.state.note_state(syncer.chain.lacks_state());
        }

        for action in self.state.step(now, input) {
            self.perform(action);
        }
        self.publish_status(now);
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Request {
                id,
                peer,
                from,
                count,
            } => {
                let source = self.sources.peer(peer);
                self.requests
                    .spawn(async move { (id, source.blocks(from, count).await) });
            }
            Action::Apply(blocks) => {
                let applier = self.applier.clone();
                self.applying.spawn_blocking(move || applier.apply(blocks));
            }
            Action::Copy(peers) => {
                if let Some(syncer) = self.copier.clone() {
                    let sources = self.sources.clone();
                    let progress = self.copied.clone();
                    let state_sync = syncer.run(sources, peers, progress, self.shutdown.clone());
                    self.copying.spawn(state_sync);
                }
            }
            Action::Charge(peer, fault) => self.sources.peer(peer).charge(fault),
            Action::Refresh(peer) => {
                if self.refreshing.len() < MAX_PEERS {
                    let source = self.sources.peer(peer);
                    self.refreshing.spawn(async move {
                        let _ = source.refresh().await;
                    });
                }
            }
        }
    }

    /// Publishes the status if it has changed, and logs when syncing starts or stops.
    fn publish_status(&self, now: Duration) {
        let mut status = self.state.status(now);
        status.copied = *self.copied.borrow();

        self.status.send_if_modified(|published| {
            if published.syncing != status.syncing {
                tracing::info!(
                    tip = status.tip.0,
                    target = status.target.0,
                    syncing = status.syncing,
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
fn input_from_apply_result(result: Result<Height, ApplyError>) -> Result<Input, SyncFatal> {
    match result {
        Ok(tip) => Ok(Input::Applied {
            tip,
            refused: false,
        }),
        Err(error) if error.is_peer_fault() => {
            tracing::warn!(%error, "rejected a block from a peer; requesting it from another");
            Ok(Input::Applied {
                tip: error.tip,
                refused: true,
            })
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
