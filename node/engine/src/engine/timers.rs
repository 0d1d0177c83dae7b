//! The pending timers of consensus, ordered by deadline.

use std::{collections::BTreeMap, time::Duration};

use axolotl_consensus::TimerId;

/// The pending timers. There are few: consensus sets a handful per round, and cancels all of them
/// when the height ends.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// Keyed by deadline and sequence number, so that timers with the same deadline fire in the
    /// order in which they were set.
    by_deadline: BTreeMap<(Duration, u64), TimerId>,
    /// The sequence number of the timer that was set last.
    last_sequence_number: u64,
}

impl Timers {
    /// Sets a timer, replacing any timer with the same ID.
    pub(super) fn set(&mut self, id: TimerId, deadline: Duration) {
        self.cancel(id);
        self.last_sequence_number += 1;
        self.by_deadline
            .insert((deadline, self.last_sequence_number), id);
    }

    /// Removes a timer.
    pub(super) fn cancel(&mut self, id: TimerId) {
        self.by_deadline.retain(|_, other| *other != id);
    }

    /// Returns the earliest deadline.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.by_deadline
            .keys()
            .next()
            .map(|(deadline, _)| *deadline)
    }

    /// Removes and returns the earliest timer, if it has expired.
    pub(super) fn pop_due(&mut self, now: Duration) -> Option<TimerId> {
        let entry = self.by_deadline.first_entry()?;
        let (deadline, _) = *entry.key();
        if deadline <= now {
            Some(entry.remove())
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::{Height, Round};
    use axolotl_consensus::TimerKind;

    use super::*;

    #[test]
    fn timers_fire_in_the_order_of_their_deadlines() {
        let id = |kind| TimerId {
            height: Height(1),
            round: Round(0),
            kind,
        };
        let at = Duration::from_millis;
        let mut timers = Timers::default();
        timers.set(id(TimerKind::Prevote), at(20));
        timers.set(id(TimerKind::Propose), at(10));
        timers.set(id(TimerKind::Precommit), at(10));
        timers.set(id(TimerKind::Prevote), at(30));
        timers.set(id(TimerKind::Rebroadcast), at(5));
        timers.cancel(id(TimerKind::Rebroadcast));
        assert_eq!(timers.next_deadline(), Some(at(10)));
        assert_eq!(timers.pop_due(at(9)), None);
        assert_eq!(timers.pop_due(at(10)), Some(id(TimerKind::Propose)));
        assert_eq!(timers.pop_due(at(10)), Some(id(TimerKind::Precommit)));
        assert_eq!(
            timers.pop_due(at(29)),
            None,
            "a timer that is set again counts from then"
        );
        assert_eq!(timers.pop_due(at(30)), Some(id(TimerKind::Prevote)));
        assert_eq!(timers.next_deadline(), None);
    }
}
