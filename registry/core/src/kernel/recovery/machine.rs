//! The state machine of a recovery: determines the next step.

use std::collections::BTreeMap;

use axolotl_common::{
    Epoch, EpochRecord, Hash, Height, NodeId, PublicKey, SignedRecord, ValidatorSet,
    membership::Member,
    owners::Ownership,
    recovery::{Ballot, RegistryStart, min_survivors},
    registry_api::{Directive, Notice, RecoveryAnswer, RecoveryPhase},
};

use super::{
    Advice, ClusterView, Epochs, MEET_AGAIN, REPORT_SHOWN, RecoveryStep, RecoveryWrite,
    answers::{AnswerFault, Answers},
    draft::{self, Reached},
    lease::Lease,
    report::Summary,
    shown::Shown,
};
use crate::{
    Now, mutant,
    types::{
        milestone::{Milestone, Opening},
        rate::Bucket,
        reason::Fence,
        recovery_state::{BallotState, DurableRecoveryState, RecoveryIntent, StoreProvenance},
        timings::Timings,
    },
};

/// The last directive to a node, so that it is not repeated at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    SealPreview(Ballot),
    Seal(Ballot),
    Stage(Ballot),
}

/// The current draft.
#[derive(Clone, Debug)]
pub(super) struct Draft {
    pub(super) ballot: Ballot,
    pub(super) record: EpochRecord,
    pub(super) hash: Hash,
    pub(super) holders: Vec<PublicKey>,
    pub(super) acknowledged: usize,
    /// When the last acknowledgement came, or the draft was made.
    pub(super) progress: Now,
}

/// Probes that reports may cause in a second. Each costs every node two of the twenty calls that it may make in that time.
const PROBES_PER_SECOND: f64 = 1.0;
/// The same at once: validators notice a stall together.
const PROBE_BURST: f64 = 8.0;

/// A registry's state in recoveries: the stored part, and the part that is lost in a crash.
#[derive(Clone, Debug)]
pub struct Recovery {
    pub(super) memory: DurableRecoveryState,
    pub(super) timings: Timings,
    pub(super) answers: Answers,
    /// Since when each node is reachable, and through which stream.
    pub(super) reach: BTreeMap<PublicKey, (u64, Now)>,
    pub(super) asked: BTreeMap<PublicKey, (Asked, Now)>,
    /// When each node was reminded of this start.
    reminded: BTreeMap<PublicKey, Now>,
    /// Whether this start took over from another registry.
    took_over: bool,
    pub(super) lease: Lease,
    /// Whether the lease proves anything; one that is local to a machine does only while all validators run there.
    pub(super) lease_counts: bool,
    pub(super) lost_since: Option<Now>,
    pub(super) sealing_since: Option<Now>,
    pub(super) draft: Option<Draft>,
    /// The height that is not decided according to the last report, and the time of that report.
    pub(super) reported: Option<(Height, Now)>,
    /// Probes that reports may still cause.
    probes: Bucket,
    pub(super) shown: Option<Shown>,
    /// Whether the last step found that the survivors lack a final block.
    pub(super) lacks_blocks: bool,
}

impl Recovery {
    /// Returns the recovery of a process with this store. The last start in the store is that of the process.
    pub fn new(memory: DurableRecoveryState, timings: Timings) -> Self {
        Self {
            memory,
            timings,
            answers: Answers::default(),
            reach: BTreeMap::new(),
            asked: BTreeMap::new(),
            reminded: BTreeMap::new(),
            took_over: false,
            lease: Lease::default(),
            lease_counts: true,
            lost_since: None,
            sealing_since: None,
            draft: None,
            reported: None,
            probes: Bucket::new(PROBES_PER_SECOND, PROBE_BURST),
            shown: None,
            lacks_blocks: false,
        }
    }

    /// Returns the stored part.
    pub fn memory(&self) -> &DurableRecoveryState {
        &self.memory
    }

    /// Returns this start; `None` in a store without any.
    pub(super) fn start(&self) -> Option<RegistryStart> {
        self.memory.starts.last().copied()
    }

    /// Returns what `/status` shows; `None` while a quorum is alive.
    pub fn shown(&self) -> Option<&Shown> {
        self.shown.as_ref()
    }

    /// Whether the recovery decides about the validators now, not the planner.
    pub fn is_open(&self) -> bool {
        self.memory.ledger.intent.is_some()
    }

    /// Records a node's report that a block is not decided. A node that lacks a block which another one has
    /// reports a lower height: the higher one counts.
    pub fn report(&mut self, height: Height, now: Now) {
        let recent = |(_, at): &(Height, Now)| now.saturating_sub(*at) < REPORT_SHOWN;
        let known = self.reported.filter(recent).map(|(height, _)| height);
        self.reported = Some((known.unwrap_or_default().max(height), now));
    }

