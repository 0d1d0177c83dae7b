//! What follows from the distances between the validators: timeouts, and the successor that this node names.

use std::time::Duration;

use axolotl_common::{PublicKey, Round};

use super::Driver;
use crate::{effect::FatalError, input::TimerKind, liveness::timeout, mutant};

impl Driver {
    /// Returns the duration of a timer of the core in a round. The proposer may begin its round later than this node by
    /// the way between them, and its proposal has to come back. The votes for which a step waits follow those of a
    /// quorum, so they are late by one way.
    pub(super) fn step_timeout(&self, kind: TimerKind, round: Round) -> Duration {
        let base = timeout(&self.config.timing, kind, round);
        let Some(current) = &self.current else {
            return base;
        };
        let way = match kind {
            TimerKind::Propose => {
                let proposer = current.committee.proposer(round);
                self.latencies.round_trip(proposer)
            }
            TimerKind::Prevote | TimerKind::Precommit => {
                let validators = &current.start.validators;
                self.latencies.quorum_round_trip(validators) / 2
            }
            _ => return base,
        };
        let most = Duration::from_millis(self.config.timing.max_timeout_ms);
        let heavy = match (kind, round) {
            (TimerKind::Propose, Round(0)) => self.heavy.left(self.now),
            // A validator whose prevote is needed may take twice as long as the others.
            (TimerKind::Prevote, Round(0)) => {
                self.heavy.elapsed(self.now).min(self.heavy.left(self.now))
            }
            _ => Duration::ZERO,
        };
        let after = (base + way).min(most) + heavy;
        if mutant!(TimeoutCapped) {
            return after;
        }
        after.max(current.stretch)
    }

    /// Returns the validator that this node wants to build the next block in its place, if it may name one: one from
    /// which proposals reach a quorum much sooner, and whose votes arrive. Before this node stops, the best of the others.
    pub(super) fn successor(&self) -> Option<PublicKey> {
        let current = self.current.as_ref()?;
        let next = current.start.height.next();
        if !self.config.terms.allow_successor(next) {
            return None;
        }
        let votes = |key: &PublicKey| self.attendance.keeps_up(key);
        let validators = &current.start.validators;
        match self.leaves {
            true => self.latencies.best_other(validators, votes),
            false => self.latencies.successor(validators, votes),
        }
    }

    /// Begins to pass the lead on, because this node is about to stop.
    pub(super) fn leave(&mut self) -> Result<(), FatalError> {
        self.leaves = true;
        match self.passes_lead_on() {
            true => self.start_if_idle(),
            false => Ok(()),
        }
    }

    /// Returns whether this node leads, is about to stop, and can name another leader in its block.
    pub fn passes_lead_on(&self) -> bool {
        self.leaves
            && self.votes()
            && self.proposer_of(Round(0)) == Some(self.signer.me())
            && self.successor().is_some()
    }

    /// Returns the round trip to a validator, as the network last measured it, and the time between the proposals of the
    /// last leader and the validator's prevotes, as they arrive here.
    pub fn latencies_of(&self, validator: &PublicKey) -> (Option<Duration>, Option<Duration>) {
        self.latencies.of(validator)
    }
}
