//! Operators' decisions about a recovery: what they allow, and when they are refused.

use std::collections::BTreeSet;

use axolotl_common::{
    Decision, ValidatorSet,
    membership::Member,
    recovery::{RegistryStart, StartId, min_survivors},
    registry_api::RecoverRequest,
};

use super::{ClusterView, NodeView, machine::Recovery};
use crate::types::{
    milestone::Milestone,
    recovery_state::{BallotState, RecoveryIntent, StoreProvenance},
    refusal::RecoveryRefusal,
};

/// The start of what an operator decided. All of it must be durable at once, before anything is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// Starts to be added to the list, the last one being that of this process; empty when the start does not
    /// change.
    pub starts: Vec<RegistryStart>,
    /// Intent and ballots.
    pub ledger: BallotState,
    /// What the decision is reported as.
    pub milestone: Milestone,
}

impl Recovery {
    /// Judges `POST /recover`. `fresh` names a new start, should one be needed.
    ///
    /// # Errors
    /// Returns why the decision is refused.
    pub fn grant(
        &self,
        seen: &ClusterView<'_>,
        request: &RecoverRequest,
        fresh: StartId,
    ) -> Result<Granted, RecoveryRefusal> {
        if request.accept_data_loss == request.take_over {
            return Err(RecoveryRefusal::OneThing);
        }
        let (set, start) = seen
            .epochs
            .governing()
            .zip(self.start())
            .ok_or(RecoveryRefusal::NoChain)?;
        let in_force = set.epoch();
        if request.epoch != in_force {
            let named = request.epoch;
            return Err(RecoveryRefusal::Epoch { named, in_force });
        }
        if let Some(epoch) = seen.epochs.signed {
            return Err(RecoveryRefusal::RecordSigned { epoch });
        }
        // A store that is older than the chain cannot continue it, no matter who allows it.
        if let Some(fence) = &seen.fence {
            return Err(RecoveryRefusal::Fenced(fence.clone()));
        }
        if request.take_over {
            return self.grant_take_over(seen, set, start, fresh);
        }
        let mut granted = self.grant_loss(seen, set, start, fresh)?;
        let forced = granted.ledger.intent.is_some_and(|intent| intent.forced);
        if forced {
            let (epochs, approvals) = (&seen.epochs, &request.approvals);
            let decision = Decision::DataLoss { epoch: in_force };
            if !epochs
                .authorities
                .accepts_loss(&epochs.chain, set, approvals)
            {
                return Err(RecoveryRefusal::NotApproved {
                    epoch: in_force,
                    timeline: None,
                });
            }
            // One of each holder and owner: with more, nodes would take the record for a padded one.
            let offline = epochs
                .authorities
                .offline_keys
                .iter()
                .flat_map(|offline| &offline.keys);
            let owners = set.ownership().into_iter().flat_map(|owned| &owned.owners);
            let holders = offline.chain(owners.map(|owner| &owner.key));
            let valid = holders.filter_map(|key| {
                approvals
                    .iter()
                    .find(|a| a.key == *key && a.verify(&epochs.chain, &decision))
            });
            granted.ledger.approvals = valid.copied().collect();
        }
        Ok(granted)
    }

    /// Checks that the offline keys, if there are any, have appointed an authority of this `generation` after the one that
    /// the validators obey.
    ///
    /// # Errors
    /// [`RecoveryRefusal::NotAppointed`].
    pub fn check_appointed(
        &self,
        seen: &ClusterView<'_>,
        generation: u64,
    ) -> Result<(), RecoveryRefusal> {
        let Some(set) = seen
            .epochs
            .governing()
            .filter(|_| seen.epochs.authorities.offline_keys.is_some())
        else {
            return Ok(());
        };
        let answers = set
            .members()
            .iter()
            .filter_map(|member| self.answers.of(&member.public_key));
        let refusing = answers.filter(|said| {
            said.met
                .is_some_and(|met| !self.memory.starts.contains(&met))
        });
        let mut obeyed: Vec<u64> = refusing.map(|said| said.generation).collect();
        obeyed.sort_unstable();
        // Liars must not be able to demand a generation that nobody can exceed.
        let liars = set.rule().byzantine_faults(set.len());
        let last = obeyed.into_iter().rev().nth(liars).unwrap_or_default();
        match generation > last {
            true => Ok(()),
            false => Err(RecoveryRefusal::NotAppointed {
                generation: last.saturating_add(1),
            }),
        }
    }

    fn is_stranger(&self, set: &ValidatorSet, start: RegistryStart) -> bool {
        let going_on = self.memory.ledger.intent.is_some();
        let foreign = self.answers.foreign_ballot(&self.memory, set).is_some();
        self.answers.refusing(&self.memory, set).next().is_some()
            || foreign
            || self.memory.ledger.provenance.is_unconfirmed()
            || self.newer_store().is_some()
            || (self.is_unmet(set, start).is_some() && !going_on)
    }

