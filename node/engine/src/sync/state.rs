//! Decides which blocks to request from which peer. Pure: no clock, no randomness, no I/O; `now` is
//! the time since the start.

use std::{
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

/// Blocks asked for in one request.
pub(crate) const RANGE_BLOCKS: u64 = 128;
/// Ranges that are wanted, requested or waiting to be applied; no further ones are started.
pub(crate) const MAX_RANGES: usize = 16;
/// Requests open with one peer.
pub(crate) const MAX_OPEN_PER_PEER: usize = 2;
/// Bytes of blocks that wait to be applied, open requests counted in full; at the bound only the range
/// that is due next is asked for.
pub(crate) const MAX_BUFFERED_BYTES: usize = 56 << 20;
/// Peers whose heights are known; further ones are left out.
pub(crate) const MAX_PEERS: usize = 256;
/// Timeout of a request; the range is then requested from another peer.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);
/// First pause of a peer that failed; it doubles each time.
pub(crate) const REST_MIN: Duration = Duration::from_millis(200);
/// Longest pause.
pub(crate) const REST_MAX: Duration = Duration::from_secs(30);
/// A node that is so many blocks behind fetches at once.
pub(crate) const LAG_AT_ONCE: u64 = 8;
/// A node that is less far behind fetches after so long without a new block: consensus usually
/// brings the missing ones.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(500);
/// The same when consensus has seen messages of a later height.
pub(crate) const HINT_TIMEOUT: Duration = Duration::from_millis(100);
/// The next block counts as gone when no connected peer had it for so long: others may still connect.
pub(crate) const GONE_TIMEOUT: Duration = Duration::from_secs(3);
/// After a state was adopted, or no peer gave one, blocks are fetched for so long before the peers are asked again: the state
/// that they serve may be older than the node's by then.
pub(crate) const COPY_PAUSE: Duration = Duration::from_secs(30);
/// The same for a node without a state, which executes no blocks meanwhile: a peer that had none writes a checkpoint when asked.
pub(crate) const STATE_PAUSE: Duration = Duration::from_secs(1);
/// Gas of fetched blocks at which a new node copies the state, however few the blocks are: 10,000 transfers, a second or more.
/// What blocks wrote is copied much faster than they are executed, and a node that joins a large genesis copies in any case.
pub(crate) const FRESH_GAS: u64 = 210_000_000;
/// Shortest interval at which statuses are requested again when consensus has seen greater heights
/// than they report.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// Identifies a request.
pub(crate) type RequestId = u64;

/// Inputs of the state.
#[derive(Debug)]
pub(crate) enum Input {
    /// A peer reports the height of its chain.
    Claim(PublicKey, Height),
    /// A connected peer holds blocks from this height on only.
    Oldest(PublicKey, Height),
    /// A peer is no longer connected.
    Gone(PublicKey),
    /// An answer to a request.
    Answer(RequestId, Vec<SyncBlock>),
    /// A request has no answer. The network charged the peer if that was its fault.
    Failed(RequestId),
    /// Blocks were applied up to this height; `refused` when the next one was refused.
    Applied {
        /// Height of the chain now.
        tip: Height,
        /// Whether a block of the batch was refused, through the fault of the peer that gave it.
        refused: bool,
    },
    /// The copy of a peer's state ended.
    Copied(Copied),
    /// Consensus committed this height.
    Committed(Height),
    /// Consensus saw an authenticated message of this later height.
    Behind(Height),
    /// Time passed.
    Tick,
}

/// Actions for the runner.
#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// Ask a peer for blocks.
    Request {
        /// Comes back in [`Input::Answer`] or [`Input::Failed`].
        id: RequestId,
        /// The peer.
        peer: PublicKey,
        /// First height.
        from: Height,
        /// Number of blocks.
        count: u32,
    },
    /// Apply blocks that follow the chain. One batch at a time.
    Apply(Vec<SyncBlock>),
    /// Copy the state of one of these peers, the first that gives it. Until that has ended no block is asked for.
    Copy(Vec<PublicKey>),
    /// Charge a peer.
    Charge(PublicKey, Fault),
    /// Ask a peer for its status.
    Refresh(PublicKey),
}

#[derive(Debug, Default)]
struct Peer {
    /// Lowest block that it holds.
    oldest: u64,
    claim: u64,
    open: usize,
    strikes: u32,
    rests_until: Duration,
}

