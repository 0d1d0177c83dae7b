//! Decides which transactions the gateway refuses under overload. Pure: the time is an argument.

use std::{
    collections::{HashMap, HashSet},
    mem,
    net::IpAddr,
    time::{Duration, Instant},
};

use alloy_primitives::Address;
use axolotl_common::limits::BURST_TRANSACTIONS;

/// The address of a client; `None` where it is unknown.
pub(crate) type ClientAddress = Option<IpAddr>;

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
}

/// The load on the nodes, as one gateway sees it. Map entries belong to transactions in flight, or expire.
#[derive(Debug)]
pub(crate) struct Shedder {
    in_flight: usize,
    by_client: HashMap<ClientAddress, usize>,
    limit: usize,
    window: Window,
    window_start: Instant,
    /// That of the last window in which a transaction passed.
    lowest_tip: Option<u128>,
    /// Transactions still to be shed, and when a pool was last full.
    back_off: HashMap<ClientAddress, (usize, Instant)>,
    /// Transactions that arrived beyond the limit during this overload. The first [`BURST_TRANSACTIONS`] of them pass.
    excess: usize,
    last_excess: Instant,
    next_nonces: HashMap<Address, (u64, Instant)>,
}

impl Shedder {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            in_flight: 0,
            by_client: HashMap::new(),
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
    pub(crate) fn decide(&mut self, now: Instant, client: ClientAddress, count: usize) -> Pass {
        self.advance(now);
        let backs_off = self.back_off.get_mut(&client).is_some_and(|(left, _)| {
            let before = *left;
            *left = before.saturating_sub(count);
            before > 0
        });
        if !backs_off && self.in_flight < self.limit {
            return Pass::All;
        }
        self.excess = self.excess.saturating_add(count);
        self.last_excess = now;
        let own = self.by_client.get(&client);
        let is_below_share = own.is_none_or(|own| *own < self.limit / self.by_client.len());
        // A tip is only a claim here, so higher tips cannot use up the headroom for other addresses.
        let beyond = self.in_flight.saturating_sub(self.limit);
        if self.excess <= BURST_TRANSACTIONS
            || (!backs_off && is_below_share && beyond < 3 * BURST_TRANSACTIONS)
        {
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

    /// Counts a transaction as in flight until [`Self::leave`].
    pub(crate) fn enter(&mut self, client: ClientAddress, tip: u128) {
        self.in_flight += 1;
        *self.by_client.entry(client).or_default() += 1;
        self.window.lowest_tip = Some(self.window.lowest_tip.map_or(tip, |lowest| lowest.min(tip)));
    }

    /// Returns whether a client's transaction that found a pool full is worth a second call, for the reserve of its address.
    pub(crate) fn may_use_reserve(&self, client: ClientAddress) -> bool {
        !self.back_off.contains_key(&client)
            && self
                .by_client
                .get(&client)
                .is_none_or(|own| *own <= MAX_MODEST)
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

    pub(crate) fn leave(&mut self, now: Instant, client: ClientAddress, outcome: Outcome) {
        self.advance(now);
        self.in_flight -= 1;
        let own = self
            .by_client
            .get_mut(&client)
            .expect("the transaction has entered");
        *own -= 1;
        if *own == 0 {
            self.by_client.remove(&client);
        }
        match outcome {
            Outcome::Accepted => self.window.accepted += 1,
            Outcome::Full { sender, nonce } => {
                if let Some((next, _)) = self.next_nonces.get_mut(&sender) {
                    *next = nonce.min(*next);
                }
                if self.window.refused.insert(sender) {
                    let (left, at) = self.back_off.entry(client).or_insert((0, now));
                    (*left, *at) = (*left + BACK_OFF, now);
                }
            }
            Outcome::Failed => {}
        }
    }
}

#[cfg(test)]
mod tests;
