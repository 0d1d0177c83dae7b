//! The state of each peer: admission, addresses, dials and liveness. Pure: `now` and the seed of the
//! jitter are arguments, and the service performs what is returned.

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
    identity::{address_of, is_unspecified, strip_peer},
    limits::{
        CONSENSUS_BYTES_PER_S, CONSENSUS_MESSAGES_PER_S, DIAL_BACKOFF_MAX, DIAL_BACKOFF_MIN,
        DOUBTED_AFTER, FLAT_DIALS, MAX_ADDRESSES_PER_PEER, MAX_ALLOWED_PEERS, MAX_BOOK_PEERS,
        MAX_DIALS_PER_TICK, MAX_PENDING_OUTGOING, PONG_BEFORE_CLOSE, PONG_FRESH,
        RECORD_BYTES_PER_S, RECORD_MESSAGES_PER_S, REQUESTS_PER_S, STATUS_DELAY, STATUS_INTERVAL,
        STATUS_TTL, TICK, TRANSACTION_BYTES_PER_S, TRANSACTION_MESSAGES_PER_S,
    },
    score::{Fault, Rate, Score},
    speed::ByteCounter,
};

/// Failed dials in a row after which a peer that may be gone for good is left to dial this node.
const OPTIONAL_DIALS: u32 = 10;
/// Most dials under way to peers that are not validators. A dial to a machine that is off lasts until its timeout, and must
/// leave room for those to validators.
const MAX_OBSERVER_DIALS: usize = MAX_PENDING_OUTGOING as usize / 2;

/// Kinds of traffic with a rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    Consensus,
    Transactions,
    Records,
    Request,
}

/// Everything known of one peer.
struct Peer {
    allowed: bool,
    /// Addresses from the allow list: membership, registry.
    given: Vec<Multiaddr>,
    /// Addresses from the peer's identify message, from the peer book, or from Kademlia.
    learned: Vec<Multiaddr>,
    /// The address under which it was last reached.
    good: Option<Multiaddr>,
    /// Open connections, the oldest first.
    connections: Vec<Connection>,
    last_connected_s: u64,
    rtt: Option<Duration>,
    /// The last pong, or a later heartbeat that counts as one.
    last_pong: Option<Instant>,
    /// Bytes of sync answers to and from the peer, and their number at the last check.
    sync_bytes: ByteCounter,
    checked_sync_bytes: u64,
    status: Option<(PeerStatus, Instant)>,
    status_due: Instant,
    status_open: bool,
    /// This node's last status to the peer, if it came with the promise to push changes.
    sent: Option<PeerStatus>,
    /// Whether the peer made that promise, and nothing has called for an exchange since.
    pushes: bool,
    /// Whether its subscription to consensus gossip has arrived.
    subscribed: bool,
    /// Whether the node was notified that the peer is connected.
    announced: bool,
    dialling: bool,
    /// When the peer closed its last working connection, unless there was another one since.
    closed_at: Option<Instant>,
    /// Whether the peer was dialled since then.
    redialled: bool,
    backoff: Duration,
    /// Connections in a row that ended without a status.
    refusals: u32,
    dial_due: Instant,
    /// Whether it may be gone for good.
    is_optional: bool,
    /// Failed dials in a row.
    failed_dials: u32,
    score: Score,
    consensus: [Rate; 2],
    transactions: [Rate; 2],
    records: [Rate; 2],
    requests: Rate,
}

impl Peer {
    fn new(now: Instant) -> Self {
        Self {
            allowed: false,
            given: Vec::new(),
            learned: Vec::new(),
            good: None,
            connections: Vec::new(),
            last_connected_s: 0,
            rtt: None,
            last_pong: None,
            sync_bytes: ByteCounter::default(),
            checked_sync_bytes: 0,
            status: None,
            status_due: now,
            status_open: false,
            sent: None,
            pushes: false,
            subscribed: false,
            announced: false,
            dialling: false,
            closed_at: None,
            redialled: false,
            backoff: Duration::ZERO,
            refusals: 0,
            dial_due: now,
            is_optional: false,
            failed_dials: 0,
            score: Score::default(),
            consensus: [
                Rate::new(now, CONSENSUS_MESSAGES_PER_S),
                Rate::new(now, CONSENSUS_BYTES_PER_S),
            ],
            transactions: [
                Rate::new(now, TRANSACTION_MESSAGES_PER_S),
                Rate::new(now, TRANSACTION_BYTES_PER_S),
            ],
            records: [
                Rate::new(now, RECORD_MESSAGES_PER_S),
                Rate::new(now, RECORD_BYTES_PER_S),
            ],
            requests: Rate::new(now, REQUESTS_PER_S),
        }
    }

