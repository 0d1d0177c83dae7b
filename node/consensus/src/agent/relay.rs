//! When the agent gossips records again. A single send is not enough, because a peer may have
//! missed it or connected later.

use std::time::Duration;

use axolotl_common::EpochRecord;

use super::input::ConnectedPeer;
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
pub(super) struct ResendSchedule {
    /// When to send the pending records again.
    pub(super) resend_pending_records_at: Now,
    /// When to judge the pending records again. This is never later than their next send, so one
    /// wake-up serves both deadlines.
    pub(super) review_pending_records_at: Now,
    /// When to check whether a peer lacks the recovery record in force.
    pub(super) check_peers_for_record_at: Now,
}

impl Default for ResendSchedule {
    fn default() -> Self {
        Self {
            resend_pending_records_at: Now::MAX,
            review_pending_records_at: Now::MAX,
            check_peers_for_record_at: FIRST_CHECK_DELAY,
        }
    }
}

impl ResendSchedule {
    /// Schedules the next send of the pending records, and their next review.
    pub(super) fn schedule_pending_resend(&mut self, now: Now) {
        self.resend_pending_records_at = now + RESEND_INTERVAL;
        self.schedule_pending_review(now);
    }

    /// Schedules the next review of the pending records.
    pub(super) fn schedule_pending_review(&mut self, now: Now) {
        self.review_pending_records_at = self.resend_pending_records_at.min(now + REVIEW_INTERVAL);
    }

    /// Schedules the next check whether a peer lacks the recovery record in force.
    pub(super) fn schedule_peer_check(&mut self, now: Now) {
        self.check_peers_for_record_at = now + RESEND_INTERVAL;
    }

    /// Brings all deadlines forward, so that a peer that has just connected gets the records soon.
    pub(super) fn on_peer_connected(&mut self, now: Now) {
        let subscribed_at = now + SUBSCRIPTION_DELAY;
        self.resend_pending_records_at = self.resend_pending_records_at.min(subscribed_at);
        self.review_pending_records_at = self.review_pending_records_at.min(subscribed_at);
        self.check_peers_for_record_at = self.check_peers_for_record_at.min(subscribed_at);
    }
}

/// Returns whether a peer lacks a recovery record and could activate it. A peer that is more than
/// one block below the record's base has to sync first.
pub(super) fn peer_needs_record(peer: &ConnectedPeer, record: &EpochRecord) -> bool {
    peer.epoch < record.number && peer.head_height.next() >= record.starts_after_height
}
