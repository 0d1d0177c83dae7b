//! The state of each peer: admission, addresses, dials and liveness. Pure: `now` and the seed of
//! the jitter are arguments, and the service performs what is returned.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use axolotl_common::PublicKey;
use libp2p::{Multiaddr, swarm::ConnectionId};

use super::{
    PeerInfo, PeerStatus,
    book::{Book, BookPeer},
    connection::{Connection, ProcessId},
    identity::{is_unspecified, parse_peer_address, strip_peer_id},
    limits::{
        CONSENSUS_BYTES_PER_S, CONSENSUS_MESSAGES_PER_S, DIAL_BACKOFF_MAX, DIAL_BACKOFF_MIN,
        DOUBTED_AFTER, FLAT_DIALS, MAX_ADDRESSES_PER_PEER, MAX_ALLOWED_PEERS, MAX_BOOK_PEERS,
        MAX_DIALS_PER_TICK, MAX_PENDING_OUTGOING, PONG_BEFORE_CLOSE, PONG_FRESH,
        RECORD_BYTES_PER_S, RECORD_MESSAGES_PER_S, REQUESTS_PER_S, STATUS_DELAY, STATUS_INTERVAL,
        STATUS_TTL, TICK, TRANSACTION_BYTES_PER_S, TRANSACTION_MESSAGES_PER_S,
    },
    score::{PeerFault, PeerPenaltyScore, TokenBucket},
    speed::ByteCounter,
};

/// After this many consecutive failed dials, an optional peer (one that may be gone for good) is
/// not dialled again. It can still dial this node.
const MAX_OPTIONAL_PEER_DIALS: u32 = 10;
/// Most dials in progress to peers that are not validators. A dial to a machine that is off lasts
/// until its timeout, so such dials could otherwise leave no room for dials to validators.
const MAX_OBSERVER_DIALS: usize = MAX_PENDING_OUTGOING as usize / 2;

/// Kinds of traffic with a rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrafficKind {
    Consensus,
    Transactions,
    Records,
    Request,
}

/// Everything that this node knows about one peer.
struct Peer {
    /// Whether the peer is on the allow list.
    is_allowed: bool,
    /// Addresses from the allow list, which come from the membership or the registry.
    configured_addresses: Vec<Multiaddr>,
    /// Addresses from the peer's identify message, from the peer book, or from Kademlia.
    learned_addresses: Vec<Multiaddr>,
    /// The address of the last successful dial.
    last_working_address: Option<Multiaddr>,
    /// Open connections, the oldest first.
    connections: Vec<Connection>,
    /// Unix time of the peer's last status, or 0 if the peer has never sent one.
    last_status_unix_s: u64,
    rtt: Option<Duration>,
    /// The time of the last pong, or of a later heartbeat that counts as a pong.
    last_sign_of_life_at: Option<Instant>,
    /// Counts the bytes of sync answers to and from the peer.
    sync_bytes: ByteCounter,
    sync_bytes_at_last_check: u64,
    /// The peer's last status, and when it arrived.
    status: Option<(PeerStatus, Instant)>,
    status_due_at: Instant,
    is_status_request_open: bool,
    /// This node's last status to the peer, if it came with the promise to push changes.
    last_sent_status: Option<PeerStatus>,
    /// Whether the peer has promised to push changes of its status. Cleared whenever something
    /// calls for a new exchange.
    has_promised_to_push: bool,
    /// Whether the peer's subscription to consensus gossip has arrived.
    is_subscribed_to_consensus: bool,
    /// Whether the node was notified that the peer is connected.
    is_reported_connected: bool,
    is_dialling: bool,
    /// When the peer closed its last working connection. Cleared by the next connection.
    closed_by_peer_at: Option<Instant>,
    is_redialled_since_close: bool,
    dial_backoff: Duration,
    /// Connections in a row that ended before the peer sent its status.
    consecutive_closes_before_status: u32,
    dial_due_at: Instant,
    /// Whether the peer may be gone for good. See [`MAX_OPTIONAL_PEER_DIALS`].
    may_be_gone_for_good: bool,
    consecutive_failed_dials: u32,
    score: PeerPenaltyScore,
    consensus_limits: TrafficLimits,
    transaction_limits: TrafficLimits,
    record_limits: TrafficLimits,
    request_limit: TokenBucket,
}

/// The rate limits of one peer for one kind of traffic.
struct TrafficLimits {
    messages: TokenBucket,
    bytes: TokenBucket,
}