    fn addresses(&self) -> Vec<Multiaddr> {
        let mut all: Vec<Multiaddr> = Vec::new();
        for address in self.good.iter().chain(&self.given).chain(&self.learned) {
            if !all.contains(address) {
                all.push(address.clone());
            }
        }
        all
    }

    /// Returns whether an exchange would bring neither side anything new.
    fn is_up_to_date(&self, now: Instant, own: impl FnOnce() -> PeerStatus) -> bool {
        let (Some(sent), Some((status, at))) = (&self.sent, &self.status) else {
            return false;
        };
        // Sync relies on repeated claims while one side is behind.
        self.pushes && status.height == sent.height && now < *at + STATUS_TTL && own() == *sent
    }

    fn alive(&self, now: Instant) -> bool {
        let pong = self.last_pong.is_some_and(|at| now - at <= PONG_FRESH);
        let is_pong_delayed = self.last_pong.is_some() && self.is_transferring(now);
        !self.connections.is_empty() && self.status.is_some() && (pong || is_pong_delayed)
    }

    fn is_transferring(&self, now: Instant) -> bool {
        self.connections
            .iter()
            .any(|open| open.is_transferring(now))
    }
}

/// A change that is reported to the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerChange {
    Connected(PublicKey),
    Disconnected(PublicKey),
}

/// All peers.
pub(crate) struct Peers {
    own: PublicKey,
    map: BTreeMap<PublicKey, Peer>,
    /// Until they are named, every allowed peer counts as a validator.
    validators: Option<BTreeSet<PublicKey>>,
    jitter: u64,
    book_dirty: bool,
    /// Whether anything of [`PeerInfo`] changed since it was last asked for.
    changed: bool,
}

