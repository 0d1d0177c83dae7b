//! When the agent gossips records again. A single send is not enough, because a peer may have
//! missed it or connected later.

use std::time::Duration;

use axolotl_common::EpochRecord;

use super::input::PeerSeen;
use crate::input::Now;

/// How often the pending records are sent again, and the recovery record in force while a peer
/// lacks it.
const RESEND_INTERVAL: Duration = Duration::from_secs(2);

/// How often the agent wakes while a record is pending, so that the record is judged again. Time
/// alone can make a record acceptable: its change delay ends, or a validator falls silent.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// How long after a peer connects the records are sent again. The peer needs that time to subscribe
/// to the gossip topic.
const SUBSCRIPTION_DELAY: Duration = Duration::from_millis(300);

/// How long after startup the agent first checks whether a peer lacks the recovery record in force.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(1);

/// The deadlines of the agent's periodic work.
#[derive(Debug)]
pub(super) struct Relay {
    /// When to send the pending records again.
    pub(super) planned: Now,
    /// When to judge the pending records again. This is never later than their next send, so one
    /// wake-up serves both deadlines.
    pub(super) review: Now,
    /// When to check whether a peer lacks the recovery record in force.
    pub(super) in_force: Now,
}

impl Default for Relay {
    fn default() -> Self {
        Self {
            planned: Now::MAX,
            review: Now::MAX,
            in_force: FIRST_CHECK_DELAY,
        }
    }
}

impl Relay {
    /// Schedules the next send of the pending records, and their next review.
    pub(super) fn planned_sent(&mut self, now: Now) {
        self.planned = now + RESEND_INTERVAL;
        self.reviewed(now);
    }

    /// Schedules the next review of the pending records.
    pub(super) fn reviewed(&mut self, now: Now) {
        self.review = self.planned.min(now + REVIEW_INTERVAL);
    }

    /// Schedules the next check whether a peer lacks the recovery record in force.
    pub(super) fn in_force_reviewed(&mut self, now: Now) {
        self.in_force = now + RESEND_INTERVAL;
    }

    /// Brings all deadlines forward, so that a peer that has just connected gets the records soon.
    pub(super) fn connected(&mut self, now: Now) {
        let subscribed_at = now + SUBSCRIPTION_DELAY;
        self.planned = self.planned.min(subscribed_at);
        self.review = self.review.min(subscribed_at);
        self.in_force = self.in_force.min(subscribed_at);
    }
}

/// Returns whether a peer lacks a recovery record and could activate it. A peer that is more than
/// one block below the record's base has to sync first.
pub(super) fn lacks(peer: &PeerSeen, record: &EpochRecord) -> bool {
    peer.epoch < record.number && peer.height.next() >= record.base_height
}
