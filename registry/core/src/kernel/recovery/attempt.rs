//! A recovery from its start to the seal: whom to ask, which statements to expect, and when to give up.

use axolotl_common::{
    PublicKey, ValidatorSet,
    membership::Member,
    recovery::{RegistryStart, Statement},
    registry_api::{Directive, RecoveryPhase},
};

use super::{
    ASK_AGAIN, ASK_SOON, ClusterView, RecoveryStep, RecoveryWrite, SURVEY_LIFETIME,
    draft::{self, Reached},
    machine::{Asked, Recovery},
    report::Summary,
};
use crate::{
    Now,
    types::{
        milestone::{Milestone, Opening},
        recovery_state::{BallotState, RecoveryIntent},
    },
};

impl Recovery {
    /// Returns the members of the epochs to be sealed that can be reached, and those among them that have
    /// been reachable without a break.
    pub(super) fn targets(
        &self,
        seen: &ClusterView<'_>,
        intent: &RecoveryIntent,
        now: Now,
    ) -> (Reached, Reached) {
        let keys = Self::concerned(seen, intent)
            .flat_map(ValidatorSet::members)
            .map(|member| member.public_key);
        let reached: Reached = keys.filter(|key| self.reach.contains_key(key)).collect();
        let steady = reached
            .iter()
            .copied()
            .filter(|key| self.is_steady(key, now));
        let steady = steady.collect();
        (reached, steady)
    }

    pub(super) fn is_steady(&self, key: &PublicKey, now: Now) -> bool {
        let since = self.reach.get(key).map(|(_, since)| *since);
        since.is_some_and(|since| now.saturating_sub(since) >= self.timings.hold_down)
    }

