//! The handle through which the rest of the node uses the network.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::Bytes;
use axolotl_common::{ChainRef, Hash, Height, KeyPair, PublicKey};
use libp2p::{Multiaddr, PeerId, gossipsub::MessageId, request_response::ResponseChannel};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::{
    NetworkError, PeerFault, PeerStatus, PublishError, RequestError, SyncBlock,
    codec::{SyncRequest, SyncResponse, encode_transactions, split_transactions},
    limits::{
        LOCKED_TIMEOUT, MAX_DIRECT_RELAY_BYTES, MAX_RECORD_MESSAGE_BYTES, MAX_SYNC_BLOCKS,
        MAX_SYNC_ITEM_BYTES, MAX_TRANSACTIONS_MESSAGE_BYTES, MAX_TRANSACTIONS_PER_MESSAGE,
        SYNC_TIMEOUT,
    },
    metrics::NetworkMetrics,
    speed::{ByteCounter, MinSpeed},
    sync_codec::{SyncTransfer, WithTransfer},
};

/// The minimum speed at which the answer to a sync request must arrive.
const MIN_SYNC_SPEED: MinSpeed = MinSpeed::floor(SYNC_TIMEOUT);

/// How much larger a batch of transactions may be in CBOR, as it is sent to a single peer, than in
/// the gossip encoding.
const CBOR_OVERHEAD_BYTES: usize = 16 << 10;
const _: () = assert!(
    axolotl_common::limits::MAX_MAX_TRANSACTION_BYTES as usize + 2 * CBOR_OVERHEAD_BYTES
        <= MAX_TRANSACTIONS_MESSAGE_BYTES,
    "the largest transaction of any chain can be relayed"
);

/// Settings of the network.
#[derive(Clone, Debug)]
pub struct NetworkConfig {
    /// The node's key: validator key and peer id.
    pub key: KeyPair,
    /// The chain. Peers of another one are disconnected.
    pub chain: ChainRef,
    /// Listen address; port 0 selects a free port.
    pub listen_address: SocketAddr,
    /// Addresses that are advertised to peers, such as `/dns4/node1/tcp/50051`. If the list is
    /// empty, the node advertises the addresses that it listens on.
    pub advertised_addresses: Vec<String>,
    /// The chain's limit on the size of a block.
    pub max_block_bytes: usize,
    /// The file that stores the addresses of peers. Without it, they are lost when the process ends.
    pub peer_book_path: Option<PathBuf>,
    /// Name and version of the program, sent to peers.
    pub agent_version: String,
}

/// Returns this node's status for a given peer. Called in the network's task, so it must not block.
pub type StatusSource = Arc<dyn Fn(&PublicKey) -> PeerStatus + Send + Sync>;

/// Identifies a gossip message until it is accepted, ignored or rejected.
#[derive(Clone, Debug)]
pub struct GossipMessageToken {
    pub(crate) id: MessageId,
    pub(crate) source: PeerId,
    /// Whether the message came on a direct topic: its author sent it to every validator, so nobody
    /// relays it.
    pub(crate) is_from_direct_topic: bool,
    /// When the message was read. The service may handle its verdict as much as a second later.
    pub(crate) read_at: Instant,
}

/// The node's validation result for a gossip message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GossipValidation {
    Accept,
    Ignore,
    Reject,
}

/// The channel for the answer to [`NetworkEvent::BlocksWanted`]. If the channel is dropped, the
/// peer gets no answer and asks another node.
#[derive(Debug)]
pub struct SyncReplyChannel {
    pub(crate) peer: PublicKey,
    pub(crate) channel: ResponseChannel<WithTransfer<SyncResponse>>,
    pub(crate) commands: mpsc::Sender<NetworkCommand>,
}

impl SyncReplyChannel {
    /// Sends blocks, in order from the requested height; an empty list when there are none.
    pub fn send(self, blocks: Vec<SyncBlock>) {
        let response = SyncResponse::from(blocks);
        // A full queue drops the answer; the peer's request then fails, and it asks again.
        let _ = self.commands.try_send(NetworkCommand::Blocks {
            peer: self.peer,
            channel: self.channel,
            response,
        });
    }

