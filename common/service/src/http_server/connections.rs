//! Open connections: a bounded table in which an idle connection makes room for a new one.
//!
//! There are three kinds of connections. A connection is *trusted* once the application marks it so, for example
//! after a valid signature. It is *busy* while a complete request is being answered or a stream is open. All others
//! wait for the end of a request, or for its first byte, and are *anonymous*: they may take only a part of the table,
//! and one address only a part of that. So a client that opens thousands of connections displaces its own, a new
//! client is always admitted, and trusted connections stay.
//!
//! Nor can one address fill the table with busy connections: in a full table they give way to addresses that hold fewer.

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

use super::write_deadline::Unread;

/// Bounds on the number of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// All connections. Beyond this number a new connection takes the place of another one, or is refused.
    pub total: usize,
    /// Anonymous connections. Beyond this number the one that has been idle longest is closed.
    pub anonymous: usize,
    /// Anonymous connections of one address. Beyond this number the address's longest idle one is closed.
    pub anonymous_per_address: usize,
}

impl ConnectionLimits {
    /// A bound for all connections, without distinction.
    pub const fn total(total: usize) -> Self {
        Self {
            total,
            anonymous: total,
            anonymous_per_address: total,
        }
    }
}

/// Returns the part `1 / divisor` of the files that this process may open, within `range`: a listener leaves the rest
/// to logs, stores and other connections.
pub fn share_of_open_files(divisor: u64, range: RangeInclusive<usize>) -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let share = usize::try_from(files / divisor).unwrap_or(usize::MAX);
    share.clamp(*range.start(), *range.end())
}

/// What goes on on a connection after HTTP.
struct Session(Pin<Box<dyn Future<Output = ()> + Send>>);

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Session")
    }
}

#[derive(Debug)]
struct Slot {
    address: IpAddr,
    /// Number of complete requests being answered, and of open streams.
    busy: AtomicU32,
    trusted: AtomicBool,
    /// When the connection was opened or last ceased to be busy, milliseconds since the table was created.
    active_at_ms: AtomicU64,
    /// Since when a body that takes bytes of a budget is being read, in the same unit, plus one; 0 when none is.
    body_since_ms: AtomicU64,
    unread: Arc<Unread>,
    /// What follows when the connection has left HTTP.
    session: Mutex<Option<Session>>,
    /// Cancelled when the connection must make room.
    evicted: CancellationToken,
}

impl Slot {
    fn is_idle(&self) -> bool {
        self.busy.load(Ordering::Relaxed) == 0
    }

    fn is_trusted(&self) -> bool {
        self.trusted.load(Ordering::Relaxed)
    }

    fn is_anonymous(&self) -> bool {
        self.is_idle() && !self.is_trusted()
    }
}

/// The connections of one listener.
#[derive(Debug)]
pub struct Connections {
    created: Instant,
    limits: ConnectionLimits,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    next: u64,
    slots: BTreeMap<u64, Arc<Slot>>,
}

impl Connections {
    /// Creates an empty table.
    pub fn new(limits: ConnectionLimits) -> Arc<Self> {
        Arc::new(Self {
            created: Instant::now(),
            limits,
            open: Mutex::default(),
        })
    }