    /// Returns whether a report may cause a probe of all nodes now, and counts that probe.
    pub fn take_probe(&mut self, now: Now) -> bool {
        self.probes.take(now)
    }

    /// Handles the answer of `key` to a directive; the signature on the request is valid. Returns the faults
    /// of the answer.
    pub fn take(
        &mut self,
        epochs: &Epochs<'_>,
        key: PublicKey,
        answer: RecoveryAnswer,
        refusal: Option<Notice>,
        now: Now,
    ) -> Vec<AnswerFault> {
        // After any answer the node may receive the next directive.
        self.answers.take(epochs, key, answer, refusal, now)
    }

    /// Applies a change that is durable.
    pub fn apply(&mut self, change: &RecoveryWrite) {
        match change {
            RecoveryWrite::Ledger(ledger) => self.take_ledger(ledger.clone()),
            RecoveryWrite::Statement(signed) => {
                let author = signed.statement.author;
                self.memory.statements.insert(author, (**signed).clone());
            }
            RecoveryWrite::Record { .. } => self.take_ledger(self.memory.ledger.closed()),
            RecoveryWrite::Adopt(_) | RecoveryWrite::Carried(_) | RecoveryWrite::Propose { .. } => {
            }
        }
    }

    /// Continues as a new start after an operator allowed a take-over. The new start is durable, together
    /// with those of other registries that it continues from.
    pub fn take_over_as(&mut self, starts: Vec<RegistryStart>) {
        self.memory.starts = starts;
        self.took_over = true;
    }

    /// Returns the directive that every node receives first; the node judges by it whether it accepts the rest.
    pub fn introduction(&self) -> Directive {
        Directive::Meet {
            starts: self.memory.starts.clone(),
            take_over: self.took_over,
        }
    }

    /// Introduces this start again to nodes that were notified when they connected, and whose answer was lost; and to those
    /// whose record could not be verified, since the store may have learned its predecessor meanwhile.
    fn reminders(&mut self, in_force: Epoch, now: Now) -> Vec<(PublicKey, Directive)> {
        let Some(start) = self.start() else {
            return Vec::new();
        };
        let met = |key: &PublicKey| self.answers.of(key).and_then(|said| said.met);
        // A node that has met the start of an unknown registry refuses this one, and reports that once.
        let owes = |key: &PublicKey| {
            met(key).is_none_or(|met| met != start && self.memory.starts.contains(&met))
                || self.answers.unverified(key, in_force).is_some()
                || self
                    .answers
                    .of(key)
                    .is_some_and(|said| said.of_other_owners > Some(in_force))
        };
        let due = |key: &PublicKey, since: Now| {
            let last = self.reminded.get(key);
            now.saturating_sub(last.map_or(since, |last| since.max(*last))) >= MEET_AGAIN
        };
        let keys = self.reach.iter();
        let keys: Vec<PublicKey> = keys
            .filter(|(key, (_, since))| owes(key) && due(key, *since))
            .map(|(key, _)| *key)
            .collect();
        self.reminded.extend(keys.iter().map(|key| (*key, now)));
        let orders = keys.into_iter().map(|key| (key, self.introduction()));
        orders.collect()
    }

    fn take_ledger(&mut self, ledger: BallotState) {
        let ballot =
            |ledger: &BallotState| ledger.intent.map(|intent| (intent.ballot, intent.sealing));
        if ballot(&self.memory.ledger) != ballot(&ledger) {
            self.draft = None;
            self.sealing_since = None;
        }
        self.memory.ledger = ledger;
    }

    /// Returns the next step.
    pub fn step(&mut self, seen: &ClusterView<'_>, now: Now) -> RecoveryStep {
        self.note(seen, now);
        (self.shown, self.lacks_blocks) = (None, false);
        if let Some(record) = self.answers.learned(&seen.epochs) {
            let epoch = record.record.number;
            return RecoveryStep::Write {
                change: RecoveryWrite::Adopt(Box::new(record)),
                milestone: Milestone::RecordAdopted { epoch },
            };
        }
        let step = match self.locked(seen).cloned() {
            Some(locked) => self.advance_locked(seen, locked, now),
            None => self.advance(seen, now),
        };
        // Until the validators have had the time to report, whatever seems to be missing may be there.
        if seen.awaits_heartbeats && self.lost_since.is_some() && !self.is_open() {
            self.show(seen, RecoveryPhase::Probing, &Summary::AwaitingHeartbeats);
        }
        let due = match step {
            RecoveryStep::Write { .. } => return step,
            RecoveryStep::Send(orders) => orders,
            RecoveryStep::Rest => Vec::new(),
        };
        // Reminders never take the place of a step: nodes without a seat can make one due at every turn.
        let mut orders = self.reminders(seen.epochs.in_force, now);
        orders.extend(due);
        match orders.is_empty() {
            true => RecoveryStep::Rest,
            false => RecoveryStep::Send(orders),
        }
    }

