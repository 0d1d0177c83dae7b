//! The task that performs the actions of [`SyncState`].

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
    state::{Action, Input, RequestId, SyncState},
    status::SyncStatus,
};

/// Claims of peers that wait for the task; when full they are dropped, the next status brings them again.
const INPUT_QUEUE: usize = 1_024;
/// Requests of peers that are being served; further ones are declined, the peers ask elsewhere.
const MAX_SERVING: usize = 4;
/// Further requests of approved nodes that copy the state: other peers cannot crowd them out.
const RESERVED_SERVING: usize = 2;
/// Interval at which timeouts are checked while blocks are missing.
const TICK: Duration = Duration::from_millis(100);
/// Time that sync has to end: some megabytes of a copied state are written within a second, and the node has other things to
/// write.
const END_TIMEOUT: Duration = Duration::from_secs(3);

/// Applies blocks to the chain.
pub trait Applier: Send + Sync + 'static {
    /// Height of the chain.
    fn tip_height(&self) -> Height;

    /// Checks and applies blocks of consecutive heights, in order, and makes them durable. Called on a
    /// blocking thread, one call at a time. For each block: if it stands at or below the tip, skip
    /// it; else check that it follows the tip, that its certificate names its hash and height and
    /// holds for the validators that govern that height, then execute and append it.
    ///
    /// It must keep consensus from appending meanwhile.
    ///
    /// # Errors
    /// When a block is refused or the store fails; the blocks before it stay applied.
    fn apply(&self, blocks: Vec<SyncBlock>) -> Result<Height, ApplyError>;
}

/// Why not all blocks of a batch were applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("block {} was not applied: {why}", .tip.next())]
pub struct ApplyError {
    /// Height of the chain after what was applied.
    pub tip: Height,
    /// Cause.
    pub why: ApplyFault,
}

impl ApplyError {
    /// Returns whether the block is invalid, which is the fault of the peer that sent it. Otherwise
    /// the fault is the node's own, and sync ends.
    pub fn is_peer_fault(&self) -> bool {
        self.why != ApplyFault::Stopped
    }
}

/// Why a block of a peer was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyFault {
    /// This node takes no more blocks.
    #[error("the engine has stopped")]
    Stopped,
    /// The peer is at fault.
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

/// Reads blocks for peers.
pub trait BlockSource: Send + Sync + 'static {
    /// Up to `count` durable blocks from `first` on, in order, together about `max_bytes` at most: the
    /// first is given whatever its size. Empty when there is none. Called on a blocking thread.
    fn blocks(&self, first: Height, count: usize, max_bytes: usize) -> Vec<SyncBlock>;

    /// As [`Self::blocks`], for a peer that accepts unverified certificates.
    fn old_blocks(&self, first: Height, count: usize, max_bytes: usize) -> Vec<SyncBlock> {
        self.blocks(first, count, max_bytes)
    }

    /// The receipts of a durable block as they are stored, if they are there. Called on a blocking thread.
    fn receipts(&self, height: Height) -> Option<Bytes>;

    /// The answer to a peer that copies the state ([`super::serve_snapshot`]), if this node serves it. Called on a blocking
    /// thread.
    fn snapshot(&self, request: &[u8], requester: Requester) -> Option<Bytes>;
}

