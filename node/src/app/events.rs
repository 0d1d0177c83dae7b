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

/// Passes each network event to the part of the node that handles it.
pub(super) struct EventDispatcher {
    pub(super) engine: Engine,
    pub(super) transaction_gossip: TransactionGossip,
    pub(super) sync: SyncHandle,
    pub(super) network: Network,
    /// Limits how many requests for a locked block, which is not final yet, are served at a time.
    pub(super) locked_block_permits: Arc<Semaphore>,
}

/// The maximum number of requests for a locked block that are served at a time. Further peers get
/// no answer, and ask another node.
pub(super) const MAX_LOCKED_BLOCK_REQUESTS: usize = 4;

impl EventDispatcher {
    /// Dispatches events until the network ends.
    pub(super) async fn run(self, mut events: NetworkEvents) -> anyhow::Result<()> {
        let mut warnings = LogThrottle::default();
        while let Some(event) = events.recv().await {
            self.dispatch(event, &mut warnings);
        }
        bail!("the network stopped")
    }

    /// Passes an event on. Never waits: when the receiver's queue is full, the event is dropped.
    fn dispatch(&self, event: NetworkEvent, warnings: &mut LogThrottle) {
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
                self.transaction_gossip
                    .queue_peer_batch(from, transactions, token);
            }
            NetworkEvent::Record { from, bytes, token } => {
                if let Err(token) = self.engine.deliver_record(from, bytes, token) {
                    tracing::debug!(%from, "a record was dropped: the engine does not keep up");
                    self.network.ignore(*token);
                }
            }
            NetworkEvent::StatusOf { peer, status } => {
                // The peer reports the highest vote and the seal that it holds from this node's key.
                // The engine uses them to detect that its own log has lost votes.
                let vote = status
                    .receiver_highest_vote
                    .as_ref()
                    .and_then(|bytes| SignedVote::try_from_slice(bytes).ok());
                let seal = status
                    .receiver_sealed_note
                    .as_ref()
                    .and_then(|bytes| SignedSealNote::try_from_slice(bytes).ok());
                let answer = AmnesiaCheckAnswer {
                    from: peer,
                    highest_vote_of_asker: vote,
                    head_height: status.height,
                    may_have_lost_votes: status.is_unfit_to_vote,
                };
                self.engine.deliver_highest_vote(answer, seal);

                self.sync
                    .report_peer_heights(peer, status.height, status.oldest_held_height);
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
                pool_sync::serve(&self.transaction_gossip, &request, reply);
            }
            NetworkEvent::LockedWanted { block, reply } => {
                // When all permits are taken, the peer gets no answer and asks another one.
                if let Ok(permit) = Arc::clone(&self.locked_block_permits).try_acquire_owned() {
                    let engine = self.engine.clone();
                    drop(tokio::spawn(async move {
                        reply.send_items(engine.locked_block(block).await);
                        drop(permit);
                    }));
                }
            }
            NetworkEvent::Connected(peer) => {
                self.engine.peer_connected(peer);
                self.transaction_gossip.send_pool_to(peer);
            }
            NetworkEvent::Disconnected(peer) => {
                self.engine.peer_disconnected(peer);
                self.sync.report_peer_disconnected(peer);
            }
        }
    }
}

/// Gives sync access to the chain. Writes go through the engine's worker, which is the only writer.
pub(super) struct SyncChainAdapter {
    pub(super) chain: Chain,
    pub(super) engine: Engine,
    /// A block that the chain must contain.
    pub(super) trusted_block: Option<TrustedBlock>,
}

impl BlockApplier for SyncChainAdapter {
    fn tip_height(&self) -> Height {
        self.chain.tip().height()
    }

