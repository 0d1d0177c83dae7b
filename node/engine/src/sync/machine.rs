//! The state machine of block sync, which decides which blocks to request from which peer.
//!
//! The *tip* is the height of this node's chain. The *target* is the highest height that a peer
//! reports. The blocks between the two are divided into *ranges*, each of which is requested from
//! one peer. The blocks of a range that has arrived are applied as one *batch*.
//!
//! A peer that fails is in *back-off* for a time that doubles with each failure. During its
//! back-off, a peer gets no requests, and does not count towards the target.
//!
//! A request has no deadline here: it fails only if its answer [stops
//! moving](axolotl_network::speed). A long wait may be due to the peer or to this node's own line,
//! and only a comparison tells which. So if the lowest range is overdue, it is *hedged*: requested
//! from a second peer too, for half as long as the first peer has had. The first answer wins. A
//! slow peer thus delays the node by a small multiple of what a fast one needs. No hedge starts
//! while the answers together arrive at the [preferred](MinSpeed::PREFERRED) speed: on a slow line
//! a hedge would only take bandwidth from them. Below that speed, hedges run for at most a third of
//! the time.
//!
//! The machine is pure: it has no clock, randomness or I/O. `now` is the time since sync started.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{Height, Origin, PublicKey};
use axolotl_ledger::peek_header;
use axolotl_network::{PeerFault, SyncBlock, limits::MAX_SYNC_RESPONSE_BYTES, speed::MinSpeed};

use super::{
    state_sync::{StateSyncOutcome, SyncMode, SyncRole},
    status::SyncStatus,
};

/// Limit on the blocks in a range, and thus in one request.
pub(crate) const MAX_RANGE_BLOCKS: u64 = 128;
/// No new range is planned while this many are unrequested, requested or waiting to be applied.
pub(crate) const MAX_RANGES: usize = 16;
/// Limit on the unanswered requests to one peer.
pub(crate) const MAX_OPEN_REQUESTS_PER_PEER: usize = 2;
/// Limit on the size of the blocks that wait to be applied. An unanswered request counts as an
/// answer of the maximum size. At the limit, only the range that is to be applied next is
/// requested. The answer to a hedge comes on top.
pub(crate) const MAX_BUFFERED_BYTES: usize = 56 << 20;
/// Limit on the peers that are tracked. Further peers are ignored.
pub(crate) const MAX_PEERS: usize = 256;
/// Age at which a request is overdue. Its range may then be hedged, and its peer is asked for fewer
/// blocks next time.
pub(crate) const OVERDUE_AGE: Duration = Duration::from_secs(6);
/// A peer that answers within this time is asked for twice as many blocks next time, which is still
/// not overdue.
const QUICK_ANSWER_TIME: Duration = Duration::from_secs(2);
/// Period over which the total speed of all answers is measured.
const SPEED_PERIOD: Duration = Duration::from_secs(2);
/// Time for which a peer that has lost against a hedge is passed over for faster ones. Each of its
/// requests could delay the node by another [`OVERDUE_AGE`].
const SLOW_PEER_TTL: Duration = Duration::from_mins(1);
/// Back-off after a peer's first failure. It doubles with each further one.
pub(crate) const MIN_BACKOFF: Duration = Duration::from_millis(200);
/// Longest back-off of a peer.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A node that is this many blocks behind starts to fetch immediately.
pub(crate) const IMMEDIATE_FETCH_LAG_BLOCKS: u64 = 8;
/// A node that is fewer than [`IMMEDIATE_FETCH_LAG_BLOCKS`] blocks behind starts to fetch only
/// after this long without a new block, because consensus usually delivers the missing blocks.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_millis(500);
/// Replaces [`STALL_TIMEOUT`] if consensus has seen messages of a later height.
pub(crate) const HINTED_STALL_TIMEOUT: Duration = Duration::from_millis(100);
/// If no connected peer has the next block, it counts as pruned everywhere once the tip has stood
/// still for this long. Until then, a peer that has the block may still connect.
pub(crate) const PRUNED_BLOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which the node fetches blocks before it tries state sync again, after state sync has
/// succeeded or has failed with every peer. An earlier attempt could find that peers serve no newer
/// state than the node has.
pub(crate) const STATE_SYNC_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Replaces [`STATE_SYNC_RETRY_INTERVAL`] after a failure if the node has no state, and so cannot
/// execute blocks meanwhile. A peer that had no checkpoint to serve writes one when it is asked.
pub(crate) const FIRST_STATE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A new node switches to state sync once its fetched blocks hold this much gas, however few they
/// are: 10,000 transfers, which take a second or more to execute. Downloading what blocks wrote is
/// much faster than executing them, and a node that joins a large genesis uses state sync anyway.
pub(crate) const NEW_NODE_STATE_SYNC_GAS: u64 = 210_000_000;
/// Shortest interval at which peers are asked for their statuses again, when consensus has seen
/// greater heights than the peers report.
pub(crate) const STATUS_REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// Identifies a request for blocks.
pub(crate) type RequestId = u64;

/// An input of the state machine.
#[derive(Debug)]
pub(crate) enum SyncInput {
    /// A peer reports which blocks it holds.
    PeerStatus {
        peer: PublicKey,
        /// Height of its chain.
        height: Height,
        /// Height of its oldest block.
        oldest: Height,
    },
    /// A peer is no longer connected.
    PeerDisconnected(PublicKey),
    /// A request was answered with these blocks.
    Answer(RequestId, Vec<SyncBlock>),
    /// A request failed. If the peer was at fault, the network has already charged it.
    RequestFailed(RequestId),
    /// The batch of [`SyncAction::Apply`] was applied, completely or in part.
    BatchApplied {
        /// Height of the chain afterwards.
        tip: Height,
        /// Whether a block of the batch was invalid, which is the fault of the peer that sent it.
        has_invalid_block: bool,
    },
    /// State sync has ended, successfully or not.
    StateSyncEnded(StateSyncOutcome),
    /// Consensus has committed this height.
    Committed(Height),
    /// Consensus has seen an authenticated message of this later height.
    LaterHeightSeen(Height),
    /// Time has passed.
    Tick,
}

