//! Decides which transactions the gateway refuses under overload. Pure: the time is an argument.
//!
//! Shares and back-offs apply to the address of a connection, whatever addresses it forwards for.
//! But a flood at a follower would then shut out that follower's other clients. So an address that
//! is being shed keeps a small allowance, which is divided among those of its clients that have not
//! found a pool full themselves.

use std::{
    collections::{HashMap, HashSet},
    mem,
    time::{Duration, Instant},
};

use alloy_primitives::Address;
use axolotl_common::limits::BURST_TRANSACTIONS;
use axolotl_shares::{ClientPath, Tally};

/// The target for the wait: as many transactions may be in flight as nodes accepted in the last such interval.
const WINDOW: Duration = Duration::from_millis(250);
/// So many may always be in flight: a full request to each of four nodes.
const MIN_LIMIT: usize = 512;
/// An overload has ended when no request exceeded the limit for this long.
const CALM_INTERVAL: Duration = Duration::from_secs(1);
/// Transactions shed for each that found a pool full: only one refusal in nine then costs a recovery and a call.
const BACK_OFF: usize = 8;
/// How long a sender's next nonce is remembered. The sender may have continued at another gateway.
const NONCE_TTL: Duration = Duration::from_secs(3);

/// Transactions in flight up to which an address is not taken for the cause of a full pool.
const MAX_MODEST: usize = MIN_LIMIT / 2;
/// Calls in one [`WINDOW`] that the clients of an address may still cause while it is being shed.
/// It is small, because an address that invents clients gets it too.
const ALLOWANCE: usize = MAX_MODEST;

/// How a transaction in flight ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outcome {
    Accepted,
    /// The node had no room for it.
    Full {
        sender: Address,
        nonce: u64,
    },
    /// Refused for another reason, or abandoned.
    Failed,
}

/// Which transactions of a request pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    All,
    /// Those with a tip above this.
    Above(u128),
    Nothing,
}

/// What happened in the current [`WINDOW`].
#[derive(Debug, Default)]
struct Window {
    accepted: usize,
    lowest_tip: Option<u128>,
    /// Senders that found a pool full. Each counts once: it may only have used up its own share.
    refused: HashSet<Address>,
    /// What clients have used of their connection's [`ALLOWANCE`].
    allowed: Tally,
}

/// The load on the nodes, as one gateway sees it. Map entries belong to transactions in flight, or expire.
#[derive(Debug)]
pub(crate) struct Shedder {
    in_flight: usize,
    by_client: Tally,
    limit: usize,
    window: Window,
    window_start: Instant,
    /// That of the last window in which a transaction passed.
    lowest_tip: Option<u128>,
    /// Transactions still to be shed, and when a pool was last full. What a client owes, each
    /// hop before it owes too: otherwise a flood would escape by naming another address.
    back_off: HashMap<ClientPath, (usize, Instant)>,
    /// Transactions that arrived beyond the limit during this overload. The first
    /// [`BURST_TRANSACTIONS`] of them pass. See [`Self::forgive_drained_excess`].
    excess: usize,
    last_excess: Instant,
    next_nonces: HashMap<Address, (u64, Instant)>,
}

