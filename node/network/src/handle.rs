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
    Fault, NetworkError, PeerStatus, PublishError, RequestError, SyncBlock,
    codec::{SyncRequest, SyncResponse, encode_transactions, split_transactions},
    limits::{
        LOCKED_TIMEOUT, MAX_DIRECT_RELAY_BYTES, MAX_RECORD_MESSAGE_BYTES, MAX_SYNC_BLOCKS,
        MAX_SYNC_ITEM_BYTES, MAX_TRANSACTIONS_MESSAGE_BYTES, MAX_TRANSACTIONS_PER_MESSAGE,
        SYNC_TIMEOUT,
    },
    metrics::Metrics,
    speed::{ByteCounter, MinSpeed},
    sync_codec::{Transfer, WithTransfer},
};

/// The speed that the answer to a sync request must keep.
const SYNC_SPEED: MinSpeed = MinSpeed::floor(SYNC_TIMEOUT);

/// Room that CBOR takes in a direct message with transactions, beyond what gossip takes.
const CBOR_ROOM_BYTES: usize = 16 << 10;
const _: () = assert!(
    axolotl_common::limits::MAX_MAX_TRANSACTION_BYTES as usize + 2 * CBOR_ROOM_BYTES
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
    pub listen: SocketAddr,
    /// Addresses that are advertised to peers, such as `/dns4/node1/tcp/50051`. Empty: the
    /// addresses that the node listens on.
    pub advertise: Vec<String>,
    /// Largest block of the chain, bytes.
    pub max_block_bytes: usize,
    /// The peer book file; `None`: addresses are lost when the process ends.
    pub book: Option<PathBuf>,
    /// Name and version of the program, sent to peers.
    pub agent: String,
}

/// Returns this node's status for a given peer. Called in the network's task, so it must not block.
pub type StatusSource = Arc<dyn Fn(&PublicKey) -> PeerStatus + Send + Sync>;

/// Identifies a gossip message until it is accepted, ignored or rejected.
#[derive(Clone, Debug)]
pub struct MessageToken {
    pub(crate) id: MessageId,
    pub(crate) source: PeerId,
    /// Whether its author sent it to every validator, so that nobody relays it.
    pub(crate) is_direct: bool,
    /// When the message was read; its verdict may be taken a second later.
    pub(crate) read_at: Instant,
}

/// The node's validation result for a gossip message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GossipValidation {
    Accept,
    Ignore,
    Reject,
}

/// The channel for the answer to [`NetworkEvent::BlocksWanted`]. When it is dropped, the peer gets
/// no answer and asks another one.
#[derive(Debug)]
pub struct BlocksReply {
    pub(crate) peer: PublicKey,
    pub(crate) channel: ResponseChannel<WithTransfer<SyncResponse>>,
    pub(crate) commands: mpsc::Sender<Command>,
}

impl BlocksReply {
    /// Sends blocks, in order from the requested height; an empty list when there are none.
    pub fn send(self, blocks: Vec<SyncBlock>) {
        let response = SyncResponse::from(blocks);
        // A full queue drops the answer; the peer's request then fails, and it asks again.
        let _ = self.commands.try_send(Command::Blocks {
            peer: self.peer,
            channel: self.channel,
            response,
        });
    }

    /// Sends the items that were asked for, as far as this node has them: a block that is not final, the receipts of blocks, or a
    /// part of the state. The answer ends before an item that is too large for it.
    pub fn send_items(self, items: impl IntoIterator<Item = Bytes>) {
        let fits = |item: &Bytes| item.len() <= MAX_SYNC_ITEM_BYTES;
        let _ = self.commands.try_send(Command::Blocks {
            peer: self.peer,
            channel: self.channel,
            response: SyncResponse::items(items.into_iter().take_while(fits)),
        });
    }
}