#[derive(Debug)]
enum Stage {
    /// To be requested, if possible from none of these peers.
    Wanted(BTreeSet<PublicKey>),
    Asked {
        id: RequestId,
        peer: PublicKey,
        deadline: Duration,
    },
    Ready {
        peer: PublicKey,
        blocks: Vec<SyncBlock>,
        bytes: usize,
        /// What their headers claim. A lie costs a copy of the state, as a false height does.
        gas: u64,
    },
}

#[derive(Debug)]
struct Range {
    end: u64,
    stage: Stage,
}

/// The state. Only [`SyncState::step`] changes it from outside.
#[derive(Debug)]
pub(crate) struct SyncState {
    tip: u64,
    /// When the tip last moved.
    moved: Duration,
    peers: BTreeMap<PublicKey, Peer>,
    /// By first height; they neither overlap nor leave gaps.
    ranges: BTreeMap<u64, Range>,
    /// The peer that sent the batch being applied, and its last height.
    applying: Option<(PublicKey, u64)>,
    hint: u64,
    refreshed: Option<Duration>,
    active: bool,
    mode: SyncMode,
    origin: Origin,
    /// Whether the chain has no state: it takes over that of a peer however few blocks it lacks, and executes none before.
    lacks_state: bool,
    /// Whether the node started without blocks, and has neither caught up nor copied a state since.
    is_fresh: bool,
    /// Whether the state of a peer is being copied.
    copying: bool,
    /// Peers that were asked for their state and have not given it. At most [`MAX_PEERS`].
    without_state: BTreeSet<PublicKey>,
    /// No state is copied before this time.
    copies_from: Duration,
    next_id: RequestId,
}

impl SyncState {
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

    /// Lets it copy the state of peers.
    pub(crate) fn copying(mut self, mode: SyncMode, origin: Origin) -> Self {
        (self.mode, self.origin) = (mode, origin);
        self.is_fresh = mode != SyncMode::Full && self.tip == origin.height().0;
        self
    }

    /// Notes whether the chain has no state. Called before each step.
    pub(crate) fn note_state(&mut self, lacks_state: bool) {
        self.lacks_state = lacks_state;
    }

    /// Handles an input and returns the actions to perform.
    pub(crate) fn step(&mut self, now: Duration, input: Input) -> Vec<Action> {
        let mut actions = Vec::new();
        match input {
            Input::Claim(peer, height) => self.claim(peer, height.0),
            Input::Oldest(peer, height) => {
                if let Some(known) = self.peers.get_mut(&peer) {
                    known.oldest = height.0;
                }
            }
            Input::Gone(peer) => self.gone(&peer),
            Input::Answer(id, blocks) => self.answer(now, id, blocks, &mut actions),
            Input::Failed(id) => self.failed(now, id),
            Input::Applied { tip, refused } => self.applied(now, tip.0, refused, &mut actions),
            Input::Copied(copied) => self.copied(now, &copied),
            Input::Committed(height) => self.raise_tip(now, height.0),
            Input::Behind(height) => self.hint = self.hint.max(height.0),
            Input::Tick => self.expire(now),
        }
        self.trim();
        self.decide(now, &mut actions);
        self.copy(now, &mut actions);
        self.plan(now);
        self.ask(now, &mut actions);
        self.apply(&mut actions);
        actions
    }

    /// Returns whether time alone changes nothing: no block is missing or under way.
    pub(crate) fn is_at_rest(&self) -> bool {
        let is_busy = self.active || self.copying || self.lacks_state || !self.ranges.is_empty();
        let claims = self.peers.values().map(|peer| peer.claim);
        !is_busy && claims.fold(self.hint.saturating_sub(1), u64::max) <= self.tip
    }

    /// Progress of sync.
    pub(crate) fn status(&self, now: Duration) -> SyncStatus {
        SyncStatus {
            tip: Height(self.tip),
            target: Height(self.target(now).max(self.tip)),
            syncing: self.active || self.copying || self.lacks_state,
            peers: self.peers.len(),
            copied: None,
        }
    }

    /// Returns the highest claim of peers that are not paused.
    fn target(&self, now: Duration) -> u64 {
        let awake = self.peers.values().filter(|peer| peer.rests_until <= now);
        awake.map(|peer| peer.claim).max().unwrap_or(0)
    }

    fn claim(&mut self, peer: PublicKey, height: u64) {
        if let Some(known) = self.peers.get_mut(&peer) {
            known.claim = height;
        } else if self.peers.len() < MAX_PEERS {
            let peer_state = Peer {
                claim: height,
                ..Peer::default()
            };
            self.peers.insert(peer, peer_state);
        }
    }

    fn gone(&mut self, peer: &PublicKey) {
        self.peers.remove(peer);
        for range in self.ranges.values_mut() {
            if matches!(&range.stage, Stage::Asked { peer: asked, .. } if asked == peer) {
                range.stage = Stage::Wanted(BTreeSet::new());
            }
        }
    }