    /// Sends those of the requested items that this node has: a block that is not final, the
    /// receipts of blocks, or a part of the state. The answer stops before the first item that is
    /// too large to send.
    pub fn send_items(self, items: impl IntoIterator<Item = Bytes>) {
        let fits = |item: &Bytes| item.len() <= MAX_SYNC_ITEM_BYTES;
        let _ = self.commands.try_send(NetworkCommand::Blocks {
            peer: self.peer,
            channel: self.channel,
            response: SyncResponse::items(items.into_iter().take_while(fits)),
        });
    }
}

/// Events from peers.
#[derive(Debug)]
pub enum NetworkEvent {
    /// A gossiped consensus message. It is relayed to further peers only once it is accepted.
    Consensus {
        /// The peer that relayed the message; its author is named inside.
        from: PublicKey,
        /// The unchecked message.
        bytes: Bytes,
        /// For [`Network::accept`], [`Network::ignore`] or [`Network::reject`].
        token: GossipMessageToken,
    },
    /// A gossiped planned epoch record. It is relayed to further peers only once it is accepted.
    Record {
        /// The peer that relayed it.
        from: PublicKey,
        /// The unchecked message.
        bytes: Bytes,
        /// For [`Network::accept`], [`Network::ignore`] or [`Network::reject`].
        token: GossipMessageToken,
    },
    /// Unchecked transactions, EIP-2718 encoded.
    Transactions {
        /// The peer that sent or relayed them.
        from: PublicKey,
        transactions: Vec<Bytes>,
        /// Set when they came by gossip; `None` when the peer sent them directly.
        token: Option<GossipMessageToken>,
    },
    /// A peer's status, which arrives when the peer connects and then about every second.
    StatusOf { peer: PublicKey, status: PeerStatus },
    /// A peer asks for blocks.
    BlocksWanted {
        /// The peer.
        from: PublicKey,
        /// First height.
        first: Height,
        /// Largest number of blocks, at most [`MAX_SYNC_BLOCKS`].
        count: u32,
        /// Whether the peer accepts certificates that this node has not verified.
        unverified: bool,
        /// The channel for the answer.
        reply: SyncReplyChannel,
    },
    /// A peer asks for a block that is not final: one that this node is locked on, or has staged.
    LockedWanted {
        block: Hash,
        /// The channel for the answer, with [`SyncReplyChannel::send_items`].
        reply: SyncReplyChannel,
    },
    /// A peer asks for the receipts of final blocks.
    ReceiptsWanted {
        /// First height.
        first: Height,
        /// Largest number of blocks, from 1 to [`MAX_SYNC_BLOCKS`].
        count: u32,
        /// The channel for the answer, with [`SyncReplyChannel::send_items`].
        reply: SyncReplyChannel,
    },
    /// A peer asks for a part of the state, for state sync.
    SnapshotWanted {
        /// The peer.
        from: PublicKey,
        /// The unchecked request.
        request: Bytes,
        /// The channel for the answer, with [`SyncReplyChannel::send_items`].
        reply: SyncReplyChannel,
    },
    /// A peer asks for a page of the transaction pool.
    PoolWanted {
        /// The unchecked request.
        request: Bytes,
        /// The channel for the answer, with [`SyncReplyChannel::send_items`].
        reply: SyncReplyChannel,
    },
    /// The peer exchanged its status and answered a ping.
    Connected(PublicKey),
    /// The peer disconnected, or has shown no sign of life for 5 s.
    Disconnected(PublicKey),
}

/// Public information about a peer.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerInfo {
    /// The peer's key.
    pub key: PublicKey,
    /// Addresses at which the peer can be dialled, best first.
    pub addresses: Vec<String>,
    /// Whether the status exchange is done and a pong or heartbeat came within the last 5 s.
    pub is_connected: bool,
    /// Whether the peer's subscription has arrived, so that consensus gossip reaches the peer. This
    /// may become true a moment after `connected` does.
    pub is_subscribed_to_consensus: bool,
    /// Whether the peer is banned for its faults.
    pub is_banned: bool,
    /// Round-trip time of the last ping.
    pub rtt: Option<Duration>,
    /// Time of the last pong, or of a heartbeat that counts as one.
    pub last_alive_at: Option<Instant>,
    /// The peer's last status.
    pub status: Option<PeerStatus>,
    /// Time at which that status arrived.
    pub status_received_at: Option<Instant>,
    /// When the peer closed its last working connection, as an exiting process does. Set only after
    /// an attempt to redial the peer has failed. `None` if the connection timed out, or if this
    /// node closed it.
    pub closed_by_peer_at: Option<Instant>,
}

