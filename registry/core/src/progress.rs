//! Whether blocks are being finalised. The events carry an open halt over to the next process.

use std::time::Duration;

use axolotl_common::{
    Epoch, Height, Member,
    registry_api::{Event, Halt},
};

use crate::{
    Now,
    incidents::field,
    mutant,
    state::State,
    types::{effect::Output, occurrence::Occurrence},
};

/// The registry plans at least every ten seconds. During a longer gap it was paused, and could not hear of blocks.
const MAX_GAP: Duration = Duration::from_secs(11);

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
        let Some(place) = events
            .iter()
            .rposition(|event| event.code == "blocks_stopped")
        else {
            return;
        };
        let stopped = &events[place];
        self.logged = field(stopped, "/height");
        let resumed = events[place..]
            .iter()
            .find(|event| event.code == "blocks_resumed");
        if let Some(resumed) = resumed {
            self.logged = field(resumed, "/height");
        } else {
            let logged_ms = stopped
                .time
                .parse()
                .map_or(wall_ms, |time: jiff::Timestamp| {
                    time.as_millisecond().unsigned_abs()
                });
            self.age = Duration::from_secs(field(stopped, "/seconds").unwrap_or(0))
                + Duration::from_millis(wall_ms.saturating_sub(logged_ms));
            self.epoch = field(stopped, "/epoch").unwrap_or_default();
            (self.height, self.is_halted) = (self.logged.unwrap_or_default(), true);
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
            out.event(&Occurrence::BlocksStopped {
                epoch: self.epoch,
                height,
                seconds,
            });
            out.event(&Occurrence::BlocksResumed {
                height: self.height,
                seconds,
            });
        }
    }

    /// Returns the progress as of this turn, and announces the start or end of a halt.
    pub(crate) fn reviewed(mut self, state: &State, out: &mut Output) -> Self {
        let now = out.at.now;
        let gap = now.saturating_sub(std::mem::replace(&mut self.checked, now));
        let Some(chain) = state.membership.chain() else {
            return self;
        };
        let is_up = |member: &&Member| {
            state
                .nodes
                .by_key(&member.public_key)
                .is_some_and(|node| node.live.beat.is_some() || node.live.called_before)
        };
        self.has_started = self.has_started
            || chain.validators.members().iter().filter(is_up).count() >= chain.validators.quorum();
        if self.has_started && gap <= MAX_GAP {
            self.age += gap;
        }
        let reported = state.head(now);
        let head = state
            .certified()
            .map_or(reported, |certificate| reported.max(certificate.height));
        if reported > Height(0) {
            self.first.get_or_insert(head);
            // A forced recovery or a restore continues from a lower block.
            if std::mem::replace(&mut self.epoch, chain.validators.epoch()) != self.epoch {
                self.height = self.height.min(head);
            }
        }
        let timings = &state.rules.timings;
        let limit = || {
            let idle_ms = state
                .params(chain)
                .seen_from(head.next())
                .in_force
                .empty_block_interval_ms;
            // Blocks are known from heartbeats only.
            chain
                .document
                .axolotl()
                .timing
                .halted_after(idle_ms)
                .max(Duration::from_millis(idle_ms) + timings.unhealthy_after)
        };
        if head > self.height {
            (self.height, self.has_started) = (head, true);
            let age = age_of(state, head, now);
            // A node that returns may report a block from before the halt.
            if self.is_halted && age.is_some_and(|age| age < limit()) {
                (self.is_halted, self.logged) = (false, Some(head));
                out.event(&Occurrence::BlocksResumed {
                    height: head,
                    seconds: self.age.as_secs(),
                });
            }
            if !self.is_halted {
                self.age = age.unwrap_or_default().min(timings.heartbeat_interval);
            }
        }
        if !self.is_halted && self.age >= timings.unhealthy_after && self.age >= limit() {
            self.is_halted = true;
            out.event(&Occurrence::BlocksStopped {
                epoch: self.epoch,
                height: self.height,
                seconds: self.age.as_secs(),
            });
        }
        self
    }
}

/// Returns how long ago a node at the head last saw votes decide a block.
fn age_of(state: &State, head: Height, now: Now) -> Option<Duration> {
    let beats = state
        .nodes
        .all()
        .values()
        .filter_map(|node| node.live.beat.as_ref());
    let ages = beats
        .filter(|(_, beat)| beat.height >= head)
        .filter_map(|(at, beat)| {
            Some(now.saturating_sub(*at) + Duration::from_millis(beat.last_commit_age_ms?))
        });
    ages.min()
}
