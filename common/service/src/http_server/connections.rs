//! Open connections: a bounded table in which an idle connection makes room for a new one.
//!
//! There are three kinds of connections:
//!
//! - A connection is *trusted* once the application marks it so, for example after a valid
//!   signature.
//! - A connection is *busy* while a complete request is being answered or a stream is open.
//! - All others are *anonymous*. They wait for the first byte of a request, or for its end.
//!
//! Anonymous connections may take only a part of the table, and one address only a part of that. So
//! a client that opens thousands of connections evicts its own, a new client is always admitted,
//! and trusted connections stay.
//!
//! Nor can one address monopolise the table with busy connections: when the table is full, they are
//! evicted in favour of addresses that hold fewer connections.

#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fmt,
    net::IpAddr,
    ops::RangeInclusive,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio_util::sync::CancellationToken;

use super::write_deadline::WriteStall;

/// Bounds on the number of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// All connections. Beyond this number a new connection evicts another one, or is refused.
    pub max_total: usize,
    /// Anonymous connections. Beyond this number the one that has been idle longest is closed.
    pub max_anonymous: usize,
    /// Anonymous connections of one address. Beyond this number the address's longest idle one is
    /// closed.
    pub max_anonymous_per_address: usize,
}

impl ConnectionLimits {
    /// Returns limits that bound only the total number of connections.
    pub const fn total(total: usize) -> Self {
        Self {
            max_total: total,
            max_anonymous: total,
            max_anonymous_per_address: total,
        }
    }
}

/// Returns this process's open file limit divided by `divisor`, and clamped to `range`. A listener
/// that keeps to this share leaves the other descriptors to logs, stores and other connections.
pub fn share_of_open_files(divisor: u64, range: RangeInclusive<usize>) -> usize {
    let max_open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let share = usize::try_from(max_open_files / divisor).unwrap_or(usize::MAX);
    share.clamp(*range.start(), *range.end())
}

/// The task that takes over a connection after an upgrade from HTTP, such as a WebSocket session.
struct UpgradedSessionTask(Pin<Box<dyn Future<Output = ()> + Send>>);

impl fmt::Debug for UpgradedSessionTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Session")
    }
}

/// The entry of one connection in the table.
#[derive(Debug)]
struct ConnectionSlot {
    peer_address: IpAddr,
    /// Number of complete requests being answered, and of open streams.
    active_request_and_stream_count: AtomicU32,
    is_trusted: AtomicBool,
    /// When the connection was opened or last ceased to be busy, in milliseconds since the table
    /// was created.
    last_active_at_ms: AtomicU64,
    /// When the body that is being read began to draw on a body budget, in milliseconds since the
    /// table was created, plus one. The value 0 means that no such body is being read.
    reading_body_since_ms: AtomicU64,
    write_stall: Arc<WriteStall>,
    /// The task to run once the connection has been upgraded from HTTP.
    upgraded_session: Mutex<Option<UpgradedSessionTask>>,
    /// Cancelled when the connection is evicted, which makes its task close it.
    eviction_signal: CancellationToken,
}

impl ConnectionSlot {
    fn is_idle(&self) -> bool {
        self.active_request_and_stream_count.load(Ordering::Relaxed) == 0
    }

    fn is_trusted(&self) -> bool {
        self.is_trusted.load(Ordering::Relaxed)
    }

    fn is_anonymous(&self) -> bool {
        self.is_idle() && !self.is_trusted()
    }
}

/// The connections of one listener.
#[derive(Debug)]
pub struct ConnectionTable {
    created_at: Instant,
    limits: ConnectionLimits,
    open_slots: Mutex<OpenSlots>,
}

#[derive(Debug, Default)]
struct OpenSlots {
    next_slot_id: u64,
    /// The slots by their ID, and thus from the oldest to the newest.
    slots: BTreeMap<u64, Arc<ConnectionSlot>>,
}

impl ConnectionTable {
    /// Creates an empty table.
    pub fn new(limits: ConnectionLimits) -> Arc<Self> {
        Arc::new(Self {
            created_at: Instant::now(),
            limits,
            open_slots: Mutex::default(),
        })
    }

    /// Admits a new connection from `address`, evicting others as the limits require. Returns
    /// `None` if the table is full and no connection may be evicted in its favour.
    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let mut open = self.open_slots.lock();
        let count_anonymous = |include: &dyn Fn(&ConnectionSlot) -> bool, open: &OpenSlots| {
            open.slots
                .values()
                .filter(|slot| slot.is_anonymous() && include(slot))
                .count()
        };
        let has_same_address = |slot: &ConnectionSlot| slot.peer_address == address;