/// An action that the runner must perform.
#[derive(Debug, PartialEq)]
pub(crate) enum SyncAction {
    /// Request blocks from a peer, for as long as [`SyncMachine::awaits_answer`] holds.
    Request {
        /// The ID to pass back in [`SyncInput::Answer`] or [`SyncInput::RequestFailed`].
        id: RequestId,
        /// The peer to ask.
        peer: PublicKey,
        /// Height of the first block.
        from: Height,
        /// Number of blocks.
        count: u32,
    },
    /// Apply a batch of blocks that starts right above the tip. Only one batch is applied at a
    /// time.
    Apply(Vec<SyncBlock>),
    /// Run state sync, trying these peers until one succeeds. No blocks are requested until state
    /// sync has ended.
    StartStateSync(Vec<PublicKey>),
    /// Report a peer's fault to the network, which may ban the peer.
    ChargePeer(PublicKey, PeerFault),
    /// Ask a peer for its status.
    RequestStatus(PublicKey),
}

/// What block sync knows about a connected peer.
#[derive(Debug)]
struct SyncPeer {
    /// Height of the oldest block that the peer holds.
    oldest_height: u64,
    /// Height of the peer's chain according to its status. Nothing proves this height.
    reported_height: u64,
    /// Number of requests that the peer has yet to answer, without a hedge.
    open_request_count: usize,
    /// Limit on the blocks that one request asks of the peer.
    max_blocks_per_request: u64,
    /// Speed of the peer's last answer. `u64::MAX` before the first, so that every peer gets a try.
    bytes_per_second: u64,
    /// Number of the peer's failures. Each of its batches that proves valid removes one.
    failure_count: u32,
    backoff_until: Duration,
    /// The peer counts as slow until then, because it has lost against a hedge.
    considered_slow_until: Duration,
}

impl SyncPeer {
    fn new() -> Self {
        Self {
            oldest_height: 0,
            reported_height: 0,
            open_request_count: 0,
            max_blocks_per_request: MAX_RANGE_BLOCKS,
            bytes_per_second: u64::MAX,
            failure_count: 0,
            backoff_until: Duration::ZERO,
            considered_slow_until: Duration::ZERO,
        }
    }

    /// Sizes the next requests by one that has ended after `duration`, and concerned `block_count`
    /// blocks. Short requests keep the tip moving on a slow line, and lose little if an
    /// answer is cut off.
    fn resize_requests(&mut self, duration: Duration, block_count: u64) {
        if duration >= OVERDUE_AGE {
            let halved = (block_count / 2).max(1);
            self.max_blocks_per_request = self.max_blocks_per_request.min(halved);
        } else if duration < QUICK_ANSWER_TIME {
            self.max_blocks_per_request = MAX_RANGE_BLOCKS.min(2 * self.max_blocks_per_request);
        }
    }

    fn is_in_backoff(&self, now: Duration) -> bool {
        now < self.backoff_until
    }

    /// Returns whether the peer has the block at `height`, and is not in back-off.
    fn offers(&self, now: Duration, height: u64) -> bool {
        let has_block = (self.oldest_height..=self.reported_height).contains(&height);
        has_block && !self.is_in_backoff(now)
    }

    /// Returns whether the peer can be sent a request now for blocks from `first_height` on.
    fn can_serve(&self, now: Duration, first_height: u64) -> bool {
        self.offers(now, first_height) && self.open_request_count < MAX_OPEN_REQUESTS_PER_PEER
    }
}

/// A request whose answer is outstanding.
#[derive(Clone, Copy, Debug)]
struct OpenRequest {
    id: RequestId,
    peer: PublicKey,
    block_count: u64,
    sent_at: Duration,
}

impl OpenRequest {
    fn to_action(self, first_height: u64) -> SyncAction {
        SyncAction::Request {
            id: self.id,
            peer: self.peer,
            from: Height(first_height),
            count: self.block_count as u32,
        }
    }
}

/// The hedges of an overdue request.
#[derive(Debug)]
struct HedgedBlockRequest {
    overdue_request: OpenRequest,
    /// The hedge that is open, if any.
    hedge: Option<OpenRequest>,
    /// The peers that have had a hedge, which take turns. At most [`MAX_PEERS`].
    tried_peers: BTreeSet<PublicKey>,
    /// The next hedge does not start before this time.
    next_hedge_not_before: Duration,
}

/// Measures the total speed of all answers.
#[derive(Debug, Default)]
struct SpeedMeter {
    period_started_at: Duration,
    bytes_in_period: u64,
    /// The speed in the last complete period.
    bytes_per_second: u64,
}

impl SpeedMeter {
    fn add(&mut self, now: Duration, bytes: u64) {
        self.bytes_in_period += bytes;

        let elapsed = now - self.period_started_at;
        if elapsed >= SPEED_PERIOD {
            self.bytes_per_second = (self.bytes_in_period as f64 / elapsed.as_secs_f64()) as u64;
            self.period_started_at = now;
            self.bytes_in_period = 0;
        }
    }
}

