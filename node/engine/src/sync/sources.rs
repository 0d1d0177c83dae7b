//! The sources from which a node gets blocks, receipts and state.
//!
//! A [`ChainDataSource`] is a peer, an upstream of a follower, or a reader of stored history. Block sync,
//! state sync, backfill and repair use all kinds alike, and verify every answer themselves.

use std::{collections::BTreeMap, fmt, pin::Pin, sync::Arc, time::Duration};

use alloy_primitives::Bytes;
use axolotl_common::{BlockRanges, Epoch, Height, PublicKey};
use axolotl_network::{
    Network, PeerFault, RequestError, SyncBlock,
    speed::{ByteCounter, MinSpeed, TransferTooSlow},
};
use tokio::sync::watch;

/// Limit on the attempts at a request that a peer declines. They take two seconds, after which
/// another source is the better choice.
const MAX_ATTEMPTS: u32 = 20;
/// Interval between those attempts. A busy source finishes a request within tens of milliseconds.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The future that resolves to a source's answer.
pub type SourceFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SourceError>> + Send + 'a>>;

/// The reason why a source gave no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SourceError {
    /// A request to a peer failed. If the peer was at fault, the network has already charged it.
    #[error(transparent)]
    Peer(#[from] RequestError),
    /// A source that is not a peer failed.
    #[error(transparent)]
    Other(Arc<dyn std::error::Error + Send + Sync>),
}

/// Provides parts of the chain. Answers are unverified, and may hold less than was requested.
pub trait ChainDataSource: fmt::Display + Send + Sync {
    /// Returns the key of the source, if it is a peer.
    fn peer(&self) -> Option<PublicKey> {
        None
    }

    /// Returns up to `count` blocks from `first` on. An honest source sends only valid
    /// certificates.
    fn blocks(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<SyncBlock>>;

    /// Returns blocks like [`Self::blocks`], for backfill. Here even an honest source may pass on
    /// an invalid certificate, which it has not verified.
    fn old_blocks(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<SyncBlock>> {
        self.blocks(first, count)
    }

    /// Returns the stored receipts of up to `count` blocks from `first` on. The answer is empty if
    /// the source lacks the receipts of block `first`.
    fn receipts(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<Bytes>>;

    /// Answers an encoded [`SnapshotRequest`](axolotl_chain::SnapshotRequest). Returns `None` if
    /// the source does not serve what is requested.
    fn state(&self, request: Bytes) -> SourceFuture<'_, Option<Bytes>>;

    /// Asks the source to report its head again.
    fn refresh(&self) -> SourceFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Reports a wrong answer, which may get the source banned.
    fn charge(&self, _fault: PeerFault) {}

    /// Returns the counter of the bytes that arrive from the source, if they are counted.
    fn received_bytes(&self) -> Option<&ByteCounter> {
        None
    }
}

/// Runs requests to a source for as long as the source keeps a speed, so that the caller can turn
/// to another source in time.
///
/// # Errors
/// If the source is slower. The requests are then dropped.
pub async fn require_speed<T>(
    source: &dyn ChainDataSource,
    speed: MinSpeed,
    requests: impl Future<Output = T>,
) -> Result<T, TransferTooSlow> {
    match source.received_bytes() {
        Some(counter) => speed.enforce(counter, requests).await,
        None => Ok(requests.await),
    }
}

/// A source, with the blocks that it offers.
#[derive(Clone)]
pub struct SourceWithBlocks {
    /// The source to ask.
    pub source: Arc<dyn ChainDataSource>,
    /// The blocks that the source holds, by its own unverified report.
    pub held_blocks: BlockRanges,
}

/// An upstream of a follower, which sync treats like a peer.
#[derive(Clone)]
pub struct UpstreamOffer {
    /// The source to ask.
    pub source: Arc<dyn ChainDataSource>,
    /// The oldest block and the epoch that the upstream reports. `None` while the upstream is
    /// unavailable.
    pub oldest_block_and_current_epoch: Option<(Height, Epoch)>,
}

/// All sources of a node. Clones share them.
#[derive(Clone)]
pub struct ChainDataSources {
    network: Network,
    /// The readers of stored history.
    stored_history_sources: watch::Sender<Vec<SourceWithBlocks>>,
    upstreams: watch::Sender<BTreeMap<PublicKey, UpstreamOffer>>,
}

impl ChainDataSources {
    /// Creates a set of sources that has only the peers of `network`.
    pub fn new(network: Network) -> Self {
        Self {
            network,
            stored_history_sources: watch::Sender::default(),
            upstreams: watch::Sender::default(),
        }
    }

    /// Replaces the readers of [stored history](axolotl_chain::stored).
    pub fn set_stored_history(&self, offers: Vec<SourceWithBlocks>) {
        self.stored_history_sources.send_replace(offers);
    }

    /// Adds or updates an upstream. Sync identifies the upstream by `key`, as it does a peer.
    pub fn set_upstream(&self, key: PublicKey, upstream: UpstreamOffer) {
        self.upstreams.send_modify(|upstreams| {
            upstreams.insert(key, upstream);
        });
    }

    /// Returns the upstream with this key, or else the peer with this key, as a source.
    pub fn peer(&self, key: PublicKey) -> Arc<dyn ChainDataSource> {
        if let Some(upstream) = self.upstreams.borrow().get(&key) {
            return Arc::clone(&upstream.source);
        }

        let received_bytes = ByteCounter::default();
        Arc::new(PeerSource {
            network: self.network.counting_answers(received_bytes.clone()),
            peer_key: key,
            received_bytes,
        })
    }

    /// Returns the sources that are available now: peers, then upstreams, then stored history.
    pub fn offers(&self) -> Vec<SourceWithBlocks> {
        let peers = self.network.peers();
        let stored_offers = self.stored_history_sources.borrow().clone();
        let upstreams = self.upstreams.borrow().clone();

        // Assume no upper limit on the heights that a source serves: a peer may have stored blocks
        // above the head that it reports, and serves those too.
        let blocks_from = |oldest: Height| BlockRanges::of(oldest, Height(u64::MAX));

        let mut offers = Vec::new();
        for peer in peers.iter().filter(|peer| peer.is_connected) {
            if let Some(status) = &peer.status {
                offers.push(SourceWithBlocks {
                    source: self.peer(peer.key),
                    held_blocks: blocks_from(status.oldest_held_height),
                });
            }
        }
        for upstream in upstreams.into_values() {
            if let Some((oldest, _epoch)) = upstream.oldest_block_and_current_epoch {
                offers.push(SourceWithBlocks {
                    source: upstream.source,
                    held_blocks: blocks_from(oldest),
                });
            }
        }
        offers.extend(stored_offers);
        offers
    }

    /// Returns the keys of the available upstreams and of the connected peers.
    pub(super) fn connected(&self) -> Vec<PublicKey> {
        let upstreams = self.upstreams.borrow();
        upstreams
            .iter()
            .filter(|(_, upstream)| upstream.oldest_block_and_current_epoch.is_some())
            .map(|(key, _)| *key)
            .chain(self.network.connected())
            .collect()
    }

    /// Returns the epoch that a peer or upstream reports, or epoch 0 if it has reported none.
    pub(super) fn reported_epoch(&self, key: &PublicKey) -> Epoch {
        let upstream_report = self
            .upstreams
            .borrow()
            .get(key)
            .and_then(|upstream| upstream.oldest_block_and_current_epoch);
        if let Some((_oldest, epoch)) = upstream_report {
            return epoch;
        }

        let peers = self.network.peers();
        peers
            .iter()
            .find(|peer| peer.key == *key)
            .and_then(|peer| peer.status.as_ref())
            .map_or(Epoch(0), |status| status.epoch)
    }

    /// Waits until a peer is connected, or an upstream is available. Returns `false` if the network
    /// shuts down first.
    pub(super) async fn wait_until_connected(&self, key: PublicKey) -> bool {
        if self.upstreams.borrow().contains_key(&key) {
            let mut upstream_changes = self.upstreams.subscribe();
            return upstream_changes
                .wait_for(|upstreams| upstreams[&key].oldest_block_and_current_epoch.is_some())
                .await
                .is_ok();
        }

        let mut peer_changes = self.network.watch_peers();
        let connection = peer_changes.wait_for(|peers| {
            peers
                .iter()
                .any(|peer| peer.is_connected && peer.key == key)
        });
        connection.await.is_ok()
    }
}

/// A peer of the network, as a source.
struct PeerSource {
    network: Network,
    peer_key: PublicKey,
    received_bytes: ByteCounter,
}

impl fmt::Display for PeerSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.peer_key.fmt(f)
    }
}

/// Converts the future of a network request into the future that a [`ChainDataSource`] returns.
pub(crate) fn into_source_future<'a, T>(
    request: impl Future<Output = Result<T, RequestError>> + Send + 'a,
) -> SourceFuture<'a, T> {
    Box::pin(async { Ok(request.await?) })
}