impl TrafficLimits {
    /// Counts one message of this length, and returns whether it is within both limits.
    fn take(&mut self, now: Instant, bytes: usize) -> bool {
        self.messages.take(now, 1.0) && self.bytes.take(now, bytes as f64)
    }
}

impl Peer {
    fn new(now: Instant) -> Self {
        Self {
            is_allowed: false,
            configured_addresses: Vec::new(),
            learned_addresses: Vec::new(),
            last_working_address: None,
            connections: Vec::new(),
            last_status_unix_s: 0,
            rtt: None,
            last_sign_of_life_at: None,
            sync_bytes: ByteCounter::default(),
            sync_bytes_at_last_check: 0,
            status: None,
            status_due_at: now,
            is_status_request_open: false,
            last_sent_status: None,
            has_promised_to_push: false,
            is_subscribed_to_consensus: false,
            is_reported_connected: false,
            is_dialling: false,
            closed_by_peer_at: None,
            is_redialled_since_close: false,
            dial_backoff: Duration::ZERO,
            consecutive_closes_before_status: 0,
            dial_due_at: now,
            may_be_gone_for_good: false,
            consecutive_failed_dials: 0,
            score: PeerPenaltyScore::default(),
            consensus_limits: TrafficLimits {
                messages: TokenBucket::new(now, CONSENSUS_MESSAGES_PER_S),
                bytes: TokenBucket::new(now, CONSENSUS_BYTES_PER_S),
            },
            transaction_limits: TrafficLimits {
                messages: TokenBucket::new(now, TRANSACTION_MESSAGES_PER_S),
                bytes: TokenBucket::new(now, TRANSACTION_BYTES_PER_S),
            },
            record_limits: TrafficLimits {
                messages: TokenBucket::new(now, RECORD_MESSAGES_PER_S),
                bytes: TokenBucket::new(now, RECORD_BYTES_PER_S),
            },
            request_limit: TokenBucket::new(now, REQUESTS_PER_S),
        }
    }

    /// Returns the known addresses without duplicates, starting with the one that last worked.
    fn addresses(&self) -> Vec<Multiaddr> {
        let candidates = self
            .last_working_address
            .iter()
            .chain(&self.configured_addresses)
            .chain(&self.learned_addresses);

        let mut addresses: Vec<Multiaddr> = Vec::new();
        for address in candidates {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// Returns whether a status exchange would bring neither side anything new.
    fn is_up_to_date(&self, now: Instant, own_status: impl FnOnce() -> PeerStatus) -> bool {
        let (Some(sent), Some((received, received_at))) = (&self.last_sent_status, &self.status)
        else {
            return false;
        };

        // While one side is behind, sync relies on the other side repeating its status.
        let is_at_same_height = received.height == sent.height;
        let is_fresh = now < *received_at + STATUS_TTL;
        self.has_promised_to_push && is_at_same_height && is_fresh && own_status() == *sent
    }

    /// Returns whether the peer counts as connected: it has a connection, has sent its status, and
    /// shows signs of life.
    fn is_alive(&self, now: Instant) -> bool {
        let has_fresh_sign_of_life = self
            .last_sign_of_life_at
            .is_some_and(|at| now - at <= PONG_FRESH);
        // On a slow line, a pong waits behind sync answers.
        let is_pong_delayed = self.last_sign_of_life_at.is_some() && self.is_transferring(now);

        !self.connections.is_empty()
            && self.status.is_some()
            && (has_fresh_sign_of_life || is_pong_delayed)
    }

    fn is_transferring(&self, now: Instant) -> bool {
        self.connections
            .iter()
            .any(|connection| connection.is_transferring(now))
    }

    /// Returns whether the peer is to be dialled, provided that no dial is in progress.
    fn is_dial_due(&self, now: Instant) -> bool {
        let is_given_up =
            self.may_be_gone_for_good && self.consecutive_failed_dials >= MAX_OPTIONAL_PEER_DIALS;

        self.is_allowed
            && self.connections.is_empty()
            && self.dial_due_at <= now
            && !is_given_up
            && !self.score.is_banned(now)
    }

    /// Doubles the back-off, within its bounds, and postpones the next dial accordingly.
    fn back_off(&mut self, now: Instant, jitter: u64) {
        let pause = (self.dial_backoff * 2).clamp(DIAL_BACKOFF_MIN, DIAL_BACKOFF_MAX);
        self.dial_backoff = pause;

        // Add up to a quarter, so that two nodes do not dial each other in lockstep.
        let extra = pause.mul_f64((jitter % 1_000) as f64 / 4_000.0);
        self.dial_due_at = self.dial_due_at.max(now + pause + extra);
    }
}

/// A change that is reported to the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerChange {
    Connected(PublicKey),
    Disconnected(PublicKey),
}

/// The state of all peers.
pub(crate) struct Peers {
    own_key: PublicKey,
    by_key: BTreeMap<PublicKey, Peer>,
    /// `None` until the validators are set. Until then, every allowed peer counts as a validator.
    validators: Option<BTreeSet<PublicKey>>,
    /// The state of the random number generator for the jitter of dials.
    dial_jitter_rng_state: u64,
    is_peer_book_dirty: bool,
    /// Whether a [`PeerInfo`] may have changed since the last call of [`Self::take_infos`].
    has_peer_info_changed: bool,
}

impl Peers {
    /// Creates the state from the peer book, which holds the addresses that an earlier run saved.
    /// No peer is allowed yet.
    pub(crate) fn new(own_key: PublicKey, now: Instant, seed: u64, book: Book) -> Self {
        let mut peers = Self {
            own_key,
            by_key: BTreeMap::new(),
            validators: None,
            dial_jitter_rng_state: seed,
            is_peer_book_dirty: false,
            has_peer_info_changed: true,
        };

        for entry in book.into_peers() {
            if entry.public_key != own_key {
                let peer = peers
                    .by_key
                    .entry(entry.public_key)
                    .or_insert_with(|| Peer::new(now));
                peer.last_status_unix_s = entry.last_connected_unix_s;
                peer.learned_addresses = parse_addresses(&entry.public_key, &entry.addresses);
            }
        }
        peers
    }

