//! The state machine of block sync, which decides which blocks to request from which peer.
//!
//! The *tip* is the height of this node's chain. The *target* is the highest height that a peer
//! reports. The blocks between the two are divided into *ranges*, each of which is requested from
//! one peer. The blocks of a range that has arrived are applied as one *batch*.
//!
//! A peer that fails gets a *strike*, and is in *back-off* for a time that doubles with each
//! strike. During its back-off, a peer gets no requests, and does not count towards the target.
//!
//! The machine is pure: it has no clock, randomness or I/O. `now` is the time since sync started.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{Height, Origin, PublicKey};
use axolotl_ledger::peek_header;
use axolotl_network::{Fault, SyncBlock, limits::MAX_SYNC_RESPONSE_BYTES};

use super::{
    copy::{Copied, SyncMode},
    status::SyncStatus,
};

/// Limit on the blocks in a range, and thus in one request.
pub(crate) const RANGE_BLOCKS: u64 = 128;
/// No new range is planned while this many are unrequested, requested or waiting to be applied.
pub(crate) const MAX_RANGES: usize = 16;
/// Limit on the unanswered requests to one peer.
pub(crate) const MAX_OPEN_PER_PEER: usize = 2;
/// Limit on the size of the blocks that wait to be applied. An unanswered request counts as an
/// answer of the maximum size. At the limit, only the range that is to be applied next is
/// requested.
pub(crate) const MAX_BUFFERED_BYTES: usize = 56 << 20;
/// Limit on the peers that are tracked. Further peers are ignored.
pub(crate) const MAX_PEERS: usize = 256;
/// Timeout of a request, after which its range is requested from another peer.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);
/// Back-off after a peer's first strike. It doubles with each further strike.
pub(crate) const REST_MIN: Duration = Duration::from_millis(200);
/// Longest back-off of a peer.
pub(crate) const REST_MAX: Duration = Duration::from_secs(30);
/// A node that is this many blocks behind starts to fetch immediately.
pub(crate) const LAG_AT_ONCE: u64 = 8;
/// A node that is fewer than [`LAG_AT_ONCE`] blocks behind starts to fetch only after this long
/// without a new block, because consensus usually delivers the missing blocks.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(500);
/// Replaces [`TIMEOUT`] if consensus has seen messages of a later height.
pub(crate) const HINT_TIMEOUT: Duration = Duration::from_millis(100);
/// If no connected peer has the next block, it counts as pruned everywhere once the tip has stood
/// still for this long. Until then, a peer that has the block may still connect.
pub(crate) const GONE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which the node fetches blocks before it tries state sync again, after state sync has
/// succeeded or has failed with every peer. An earlier attempt could find that peers serve no newer
/// state than the node has.
pub(crate) const COPY_PAUSE: Duration = Duration::from_secs(30);
/// Replaces [`COPY_PAUSE`] after a failure if the node has no state, and so cannot execute blocks
/// meanwhile. A peer that had no checkpoint to serve writes one when it is asked.
pub(crate) const STATE_PAUSE: Duration = Duration::from_secs(1);
/// A new node switches to state sync once its fetched blocks hold this much gas, however few they
/// are: 10,000 transfers, which take a second or more to execute. Downloading what blocks wrote is
/// much faster than executing them, and a node that joins a large genesis uses state sync anyway.
pub(crate) const FRESH_GAS: u64 = 210_000_000;
/// Shortest interval at which peers are asked for their statuses again, when consensus has seen
/// greater heights than the peers report.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// Identifies a request for blocks.
pub(crate) type RequestId = u64;

/// An input of the state machine.
#[derive(Debug)]
pub(crate) enum Input {
    /// A peer reports the height of its chain.
    Claim(PublicKey, Height),
    /// A connected peer reports the height of the oldest block that it holds.
    Oldest(PublicKey, Height),
    /// A peer is no longer connected.
    Gone(PublicKey),
    /// A request was answered with these blocks.
    Answer(RequestId, Vec<SyncBlock>),
    /// A request failed. If the peer was at fault, the network has already charged it.
    Failed(RequestId),
    /// The batch of [`Action::Apply`] was applied, completely or in part.
    Applied {
        /// Height of the chain afterwards.
        tip: Height,
        /// Whether a block of the batch was invalid, which is the fault of the peer that sent it.
        refused: bool,
    },
    /// State sync has ended, successfully or not.
    Copied(Copied),
    /// Consensus has committed this height.
    Committed(Height),
    /// Consensus has seen an authenticated message of this later height.
    Behind(Height),
    /// Time has passed.
    Tick,
}

