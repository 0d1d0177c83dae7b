//! Dispatches network events to the parts of the node, and keeps readiness up to date.

use std::sync::Arc;

use alloy_primitives::Bytes;
use anyhow::bail;
use axolotl_chain::{
    Chain, ImportRejection, RawBlock, StateSyncPriority, StorageError, TrustedBlock,
    TrustedBlockDescendant,
};
use axolotl_common::{Hash, Height, health::Unready, recovery::SignedSealNote};
use axolotl_consensus::{AmnesiaCheckAnswer, SignedVote};
use axolotl_network::{Network, NetworkEvent, NetworkEvents, PeerStatus, StatusSource, SyncBlock};
use axolotl_service::telemetry::LogThrottle;
use borsh::BorshDeserialize;
use tokio::sync::{Semaphore, watch};

use crate::{admin::Readiness, node::Node, release, ticks};
use axolotl_engine::{
    engine::{Engine, SharedPeerStatusData},
    sync::{ApplyError, BlockApplier, BlockSource, SyncHandle, serve_snapshot},
    transactions::{TransactionGossip, pool_sync},
};

/// The receivers of network events.
pub(super) struct Dispatch {
    pub(super) engine: Engine,
    pub(super) transactions: TransactionGossip,
    pub(super) sync: SyncHandle,
    pub(super) network: Network,
    /// Bounds the answers to peers who want a block that is not final.
    pub(super) serving: Arc<Semaphore>,
}

/// Concurrent answers with a block that is not final; further peers get no answer and ask another
/// node.
pub(super) const LOCKED_SERVED_MAX: usize = 4;

impl Dispatch {
    /// Dispatches events until the network ends.
    pub(super) async fn run(self, mut events: NetworkEvents) -> anyhow::Result<()> {
        let mut warnings = LogThrottle::default();
        while let Some(event) = events.recv().await {
            self.hand_over(event, &mut warnings);
        }
        bail!("the network stopped")
    }

    /// Passes an event on. Never waits: when the receiver's queue is full, the event is dropped.
    fn hand_over(&self, event: NetworkEvent, warnings: &mut LogThrottle) {
        match event {
            NetworkEvent::Consensus { from, bytes, token } => {
                if let Err(token) = self.engine.deliver(from, bytes, token) {
                    warnings.log(|| {
                        tracing::warn!(%from, "dropping consensus messages: the engine is not keeping up");
                    });
                    self.network.ignore(*token);
                }
            }
            NetworkEvent::Transactions {
                from,
                transactions,
                token,
            } => {
                self.transactions
                    .queue_peer_batch(from, transactions, token);
            }
            NetworkEvent::Record { from, bytes, token } => {
                if let Err(token) = self.engine.deliver_record(from, bytes, token) {
                    tracing::debug!(%from, "a record was dropped: the engine does not keep up");
                    self.network.ignore(*token);
                }
            }
            NetworkEvent::StatusOf { peer, status } => {
                let vote = status.highest_vote_of_you.as_ref();
                let vote = vote.and_then(|bytes| SignedVote::try_from_slice(bytes).ok());
                let seal = status.seal_of_you.as_ref();
                let seal = seal.and_then(|bytes| SignedSealNote::try_from_slice(bytes).ok());
                let testimony = AmnesiaCheckAnswer {
                    from: peer,
                    highest_vote: vote,
                    head_height: status.height,
                    is_unfit: status.unfit,
                };
                self.engine.deliver_highest_vote(testimony, seal);
                self.sync
                    .report_peer_heights(peer, status.height, status.oldest);
            }
            NetworkEvent::BlocksWanted {
                first,
                count,
                unverified,
                reply,
                ..
            } => self.sync.serve_blocks(first, count, unverified, reply),
            NetworkEvent::ReceiptsWanted {
                first,
                count,
                reply,
            } => self.sync.serve_receipts(first, count, reply),
            NetworkEvent::SnapshotWanted {
                from,
                request,
                reply,
            } => {
                self.sync.serve_snapshot(&from, request, reply);
            }
            NetworkEvent::PoolWanted { request, reply } => {
                pool_sync::serve(&self.transactions, &request, reply);
            }
            NetworkEvent::LockedWanted { block, reply } => {
                // When all permits are taken, the peer gets no answer and asks another one.
                if let Ok(permit) = Arc::clone(&self.serving).try_acquire_owned() {
                    let engine = self.engine.clone();
                    drop(tokio::spawn(async move {
                        reply.send_items(engine.locked_block(block).await);
                        drop(permit);
                    }));
                }
            }
            NetworkEvent::Connected(peer) => {
                self.engine.peer_connected(peer);
                self.transactions.send_pool_to(peer);
            }
            NetworkEvent::Disconnected(peer) => {
                self.engine.peer_disconnected(peer);
                self.sync.report_peer_disconnected(peer);
            }
        }
    }
}

/// Access of sync to the chain: writes go through the engine's worker, the only writer.
pub(super) struct SyncedChain {
    pub(super) chain: Chain,
    pub(super) engine: Engine,
    /// A block that the chain must go through.
    pub(super) trusted: Option<TrustedBlock>,
}

impl BlockApplier for SyncedChain {
    fn tip_height(&self) -> Height {
        self.chain.tip().height()
    }