/// Commands to the service.
#[derive(Debug)]
pub(crate) enum NetworkCommand {
    PublishConsensus(Vec<u8>),
    PublishDirectly(Vec<u8>),
    PublishHeartbeat(Vec<u8>),
    PublishTransactions(Vec<u8>),
    PublishRecord(Vec<u8>),
    SendTransactions(PublicKey, Vec<Bytes>),
    Judge(GossipMessageToken, GossipValidation),
    AcceptHeartbeat(GossipMessageToken),
    RequestBlocks {
        peer: PublicKey,
        request: SyncRequest,
        transfer: SyncTransfer,
        reply: oneshot::Sender<Result<SyncResponse, RequestError>>,
    },
    RequestStatus {
        peer: PublicKey,
        reply: oneshot::Sender<Result<PeerStatus, RequestError>>,
    },
    AskStatuses,
    Blocks {
        peer: PublicKey,
        channel: ResponseChannel<WithTransfer<SyncResponse>>,
        response: SyncResponse,
    },
    SetAllowed(BTreeMap<PublicKey, Vec<String>>),
    SetOptional(BTreeSet<PublicKey>),
    SetValidators(BTreeSet<PublicKey>),
    Dial(Multiaddr),
    Report(PublicKey, PeerFault),
    Announce(PublicKey),
    Reconnect(PublicKey),
    Restart,
}

/// A handle to the network. It is cheap to clone, and all clones refer to the same network.
#[derive(Clone, Debug)]
pub struct Network {
    pub(crate) own_public_key: PublicKey,
    pub(crate) commands: mpsc::Sender<NetworkCommand>,
    /// A separate queue for messages with transactions, so that votes do not wait behind them.
    pub(crate) transaction_commands: mpsc::Sender<NetworkCommand>,
    /// A separate queue for verdicts on gossip messages that cause nothing to be sent. They do not
    /// wake the service, which handles them with its next event or tick.
    pub(crate) gossip_verdict_commands: mpsc::Sender<NetworkCommand>,
    pub(crate) peers: watch::Receiver<Arc<Vec<PeerInfo>>>,
    pub(crate) own_addresses: watch::Receiver<Vec<String>>,
    pub(crate) max_consensus_message_bytes: usize,
    pub(crate) metrics: NetworkMetrics,
    /// Counts the bytes of the answers to the sync requests of this handle.
    pub(crate) sync_answer_bytes: ByteCounter,
    pub(crate) shutdown: CancellationToken,
}

impl Network {
    /// Returns the node's own key.
    pub fn key(&self) -> PublicKey {
        self.own_public_key
    }

    /// Returns a handle that adds the bytes of sync answers to `counter` while they arrive.
    #[must_use]
    pub fn counting_answers(&self, counter: ByteCounter) -> Self {
        Self {
            sync_answer_bytes: counter,
            ..self.clone()
        }
    }

    /// Gossips a consensus message. Never waits. Identical bytes are sent only once in 5 s, so a
    /// message that is resent must differ from the original.
    ///
    /// # Errors
    /// When the message is too long, the network's queue is full, or the network has ended.
    pub fn publish_consensus(&self, bytes: Vec<u8>) -> Result<(), PublishError> {
        if bytes.len() > self.max_consensus_message_bytes {
            return Err(PublishError::TooLarge {
                found: bytes.len(),
                max: self.max_consensus_message_bytes,
            });
        }

        self.offer(NetworkCommand::PublishConsensus(bytes), "consensus_out")
    }

    /// Gossips a vote or a proposal. Unlike with [`Network::publish_consensus`], peers do not relay
    /// a short message while this node reaches every validator itself.
    ///
    /// # Errors
    /// As [`Network::publish_consensus`].
    pub fn publish_directly(&self, bytes: Vec<u8>) -> Result<(), PublishError> {
        if self.is_short_enough_for_direct_topic(&bytes) {
            self.offer(NetworkCommand::PublishDirectly(bytes), "consensus_out")
        } else {
            self.publish_consensus(bytes)
        }
    }