    /// Returns a place for a new connection from `address`; `None` when no other one gives way to it.
    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let mut open = self.open.lock();
        let anonymous = |of: &dyn Fn(&Slot) -> bool, open: &Open| {
            let slots = open.slots.values();
            slots.filter(|slot| slot.is_anonymous() && of(slot)).count()
        };
        let here = |slot: &Slot| slot.address == address;
        if anonymous(&here, &open) >= self.limits.anonymous_per_address {
            Self::close_idle(&mut open, |slot| slot.is_anonymous() && here(slot));
        }
        if anonymous(&|_| true, &open) >= self.limits.anonymous {
            Self::close_idle(&mut open, Slot::is_anonymous);
        }
        if open.slots.len() >= self.limits.total && !Self::make_room_for(&mut open, address) {
            return None;
        }
        let number = open.next;
        open.next += 1;
        let slot = Arc::new(Slot {
            address,
            busy: AtomicU32::new(0),
            trusted: AtomicBool::new(false),
            active_at_ms: AtomicU64::new(self.now_ms()),
            body_since_ms: AtomicU64::new(0),
            unread: Arc::new(Unread::new()),
            session: Mutex::new(None),
            evicted: CancellationToken::new(),
        });
        open.slots.insert(number, Arc::clone(&slot));
        let table = Arc::clone(self);
        Some(ConnectionPermit {
            number,
            connection: Connection { table, slot },
        })
    }

    /// Closes a connection of a full table in favour of one from `address`. Returns whether it did.
    fn make_room_for(open: &mut Open, address: IpAddr) -> bool {
        let mut held = BTreeMap::<IpAddr, usize>::new();
        for slot in open.slots.values().filter(|slot| !slot.is_trusted()) {
            *held.entry(slot.address).or_default() += 1;
        }
        let held_by = |address| held.get(&address).copied().unwrap_or_default();
        let own = held_by(address);
        // Otherwise it would take back each place before the other client has sent its request.
        if own > open.slots.len() / 2 {
            return Self::close_idle(open, |slot| slot.is_anonymous() && slot.address == address);
        }
        let excess = |slot: &Slot| {
            Some(held_by(slot.address)).filter(|held| *held > own + 1 && !slot.is_trusted())
        };
        Self::close_idle(open, Slot::is_anonymous)
            || Self::close_idle(open, Slot::is_idle)
            || Self::close_highest(open, excess)
    }

    /// Closes the anonymous connection that has been idle longest. Returns whether there was one.
    pub(super) fn make_room(&self) -> bool {
        Self::close_idle(&mut self.open.lock(), Slot::is_anonymous)
    }

    /// Closes the connection whose client has left its answer unread longest, and for at least `min`.
    /// Returns whether there was one.
    pub fn close_stalled(&self, min: Duration) -> bool {
        let waiting = |slot: &Slot| slot.unread.waiting().filter(|waiting| *waiting >= min);
        Self::close_highest(&mut self.open.lock(), waiting)
    }

    /// Closes all connections. Returns how many there were.
    pub(super) fn close_all(&self) -> usize {
        let slots = std::mem::take(&mut self.open.lock().slots);
        slots.values().for_each(|slot| slot.evicted.cancel());
        slots.len()
    }

    /// Returns the number of open connections.
    pub fn len(&self) -> usize {
        self.open.lock().slots.len()
    }

    /// Returns whether no connection is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn close_idle(open: &mut Open, which: impl Fn(&Slot) -> bool) -> bool {
        let age = |slot: &Slot| {
            let active = slot.active_at_ms.load(Ordering::Relaxed);
            which(slot).then_some(Reverse(active))
        };
        Self::close_highest(open, age)
    }

    /// Closes the connection for which `rank` is highest; the oldest of equals.
    fn close_highest<R: Ord>(open: &mut Open, rank: impl Fn(&Slot) -> Option<R>) -> bool {
        let ranked = open.slots.iter().rev();
        let highest = ranked
            .filter_map(|(number, slot)| Some((rank(slot)?, *number)))
            .max_by(|one, other| one.0.cmp(&other.0));
        match highest.and_then(|(_, number)| open.slots.remove(&number)) {
            Some(slot) => {
                slot.evicted.cancel();
                true
            }
            None => false,
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.created.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// A connection's place in the table, given back on drop.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    number: u64,
    connection: Connection,
}

impl ConnectionPermit {
    /// Returns the connection that has this place.
    pub(super) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Resolves when the connection must make room.
    pub(super) async fn evicted(&self) {
        self.connection.slot.evicted.cancelled().await;
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.connection.table.open.lock().slots.remove(&self.number);
    }
}

/// One open connection. Cloning gives another handle to it.
#[derive(Clone, Debug)]
pub struct Connection {
    table: Arc<Connections>,
    slot: Arc<Slot>,
}

impl Connection {
    /// Marks the connection busy, for as long as the mark exists: it is the last to make room.
    pub fn busy(&self) -> Busy {
        self.slot.busy.fetch_add(1, Ordering::Relaxed);
        Busy(self.clone())
    }

    /// Returns the address of the client.
    pub fn address(&self) -> IpAddr {
        self.slot.address
    }

    /// Marks the connection trusted, for as long as it is open.
    pub fn trust(&self) {
        self.slot.trusted.store(true, Ordering::Relaxed);
    }

    /// Closes the connection whose answer has been unread longest; see [`Connections::close_stalled`].
    pub fn close_stalled(&self, min: Duration) -> bool {
        self.table.close_stalled(min)
    }

    /// Sets what follows when the connection has left HTTP. It keeps the connection's place, and ends with it.
    pub(super) fn continue_with(&self, session: impl Future<Output = ()> + Send + 'static) {
        *self.slot.session.lock() = Some(Session(Box::pin(session)));
    }

    /// Runs what follows HTTP, if anything does.
    pub(super) async fn run_session(&self) {
        let session = self.slot.session.lock().take();
        if let Some(Session(session)) = session {
            session.await;
        }
    }

    /// Returns what the client leaves unread.
    pub(super) fn unread(&self) -> Arc<Unread> {
        Arc::clone(&self.slot.unread)
    }

    /// Notes that a body arrives that takes bytes of a budget.
    pub(super) fn reading_body(&self) -> ReadingBody {
        let now = self.table.now_ms().saturating_add(1);
        self.slot.body_since_ms.store(now, Ordering::Relaxed);
        ReadingBody(Arc::clone(&self.slot))
    }

    /// Closes another connection: the one whose body has been arriving longest.
    pub(super) fn close_slowest_body(&self) -> bool {
        let since = |slot: &Slot| {
            let since = slot.body_since_ms.load(Ordering::Relaxed);
            let other = !std::ptr::eq(slot, &*self.slot);
            (since > 0 && other).then_some(Reverse(since))
        };
        Connections::close_highest(&mut self.table.open.lock(), since)
    }
}

/// Marks a connection busy until it is dropped.
#[derive(Debug)]
pub struct Busy(Connection);

impl Drop for Busy {
    fn drop(&mut self) {
        let Connection { table, slot } = &self.0;
        slot.active_at_ms.store(table.now_ms(), Ordering::Relaxed);
        slot.busy.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Marks a connection as one whose body takes bytes of a budget, until it is dropped.
#[derive(Debug)]
pub(super) struct ReadingBody(Arc<Slot>);

impl Drop for ReadingBody {
    fn drop(&mut self) {
        self.0.body_since_ms.store(0, Ordering::Relaxed);
    }
}