/// How far the fetching of a range has progressed.
#[derive(Debug)]
enum RangeStage {
    /// The range has yet to be requested, if possible from a peer that is not in this set.
    Unrequested(BTreeSet<PublicKey>),
    /// The range was requested, and the answer is outstanding.
    Requested(OpenRequest),
    /// The blocks have arrived, and wait to be applied.
    Received {
        peer: PublicKey,
        blocks: Vec<SyncBlock>,
        bytes: usize,
        /// Gas used according to the unverified headers. A peer that lies about the gas can only
        /// cause a needless state sync, as it can by lying about its height.
        gas: u64,
    },
}

/// Consecutive blocks that are fetched with one request.
#[derive(Debug)]
struct SyncRange {
    /// Height of the last block. That of the first block is the key under which the range is
    /// stored.
    last_height: u64,
    stage: RangeStage,
}

/// The state machine of block sync. Inputs reach it through [`SyncMachine::step`].
#[derive(Debug)]
pub(crate) struct SyncMachine {
    /// Height of this node's chain.
    own_tip_height: u64,
    /// When the tip last advanced.
    tip_advanced_at: Duration,
    peers: BTreeMap<PublicKey, SyncPeer>,
    /// The ranges by their first height. They neither overlap nor leave gaps.
    ranges_by_first_height: BTreeMap<u64, SyncRange>,
    /// Set while the request for the lowest range is overdue.
    hedged_request: Option<HedgedBlockRequest>,
    download_speed: SpeedMeter,
    /// The peer that sent the batch that is being applied, and the last height of that batch.
    applying_peer_and_last_height: Option<(PublicKey, u64)>,
    /// Highest height of which consensus has seen an authenticated message.
    highest_height_seen: u64,
    /// When the peers were last asked for their statuses.
    statuses_requested_at: Option<Duration>,
    /// Whether sync is catching up with the target, instead of leaving new blocks to consensus.
    is_catching_up: bool,
    mode: SyncMode,
    role: SyncRole,
    genesis_height: Origin,
    /// Whether the chain has no state. It then uses state sync however few blocks it lacks, and
    /// executes no block before it has a state.
    lacks_state: bool,
    /// Whether the node started without blocks, and has neither caught up nor completed a state
    /// sync since.
    is_new_node: bool,
    /// Whether state sync is running.
    is_state_sync_running: bool,
    /// Peers that were chosen for state sync and have not delivered a state. At most [`MAX_PEERS`].
    peers_tried_for_state: BTreeSet<PublicKey>,
    /// State sync does not start before this time.
    state_sync_not_before: Duration,
    next_request_id: RequestId,
}

impl SyncMachine {
    /// Creates a machine that fetches every block above `tip`, and never uses state sync.
    pub(crate) fn new(tip: Height) -> Self {
        Self {
            own_tip_height: tip.0,
            tip_advanced_at: Duration::ZERO,
            peers: BTreeMap::new(),
            ranges_by_first_height: BTreeMap::new(),
            hedged_request: None,
            download_speed: SpeedMeter::default(),
            applying_peer_and_last_height: None,
            highest_height_seen: 0,
            statuses_requested_at: None,
            is_catching_up: false,
            mode: SyncMode::Full,
            role: SyncRole::Peer,
            genesis_height: Origin::ZERO,
            lacks_state: false,
            is_new_node: false,
            is_state_sync_running: false,
            peers_tried_for_state: BTreeSet::new(),
            state_sync_not_before: Duration::ZERO,
            next_request_id: 0,
        }
    }

    /// Allows state sync according to `mode`, for a chain that starts at `origin`.
    pub(crate) fn with_state_sync(mut self, mode: SyncMode, origin: Origin) -> Self {
        self.mode = mode;
        self.genesis_height = origin;
        self.is_new_node = mode != SyncMode::Full && self.own_tip_height == origin.height().0;
        self
    }

    /// Sets the role of the node, which is [`SyncRole::Peer`] at first.
    pub(crate) fn with_role(mut self, role: SyncRole) -> Self {
        self.role = role;
        self
    }

    /// Returns the height that a state must exceed for this node to adopt it without losing a block
    /// that it is to keep. See [`SyncRole::Follower`].
    pub(crate) fn retention_horizon(&self) -> Height {
        // The first sync may execute some blocks while no state is to be had. If those ruled out
        // state sync, one failed attempt would make a new follower execute the whole chain.
        let is_first_sync = self.is_new_node || self.lacks_state;

        match self.role {
            SyncRole::Follower { retained_blocks } if !is_first_sync => {
                Height(self.own_tip_height.saturating_add(retained_blocks))
            }
            SyncRole::Follower { .. } | SyncRole::Peer => Height(0),
        }
    }

    /// Records whether the chain has no state. The runner calls this before each step.
    pub(crate) fn set_lacks_state(&mut self, lacks_state: bool) {
        self.lacks_state = lacks_state;
    }

    /// Records the bytes of answers that have arrived since the last call, complete or not. The
    /// runner calls this before each step.
    pub(crate) fn note_received_bytes(&mut self, now: Duration, bytes: u64) {
        self.download_speed.add(now, bytes);
    }