    /// Replaces the allow list. Returns the added and the removed peers.
    pub(crate) fn set_allowed(
        &mut self,
        now: Instant,
        list: &BTreeMap<PublicKey, Vec<String>>,
    ) -> (Vec<PublicKey>, Vec<PublicKey>) {
        if list.len() > MAX_ALLOWED_PEERS {
            tracing::warn!(
                listed = list.len(),
                max = MAX_ALLOWED_PEERS,
                "the allow list is too long; ignoring the rest"
            );
        }
        let list: BTreeMap<_, _> = list
            .iter()
            .filter(|(key, _)| **key != self.own_key)
            .take(MAX_ALLOWED_PEERS)
            .collect();

        let mut removed = Vec::new();
        for (key, peer) in &mut self.by_key {
            if peer.is_allowed && !list.contains_key(key) {
                peer.is_allowed = false;
                removed.push(*key);
            }
        }

        let mut added = Vec::new();
        for (key, addresses) in list {
            let peer = self.by_key.entry(*key).or_insert_with(|| Peer::new(now));
            let configured_addresses = parse_addresses(key, addresses);
            if !peer.is_allowed || peer.configured_addresses != configured_addresses {
                // The peer or its addresses are new, so dial without waiting for the back-off.
                peer.dial_due_at = now;
                peer.dial_backoff = Duration::ZERO;
                peer.consecutive_closes_before_status = 0;
                peer.consecutive_failed_dials = 0;
                self.is_peer_book_dirty = true;
            }
            peer.configured_addresses = configured_addresses;
            if !peer.is_allowed {
                peer.is_allowed = true;
                added.push(*key);
            }
        }

        // While there is room, keep former peers that are not on the list, for their addresses.
        let has_room = self.by_key.len() <= MAX_ALLOWED_PEERS + MAX_BOOK_PEERS;
        self.by_key.retain(|_, peer| {
            let was_ever_connected = peer.last_status_unix_s > 0;
            peer.is_allowed || !peer.connections.is_empty() || (has_room && was_ever_connected)
        });

        self.has_peer_info_changed = true;
        (added, removed)
    }

    /// Replaces the peers that are dialled only [`MAX_OPTIONAL_PEER_DIALS`] times in a row.
    pub(crate) fn set_optional(&mut self, keys: &BTreeSet<PublicKey>) {
        for (key, peer) in &mut self.by_key {
            peer.may_be_gone_for_good = keys.contains(key);
        }
    }

    /// Replaces the peers that this node's messages must reach.
    pub(crate) fn set_validators(&mut self, keys: BTreeSet<PublicKey>) {
        self.validators = Some(keys);
    }

    fn is_validator(&self, key: &PublicKey) -> bool {
        self.validators
            .as_ref()
            .is_none_or(|keys| keys.contains(key))
    }

    /// Returns the validators on the allow list, without this node.
    fn allowed_validators(&self) -> impl Iterator<Item = &Peer> {
        self.by_key
            .iter()
            .filter_map(|(key, peer)| (peer.is_allowed && self.is_validator(key)).then_some(peer))
    }