    /// Gossips a consensus heartbeat like [`Network::publish_directly`]. In addition, while every
    /// connection to a validator works, gossip does not offer the message again to peers that may
    /// have missed it.
    ///
    /// # Errors
    /// As [`Network::publish_consensus`].
    pub fn publish_heartbeat(&self, bytes: Vec<u8>) -> Result<(), PublishError> {
        if self.is_short_enough_for_direct_topic(&bytes) {
            self.offer(NetworkCommand::PublishHeartbeat(bytes), "consensus_out")
        } else {
            self.publish_consensus(bytes)
        }
    }

    /// Returns whether a received message came on the direct topic, and is short enough to be kept
    /// for a later relay.
    pub fn is_short_and_direct(&self, token: &GossipMessageToken, bytes: &[u8]) -> bool {
        token.is_from_direct_topic && self.is_short_enough_for_direct_topic(bytes)
    }

    /// Returns whether relaying the message to every peer would fit in [`MAX_DIRECT_RELAY_BYTES`].
    fn is_short_enough_for_direct_topic(&self, bytes: &[u8]) -> bool {
        // Count only connected peers, because a relay sends nothing to a peer that is offline.
        let peers = self.peers.borrow();
        let connected_count = peers.iter().filter(|peer| peer.is_connected).count();
        bytes.len() <= MAX_DIRECT_RELAY_BYTES / connected_count.max(1)
    }

    /// Gossips a planned epoch record. Never waits. Identical bytes are sent only once in 5 s, so a
    /// message that is resent must differ from the original.
    ///
    /// # Errors
    /// When the message is too long, the network's queue is full, or the network has ended.
    pub fn publish_record(&self, bytes: Vec<u8>) -> Result<(), PublishError> {
        if bytes.len() > MAX_RECORD_MESSAGE_BYTES {
            return Err(PublishError::TooLarge {
                found: bytes.len(),
                max: MAX_RECORD_MESSAGE_BYTES,
            });
        }

        self.offer(NetworkCommand::PublishRecord(bytes), "record_out")
    }

    /// Asks every connected peer for its status ahead of the next regular exchange. The answers
    /// arrive as [`NetworkEvent::StatusOf`]. Never waits.
    pub fn ask_statuses(&self) {
        // If the queue is full, the statuses arrive with the next regular exchange.
        let _ = self.offer(NetworkCommand::AskStatuses, "statuses");
    }

    /// Gossips transactions, in as few messages as fit. Never waits. A transaction longer than
    /// 512 KiB is left out.
    ///
    /// # Errors
    /// When the network's queue is full or the network has ended; some transactions may have been
    /// queued by then.
    pub fn publish_transactions(&self, transactions: &[Bytes]) -> Result<(), PublishError> {
        let messages = encode_transactions(
            transactions,
            MAX_TRANSACTIONS_MESSAGE_BYTES,
            MAX_TRANSACTIONS_PER_MESSAGE,
        );
        for message in messages {
            self.offer_transactions(NetworkCommand::PublishTransactions(message))?;
        }
        Ok(())
    }

    /// Sends transactions to one peer, such as the proposer, best effort. Never waits.
    ///
    /// # Errors
    /// When the network's queue is full or the network has ended; some transactions may have been
    /// queued by then.
    pub fn send_transactions(
        &self,
        to: PublicKey,
        transactions: &[Bytes],
    ) -> Result<(), PublishError> {
        let batches = split_transactions(
            transactions,
            MAX_TRANSACTIONS_MESSAGE_BYTES - CBOR_OVERHEAD_BYTES,
            MAX_TRANSACTIONS_PER_MESSAGE,
        );
        for batch in batches {
            let batch = batch.into_iter().cloned().collect();
            self.offer_transactions(NetworkCommand::SendTransactions(to, batch))?;
        }
        Ok(())
    }

    /// Accepts a message: it is relayed to further peers, unless its author reached all of them.
    pub fn accept(&self, token: GossipMessageToken) {
        let queue = self.queue_for_accepting(&token);
        let _ = self.try_enqueue(
            queue,
            NetworkCommand::Judge(token, GossipValidation::Accept),
            "verdict",
        );
    }

    /// Accepts a consensus heartbeat. The heartbeat shows that the peer which delivered it is
    /// alive, and so saves a ping.
    pub fn accept_heartbeat(&self, token: GossipMessageToken) {
        let queue = self.queue_for_accepting(&token);
        let _ = self.try_enqueue(queue, NetworkCommand::AcceptHeartbeat(token), "verdict");
    }