    fn apply(&self, blocks: Vec<SyncBlock>) -> Result<Height, ApplyError> {
        let contradicted = self.trusted_block.filter(|trusted| {
            let contradicts_trusted = |block: &SyncBlock| {
                block.height() == trusted.height
                    && !TrustedBlockDescendant::new(trusted.height, trusted.hash)
                        .ends_with(&block.encoded_block)
            };
            blocks.iter().any(contradicts_trusted)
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

/// Converts stored blocks to the form that is sent to a peer. A failed read is logged, and yields
/// no blocks.
fn to_sync_blocks(first: Height, read: Result<Vec<RawBlock>, StorageError>) -> Vec<SyncBlock> {
    let blocks = read.unwrap_or_else(|error| {
        tracing::warn!(%first, %error, "cannot read the blocks that a peer requested");
        Vec::new()
    });

    let to_sync_block = |raw: RawBlock| SyncBlock {
        records: raw
            .epoch_records
            .into_iter()
            .map(Arc::unwrap_or_clone)
            .collect(),
        encoded_block: raw.encoded_block,
        finality_proof: raw.proof,
    };
    blocks.into_iter().map(to_sync_block).collect()
}

impl BlockSource for SyncChainAdapter {
    fn blocks(&self, first: Height, count: usize, max_bytes: usize) -> Vec<SyncBlock> {
        to_sync_blocks(first, self.chain.raw_blocks(first, count, max_bytes))
    }

    fn old_blocks(&self, first: Height, count: usize, max_bytes: usize) -> Vec<SyncBlock> {
        to_sync_blocks(first, self.chain.unverified_blocks(first, count, max_bytes))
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
pub(super) async fn report_heights_to_sync(
    chain: Chain,
    engine: Engine,
    sync: SyncHandle,
) -> anyhow::Result<()> {
    let mut heads = chain.subscribe();
    let mut height_seen_ahead = engine.height_seen_ahead();

    loop {
        tokio::select! {
            changed = heads.changed() => {
                changed?;
                sync.report_committed(heads.borrow_and_update().height());
            }
            changed = height_seen_ahead.changed() => {
                changed?;
                sync.report_later_height(*height_seen_ahead.borrow_and_update());
            }
        }
    }
}

/// Interval at which readiness is checked while the node is not ready.
const READINESS_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(250);

/// Updates readiness. A node is ready when it has caught up with its peers and can process a
/// transaction: as a validator with a reachable quorum, else with a peer to which it can relay the
/// transaction.
pub(super) async fn update_readiness(
    node: Arc<Node>,
    readiness: watch::Sender<Readiness>,
) -> anyhow::Result<()> {
    let mut tick = ticks::every(READINESS_CHECK_INTERVAL);
    let mut pool_epoch = node.last_pool_copy_epoch.subscribe();

    loop {
        tokio::select! {
            _ = tick.tick() => {}
            changed = pool_epoch.changed() => changed?,
        }

        let current = node.readiness();
        readiness.send_if_modified(|published| {
            // `Stopping` is final.
            let should_update = *published != current && *published != Readiness::Stopping;
            if should_update {
                if let Readiness::Starting(why @ Unready::BlocksPruned { .. }) = &current {
                    tracing::warn!("{why}");
                }
                *published = current;
            }
            should_update
        });

        if *readiness.borrow() == Readiness::Ready {
            until_unready(&node).await;

            // Skip the new timer's first tick, which fires at once, so that a brief loss of
            // readiness is not reported.
            tick = ticks::every(READINESS_CHECK_INTERVAL);
            tick.tick().await;
        }
    }
}

/// Returns once the node is not ready.
async fn until_unready(node: &Node) {
    // A hang causes no event, so poll as well. Other periodic checks wake the thread at the same
    // times.
    let mut tick = ticks::every(2 * READINESS_CHECK_INTERVAL);
    let mut peers = node.network.watch_peers();
    let mut engine = node.engine.status();
    let mut sync = node.sync.status();

    while node.readiness() == Readiness::Ready {
        // Ignore closed channels: the task of a part that has ended reports that failure.
        tokio::select! {
            _ = tick.tick() => {}
            Ok(()) = peers.changed() => {}
            Ok(()) = engine.changed() => {}
            Ok(()) = sync.changed() => {}
        }
    }
}

/// Returns the function that builds this node's status for a peer, from durable data only.
pub(super) fn status_source(chain: Chain, shared_data: SharedPeerStatusData) -> StatusSource {
    Arc::new(move |peer| {
        let head = chain.head();
        let status_data = shared_data.lock();
        PeerStatus {
            chain: chain.spec().chain,
            height: head.height(),
            oldest_held_height: chain.oldest_block(),
            head_hash: Hash(head.hash.0),
            epoch: head.next_block_validators.epoch(),
            sealed_epoch: status_data.highest_sealed_epoch,
            is_unfit_to_vote: status_data.is_unfit_to_vote || status_data.is_hung,
            software_version: release::agent(),
            receiver_highest_vote: status_data.encoded_highest_votes.get(peer).cloned(),
            receiver_sealed_note: status_data.encoded_seal_notes.get(peer).cloned(),
        }
    })
}