    /// Returns whether the peer may connect now.
    pub(crate) fn is_admitted(&self, now: Instant, key: &PublicKey) -> bool {
        self.by_key
            .get(key)
            .is_some_and(|peer| peer.is_allowed && !peer.score.is_banned(now))
    }

    /// Stores the addresses that a peer advertises, or that were found for it. They replace earlier
    /// ones.
    pub(crate) fn learn(&mut self, key: &PublicKey, addresses: impl Iterator<Item = Multiaddr>) {
        if let Some(peer) = self.by_key.get_mut(key).filter(|peer| peer.is_allowed) {
            let addresses: Vec<_> = addresses
                .filter_map(|address| strip_peer_id(key, address))
                .filter(|address| !is_unspecified(address))
                .take(MAX_ADDRESSES_PER_PEER)
                .collect();
            if !addresses.is_empty() && peer.learned_addresses != addresses {
                peer.learned_addresses = addresses;
                self.is_peer_book_dirty = true;
                self.has_peer_info_changed = true;
            }
        }
    }

    /// Stores an address that a third node has reported for a peer, unless an address of the peer
    /// has been learned already.
    pub(crate) fn learn_second_hand(&mut self, key: &PublicKey, address: Multiaddr) {
        let has_no_learned_address = self
            .by_key
            .get(key)
            .is_some_and(|peer| peer.learned_addresses.is_empty());
        if has_no_learned_address {
            self.learn(key, std::iter::once(address));
        }
    }

    /// Returns the peers to dial now, with their addresses, and marks them as being dialled.
    ///
    /// Validators come first, because a closed connection counts as evidence that a validator has
    /// exited only after a redial.
    pub(crate) fn take_due_dials(&mut self, now: Instant) -> Vec<(PublicKey, Vec<Multiaddr>)> {
        let mut free_observer_slots = MAX_OBSERVER_DIALS;
        let mut due_peers = Vec::new();
        for (key, peer) in &self.by_key {
            let is_observer = !self.is_validator(key);
            if peer.is_dialling {
                free_observer_slots = free_observer_slots.saturating_sub(usize::from(is_observer));
            } else if peer.is_dial_due(now) {
                due_peers.push((is_observer.then_some(peer.dial_due_at), *key));
            }
        }

        // Validators (`None`) sort first. Observers follow, the longest overdue first, so that
        // observers that never answer do not keep all the slots.
        due_peers.sort_unstable();

        let mut dials = Vec::new();
        for (observer_due_at, key) in due_peers {
            let is_observer = observer_due_at.is_some();
            if dials.len() == MAX_DIALS_PER_TICK || (is_observer && free_observer_slots == 0) {
                break;
            }
            let Some(peer) = self.by_key.get_mut(&key) else {
                continue;
            };
            let addresses = peer.addresses();
            if addresses.is_empty() {
                continue;
            }

            free_observer_slots -= usize::from(is_observer);
            peer.is_dialling = true;
            if !peer.is_redialled_since_close {
                // The first redial makes the time of the close visible in `PeerInfo`.
                peer.is_redialled_since_close = true;
                self.has_peer_info_changed = true;
            }
            dials.push((key, addresses));
        }
        dials
    }

    /// Records that a dial failed, or was not started.
    pub(crate) fn dial_failed(&mut self, now: Instant, key: &PublicKey) {
        let jitter = self.next_jitter();
        if let Some(peer) = self.by_key.get_mut(key) {
            peer.is_dialling = false;
            peer.consecutive_failed_dials = peer.consecutive_failed_dials.saturating_add(1);
            peer.back_off(now, jitter);
        }
    }

    /// Records an established connection. `address` is the peer's address, if this node dialled.
    pub(crate) fn connected(
        &mut self,
        now: Instant,
        key: &PublicKey,
        id: ConnectionId,
        address: Option<Multiaddr>,
    ) {
        let peer = self.by_key.entry(*key).or_insert_with(|| Peer::new(now));
        if peer.connections.is_empty() && !peer.is_status_request_open {
            // The dialling side starts the status exchange, and the accepting side waits for it.
            let pause = if address.is_some() {
                Duration::ZERO
            } else {
                STATUS_DELAY
            };
            peer.status_due_at = now + pause;
        }

        peer.connections.push(Connection::new(id, now));
        peer.closed_by_peer_at = None;
        peer.is_dialling = false;
        peer.consecutive_failed_dials = 0;
        if let Some(address) = address.and_then(|address| strip_peer_id(key, address)) {
            peer.last_working_address = Some(address);
        }
        self.has_peer_info_changed = true;
    }