    fn apply(&self, blocks: Vec<SyncBlock>) -> Result<Height, ApplyError> {
        let contradicted = self.trusted.filter(|trusted| {
            let is_other = |block: &SyncBlock| {
                block.height() == trusted.height
                    && !TrustedBlockDescendant::new(trusted.height, trusted.hash)
                        .ends_with(&block.block)
            };
            blocks.iter().any(is_other)
        });
        match contradicted {
            Some(trusted) => Err(ApplyError {
                tip: self.tip_height(),
                why: ImportRejection::OtherBlock(trusted.height).into(),
            }),
            None if blocks.is_empty() => Ok(self.tip_height()),
            None => self.engine.apply_blocks(blocks),
        }
    }
}

/// Returns blocks as they are sent to a peer.
fn for_peer(first: Height, read: Result<Vec<RawBlock>, StorageError>) -> Vec<SyncBlock> {
    let blocks = read.unwrap_or_else(|error| {
        tracing::warn!(%first, %error, "cannot read the blocks that a peer requested");
        Vec::new()
    });
    let sent = |raw: RawBlock| SyncBlock {
        records: raw
            .epoch_records
            .into_iter()
            .map(Arc::unwrap_or_clone)
            .collect(),
        block: raw.block,
        proof: raw.proof,
    };
    blocks.into_iter().map(sent).collect()
}

impl BlockSource for SyncedChain {
    fn blocks(&self, first: Height, count: usize, max_bytes: usize) -> Vec<SyncBlock> {
        for_peer(first, self.chain.raw_blocks(first, count, max_bytes))
    }

    fn old_blocks(&self, first: Height, count: usize, max_bytes: usize) -> Vec<SyncBlock> {
        for_peer(first, self.chain.unverified_blocks(first, count, max_bytes))
    }

    fn receipts(&self, height: Height) -> Option<Bytes> {
        self.chain.raw_receipts(height).unwrap_or_else(|error| {
            tracing::warn!(%height, %error, "cannot read the receipts that a peer requested");
            None
        })
    }

    fn snapshot(&self, request: &[u8], requester: StateSyncPriority) -> Option<Bytes> {
        serve_snapshot(&self.chain, request, requester)
    }
}

/// Notifies sync of each new head, and of the heights in consensus messages.
pub(super) async fn follow(chain: Chain, engine: Engine, sync: SyncHandle) -> anyhow::Result<()> {
    let (mut heads, mut behind) = (chain.subscribe(), engine.height_seen_ahead());
    loop {
        tokio::select! {
            changed = heads.changed() => {
                changed?;
                sync.report_committed(heads.borrow_and_update().height());
            }
            changed = behind.changed() => {
                changed?;
                sync.report_later_height(*behind.borrow_and_update());
            }
        }
    }
}

/// Interval at which readiness is checked while the node is not ready.
const INTERVAL: std::time::Duration = std::time::Duration::from_millis(250);

/// Updates readiness. A node is ready when it has caught up with its peers and can process a
/// transaction: as a validator with a reachable quorum, else with a peer to which it can relay the
/// transaction.
pub(super) async fn readiness(
    node: Arc<Node>,
    readiness: watch::Sender<Readiness>,
) -> anyhow::Result<()> {
    let mut tick = ticks::every(INTERVAL);
    let mut pool = node.pool_epoch.subscribe();
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            changed = pool.changed() => changed?,
        }
        let now = node.readiness();
        readiness.send_if_modified(|before| {
            let changed = *before != now && *before != Readiness::Stopping;
            if changed {
                if let Readiness::Starting(why @ Unready::BlocksPruned { .. }) = &now {
                    tracing::warn!("{why}");
                }
                *before = now;
            }
            changed
        });
        if *readiness.borrow() == Readiness::Ready {
            until_unready(&node).await;
            // Its first tick is at once, and is skipped: a moment without readiness is not reported.
            tick = ticks::every(INTERVAL);
            tick.tick().await;
        }
    }
}

/// Returns once the node is not ready.
async fn until_unready(node: &Node) {
    // For a hang, which has no event. Other checks wake the thread at the same times.
    let mut tick = ticks::every(2 * INTERVAL);
    let mut peers = node.network.watch_peers();
    let (mut engine, mut sync) = (node.engine.status(), node.sync.status());
    while node.readiness() == Readiness::Ready {
        // A part that has ended is reported by its own task.
        tokio::select! {
            _ = tick.tick() => {}
            Ok(()) = peers.changed() => {}
            Ok(()) = engine.changed() => {}
            Ok(()) = sync.changed() => {}
        }
    }
}

/// Answers the status exchange from what is durable.
pub(super) fn status_source(chain: Chain, book: SharedPeerStatusData) -> StatusSource {
    Arc::new(move |peer| {
        let head = chain.head();
        let facts = book.lock();
        PeerStatus {
            chain: chain.spec().chain,
            height: head.height(),
            oldest: chain.oldest_block(),
            head: Hash(head.hash.0),
            epoch: head.validators.epoch(),
            sealed: facts.sealed_epoch,
            unfit: facts.is_unfit || facts.is_hung,
            version: release::agent(),
            highest_vote_of_you: facts.highest_votes.get(peer).cloned(),
            seal_of_you: facts.seal_notes.get(peer).cloned(),
        }
    })
}