/// Events from peers.
#[derive(Debug)]
pub enum NetworkEvent {
    /// A consensus message by gossip. It is relayed to further peers only once it is accepted.
    Consensus {
        /// The peer that relayed the message; its author is named inside.
        from: PublicKey,
        /// The unchecked message.
        bytes: Bytes,
        /// For [`Network::accept`], [`Network::ignore`] or [`Network::reject`].
        token: MessageToken,
    },
    /// A planned epoch record by gossip. It is relayed to further peers only once it is accepted.
    Record {
        /// The peer that relayed it.
        from: PublicKey,
        /// The unchecked message.
        bytes: Bytes,
        /// For [`Network::accept`], [`Network::ignore`] or [`Network::reject`].
        token: MessageToken,
    },
    /// Unchecked transactions, EIP-2718 encoded.
    Transactions {
        /// The peer that sent or relayed them.
        from: PublicKey,
        /// The transactions.
        transactions: Vec<Bytes>,
        /// Set when they came by gossip; `None` when the peer sent them directly.
        token: Option<MessageToken>,
    },
    /// A peer's status, at connect and then about every second.
    StatusOf {
        /// The peer.
        peer: PublicKey,
        /// Its status.
        status: PeerStatus,
    },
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
        reply: BlocksReply,
    },
    /// A peer asks for a block that is not final: one that this node is locked on, or has staged.
    LockedWanted {
        /// Hash of the block.
        block: Hash,
        /// The channel for the answer, with [`BlocksReply::send_items`].
        reply: BlocksReply,
    },
    /// A peer asks for the receipts of final blocks.
    ReceiptsWanted {
        /// First height.
        first: Height,
        /// Largest number of blocks, from 1 to [`MAX_SYNC_BLOCKS`].
        count: u32,
        /// The channel for the answer, with [`BlocksReply::send_items`].
        reply: BlocksReply,
    },
    /// A peer copies the state.
    SnapshotWanted {
        /// The peer.
        from: PublicKey,
        /// The unchecked request.
        request: Bytes,
        /// The channel for the answer, with [`BlocksReply::send_items`].
        reply: BlocksReply,
    },
    /// A peer copies the transaction pool.
    PoolWanted {
        /// The unchecked request.
        request: Bytes,
        /// The channel for the answer, with [`BlocksReply::send_items`].
        reply: BlocksReply,
    },
    /// The peer exchanged its status and answered a ping.
    Connected(PublicKey),
    /// The peer disconnected, or has shown no sign of life for 5 s.
    Disconnected(PublicKey),
}

/// Public information about a peer.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerInfo {
    /// Its key.
    pub key: PublicKey,
    /// Addresses at which it can be dialled, best first.
    pub addresses: Vec<String>,
    /// Whether the status exchange is done and a sign of life came within 5 s.
    pub connected: bool,
    /// Whether its subscription has arrived, so that consensus gossip reaches it. That may be a
    /// moment after it is connected.
    pub subscribed: bool,
    /// Whether the peer is banned for its faults.
    pub banned: bool,
    /// Round trip of the last ping.
    pub rtt: Option<Duration>,
    /// Time of the last pong, or of a heartbeat that counts as one.
    pub last_pong: Option<Instant>,
    /// Its last status.
    pub status: Option<PeerStatus>,
    /// Time at which that status arrived.
    pub status_at: Option<Instant>,
    /// When the peer closed its last working connection, as a process does that exits, if it was redialled since without
    /// success. `None` after a timeout, and where this node closed the connection.
    pub closed_at: Option<Instant>,
}

