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
use axolotl_shares::{ClientPath, ClientUsageTally};

/// The target for a transaction's waiting time. As many transactions may be in flight as the nodes
/// accepted in the last window of this length.
const WINDOW: Duration = Duration::from_millis(250);
/// This many transactions may always be in flight: a full request to each of four nodes.
const MIN_LIMIT: usize = 512;
/// An overload has ended when no request exceeded the limit for this long.
const CALM_INTERVAL: Duration = Duration::from_secs(1);
/// How many transactions are shed for each one that found a pool full. Only one refusal in nine
/// then costs a signature recovery and a call to a node.
const BACK_OFF_TRANSACTIONS: usize = 8;
/// How long a sender's next nonce is remembered. The sender may have continued at another gateway.
const NONCE_TTL: Duration = Duration::from_secs(3);

/// An address with at most this many transactions in flight is not blamed for a full pool.
const MAX_MODEST_IN_FLIGHT: usize = MIN_LIMIT / 2;
/// Calls in one [`WINDOW`] that the clients of an address may still cause while it is being shed.
/// It is small, because an address that invents clients gets it too.
const ALLOWANCE: usize = MAX_MODEST_IN_FLIGHT;

/// How a transaction in flight ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InFlightOutcome {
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
pub(crate) enum SheddingDecision {
    All,
    /// Only transactions with a tip above this value.
    Above(u128),
    Nothing,
}

/// What happened in the current [`WINDOW`].
#[derive(Debug, Default)]
struct ShedderWindow {
    accepted_count: usize,
    lowest_tip: Option<u128>,
    /// The senders that found a pool full. Each causes only one back-off, because it may just have
    /// used up its own share of the pool.
    senders_refused_by_full_pool: HashSet<Address>,
    /// What clients have used of their connection's [`ALLOWANCE`].
    used_allowance: ClientUsageTally,
}

/// The load on the nodes, as one gateway sees it. Map entries belong to transactions in flight, or
/// expire.
#[derive(Debug)]
pub(crate) struct LoadShedder {
    transactions_in_flight: usize,
    in_flight_by_client: ClientUsageTally,
    max_in_flight: usize,
    window: ShedderWindow,
    window_start: Instant,
    /// The lowest tip of the last window in which a transaction passed.
    previous_window_lowest_tip: Option<u128>,
    /// For each client, how many transactions are still to be shed, and when it last found a pool
    /// full. A client's back-off also applies to each hop before it, because otherwise a flood
    /// would escape by naming another address.
    back_off_by_client: HashMap<ClientPath, (usize, Instant)>,
    /// Transactions that arrived beyond the limit during this overload. The first
    /// [`BURST_TRANSACTIONS`] of them pass. See [`Self::forgive_drained_excess`].
    arrivals_beyond_limit: usize,
    last_excess_at: Instant,
    /// For each sender, the next nonce that leaves no gap, and when a nonce was last recorded.
    next_nonce_by_sender: HashMap<Address, (u64, Instant)>,
}