    /// Returns the queue for the verdict that accepts a message. A message on a direct topic is not
    /// relayed, so its verdict need not wake the service.
    fn queue_for_accepting(&self, token: &GossipMessageToken) -> &mpsc::Sender<NetworkCommand> {
        if token.is_from_direct_topic {
            &self.gossip_verdict_commands
        } else {
            &self.commands
        }
    }

    /// Accepts a consensus message, and relays it even if it came on the direct topic. Use this
    /// when the author may have sent the message to this node only, although the topic claims that
    /// every validator got it.
    pub fn accept_and_relay(&self, token: GossipMessageToken, bytes: &[u8]) {
        let is_direct = token.is_from_direct_topic;
        self.accept(token);
        if is_direct {
            let _ = self.offer(
                NetworkCommand::PublishConsensus(bytes.to_vec()),
                "consensus_out",
            );
        }
    }

    /// Ignores a message that is valid but not useful (too old, of an unknown epoch): it is not
    /// relayed, and no peer is penalised.
    pub fn ignore(&self, token: GossipMessageToken) {
        let verdict = NetworkCommand::Judge(token, GossipValidation::Ignore);
        let _ = self.try_enqueue(&self.gossip_verdict_commands, verdict, "verdict");
    }

    /// Rejects an invalid message: it is not relayed, and the peer that relayed it is penalised.
    pub fn reject(&self, token: GossipMessageToken) {
        let _ = self.offer(
            NetworkCommand::Judge(token, GossipValidation::Reject),
            "verdict",
        );
    }

    /// Asks a peer for up to `count` blocks, starting at height `from`. Returns the blocks in the
    /// order in which the peer sent them. Only their number is checked.
    ///
    /// # Errors
    /// When there is no valid answer. If the peer is at fault, it has already been penalised.
    pub async fn request_blocks(
        &self,
        peer: PublicKey,
        from: Height,
        count: u32,
    ) -> Result<Vec<SyncBlock>, RequestError> {
        self.fetch_blocks(peer, SyncRequest::blocks(from, count))
            .await
    }

    /// Requests blocks for backfill. Unlike with [`Self::request_blocks`], the peer may pass on
    /// certificates that it has not verified.
    ///
    /// # Errors
    /// As [`Self::request_blocks`].
    pub async fn request_old_blocks(
        &self,
        peer: PublicKey,
        from: Height,
        count: u32,
    ) -> Result<Vec<SyncBlock>, RequestError> {
        let request = SyncRequest {
            accepts_unverified_certificates: true,
            ..SyncRequest::blocks(from, count)
        };
        self.fetch_blocks(peer, request).await
    }

    async fn fetch_blocks(
        &self,
        peer: PublicKey,
        request: SyncRequest,
    ) -> Result<Vec<SyncBlock>, RequestError> {
        let count = request.block_count.min(MAX_SYNC_BLOCKS as u32);
        let request = SyncRequest {
            block_count: count,
            ..request
        };
        let (response, _) = self.request_sync(peer, request, MIN_SYNC_SPEED).await?;

        let blocks = Vec::<SyncBlock>::try_from(response).map_err(|error| {
            self.report(peer, PeerFault::Garbage);
            RequestError::from(error)
        })?;
        if blocks.len() > count as usize {
            self.report(peer, PeerFault::Oversized);
            return Err(RequestError::TooMany {
                found: blocks.len(),
                asked: count,
            });
        }
        Ok(blocks)
    }

    /// Asks a peer for a block that is not final. Returns `None` if the peer has no block with that
    /// hash. The bytes are unchecked.
    ///
    /// # Errors
    /// When there is no valid answer. If the peer is at fault, it has already been penalised.
    pub async fn request_locked(
        &self,
        peer: PublicKey,
        block: Hash,
    ) -> Result<Option<Bytes>, RequestError> {
        let request = SyncRequest::locked(block);

        // Use a fixed timeout: the task that needs the block has a deadline of its own, and one
        // slow peer must not use up all of that time.
        let speed = MinSpeed::deadline(LOCKED_TIMEOUT);
        let mut items = self.request_items(peer, request, speed).await?;
        Ok(items.pop())
    }