/// A fatal error of sync. The process must end.
#[derive(Debug, thiserror::Error)]
pub enum SyncFatal {
    /// The node could not apply a block, through no fault of the block.
    #[error("sync: {0}")]
    Apply(#[from] ApplyError),
    /// Applying a block panicked.
    #[error("sync: applying blocks panicked: {0}")]
    Panic(#[from] JoinError),
}

/// Sends events to sync. Cheap to clone; never waits.
#[derive(Clone)]
pub struct SyncHandle {
    inputs: mpsc::Sender<Input>,
    committed: watch::Sender<Height>,
    behind: watch::Sender<Height>,
    status: watch::Receiver<SyncStatus>,
    source: Arc<dyn BlockSource>,
    serving: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    approved: watch::Sender<BTreeSet<PublicKey>>,
}

impl SyncHandle {
    /// Reports the height of a peer's chain and the lowest block that it holds, from its status.
    pub fn peer_height(&self, peer: PublicKey, height: Height, oldest: Height) {
        // When the queue is full, the next status repeats the heights.
        let _ = self.inputs.try_send(Input::Claim(peer, height));
        let _ = self.inputs.try_send(Input::Oldest(peer, oldest));
    }

    /// Reports that a peer is no longer connected.
    pub fn peer_gone(&self, peer: PublicKey) {
        // When the queue is full, requests to the peer fail at once, and it is paused.
        let _ = self.inputs.try_send(Input::Gone(peer));
    }

    /// Reports that consensus appended a block of this height. Must be called for each block, so
    /// that sync continues above it.
    pub fn committed(&self, height: Height) {
        raise(&self.committed, height);
    }

    /// Reports that consensus saw an authenticated message of this later height.
    pub fn behind(&self, height_seen: Height) {
        raise(&self.behind, height_seen);
    }

    /// Subscribes to the progress of sync.
    pub fn status(&self) -> watch::Receiver<SyncStatus> {
        self.status.clone()
    }

    /// Waits until sync has ended after a shutdown and has written what it held, but not for long.
    pub async fn ended(&self) {
        let mut status = self.status.clone();
        let ended = async { while status.changed().await.is_ok() {} };
        if tokio::time::timeout(END_TIMEOUT, ended).await.is_err() {
            tracing::warn!("sync did not stop in time; the next start fetches the last part again");
        }
    }

    /// Answers a peer's request for blocks. Requests beyond the limit are declined.
    pub fn serve(&self, first: Height, count: u32, unverified: bool, reply: BlocksReply) {
        let count = (count as usize).min(MAX_SYNC_BLOCKS);
        self.read(Requester::Other, move |source| {
            reply.send(match unverified {
                true => source.old_blocks(first, count, SYNC_ANSWER_TARGET_BYTES),
                false => source.blocks(first, count, SYNC_ANSWER_TARGET_BYTES),
            });
        });
    }

    /// Answers a peer's request for the receipts of blocks, within the same limit. The answer ends before the first block whose
    /// receipts are not there, or when it is full.
    pub fn serve_receipts(&self, first: Height, count: u32, reply: BlocksReply) {
        self.read(Requester::Other, move |source| {
            let (mut found, mut bytes) = (Vec::new(), 0);
            for height in (first.0..).take(count as usize) {
                let Some(receipts) = source.receipts(Height(height)) else {
                    break;
                };
                bytes += receipts.len();
                if bytes > SYNC_ANSWER_TARGET_BYTES && !found.is_empty() {
                    break;
                }
                found.push(receipts);
            }
            reply.send_items(found);
        });
    }

    /// Replaces the peers whose state sync comes first: see [`Requester::Approved`].
    pub fn set_approved(&self, peers: BTreeSet<PublicKey>) {
        self.approved.send_replace(peers);
    }

    /// Answers a peer that copies the state, within the same limit unless it is approved.
    pub fn serve_snapshot(&self, peer: &PublicKey, request: Bytes, reply: BlocksReply) {
        let requester = match self.approved.borrow().contains(peer) {
            true => Requester::Approved,
            false => Requester::Other,
        };
        self.read(requester, move |source| {
            reply.send_items(source.snapshot(&request, requester));
        });
    }

    fn read(&self, requester: Requester, answer: impl FnOnce(&dyn BlockSource) + Send + 'static) {
        let reserved = (requester == Requester::Approved).then_some(&self.reserved);
        let mut pools = reserved.into_iter().chain([&self.serving]);
        let Some(permit) = pools.find_map(|pool| Arc::clone(pool).try_acquire_owned().ok()) else {
            return;
        };
        let source = self.source.clone();
        // The task ends by itself, and nothing depends on its end.
        drop(tokio::task::spawn_blocking(move || {
            answer(&*source);
            drop(permit);
        }));
    }
}

fn raise(sender: &watch::Sender<Height>, height: Height) {
    sender.send_if_modified(|known| {
        let higher = height > *known;
        *known = height.max(*known);
        higher
    });
}

/// Starts sync. The task ends when `shutdown` is cancelled, after the batch that is being applied. Without `copier` every
/// block is fetched and applied.
pub fn start(
    sources: Sources,
    applier: Arc<dyn Applier>,
    source: Arc<dyn BlockSource>,
    copier: Option<Copier>,
    shutdown: CancellationToken,
) -> (SyncHandle, JoinHandle<Result<(), SyncFatal>>) {
    let (inputs, input_receiver) = mpsc::channel(INPUT_QUEUE);
    let tip = applier.tip_height();
    let (committed, committed_receiver) = watch::channel(tip);
    let (behind, behind_receiver) = watch::channel(Height(0));
    let (status_sender, status) = watch::channel(SyncStatus {
        tip,
        target: tip,
        ..SyncStatus::default()
    });
    let runner = Runner {
        sources,
        applier,
        state: match &copier {
            Some(copier) => SyncState::new(tip).copying(copier.mode, copier.chain.origin()),
            None => SyncState::new(tip),
        },
        copier,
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
        behind_receiver,
        shutdown,
    ));
    let handle = SyncHandle {
        inputs,
        committed,
        behind,
        status,
        source,
        serving: Arc::new(Semaphore::new(MAX_SERVING)),
        reserved: Arc::new(Semaphore::new(RESERVED_SERVING)),
        approved: watch::Sender::default(),
    };
    (handle, task)
}

type Answer = (RequestId, Result<Vec<SyncBlock>, SourceError>);

struct Runner {
    sources: Sources,
    applier: Arc<dyn Applier>,
    state: SyncState,
    copier: Option<Copier>,
    /// At most one.
    copying: JoinSet<Copied>,
    /// Progress of the copy under way.
    copied: watch::Sender<Option<Progress>>,
    started: Instant,
    /// Bounded by the ranges of the state.
    requests: JoinSet<Answer>,
    /// At most one.
    applying: JoinSet<Result<Height, ApplyError>>,
    /// At most one for each peer of the state.
    refreshing: JoinSet<()>,
    status: watch::Sender<SyncStatus>,
    shutdown: CancellationToken,
}

impl Runner {
    async fn run(
        mut self,
        mut inputs: mpsc::Receiver<Input>,
        mut committed: watch::Receiver<Height>,
        mut behind: watch::Receiver<Height>,
        shutdown: CancellationToken,
    ) -> Result<(), SyncFatal> {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // A chain without a state counts as syncing before any peer has reported.
        self.step(Input::Tick);
        loop {
            let input = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Some(done) = self.applying.join_next() => match done {
                    Ok(result) => applied(result)?,
                    Err(error) => return Err(SyncFatal::Panic(error)),
                },
                Some(done) = self.requests.join_next() => match done {
                    Ok((id, Ok(blocks))) => Input::Answer(id, blocks),
                    Ok((id, Err(error))) => {
                        tracing::debug!(%error, "a sync request has no answer");
                        Input::Failed(id)
                    }
                    Err(error) => return Err(SyncFatal::Panic(error)),
                },
                Some(_) = self.refreshing.join_next() => continue,
                Some(done) = self.copying.join_next() => match done {
                    Ok(copied) => Input::Copied(copied),
                    Err(error) => return Err(SyncFatal::Panic(error)),
                },
                Ok(()) = committed.changed() => Input::Committed(*committed.borrow_and_update()),
                Ok(()) = behind.changed() => Input::Behind(*behind.borrow_and_update()),
                Some(input) = inputs.recv() => input,
                _ = tick.tick(), if !self.state.is_at_rest() => Input::Tick,
            };
            self.step(input);
        }
        // A copy ends by saving what has arrived.
        if let Some(Err(error)) = self.copying.join_next().await {
            return Err(SyncFatal::Panic(error));
        }
        // A running batch is awaited: the thread cannot be stopped, and the store is closed after
        // this.
        match self.applying.join_next().await {
            Some(Ok(result)) => applied(result).map(|_| ()),
            Some(Err(error)) => Err(SyncFatal::Panic(error)),
            None => Ok(()),
        }
    }

