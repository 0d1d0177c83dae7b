//! Decides which upstream is the primary, and which ones are banned for wrong answers.
//!
//! This module reads no clock and performs no I/O: `now` is the time since the follower started.

#[cfg(test)]
mod tests;

use std::time::Duration;

use axolotl_common::Height;
use axolotl_rpc::followers::protocol::MAX_NEW_BLOCKS;

use super::endpoint::UpstreamFailure;

/// An upstream has stalled if it has not announced a block this long after another upstream
/// delivered that block.
const STALL_TIMEOUT: Duration = Duration::from_millis(1_500);
/// An upstream's announced head is doubted once it has been far ahead for this long, while this
/// node is caught up with another upstream.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(5);
/// An upstream that is listed before the primary takes over after being healthy for this long.
const FAILBACK_DELAY: Duration = Duration::from_secs(30);
/// The ban for a first wrong answer. It doubles with each further one. The first ban is short
/// because an honest gateway can lose a node between two requests, and may be the only upstream.
const MIN_BAN: Duration = Duration::from_secs(1);
const MAX_BAN: Duration = Duration::from_mins(1);
/// An upstream's wrong answers are forgotten this long after its last ban ended.
const STRIKE_TTL: Duration = Duration::from_mins(10);

/// What the roster knows about one upstream.
#[derive(Clone, Debug)]
struct UpstreamHealth {
    /// The head that the upstream last announced, or why it is unusable.
    announced_head: Result<Height, UpstreamFailure>,
    /// When the upstream was last seen failing, stalled or doubted.
    last_unhealthy_at: Duration,
    /// The height of a verified block that the upstream has not announced, and since when.
    unannounced_block_since: Option<(Height, Duration)>,
    /// Since when the announced head is far ahead, while this node is caught up with another
    /// upstream.
    head_far_ahead_since: Option<Duration>,
    /// The number of bans for wrong answers. See [`STRIKE_TTL`].
    ban_count: u32,
    banned_until: Duration,
}

impl UpstreamHealth {
    fn has_stalled(&self, now: Duration) -> bool {
        self.unannounced_block_since
            .is_some_and(|(_, since)| now - since >= STALL_TIMEOUT)
    }

    fn is_doubted(&self, now: Duration) -> bool {
        self.head_far_ahead_since
            .is_some_and(|since| now - since >= DOUBT_TIMEOUT)
    }

    /// Returns the announced head, unless the upstream is failing or has stalled.
    fn current_head(&self, now: Duration) -> Option<Height> {
        self.announced_head
            .as_ref()
            .ok()
            .copied()
            .filter(|_| !self.has_stalled(now))
    }

    fn is_healthy(&self, now: Duration) -> bool {
        self.current_head(now).is_some() && !self.is_doubted(now)
    }
}

/// The upstreams, indexed by their position in the settings.
#[derive(Debug)]
pub(super) struct UpstreamRoster {
    upstreams: Vec<UpstreamHealth>,
    primary_index: usize,
}

impl UpstreamRoster {
    pub(super) fn new(count: usize) -> Self {
        let entry = UpstreamHealth {
            announced_head: Err(UpstreamFailure::NotYetAnswered),
            last_unhealthy_at: Duration::ZERO,
            unannounced_block_since: None,
            head_far_ahead_since: None,
            ban_count: 0,
            banned_until: Duration::ZERO,
        };
        Self {
            upstreams: vec![entry; count],
            primary_index: 0,
        }
    }

    pub(super) fn primary(&self) -> usize {
        self.primary_index
    }

    /// Returns the head that an upstream last announced, or why the upstream is unusable.
    pub(super) fn head_of(&self, index: usize) -> Result<Height, &UpstreamFailure> {
        self.upstreams[index].announced_head.as_ref().copied()
    }

    /// Returns the upstreams that answer properly, the primary first.
    pub(super) fn usable(&self) -> impl Iterator<Item = usize> {
        let others = (0..self.upstreams.len()).filter(|index| *index != self.primary_index);
        std::iter::once(self.primary_index)
            .chain(others)
            .filter(|index| self.upstreams[*index].announced_head.is_ok())
    }