/// An action that the runner must perform.
#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// Request blocks from a peer.
    Request {
        /// The ID to pass back in [`Input::Answer`] or [`Input::Failed`].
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
    Copy(Vec<PublicKey>),
    /// Report a peer's fault to the network, which may ban the peer.
    Charge(PublicKey, Fault),
    /// Ask a peer for its status.
    Refresh(PublicKey),
}

/// What block sync knows about a connected peer.
#[derive(Debug, Default)]
struct Peer {
    /// Height of the oldest block that the peer holds.
    oldest: u64,
    /// Height of the peer's chain according to its status. Nothing proves this height.
    claim: u64,
    /// Number of requests that the peer has yet to answer.
    open: usize,
    /// Number of the peer's failures. Each of its batches that proves valid removes one.
    strikes: u32,
    rests_until: Duration,
}

impl Peer {
    fn is_in_backoff(&self, now: Duration) -> bool {
        now < self.rests_until
    }

    /// Returns whether the peer can be sent a request now for blocks from `first_height` on.
    fn can_serve(&self, now: Duration, first_height: u64) -> bool {
        let has_first_block = (self.oldest..=self.claim).contains(&first_height);
        has_first_block && self.open < MAX_OPEN_PER_PEER && !self.is_in_backoff(now)
    }
}

