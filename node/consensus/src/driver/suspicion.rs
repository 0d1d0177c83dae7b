//! Failure detection by connections: a leader whose connection has closed gets a short grace period instead of the whole
//! propose timeout.
//!
//! Tendermint is safe whenever a timeout fires (arXiv:1807.04938, section 4), so a false suspicion costs one round at
//! most. Liveness holds because only round 0 is shortened, and because a vote or proposal of the suspect clears the
//! suspicion, by whichever path it arrives. The grace period is a timer of its own: a leader that closes and opens its
//! connections cannot extend the propose timeout.

use axolotl_common::{PublicKey, Round};

use super::Driver;
use crate::{context::core::CoreInput, effect::FatalError, input::TimerKind, liveness::timeout};

/// The only round that a suspicion shortens.
const FIRST: Round = Round(0);

impl Driver {
    /// Suspects a validator whose last connection has closed.
    pub(super) fn suspect(&mut self, peer: PublicKey) {
        let is_member = self.validators().is_some_and(|set| set.contains(&peer));
        if is_member && self.suspects.insert(peer) {
            self.start_grace_period();
        }
    }

    /// Starts the grace period if this node waits for the proposal of a suspect, which another peer may still relay.
    pub(super) fn start_grace_period(&mut self) {
        if let Some(leader) = self.awaited_suspect() {
            let grace = timeout(&self.config.timing, TimerKind::Suspect, FIRST);
            let after = grace + self.latencies.round_trip(&leader);
            self.set_timer(TimerKind::Suspect, FIRST, after);
        }
    }

    /// Fires the propose timeout early, unless the leader was heard meanwhile.
    pub(super) fn end_grace_period(&mut self) -> Result<(), FatalError> {
        if self.awaited_suspect().is_none() {
            return Ok(());
        }
        self.cancel_timer(TimerKind::Propose, FIRST);
        self.feed(CoreInput::Timer {
            kind: TimerKind::Propose,
            round: FIRST,
        })
    }

    /// Returns the leader, if it is a suspect and this node waits for its proposal.
    fn awaited_suspect(&self) -> Option<PublicKey> {
        let current = self.current.as_ref()?;
        let leader = current.committee.proposer(FIRST);
        let propose = self.timer_id(TimerKind::Propose, FIRST);
        let waits = self.timers.contains(&propose) && !current.signed.contains_key(&FIRST);
        (waits && self.suspects.contains(leader)).then_some(*leader)
    }
}