    /// Handles an input, and returns the actions to perform.
    pub(crate) fn step(&mut self, now: Duration, input: SyncInput) -> Vec<SyncAction> {
        let mut actions = Vec::new();
        match input {
            SyncInput::PeerStatus {
                peer,
                height,
                oldest,
            } => self.on_peer_status(peer, height, oldest),
            SyncInput::PeerDisconnected(key) => self.on_peer_disconnected(&key),
            SyncInput::Answer(id, blocks) => self.on_answer(now, id, blocks, &mut actions),
            SyncInput::RequestFailed(id) => self.on_request_failed(now, id),
            SyncInput::BatchApplied {
                tip,
                has_invalid_block,
            } => {
                self.on_batch_applied(now, tip.0, has_invalid_block, &mut actions);
            }
            SyncInput::StateSyncEnded(outcome) => self.on_state_sync_ended(now, &outcome),
            SyncInput::Committed(height) => self.advance_tip(now, height.0),
            SyncInput::LaterHeightSeen(height) => {
                self.highest_height_seen = self.highest_height_seen.max(height.0);
            }
            SyncInput::Tick => {}
        }

        // Whatever the input was, derive the next actions from the new state.
        self.trim_ranges_to_tip();
        self.start_or_stop_catching_up(now);
        self.refresh_stale_statuses(now, &mut actions);
        self.start_state_sync_if_due(now, &mut actions);
        self.plan_ranges(now);
        self.request_ranges(now, &mut actions);
        self.hedge_overdue_request(now, &mut actions);
        self.apply_next_batch(&mut actions);
        actions
    }

    /// Returns whether the answer to a request is still of use.
    pub(crate) fn awaits_answer(&self, id: RequestId) -> bool {
        let hedge = self
            .hedged_request
            .as_ref()
            .and_then(|hedging| hedging.hedge);
        self.find_request(id).is_some() || hedge.is_some_and(|hedge| hedge.id == id)
    }

    /// Returns whether no block is missing or being fetched, so that a tick would change nothing.
    pub(crate) fn is_idle(&self) -> bool {
        if self.is_syncing() || !self.ranges_by_first_height.is_empty() {
            return false;
        }

        // Include peers that are in back-off: without further ticks, sync would never notice that
        // their back-off has ended.
        let is_any_peer_ahead = self
            .peers
            .values()
            .any(|peer| peer.reported_height > self.own_tip_height);
        !is_any_peer_ahead && self.hinted_tip() <= self.own_tip_height
    }

    /// Returns the progress of sync. The runner fills in the progress of state sync.
    pub(crate) fn status(&self, now: Duration) -> SyncStatus {
        SyncStatus {
            own_tip_height: Height(self.own_tip_height),
            highest_peer_height: Height(self.target(now).max(self.own_tip_height)),
            is_syncing: self.is_syncing(),
            is_blocked_by_pruning: self.role != SyncRole::Peer
                && !self.is_state_sync_allowed(now)
                && self.is_next_block_pruned(now),
            peer_count: self.peers.len(),
            state_sync_progress: None,
        }
    }

    fn is_syncing(&self) -> bool {
        self.is_catching_up || self.is_state_sync_running || self.lacks_state
    }

    /// Returns the highest height that a peer reports, ignoring peers in back-off. Returns 0 if
    /// there is no such peer.
    fn target(&self, now: Duration) -> u64 {
        self.peers
            .values()
            .filter(|peer| !peer.is_in_backoff(now))
            .map(|peer| peer.reported_height)
            .max()
            .unwrap_or(0)
    }

    /// Returns the highest block that consensus messages show another node to hold. A node that
    /// sends a message for height `h` holds block `h - 1`.
    fn hinted_tip(&self) -> u64 {
        self.highest_height_seen.saturating_sub(1)
    }

    fn time_since_tip_advanced(&self, now: Duration) -> Duration {
        now.saturating_sub(self.tip_advanced_at)
    }

    fn on_peer_status(&mut self, key: PublicKey, height: Height, oldest: Height) {
        if self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&key) {
            return;
        }