/// How far the fetching of a range has progressed.
#[derive(Debug)]
enum Stage {
    /// The range has yet to be requested, if possible from a peer that is not in this set.
    Wanted(BTreeSet<PublicKey>),
    /// The range was requested, and the answer is outstanding.
    Asked {
        id: RequestId,
        peer: PublicKey,
        deadline: Duration,
    },
    /// The blocks have arrived, and wait to be applied.
    Ready {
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
struct Range {
    /// Height of the last block. That of the first block is the key under which the range is
    /// stored.
    end: u64,
    stage: Stage,
}

/// The state machine of block sync. Inputs reach it through [`SyncState::step`].
#[derive(Debug)]
pub(crate) struct SyncState {
    /// Height of this node's chain.
    tip: u64,
    /// When the tip last advanced.
    moved: Duration,
    peers: BTreeMap<PublicKey, Peer>,
    /// The ranges by their first height. They neither overlap nor leave gaps.
    ranges: BTreeMap<u64, Range>,
    /// The peer that sent the batch that is being applied, and the last height of that batch.
    applying: Option<(PublicKey, u64)>,
    /// Highest height of which consensus has seen an authenticated message.
    hint: u64,
    /// When the peers were last asked for their statuses.
    refreshed: Option<Duration>,
    /// Whether sync is catching up with the target, instead of leaving new blocks to consensus.
    active: bool,
    mode: SyncMode,
    origin: Origin,
    /// Whether the chain has no state. It then uses state sync however few blocks it lacks, and
    /// executes no block before it has a state.
    lacks_state: bool,
    /// Whether the node started without blocks, and has neither caught up nor completed a state
    /// sync since.
    is_fresh: bool,
    /// Whether state sync is running.
    copying: bool,
    /// Peers that were chosen for state sync and have not delivered a state. At most [`MAX_PEERS`].
    without_state: BTreeSet<PublicKey>,
    /// State sync does not start before this time.
    copies_from: Duration,
    next_id: RequestId,
}

impl SyncState {
    /// Creates a machine that fetches every block above `tip`, and never uses state sync.
    pub(crate) fn new(tip: Height) -> Self {
        Self {
            tip: tip.0,
            moved: Duration::ZERO,
            peers: BTreeMap::new(),
            ranges: BTreeMap::new(),
            applying: None,
            hint: 0,
            refreshed: None,
            active: false,
            mode: SyncMode::Full,
            origin: Origin::ZERO,
            lacks_state: false,
            is_fresh: false,
            copying: false,
            without_state: BTreeSet::new(),
            copies_from: Duration::ZERO,
            next_id: 0,
        }
    }

    /// Allows state sync according to `mode`, for a chain that starts at `origin`.
    pub(crate) fn copying(mut self, mode: SyncMode, origin: Origin) -> Self {
        self.mode = mode;
        self.origin = origin;
        self.is_fresh = mode != SyncMode::Full && self.tip == origin.height().0;
        self
    }

    /// Records whether the chain has no state. The runner calls this before each step.
    pub(crate) fn note_state(&mut self, lacks_state: bool) {
        self.lacks_state = lacks_state;
    }

    /// Handles an input, and returns the actions to perform.
    pub(crate) fn step(&mut self, now: Duration, input: Input) -> Vec<Action> {
        let mut actions = Vec::new();
        match input {
            Input::Claim(key, height) => self.on_peer_height(key, height.0),
            Input::Oldest(key, height) => {
                if let Some(peer) = self.peers.get_mut(&key) {
                    peer.oldest = height.0;
                }
            }
            Input::Gone(key) => self.on_peer_disconnected(&key),
            Input::Answer(id, blocks) => self.on_answer(now, id, blocks, &mut actions),
            Input::Failed(id) => self.on_request_failed(now, id),
            Input::Applied { tip, refused } => {
                self.on_batch_applied(now, tip.0, refused, &mut actions);
            }
            Input::Copied(outcome) => self.on_state_sync_ended(now, &outcome),
            Input::Committed(height) => self.advance_tip(now, height.0),
            Input::Behind(height) => self.hint = self.hint.max(height.0),
            Input::Tick => self.expire_requests(now),
        }

        // Whatever the input was, derive the next actions from the new state.
        self.trim_ranges_to_tip();
        self.start_or_stop_catching_up(now);
        self.refresh_stale_statuses(now, &mut actions);
        self.start_state_sync_if_due(now, &mut actions);
        self.plan_ranges(now);
        self.request_ranges(now, &mut actions);
        self.apply_next_batch(&mut actions);
        actions
    }

    /// Returns whether no block is missing or being fetched, so that a tick would change nothing.
    pub(crate) fn is_at_rest(&self) -> bool {
        if self.is_syncing() || !self.ranges.is_empty() {
            return false;
        }

        // Peers in back-off count too, because only a tick would notice that the back-off is over.
        let is_any_peer_ahead = self.peers.values().any(|peer| peer.claim > self.tip);
        !is_any_peer_ahead && self.hinted_tip() <= self.tip
    }

    /// Returns the progress of sync. The runner fills in the progress of state sync.
    pub(crate) fn status(&self, now: Duration) -> SyncStatus {
        SyncStatus {
            tip: Height(self.tip),
            target: Height(self.target(now).max(self.tip)),
            syncing: self.is_syncing(),
            peers: self.peers.len(),
            copied: None,
        }
    }

    fn is_syncing(&self) -> bool {
        self.active || self.copying || self.lacks_state
    }

    /// Returns the highest height that a peer reports, ignoring peers in back-off. Returns 0 if
    /// there is no such peer.
    fn target(&self, now: Duration) -> u64 {
        self.peers
            .values()
            .filter(|peer| !peer.is_in_backoff(now))
            .map(|peer| peer.claim)
            .max()
            .unwrap_or(0)
    }

    /// Returns the highest block that consensus messages show another node to hold. A node that
    /// sends a message for height `h` holds block `h - 1`.
    fn hinted_tip(&self) -> u64 {
        self.hint.saturating_sub(1)
    }

    fn time_since_tip_advanced(&self, now: Duration) -> Duration {
        now.saturating_sub(self.moved)
    }

    fn on_peer_height(&mut self, key: PublicKey, height: u64) {
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.claim = height;
        } else if self.peers.len() < MAX_PEERS {
            let peer = Peer {
                claim: height,
                ..Peer::default()
            };
            self.peers.insert(key, peer);
        }
    }

    /// Forgets a peer. The ranges that it has not answered are requested from other peers.
    fn on_peer_disconnected(&mut self, key: &PublicKey) {
        self.peers.remove(key);
        for range in self.ranges.values_mut() {
            if matches!(&range.stage, Stage::Asked { peer, .. } if peer == key) {
                range.stage = Stage::Wanted(BTreeSet::new());
            }
        }
    }

    /// Ends an open request, and marks its range to be requested again, preferably from another
    /// peer. Returns the first height of the range and the peer that was asked, or `None` if the
    /// request is no longer open.
    fn close_request(&mut self, request_id: RequestId) -> Option<(u64, PublicKey)> {
        let (first_height, range) = self.ranges.iter_mut().find(
            |(_, range)| matches!(&range.stage, Stage::Asked { id, .. } if *id == request_id),
        )?;
        let Stage::Asked { peer: key, .. } = range.stage else {
            return None;
        };

        range.stage = Stage::Wanted(BTreeSet::from([key]));
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.open = peer.open.saturating_sub(1);
        }
        Some((*first_height, key))
    }

