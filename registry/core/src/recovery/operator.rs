//! Operators' decisions about a recovery: what they allow, and when they are refused.

use std::collections::BTreeSet;

use axolotl_common::{
    Decision, Epoch, ValidatorSet,
    membership::Member,
    recovery::{RegistryStart, StartId, fewest_survivors},
    registry_api::RecoverRequest,
};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use super::{Facts, Intent, Ledger, Milestone, Recovery, Seen};
use crate::reason::Fence;

/// Why an operator's decision about a recovery is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames, thiserror::Error)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Refused {
    /// The request asks for neither decision, or for both.
    #[error("ask for one thing: either \"accept_data_loss\":true or \"take_over\":true")]
    OneThing,
    /// The genesis is not formed, so there is nothing to recover.
    #[error("there is no chain yet")]
    NoChain,
    /// The request names another epoch than the one in force.
    #[error(
        "epoch {in_force} is in force, not {named}; GET /status says which has lost its quorum"
    )]
    Epoch {
        /// Epoch in the request.
        named: Epoch,
        /// Epoch in force.
        in_force: Epoch,
    },
    /// A signed record is not in force yet.
    #[error("epoch {epoch} is signed already, and sent to every node")]
    RecordSigned {
        /// Epoch of the record.
        epoch: Epoch,
    },
    /// The chain is not lost: a quorum is alive and unsealed.
    #[error(
        "{alive} of {n} validators are alive and unsealed, {quorum} make a quorum: the chain needs no \
         recovery"
    )]
    QuorumLives {
        /// Validators that are alive and unsealed.
        alive: usize,
        /// Validators.
        n: usize,
        /// Quorum of the epoch.
        quorum: usize,
    },
    /// The recovery runs by itself, and safely.
    #[error(
        "{survivors} of {n} validators can be reached and {needed} are needed: the recovery runs by \
         itself, and loses nothing"
    )]
    ConditionHolds {
        /// Validators that can be reached.
        survivors: usize,
        /// Validators.
        n: usize,
        /// Survivors needed.
        needed: usize,
    },
    /// The genesis names offline keys, and too few of their holders accepted the loss.
    #[error(
        "a loss of data in epoch {epoch} needs the approvals of the offline keys that the genesis names; their \
         holders make them with: axolotl authority accept-loss --epoch {epoch}"
    )]
    NotApproved {
        /// The epoch that lost its quorum.
        epoch: Epoch,
    },
    /// No validator is left to continue with.
    #[error(
        "none of the {n} validators can be reached: somebody must be there to go on with; without their data, \
         continue from a snapshot"
    )]
    NobodyReached {
        /// Validators.
        n: usize,
    },
    /// The nodes do not refuse this registry.
    #[error("this registry is refused by nobody: there is nothing to take over")]
    NotRefused,
    /// Too few members have answered.
    #[error(
        "a take-over needs the answers of {needed} of {n} validators and has {have}: so many share one \
         with every recovery before; bring more of them back, or accept a loss of data"
    )]
    TooFewAnswer {
        /// Validators that have answered.
        have: usize,
        /// Validators.
        n: usize,
        /// Answers needed.
        needed: usize,
    },
    /// The registry must not act now. The fence provides the code.
    #[error("{0}")]
    #[serde(untagged)]
    #[strum(transparent)]
    Fenced(Fence),
}