    /// Removes an open request. Returns `None` when its answer is no longer awaited.
    fn close(&mut self, id: RequestId) -> Option<(u64, PublicKey)> {
        let (start, range) = self.ranges.iter_mut().find(
            |(_, range)| matches!(&range.stage, Stage::Asked { id: asked, .. } if *asked == id),
        )?;
        let Stage::Asked { peer, .. } = range.stage else {
            return None;
        };
        range.stage = Stage::Wanted(BTreeSet::from([peer]));
        if let Some(known) = self.peers.get_mut(&peer) {
            known.open = known.open.saturating_sub(1);
        }
        Some((*start, peer))
    }

    /// Pauses a peer that failed.
    fn strike(&mut self, now: Duration, peer: &PublicKey) {
        if let Some(known) = self.peers.get_mut(peer) {
            let rest = REST_MIN * 2u32.saturating_pow(known.strikes.min(16));
            known.rests_until = now + rest.min(REST_MAX);
            known.strikes += 1;
        }
    }

    fn answer(
        &mut self,
        now: Duration,
        id: RequestId,
        blocks: Vec<SyncBlock>,
        actions: &mut Vec<Action>,
    ) {
        let Some((start, peer)) = self.close(id) else {
            return;
        };
        let end = self.ranges.get(&start).map_or(start, |range| range.end);
        if blocks.is_empty() {
            // The peer claimed to have these blocks. Its next status may claim them again.
            if let Some(known) = self.peers.get_mut(&peer) {
                known.claim = known.claim.min(start - 1);
            }
            actions.push(Action::Charge(peer, Fault::Unanswered));
            return self.strike(now, &peer);
        }
        let heights = blocks.iter().map(|block| block.height().0);
        if blocks.len() as u64 > end - start + 1 || !heights.eq(start..start + blocks.len() as u64)
        {
            actions.push(Action::Charge(peer, Fault::InvalidBlock));
            return self.strike(now, &peer);
        }
        let last = start + blocks.len() as u64 - 1;
        let bytes = blocks.iter().map(SyncBlock::size).sum();
        let stage = Stage::Ready {
            peer,
            gas: gas_of(&blocks),
            blocks,
            bytes,
        };
        self.ranges.insert(start, Range { end: last, stage });
        if last < end {
            let stage = Stage::Wanted(BTreeSet::new());
            self.ranges.insert(last + 1, Range { end, stage });
        }
    }

    fn failed(&mut self, now: Duration, id: RequestId) {
        if let Some((_, peer)) = self.close(id) {
            self.strike(now, &peer);
        }
    }

    fn applied(&mut self, now: Duration, tip: u64, refused: bool, actions: &mut Vec<Action>) {
        self.raise_tip(now, tip);
        let Some((peer, end)) = self.applying.take() else {
            return;
        };
        if !refused {
            if let Some(known) = self.peers.get_mut(&peer) {
                known.strikes = known.strikes.saturating_sub(1);
            }
        } else {
            actions.push(Action::Charge(peer, Fault::InvalidBlock));
            self.strike(now, &peer);
            // Other blocks from this peer are not worth checking.
            for range in self.ranges.values_mut() {
                if matches!(&range.stage, Stage::Ready { peer: giver, .. } if *giver == peer) {
                    range.stage = Stage::Wanted(BTreeSet::from([peer]));
                }
            }
        }
        if self.tip < end {
            let stage = Stage::Wanted(BTreeSet::from([peer]));
            self.ranges.insert(self.tip + 1, Range { end, stage });
        }
    }

    fn raise_tip(&mut self, now: Duration, tip: u64) {
        if tip > self.tip {
            self.tip = tip;
            self.moved = now;
        }
    }

    fn expire(&mut self, now: Duration) {
        let late = |range: &Range| match range.stage {
            Stage::Asked { id, deadline, .. } if deadline <= now => Some(id),
            _ => None,
        };
        let late: Vec<_> = self.ranges.values().filter_map(late).collect();
        for id in late {
            // Charged by the network once its own, longer timeout passes.
            self.failed(now, id);
        }
    }