    /// Gives a peer that has failed a strike, and starts its back-off.
    fn back_off(&mut self, now: Duration, key: &PublicKey) {
        if let Some(peer) = self.peers.get_mut(key) {
            let backoff = REST_MIN * 2u32.saturating_pow(peer.strikes.min(16));
            peer.rests_until = now + backoff.min(REST_MAX);
            peer.strikes += 1;
        }
    }

    /// Buffers the blocks of an answer, if they have the requested heights. Their contents are
    /// verified only when they are applied.
    fn on_answer(
        &mut self,
        now: Duration,
        id: RequestId,
        blocks: Vec<SyncBlock>,
        actions: &mut Vec<Action>,
    ) {
        let Some((first_height, sender)) = self.close_request(id) else {
            return;
        };
        let last_requested = self
            .ranges
            .get(&first_height)
            .map_or(first_height, |range| range.end);

        // The peer reported these blocks, but does not deliver them. Assume that its chain ends
        // below them, until its next status says otherwise.
        if blocks.is_empty() {
            if let Some(peer) = self.peers.get_mut(&sender) {
                peer.claim = peer.claim.min(first_height - 1);
            }
            actions.push(Action::Charge(sender, Fault::Unanswered));
            self.back_off(now, &sender);
            return;
        }

        // The answer must be the requested range, or the first part of it.
        let block_count = blocks.len() as u64;
        let has_too_many_blocks = block_count > last_requested - first_height + 1;
        let heights = blocks.iter().map(|block| block.height().0);
        if has_too_many_blocks || !heights.eq(first_height..first_height + block_count) {
            actions.push(Action::Charge(sender, Fault::InvalidBlock));
            self.back_off(now, &sender);
            return;
        }

        let last_received = first_height + block_count - 1;
        let received = Range {
            end: last_received,
            stage: Stage::Ready {
                peer: sender,
                bytes: total_bytes(&blocks),
                gas: total_gas(&blocks),
                blocks,
            },
        };
        self.ranges.insert(first_height, received);

        // The blocks that a short answer left out become a range of their own.
        if last_received < last_requested {
            let remainder = Range {
                end: last_requested,
                stage: Stage::Wanted(BTreeSet::new()),
            };
            self.ranges.insert(last_received + 1, remainder);
        }
    }

    fn on_request_failed(&mut self, now: Duration, id: RequestId) {
        if let Some((_, key)) = self.close_request(id) {
            self.back_off(now, &key);
        }
    }

    fn on_batch_applied(
        &mut self,
        now: Duration,
        tip: u64,
        has_invalid_block: bool,
        actions: &mut Vec<Action>,
    ) {
        self.advance_tip(now, tip);
        let Some((sender, batch_end)) = self.applying.take() else {
            return;
        };

        if has_invalid_block {
            actions.push(Action::Charge(sender, Fault::InvalidBlock));
            self.back_off(now, &sender);

            // Discard the other buffered blocks from this peer, which are not worth verifying.
            for range in self.ranges.values_mut() {
                if matches!(&range.stage, Stage::Ready { peer, .. } if *peer == sender) {
                    range.stage = Stage::Wanted(BTreeSet::from([sender]));
                }
            }
        } else if let Some(peer) = self.peers.get_mut(&sender) {
            peer.strikes = peer.strikes.saturating_sub(1);
        }

        // Request the part of the batch that was not applied again, preferably from another peer.
        if self.tip < batch_end {
            let remainder = Range {
                end: batch_end,
                stage: Stage::Wanted(BTreeSet::from([sender])),
            };
            self.ranges.insert(self.tip + 1, remainder);
        }
    }