    /// Asks a peer for the receipts of up to `count` final blocks, starting at height `from`, in
    /// the format of the block log. The answer may end early, and is empty if the peer lacks the
    /// receipts of the first block. The bytes are unchecked.
    ///
    /// # Errors
    /// When there is no valid answer. If the peer is at fault, it has already been penalised.
    pub async fn request_receipts(
        &self,
        peer: PublicKey,
        from: Height,
        count: u32,
    ) -> Result<Vec<Bytes>, RequestError> {
        let request = SyncRequest::receipts(from, count.min(MAX_SYNC_BLOCKS as u32));
        self.request_items(peer, request, MIN_SYNC_SPEED).await
    }

    /// Asks a peer for a part of its state. Returns `None` if the peer does not serve that part.
    /// `node/chain` defines the format of the request and of the answer, which is unchecked.
    ///
    /// # Errors
    /// When there is no valid answer. If the peer is at fault, it has already been penalised.
    pub async fn request_snapshot(
        &self,
        peer: PublicKey,
        request: Bytes,
    ) -> Result<Option<Bytes>, RequestError> {
        let request = SyncRequest::snapshot(&request);
        let mut items = self.request_items(peer, request, MIN_SYNC_SPEED).await?;
        Ok(items.pop())
    }

    /// Asks a peer for a page of its transaction pool. The answer is unchecked, and empty if the
    /// peer sent no item.
    ///
    /// # Errors
    /// When there is no valid answer. If the peer is at fault, it has already been penalised.
    pub async fn request_pool(
        &self,
        peer: PublicKey,
        request: &[u8],
    ) -> Result<Bytes, RequestError> {
        let request = SyncRequest::pool(request);
        let mut items = self.request_items(peer, request, MIN_SYNC_SPEED).await?;
        Ok(items.pop().unwrap_or_default())
    }

    async fn request_items(
        &self,
        peer: PublicKey,
        request: SyncRequest,
        speed: MinSpeed,
    ) -> Result<Vec<Bytes>, RequestError> {
        let max_items = request.items() as usize;
        let (response, transferred_bytes) = self.request_sync(peer, request, speed).await?;
        response
            .into_items(max_items, transferred_bytes)
            .map_err(|error| {
                self.report(peer, PeerFault::Oversized);
                RequestError::from(error)
            })
    }

    /// Sends a sync request, and returns the answer with its size on the wire in bytes.
    async fn request_sync(
        &self,
        peer: PublicKey,
        request: SyncRequest,
        speed: MinSpeed,
    ) -> Result<(SyncResponse, usize), RequestError> {
        let received = ByteCounter::default();
        let transfer = SyncTransfer {
            answer_byte_counters: vec![received.clone(), self.sync_answer_bytes.clone()],
            abandoned: CancellationToken::new(),
        };
        let _abandon_on_drop = transfer.abandoned.clone().drop_guard();

        let (reply, answer) = oneshot::channel();
        let command = NetworkCommand::RequestBlocks {
            peer,
            request,
            transfer,
            reply,
        };
        self.commands
            .send(command)
            .await
            .map_err(|_| RequestError::Ended)?;

        // Penalise the peer only if nothing arrived at all. A slow answer may be the fault of this
        // node's own network link.
        let response = match speed.download(&peer, &received, answer).await {
            Ok(response) => response,
            Err(too_slow) if received.total() > 0 => return Err(RequestError::TooSlow(too_slow)),
            Err(_) => {
                self.report(peer, PeerFault::Unanswered);
                return Err(RequestError::Timeout);
            }
        };
        let response = response.map_err(|_| RequestError::Ended)??;
        Ok((response, received.total() as usize))
    }

    /// Exchanges the status with a peer now.
    ///
    /// # Errors
    /// When there is no valid answer. If the peer is at fault, it has already been penalised.
    pub async fn request_status(&self, peer: PublicKey) -> Result<PeerStatus, RequestError> {
        let (reply, answer) = oneshot::channel();
        self.commands
            .send(NetworkCommand::RequestStatus { peer, reply })
            .await
            .map_err(|_| RequestError::Ended)?;

        answer.await.map_err(|_| RequestError::Ended)?
    }

    /// Replaces the allow list, which holds the members and registered nodes with their addresses.
    /// All other peers are disconnected at once. The list may contain the node's own key. A peer
    /// with an empty list of addresses keeps those learned from the peer book and from peers.
    pub async fn set_allowed(&self, peers: BTreeMap<PublicKey, Vec<String>>) {
        // Sending fails only if the network has ended, which the handle of its task reports.
        let _ = self.commands.send(NetworkCommand::SetAllowed(peers)).await;
    }