    /// Drops ranges that the chain already holds.
    fn trim(&mut self) {
        // The batch being applied ends above the tip or is about to be reported as applied; ranges
        // begin after it.
        while let Some(mut entry) = self.ranges.first_entry() {
            let (start, end) = (*entry.key(), entry.get().end);
            if start > self.tip {
                break;
            }
            if end > self.tip && matches!(entry.get().stage, Stage::Asked { .. }) {
                // Trimmed when the answer arrives.
                break;
            }
            if let Stage::Asked { peer, .. } = entry.get().stage
                && let Some(known) = self.peers.get_mut(&peer)
            {
                known.open = known.open.saturating_sub(1);
            }
            if end <= self.tip {
                entry.remove();
                continue;
            }
            if let Stage::Ready {
                blocks, bytes, gas, ..
            } = &mut entry.get_mut().stage
            {
                blocks.drain(..(self.tip - start + 1) as usize);
                *bytes = blocks.iter().map(SyncBlock::size).sum();
                *gas = gas_of(blocks);
            }
            let range = entry.remove();
            self.ranges.insert(self.tip + 1, range);
        }
    }

    /// Decides whether to fetch.
    fn decide(&mut self, now: Duration, actions: &mut Vec<Action>) {
        let target = self.target(now);
        // A node that sends a message of height h has block h - 1.
        let hinted = self.hint.saturating_sub(1);
        if target <= self.tip {
            self.active = false;
            // Without a claim, no peer is known yet or all of them are paused.
            self.is_fresh &= target <= self.origin.height().0;
        } else if !self.active {
            let still = now.saturating_sub(self.moved);
            let hinted = hinted > self.tip && still >= HINT_TIMEOUT;
            self.active = target - self.tip >= LAG_AT_ONCE || still >= TIMEOUT || hinted;
        }
        // Statuses are older than that.
        let stale = hinted > target.max(self.tip) && now.saturating_sub(self.moved) >= HINT_TIMEOUT;
        let due = self.refreshed.is_none_or(|at| now - at >= REFRESH_INTERVAL);
        if stale && due {
            self.refreshed = Some(now);
            actions.extend(self.peers.keys().map(|peer| Action::Refresh(*peer)));
        }
        if !self.active {
            // No remaining peer claims more: wanted ranges are dropped. Ranges that have arrived or
            // are requested are kept, since they may still be useful.
            while let Some(entry) = self.ranges.last_entry() {
                if !matches!(entry.get().stage, Stage::Wanted(_)) {
                    break;
                }
                entry.remove();
            }
        }
    }

    /// Returns whether this node copies the state of a chain that stands at a height.
    fn copies(&self, height: u64) -> bool {
        let needs_any = self.lacks_state && self.mode != SyncMode::Full && height > self.tip;
        needs_any || self.mode.copies(self.origin, self.tip, height)
    }