    /// Returns the remaining time of an upstream's ban, during which it must not be asked.
    pub(super) fn remaining_ban(&self, index: usize, now: Duration) -> Duration {
        self.upstreams[index].banned_until.saturating_sub(now)
    }

    /// Records the outcome of a request for the head. A response that was already in flight does
    /// not end a ban.
    pub(super) fn record_head(
        &mut self,
        index: usize,
        head: Result<Height, UpstreamFailure>,
        now: Duration,
    ) {
        let entry = &mut self.upstreams[index];
        if now < entry.banned_until {
            return;
        }

        // The upstream stops lagging once it announces the block that it was missing.
        entry
            .unannounced_block_since
            .take_if(|(missing, _)| head.as_ref().is_ok_and(|head| head >= missing));
        entry.announced_head = head;
    }

    /// Bans an upstream for a wrong answer. Further wrong answers that were already in flight do
    /// not count again.
    pub(super) fn strike(&mut self, index: usize, failure: UpstreamFailure, now: Duration) {
        let entry = &mut self.upstreams[index];
        if now < entry.banned_until {
            return;
        }

        if now >= entry.banned_until + STRIKE_TTL {
            entry.ban_count = 0;
        }

        let ban = MAX_BAN.min(MIN_BAN * (1 << entry.ban_count.min(16)));
        entry.banned_until = now + ban;
        entry.ban_count += 1;
        entry.announced_head = Err(failure);
    }

    /// Chooses the primary, given this node's head. Returns the new primary if it has changed.
    pub(super) fn review(&mut self, own_head: Height, now: Duration) -> Option<usize> {
        self.update_health(own_head, now);
        self.primary_index = self.next_primary(now)?;
        Some(self.primary_index)
    }

    /// Records which upstreams lag behind this node's head, and which claim to be far ahead of it.
    fn update_health(&mut self, own_head: Height, now: Duration) {
        for entry in &mut self.upstreams {
            let has_announced_own_head = entry
                .announced_head
                .as_ref()
                .is_ok_and(|head| *head >= own_head);
            if !has_announced_own_head {
                entry.unannounced_block_since.get_or_insert((own_head, now));
            }
        }

        // Doubt a head that is far ahead while this node is caught up with another upstream.
        // Otherwise an upstream could keep this node unready just by claiming a great height. An
        // honest upstream loses nothing, because sync still uses it.
        let is_far_ahead = |head: Height| head.0.saturating_sub(own_head.0) > MAX_NEW_BLOCKS;
        let is_caught_up_with_any = self
            .upstreams
            .iter()
            .filter_map(|entry| entry.current_head(now))
            .any(|head| !is_far_ahead(head));

        for entry in &mut self.upstreams {
            let is_ahead =
                is_caught_up_with_any && entry.current_head(now).is_some_and(is_far_ahead);
            entry.head_far_ahead_since =
                is_ahead.then(|| entry.head_far_ahead_since.unwrap_or(now));
            if !entry.is_healthy(now) {
                entry.last_unhealthy_at = now;
            }
        }
    }

    /// Returns the upstream that should replace the primary, if any.
    fn next_primary(&self, now: Duration) -> Option<usize> {
        let primary = &self.upstreams[self.primary_index];
        let awaits_first_answer =
            primary.announced_head == Err(UpstreamFailure::NotYetAnswered) && now < STALL_TIMEOUT;
        let candidates = self
            .upstreams
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.is_healthy(now));

        let chosen = if primary.is_healthy(now) || awaits_first_answer {
            // Fail back to an upstream that is listed earlier, once it has proven reliable.
            let is_reliable = |entry: &UpstreamHealth| {
                let has_clean_record =
                    entry.ban_count == 0 || now >= entry.banned_until + STRIKE_TTL;
                has_clean_record && now - entry.last_unhealthy_at >= FAILBACK_DELAY
            };
            candidates
                .take_while(|(index, _)| *index < self.primary_index)
                .find(|(_, entry)| is_reliable(entry))
        } else {
            candidates.min_by_key(|(_, entry)| entry.ban_count)
        };
        chosen.map(|(index, _)| index)
    }
}