/// Commands to the service.
#[derive(Debug)]
pub(crate) enum Command {
    PublishConsensus(Vec<u8>),
    PublishDirectly(Vec<u8>),
    PublishHeartbeat(Vec<u8>),
    PublishTransactions(Vec<u8>),
    PublishRecord(Vec<u8>),
    SendTransactions(PublicKey, Vec<Bytes>),
    Judge(MessageToken, GossipValidation),
    AcceptHeartbeat(MessageToken),
    RequestBlocks {
        peer: PublicKey,
        request: SyncRequest,
        transfer: Transfer,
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
    Report(PublicKey, Fault),
    Announce(PublicKey),
    Reconnect(PublicKey),
    Restart,
}

/// The network. Cheap to clone; all clones are one.
#[derive(Clone, Debug)]
pub struct Network {
    pub(crate) key: PublicKey,
    pub(crate) commands: mpsc::Sender<Command>,
    /// Messages with transactions, so that votes do not wait behind them.
    pub(crate) transactions: mpsc::Sender<Command>,
    /// Verdicts that send nothing. They do not wake the service, which takes them with its next event or tick.
    pub(crate) verdicts: mpsc::Sender<Command>,
    pub(crate) peers: watch::Receiver<Arc<Vec<PeerInfo>>>,
    pub(crate) addresses: watch::Receiver<Vec<String>>,
    pub(crate) max_consensus_bytes: usize,
    pub(crate) metrics: Metrics,
    /// Counts the bytes of the answers to the sync requests of this handle.
    pub(crate) answer_bytes: ByteCounter,
    pub(crate) shutdown: CancellationToken,
}

impl Network {
    /// The node's own key.
    pub fn key(&self) -> PublicKey {
        self.key
    }

    /// Returns a handle that adds the bytes of sync answers to `counter` while they arrive.
    #[must_use]
    pub fn counting_answers(&self, counter: ByteCounter) -> Self {
        Self {
            answer_bytes: counter,
            ..self.clone()
        }
    }

    /// Gossips a consensus message. Never waits. The same bytes are sent once in 5 s only: a resend
    /// must differ.
    ///
    /// # Errors
    /// When it is too long, or the network's queue is full or the network has ended.
    pub fn publish_consensus(&self, bytes: Vec<u8>) -> Result<(), PublishError> {
        if bytes.len() > self.max_consensus_bytes {
            return Err(PublishError::TooLarge {
                found: bytes.len(),
                max: self.max_consensus_bytes,
            });
        }
        self.offer(Command::PublishConsensus(bytes), "consensus_out")
    }

    /// Gossips a vote or a proposal: like [`Network::publish_consensus`], but a short one is not relayed while this node
    /// reaches every validator.
    ///
    /// # Errors
    /// As [`Network::publish_consensus`].
    pub fn publish_directly(&self, bytes: Vec<u8>) -> Result<(), PublishError> {
        match self.is_short(&bytes) {
            true => self.offer(Command::PublishDirectly(bytes), "consensus_out"),
            false => self.publish_consensus(bytes),
        }
    }

    /// Gossips a heartbeat of consensus: like [`Network::publish_directly`], but it is not announced afterwards while every
    /// connection to a validator works.
    ///
    /// # Errors
    /// As [`Network::publish_consensus`].
    pub fn publish_heartbeat(&self, bytes: Vec<u8>) -> Result<(), PublishError> {
        match self.is_short(&bytes) {
            true => self.offer(Command::PublishHeartbeat(bytes), "consensus_out"),
            false => self.publish_consensus(bytes),
        }
    }

    /// Returns whether a received message came on the direct topic, and is short enough to be kept for a later relay.
    pub fn is_short_and_direct(&self, token: &MessageToken, bytes: &[u8]) -> bool {
        token.is_direct && self.is_short(bytes)
    }

    fn is_short(&self, bytes: &[u8]) -> bool {
        // A relay costs nothing for a peer that is offline.
        let peers = self.peers.borrow();
        let connected = peers.iter().filter(|peer| peer.connected).count();
        bytes.len() <= MAX_DIRECT_RELAY_BYTES / connected.max(1)
    }

    /// Gossips a planned epoch record. Never waits. The same bytes are sent once in 5 s only: a
    /// resend must differ.
    ///
    /// # Errors
    /// When it is too long, or the network's queue is full or the network has ended.
    pub fn publish_record(&self, bytes: Vec<u8>) -> Result<(), PublishError> {
        if bytes.len() > MAX_RECORD_MESSAGE_BYTES {
            return Err(PublishError::TooLarge {
                found: bytes.len(),
                max: MAX_RECORD_MESSAGE_BYTES,
            });
        }
        self.offer(Command::PublishRecord(bytes), "record_out")
    }