    fn grant_take_over(
        &self,
        seen: &ClusterView<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
        fresh: StartId,
    ) -> Result<Granted, RecoveryRefusal> {
        if !self.is_stranger(set, start) {
            return Err(RecoveryRefusal::NotRefused);
        }
        let answers = |member: &&Member| {
            let said = self.answers.of(&member.public_key);
            self.reach.contains_key(&member.public_key) && said.is_some_and(|s| s.met.is_some())
        };
        let blank = self.blank(seen, start);
        let intent = RecoveryIntent {
            epoch: seen.epochs.planned.unwrap_or_default().max(blank.epoch),
            ..blank
        };
        let answering = |set: &ValidatorSet| set.members().iter().filter(answers).count();
        for set in Self::concerned(seen, &intent) {
            let (have, n, needed) = (answering(set), set.len(), set.quorum());
            if have < needed {
                return Err(RecoveryRefusal::TooFewAnswer { have, n, needed });
            }
        }
        let granted = Milestone::TakeOverGranted {
            answering: answering(set),
            validators: set.len(),
        };
        Ok(self.as_new_start(
            seen,
            RecoveryIntent {
                take_over: true,
                ..intent
            },
            fresh,
            granted,
        ))
    }

    fn grant_loss(
        &self,
        seen: &ClusterView<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
        fresh: StartId,
    ) -> Result<Granted, RecoveryRefusal> {
        let (n, quorum) = (set.len(), set.quorum());
        let alive = self.alive(seen, set);
        if alive >= quorum {
            return Err(RecoveryRefusal::QuorumLives { alive, n, quorum });
        }
        let reached = |member: &&Member| {
            let facts = seen.nodes.get(&member.public_key);
            facts.is_some_and(NodeView::is_reachable)
        };
        if !set.members().iter().any(|member| reached(&member)) {
            return Err(RecoveryRefusal::NobodyReached { n });
        }
        let survivors = self.present(seen, set);
        let needed = min_survivors(set);
        let stranger = self.is_stranger(set, start);
        let accepted = Milestone::LossAccepted {
            survivors,
            validators: n,
            needed,
            contested: stranger,
        };
        let intent = self.blank(seen, start);
        if stranger {
            let intent = RecoveryIntent {
                take_over: true,
                forced: true,
                sealing: true,
                ..intent
            };
            return Ok(self.as_new_start(seen, intent, fresh, accepted));
        }
        // A take-over continues with the draft that an earlier registry staged; where that cannot be
        // completed, accepting a loss of data is the only way. The same holds if too few members of a locked record survive.
        let is_stuck = intent.take_over
            || self.lacks_blocks
            || self
                .answers
                .highest_staged(|draft| seen.epochs.binds(draft))
                .is_some()
            || self.locked(seen).is_some_and(|signed| {
                let planned = ValidatorSet::new(&seen.epochs.chain, &signed.record, set.rule());
                self.present(seen, &planned) < min_survivors(&planned)
            });
        if self.too_few(seen, set).is_none() && !is_stuck {
            return Err(RecoveryRefusal::ConditionHolds {
                survivors,
                n,
                needed,
            });
        }
        let consent = survivors >= needed && !is_stuck;
        let intent = RecoveryIntent {
            ballot: self.memory.ledger.next(start),
            consent,
            forced: !consent,
            sealing: !consent || intent.sealing,
            ..intent
        };
        let milestone = match consent {
            true => Milestone::SurvivorsTrusted { survivors, needed },
            false => accepted,
        };
        Ok(Granted {
            starts: Vec::new(),
            ledger: self.memory.ledger.with(intent),
            milestone,
        })
    }

    /// Returns the intent under way, or a new one.
    fn blank(&self, seen: &ClusterView<'_>, start: RegistryStart) -> RecoveryIntent {
        let ledger = &self.memory.ledger;
        let epochs = &seen.epochs;
        ledger.intent.unwrap_or(RecoveryIntent {
            ballot: ledger.next(start),
            epoch: epochs.planned.unwrap_or(epochs.in_force),
            sealing: false,
            asking: false,
            consent: false,
            forced: false,
            take_over: false,
        })
    }

    /// Returns an intent of a new start of this process. The counter of that start is above all known ones,
    /// and its list holds all starts that nodes have met.
    fn as_new_start(
        &self,
        seen: &ClusterView<'_>,
        intent: RecoveryIntent,
        fresh: StartId,
        milestone: Milestone,
    ) -> Granted {
        let (met, ballots) = self.answers.heard_of(&seen.epochs);
        let known: BTreeSet<RegistryStart> = self.memory.starts.iter().copied().collect();
        let highest = met.iter().chain(&known).map(|start| start.counter).max();
        let start = RegistryStart {
            counter: highest.unwrap_or_default() + 1,
            id: fresh,
        };
        let mut ledger = self.memory.ledger.clone();
        (ledger.provenance, ledger.lost_writes) = (StoreProvenance::Own, false);
        for ballot in ballots {
            ledger.note(ballot);
        }
        let intent = RecoveryIntent {
            ballot: ledger.next(start),
            ..intent
        };
        Granted {
            starts: met.difference(&known).copied().chain([start]).collect(),
            ledger: ledger.with(intent),
            milestone,
        }
    }
}