        let peer = self.peers.entry(key).or_insert_with(SyncPeer::new);
        peer.reported_height = height.0;
        peer.oldest_height = oldest.0;
    }

    /// Forgets a peer. The ranges that it has not answered are requested from other peers.
    fn on_peer_disconnected(&mut self, key: &PublicKey) {
        self.peers.remove(key);
        for range in self.ranges_by_first_height.values_mut() {
            if matches!(&range.stage, RangeStage::Requested(request) if request.peer == *key) {
                range.stage = RangeStage::Unrequested(BTreeSet::new());
            }
        }
        if let Some(hedging) = &mut self.hedged_request {
            hedging.hedge.take_if(|hedge| hedge.peer == *key);
        }
    }

    /// Returns an open request that is not a hedge, with the first height of its range.
    fn find_request(&self, id: RequestId) -> Option<(u64, OpenRequest)> {
        self.ranges_by_first_height
            .iter()
            .find_map(|(first_height, range)| match range.stage {
                RangeStage::Requested(request) if request.id == id => {
                    Some((*first_height, request))
                }
                _ => None,
            })
    }

    /// Ends the open request of a range, and marks the range to be requested again, preferably from
    /// another peer.
    fn close_request(&mut self, first_height: u64) {
        let Some(range) = self.ranges_by_first_height.get_mut(&first_height) else {
            return;
        };
        let RangeStage::Requested(request) = range.stage else {
            return;
        };

        range.stage = RangeStage::Unrequested(BTreeSet::from([request.peer]));
        if let Some(peer) = self.peers.get_mut(&request.peer) {
            peer.open_request_count = peer.open_request_count.saturating_sub(1);
        }
    }

    /// Ends the open hedge and returns it, if it has this ID.
    fn take_hedge(&mut self, id: RequestId) -> Option<OpenRequest> {
        self.hedged_request
            .as_mut()?
            .hedge
            .take_if(|hedge| hedge.id == id)
    }

    /// Counts a peer's failure, and starts its back-off.
    fn back_off(&mut self, now: Duration, key: &PublicKey) {
        if let Some(peer) = self.peers.get_mut(key) {
            let backoff = MIN_BACKOFF * 2u32.saturating_pow(peer.failure_count.min(16));
            peer.backoff_until = now + backoff.min(MAX_BACKOFF);
            peer.failure_count += 1;
        }
    }

    /// Buffers the blocks of an answer, if they have the requested heights. Their contents are
    /// verified only when they are applied.
    fn on_answer(
        &mut self,
        now: Duration,
        id: RequestId,
        blocks: Vec<SyncBlock>,
        actions: &mut Vec<SyncAction>,
    ) {
        let hedge = self.take_hedge(id);
        let original_id = match (hedge, &self.hedged_request) {
            (Some(_), Some(hedging)) => hedging.overdue_request.id,
            _ => id,
        };
        let Some((first_height, request)) = self.find_request(original_id) else {
            return;
        };

        // A useless answer to a hedge must not end the original request.
        let sender = hedge.map_or(request.peer, |hedge| hedge.peer);
        if hedge.is_none() {
            self.close_request(first_height);
        }
        let last_requested = self
            .ranges_by_first_height
            .get(&first_height)
            .map_or(first_height, |range| range.last_height);

        // The peer reported these blocks, but does not deliver them. Assume that its chain ends
        // below them, until its next status says otherwise.
        if blocks.is_empty() {
            if let Some(peer) = self.peers.get_mut(&sender) {
                peer.reported_height = peer.reported_height.min(first_height - 1);
            }
            actions.push(SyncAction::ChargePeer(sender, PeerFault::Unanswered));
            self.back_off(now, &sender);
            return;
        }

        // The answer must be the requested range, or the first part of it.
        let block_count = blocks.len() as u64;
        let has_too_many_blocks = block_count > last_requested - first_height + 1;
        let heights = blocks.iter().map(|block| block.height().0);
        if has_too_many_blocks || !heights.eq(first_height..first_height + block_count) {
            actions.push(SyncAction::ChargePeer(sender, PeerFault::InvalidBlock));
            self.back_off(now, &sender);
            return;
        }

        // The hedge has won, so the first peer counts as the cause of the wait. In case the hedge
        // won only by being short, that peer's next requests shrink until they are not overdue.
        if hedge.is_some() {
            self.close_request(first_height);
            self.back_off(now, &request.peer);
            if let Some(peer) = self.peers.get_mut(&request.peer) {
                peer.considered_slow_until = now + SLOW_PEER_TTL;
                peer.resize_requests(now - request.sent_at, request.block_count);
            }
        }

        let bytes = total_bytes(&blocks);
        if let Some(peer) = self.peers.get_mut(&sender) {
            let duration = now - hedge.unwrap_or(request).sent_at;
            peer.resize_requests(duration, block_count);
            peer.bytes_per_second = (bytes as f64 / duration.as_secs_f64()) as u64;
        }

        let last_received = first_height + block_count - 1;
        let received = SyncRange {
            last_height: last_received,
            stage: RangeStage::Received {
                peer: sender,
                bytes,
                gas: total_gas(&blocks),
                blocks,
            },
        };
        self.ranges_by_first_height.insert(first_height, received);

        // The blocks that a short answer left out become a range of their own.
        if last_received < last_requested {
            let remainder = SyncRange {
                last_height: last_requested,
                stage: RangeStage::Unrequested(BTreeSet::new()),
            };
            self.ranges_by_first_height
                .insert(last_received + 1, remainder);
        }
    }

    fn on_request_failed(&mut self, now: Duration, id: RequestId) {
        if let Some(hedge) = self.take_hedge(id) {
            self.back_off(now, &hedge.peer);
        } else if let Some((first_height, request)) = self.find_request(id) {
            self.close_request(first_height);
            self.back_off(now, &request.peer);

            // A quick failure says nothing about the speed of the line.
            let duration = now - request.sent_at;
            if duration >= OVERDUE_AGE
                && let Some(peer) = self.peers.get_mut(&request.peer)
            {
                peer.resize_requests(duration, request.block_count);
            }
        }
    }

    fn on_batch_applied(
        &mut self,
        now: Duration,
        tip: u64,
        has_invalid_block: bool,
        actions: &mut Vec<SyncAction>,
    ) {
        self.advance_tip(now, tip);
        let Some((sender, batch_end)) = self.applying_peer_and_last_height.take() else {
            return;
        };

        if has_invalid_block {
            actions.push(SyncAction::ChargePeer(sender, PeerFault::InvalidBlock));
            self.back_off(now, &sender);

            // Discard the other buffered blocks from this peer, which are not worth verifying.
            for range in self.ranges_by_first_height.values_mut() {
                if matches!(&range.stage, RangeStage::Received { peer, .. } if *peer == sender) {
                    range.stage = RangeStage::Unrequested(BTreeSet::from([sender]));
                }
            }
        } else if let Some(peer) = self.peers.get_mut(&sender) {
            peer.failure_count = peer.failure_count.saturating_sub(1);
        }

        // Request the part of the batch that was not applied again, preferably from another peer.
        if self.own_tip_height < batch_end {
            let remainder = SyncRange {
                last_height: batch_end,
                stage: RangeStage::Unrequested(BTreeSet::from([sender])),
            };
            self.ranges_by_first_height
                .insert(self.own_tip_height + 1, remainder);
        }
    }

    /// Handles the end of state sync. If it has delivered no state, the next attempt tries the
    /// peers that have connected meanwhile.
    fn on_state_sync_ended(&mut self, now: Duration, outcome: &StateSyncOutcome) {
        self.is_state_sync_running = false;
        for key in &outcome.failed_peers {
            self.back_off(now, key);
        }

        if let Some(new_tip) = outcome.new_tip {
            self.is_new_node = false;
            self.peers_tried_for_state.clear();
            self.state_sync_not_before = now + STATE_SYNC_RETRY_INTERVAL;
            self.advance_tip(now, new_tip.0);
        }
    }

    fn advance_tip(&mut self, now: Duration, tip: u64) {
        if tip > self.own_tip_height {
            self.own_tip_height = tip;
            self.tip_advanced_at = now;
        }
    }

    /// Removes from the ranges the blocks that the chain already holds.
    ///
    /// The batch that is being applied needs no trimming: it is no longer among the ranges, which
    /// all start above it.
    fn trim_ranges_to_tip(&mut self) {
        while let Some(mut entry) = self.ranges_by_first_height.first_entry() {
            let first_height = *entry.key();
            let last_height = entry.get().last_height;
            if first_height > self.own_tip_height {
                break;
            }

            // The chain holds the whole range. Drop the range, and its request if one is open.
            if last_height <= self.own_tip_height {
                if let RangeStage::Requested(request) = entry.remove().stage
                    && let Some(peer) = self.peers.get_mut(&request.peer)
                {
                    peer.open_request_count = peer.open_request_count.saturating_sub(1);
                }
                continue;
            }

            // The chain holds only the first part of the range. Make the range start above the tip.
            match &mut entry.get_mut().stage {
                RangeStage::Unrequested(_) => {}
                // The answer will start at the requested height, so trim only once it has arrived.
                RangeStage::Requested(_) => break,
                RangeStage::Received {
                    blocks, bytes, gas, ..
                } => {
                    let obsolete_count = (self.own_tip_height - first_height + 1) as usize;
                    blocks.drain(..obsolete_count);
                    *bytes = total_bytes(blocks);
                    *gas = total_gas(blocks);
                }
            }
            let range = entry.remove();
            self.ranges_by_first_height
                .insert(self.own_tip_height + 1, range);
        }
    }

    /// Decides whether sync fetches the missing blocks, or leaves them to consensus.
    fn start_or_stop_catching_up(&mut self, now: Duration) {
        let target = self.target(now);
        if target <= self.own_tip_height {
            self.is_catching_up = false;

            // A new node has caught up only if some peer reports a block. The target is also low
            // while no peer is known yet, or while all peers are in back-off.
            if target > self.genesis_height.height().0 {
                self.is_new_node = false;
            }
        } else if !self.is_catching_up {
            let stalled_for = self.time_since_tip_advanced(now);
            let is_far_behind = target - self.own_tip_height >= IMMEDIATE_FETCH_LAG_BLOCKS;
            let is_stalled = stalled_for >= STALL_TIMEOUT;
            let is_behind_consensus =
                self.hinted_tip() > self.own_tip_height && stalled_for >= HINTED_STALL_TIMEOUT;
            self.is_catching_up = is_far_behind || is_stalled || is_behind_consensus;
        }

        // Drop the unrequested ranges at the end, which sync no longer means to fetch. Ranges that
        // were requested or have arrived are kept, because their blocks may still be useful.
        if !self.is_catching_up {
            while let Some(entry) = self.ranges_by_first_height.last_entry() {
                if !matches!(entry.get().stage, RangeStage::Unrequested(_)) {
                    break;
                }
                entry.remove();
            }
        }
    }

    /// Asks all peers for their statuses, if the tip is stalled and consensus messages show a block
    /// that no peer has reported. Sync requests a block only from a peer that has reported it.
    fn refresh_stale_statuses(&mut self, now: Duration, actions: &mut Vec<SyncAction>) {
        let are_statuses_stale = self.hinted_tip() > self.target(now).max(self.own_tip_height);
        let is_stalled = self.time_since_tip_advanced(now) >= HINTED_STALL_TIMEOUT;
        let is_refresh_due = self
            .statuses_requested_at
            .is_none_or(|at| now - at >= STATUS_REFRESH_INTERVAL);

        if are_statuses_stale && is_stalled && is_refresh_due {
            self.statuses_requested_at = Some(now);
            actions.extend(self.peers.keys().map(|key| SyncAction::RequestStatus(*key)));
        }
    }

    /// Returns whether this node would reach `height` by state sync rather than by fetching blocks.
    fn prefers_state_sync_to(&self, height: u64) -> bool {
        let needs_first_state =
            self.lacks_state && self.mode != SyncMode::Full && height > self.own_tip_height;
        needs_first_state
            || self
                .mode
                .prefers_state_sync(self.genesis_height, self.own_tip_height, height)
    }

    /// Returns whether the settings allow this node to skip the blocks up to the target.
    fn is_state_sync_allowed(&self, now: Duration) -> bool {
        self.mode != SyncMode::Full && self.target(now) > self.retention_horizon().0
    }

    /// Returns the peers that report blocks above the tip, except those in back-off.
    fn peers_ahead(&self, now: Duration) -> impl Iterator<Item = (&PublicKey, &SyncPeer)> {
        self.peers.iter().filter(move |(_, peer)| {
            !peer.is_in_backoff(now) && peer.reported_height > self.own_tip_height
        })
    }

    /// Returns whether the tip stands still because all peers ahead have pruned the next block.
    fn is_next_block_pruned(&self, now: Duration) -> bool {
        self.time_since_tip_advanced(now) >= PRUNED_BLOCK_TIMEOUT
            && self.target(now) > self.own_tip_height
            && self
                .peers_ahead(now)
                .all(|(_, peer)| peer.oldest_height > self.own_tip_height + 1)
    }

    /// Switches from fetching blocks to state sync if the node is far behind, in blocks or in gas,
    /// or if every peer has pruned the next block.
    fn start_state_sync_if_due(&mut self, now: Duration, actions: &mut Vec<SyncAction>) {
        let is_busy = self.is_state_sync_running || self.applying_peer_and_last_height.is_some();
        if !self.is_catching_up || is_busy || now < self.state_sync_not_before {
            return;
        }
        if !self.is_state_sync_allowed(now) {
            return;
        }

        let is_next_block_pruned = self.is_next_block_pruned(now);
        let has_heavy_backlog = self.is_new_node && self.buffered_gas() >= NEW_NODE_STATE_SYNC_GAS;

        let is_preferred = has_heavy_backlog || self.prefers_state_sync_to(self.target(now));
        if !is_preferred && !is_next_block_pruned {
            return;
        }

        // Choose the untried peers whose state would help: those with the fewest failures first, and
        // among equals the highest.
        let mut peers_ahead: Vec<(&PublicKey, &SyncPeer)> = self.peers_ahead(now).collect();
        peers_ahead.retain(|(key, peer)| {
            let would_help = is_next_block_pruned
                || has_heavy_backlog
                || self.prefers_state_sync_to(peer.reported_height);
            would_help && !self.peers_tried_for_state.contains(*key)
        });
        peers_ahead.sort_unstable_by_key(|(key, peer)| {
            (peer.failure_count, Reverse(peer.reported_height), **key)
        });
        let candidates: Vec<PublicKey> = peers_ahead.into_iter().map(|(key, _)| *key).collect();

        // If all peers were tried, or too many to remember, pause and then start over with all.
        if candidates.is_empty() || self.peers_tried_for_state.len() + candidates.len() > MAX_PEERS
        {
            self.peers_tried_for_state.clear();
            let pause = if self.lacks_state {
                FIRST_STATE_RETRY_INTERVAL
            } else {
                STATE_SYNC_RETRY_INTERVAL
            };
            self.state_sync_not_before = now + pause;
            return;
        }

        // State sync skips the blocks of the ranges, so forget the ranges and their open requests.
        self.ranges_by_first_height.clear();
        for peer in self.peers.values_mut() {
            peer.open_request_count = 0;
        }

        self.is_state_sync_running = true;
        self.peers_tried_for_state.extend(&candidates);
        actions.push(SyncAction::StartStateSync(candidates));
    }

    /// Adds ranges above the existing ones, until they reach the target or [`MAX_RANGES`].
    fn plan_ranges(&mut self, now: Duration) {
        let should_fetch_blocks =
            self.is_catching_up && !self.is_state_sync_running && !self.lacks_state;
        if !should_fetch_blocks {
            return;
        }

        let target = self.target(now);
        while self.ranges_by_first_height.len() < MAX_RANGES {
            let batch_end = self
                .applying_peer_and_last_height
                .map_or(0, |(_, last_height)| last_height);
            let ranges_end = self
                .ranges_by_first_height
                .values()
                .next_back()
                .map_or(0, |last| last.last_height);
            let first_height = ranges_end.max(batch_end).max(self.own_tip_height) + 1;
            if first_height > target {
                break;
            }

            let range = SyncRange {
                last_height: target.min(first_height + MAX_RANGE_BLOCKS - 1),
                stage: RangeStage::Unrequested(BTreeSet::new()),
            };
            self.ranges_by_first_height.insert(first_height, range);
        }
    }

    /// Requests the unrequested ranges, lowest first, as long as the buffer has room for answers.
    fn request_ranges(&mut self, now: Duration, actions: &mut Vec<SyncAction>) {
        let mut buffered_bytes = self.buffered_bytes();

        for (index, (&first_height, range)) in self.ranges_by_first_height.iter_mut().enumerate() {
            let RangeStage::Unrequested(peers_to_avoid) = &range.stage else {
                continue;
            };

            // The lowest range may exceed the limit, because the buffer cannot drain without it.
            // That does not hold while a batch is being applied: if the batch is rejected, it
            // becomes the lowest range again, and two ranges would exceed the limit.
            let is_next_to_apply = index == 0 && self.applying_peer_and_last_height.is_none();
            let is_buffer_full = buffered_bytes + MAX_SYNC_RESPONSE_BYTES > MAX_BUFFERED_BYTES;
            if is_buffer_full && !is_next_to_apply {
                break;
            }

            // Ask a peer that has already failed with this range only if no other can serve it.
            let slow_peers = peers_to_pass_over(&self.peers, now, first_height);
            let best_peer_except = |excluded: &BTreeSet<PublicKey>| {
                best_peer(&self.peers, excluded, now, first_height, range.last_height)
            };
            let Some(key) = best_peer_except(&(peers_to_avoid | &slow_peers))
                .or_else(|| best_peer_except(&slow_peers))
            else {
                continue;
            };
            let Some(peer) = self.peers.get_mut(&key) else {
                continue;
            };
            peer.open_request_count += 1;
            buffered_bytes += MAX_SYNC_RESPONSE_BYTES;

            let request = OpenRequest {
                id: self.next_request_id,
                peer: key,
                block_count: peer
                    .max_blocks_per_request
                    .min(range.last_height - first_height + 1),
                sent_at: now,
            };
            self.next_request_id += 1;
            actions.push(request.to_action(first_height));
            range.stage = RangeStage::Requested(request);
        }
    }

    /// Requests the lowest range from a second peer if its request is overdue, and ends a hedge
    /// that has had its time.
    fn hedge_overdue_request(&mut self, now: Duration, actions: &mut Vec<SyncAction>) {
        let overdue =
            self.ranges_by_first_height
                .first_key_value()
                .and_then(|(first_height, range)| match range.stage {
                    RangeStage::Requested(request) if now - request.sent_at >= OVERDUE_AGE => {
                        Some((*first_height, request))
                    }
                    _ => None,
                });
        let Some((first_height, original)) = overdue else {
            self.hedged_request = None;
            return;
        };

        self.hedged_request
            .take_if(|hedging| hedging.overdue_request.id != original.id);
        let hedging = self
            .hedged_request
            .get_or_insert_with(|| HedgedBlockRequest {
                overdue_request: original,
                hedge: None,
                tried_peers: BTreeSet::new(),
                next_hedge_not_before: now,
            });

        // A hedge that has run out is no fault of its peer: the line may be the cause. Leave the
        // line to the original request until that is twice as old.
        let has_run_out = |hedge: &mut OpenRequest| {
            let head_start = hedge.sent_at - original.sent_at;
            now - hedge.sent_at >= head_start / 2
        };
        if hedging.hedge.take_if(has_run_out).is_some() {
            hedging.next_hedge_not_before = now + (now - original.sent_at);
        }
        let is_line_busy =
            self.download_speed.bytes_per_second >= MinSpeed::PREFERRED.bytes_per_second();
        if hedging.hedge.is_some() || now < hedging.next_hedge_not_before || is_line_busy {
            return;
        }

        // The other peers take turns, and start over when all have had theirs.
        let last_height = first_height + original.block_count - 1;
        let best_peer_except = |excluded: &BTreeSet<PublicKey>| {
            best_peer(&self.peers, excluded, now, first_height, last_height)
        };
        hedging.tried_peers.insert(original.peer);
        if best_peer_except(&hedging.tried_peers).is_none()
            || hedging.tried_peers.len() >= MAX_PEERS
        {
            hedging.tried_peers = BTreeSet::from([original.peer]);
        }
        let Some(key) = best_peer_except(&hedging.tried_peers) else {
            return;
        };

        // Ask for as many blocks as the first peer was asked for. With fewer, the hedge could win
        // on a slow line, and waste most of the original answer.
        let hedge = OpenRequest {
            id: self.next_request_id,
            peer: key,
            block_count: original.block_count,
            sent_at: now,
        };
        self.next_request_id += 1;
        hedging.tried_peers.insert(key);
        hedging.hedge = Some(hedge);
        actions.push(hedge.to_action(first_height));
    }

    /// Starts to apply the lowest range, if it has arrived and no other batch is being applied.
    fn apply_next_batch(&mut self, actions: &mut Vec<SyncAction>) {
        if self.applying_peer_and_last_height.is_some() {
            return;
        }
        let Some(entry) = self.ranges_by_first_height.first_entry() else {
            return;
        };

        let follows_tip = *entry.key() == self.own_tip_height + 1;
        let has_arrived = matches!(entry.get().stage, RangeStage::Received { .. });
        if !follows_tip || !has_arrived {
            return;
        }

        let range = entry.remove();
        if let RangeStage::Received { peer, blocks, .. } = range.stage {
            self.applying_peer_and_last_height = Some((peer, range.last_height));
            actions.push(SyncAction::Apply(blocks));
        }
    }

    /// Returns the size of the blocks that wait to be applied, plus the maximum size of an answer
    /// for each open request.
    fn buffered_bytes(&self) -> usize {
        self.ranges_by_first_height
            .values()
            .map(|range| match range.stage {
                RangeStage::Unrequested(_) => 0,
                RangeStage::Requested(_) => MAX_SYNC_RESPONSE_BYTES,
                RangeStage::Received { bytes, .. } => bytes,
            })
            .sum()
    }

    /// Returns the gas of the blocks that wait to be applied.
    fn buffered_gas(&self) -> u64 {
        self.ranges_by_first_height
            .values()
            .map(|range| match range.stage {
                RangeStage::Received { gas, .. } => gas,
                _ => 0,
            })
            .fold(0, u64::saturating_add)
    }
}