/// The start of what an operator decided. All of it must be durable at once, before anything is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// Starts to be added to the list, the last one being that of this process; empty when the start does not
    /// change.
    pub starts: Vec<RegistryStart>,
    /// Intent and ballots.
    pub ledger: Ledger,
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
        seen: &Seen<'_>,
        request: &RecoverRequest,
        fresh: StartId,
    ) -> Result<Granted, Refused> {
        if request.accept_data_loss == request.take_over {
            return Err(Refused::OneThing);
        }
        let (set, start) = seen
            .epochs
            .governing()
            .zip(self.start())
            .ok_or(Refused::NoChain)?;
        let in_force = set.epoch();
        if request.epoch != in_force {
            let named = request.epoch;
            return Err(Refused::Epoch { named, in_force });
        }
        if let Some(epoch) = seen.epochs.signed {
            return Err(Refused::RecordSigned { epoch });
        }
        // A store that is older than the chain cannot continue it, no matter who allows it.
        if let Some(fence) = &seen.fence {
            return Err(Refused::Fenced(fence.clone()));
        }
        if request.take_over {
            return self.grant_take_over(seen, set, start, fresh);
        }
        let mut granted = self.grant_loss(seen, set, start, fresh)?;
        let forced = granted.ledger.intent.is_some_and(|intent| intent.forced);
        if forced {
            let (epochs, approvals) = (&seen.epochs, &request.approvals);
            let decision = Decision::DataLoss { epoch: in_force };
            let approved = epochs
                .authorities
                .approve(&epochs.chain, &decision, approvals);
            if approved == Some(false) {
                return Err(Refused::NotApproved { epoch: in_force });
            }
            // One of each holder: with more, nodes would take the record for a padded one.
            let holders = epochs
                .authorities
                .offline
                .iter()
                .flat_map(|offline| &offline.keys);
            let valid = holders.filter_map(|key| {
                approvals
                    .iter()
                    .find(|a| a.key == *key && a.verify(&epochs.chain, &decision))
            });
            granted.ledger.approvals = valid.copied().collect();
        }
        Ok(granted)
    }

    fn is_stranger(&self, set: &ValidatorSet, start: RegistryStart) -> bool {
        let going_on = self.memory.ledger.intent.is_some();
        let foreign = self.answers.foreign_ballot(&self.memory, set).is_some();
        self.answers.refusing(&self.memory, set).next().is_some()
            || foreign
            || self.newer_store().is_some()
            || (self.is_unmet(set, start).is_some() && !going_on)
    }

    fn grant_take_over(
        &self,
        seen: &Seen<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
        fresh: StartId,
    ) -> Result<Granted, Refused> {
        if !self.is_stranger(set, start) {
            return Err(Refused::NotRefused);
        }
        let answers = |member: &&Member| {
            let said = self.answers.of(&member.public_key);
            self.reach.contains_key(&member.public_key) && said.is_some_and(|s| s.met.is_some())
        };
        let blank = self.blank(seen, start);
        let intent = Intent {
            epoch: seen.epochs.planned.unwrap_or_default().max(blank.epoch),
            ..blank
        };
        let answering = |set: &ValidatorSet| set.members().iter().filter(answers).count();
        for set in Self::concerned(seen, &intent) {
            let (have, n, needed) = (answering(set), set.len(), set.quorum());
            if have < needed {
                return Err(Refused::TooFewAnswer { have, n, needed });
            }
        }
        let granted = Milestone::TakeOverGranted {
            answering: answering(set),
            validators: set.len(),
        };
        Ok(self.as_new_start(
            seen,
            Intent {
                take_over: true,
                ..intent
            },
            fresh,
            granted,
        ))
    }

    fn grant_loss(
        &self,
        seen: &Seen<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
        fresh: StartId,
    ) -> Result<Granted, Refused> {
        let (n, quorum) = (set.len(), set.quorum());
        let alive = self.alive(seen, set);
        if alive >= quorum {
            return Err(Refused::QuorumLives { alive, n, quorum });
        }
        let reached = |member: &&Member| {
            let facts = seen.nodes.get(&member.public_key);
            facts.is_some_and(Facts::is_reachable)
        };
        if !set.members().iter().any(|member| reached(&member)) {
            return Err(Refused::NobodyReached { n });
        }
        let survivors = self.present(seen, set);
        let needed = fewest_survivors(set);
        let stranger = self.is_stranger(set, start);
        let accepted = Milestone::LossAccepted {
            survivors,
            validators: n,
            needed,
            contested: stranger,
        };
        let intent = self.blank(seen, start);
        if stranger {
            let intent = Intent {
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
            || self.locked(seen).is_some_and(|signed| {
                let planned = ValidatorSet::new(&seen.epochs.chain, &signed.record, set.rule());
                self.present(seen, &planned) < fewest_survivors(&planned)
            });
        if self.too_few(seen, set).is_none() && !is_stuck {
            return Err(Refused::ConditionHolds {
                survivors,
                n,
                needed,
            });
        }
        let consent = survivors >= needed && !is_stuck;
        let intent = Intent {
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
    fn blank(&self, seen: &Seen<'_>, start: RegistryStart) -> Intent {
        let ledger = &self.memory.ledger;
        let epochs = &seen.epochs;
        ledger.intent.unwrap_or(Intent {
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
        seen: &Seen<'_>,
        intent: Intent,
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
        for ballot in ballots {
            ledger.note(ballot);
        }
        let intent = Intent {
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