    /// Handles the end of state sync. If it has delivered no state, the next attempt tries the
    /// peers that have connected meanwhile.
    fn on_state_sync_ended(&mut self, now: Duration, outcome: &Copied) {
        self.copying = false;
        for key in &outcome.failed {
            self.back_off(now, key);
        }

        if let Some(new_tip) = outcome.tip {
            self.is_fresh = false;
            self.without_state.clear();
            self.copies_from = now + COPY_PAUSE;
            self.advance_tip(now, new_tip.0);
        }
    }

    fn advance_tip(&mut self, now: Duration, tip: u64) {
        if tip > self.tip {
            self.tip = tip;
            self.moved = now;
        }
    }

    /// Treats the requests that are past their deadline as failed.
    fn expire_requests(&mut self, now: Duration) {
        let expired_ids: Vec<RequestId> = self
            .ranges
            .values()
            .filter_map(|range| match range.stage {
                Stage::Asked { id, deadline, .. } if deadline <= now => Some(id),
                _ => None,
            })
            .collect();

        // The peers are not charged here. The network charges them after its own, longer timeout.
        for id in expired_ids {
            self.on_request_failed(now, id);
        }
    }

    /// Removes from the ranges the blocks that the chain already holds.
    ///
    /// The batch that is being applied needs no trimming: it is no longer among the ranges, which
    /// all start above it.
    fn trim_ranges_to_tip(&mut self) {
        while let Some(mut entry) = self.ranges.first_entry() {
            let first_height = *entry.key();
            let last_height = entry.get().end;
            if first_height > self.tip {
                break;
            }

            // The chain holds the whole range. Drop the range, and its request if one is open.
            if last_height <= self.tip {
                if let Stage::Asked { peer: key, .. } = entry.remove().stage
                    && let Some(peer) = self.peers.get_mut(&key)
                {
                    peer.open = peer.open.saturating_sub(1);
                }
                continue;
            }

            // The chain holds only the first part of the range. Make the range start above the tip.
            match &mut entry.get_mut().stage {
                Stage::Wanted(_) => {}
                // The answer will start at the requested height, so trim only once it has arrived.
                Stage::Asked { .. } => break,
                Stage::Ready {
                    blocks, bytes, gas, ..
                } => {
                    let obsolete_count = (self.tip - first_height + 1) as usize;
                    blocks.drain(..obsolete_count);
                    *bytes = total_bytes(blocks);
                    *gas = total_gas(blocks);
                }
            }
            let range = entry.remove();
            self.ranges.insert(self.tip + 1, range);
        }
    }

    /// Decides whether sync fetches the missing blocks, or leaves them to consensus.
    fn start_or_stop_catching_up(&mut self, now: Duration) {
        let target = self.target(now);
        if target <= self.tip {
            self.active = false;

            // A new node has caught up only if some peer reports a block. The target is also low
            // while no peer is known yet, or while all peers are in back-off.
            if target > self.origin.height().0 {
                self.is_fresh = false;
            }
        } else if !self.active {
            let stalled_for = self.time_since_tip_advanced(now);
            let is_far_behind = target - self.tip >= LAG_AT_ONCE;
            let is_stalled = stalled_for >= TIMEOUT;
            let is_behind_consensus = self.hinted_tip() > self.tip && stalled_for >= HINT_TIMEOUT;
            self.active = is_far_behind || is_stalled || is_behind_consensus;
        }

        // Drop the unrequested ranges at the end, which sync no longer means to fetch. Ranges that
        // were requested or have arrived are kept, because their blocks may still be useful.
        if !self.active {
            while let Some(entry) = self.ranges.last_entry() {
                if !matches!(entry.get().stage, Stage::Wanted(_)) {
                    break;
                }
                entry.remove();
            }
        }
    }