    /// Records that a connection was closed.
    pub(crate) fn disconnected(&mut self, now: Instant, key: &PublicKey, id: ConnectionId) {
        let jitter = self.next_jitter();
        let Some(peer) = self.by_key.get_mut(key) else {
            return;
        };
        let is_known = peer.connections.iter().any(|open| open.id == id);
        if !is_known {
            return;
        }

        peer.connections.retain(|open| open.id != id);
        if peer.connections.is_empty() {
            // A peer that sent no status has most likely not admitted this node yet. Keep the
            // back-off from growing for a while.
            if peer.status.is_none() && peer.consecutive_closes_before_status < FLAT_DIALS {
                peer.consecutive_closes_before_status += 1;
                peer.dial_backoff = Duration::ZERO;
            }

            peer.rtt = None;
            peer.last_sign_of_life_at = None;
            peer.status = None;
            peer.last_sent_status = None;
            peer.is_subscribed_to_consensus = false;
            peer.back_off(now, jitter);
        }
        self.has_peer_info_changed = true;
    }

    /// Records that the other end closed a connection, or that the connection broke.
    pub(crate) fn closed_by_peer(&mut self, now: Instant, key: &PublicKey, id: ConnectionId) {
        // The close is evidence that the peer has exited only if this was its last connection, and
        // was working until just now. Otherwise the connection may merely have timed out.
        if let Some(peer) = self.by_key.get_mut(key)
            && matches!(&peer.connections[..], [last] if last.id == id)
            && peer
                .last_sign_of_life_at
                .is_some_and(|at| now - at <= PONG_BEFORE_CLOSE)
        {
            peer.closed_by_peer_at = Some(now);
            peer.is_redialled_since_close = false;
        }

        self.disconnected(now, key, id);
    }

    /// Returns the counter for the bytes of sync answers to and from a peer.
    pub(crate) fn sync_bytes(&self, key: &PublicKey) -> Option<ByteCounter> {
        self.by_key.get(key).map(|peer| peer.sync_bytes.clone())
    }

    /// Records which peers' sync answers have moved since the last call.
    pub(crate) fn note_transfers(&mut self, now: Instant) {
        for peer in self.by_key.values_mut() {
            let total = peer.sync_bytes.total();
            if total == peer.sync_bytes_at_last_check {
                continue;
            }

            peer.sync_bytes_at_last_check = total;
            for open in &mut peer.connections {
                open.record_transfer(now);
            }
        }
    }

    /// Returns whether sync answers have lately moved to or from a peer.
    pub(crate) fn is_transferring(&self, now: Instant, key: &PublicKey) -> bool {
        self.by_key
            .get(key)
            .is_some_and(|peer| peer.is_transferring(now))
    }

    /// Returns the connections whose sign of life is overdue. They count as closed from this call
    /// on, because closing a dead connection may take minutes.
    pub(crate) fn take_overdue(&mut self, now: Instant) -> Vec<ConnectionId> {
        let overdue: Vec<(PublicKey, ConnectionId)> = self
            .by_key
            .iter()
            .flat_map(|(key, peer)| peer.connections.iter().map(move |open| (key, open)))
            .filter(|(_, open)| open.overdue_at() <= now)
            .map(|(key, open)| (*key, open.id))
            .collect();

        for (key, id) in &overdue {
            self.disconnected(now, key, *id);
        }
        overdue.into_iter().map(|(_, id)| id).collect()
    }

    /// Records the loss of all connections and dials, and schedules immediate dials of all peers.
    pub(crate) fn all_disconnected(&mut self, now: Instant) {
        let connections: Vec<(PublicKey, ConnectionId)> = self
            .by_key
            .iter()
            .flat_map(|(key, peer)| peer.connections.iter().map(move |open| (*key, open.id)))
            .collect();
        for (key, id) in connections {
            self.disconnected(now, &key, id);
        }

        for peer in self.by_key.values_mut() {
            peer.is_dialling = false;
            peer.is_status_request_open = false;
            peer.dial_backoff = Duration::ZERO;
            peer.consecutive_closes_before_status = 0;
            peer.dial_due_at = now;
        }
    }

    /// Resets the back-off of a peer whose connections this node is about to close, so that the
    /// peer is dialled again after the shortest pause.
    pub(crate) fn dial_soon(&mut self, key: &PublicKey) {
        if let Some(peer) = self.by_key.get_mut(key) {
            peer.dial_backoff = Duration::ZERO;
        }
    }