    /// Returns the planned record in the block that the open recovery would adopt from the reachable validators.
    pub(super) fn locked(&self, seen: &ClusterView<'_>) -> Option<&SignedRecord> {
        if !self.is_open() || mutant!(LockedRecordIgnored) {
            return None;
        }
        let members = seen.epochs.governing()?.members().iter();
        let keys = members.map(|member| &member.public_key);
        self.answers
            .locked(keys.filter(|key| self.reach.contains_key(key)))
    }

    /// Returns the members of the planned record on which survivors are locked; none without such a record.
    pub fn locked_members(&self, seen: &ClusterView<'_>) -> Vec<PublicKey> {
        let members = self
            .locked(seen)
            .into_iter()
            .flat_map(|signed| &signed.record.members);
        members.map(|member| member.public_key).collect()
    }

    /// Returns the next step while survivors are locked on a block with a planned record, which a thief or a lost store may have
    /// signed. The record counts as one in flight. It is stored only once the acknowledgements prove that the block carries it.
    fn advance_locked(
        &mut self,
        seen: &ClusterView<'_>,
        locked: SignedRecord,
        now: Now,
    ) -> RecoveryStep {
        let (stored, epoch) = (seen.epochs, locked.record.number);
        let Some(sets) = stored.sets_with(&locked) else {
            return self.advance(seen, now);
        };
        let epochs = Epochs {
            sets: &sets,
            planned: stored.planned.max(Some(epoch)),
            first_planned: Some(stored.first_planned.unwrap_or(epoch).min(epoch)),
            ..stored
        };
        let seen = ClusterView {
            epochs,
            ..seen.clone()
        };
        match self.advance(&seen, now) {
            RecoveryStep::Write {
                change: RecoveryWrite::Record { draft, .. },
                ..
            } if stored.set_of(draft.succeeds).is_none() => RecoveryStep::Write {
                change: RecoveryWrite::Carried(Box::new(locked)),
                milestone: Milestone::RecordAdopted { epoch },
            },
            step => step,
        }
    }

    /// Returns the next step of the recovery itself.
    fn advance(&mut self, seen: &ClusterView<'_>, now: Now) -> RecoveryStep {
        if let Some(fence) = &seen.fence {
            let is_halted = seen
                .epochs
                .governing()
                .is_some_and(|set| self.alive(seen, set) < set.quorum());
            if self.is_open() || (is_halted && fence.needs_restore()) {
                self.show(
                    seen,
                    RecoveryPhase::Waiting,
                    &Summary::Fenced(fence.clone()),
                );
            }
            if fence.needs_restore() {
                self.advise(Advice::Restore {
                    platform: seen.platform,
                });
            }
            return RecoveryStep::Rest;
        }
        if let Some(epoch) = seen.epochs.signed {
            let signed = Summary::RecordSigned { epoch };
            self.show(seen, RecoveryPhase::Recorded, &signed);
            return RecoveryStep::Rest;
        }
        let Some((set, start)) = seen.epochs.governing().zip(self.start()) else {
            return RecoveryStep::Rest;
        };
        if let Some(step) = self.tidy(seen) {
            return step;
        }
        if let Some(why) = self.refused(set) {
            self.show_stranger(seen, &Summary::Fenced(why));
            return RecoveryStep::Rest;
        }
        if self.memory.ledger.provenance.is_unconfirmed() {
            return self.await_take_over(seen, set, start);
        }
        match self.memory.ledger.intent {
            Some(intent) if intent.ballot.start != start => {
                self.open(intent, start, Opening::Resumed)
            }
            Some(intent) if !self.is_named(intent.ballot) => self.await_lease(seen),
            Some(intent) if intent.take_over => self.take_over(seen, intent, set, start, now),
            Some(intent) => self.attempt(seen, intent, set, now),
            None => self.idle(seen, set, start, now),
        }
    }