impl Peers {
    /// Creates the state from the peers of a book, none of which is allowed yet.
    pub(crate) fn new(own: PublicKey, now: Instant, seed: u64, book: Book) -> Self {
        let mut peers = Self {
            own,
            map: BTreeMap::new(),
            validators: None,
            jitter: seed,
            book_dirty: false,
            changed: true,
        };
        for entry in book.into_peers() {
            if entry.public_key != own {
                let peer = peers
                    .map
                    .entry(entry.public_key)
                    .or_insert_with(|| Peer::new(now));
                peer.last_connected_s = entry.last_connected_s;
                peer.learned = parse(&entry.public_key, &entry.addresses);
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
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        if list.len() > MAX_ALLOWED_PEERS {
            tracing::warn!(
                listed = list.len(),
                max = MAX_ALLOWED_PEERS,
                "the allow list is too long; ignoring the rest"
            );
        }
        let list: BTreeMap<_, _> = list
            .iter()
            .filter(|(key, _)| **key != self.own)
            .take(MAX_ALLOWED_PEERS)
            .collect();
        for (key, peer) in &mut self.map {
            if peer.allowed && !list.contains_key(key) {
                peer.allowed = false;
                removed.push(*key);
            }
        }
        for (key, addresses) in list {
            let peer = self.map.entry(*key).or_insert_with(|| Peer::new(now));
            let given = parse(key, addresses);
            if !peer.allowed || peer.given != given {
                // A new address may work: dial at once.
                peer.dial_due = now;
                peer.backoff = Duration::ZERO;
                peer.refusals = 0;
                peer.failed_dials = 0;
                self.book_dirty = true;
            }
            peer.given = given;
            if !peer.allowed {
                peer.allowed = true;
                added.push(*key);
            }
        }
        // Peers that are not admitted are kept for their addresses, while there is room.
        let room = self.map.len() <= MAX_ALLOWED_PEERS + MAX_BOOK_PEERS;
        self.map.retain(|_, peer| {
            peer.allowed || !peer.connections.is_empty() || (room && peer.last_connected_s > 0)
        });
        self.changed = true;
        (added, removed)
    }

    /// Replaces the peers that are dialled only [`OPTIONAL_DIALS`] times in a row.
    pub(crate) fn set_optional(&mut self, keys: &BTreeSet<PublicKey>) {
        for (key, peer) in &mut self.map {
            peer.is_optional = keys.contains(key);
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
        let all = self.map.iter();
        all.filter_map(|(key, peer)| (peer.allowed && self.is_validator(key)).then_some(peer))
    }

    /// Returns whether the peer may connect now.
    pub(crate) fn admitted(&self, now: Instant, key: &PublicKey) -> bool {
        self.map
            .get(key)
            .is_some_and(|peer| peer.allowed && !peer.score.banned(now))
    }

    /// Stores the addresses that a peer advertises, or that were found for it. They replace earlier
    /// ones.
    pub(crate) fn learn(&mut self, key: &PublicKey, addresses: impl Iterator<Item = Multiaddr>) {
        if let Some(peer) = self.map.get_mut(key).filter(|peer| peer.allowed) {
            let addresses: Vec<_> = addresses
                .filter_map(|address| strip_peer(key, address))
                .filter(|address| !is_unspecified(address))
                .take(MAX_ADDRESSES_PER_PEER)
                .collect();
            if !addresses.is_empty() && peer.learned != addresses {
                peer.learned = addresses;
                self.book_dirty = true;
                self.changed = true;
            }
        }
    }

    /// Stores an address of a peer that came from another peer: kept only while the peer has
    /// advertised none itself.
    pub(crate) fn find(&mut self, key: &PublicKey, address: Multiaddr) {
        let unknown = self
            .map
            .get(key)
            .is_some_and(|peer| peer.learned.is_empty());
        if unknown {
            self.learn(key, std::iter::once(address));
        }
    }

    /// Returns the peers to dial now, with their addresses. Validators come first: an exit counts only after a redial.
    pub(crate) fn dials(&mut self, now: Instant) -> Vec<(PublicKey, Vec<Multiaddr>)> {
        let mut room = MAX_OBSERVER_DIALS;
        let mut due = Vec::new();
        for (key, peer) in &self.map {
            let is_observer = !self.is_validator(key);
            if peer.dialling {
                room = room.saturating_sub(usize::from(is_observer));
            } else if peer.allowed
                && peer.connections.is_empty()
                && peer.dial_due <= now
                && !(peer.is_optional && peer.failed_dials >= OPTIONAL_DIALS)
                && !peer.score.banned(now)
            {
                // Observers take turns, so that those that never answer do not keep all the room.
                due.push((is_observer.then_some(peer.dial_due), *key));
            }
        }
        due.sort_unstable();
        let mut dials = Vec::new();
        for (turn, key) in due {
            let is_observer = turn.is_some();
            if dials.len() == MAX_DIALS_PER_TICK || (is_observer && room == 0) {
                break;
            }
            let Some(peer) = self.map.get_mut(&key) else {
                continue;
            };
            let addresses = peer.addresses();
            if !addresses.is_empty() {
                room -= usize::from(is_observer);
                peer.dialling = true;
                self.changed |= !std::mem::replace(&mut peer.redialled, true);
                dials.push((key, addresses));
            }
        }
        dials
    }

    /// Records that a dial failed, or was not started.
    pub(crate) fn dial_failed(&mut self, now: Instant, key: &PublicKey) {
        let jitter = self.next_jitter();
        if let Some(peer) = self.map.get_mut(key) {
            peer.dialling = false;
            peer.failed_dials = peer.failed_dials.saturating_add(1);
            back_off(peer, now, jitter);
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
        let peer = self.map.entry(*key).or_insert_with(|| Peer::new(now));
        if peer.connections.is_empty() && !peer.status_open {
            let pause = if address.is_some() {
                Duration::ZERO
            } else {
                STATUS_DELAY
            };
            peer.status_due = now + pause;
        }
        peer.connections.push(Connection::new(id, now));
        peer.closed_at = None;
        peer.dialling = false;
        peer.failed_dials = 0;
        if let Some(address) = address.and_then(|address| strip_peer(key, address)) {
            peer.good = Some(address);
        }
        self.changed = true;
    }

    /// Records that a connection was closed.
    pub(crate) fn disconnected(&mut self, now: Instant, key: &PublicKey, id: ConnectionId) {
        let jitter = self.next_jitter();
        let known = |open: &Connection| open.id == id;
        if let Some(peer) = self
            .map
            .get_mut(key)
            .filter(|peer| peer.connections.iter().any(known))
        {
            peer.connections.retain(|open| open.id != id);
            if peer.connections.is_empty() {
                if peer.status.is_none() && peer.refusals < FLAT_DIALS {
                    peer.refusals += 1;
                    peer.backoff = Duration::ZERO;
                }
                peer.rtt = None;
                peer.last_pong = None;
                peer.status = None;
                peer.sent = None;
                peer.subscribed = false;
                back_off(peer, now, jitter);
            }
            self.changed = true;
        }
    }

    /// Records that the other end closed a connection, or that it broke.
    pub(crate) fn closed_by_peer(&mut self, now: Instant, key: &PublicKey, id: ConnectionId) {
        if let Some(peer) = self.map.get_mut(key)
            && matches!(&peer.connections[..], [last] if last.id == id)
            && peer
                .last_pong
                .is_some_and(|at| now - at <= PONG_BEFORE_CLOSE)
        {
            (peer.closed_at, peer.redialled) = (Some(now), false);
        }
        self.disconnected(now, key, id);
    }

    /// Returns the counter for the bytes of sync answers to and from a peer.
    pub(crate) fn sync_bytes(&self, key: &PublicKey) -> Option<ByteCounter> {
        self.map.get(key).map(|peer| peer.sync_bytes.clone())
    }

    /// Records which peers' sync answers have moved since the last call.
    pub(crate) fn note_transfers(&mut self, now: Instant) {
        for peer in self.map.values_mut() {
            let total = peer.sync_bytes.total();
            if total == peer.checked_sync_bytes {
                continue;
            }

            peer.checked_sync_bytes = total;
            for open in &mut peer.connections {
                open.transferred(now);
            }
        }
    }

    /// Returns whether sync answers have lately moved to or from a peer.
    pub(crate) fn is_transferring(&self, now: Instant, key: &PublicKey) -> bool {
        self.map
            .get(key)
            .is_some_and(|peer| peer.is_transferring(now))
    }

    /// Returns the connections without a sign of life. They count as closed from now on: closing a dead one may
    /// take minutes.
    pub(crate) fn take_overdue(&mut self, now: Instant) -> Vec<ConnectionId> {
        let all = self.map.iter();
        let dead: Vec<(PublicKey, ConnectionId)> = all
            .flat_map(|(key, peer)| peer.connections.iter().map(move |open| (key, open)))
            .filter(|(_, open)| open.overdue_at() <= now)
            .map(|(key, open)| (*key, open.id))
            .collect();
        for (key, id) in &dead {
            self.disconnected(now, key, *id);
        }
        dead.into_iter().map(|(_, id)| id).collect()
    }

    /// Records the loss of all connections and dials: all peers are dialled at once.
    pub(crate) fn all_disconnected(&mut self, now: Instant) {
        let open = |(key, peer): (&PublicKey, &Peer)| {
            let connections = peer.connections.iter();
            connections.map(|open| (*key, open.id)).collect::<Vec<_>>()
        };
        let open: Vec<_> = self.map.iter().flat_map(open).collect();
        for (key, id) in open {
            self.disconnected(now, &key, id);
        }
        for peer in self.map.values_mut() {
            peer.dialling = false;
            peer.status_open = false;
            peer.backoff = Duration::ZERO;
            peer.refusals = 0;
            peer.dial_due = now;
        }
    }

    /// Schedules an immediate dial of a peer whose connections this node is about to close.
    pub(crate) fn dial_soon(&mut self, key: &PublicKey) {
        if let Some(peer) = self.map.get_mut(key) {
            peer.backoff = Duration::ZERO;
        }
    }

    /// Returns the number of validators on the allow list, without this node.
    pub(crate) fn validator_count(&self) -> usize {
        self.allowed_validators().count()
    }

    /// Returns whether a peer is one of those validators, and is connected as far as its signs of life show.
    pub(crate) fn reaches_validator(&self, key: &PublicKey) -> bool {
        let peer = self.map.get(key).filter(|_| self.is_validator(key));
        peer.is_some_and(|peer| peer.allowed && !peer.connections.is_empty())
    }

    /// Returns whether every connection to a validator has just shown a sign of life.
    pub(crate) fn hears_all(&self, now: Instant) -> bool {
        let mut all = self.allowed_validators().flat_map(|peer| &peer.connections);
        all.all(|open| now <= open.alive_at() + DOUBTED_AFTER)
    }

    /// Returns whether a peer has its heartbeats relayed when it doubts a connection. Release 0.5, whose pings name no
    /// process, relies on announcements instead.
    pub(crate) fn relays_in_doubt(&self, key: &PublicKey) -> bool {
        let is_named = |peer: &Peer| peer.connections.iter().all(|open| open.process.is_some());
        self.map.get(key).is_some_and(is_named)
    }

    /// Peers that may connect now.
    pub(crate) fn all_admitted(&self, now: Instant) -> Vec<PublicKey> {
        let keys = self.map.keys();
        keys.filter(|key| self.admitted(now, key))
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
        if let Some(open) = self.connection(key, connection) {
            open.pong(now);
        }
        if let Some(peer) = self.map.get_mut(key) {
            peer.rtt = Some(rtt);
            peer.last_pong = Some(now);
            self.changed = true;
        }
    }

    /// Records that the stream of a ping failed.
    pub(crate) fn ping_failed(&mut self, now: Instant, key: &PublicKey, connection: ConnectionId) {
        if let Some(open) = self.connection(key, connection) {
            open.ping_failed(now);
        }
    }

    /// Records a heartbeat that was read from a peer at `at`. Gossip does not name the connection, so with several it proves
    /// none.
    pub(crate) fn heartbeat(&mut self, at: Instant, key: &PublicKey) {
        if let Some(peer) = self.map.get_mut(key)
            && let [only] = &mut peer.connections[..]
            && only.heartbeat(at)
        {
            peer.last_pong = Some(at);
        }
    }

    /// Records which process is at the other end of a connection.
    pub(crate) fn named(&mut self, key: &PublicKey, connection: ConnectionId, process: ProcessId) {
        if let Some(open) = self.connection(key, connection) {
            open.process = Some(process);
        }
    }

    /// Returns the connections that duplicate another one, which count as closed from now on. Only the side with the lower key
    /// chooses: two sides might close both.
    pub(crate) fn take_duplicates(&mut self, now: Instant) -> Vec<ConnectionId> {
        let mut found = Vec::new();
        for (key, peer) in self.map.range(self.own..) {
            if let [older, newer] = &peer.connections[..]
                && newer.duplicates(older, now)
            {
                found.push((*key, newer.id));
            }
        }
        for (key, id) in &found {
            self.disconnected(now, key, *id);
        }
        found.into_iter().map(|(_, id)| id).collect()
    }

    /// Returns the connections to ping now.
    pub(crate) fn pings(&mut self, now: Instant) -> Vec<(PublicKey, ConnectionId)> {
        let mut due = Vec::new();
        for (key, peer) in &mut self.map {
            for open in &mut peer.connections {
                due.extend(open.take_ping(now).then_some((*key, open.id)));
            }
        }
        due
    }

    fn connection(&mut self, key: &PublicKey, id: ConnectionId) -> Option<&mut Connection> {
        let connections = &mut self.map.get_mut(key)?.connections;
        connections.iter_mut().find(|open| open.id == id)
    }

    /// Records that a peer subscribed to consensus gossip or unsubscribed.
    pub(crate) fn subscribed(&mut self, key: &PublicKey, subscribed: bool) {
        if let Some(peer) = self.map.get_mut(key) {
            peer.subscribed = subscribed;
            self.changed = true;
        }
    }

    /// Returns the peers with which the status is to be exchanged now. `own` returns this node's status for a peer.
    pub(crate) fn statuses(
        &mut self,
        now: Instant,
        own: impl Fn(&PublicKey) -> PeerStatus,
    ) -> Vec<PublicKey> {
        let mut due = Vec::new();
        for (key, peer) in &mut self.map {
            if !peer.connections.is_empty()
                && !peer.status_open
                && peer.status_due <= now
                && !peer.is_up_to_date(now, || own(key))
            {
                peer.status_open = true;
                due.push(*key);
            }
        }
        due
    }

    /// Returns whether this node can promise to push changes to a peer. Two connections may lead to two processes with one
    /// key, and a push reaches only one: each must keep asking, to find the votes of the other.
    pub(crate) fn can_push(&self, key: &PublicKey) -> bool {
        self.map
            .get(key)
            .is_some_and(|peer| peer.connections.len() == 1)
    }

    /// Returns whether a peer holds a promise to push that this node can no longer keep.
    pub(crate) fn must_withdraw_push(&self, key: &PublicKey) -> bool {
        !self.can_push(key) && self.map.get(key).is_some_and(|peer| peer.sent.is_some())
    }

    /// Records the status that this node sends to a peer.
    pub(crate) fn status_sent(&mut self, key: &PublicKey, status: PeerStatus) {
        let sent = self.can_push(key).then_some(status);
        if let Some(peer) = self.map.get_mut(key) {
            peer.sent = sent;
        }
    }

    /// Records whether the last status of a peer holds until the peer pushes another.
    pub(crate) fn set_pushes(&mut self, key: &PublicKey, pushes: bool) {
        if let Some(peer) = self.map.get_mut(key) {
            peer.pushes = pushes;
        }
    }

    /// Schedules an immediate status exchange with all peers.
    pub(crate) fn ask_all(&mut self, now: Instant) {
        for peer in self.map.values_mut() {
            peer.status_due = peer.status_due.min(now);
            peer.pushes = false;
        }
    }

    /// Records the end of a status exchange that this node started; without a status, it is retried
    /// soon.
    pub(crate) fn status_closed(&mut self, now: Instant, key: &PublicKey) {
        if let Some(peer) = self.map.get_mut(key) {
            peer.status_open = false;
            peer.status_due = peer.status_due.max(now + STATUS_DELAY);
            // The next check may be due sooner.
            self.changed = true;
            peer.pushes = false;
        }
    }

    /// Records a status of a peer, from its request or its answer.
    pub(crate) fn status(&mut self, now: Instant, now_s: u64, key: &PublicKey, status: PeerStatus) {
        if let Some(peer) = self.map.get_mut(key) {
            if peer.connections.is_empty() {
                return;
            }
            peer.status = Some((status, now));
            peer.status_due = now + STATUS_INTERVAL;
            peer.backoff = Duration::ZERO;
            peer.refusals = 0;
            self.book_dirty |= peer.last_connected_s == 0;
            peer.last_connected_s = now_s;
            self.changed = true;
        }
    }

    /// Returns when the timers are to be checked next, after a check at `last`. That is within [`STATUS_INTERVAL`], since this
    /// node's status changes without notice.
    pub(crate) fn next_check(&self, last: Instant) -> Instant {
        let mut next = last + STATUS_INTERVAL;
        for (key, peer) in &self.map {
            if peer.status_open || (peer.allowed && peer.connections.is_empty()) {
                return last + TICK;
            }
            let overdue = peer.connections.iter().map(Connection::overdue_at);
            let pings = peer.connections.iter().filter_map(Connection::ping_due);
            let stale = peer.last_pong.map(|at| at + PONG_FRESH);
            // Both sides are due at the same time. One waits, so that their requests do not cross.
            let lag = if self.own > *key {
                TICK
            } else {
                Duration::ZERO
            };
            let status = (peer.status_due > last).then_some(peer.status_due + lag);
            let deadlines = overdue.chain(pings).chain(stale).chain(status);
            next = deadlines.fold(next, Instant::min);
        }
        next.max(last + TICK)
    }

    /// Returns the peers that were connected or disconnected since the last call.
    pub(crate) fn changes(&mut self, now: Instant) -> Vec<PeerChange> {
        let mut changes = Vec::new();
        for (key, peer) in &mut self.map {
            let alive = peer.alive(now);
            if alive != peer.announced {
                peer.announced = alive;
                self.changed = true;
                changes.push(if alive {
                    PeerChange::Connected(*key)
                } else {
                    PeerChange::Disconnected(*key)
                });
            }
        }
        changes
    }

    /// Takes from the peer's allowance; `false` means that it sends too much.
    pub(crate) fn allowance(
        &mut self,
        now: Instant,
        key: &PublicKey,
        traffic: Traffic,
        bytes: usize,
    ) -> bool {
        self.map.get_mut(key).is_none_or(|peer| match traffic {
            Traffic::Consensus => take(&mut peer.consensus, now, bytes),
            Traffic::Transactions => take(&mut peer.transactions, now, bytes),
            Traffic::Records => take(&mut peer.records, now, bytes),
            Traffic::Request => peer.requests.take(now, 1.0),
        })
    }

    /// Charges a fault. Returns the duration of the ban, if the peer is banned for it.
    pub(crate) fn charge(
        &mut self,
        now: Instant,
        key: &PublicKey,
        fault: Fault,
    ) -> Option<Duration> {
        let peer = self.map.get_mut(key)?;
        let ban = peer.score.charge(now, fault)?;
        peer.dial_due = now + ban;
        self.changed = true;
        Some(ban)
    }

    /// Returns the public information, if it changed since the last call.
    pub(crate) fn take_infos(&mut self, now: Instant) -> Option<Vec<PeerInfo>> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }
        let shown = self
            .map
            .iter()
            .filter(|(_, peer)| peer.allowed || !peer.connections.is_empty());
        let info = |(key, peer): (&PublicKey, &Peer)| PeerInfo {
            key: *key,
            addresses: peer.addresses().iter().map(Multiaddr::to_string).collect(),
            connected: peer.announced,
            subscribed: peer.subscribed,
            banned: peer.score.banned(now),
            rtt: peer.rtt,
            last_pong: peer.last_pong,
            status: peer.status.as_ref().map(|(status, _)| status.clone()),
            status_at: peer.status.as_ref().map(|(_, at)| *at),
            closed_at: peer.closed_at.filter(|_| peer.redialled),
        };
        Some(shown.map(info).collect())
    }

    /// Returns the book, if it changed since the last call.
    pub(crate) fn take_book(&mut self) -> Option<Book> {
        if !std::mem::take(&mut self.book_dirty) {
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
            last_connected_s: peer.last_connected_s,
        };
        let listed = self.map.iter().filter(|(_, peer)| peer.allowed);
        Book::new(listed.map(entry).collect())
    }

    fn next_jitter(&mut self) -> u64 {
        // splitmix64
        self.jitter = self.jitter.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.jitter;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

fn take(rates: &mut [Rate; 2], now: Instant, bytes: usize) -> bool {
    let [messages, volume] = rates;
    messages.take(now, 1.0) && volume.take(now, bytes as f64)
}

fn back_off(peer: &mut Peer, now: Instant, jitter: u64) {
    let pause = (peer.backoff * 2).clamp(DIAL_BACKOFF_MIN, DIAL_BACKOFF_MAX);
    peer.backoff = pause;
    // Up to a quarter more, so that two nodes do not dial each other in step.
    let extra = pause.mul_f64((jitter % 1_000) as f64 / 4_000.0);
    peer.dial_due = peer.dial_due.max(now + pause + extra);
}

fn parse(key: &PublicKey, addresses: &[String]) -> Vec<Multiaddr> {
    let parsed = addresses.iter().filter_map(|text| {
        let address = address_of(key, text);
        if address.is_none() {
            tracing::warn!(peer = %key, address = text, "ignoring an unusable address of this peer");
        }
        address
    });
    parsed.take(MAX_ADDRESSES_PER_PEER).collect()
}

#[cfg(test)]
mod tests;