    /// Asks all peers for their statuses, if the tip is stalled and consensus messages show a block
    /// that no peer has reported. Sync requests a block only from a peer that has reported it.
    fn refresh_stale_statuses(&mut self, now: Duration, actions: &mut Vec<Action>) {
        let are_statuses_stale = self.hinted_tip() > self.target(now).max(self.tip);
        let is_stalled = self.time_since_tip_advanced(now) >= HINT_TIMEOUT;
        let is_refresh_due = self.refreshed.is_none_or(|at| now - at >= REFRESH_INTERVAL);

        if are_statuses_stale && is_stalled && is_refresh_due {
            self.refreshed = Some(now);
            actions.extend(self.peers.keys().map(|key| Action::Refresh(*key)));
        }
    }

    /// Returns whether this node would reach `height` by state sync rather than by fetching blocks.
    fn prefers_state_sync_to(&self, height: u64) -> bool {
        let needs_first_state =
            self.lacks_state && self.mode != SyncMode::Full && height > self.tip;
        needs_first_state || self.mode.copies(self.origin, self.tip, height)
    }

    /// Switches from fetching blocks to state sync if the node is far behind, in blocks or in gas,
    /// or if every peer has pruned the next block.
    fn start_state_sync_if_due(&mut self, now: Duration, actions: &mut Vec<Action>) {
        let is_busy = self.copying || self.applying.is_some();
        if !self.active || is_busy || now < self.copies_from {
            return;
        }

        let mut peers_ahead: Vec<(&PublicKey, &Peer)> = self
            .peers
            .iter()
            .filter(|(_, peer)| !peer.is_in_backoff(now) && peer.claim > self.tip)
            .collect();

        let is_next_block_pruned = self.time_since_tip_advanced(now) >= GONE_TIMEOUT
            && !peers_ahead.is_empty()
            && peers_ahead
                .iter()
                .all(|(_, peer)| peer.oldest > self.tip + 1);
        let has_heavy_backlog = self.is_fresh && self.buffered_gas() >= FRESH_GAS;

        let is_preferred = has_heavy_backlog || self.prefers_state_sync_to(self.target(now));
        let is_only_way = is_next_block_pruned && self.mode != SyncMode::Full;
        if !is_preferred && !is_only_way {
            return;
        }

        // Choose the untried peers whose state would help: those with the fewest strikes first, and
        // among equals the highest.
        peers_ahead.retain(|(key, peer)| {
            let would_help =
                is_next_block_pruned || has_heavy_backlog || self.prefers_state_sync_to(peer.claim);
            would_help && !self.without_state.contains(*key)
        });
        peers_ahead.sort_unstable_by_key(|(key, peer)| (peer.strikes, Reverse(peer.claim), **key));
        let candidates: Vec<PublicKey> = peers_ahead.into_iter().map(|(key, _)| *key).collect();

        // If all peers were tried, or too many to remember, pause and then start over with all.
        if candidates.is_empty() || self.without_state.len() + candidates.len() > MAX_PEERS {
            self.without_state.clear();
            let pause = if self.lacks_state {
                STATE_PAUSE
            } else {
                COPY_PAUSE
            };
            self.copies_from = now + pause;
            return;
        }

        // State sync skips the blocks of the ranges, so forget the ranges and their open requests.
        self.ranges.clear();
        for peer in self.peers.values_mut() {
            peer.open = 0;
        }

        self.copying = true;
        self.without_state.extend(&candidates);
        actions.push(Action::Copy(candidates));
    }

    /// Adds ranges above the existing ones, until they reach the target or [`MAX_RANGES`].
    fn plan_ranges(&mut self, now: Duration) {
        let should_fetch_blocks = self.active && !self.copying && !self.lacks_state;
        if !should_fetch_blocks {
            return;
        }

        let target = self.target(now);
        while self.ranges.len() < MAX_RANGES {
            let batch_end = self.applying.map_or(0, |(_, last_height)| last_height);
            let ranges_end = self.ranges.values().next_back().map_or(0, |last| last.end);
            let first_height = ranges_end.max(batch_end).max(self.tip) + 1;
            if first_height > target {
                break;
            }

            let range = Range {
                end: target.min(first_height + RANGE_BLOCKS - 1),
                stage: Stage::Wanted(BTreeSet::new()),
            };
            self.ranges.insert(first_height, range);
        }
    }