    /// Returns the step of a store that was restored or adopted.
    fn await_take_over(
        &mut self,
        seen: &ClusterView<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
    ) -> RecoveryStep {
        let ledger = &self.memory.ledger;
        if ledger.provenance == StoreProvenance::Adopted
            && self.answers.met(set, start).len() >= set.quorum()
        {
            return RecoveryStep::Write {
                change: RecoveryWrite::Ledger(BallotState {
                    provenance: StoreProvenance::Own,
                    ..ledger.clone()
                }),
                milestone: Milestone::TakenOver { sealed: false },
            };
        }
        self.show_stranger(seen, &Summary::Fenced(Fence::TakeOverNeeded));
        RecoveryStep::Rest
    }

    /// Records since when nodes are reachable.
    fn note(&mut self, seen: &ClusterView<'_>, now: Now) {
        let stream = |key: &PublicKey| {
            let facts = seen.nodes.get(key)?;
            facts.is_reachable().then_some(facts.stream)
        };
        self.reach
            .retain(|key, (known, _)| stream(key) == Some(*known));
        for (key, facts) in seen.nodes.iter().filter(|(_, facts)| facts.is_reachable()) {
            self.reach.entry(*key).or_insert((facts.stream, now));
        }
        self.reminded.retain(|key, _| self.reach.contains_key(key));
        let sets = seen.epochs.sets.range(seen.epochs.in_force..);
        let sets: Vec<&ValidatorSet> = sets.map(|(_, set)| set).collect();
        self.answers
            .retain(|key| seen.nodes.contains_key(key) || sets.iter().any(|set| set.contains(key)));
    }

    /// Completes earlier attempts.
    fn tidy(&self, seen: &ClusterView<'_>) -> Option<RecoveryStep> {
        let ledger = &self.memory.ledger;
        let in_force = seen.epochs.in_force;
        let write = |ledger: BallotState, milestone| RecoveryStep::Write {
            change: RecoveryWrite::Ledger(ledger),
            milestone,
        };
        if ledger.heal_above.is_some_and(|sealed| in_force > sealed) {
            let healed = BallotState {
                heal_above: None,
                ..ledger.clone()
            };
            return Some(write(healed, Milestone::Healed { epoch: in_force }));
        }
        let over = ledger.intent.is_some_and(|intent| in_force > intent.epoch);
        over.then(|| write(ledger.closed(), Milestone::Over { epoch: in_force }))
    }

    /// Returns why this registry must not act by itself: more members than may lie have met a registry that
    /// this store does not know.
    pub fn refused(&self, set: &ValidatorSet) -> Option<Fence> {
        let enough = set.rule().byzantine_faults(set.len()) + 1;
        let by: Vec<(NodeId, u64)> = self
            .answers
            .refusing(&self.memory, set)
            .map(|(label, start)| (label.clone(), start.counter))
            .collect();
        (by.len() >= enough).then_some(Fence::Refused { by })
    }

    /// Returns why this start must not recover by itself, if so.
    pub(super) fn is_unmet(&self, set: &ValidatorSet, start: RegistryStart) -> Option<Summary> {
        if let Some((node, ballot)) = self.answers.foreign_ballot(&self.memory, set) {
            return Some(Summary::UnknownBallot { node, ballot });
        }
        if self.lease_counts
            && let Lease::Names(_) = self.lease
        {
            return self.newer_store();
        }
        let (met, needed) = (self.answers.met(set, start).len(), set.quorum());
        (met < needed && !mutant!(UnmetStart)).then_some(Summary::Unmet {
            met,
            validators: set.len(),
            needed,
        })
    }

    /// Returns the members that are expected to vote and not known to be sealed.
    pub(super) fn alive(&self, seen: &ClusterView<'_>, set: &ValidatorSet) -> usize {
        let keys = set.members().iter().map(|member| member.public_key);
        keys.filter(|key| seen.nodes.get(key).is_some_and(|facts| facts.live))
            .filter(|key| !self.answers.is_sealed(&self.memory, key, set.epoch()))
            .count()
    }

    /// Returns the step that stores an attempt under the next ballot of this start.
    pub(super) fn open(
        &self,
        intent: RecoveryIntent,
        start: RegistryStart,
        why: Opening,
    ) -> RecoveryStep {
        let ballot = self.memory.ledger.next(start);
        let intent = RecoveryIntent { ballot, ..intent };
        RecoveryStep::Write {
            change: RecoveryWrite::Ledger(self.memory.ledger.with(intent)),
            milestone: Milestone::BallotOpened {
                ballot,
                epoch: intent.epoch,
                why,
            },
        }
    }

