//! Where a node gets blocks, receipts and state. Sync, state sync, backfill and repair ask a [`Source`], whatever carries the
//! answer, and verify all of it.

use std::{collections::BTreeMap, fmt, pin::Pin, sync::Arc, time::Duration};

use alloy_primitives::Bytes;
use axolotl_common::{BlockRanges, Epoch, Height, PublicKey};
use axolotl_network::{Fault, Network, PeerInfo, RequestError, SyncBlock};
use tokio::sync::watch;

/// A request is sent so often at most: after two seconds another source is the better choice.
const MAX_ATTEMPTS: u32 = 20;
/// Pause before a request is repeated: a source answers one within some tens of milliseconds.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The pending answer of a source.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, SourceError>> + Send + 'a>>;

/// Why a source gave no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SourceError {
    /// A request to a peer failed; the network has charged the peer if that was its fault.
    #[error(transparent)]
    Peer(#[from] RequestError),
    /// Another kind of source failed.
    #[error(transparent)]
    Other(Arc<dyn std::error::Error + Send + Sync>),
}

/// Gives parts of the chain. No answer is verified, and each may be shorter than what was asked for.
pub trait Source: fmt::Display + Send + Sync {
    /// Returns the key of the source, if it is a peer.
    fn peer(&self) -> Option<PublicKey> {
        None
    }

    /// Returns up to `count` blocks from `first` on. An honest source sends only valid certificates.
    fn blocks(&self, first: Height, count: u32) -> Answer<'_, Vec<SyncBlock>>;

    /// As [`Self::blocks`], for backfill: an honest source may pass on an invalid certificate.
    fn old_blocks(&self, first: Height, count: u32) -> Answer<'_, Vec<SyncBlock>> {
        self.blocks(first, count)
    }

    /// Returns the stored receipts of up to `count` blocks from `first` on; none if it lacks those of the first.
    fn receipts(&self, first: Height, count: u32) -> Answer<'_, Vec<Bytes>>;

    /// Answers an encoded [`SnapshotRequest`](axolotl_chain::SnapshotRequest); `None` if it does not serve that.
    fn state(&self, request: Bytes) -> Answer<'_, Option<Bytes>>;

    /// Asks the source to report its head again.
    fn refresh(&self) -> Answer<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Reports a wrong answer, which may get the source banned.
    fn charge(&self, _fault: Fault) {}
}

/// A source, and the blocks that it claims to hold.
#[derive(Clone)]
pub struct Offer {
    /// The source.
    pub source: Arc<dyn Source>,
    /// The blocks.
    pub holds: BlockRanges,
}

/// A source that stands in for a peer on a follower.
#[derive(Clone)]
pub struct UpstreamOffer {
    /// The source.
    pub source: Arc<dyn Source>,
    /// Its oldest block and its epoch, as it claims; `None` while it cannot be asked.
    pub claims: Option<(Height, Epoch)>,
}

/// The sources of a node. Clones share them.
#[derive(Clone)]
pub struct Sources {
    network: Network,
    stored: watch::Sender<Vec<Offer>>,
    upstreams: watch::Sender<BTreeMap<PublicKey, UpstreamOffer>>,
}

impl Sources {
    /// Begins with the peers of a network.
    pub fn new(network: Network) -> Self {
        Self {
            network,
            stored: watch::Sender::default(),
            upstreams: watch::Sender::default(),
        }
    }

    /// Replaces the sources that are not peers: readers of [stored history](axolotl_chain::stored).
    pub fn set_stored(&self, offers: Vec<Offer>) {
        self.stored.send_replace(offers);
    }

    /// Adds or updates an upstream, which sync knows by `key` like a peer.
    pub fn set_upstream(&self, key: PublicKey, upstream: UpstreamOffer) {
        self.upstreams
            .send_modify(|all| drop(all.insert(key, upstream)));
    }

    /// Returns a peer as a source.
    pub fn peer(&self, key: PublicKey) -> Arc<dyn Source> {
        if let Some(upstream) = self.upstreams.borrow().get(&key) {
            return Arc::clone(&upstream.source);
        }
        let network = self.network.clone();
        Arc::new(Peer { network, key })
    }