    /// Requests the unrequested ranges, lowest first, as long as the buffer has room for answers.
    fn request_ranges(&mut self, now: Duration, actions: &mut Vec<Action>) {
        let mut buffered_bytes = self.buffered_bytes();

        for (index, (&first_height, range)) in self.ranges.iter_mut().enumerate() {
            let Stage::Wanted(peers_to_avoid) = &range.stage else {
                continue;
            };

            // The lowest range may exceed the limit, because the buffer cannot drain without it.
            // That does not hold while a batch is being applied: if the batch is rejected, it
            // becomes the lowest range again, and two ranges would exceed the limit.
            let is_next_to_apply = index == 0 && self.applying.is_none();
            let is_buffer_full = buffered_bytes + MAX_SYNC_RESPONSE_BYTES > MAX_BUFFERED_BYTES;
            if is_buffer_full && !is_next_to_apply {
                break;
            }

            // Ask a peer that has already failed with this range only if no other can serve it.
            let best_peer_except = |excluded: &BTreeSet<PublicKey>| {
                best_peer(&self.peers, excluded, now, first_height, range.end)
            };
            let Some(key) =
                best_peer_except(peers_to_avoid).or_else(|| best_peer_except(&BTreeSet::new()))
            else {
                continue;
            };
            let Some(peer) = self.peers.get_mut(&key) else {
                continue;
            };
            peer.open += 1;
            buffered_bytes += MAX_SYNC_RESPONSE_BYTES;

            let id = self.next_id;
            self.next_id += 1;
            actions.push(Action::Request {
                id,
                peer: key,
                from: Height(first_height),
                count: (range.end - first_height + 1) as u32,
            });
            range.stage = Stage::Asked {
                id,
                peer: key,
                deadline: now + ANSWER_TIMEOUT,
            };
        }
    }

    /// Starts to apply the lowest range, if it has arrived and no other batch is being applied.
    fn apply_next_batch(&mut self, actions: &mut Vec<Action>) {
        if self.applying.is_some() {
            return;
        }
        let Some(entry) = self.ranges.first_entry() else {
            return;
        };

        let follows_tip = *entry.key() == self.tip + 1;
        let has_arrived = matches!(entry.get().stage, Stage::Ready { .. });
        if !follows_tip || !has_arrived {
            return;
        }

        let range = entry.remove();
        if let Stage::Ready { peer, blocks, .. } = range.stage {
            self.applying = Some((peer, range.end));
            actions.push(Action::Apply(blocks));
        }
    }

    /// Returns the size of the blocks that wait to be applied, plus the maximum size of an answer
    /// for each open request.
    fn buffered_bytes(&self) -> usize {
        self.ranges
            .values()
            .map(|range| match range.stage {
                Stage::Wanted(_) => 0,
                Stage::Asked { .. } => MAX_SYNC_RESPONSE_BYTES,
                Stage::Ready { bytes, .. } => bytes,
            })
            .sum()
    }

    /// Returns the gas of the blocks that wait to be applied.
    fn buffered_gas(&self) -> u64 {
        self.ranges
            .values()
            .map(|range| match range.stage {
                Stage::Ready { gas, .. } => gas,
                _ => 0,
            })
            .fold(0, u64::saturating_add)
    }
}

/// Returns the best peer to ask for a range. Peers that have the whole range are preferred, then
/// those with fewer open requests, and then those with fewer strikes.
fn best_peer(
    peers: &BTreeMap<PublicKey, Peer>,
    excluded: &BTreeSet<PublicKey>,
    now: Duration,
    first_height: u64,
    last_height: u64,
) -> Option<PublicKey> {
    peers
        .iter()
        .filter(|(key, peer)| peer.can_serve(now, first_height) && !excluded.contains(*key))
        .min_by_key(|(key, peer)| {
            let lacks_end_of_range = peer.claim < last_height;
            (lacks_end_of_range, peer.open, peer.strikes, **key)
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
        .filter_map(|fetched| peek_header(&fetched.block).ok())
        .fold(0, |gas, header| gas.saturating_add(header.gas_used))
}

#[cfg(test)]
mod tests;