impl LoadShedder {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            transactions_in_flight: 0,
            in_flight_by_client: ClientUsageTally::default(),
            max_in_flight: MIN_LIMIT,
            window: ShedderWindow::default(),
            window_start: now,
            previous_window_lowest_tip: None,
            back_off_by_client: HashMap::new(),
            arrivals_beyond_limit: 0,
            last_excess_at: now,
            next_nonce_by_sender: HashMap::new(),
        }
    }

    /// Starts a new window if the current one has ended, and derives the limit from the old one.
    fn advance(&mut self, now: Instant) {
        let elapsed = now - self.window_start;
        if elapsed < WINDOW {
            return;
        }

        let ended = mem::take(&mut self.window);
        self.window_start = now;

        // Scale the count, because the window may have lasted longer than `WINDOW`.
        let accepted_per_window = ended.accepted_count as f64 * WINDOW.div_duration_f64(elapsed);
        self.max_in_flight = MIN_LIMIT.max(accepted_per_window as usize);
        self.previous_window_lowest_tip = ended.lowest_tip.or(self.previous_window_lowest_tip);

        self.back_off_by_client
            .retain(|_, (_, last_full_at)| now - *last_full_at < WINDOW);
        self.next_nonce_by_sender
            .retain(|_, (_, recorded_at)| now - *recorded_at < NONCE_TTL);

        if self.transactions_in_flight < self.max_in_flight
            && now - self.last_excess_at >= CALM_INTERVAL
        {
            self.arrivals_beyond_limit = 0;
        }
    }

    /// Decides on `count` consecutive sends as a whole, so that they are not cut between two
    /// nonces.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        client: ClientPath,
        count: usize,
    ) -> SheddingDecision {
        self.advance(now);
        self.forgive_drained_excess();

        let any_hop_backs_off = client.prefixes().any(|path| self.is_backing_off(path));
        if !any_hop_backs_off && self.transactions_in_flight < self.max_in_flight {
            return SheddingDecision::All;
        }

        self.arrivals_beyond_limit = self.arrivals_beyond_limit.saturating_add(count);
        self.last_excess_at = now;

        let connection_in_flight = self.in_flight_by_client.held_through(client.prefix(1));
        let is_below_share = connection_in_flight == 0
            || connection_in_flight
                < self.max_in_flight / self.in_flight_by_client.connection_addresses();

        // The headroom for other addresses is larger than that for higher tips (below). A tip is
        // only a claim here, so higher tips must not be able to use up all of it.
        let over_limit = self
            .transactions_in_flight
            .saturating_sub(self.max_in_flight);
        let has_headroom = over_limit < 3 * BURST_TRANSACTIONS;
        if has_headroom && !any_hop_backs_off && is_below_share {
            return SheddingDecision::All;
        }
        if has_headroom && !self.is_backing_off(client) && self.use_allowance(client, count) {
            return SheddingDecision::All;
        }

        // These transactions pay off the back-off of the client and of each hop before it.
        for path in client.prefixes() {
            if let Some((remaining, _)) = self.back_off_by_client.get_mut(&path) {
                *remaining = remaining.saturating_sub(count);
            }
        }

        // One burst passes in each overload.
        if self.arrivals_beyond_limit <= BURST_TRANSACTIONS {
            return SheddingDecision::All;
        }

        // After the burst, a transaction passes only by outbidding the lowest recent tip.
        let lowest_tip = self
            .previous_window_lowest_tip
            .into_iter()
            .chain(self.window.lowest_tip)
            .min();
        lowest_tip
            .filter(|_| over_limit < 2 * BURST_TRANSACTIONS)
            .map_or(SheddingDecision::Nothing, SheddingDecision::Above)
    }

    /// Stops counting the part of a burst that the nodes have already handled, unless shedding has
    /// started or a pool is full.
    ///
    /// Clients that send a batch as soon as the last one is answered may stay above the limit for
    /// ever, while no queue grows. Counting every arrival would take that for an overload.
    fn forgive_drained_excess(&mut self) {
        let is_overloaded =
            self.arrivals_beyond_limit > BURST_TRANSACTIONS || !self.back_off_by_client.is_empty();
        if !is_overloaded {
            self.arrivals_beyond_limit = self.arrivals_beyond_limit.min(
                self.transactions_in_flight
                    .saturating_sub(self.max_in_flight),
            );
        }
    }

    /// Returns whether transactions of a path are still to be shed, because it found a pool full.
    fn is_backing_off(&self, path: ClientPath) -> bool {
        self.back_off_by_client
            .get(&path)
            .is_some_and(|(remaining, _)| *remaining > 0)
    }

    /// Takes `count` calls from a client's part of the [`ALLOWANCE`], if that part has as many.
    fn use_allowance(&mut self, client: ClientPath, count: usize) -> bool {
        let connection = client.prefix(1);
        let is_named = client != connection && !client.is_unnamed();
        let used_allowance = &mut self.window.used_allowance;

        let fits = is_named && count <= used_allowance.room_for(client, connection, ALLOWANCE);
        if fits {
            used_allowance.add(client, count);
        }
        fits
    }

    /// Counts a transaction as in flight until [`Self::leave`].
    pub(crate) fn enter(&mut self, client: ClientPath, tip: u128) {
        self.transactions_in_flight += 1;
        self.in_flight_by_client.add(client, 1);
        self.window.lowest_tip = Some(
            self.window
                .lowest_tip
                .map_or(tip, |lowest_tip| lowest_tip.min(tip)),
        );
    }

    /// Returns whether a client's transaction that found a pool full is worth a second call. That
    /// call names the client, and so may get a place in the reserve that a full pool keeps for
    /// other addresses.
    pub(crate) fn claim_second_call(&mut self, client: ClientPath) -> bool {
        // The gateway in front of this one makes the second call itself, and then names the client.
        if client.is_unnamed() {
            return false;
        }

        let is_modest = |path: ClientPath| {
            !self.back_off_by_client.contains_key(&path)
                && self.in_flight_by_client.held_through(path) <= MAX_MODEST_IN_FLIGHT
        };
        if is_modest(client.prefix(1)) {
            return true;
        }
        is_modest(client) && self.use_allowance(client, 1)
    }

    /// Records a nonce and returns `true`. Returns `false` if the transaction skips a nonce that
    /// was probably shed, because no block could include it then.
    pub(crate) fn admit_nonce(&mut self, now: Instant, sender: Address, nonce: u64) -> bool {
        if self.arrivals_beyond_limit == 0 {
            return true;
        }

        let (next_nonce, recorded_at) = self
            .next_nonce_by_sender
            .entry(sender)
            .or_insert((nonce, now));
        let is_shedding = self.arrivals_beyond_limit > BURST_TRANSACTIONS;
        if nonce > *next_nonce && is_shedding {
            return false;
        }

        *next_nonce = nonce.saturating_add(1).max(*next_nonce);
        *recorded_at = now;
        true
    }

    /// Records how a transaction in flight ended.
    pub(crate) fn leave(&mut self, now: Instant, client: ClientPath, outcome: InFlightOutcome) {
        self.advance(now);
        self.transactions_in_flight -= 1;
        self.in_flight_by_client.remove(client, 1);

        match outcome {
            InFlightOutcome::Accepted => self.window.accepted_count += 1,
            InFlightOutcome::Full { sender, nonce } => {
                // The refused nonce is a gap until the sender repeats it.
                if let Some((next_nonce, _)) = self.next_nonce_by_sender.get_mut(&sender) {
                    *next_nonce = nonce.min(*next_nonce);
                }

                let is_first_refusal = self.window.senders_refused_by_full_pool.insert(sender);
                if is_first_refusal {
                    for path in client.prefixes() {
                        let (remaining, last_full_at) =
                            self.back_off_by_client.entry(path).or_insert((0, now));
                        *remaining += BACK_OFF_TRANSACTIONS;
                        *last_full_at = now;
                    }
                }
            }
            InFlightOutcome::Failed => {}
        }
    }
}

#[cfg(test)]
mod tests;