    fn step(&mut self, input: Input) {
        let now = self.started.elapsed();
        if let Some(copier) = &self.copier {
            self.state.note_state(copier.chain.lacks_state());
        }
        for action in self.state.step(now, input) {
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
                    if let Some(copier) = self.copier.clone() {
                        let (sources, copied) = (self.sources.clone(), self.copied.clone());
                        let copy = copier.run(sources, peers, copied, self.shutdown.clone());
                        self.copying.spawn(copy);
                    }
                }
                Action::Charge(peer, fault) => self.sources.peer(peer).charge(fault),
                Action::Refresh(peer) => {
                    if self.refreshing.len() < super::state::MAX_PEERS {
                        let source = self.sources.peer(peer);
                        self.refreshing.spawn(async move {
                            let _ = source.refresh().await;
                        });
                    }
                }
            }
        }
        let mut status = self.state.status(now);
        status.copied = *self.copied.borrow();
        self.status.send_if_modified(|known| {
            let changed = *known != status;
            if known.syncing != status.syncing {
                tracing::info!(
                    tip = status.tip.0,
                    target = status.target.0,
                    syncing = status.syncing,
                    "sync"
                );
            }
            *known = status;
            changed
        });
    }
}

fn applied(result: Result<Height, ApplyError>) -> Result<Input, SyncFatal> {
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