impl Shedder {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            in_flight: 0,
            by_client: Tally::default(),
            limit: MIN_LIMIT,
            window: Window::default(),
            window_start: now,
            lowest_tip: None,
            back_off: HashMap::new(),
            excess: 0,
            last_excess: now,
            next_nonces: HashMap::new(),
        }
    }

    fn advance(&mut self, now: Instant) {
        let elapsed = now - self.window_start;
        if elapsed < WINDOW {
            return;
        }
        let ended = mem::take(&mut self.window);
        self.window_start = now;
        let accepted = ended.accepted as f64 * WINDOW.div_duration_f64(elapsed);
        self.limit = MIN_LIMIT.max(accepted as usize);
        self.lowest_tip = ended.lowest_tip.or(self.lowest_tip);
        self.back_off.retain(|_, (_, at)| now - *at < WINDOW);
        self.next_nonces.retain(|_, (_, at)| now - *at < NONCE_TTL);
        if self.in_flight < self.limit && now - self.last_excess >= CALM_INTERVAL {
            self.excess = 0;
        }
    }

    /// Decides on `count` consecutive sends as a whole, so that they are not cut between two nonces.
    pub(crate) fn decide(&mut self, now: Instant, client: ClientPath, count: usize) -> Pass {
        self.advance(now);
        self.forgive_drained_excess();

        let backs_off = client.prefixes().any(|path| self.owes(path));
        if !backs_off && self.in_flight < self.limit {
            return Pass::All;
        }
        self.excess = self.excess.saturating_add(count);
        self.last_excess = now;

        let of_connection = self.by_client.held_through(client.prefix(1));
        let is_below_share = of_connection == 0
            || of_connection < self.limit / self.by_client.connection_addresses();
        // A tip is only a claim here, so higher tips cannot use up the headroom for other addresses.
        let beyond = self.in_flight.saturating_sub(self.limit);
        let has_headroom = beyond < 3 * BURST_TRANSACTIONS;
        if has_headroom && !backs_off && is_below_share {
            return Pass::All;
        }
        if has_headroom && !self.owes(client) && self.use_allowance(client, count) {
            return Pass::All;
        }

        for path in client.prefixes() {
            if let Some((left, _)) = self.back_off.get_mut(&path) {
                *left = left.saturating_sub(count);
            }
        }
        if self.excess <= BURST_TRANSACTIONS {
            return Pass::All;
        }
        let lowest = self
            .lowest_tip
            .into_iter()
            .chain(self.window.lowest_tip)
            .min();
        lowest
            .filter(|_| beyond < 2 * BURST_TRANSACTIONS)
            .map_or(Pass::Nothing, Pass::Above)
    }

    /// Stops counting the part of a burst that the nodes have already handled, unless shedding has
    /// started or a pool is full.
    ///
    /// Clients that send a batch as soon as the last one is answered may stay above the limit for
    /// ever, while no queue grows. Counting every arrival would take that for an overload.
    fn forgive_drained_excess(&mut self) {
        let is_overloaded = self.excess > BURST_TRANSACTIONS || !self.back_off.is_empty();
        if !is_overloaded {
            self.excess = self.excess.min(self.in_flight.saturating_sub(self.limit));
        }
    }

    /// Returns whether transactions of a path are still to be shed, because it found a pool full.
    fn owes(&self, path: ClientPath) -> bool {
        self.back_off.get(&path).is_some_and(|(left, _)| *left > 0)
    }

    /// Takes `count` calls from a client's part of the [`ALLOWANCE`], if that part has as many.
    fn use_allowance(&mut self, client: ClientPath, count: usize) -> bool {
        let connection = client.prefix(1);
        let is_named = client != connection && !client.is_unnamed();
        let allowed = &mut self.window.allowed;

        let fits = is_named && count <= allowed.room_for(client, connection, ALLOWANCE);
        if fits {
            allowed.add(client, count);
        }
        fits
    }

    /// Counts a transaction as in flight until [`Self::leave`].
    pub(crate) fn enter(&mut self, client: ClientPath, tip: u128) {
        self.in_flight += 1;
        self.by_client.add(client, 1);
        self.window.lowest_tip = Some(self.window.lowest_tip.map_or(tip, |lowest| lowest.min(tip)));
    }

    /// Returns whether a client's transaction that found a pool full is worth a second call, for the reserve of its address.
    pub(crate) fn claim_second_call(&mut self, client: ClientPath) -> bool {
        // The gateway before this one asks again itself, and then names the client.
        if client.is_unnamed() {
            return false;
        }

        let is_modest = |path: ClientPath| {
            !self.back_off.contains_key(&path) && self.by_client.held_through(path) <= MAX_MODEST
        };
        if is_modest(client.prefix(1)) {
            return true;
        }
        is_modest(client) && self.use_allowance(client, 1)
    }

    /// Records a nonce and returns `true`, unless it skips one that was probably shed: no block could include it.
    pub(crate) fn follow_nonce(&mut self, now: Instant, sender: Address, nonce: u64) -> bool {
        if self.excess == 0 {
            return true;
        }
        let (next, at) = self.next_nonces.entry(sender).or_insert((nonce, now));
        if nonce > *next && self.excess > BURST_TRANSACTIONS {
            return false;
        }
        (*next, *at) = (nonce.saturating_add(1).max(*next), now);
        true
    }

    pub(crate) fn leave(&mut self, now: Instant, client: ClientPath, outcome: Outcome) {
        self.advance(now);
        self.in_flight -= 1;
        self.by_client.remove(client, 1);
        match outcome {
            Outcome::Accepted => self.window.accepted += 1,
            Outcome::Full { sender, nonce } => {
                if let Some((next, _)) = self.next_nonces.get_mut(&sender) {
                    *next = nonce.min(*next);
                }
                if self.window.refused.insert(sender) {
                    for path in client.prefixes() {
                        let (left, at) = self.back_off.entry(path).or_insert((0, now));
                        *left += BACK_OFF;
                        *at = now;
                    }
                }
            }
            Outcome::Failed => {}
        }
    }
}

#[cfg(test)]
mod tests;
