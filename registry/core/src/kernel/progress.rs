//! Whether blocks are being finalised. The events carry an open halt over to the next process.

use std::time::Duration;

use axolotl_common::{
    Epoch, Height, Origin,
    registry_api::{Event, Halt},
};

use crate::{
    Now, mutant,
    types::{cluster_event::ClusterEvent, effect::Output, logged::LoggedEvent},
};

/// The registry plans at least every ten seconds. During a longer gap it was paused, and could not hear of blocks.
const MAX_GAP: Duration = Duration::from_secs(11);

/// What heartbeats say about the head of the chain.
#[derive(Debug)]
pub(crate) struct HeadReports {
    pub(crate) origin: Origin,
    pub(crate) epoch: Epoch,
    pub(crate) head: Height,
    /// Whether any validator reports a block now. Otherwise the head is that of a stored certificate.
    pub(crate) is_heard: bool,
    pub(crate) has_quorum_started: bool,
    /// How long ago a node at the head last saw votes decide a block.
    pub(crate) decided: Option<Duration>,
    /// Interval of heartbeats, and so the greatest age of a newly reported block.
    pub(crate) interval: Duration,
    /// Age of the head at which the chain is halted.
    pub(crate) limit: Duration,
}

/// The highest block that was reported, and its age.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChainProgress {
    epoch: Epoch,
    height: Height,
    age: Duration,
    checked: Now,
    /// False until a quorum of a new chain has reported or exited: nodes may load a large genesis for long.
    has_started: bool,
    is_halted: bool,
    /// The first head that this process heard of. It has watched the chain from there on.
    first: Option<Height>,
    /// Halts below this block are in the log.
    logged: Option<Height>,
}

impl ChainProgress {
    pub(crate) fn new(has_started: bool) -> Self {
        Self {
            has_started,
            ..Self::default()
        }
    }

    /// Takes over the last halt from the stored events, oldest first.
    pub(crate) fn recall(&mut self, events: &[Event], wall_ms: u64) {
        for event in events.iter().rev() {
            match LoggedEvent::of(event) {
                Some(LoggedEvent::BlocksResumed { height }) => self.logged = Some(height),
                Some(LoggedEvent::BlocksStopped {
                    epoch,
                    height,
                    seconds,
                }) => {
                    let logged_ms = event.time.parse().map_or(wall_ms, |time: jiff::Timestamp| {
                        time.as_millisecond().unsigned_abs()
                    });
                    self.age = Duration::from_secs(seconds)
                        + Duration::from_millis(wall_ms.saturating_sub(logged_ms));
                    (self.epoch, self.height) = (epoch, height);
                    (self.logged, self.is_halted) = (Some(height), true);
                }
                _ => continue,
            }
            return;
        }
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.is_halted
    }

    /// Returns the halt, without advice.
    pub(crate) fn halt(&self) -> Option<Halt> {
        (self.is_halted && !mutant!(HaltUnreported)).then_some(Halt {
            height: self.height,
            seconds: self.age.as_secs(),
            advice: None,
        })
    }

    /// Logs a halt that a validator saw while no registry was active.
    pub(crate) fn note_past(&mut self, halt: &Halt, out: &mut Output) {
        let is_news = self.logged.is_none_or(|logged| halt.height >= logged);
        if is_news && !self.is_halted && Some(halt.height) <= self.first {
            self.logged = self.first.map(Height::next);
            let Halt {
                height, seconds, ..
            } = *halt;
            out.event(&ClusterEvent::BlocksStopped {
                epoch: self.epoch,
                height,
                seconds,
            });
            out.event(&ClusterEvent::BlocksResumed {
                height: self.height,
                seconds,
            });
        }
    }

    /// Takes in the reports as of this turn, and announces the start or end of a halt.
    pub(crate) fn review(&mut self, seen: &HeadReports, out: &mut Output) {
        let gap = out
            .at
            .now
            .saturating_sub(std::mem::replace(&mut self.checked, out.at.now));
        if self.has_started && gap <= MAX_GAP {
            self.age += gap;
        }
        self.has_started |= seen.has_quorum_started;
        // The genesis block is no progress.
        self.height = self.height.max(seen.origin.height());
        if seen.is_heard {
            self.first.get_or_insert(seen.head);
            // A forced recovery or a restore continues from a lower block.
            if std::mem::replace(&mut self.epoch, seen.epoch) != seen.epoch {
                self.height = self.height.min(seen.head);
            }
        }
        if seen.head > self.height {
            (self.height, self.has_started) = (seen.head, true);
            // A node that returns may report a block from before the halt.
            if self.is_halted && seen.decided.is_some_and(|age| age < seen.limit) {
                (self.is_halted, self.logged) = (false, Some(seen.head));
                out.event(&ClusterEvent::BlocksResumed {
                    height: seen.head,
                    seconds: self.age.as_secs(),
                });
            }
            if !self.is_halted {
                self.age = seen.decided.unwrap_or_default().min(seen.interval);
            }
        }
        if !self.is_halted && self.age >= seen.limit {
            self.is_halted = true;
            out.event(&ClusterEvent::BlocksStopped {
                epoch: self.epoch,
                height: self.height,
                seconds: self.age.as_secs(),
            });
        }
    }
}
