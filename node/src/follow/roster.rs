//! Which upstream is the primary, and which ones are shunned. Pure: `now` is the time since the start.

#[cfg(test)]
mod tests;

use std::time::Duration;

use axolotl_common::Height;
use axolotl_rpc::followers::protocol::MAX_NEW_BLOCKS;

use super::endpoint::Trouble;

/// An upstream has stalled when it does not announce a block for so long after another one has brought it.
const STALL_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A head is doubted when it has been far ahead for so long, while this node is level with another upstream.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(5);
/// An upstream that is listed earlier becomes the primary again after so long without trouble.
const RETURN_AFTER: Duration = Duration::from_secs(30);
/// First time for which a wrong answer gets an upstream shunned. It doubles with each one. An honest gateway can lose a node
/// between two requests, and may be the only upstream.
const SHUNNED_MIN: Duration = Duration::from_secs(1);
const SHUNNED_MAX: Duration = Duration::from_secs(60);
/// Wrong answers are forgotten after so long without one.
const STRIKE_TTL: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
struct Entry {
    /// The head that it last announced.
    head: Result<Height, Trouble>,
    /// When its last trouble or stall was seen.
    troubled_at: Duration,
    /// A verified block that it has not announced, and since when.
    lacks: Option<(Height, Duration)>,
    /// Since when its head is far ahead of an upstream with which this node is level.
    ahead_since: Option<Duration>,
    strikes: u32,
    shunned_until: Duration,
}

impl Entry {
    fn has_stalled(&self, now: Duration) -> bool {
        self.lacks
            .is_some_and(|(_, since)| now - since >= STALL_TIMEOUT)
    }

    fn is_doubted(&self, now: Duration) -> bool {
        self.ahead_since
            .is_some_and(|since| now - since >= DOUBT_TIMEOUT)
    }

    /// Returns its head, unless it fails or stalls.
    fn current_head(&self, now: Duration) -> Option<Height> {
        self.head
            .as_ref()
            .ok()
            .copied()
            .filter(|_| !self.has_stalled(now))
    }

    fn is_good(&self, now: Duration) -> bool {
        self.current_head(now).is_some() && !self.is_doubted(now)
    }
}

/// The upstreams, by their place in the settings.
#[derive(Debug)]
pub(super) struct Roster {
    entries: Vec<Entry>,
    primary: usize,
}

impl Roster {
    pub(super) fn new(count: usize) -> Self {
        let entry = Entry {
            head: Err(Trouble::Unheard),
            troubled_at: Duration::ZERO,
            lacks: None,
            ahead_since: None,
            strikes: 0,
            shunned_until: Duration::ZERO,
        };
        Self {
            entries: vec![entry; count],
            primary: 0,
        }
    }

    pub(super) fn primary(&self) -> usize {
        self.primary
    }

    pub(super) fn head_of(&self, index: usize) -> Result<Height, &Trouble> {
        self.entries[index].head.as_ref().copied()
    }

    /// Returns the upstreams that answer properly, the primary first.
    pub(super) fn usable(&self) -> impl Iterator<Item = usize> {
        let others = (0..self.entries.len()).filter(|index| *index != self.primary);
        let all = std::iter::once(self.primary).chain(others);
        all.filter(|index| self.entries[*index].head.is_ok())
    }

    /// Returns how long an upstream must not be asked.
    pub(super) fn shunned_for(&self, index: usize, now: Duration) -> Duration {
        self.entries[index].shunned_until.saturating_sub(now)
    }

    /// Notes the outcome of a request for the head. An answer that was under way does not end a ban.
    pub(super) fn note(&mut self, index: usize, head: Result<Height, Trouble>, now: Duration) {
        let entry = &mut self.entries[index];
        if now < entry.shunned_until {
            return;
        }
        entry
            .lacks
            .take_if(|(lacked, _)| head.as_ref().is_ok_and(|head| head >= lacked));
        entry.head = head;
    }

    /// Shuns an upstream for a wrong answer. Further ones that were under way count with it.
    pub(super) fn strike(&mut self, index: usize, trouble: Trouble, now: Duration) {
        let entry = &mut self.entries[index];
        if now < entry.shunned_until {
            return;
        }
        if now >= entry.shunned_until + STRIKE_TTL {
            entry.strikes = 0;
        }
        entry.shunned_until = now + SHUNNED_MAX.min(SHUNNED_MIN * (1 << entry.strikes.min(16)));
        entry.strikes += 1;
        entry.head = Err(trouble);
    }

    /// Chooses the primary, given this node's head. Returns it if it has changed.
    pub(super) fn review(&mut self, own: Height, now: Duration) -> Option<usize> {
        for entry in &mut self.entries {
            if !entry.head.as_ref().is_ok_and(|head| *head >= own) {
                entry.lacks.get_or_insert((own, now));
            }
        }
        // An upstream could otherwise keep this node unready by a claim alone. A doubt costs an honest one nothing, as sync still uses it.
        let is_far = |head: Height| head.0.saturating_sub(own.0) > MAX_NEW_BLOCKS;
        let mut heads = self
            .entries
            .iter()
            .filter_map(|entry| entry.current_head(now));
        let is_level = heads.any(|head| !is_far(head));
        for entry in &mut self.entries {
            let is_ahead = is_level && entry.current_head(now).is_some_and(is_far);
            entry.ahead_since = is_ahead.then(|| entry.ahead_since.unwrap_or(now));
            if !entry.is_good(now) {
                entry.troubled_at = now;
            }
        }
        let is_good = |entry: &Entry| entry.is_good(now);
        let current = &self.entries[self.primary];
        let is_starting = current.head == Err(Trouble::Unheard) && now < STALL_TIMEOUT;
        let candidates = self
            .entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| is_good(entry));
        let chosen = if is_good(current) || is_starting {
            let is_trusted =
                |entry: &Entry| entry.strikes == 0 || now >= entry.shunned_until + STRIKE_TTL;
            let mut earlier = candidates.take_while(|(index, _)| *index < self.primary);
            earlier.find(|(_, entry)| is_trusted(entry) && now - entry.troubled_at >= RETURN_AFTER)
        } else {
            candidates.min_by_key(|(_, entry)| entry.strikes)
        };
        self.primary = chosen?.0;
        Some(self.primary)
    }
}