    /// Asks every connected peer for its status now rather than with the next turn; the answers come
    /// as [`NetworkEvent::StatusOf`]. Never waits.
    pub fn ask_statuses(&self) {
        // When the queue is full, the next regular exchange brings them.
        let _ = self.offer(Command::AskStatuses, "statuses");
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
            self.offer_transactions(Command::PublishTransactions(message))?;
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
            MAX_TRANSACTIONS_MESSAGE_BYTES - CBOR_ROOM_BYTES,
            MAX_TRANSACTIONS_PER_MESSAGE,
        );
        for batch in batches {
            let batch = batch.into_iter().cloned().collect();
            self.offer_transactions(Command::SendTransactions(to, batch))?;
        }
        Ok(())
    }

    /// Accepts a message: it is relayed to further peers, unless its author reached all of them.
    pub fn accept(&self, token: MessageToken) {
        let queue = self.queue_to_accept(&token);
        let _ = self.put(
            queue,
            Command::Judge(token, GossipValidation::Accept),
            "verdict",
        );
    }

    /// Accepts a heartbeat of consensus. It counts as a sign of life of the peer that brought it, in place of a ping.
    pub fn accept_heartbeat(&self, token: MessageToken) {
        let queue = self.queue_to_accept(&token);
        let _ = self.put(queue, Command::AcceptHeartbeat(token), "verdict");
    }

    fn queue_to_accept(&self, token: &MessageToken) -> &mpsc::Sender<Command> {
        match token.is_direct {
            true => &self.verdicts,
            false => &self.commands,
        }
    }

    /// Accepts a message of consensus that its author may have sent to this node only, whatever it claims: it is relayed
    /// in any case.
    pub fn accept_and_relay(&self, token: MessageToken, bytes: &[u8]) {
        let is_direct = token.is_direct;
        self.accept(token);
        if is_direct {
            let _ = self.offer(Command::PublishConsensus(bytes.to_vec()), "consensus_out");
        }
    }

    /// Ignores a message that is valid but not useful (too old, of an unknown epoch): it is not
    /// relayed, and no peer is charged.
    pub fn ignore(&self, token: MessageToken) {
        let verdict = Command::Judge(token, GossipValidation::Ignore);
        let _ = self.put(&self.verdicts, verdict, "verdict");
    }

    /// Rejects an invalid message: it is not relayed, and the peer that relayed it is charged.
    pub fn reject(&self, token: MessageToken) {
        let _ = self.offer(Command::Judge(token, GossipValidation::Reject), "verdict");
    }

    /// Asks a peer for up to `count` blocks from `from` on. They are in the order of the answer, no
    /// more than asked for, and otherwise unchecked.
    ///
    /// # Errors
    /// When there is no valid answer; a fault of the peer has been charged to it.
    pub async fn request_blocks(
        &self,
        peer: PublicKey,
        from: Height,
        count: u32,
    ) -> Result<Vec<SyncBlock>, RequestError> {
        self.blocks_of(peer, SyncRequest::blocks(from, count)).await
    }