/// Returns the peers that count as slow, unless no other peer offers the block at `height`.
fn peers_to_pass_over(
    peers: &BTreeMap<PublicKey, SyncPeer>,
    now: Duration,
    height: u64,
) -> BTreeSet<PublicKey> {
    let is_slow = |peer: &SyncPeer| now < peer.considered_slow_until;
    let has_faster_peer = peers
        .values()
        .any(|peer| !is_slow(peer) && peer.offers(now, height));

    peers
        .iter()
        .filter(|(_, peer)| has_faster_peer && is_slow(peer))
        .map(|(key, _)| *key)
        .collect()
}

/// Returns the best peer to ask for a range. Peers that have the whole range are preferred, then
/// those with fewer open requests, then those with fewer failures, and then the faster ones.
///
/// A peer that answers each request with a single block is never overdue. Without the last rule, it
/// could get the rest of its range again and again.
fn best_peer(
    peers: &BTreeMap<PublicKey, SyncPeer>,
    excluded: &BTreeSet<PublicKey>,
    now: Duration,
    first_height: u64,
    last_height: u64,
) -> Option<PublicKey> {
    peers
        .iter()
        .filter(|(key, peer)| peer.can_serve(now, first_height) && !excluded.contains(*key))
        .min_by_key(|(key, peer)| {
            let lacks_end_of_range = peer.reported_height < last_height;
            (
                lacks_end_of_range,
                peer.open_request_count,
                peer.failure_count,
                Reverse(peer.bytes_per_second),
                **key,
            )
        })
        .map(|(key, _)| *key)
}

fn total_bytes(blocks: &[SyncBlock]) -> usize {
    blocks.iter().map(SyncBlock::size).sum()
}

/// Returns the gas that blocks have used according to their unverified headers. A block with an
/// unreadable header counts as 0 here, and is rejected when it is applied.
fn total_gas(blocks: &[SyncBlock]) -> u64 {
    blocks
        .iter()
        .filter_map(|fetched| peek_header(&fetched.encoded_block).ok())
        .fold(0, |gas, header| gas.saturating_add(header.gas_used))
}

#[cfg(test)]
mod tests;