    /// Returns the number of validators on the allow list, without this node.
    pub(crate) fn validator_count(&self) -> usize {
        self.allowed_validators().count()
    }

    /// Returns whether a peer is an allowed validator with a connection that does not count as
    /// dead.
    pub(crate) fn reaches_validator(&self, key: &PublicKey) -> bool {
        self.by_key.get(key).is_some_and(|peer| {
            self.is_validator(key) && peer.is_allowed && !peer.connections.is_empty()
        })
    }

    /// Returns whether every connection to a validator has just shown a sign of life.
    pub(crate) fn hears_all_validators(&self, now: Instant) -> bool {
        self.allowed_validators()
            .flat_map(|peer| &peer.connections)
            .all(|connection| now <= connection.alive_at() + DOUBTED_AFTER)
    }

    /// Returns the peers that may connect now.
    pub(crate) fn all_admitted(&self, now: Instant) -> Vec<PublicKey> {
        self.by_key
            .keys()
            .filter(|key| self.is_admitted(now, key))
            .copied()
            .collect()
    }

    /// Records a pong.
    pub(crate) fn pong(
        &mut self,
        now: Instant,
        key: &PublicKey,
        connection: ConnectionId,
        rtt: Duration,
    ) {
        if let Some(open) = self.connection_mut(key, connection) {
            open.record_pong(now);
        }
        if let Some(peer) = self.by_key.get_mut(key) {
            peer.rtt = Some(rtt);
            peer.last_sign_of_life_at = Some(now);
            self.has_peer_info_changed = true;
        }
    }

    /// Records that the stream of a ping failed.
    pub(crate) fn ping_failed(&mut self, now: Instant, key: &PublicKey, connection: ConnectionId) {
        if let Some(open) = self.connection_mut(key, connection) {
            open.ping_failed(now);
        }
    }

    /// Records a heartbeat of a peer as a sign of life. Gossip does not name the connection that a
    /// message came on, so the heartbeat is ignored if the peer has several.
    pub(crate) fn heartbeat(&mut self, read_at: Instant, key: &PublicKey) {
        if let Some(peer) = self.by_key.get_mut(key)
            && let [only_connection] = &mut peer.connections[..]
            && only_connection.record_heartbeat(read_at)
        {
            peer.last_sign_of_life_at = Some(read_at);
        }
    }

    /// Records which process is at the other end of a connection.
    pub(crate) fn set_process(
        &mut self,
        key: &PublicKey,
        connection: ConnectionId,
        process: ProcessId,
    ) {
        if let Some(open) = self.connection_mut(key, connection) {
            open.remote_process = Some(process);
        }
    }

    /// Returns the connections that duplicate another connection. They count as closed from this
    /// call on.
    pub(crate) fn take_duplicates(&mut self, now: Instant) -> Vec<ConnectionId> {
        // Only the side with the lower key chooses. Otherwise each side might close a different
        // connection, and none would be left.
        let mut duplicates = Vec::new();
        for (key, peer) in self.by_key.range(self.own_key..) {
            if let [older, newer] = &peer.connections[..]
                && newer.duplicates(older, now)
            {
                duplicates.push((*key, newer.id));
            }
        }

        for (key, id) in &duplicates {
            self.disconnected(now, key, *id);
        }
        duplicates.into_iter().map(|(_, id)| id).collect()
    }

    /// Returns the connections to ping now, and marks their pings as in progress.
    pub(crate) fn take_due_pings(&mut self, now: Instant) -> Vec<(PublicKey, ConnectionId)> {
        let mut due = Vec::new();
        for (key, peer) in &mut self.by_key {
            for open in &mut peer.connections {
                if open.take_ping(now) {
                    due.push((*key, open.id));
                }
            }
        }
        due
    }

    fn connection_mut(&mut self, key: &PublicKey, id: ConnectionId) -> Option<&mut Connection> {
        let connections = &mut self.by_key.get_mut(key)?.connections;
        connections.iter_mut().find(|open| open.id == id)
    }

    /// Records that a peer subscribed to consensus gossip or unsubscribed.
    pub(crate) fn set_subscribed(&mut self, key: &PublicKey, is_subscribed: bool) {
        if let Some(peer) = self.by_key.get_mut(key) {
            peer.is_subscribed_to_consensus = is_subscribed;
            self.has_peer_info_changed = true;
        }
    }