    /// Copies the state instead of fetching blocks, if the node is far behind, in blocks or in gas, or no peer has the next
    /// block any more.
    fn copy(&mut self, now: Duration, actions: &mut Vec<Action>) {
        if !self.active || self.copying || self.applying.is_some() || now < self.copies_from {
            return;
        }
        let target = self.target(now);
        let awake = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.rests_until <= now);
        let ahead: Vec<(&PublicKey, &Peer)> = awake.filter(|(_, p)| p.claim > self.tip).collect();
        let is_still = now.saturating_sub(self.moved) >= GONE_TIMEOUT;
        let lacks = |(_, peer): &(&PublicKey, &Peer)| peer.oldest > self.tip + 1;
        let is_gone = is_still && !ahead.is_empty() && ahead.iter().all(lacks);
        let is_loaded = self.is_fresh && self.buffered_gas() >= FRESH_GAS;
        let is_wanted = is_loaded || self.copies(target);
        let is_needed = is_gone && self.mode != SyncMode::Full;
        if !is_wanted && !is_needed {
            return;
        }
        let able = ahead.into_iter().filter(|(key, peer)| {
            let helps = is_gone || is_loaded || self.copies(peer.claim);
            helps && !self.without_state.contains(*key)
        });
        let mut able: Vec<(u32, u64, PublicKey)> = able
            .map(|(key, peer)| (peer.strikes, target - peer.claim.min(target), *key))
            .collect();
        able.sort_unstable();
        if able.is_empty() || self.without_state.len() + able.len() > MAX_PEERS {
            self.without_state.clear();
            let pause = if self.lacks_state {
                STATE_PAUSE
            } else {
                COPY_PAUSE
            };
            self.copies_from = now + pause;
            return;
        }
        self.copying = true;
        // Their answers are of no use any more.
        self.ranges.clear();
        for peer in self.peers.values_mut() {
            peer.open = 0;
        }
        let peers: Vec<PublicKey> = able.into_iter().map(|(_, _, key)| key).collect();
        self.without_state.extend(&peers);
        actions.push(Action::Copy(peers));
    }

    /// Ends the copy. Without a state the peers that have connected meanwhile are asked next.
    fn copied(&mut self, now: Duration, copied: &Copied) {
        self.copying = false;
        for peer in &copied.failed {
            self.strike(now, peer);
        }
        if let Some(tip) = copied.tip {
            self.is_fresh = false;
            self.without_state.clear();
            self.copies_from = now + COPY_PAUSE;
            self.raise_tip(now, tip.0);
        }
    }

    /// Starts ranges up to the target.
    fn plan(&mut self, now: Duration) {
        let target = self.target(now);
        while self.active && !self.copying && !self.lacks_state && self.ranges.len() < MAX_RANGES {
            let applying = self.applying.map_or(0, |(_, end)| end);
            let planned = self.ranges.values().next_back().map_or(0, |last| last.end);
            let start = planned.max(applying).max(self.tip) + 1;
            if start > target {
                break;
            }
            let end = target.min(start + RANGE_BLOCKS - 1);
            let stage = Stage::Wanted(BTreeSet::new());
            self.ranges.insert(start, Range { end, stage });
        }
    }

    /// Requests wanted ranges, lowest first.
    fn ask(&mut self, now: Duration, actions: &mut Vec<Action>) {
        let mut buffered = self.buffered_bytes();
        for (nth, (start, range)) in self.ranges.iter_mut().enumerate() {
            let Stage::Wanted(tried) = &mut range.stage else {
                continue;
            };
            // A batch that is refused comes back in front, and would be a second exception to the bound.
            let is_due = nth == 0 && self.applying.is_none();
            if !is_due && buffered + MAX_SYNC_RESPONSE_BYTES > MAX_BUFFERED_BYTES {
                break;
            }
            let able = |peer: &Peer| {
                let holds = (peer.oldest..=peer.claim).contains(start);
                holds && peer.open < MAX_OPEN_PER_PEER && peer.rests_until <= now
            };
            let best = |tried: &BTreeSet<PublicKey>| {
                let able = self.peers.iter().filter(|(_, peer)| able(peer));
                let untried = able.filter(|(key, _)| !tried.contains(key));
                // Peers that have the whole range come first, then idle ones, then reliable ones.
                let best = untried.min_by_key(|(key, peer)| {
                    (peer.claim < range.end, peer.open, peer.strikes, **key)
                });
                best.map(|(key, _)| *key)
            };
            let Some(key) = best(tried).or_else(|| best(&BTreeSet::new())) else {
                continue;
            };
            let Some(peer) = self.peers.get_mut(&key) else {
                continue;
            };
            peer.open += 1;
            buffered += MAX_SYNC_RESPONSE_BYTES;
            let id = self.next_id;
            self.next_id += 1;
            actions.push(Action::Request {
                id,
                peer: key,
                from: Height(*start),
                count: (range.end - start + 1) as u32,
            });
            range.stage = Stage::Asked {
                id,
                peer: key,
                deadline: now + ANSWER_TIMEOUT,
            };
        }
    }

    /// Returns the next batch to apply.
    fn apply(&mut self, actions: &mut Vec<Action>) {
        if self.applying.is_some() {
            return;
        }
        let due = self.ranges.first_entry().filter(|entry| {
            *entry.key() == self.tip + 1 && matches!(entry.get().stage, Stage::Ready { .. })
        });
        if let Some(Range {
            end,
            stage: Stage::Ready { peer, blocks, .. },
        }) = due.map(|entry| entry.remove())
        {
            self.applying = Some((peer, end));
            actions.push(Action::Apply(blocks));
        }
    }

    /// Bytes that wait to be applied, with room for open answers.
    fn buffered_bytes(&self) -> usize {
        let bytes = |range: &Range| match range.stage {
            Stage::Wanted(_) => 0,
            Stage::Asked { .. } => MAX_SYNC_RESPONSE_BYTES,
            Stage::Ready { bytes, .. } => bytes,
        };
        self.ranges.values().map(bytes).sum()
    }

    /// Gas of the blocks that wait to be applied.
    fn buffered_gas(&self) -> u64 {
        let gas = |range: &Range| match range.stage {
            Stage::Ready { gas, .. } => gas,
            _ => 0,
        };
        self.ranges.values().map(gas).fold(0, u64::saturating_add)
    }
}

/// Returns the gas that blocks claim to have used. An unreadable one is refused when it is applied.
fn gas_of(blocks: &[SyncBlock]) -> u64 {
    let headers = blocks.iter().filter_map(|one| peek_header(&one.block).ok());
    headers.fold(0, |gas, header| gas.saturating_add(header.gas_used))
}

#[cfg(test)]
mod tests;