    /// Returns directives for the nodes that did not receive the same one just now.
    pub(super) fn ask<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k PublicKey>,
        asked: Asked,
        every: Now,
        now: Now,
        order: &Directive,
    ) -> Vec<(PublicKey, Directive)> {
        let mut orders = Vec::new();
        for key in keys {
            let last = self.asked.get(key).filter(|(what, _)| *what == asked);
            if last.is_none_or(|(_, at)| now.saturating_sub(*at) >= every) {
                self.asked.insert(*key, (asked, now));
                orders.push((*key, order.clone()));
            }
        }
        orders
    }

    pub(super) fn send(orders: Vec<(PublicKey, Directive)>) -> RecoveryStep {
        if orders.is_empty() {
            RecoveryStep::Rest
        } else {
            RecoveryStep::Send(orders)
        }
    }

    /// Takes the next step of a recovery under a ballot of this start.
    pub(super) fn attempt(
        &mut self,
        seen: &ClusterView<'_>,
        intent: RecoveryIntent,
        set: &ValidatorSet,
        now: Now,
    ) -> RecoveryStep {
        if let Some((node, ballot)) = self.answers.foreign_ballot(&self.memory, set) {
            self.show_stranger(seen, &Summary::UnknownBallot { node, ballot });
            return RecoveryStep::Rest;
        }
        if let Some(step) = self.extend_to_planned(seen, intent) {
            return step;
        }
        if !intent.sealing {
            return self.dry_run(seen, intent, set, now);
        }
        if let Some(step) = self.unsealed_quorum(seen, intent, set, now) {
            return step;
        }
        self.seal(seen, intent, now)
    }

    /// Opens a ballot that seals the newest planned epoch too, unless this one does.
    fn extend_to_planned(
        &self,
        seen: &ClusterView<'_>,
        intent: RecoveryIntent,
    ) -> Option<RecoveryStep> {
        let epoch = seen.epochs.planned.filter(|epoch| *epoch > intent.epoch)?;
        Some(self.open(
            RecoveryIntent { epoch, ..intent },
            self.start()?,
            Opening::RecordInFlight,
        ))
    }

    /// Returns the statements under this ballot of members that are sealed or would seal.
    fn surveyed(&self, intent: &RecoveryIntent, steady: &Reached, now: Now) -> Vec<&Statement> {
        let fresh = |key: &PublicKey| {
            let said = self.answers.of(key)?;
            let (at, survey) = said.survey.as_ref()?;
            let sealed = said.sealed >= Some(intent.epoch);
            let counts = survey.statement.ballot == intent.ballot
                && now.saturating_sub(*at) < SURVEY_LIFETIME
                && (survey.veto.is_none() || sealed);
            counts.then_some(&survey.statement)
        };
        steady.iter().filter_map(fresh).collect()
    }

    /// Handles an intent for which nobody has sealed: nobody receives a directive to seal before the recovery
    /// could succeed.
    fn dry_run(
        &mut self,
        seen: &ClusterView<'_>,
        intent: RecoveryIntent,
        set: &ValidatorSet,
        now: Now,
    ) -> RecoveryStep {
        let ledger = &self.memory.ledger;
        if !intent.forced && self.alive(seen, set) >= set.quorum() {
            self.lost_since = None;
            return RecoveryStep::Write {
                change: RecoveryWrite::Ledger(ledger.closed()),
                milestone: Milestone::QuorumReturned,
            };
        }
        let (reached, steady) = self.targets(seen, &intent, now);
        let in_force = seen.epochs.in_force;
        let sealing = |milestone| RecoveryStep::Write {
            change: RecoveryWrite::Ledger(ledger.with(RecoveryIntent {
                sealing: true,
                ..intent
            })),
            milestone,
        };
        let sealed = |key: &PublicKey| self.answers.is_sealed(&self.memory, key, in_force);
        if set
            .members()
            .iter()
            .any(|member| sealed(&member.public_key))
        {
            return sealing(Milestone::SealFound);
        }
        let nodes = self.countable(&reached, now);
        let statements = self.surveyed(&intent, &steady, now);
        let known = self.check_no_unknown_record(seen, &intent);
        match known.and_then(|()| draft::prospect(seen, &intent, &statements, &nodes, None)) {
            Ok(prospect) => return sealing(Milestone::SealOrdered(prospect.arithmetic)),
            Err(lack) => self.show_lack(seen, &intent, set, RecoveryPhase::Surveying, lack),
        }
        let order = Directive::SealPreview {
            ballot: intent.ballot,
            epoch: intent.epoch,
        };
        let asked = Asked::SealPreview(intent.ballot);
        let vetoes = |key: &PublicKey| {
            let survey = self.answers.of(key).and_then(|said| said.survey.as_ref());
            survey.is_some_and(|(_, survey)| survey.veto.is_some())
        };
        let every = match seen.exits_proven && reached.iter().any(vetoes) {
            true => ASK_SOON,
            false => ASK_AGAIN,
        };
        Self::send(self.ask(reached.iter(), asked, every, now, &order))
    }

    /// Returns the nodes that count: members once they have been reachable without a break, and learners.
    fn countable(&self, members: &Reached, now: Now) -> Reached {
        let keys = self.reach.keys().copied();
        keys.filter(|key| !members.contains(key) || self.is_steady(key, now))
            .collect()
    }

    /// Handles an intent for which some may have sealed while a quorum of unsealed members seems to be alive:
    /// the members are asked, and if there is such a quorum, it continues the chain.
    fn unsealed_quorum(
        &mut self,
        seen: &ClusterView<'_>,
        intent: RecoveryIntent,
        set: &ValidatorSet,
        now: Now,
    ) -> Option<RecoveryStep> {
        if intent.forced {
            return None;
        }
        let back = self.alive(seen, set) >= set.quorum();
        let start = self.start()?;
        match (back, intent.asking) {
            (false, false) => None,
            (false, true) => Some(RecoveryStep::Write {
                change: RecoveryWrite::Ledger(self.memory.ledger.with(RecoveryIntent {
                    asking: false,
                    ..intent
                })),
                milestone: Milestone::Continued,
            }),
            (true, false) => Some(self.open(
                RecoveryIntent {
                    asking: true,
                    ..intent
                },
                start,
                Opening::QuorumReturning,
            )),
            (true, true) => {
                let (reached, _) = self.targets(seen, &intent, now);
                // An answer under this ballot comes after every directive to seal of a lower ballot that the
                // node will ever follow.
                let unsealed = |key: &&PublicKey| {
                    let said = self.answers.of(key);
                    let asked = said.and_then(|said| said.survey.as_ref());
                    asked.is_some_and(|(_, s)| s.statement.ballot == intent.ballot)
                        && !self.answers.is_sealed(&self.memory, key, set.epoch())
                };
                let members = reached.iter().filter(|key| set.contains(key));
                let (unsealed, quorum) = (members.filter(unsealed).count(), set.quorum());
                if unsealed >= quorum {
                    let ledger = BallotState {
                        heal_above: Some(intent.epoch),
                        ..self.memory.ledger.closed()
                    };
                    return Some(RecoveryStep::Write {
                        change: RecoveryWrite::Ledger(ledger),
                        milestone: Milestone::GivenUp { unsealed, quorum },
                    });
                }
                let counting = Summary::CountingUnsealed {
                    unsealed,
                    validators: set.len(),
                };
                self.show(seen, RecoveryPhase::Surveying, &counting);
                let order = Directive::SealPreview {
                    ballot: intent.ballot,
                    epoch: intent.epoch,
                };
                let asked = Asked::SealPreview(intent.ballot);
                Some(Self::send(self.ask(
                    reached.iter(),
                    asked,
                    ASK_AGAIN,
                    now,
                    &order,
                )))
            }
        }
    }

    /// Continues after an operator's take-over: what a quorum of members knows determines how.
    pub(super) fn take_over(
        &mut self,
        seen: &ClusterView<'_>,
        intent: RecoveryIntent,
        set: &ValidatorSet,
        start: RegistryStart,
        now: Now,
    ) -> RecoveryStep {
        // The take-over included all ballots that were known when it was allowed: this one came later.
        if let Some((node, ballot)) = self.answers.foreign_ballot(&self.memory, set) {
            self.show_stranger(seen, &Summary::UnknownBallot { node, ballot });
            return RecoveryStep::Rest;
        }
        if let Some(step) = self.extend_to_planned(seen, intent) {
            return step;
        }
        let lacking = Self::concerned(seen, &intent)
            .map(|set| (self.answers.met(set, start).len(), set))
            .find(|(met, set)| *met < set.quorum());
        // Asked again by each start that continues the recovery: the draft that must not be missed is known
        // to the quorum, not to the store.
        if let Some((met, set)) = lacking.filter(|_| !intent.forced) {
            let waits = Summary::TakingOver {
                epoch: set.epoch(),
                met,
                validators: set.len(),
                needed: set.quorum(),
            };
            self.show(seen, RecoveryPhase::Waiting, &waits);
            return RecoveryStep::Rest;
        }
        let sealed = |member: &Member| {
            let key = &member.public_key;
            self.answers
                .is_sealed(&self.memory, key, seen.epochs.in_force)
        };
        if !intent.sealing {
            let ledger = &self.memory.ledger;
            let sealed = set.members().iter().any(sealed);
            let next = match sealed {
                true => ledger.with(RecoveryIntent {
                    sealing: true,
                    ..intent
                }),
                false => ledger.closed(),
            };
            return RecoveryStep::Write {
                change: RecoveryWrite::Ledger(next),
                milestone: Milestone::TakenOver { sealed },
            };
        }
        if let Some(step) = self.unsealed_quorum(seen, intent, set, now) {
            return step;
        }
        self.seal(seen, intent, now)
    }

    /// Returns the sets that may have votes or drafts of their own: the one in force, and the planned ones to be
    /// sealed with it.
    pub(super) fn concerned<'s>(
        seen: &ClusterView<'s>,
        intent: &RecoveryIntent,
    ) -> impl Iterator<Item = &'s ValidatorSet> + use<'s> {
        let (sets, in_force) = (seen.epochs.sets, seen.epochs.in_force);
        let first = seen.epochs.first_planned.unwrap_or(intent.epoch);
        let planned = (intent.epoch > in_force)
            .then(|| sets.range(first.min(intent.epoch)..=intent.epoch))
            .into_iter()
            .flatten();
        sets.get(&in_force)
            .into_iter()
            .chain(planned.map(|(_, set)| set))
    }
}