    /// Returns the peers with which to exchange statuses now, and marks those requests as open.
    /// `own_status` returns this node's status for a peer.
    pub(crate) fn take_due_statuses(
        &mut self,
        now: Instant,
        own_status: impl Fn(&PublicKey) -> PeerStatus,
    ) -> Vec<PublicKey> {
        let mut due = Vec::new();
        for (key, peer) in &mut self.by_key {
            let may_ask = !peer.connections.is_empty() && !peer.is_status_request_open;
            let is_due = peer.status_due_at <= now;
            if may_ask && is_due && !peer.is_up_to_date(now, || own_status(key)) {
                peer.is_status_request_open = true;
                due.push(*key);
            }
        }
        due
    }

    /// Returns whether this node can promise to push changes of its status to a peer.
    ///
    /// Two connections may lead to two processes with the same key, and a push reaches only one of
    /// them. Each process must keep asking, in order to discover the votes of the other.
    pub(crate) fn can_push(&self, key: &PublicKey) -> bool {
        self.by_key
            .get(key)
            .is_some_and(|peer| peer.connections.len() == 1)
    }

    /// Returns whether a peer holds a promise to push that this node can no longer keep.
    pub(crate) fn must_withdraw_push(&self, key: &PublicKey) -> bool {
        !self.can_push(key)
            && self
                .by_key
                .get(key)
                .is_some_and(|peer| peer.last_sent_status.is_some())
    }

    /// Records the status that this node sends to a peer.
    pub(crate) fn status_sent(&mut self, key: &PublicKey, status: PeerStatus) {
        let sent = self.can_push(key).then_some(status);
        if let Some(peer) = self.by_key.get_mut(key) {
            peer.last_sent_status = sent;
        }
    }

    /// Records whether the last status of a peer holds until the peer pushes another.
    pub(crate) fn set_promised_to_push(&mut self, key: &PublicKey, pushes: bool) {
        if let Some(peer) = self.by_key.get_mut(key) {
            peer.has_promised_to_push = pushes;
        }
    }

    /// Schedules an immediate status exchange with all peers.
    pub(crate) fn ask_all(&mut self, now: Instant) {
        for peer in self.by_key.values_mut() {
            peer.status_due_at = peer.status_due_at.min(now);
            peer.has_promised_to_push = false;
        }
    }

    /// Records the end of a status exchange that this node started. If no status is recorded next,
    /// the exchange is retried soon.
    pub(crate) fn status_request_ended(&mut self, now: Instant, key: &PublicKey) {
        if let Some(peer) = self.by_key.get_mut(key) {
            peer.is_status_request_open = false;
            peer.status_due_at = peer.status_due_at.max(now + STATUS_DELAY);
            // Makes the service reset its timer, because the next check may be due sooner.
            self.has_peer_info_changed = true;
            peer.has_promised_to_push = false;
        }
    }

    /// Records a status of a peer, from its request or its answer.
    pub(crate) fn status_received(
        &mut self,
        now: Instant,
        now_s: u64,
        key: &PublicKey,
        status: PeerStatus,
    ) {
        if let Some(peer) = self.by_key.get_mut(key) {
            if peer.connections.is_empty() {
                return;
            }

            peer.status = Some((status, now));
            peer.status_due_at = now + STATUS_INTERVAL;
            peer.dial_backoff = Duration::ZERO;
            peer.consecutive_closes_before_status = 0;

            let is_first_contact = peer.last_status_unix_s == 0;
            self.is_peer_book_dirty |= is_first_contact;
            peer.last_status_unix_s = now_s;
            self.has_peer_info_changed = true;
        }
    }

    /// Returns when to check the timers next. That is within [`STATUS_INTERVAL`] of the last check,
    /// because this node's status changes without notice.
    pub(crate) fn next_check(&self, last_check: Instant) -> Instant {
        let mut earliest = last_check + STATUS_INTERVAL;
        for (key, peer) in &self.by_key {
            let is_missing = peer.is_allowed && peer.connections.is_empty();
            if peer.is_status_request_open || is_missing {
                return last_check + TICK;
            }

            let overdue_times = peer.connections.iter().map(Connection::overdue_at);
            let ping_times = peer.connections.iter().filter_map(Connection::ping_due);
            let stale_at = peer.last_sign_of_life_at.map(|at| at + PONG_FRESH);

            // A status exchange is due on both sides at the same time. The side with the higher key
            // waits, so that their requests do not cross.
            let status_delay = if self.own_key > *key {
                TICK
            } else {
                Duration::ZERO
            };
            let status_at =
                (peer.status_due_at > last_check).then_some(peer.status_due_at + status_delay);

            earliest = overdue_times
                .chain(ping_times)
                .chain(stale_at)
                .chain(status_at)
                .fold(earliest, Instant::min);
        }
        earliest.max(last_check + TICK)
    }