        if count_anonymous(&has_same_address, &open) >= self.limits.max_anonymous_per_address {
            Self::close_longest_idle(&mut open, |slot| {
                slot.is_anonymous() && has_same_address(slot)
            });
        }
        if count_anonymous(&|_| true, &open) >= self.limits.max_anonymous {
            Self::close_longest_idle(&mut open, ConnectionSlot::is_anonymous);
        }

        let is_full = open.slots.len() >= self.limits.max_total;
        if is_full && !Self::make_room_for(&mut open, address) {
            return None;
        }

        let slot_id = open.next_slot_id;
        open.next_slot_id += 1;
        let slot = Arc::new(ConnectionSlot {
            peer_address: address,
            active_request_and_stream_count: AtomicU32::new(0),
            is_trusted: AtomicBool::new(false),
            last_active_at_ms: AtomicU64::new(self.now_ms()),
            reading_body_since_ms: AtomicU64::new(0),
            write_stall: Arc::new(WriteStall::new()),
            upgraded_session: Mutex::new(None),
            eviction_signal: CancellationToken::new(),
        });
        open.slots.insert(slot_id, Arc::clone(&slot));

        let table = Arc::clone(self);
        Some(ConnectionPermit {
            slot_id,
            connection: Connection { table, slot },
        })
    }

    /// Closes a connection of a full table in favour of one from `address`. Returns whether it did.
    fn make_room_for(open: &mut OpenSlots, address: IpAddr) -> bool {
        let mut untrusted_counts = BTreeMap::<IpAddr, usize>::new();
        for slot in open.slots.values().filter(|slot| !slot.is_trusted()) {
            *untrusted_counts.entry(slot.peer_address).or_default() += 1;
        }
        let held_by = |address| untrusted_counts.get(&address).copied().unwrap_or_default();
        let held_by_newcomer = held_by(address);

        // An address that holds more than half of the table may evict only its own connections.
        // Otherwise it would take back each slot before the other client has sent its request.
        if held_by_newcomer > open.slots.len() / 2 {
            return Self::close_longest_idle(open, |slot| {
                slot.is_anonymous() && slot.peer_address == address
            });
        }

        // Evict an anonymous connection, or else an idle trusted one. As a last resort, evict a
        // busy, untrusted connection of the address that holds the most, provided that it holds
        // more than the newcomer's address will.
        let rank_by_share = |slot: &ConnectionSlot| {
            Some(held_by(slot.peer_address))
                .filter(|held| *held > held_by_newcomer + 1 && !slot.is_trusted())
        };
        Self::close_longest_idle(open, ConnectionSlot::is_anonymous)
            || Self::close_longest_idle(open, ConnectionSlot::is_idle)
            || Self::close_highest_ranked(open, rank_by_share)
    }

    /// Closes the anonymous connection that has been idle longest. Returns whether there was one.
    pub(super) fn make_room(&self) -> bool {
        Self::close_longest_idle(&mut self.open_slots.lock(), ConnectionSlot::is_anonymous)
    }

    /// Closes the connection whose client has left a response unread longest, and for at least
    /// `min_stall`. Returns whether there was one.
    pub fn close_stalled(&self, min_stall: Duration) -> bool {
        let stalled_for = |slot: &ConnectionSlot| {
            slot.write_stall
                .duration()
                .filter(|stall| *stall >= min_stall)
        };
        Self::close_highest_ranked(&mut self.open_slots.lock(), stalled_for)
    }

    /// Closes all connections. Returns how many there were.
    pub(super) fn close_all(&self) -> usize {
        let slots = std::mem::take(&mut self.open_slots.lock().slots);
        slots
            .values()
            .for_each(|slot| slot.eviction_signal.cancel());
        slots.len()
    }

    /// Returns the number of open connections.
    pub fn len(&self) -> usize {
        self.open_slots.lock().slots.len()
    }

    /// Returns whether no connection is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Closes the candidate that has been inactive longest. Returns whether there was one.
    fn close_longest_idle(
        open: &mut OpenSlots,
        is_candidate: impl Fn(&ConnectionSlot) -> bool,
    ) -> bool {
        let rank_by_idle_time = |slot: &ConnectionSlot| {
            let last_active_at_ms = slot.last_active_at_ms.load(Ordering::Relaxed);
            is_candidate(slot).then_some(Reverse(last_active_at_ms))
        };
        Self::close_highest_ranked(open, rank_by_idle_time)
    }

    /// Closes the connection with the highest `rank`, or the oldest of them in a tie. A connection
    /// whose rank is `None` is exempt. Returns whether a connection was closed.
    fn close_highest_ranked<R: Ord>(
        open: &mut OpenSlots,
        rank: impl Fn(&ConnectionSlot) -> Option<R>,
    ) -> bool {
        // `max_by` returns the last of equal items, so iterate from the newest to the oldest.
        let highest = open
            .slots
            .iter()
            .rev()
            .filter_map(|(slot_id, slot)| Some((rank(slot)?, *slot_id)))
            .max_by(|one, other| one.0.cmp(&other.0));

        match highest.and_then(|(_, slot_id)| open.slots.remove(&slot_id)) {
            Some(slot) => {
                slot.eviction_signal.cancel();
                true
            }
            None => false,
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.created_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// Holds a connection's slot in the table, and frees the slot on drop.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    slot_id: u64,
    connection: Connection,
}

impl ConnectionPermit {
    /// Returns the connection that holds this slot.
    pub(super) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Resolves when the connection has been evicted and must be closed.
    pub(super) async fn evicted(&self) {
        self.connection.slot.eviction_signal.cancelled().await;
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.connection
            .table
            .open_slots
            .lock()
            .slots
            .remove(&self.slot_id);
    }
}

/// One open connection. Cloning gives another handle to it.
#[derive(Clone, Debug)]
pub struct Connection {
    table: Arc<ConnectionTable>,
    slot: Arc<ConnectionSlot>,
}

impl Connection {
    /// Marks the connection busy until the guard is dropped. Busy connections are evicted last.
    pub fn busy(&self) -> BusyConnectionGuard {
        self.slot
            .active_request_and_stream_count
            .fetch_add(1, Ordering::Relaxed);
        BusyConnectionGuard(self.clone())
    }

    /// Returns the address of the client.
    pub fn address(&self) -> IpAddr {
        self.slot.peer_address
    }

    /// Marks the connection trusted, for as long as it is open.
    pub fn trust(&self) {
        self.slot.is_trusted.store(true, Ordering::Relaxed);
    }

    /// Closes the table's connection whose response has been unread longest; see
    /// [`ConnectionTable::close_stalled`].
    pub fn close_stalled(&self, min_stall: Duration) -> bool {
        self.table.close_stalled(min_stall)
    }

    /// Sets the session to run once the connection has been upgraded from HTTP. The session keeps
    /// the connection's slot, and ends if the connection is evicted.
    pub(super) fn continue_with(&self, session: impl Future<Output = ()> + Send + 'static) {
        *self.slot.upgraded_session.lock() = Some(UpgradedSessionTask(Box::pin(session)));
    }

    /// Runs the session that [`Self::continue_with`] set, if there is one.
    pub(super) async fn run_session(&self) {
        let session = self.slot.upgraded_session.lock().take();
        if let Some(UpgradedSessionTask(session)) = session {
            session.await;
        }
    }

    /// Returns the shared state that says whether the client leaves written bytes unread.
    pub(super) fn write_stall(&self) -> Arc<WriteStall> {
        Arc::clone(&self.slot.write_stall)
    }

    /// Marks the connection as reading a body that draws on a budget, until the guard is dropped.
    pub(super) fn reading_body(&self) -> BodyReadGuard {
        // Add one, because 0 means that no body is being read.
        let since_ms = self.table.now_ms().saturating_add(1);
        self.slot
            .reading_body_since_ms
            .store(since_ms, Ordering::Relaxed);
        BodyReadGuard(Arc::clone(&self.slot))
    }

    /// Closes the other connection whose body has been arriving longest. Returns whether there was
    /// one.
    pub(super) fn close_slowest_body(&self) -> bool {
        let rank_by_reading_time = |slot: &ConnectionSlot| {
            let since_ms = slot.reading_body_since_ms.load(Ordering::Relaxed);
            let is_reading_body = since_ms > 0;
            let is_other_connection = !std::ptr::eq(slot, &*self.slot);
            (is_reading_body && is_other_connection).then_some(Reverse(since_ms))
        };
        ConnectionTable::close_highest_ranked(
            &mut self.table.open_slots.lock(),
            rank_by_reading_time,
        )
    }
}

/// Marks a connection busy until it is dropped.
#[derive(Debug)]
pub struct BusyConnectionGuard(Connection);

impl Drop for BusyConnectionGuard {
    fn drop(&mut self) {
        let Connection { table, slot } = &self.0;
        slot.last_active_at_ms
            .store(table.now_ms(), Ordering::Relaxed);
        slot.active_request_and_stream_count
            .fetch_sub(1, Ordering::Relaxed);
    }
}

/// Marks a connection as reading a body that draws on a budget, until this guard is dropped.
#[derive(Debug)]
pub(super) struct BodyReadGuard(Arc<ConnectionSlot>);

impl Drop for BodyReadGuard {
    fn drop(&mut self) {
        self.0.reading_body_since_ms.store(0, Ordering::Relaxed);
    }
}
