//! Fast failover from a leader whose connection has closed.
//!
//! A validator is *suspected* from the moment its last connection closes. This node waits for the
//! proposal of a suspected leader only for a short *grace period*, instead of the propose timeout.
//!
//! Tendermint is safe whenever a timeout fires (arXiv:1807.04938, section 4), so a false suspicion
//! costs at most one round. Liveness holds because only round 0 is shortened, and because any vote
//! or proposal of the validator clears the suspicion, even if another peer relayed it.
//!
//! The grace period has a timer of its own, so a leader cannot extend the propose timeout by
//! closing and reopening its connections.

use axolotl_common::{PublicKey, Round};

use super::Driver;
use crate::{context::core::CoreInput, effect::FatalError, input::TimerKind, liveness::timeout};

/// The only round that a suspicion shortens.
const FIRST_ROUND: Round = Round(0);

impl Driver {
    /// Suspects a peer whose last connection has closed, if it is a validator.
    pub(super) fn suspect(&mut self, peer: PublicKey) {
        let is_validator = self.validators().is_some_and(|set| set.contains(&peer));
        if is_validator && self.validators_suspected_down.insert(peer) {
            self.start_grace_period();
        }
    }

    /// Starts the grace period, if this node waits for the proposal of a suspected leader. The
    /// round is not given up at once, because another peer may still relay the proposal.
    pub(super) fn start_grace_period(&mut self) {
        if let Some(leader) = self.awaited_suspected_leader() {
            let grace_period = timeout(
                &self.config.timing,
                TimerKind::DisconnectedLeader,
                FIRST_ROUND,
            );
            let after = grace_period + self.latencies.round_trip(&leader);
            self.set_timer(TimerKind::DisconnectedLeader, FIRST_ROUND, after);
        }
    }

    /// Fires the propose timeout early, unless a message of the leader has arrived in the meantime.
    pub(super) fn end_grace_period(&mut self) -> Result<(), FatalError> {
        if self.awaited_suspected_leader().is_none() {
            return Ok(());
        }

        self.cancel_timer(TimerKind::Propose, FIRST_ROUND);
        self.feed_core(CoreInput::Timer {
            kind: TimerKind::Propose,
            round: FIRST_ROUND,
        })
    }

    /// Returns the leader, if it is suspected and this node still waits for its proposal.
    fn awaited_suspected_leader(&self) -> Option<PublicKey> {
        let current = self.current_height.as_ref()?;
        let leader = current.committee.proposer(FIRST_ROUND);

        let awaits_proposal = self.is_timer_set(TimerKind::Propose, FIRST_ROUND)
            && !current.proposed_hashes.contains_key(&FIRST_ROUND);
        (awaits_proposal && self.validators_suspected_down.contains(leader)).then_some(*leader)
    }
}