    /// Returns the peers that were connected or disconnected since the last call.
    pub(crate) fn take_changes(&mut self, now: Instant) -> Vec<PeerChange> {
        let mut changes = Vec::new();
        for (key, peer) in &mut self.by_key {
            let is_alive = peer.is_alive(now);
            if is_alive != peer.is_reported_connected {
                peer.is_reported_connected = is_alive;
                self.has_peer_info_changed = true;
                changes.push(if is_alive {
                    PeerChange::Connected(*key)
                } else {
                    PeerChange::Disconnected(*key)
                });
            }
        }
        changes
    }

    /// Counts a message against the peer's rate limits. Returns `false` if the peer exceeds them.
    pub(crate) fn take_allowance(
        &mut self,
        now: Instant,
        key: &PublicKey,
        traffic: TrafficKind,
        bytes: usize,
    ) -> bool {
        self.by_key.get_mut(key).is_none_or(|peer| match traffic {
            TrafficKind::Consensus => peer.consensus_limits.take(now, bytes),
            TrafficKind::Transactions => peer.transaction_limits.take(now, bytes),
            TrafficKind::Records => peer.record_limits.take(now, bytes),
            TrafficKind::Request => peer.request_limit.take(now, 1.0),
        })
    }

    /// Charges a fault. Returns the duration of the ban, if the peer is banned for it.
    pub(crate) fn charge(
        &mut self,
        now: Instant,
        key: &PublicKey,
        fault: PeerFault,
    ) -> Option<Duration> {
        let peer = self.by_key.get_mut(key)?;
        let ban = peer.score.charge(now, fault)?;
        peer.dial_due_at = now + ban;
        self.has_peer_info_changed = true;
        Some(ban)
    }

    /// Returns the public information about all peers, if it changed since the last call.
    pub(crate) fn take_infos(&mut self, now: Instant) -> Option<Vec<PeerInfo>> {
        if !std::mem::take(&mut self.has_peer_info_changed) {
            return None;
        }

        let visible_peers = self
            .by_key
            .iter()
            .filter(|(_, peer)| peer.is_allowed || !peer.connections.is_empty());
        let info = |(key, peer): (&PublicKey, &Peer)| PeerInfo {
            key: *key,
            addresses: peer.addresses().iter().map(Multiaddr::to_string).collect(),
            is_connected: peer.is_reported_connected,
            is_subscribed_to_consensus: peer.is_subscribed_to_consensus,
            is_banned: peer.score.is_banned(now),
            rtt: peer.rtt,
            last_alive_at: peer.last_sign_of_life_at,
            status: peer.status.as_ref().map(|(status, _)| status.clone()),
            status_received_at: peer.status.as_ref().map(|(_, at)| *at),
            closed_by_peer_at: peer
                .closed_by_peer_at
                .filter(|_| peer.is_redialled_since_close),
        };
        Some(visible_peers.map(info).collect())
    }

    /// Returns the book, if it changed since the last call.
    pub(crate) fn take_book(&mut self) -> Option<Book> {
        if !std::mem::take(&mut self.is_peer_book_dirty) {
            return None;
        }
        Some(self.book())
    }

    /// Returns the current book.
    pub(crate) fn book(&self) -> Book {
        let entry = |(key, peer): (&PublicKey, &Peer)| BookPeer {
            public_key: *key,
            addresses: peer
                .addresses()
                .iter()
                .take(MAX_ADDRESSES_PER_PEER)
                .map(Multiaddr::to_string)
                .collect(),
            last_connected_unix_s: peer.last_status_unix_s,
        };
        let allowed_peers = self.by_key.iter().filter(|(_, peer)| peer.is_allowed);
        Book::new(allowed_peers.map(entry).collect())
    }

    /// Returns the next pseudo-random number (SplitMix64).
    fn next_jitter(&mut self) -> u64 {
        self.dial_jitter_rng_state = self
            .dial_jitter_rng_state
            .wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.dial_jitter_rng_state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

/// Parses up to [`MAX_ADDRESSES_PER_PEER`] addresses of a peer, and warns about unusable ones.
fn parse_addresses(key: &PublicKey, addresses: &[String]) -> Vec<Multiaddr> {
    let parsed = addresses.iter().filter_map(|text| {
        let address = parse_peer_address(key, text);
        if address.is_none() {
            tracing::warn!(peer = %key, address = text, "ignoring an unusable address of this peer");
        }
        address
    });
    parsed.take(MAX_ADDRESSES_PER_PEER).collect()
}

#[cfg(test)]
mod tests;
