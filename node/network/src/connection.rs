//! Tracks whether a connection is alive, and when it needs a ping. This module does no I/O.
//!
//! A pong is a *sign of life*, and so is a consensus heartbeat. But a heartbeat proves only one
//! direction, and may have waited in a buffer, so it counts only after a pong.
//!
//! On a slow link, a pong queues behind sync responses. While those are being transferred, the pong
//! gets more time.

use std::time::Instant;

use libp2p::swarm::ConnectionId;

use super::limits::{
    HEARTBEAT_LATE, PING_INTERVAL, PING_INTERVAL_MAX, PONG_BEFORE_CLOSE, PONG_OVERDUE,
    PONG_OVERDUE_IN_TRANSFER,
};

/// A random id, chosen each time a network starts, that distinguishes processes with the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessId(pub(crate) [u8; 8]);

/// An open connection.
pub(crate) struct Connection {
    pub(crate) id: ConnectionId,
    /// The process at the other end, if its pings name it.
    pub(crate) remote_process: Option<ProcessId>,
    opened_at: Instant,
    /// The time of the last sign of life, or `opened_at` if there has been none.
    last_alive_at: Instant,
    /// `None` before the first pong, and after a failed ping.
    last_pong_at: Option<Instant>,
    /// When sync responses were last transferred to or from the peer, on any of its connections.
    last_sync_transfer_at: Option<Instant>,
    /// `None` while a ping is in flight.
    next_ping_at: Option<Instant>,
}

impl Connection {
    /// Returns a connection whose first ping is in flight.
    pub(crate) fn new(id: ConnectionId, now: Instant) -> Self {
        Self {
            id,
            remote_process: None,
            opened_at: now,
            last_alive_at: now,
            last_pong_at: None,
            last_sync_transfer_at: None,
            next_ping_at: None,
        }
    }

    /// Returns the time of the last sign of life, or else the time when the connection was opened.
    pub(crate) fn alive_at(&self) -> Instant {
        self.last_alive_at
    }

    /// Returns when the connection counts as dead, unless a sign of life arrives first.
    pub(crate) fn overdue_at(&self) -> Instant {
        let last_active_at = self
            .last_sync_transfer_at
            .map_or(self.last_alive_at, |at| at.max(self.last_alive_at));

        // Limit how long a transfer can postpone the deadline: the sync responses may be travelling
        // on another connection while this connection is dead.
        (last_active_at + PONG_OVERDUE).min(self.last_alive_at + PONG_OVERDUE_IN_TRANSFER)
    }

    /// Records that bytes of sync responses were transferred to or from the peer.
    pub(crate) fn record_transfer(&mut self, now: Instant) {
        self.last_sync_transfer_at = Some(now);
    }

    /// Returns whether bytes of sync responses were transferred recently.
    pub(crate) fn is_transferring(&self, now: Instant) -> bool {
        self.last_sync_transfer_at
            .is_some_and(|at| now < at + PONG_OVERDUE)
    }

    /// Returns whether this connection leads to the same process as `older`, and `older` works.
    pub(crate) fn duplicates(&self, older: &Self, now: Instant) -> bool {
        let is_same_process =
            self.remote_process.is_some() && self.remote_process == older.remote_process;

        // A peer also dials again when its older connection is dead, which this side may not know
        // yet. So require a recent pong that arrived well after the newer connection was opened.
        let proves_older_works = |pong_at: Instant| {
            self.opened_at + PING_INTERVAL <= pong_at && now <= pong_at + HEARTBEAT_LATE
        };

        is_same_process && older.last_pong_at.is_some_and(proves_older_works)
    }

    /// Returns when the next ping is due, or `None` while a ping is in flight.
    pub(crate) fn ping_due(&self) -> Option<Instant> {
        self.next_ping_at
    }

    /// Returns whether a ping is due, and if so marks it as in flight.
    pub(crate) fn take_ping(&mut self, now: Instant) -> bool {
        self.next_ping_at.take_if(|due| *due <= now).is_some()
    }

    /// Records a pong, and schedules the next ping.
    pub(crate) fn record_pong(&mut self, now: Instant) {
        self.last_alive_at = now;
        self.last_pong_at = Some(now);
        self.next_ping_at = Some(now + PING_INTERVAL);
    }

    /// Records a failed ping, and schedules the next ping.
    pub(crate) fn ping_failed(&mut self, now: Instant) {
        self.last_pong_at = None;
        self.next_ping_at = Some(now + PING_INTERVAL);
    }

    /// Records a consensus heartbeat, and returns whether it counts as a sign of life. A heartbeat
    /// that counts also postpones the next ping.
    pub(crate) fn record_heartbeat(&mut self, read_at: Instant) -> bool {
        // A heartbeat counts only if the last ping was answered and no other is in flight.
        let (Some(last_pong_at), Some(next_ping_at)) = (self.last_pong_at, &mut self.next_ping_at)
        else {
            return false;
        };

        // Ignore a heartbeat that is read after a long silence. If this process was paused, its
        // peers may have timed it out and closed their connections. Their buffered heartbeats would
        // make those closures look as if the peers had exited.
        let is_outdated = read_at < self.last_alive_at;
        let follows_long_silence = read_at > self.last_alive_at + PONG_BEFORE_CLOSE;
        if is_outdated || follows_long_silence {
            return false;
        }

        self.last_alive_at = read_at;
        *next_ping_at = (read_at + HEARTBEAT_LATE).min(last_pong_at + PING_INTERVAL_MAX);
        true
    }
}
