//! Whether one connection works, and when it needs a ping. Pure.
//!
//! A pong is a sign of life, and so is a heartbeat of consensus. A heartbeat proves only one direction, and may have waited
//! in a buffer, so it only prolongs what a pong has shown.
//!
//! On a slow line, a pong waits behind the answers of sync. While those move, it gets more time.

use std::time::Instant;

use libp2p::swarm::ConnectionId;

use super::limits::{
    HEARTBEAT_LATE, PING_INTERVAL, PING_INTERVAL_MAX, PONG_BEFORE_CLOSE, PONG_OVERDUE,
    PONG_OVERDUE_IN_TRANSFER,
};

/// Drawn at each start of a network: tells apart processes that have one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessId(pub(crate) [u8; 8]);

/// An open connection.
pub(crate) struct Connection {
    pub(crate) id: ConnectionId,
    /// The process at the other end, if its pings name it.
    pub(crate) process: Option<ProcessId>,
    opened_at: Instant,
    /// The last sign of life, or the start.
    alive_at: Instant,
    pong_at: Option<Instant>,
    /// When answers of sync last moved to or from the peer, on any of its connections.
    transferred_at: Option<Instant>,
    /// `None` while a ping is under way.
    ping_due: Option<Instant>,
}

impl Connection {
    /// Returns a connection whose first ping is under way.
    pub(crate) fn new(id: ConnectionId, now: Instant) -> Self {
        Self {
            id,
            process: None,
            opened_at: now,
            alive_at: now,
            pong_at: None,
            transferred_at: None,
            ping_due: None,
        }
    }

    /// Returns the time of the last sign of life, or of the start.
    pub(crate) fn alive_at(&self) -> Instant {
        self.alive_at
    }

    /// Returns when the connection counts as dead, unless there is a sign of life before.
    pub(crate) fn overdue_at(&self) -> Instant {
        let active_at = self
            .transferred_at
            .map_or(self.alive_at, |at| at.max(self.alive_at));

        // The answers may travel on another connection, so they cannot excuse this one for ever.
        (active_at + PONG_OVERDUE).min(self.alive_at + PONG_OVERDUE_IN_TRANSFER)
    }

    /// Records that answers of sync have moved to or from the peer.
    pub(crate) fn transferred(&mut self, now: Instant) {
        self.transferred_at = Some(now);
    }

    /// Returns whether answers of sync have moved lately.
    pub(crate) fn is_transferring(&self, now: Instant) -> bool {
        self.transferred_at
            .is_some_and(|at| now < at + PONG_OVERDUE)
    }

    /// Returns whether this connection leads to the same process as an older one that works. A peer also dials again when its
    /// connection is dead, which this side may not know yet: so the older one must have answered well after that.
    pub(crate) fn duplicates(&self, older: &Self, now: Instant) -> bool {
        let is_proof = |at| self.opened_at + PING_INTERVAL <= at && now <= at + HEARTBEAT_LATE;
        self.process.is_some()
            && self.process == older.process
            && older.pong_at.is_some_and(is_proof)
    }

    /// Returns when the next ping is to be sent.
    pub(crate) fn ping_due(&self) -> Option<Instant> {
        self.ping_due
    }

    /// Returns whether a ping is to be sent now; it counts as under way then.
    pub(crate) fn take_ping(&mut self, now: Instant) -> bool {
        self.ping_due.take_if(|due| *due <= now).is_some()
    }

    pub(crate) fn pong(&mut self, now: Instant) {
        (self.alive_at, self.pong_at) = (now, Some(now));
        self.ping_due = Some(now + PING_INTERVAL);
    }

    pub(crate) fn ping_failed(&mut self, now: Instant) {
        self.pong_at = None;
        self.ping_due = Some(now + PING_INTERVAL);
    }

    /// Records a heartbeat that was read at `at`, and returns whether it counts.
    pub(crate) fn heartbeat(&mut self, at: Instant) -> bool {
        let (Some(pong_at), Some(due)) = (self.pong_at, &mut self.ping_due) else {
            return false;
        };
        // After a pause of this process, its peers' last heartbeats would make their timeouts look like exits.
        if at < self.alive_at || at > self.alive_at + PONG_BEFORE_CLOSE {
            return false;
        }
        self.alive_at = at;
        *due = (at + HEARTBEAT_LATE).min(pong_at + PING_INTERVAL_MAX);
        true
    }
}