impl ChainDataSource for PeerSource {
    fn peer(&self) -> Option<PublicKey> {
        Some(self.peer_key)
    }

    fn blocks(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<SyncBlock>> {
        into_source_future(self.network.request_blocks(self.peer_key, first, count))
    }

    fn old_blocks(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<SyncBlock>> {
        into_source_future(self.network.request_old_blocks(self.peer_key, first, count))
    }

    fn receipts(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<Bytes>> {
        into_source_future(self.network.request_receipts(self.peer_key, first, count))
    }

    fn state(&self, request: Bytes) -> SourceFuture<'_, Option<Bytes>> {
        into_source_future(self.network.request_snapshot(self.peer_key, request))
    }

    fn refresh(&self) -> SourceFuture<'_, ()> {
        // The answer can be dropped, because the network also delivers every status as an event.
        into_source_future(async { self.network.request_status(self.peer_key).await.map(drop) })
    }

    fn charge(&self, fault: PeerFault) {
        self.network.report(self.peer_key, fault);
    }

    fn received_bytes(&self) -> Option<&ByteCounter> {
        Some(&self.received_bytes)
    }
}

/// Sends a request, and retries it for a while if it is declined. A peer serves only a few requests
/// at a time, and other nodes compete for them.
///
/// # Errors
/// The error of the last attempt.
pub async fn retry_while_declined<'a, T>(
    request: impl Fn() -> SourceFuture<'a, T>,
) -> Result<T, SourceError> {
    let mut attempts = 1;
    loop {
        match request().await {
            Err(SourceError::Peer(RequestError::Declined { .. } | RequestError::Busy))
                if attempts < MAX_ATTEMPTS =>
            {
                attempts += 1;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            answer => return answer,
        }
    }
}