    /// Returns the sources that can be asked now, peers first.
    pub fn offers(&self) -> Vec<Offer> {
        let peers = self.network.peers();
        let offer = |peer: &PeerInfo| {
            // A peer also serves the blocks that its log holds above its head.
            let oldest = peer.status.as_ref().filter(|_| peer.connected)?.oldest;
            Some(Offer {
                source: self.peer(peer.key),
                holds: BlockRanges::of(oldest, Height(u64::MAX)),
            })
        };
        let stored = self.stored.borrow().clone();
        let upstreams = self
            .upstreams
            .borrow()
            .clone()
            .into_values()
            .filter_map(|upstream| {
                Some(Offer {
                    holds: BlockRanges::of(upstream.claims?.0, Height(u64::MAX)),
                    source: upstream.source,
                })
            });
        peers
            .iter()
            .filter_map(offer)
            .chain(upstreams)
            .chain(stored)
            .collect()
    }

    /// Returns the connected peers.
    pub(super) fn connected(&self) -> Vec<PublicKey> {
        let upstreams = self.upstreams.borrow();
        let usable = upstreams
            .iter()
            .filter(|(_, upstream)| upstream.claims.is_some());
        usable
            .map(|(key, _)| *key)
            .chain(self.network.connected())
            .collect()
    }

    /// Returns the epoch that a peer claims.
    pub(super) fn epoch_of(&self, key: &PublicKey) -> Epoch {
        if let Some((_, epoch)) = self
            .upstreams
            .borrow()
            .get(key)
            .and_then(|upstream| upstream.claims)
        {
            return epoch;
        }
        let peers = self.network.peers();
        let peer = peers.iter().find(|peer| peer.key == *key);
        let status = peer.and_then(|peer| peer.status.as_ref());
        status.map_or(Epoch(0), |status| status.epoch)
    }

    /// Waits until a peer is connected. Returns `false` if the network ends first.
    pub(super) async fn wait_for(&self, key: PublicKey) -> bool {
        if self.upstreams.borrow().contains_key(&key) {
            let mut known = self.upstreams.subscribe();
            return known
                .wait_for(|all| all[&key].claims.is_some())
                .await
                .is_ok();
        }
        let mut known = self.network.watch_peers();
        let connected =
            known.wait_for(|peers| peers.iter().any(|peer| peer.connected && peer.key == key));
        connected.await.is_ok()
    }
}

struct Peer {
    network: Network,
    key: PublicKey,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt(f)
    }
}

/// Returns a request to a peer as that to a source.
pub(crate) fn of_peer<'a, T>(
    request: impl Future<Output = Result<T, RequestError>> + Send + 'a,
) -> Answer<'a, T> {
    Box::pin(async { Ok(request.await?) })
}

impl Source for Peer {
    fn peer(&self) -> Option<PublicKey> {
        Some(self.key)
    }

    fn blocks(&self, first: Height, count: u32) -> Answer<'_, Vec<SyncBlock>> {
        of_peer(self.network.request_blocks(self.key, first, count))
    }

    fn old_blocks(&self, first: Height, count: u32) -> Answer<'_, Vec<SyncBlock>> {
        of_peer(self.network.request_old_blocks(self.key, first, count))
    }

    fn receipts(&self, first: Height, count: u32) -> Answer<'_, Vec<Bytes>> {
        of_peer(self.network.request_receipts(self.key, first, count))
    }

    fn state(&self, request: Bytes) -> Answer<'_, Option<Bytes>> {
        of_peer(self.network.request_snapshot(self.key, request))
    }

    fn refresh(&self) -> Answer<'_, ()> {
        // The status comes as an event, like every other.
        of_peer(async { self.network.request_status(self.key).await.map(drop) })
    }

    fn charge(&self, fault: Fault) {
        self.network.report(self.key, fault);
    }
}

/// Sends a request again while a peer declines it: it answers a few at a time, and others ask, too.
///
/// # Errors
/// That of the last attempt.
pub async fn repeat_declined<'a, T>(request: impl Fn() -> Answer<'a, T>) -> Result<T, SourceError> {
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