    /// Returns the next step while no recovery is under way.
    fn idle(
        &mut self,
        seen: &ClusterView<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
        now: Now,
    ) -> RecoveryStep {
        if self.alive(seen, set) >= set.quorum() {
            self.lost_since = None;
            // A change of the owners may wait for days, and must not keep a sealed validator from voting.
            let shares = |set: &ValidatorSet| set.ownership().map(Ownership::shares);
            let is_proposal = |epoch| {
                seen.epochs
                    .sets
                    .get(&epoch)
                    .is_some_and(|next| shares(next) != shares(set))
            };
            if self.memory.ledger.heal_above.is_some()
                && seen.epochs.planned.is_none_or(is_proposal)
            {
                return RecoveryStep::Write {
                    change: RecoveryWrite::Propose {
                        members: set.members().to_vec(),
                    },
                    milestone: Milestone::Renumbered,
                };
            }
            let stands = |(height, at): (Height, Now)| {
                let came = seen.nodes.values().any(|facts| facts.height >= height);
                now.saturating_sub(at) < REPORT_SHOWN && !came
            };
            if self.reported.is_some_and(stands) {
                self.show(seen, RecoveryPhase::Probing, &Summary::NoBlocks);
            }
            // The way out is a take-over, for which a quorum must answer: now it does.
            if let Some(why) = self.newer_store() {
                self.show_stranger(seen, &why);
            }
            return RecoveryStep::Rest;
        }
        let since = *self.lost_since.get_or_insert(now);
        let due = since + self.timings.probe_for;
        if (now < due || seen.awaits_restarts) && !seen.exits_proven {
            self.show(seen, RecoveryPhase::Probing, &Summary::QuorumMissing);
            return RecoveryStep::Rest;
        }
        if self.show_unfit(seen, set) {
            return RecoveryStep::Rest;
        }
        if self.present(seen, set) == 0 {
            self.show(seen, RecoveryPhase::Waiting, &Summary::NobodyAnswers);
            return RecoveryStep::Rest;
        }
        if let Some(why) = self.is_unmet(set, start) {
            self.show_stranger(seen, &why);
            return RecoveryStep::Rest;
        }
        if let Some(why) = self.too_few(seen, set) {
            self.show_missing(seen, &why);
            return RecoveryStep::Rest;
        }
        let intent = RecoveryIntent {
            ballot: self.memory.ledger.next(start),
            epoch: seen.epochs.planned.unwrap_or(seen.epochs.in_force),
            sealing: false,
            asking: false,
            consent: false,
            forced: false,
            take_over: false,
        };
        self.open(intent, start, Opening::QuorumLost)
    }

    /// Returns what would keep an automatic recovery from completing, if every reachable validator sealed. It changes nothing, so
    /// `seen` may be hypothetical.
    pub fn rehearse(&self, seen: &ClusterView<'_>) -> Option<Summary> {
        let (set, start) = seen.epochs.governing().zip(self.start())?;
        let reachable = seen.nodes.iter().filter(|(_, facts)| facts.is_reachable());
        let reached: Reached = reachable.map(|(key, _)| *key).collect();
        let lacking = || {
            let lack =
                draft::successors(seen, set, &reached, &reached, min_survivors(set)).err()?;
            let vetoes = Vec::new();
            (!mutant!(SparesNotCounted)).then_some(Summary::Lacking { lack, vetoes })
        };
        self.too_few(seen, set)
            .or_else(|| self.is_unmet(set, start))
            .or_else(lacking)
    }

    /// Returns who is missing before a recovery can proceed.
    pub(super) fn too_few(&self, seen: &ClusterView<'_>, set: &ValidatorSet) -> Option<Summary> {
        let (here, gone): (Vec<&Member>, Vec<&Member>) = set
            .members()
            .iter()
            .partition(|member| self.is_present(seen, set, &member.public_key));
        let needed = min_survivors(set).max(seen.trust.required_survivors(set.rule(), set.len()));
        let missing = needed.saturating_sub(here.len());
        (missing > 0).then(|| Summary::TooFew {
            missing,
            // An unfit validator runs already, and is no survivor.
            absent: gone
                .iter()
                .map(|m| m.node_id.clone())
                .filter(|label| !seen.unfit.contains(label))
                .collect(),
        })
    }

    /// Whether the current draft gives this key a seat.
    pub(crate) fn is_drafted(&self, key: &PublicKey) -> bool {
        let mut members = self.draft.iter().flat_map(|draft| &draft.record.members);
        members.any(|member| member.public_key == *key)
    }

    /// Returns the epoch up to which the current recovery seals.
    pub fn sealing(&self) -> Option<Epoch> {
        let intent = self.memory.ledger.intent.filter(|intent| intent.sealing)?;
        Some(intent.epoch)
    }
}