    /// Replaces the set of admitted peers that may be gone for good. This node stops dialling such
    /// a peer after a few failed attempts in a row, but still accepts its connections.
    pub async fn set_optional(&self, peers: BTreeSet<PublicKey>) {
        // Sending fails only if the network has ended, which the handle of its task reports.
        let _ = self.commands.send(NetworkCommand::SetOptional(peers)).await;
    }

    /// Replaces the set of admitted peers that are validators or about to become validators. These
    /// peers are dialled first, and messages are relayed only while one of them is unreachable.
    /// Until the first call, every admitted peer counts as a validator.
    pub async fn set_validators(&self, peers: BTreeSet<PublicKey>) {
        // Sending fails only if the network has ended, which the handle of its task reports.
        let _ = self
            .commands
            .send(NetworkCommand::SetValidators(peers))
            .await;
    }

    /// Dials an address, with or without `/p2p/…`. The peer that answers must be on the allow list.
    ///
    /// # Errors
    /// When `address` is not a multiaddress.
    pub async fn dial(&self, address: &str) -> Result<(), NetworkError> {
        let parsed = address.parse().map_err(|_| NetworkError::Address {
            address: address.to_owned(),
        })?;
        let _ = self.commands.send(NetworkCommand::Dial(parsed)).await;
        Ok(())
    }

    /// Penalises a peer for a fault that the caller has detected.
    pub fn report(&self, peer: PublicKey, fault: PeerFault) {
        let _ = self.offer(NetworkCommand::Report(peer, fault), "report");
    }

    /// Announces this node's gossip subscriptions to a peer again. Never waits.
    pub fn announce(&self, peer: PublicKey) {
        let _ = self.offer(NetworkCommand::Announce(peer), "repair");
    }

    /// Closes all connections to a peer and dials it again, resolving its host names afresh. Never
    /// waits.
    pub fn reconnect(&self, peer: PublicKey) {
        let _ = self.offer(NetworkCommand::Reconnect(peer), "repair");
    }

    /// Closes all connections, listens again and dials all peers, with a fresh gossip state. Never
    /// waits.
    pub fn restart(&self) {
        let _ = self.offer(NetworkCommand::Restart, "repair");
    }

    /// Returns the admitted and the connected peers, by key.
    pub fn peers(&self) -> Arc<Vec<PeerInfo>> {
        self.peers.borrow().clone()
    }

    /// Subscribes to changes of [`Network::peers`].
    pub fn watch_peers(&self) -> watch::Receiver<Arc<Vec<PeerInfo>>> {
        self.peers.clone()
    }

    /// Returns the keys of the connected peers.
    pub fn connected(&self) -> Vec<PublicKey> {
        self.peers()
            .iter()
            .filter(|peer| peer.is_connected)
            .map(|peer| peer.key)
            .collect()
    }

    /// Returns the addresses that the node listens on and advertises, with their `/p2p/…` suffix.
    pub fn local_addresses(&self) -> Vec<String> {
        self.own_addresses.borrow().clone()
    }

    /// Returns how many consensus messages were dropped since the start because the node did not
    /// read them from the event queue in time.
    pub fn consensus_dropped(&self) -> u64 {
        self.metrics.dropped_count("consensus")
    }

    /// Ends the network: connections are closed, the peer book is written.
    pub fn shutdown(&self) {
        self.shutdown.cancel();
    }

    fn offer(&self, command: NetworkCommand, kind: &'static str) -> Result<(), PublishError> {
        self.try_enqueue(&self.commands, command, kind)
    }

    fn offer_transactions(&self, command: NetworkCommand) -> Result<(), PublishError> {
        self.try_enqueue(&self.transaction_commands, command, "transactions_out")
    }

    /// Queues a command without waiting. If the queue is full, drops the command and counts it
    /// under the metric label `kind`.
    fn try_enqueue(
        &self,
        queue: &mpsc::Sender<NetworkCommand>,
        command: NetworkCommand,
        kind: &'static str,
    ) -> Result<(), PublishError> {
        queue.try_send(command).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => {
                self.metrics.dropped(kind);
                PublishError::Busy
            }
            mpsc::error::TrySendError::Closed(_) => PublishError::Ended,
        })
    }
}