    /// As [`Self::request_blocks`], for backfill: the peer may pass on certificates that it has not verified.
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
            unverified: true,
            ..SyncRequest::blocks(from, count)
        };
        self.blocks_of(peer, request).await
    }

    async fn blocks_of(
        &self,
        peer: PublicKey,
        request: SyncRequest,
    ) -> Result<Vec<SyncBlock>, RequestError> {
        let count = request.count.min(MAX_SYNC_BLOCKS as u32);
        let request = SyncRequest { count, ..request };
        let (response, _) = self.request_sync(peer, request, SYNC_SPEED).await?;
        let blocks = Vec::<SyncBlock>::try_from(response).map_err(|error| {
            self.report(peer, Fault::Garbage);
            RequestError::from(error)
        })?;
        if blocks.len() > count as usize {
            self.report(peer, Fault::Oversized);
            return Err(RequestError::TooMany {
                found: blocks.len(),
                asked: count,
            });
        }
        Ok(blocks)
    }

    /// Asks a peer for a block that is not final; `None` when it has none of that hash. The bytes are
    /// unchecked.
    ///
    /// # Errors
    /// When there is no valid answer; a fault of the peer has been charged to it.
    pub async fn request_locked(
        &self,
        peer: PublicKey,
        block: Hash,
    ) -> Result<Option<Bytes>, RequestError> {
        let request = SyncRequest::locked(block);

        // The task that needs the block has a deadline of its own, and one slow holder must not use
        // it up.
        let speed = MinSpeed::deadline(LOCKED_TIMEOUT);
        let found = self.request_items(peer, request, speed).await;
        Ok(found?.pop())
    }

    /// Asks a peer for the receipts of up to `count` final blocks from `from` on, as the block log stores them. The answer may end
    /// early, and is empty when the peer lacks those of the first block. The bytes are unchecked.
    ///
    /// # Errors
    /// When there is no valid answer; a fault of the peer has been charged to it.
    pub async fn request_receipts(
        &self,
        peer: PublicKey,
        from: Height,
        count: u32,
    ) -> Result<Vec<Bytes>, RequestError> {
        let request = SyncRequest::receipts(from, count.min(MAX_SYNC_BLOCKS as u32));
        self.request_items(peer, request, SYNC_SPEED).await
    }

    /// Asks a peer for a part of its state; `None` when it does not serve that. Request and answer are those of `node/chain`,
    /// and the answer is unchecked.
    ///
    /// # Errors
    /// When there is no valid answer; a fault of the peer has been charged to it.
    pub async fn request_snapshot(
        &self,
        peer: PublicKey,
        request: Bytes,
    ) -> Result<Option<Bytes>, RequestError> {
        let request = SyncRequest::snapshot(&request);
        Ok(self.request_items(peer, request, SYNC_SPEED).await?.pop())
    }

    /// Asks a peer for a page of its transaction pool; `None` when its release serves none. The answer is unchecked.
    ///
    /// # Errors
    /// When there is no valid answer; a fault of the peer has been charged to it.
    pub async fn request_pool(
        &self,
        peer: PublicKey,
        request: &[u8],
    ) -> Result<Option<Bytes>, RequestError> {
        Ok(self
            .request_items(peer, SyncRequest::pool(request), SYNC_SPEED)
            .await?
            .pop())
    }

    async fn request_items(
        &self,
        peer: PublicKey,
        request: SyncRequest,
        speed: MinSpeed,
    ) -> Result<Vec<Bytes>, RequestError> {
        let most = request.items() as usize;
        let (response, transferred_bytes) = self.request_sync(peer, request, speed).await?;
        response
            .into_items(most, transferred_bytes)
            .map_err(|error| {
                self.report(peer, Fault::Oversized);
                RequestError::from(error)
            })
    }

    /// Returns the answer to a request, and the number of bytes in which it arrived.
    async fn request_sync(
        &self,
        peer: PublicKey,
        request: SyncRequest,
        speed: MinSpeed,
    ) -> Result<(SyncResponse, usize), RequestError> {
        let received = ByteCounter::default();
        let transfer = Transfer {
            counters: vec![received.clone(), self.answer_bytes.clone()],
            abandoned: CancellationToken::new(),
        };
        let _abandon_on_drop = transfer.abandoned.clone().drop_guard();

        let (reply, answer) = oneshot::channel();
        let command = Command::RequestBlocks {
            peer,
            request,
            transfer,
            reply,
        };
        let sent = self.commands.send(command).await;
        sent.map_err(|_| RequestError::Ended)?;

        let response = match speed.download(&peer, &received, answer).await {
            Ok(response) => response,
            Err(too_slow) if received.total() > 0 => return Err(RequestError::TooSlow(too_slow)),
            Err(_) => {
                self.report(peer, Fault::Unanswered);
                return Err(RequestError::Timeout);
            }
        };
        let response = response.map_err(|_| RequestError::Ended)??;
        Ok((response, received.total() as usize))
    }

    /// Exchanges the status with a peer now.
    ///
    /// # Errors
    /// When there is no valid answer; a fault of the peer has been charged to it.
    pub async fn request_status(&self, peer: PublicKey) -> Result<PeerStatus, RequestError> {
        let (reply, answer) = oneshot::channel();
        let sent = self
            .commands
            .send(Command::RequestStatus { peer, reply })
            .await;
        sent.map_err(|_| RequestError::Ended)?;
        answer.await.map_err(|_| RequestError::Ended)?
    }

    /// Replaces the allow list: members and registered nodes with their addresses. Others are cut at
    /// once. The node's own key may be in it. An empty list of addresses leaves what the peer book
    /// and the peers themselves know.
    pub async fn set_allowed(&self, peers: BTreeMap<PublicKey, Vec<String>>) {
        // An error means that the network has ended; its task handle reports that.
        let _ = self.commands.send(Command::SetAllowed(peers)).await;
    }

    /// Replaces the admitted peers that may be gone for good. They are no longer dialled after a few failed attempts in a row, and
    /// can still connect.
    pub async fn set_optional(&self, peers: BTreeSet<PublicKey>) {
        // An error means that the network has ended; its task handle reports that.
        let _ = self.commands.send(Command::SetOptional(peers)).await;
    }

    /// Replaces the admitted peers that have a seat or are about to get one. Messages are relayed only while one of them is
    /// missing, and they are dialled first. Until the first call, every admitted peer counts as one.
    pub async fn set_validators(&self, peers: BTreeSet<PublicKey>) {
        // An error means that the network has ended; its task handle reports that.
        let _ = self.commands.send(Command::SetValidators(peers)).await;
    }

    /// Dials an address, with or without `/p2p/…`. The peer that answers must be on the allow list.
    ///
    /// # Errors
    /// When the text is no address.
    pub async fn dial(&self, address: &str) -> Result<(), NetworkError> {
        let parsed = address.parse().map_err(|_| NetworkError::Address {
            address: address.to_owned(),
        })?;
        let _ = self.commands.send(Command::Dial(parsed)).await;
        Ok(())
    }

    /// Charges a peer for a fault that was found elsewhere.
    pub fn report(&self, peer: PublicKey, fault: Fault) {
        let _ = self.offer(Command::Report(peer, fault), "report");
    }

    /// Announces this node's gossip subscriptions to a peer again. Never waits.
    pub fn announce(&self, peer: PublicKey) {
        let _ = self.offer(Command::Announce(peer), "repair");
    }

    /// Closes all connections to a peer and dials it again, at the addresses that its names have now. Never waits.
    pub fn reconnect(&self, peer: PublicKey) {
        let _ = self.offer(Command::Reconnect(peer), "repair");
    }

    /// Closes all connections, listens again and dials all peers, with a fresh gossip state. Never waits.
    pub fn restart(&self) {
        let _ = self.offer(Command::Restart, "repair");
    }

    /// Returns the admitted and the connected peers, by key.
    pub fn peers(&self) -> Arc<Vec<PeerInfo>> {
        self.peers.borrow().clone()
    }

    /// Subscribes to changes of [`Network::peers`].
    pub fn watch_peers(&self) -> watch::Receiver<Arc<Vec<PeerInfo>>> {
        self.peers.clone()
    }

    /// Keys of connected peers.
    pub fn connected(&self) -> Vec<PublicKey> {
        let peers = self.peers();
        let connected = peers.iter().filter(|peer| peer.connected);
        connected.map(|peer| peer.key).collect()
    }

    /// Addresses that the node listens on and advertises, with `/p2p/…`.
    pub fn local_addresses(&self) -> Vec<String> {
        self.addresses.borrow().clone()
    }

    /// Consensus messages that were dropped since the start because the node did not take them in
    /// time.
    pub fn consensus_dropped(&self) -> u64 {
        self.metrics.dropped_so_far("consensus")
    }

    /// Ends the network: connections are closed, the peer book is written.
    pub fn shutdown(&self) {
        self.shutdown.cancel();
    }

    fn offer(&self, command: Command, kind: &'static str) -> Result<(), PublishError> {
        self.put(&self.commands, command, kind)
    }

    fn offer_transactions(&self, command: Command) -> Result<(), PublishError> {
        self.put(&self.transactions, command, "transactions_out")
    }

    fn put(
        &self,
        queue: &mpsc::Sender<Command>,
        command: Command,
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
