//! The state of a recovery, its inputs, and the choice of the next step.
//!
//! This file decides whether to open a recovery. `attempt` continues an open one up to the seal,
//! and `staging` from the seal to the record.

use std::collections::BTreeMap;

use axolotl_common::{
    Epoch, EpochRecord, Hash, Height, NodeId, PublicKey, SignedRecord, ValidatorSet,
    membership::Member,
    owners::Ownership,
    recovery::{Ballot, RegistryStart, min_survivors},
    registry_api::{Directive, Notice, RecoveryAnswer, RecoveryPhase, RecoveryStatus},
    sim_assert,
};

use super::{
    Advice, ClusterView, Epochs, MEET_AGAIN, REPORT_SHOWN, RecoveryStep, RecoveryWrite,
    answers::{AnswerFault, Answers},
    draft::{self, Reached},
    lease::Lease,
    report::Summary,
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

/// Kind and ballot of a directive that was sent to a node. It limits the rate of repetitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    SealPreview(Ballot),
    Seal(Ballot),
    Stage(Ballot),
}

/// The draft that nodes are being asked to stage.
#[derive(Clone, Debug)]
pub(super) struct Draft {
    /// The ballot under which the draft is staged. A draft that an earlier registry made names an
    /// older ballot in its handover.
    pub(super) ballot: Ballot,
    pub(super) record: EpochRecord,
    /// Hash of `record`, which the acknowledgements sign.
    pub(super) hash: Hash,
    /// Nodes from which the adopted block can be fetched.
    pub(super) holders: Vec<PublicKey>,
    /// The highest number of valid acknowledgements counted so far.
    pub(super) acknowledged: usize,
    /// When that number last rose, or the draft was made.
    pub(super) progress: Now,
}

/// Rate at which reports of a stalled chain may cause probes of all nodes. A probe costs every node
/// two of the twenty calls that it may make per second.
const PROBES_PER_SECOND: f64 = 1.0;
/// Probes that may be caused at once, since the validators all notice a stall at the same time.
const PROBE_BURST: f64 = 8.0;

/// The registry's recovery state: a copy of the stored part, and the part that a crash loses.
#[derive(Clone, Debug)]
pub struct Recovery {
    pub(super) memory: DurableRecoveryState,
    pub(super) timings: Timings,
    pub(super) answers: Answers,
    /// For each reachable node, the number of its control stream, and since when it has been
    /// reachable through that stream.
    pub(super) reach: BTreeMap<PublicKey, (u64, Now)>,
    /// The last directive to each node, and when it was sent.
    pub(super) asked: BTreeMap<PublicKey, (Asked, Now)>,
    /// When the introduction of this start was last repeated to each node.
    reminded: BTreeMap<PublicKey, Now>,
    /// Whether this start took over from another registry.
    took_over: bool,
    pub(super) lease: Lease,
    /// Whether the lease can prove that this store is the newest. A lease that is local to a
    /// machine can do so only while all validators run on that machine.
    pub(super) lease_counts: bool,
    /// Since when fewer than a quorum of unsealed validators have been live.
    pub(super) lost_since: Option<Now>,
    /// Since when the current ballot has been collecting statements.
    pub(super) sealing_since: Option<Now>,
    pub(super) draft: Option<Draft>,
    /// The height that nodes report as undecided, and the time of the last such report.
    pub(super) reported: Option<(Height, Now)>,
    /// Limits the rate of the probes that those reports cause.
    probes: Bucket,
    /// The status that the last step produced, without the list of events.
    pub(super) shown: Option<RecoveryStatus>,
    /// Whether the last step found that the survivors lack a final block.
    pub(super) lacks_blocks: bool,
}

impl Recovery {
    /// Creates the state of a new process. The last start in the store must be that of the process.
    pub fn new(durable: DurableRecoveryState, timings: Timings) -> Self {
        Self {
            memory: durable,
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

    /// Returns the stored part of the state.
    pub fn memory(&self) -> &DurableRecoveryState {
        &self.memory
    }

    /// Returns the start of this process; `None` if the store lists no start.
    pub(super) fn start(&self) -> Option<RegistryStart> {
        self.memory.starts.last().copied()
    }

    /// Returns what `/status` shows about recovery; `None` while there is nothing to report.
    pub fn shown(&self) -> Option<&RecoveryStatus> {
        self.shown.as_ref()
    }

    /// Returns whether a recovery is under way. It then chooses the validators, not the planner.
    pub fn is_open(&self) -> bool {
        self.memory.ledger.intent.is_some()
    }

    /// Records a node's report that `height` is not being decided. Of the recent reports the
    /// highest counts, because a node that lags reports a height that others have already decided.
    pub fn report(&mut self, height: Height, now: Now) {
        let stalled_height = match self.reported {
            Some((earlier_height, at)) if now.saturating_sub(at) < REPORT_SHOWN => {
                earlier_height.max(height)
            }
            _ => height,
        };
        self.reported = Some((stalled_height, now));
    }

    /// Returns whether a report may cause a probe of all nodes now, and if so counts that probe.
    pub fn take_probe(&mut self, now: Now) -> bool {
        self.probes.take(now)
    }

    /// Records a node's answer to a directive, and returns the faults found in it. The caller must
    /// have verified that `key` signed the request.
    pub fn take(
        &mut self,
        epochs: &Epochs<'_>,
        key: PublicKey,
        answer: RecoveryAnswer,
        refusal: Option<Notice>,
        now: Now,
    ) -> Vec<AnswerFault> {
        self.answers.take(epochs, key, answer, refusal, now)
    }

    /// Applies a change that the caller has made durable.
    pub fn apply(&mut self, change: &RecoveryWrite) {
        match change {
            RecoveryWrite::Ledger(ballots) => self.replace_ballot_state(ballots.clone()),
            RecoveryWrite::Statement(signed) => {
                let author = signed.statement.author;
                self.memory.statements.insert(author, (**signed).clone());
            }
            RecoveryWrite::Record { .. } => self.replace_ballot_state(self.memory.ledger.closed()),
            // These change only the epochs, which reach the next step through its `ClusterView`.
            RecoveryWrite::Adopt(_) | RecoveryWrite::Carried(_) | RecoveryWrite::Propose { .. } => {
            }
        }
    }

    /// Continues as a new start after an operator has allowed a takeover. `starts` must be durable.
    /// It ends with the new start, and includes those of the registries that this one replaces.
    pub fn take_over_as(&mut self, starts: Vec<RegistryStart>) {
        self.memory.starts = starts;
        self.took_over = true;
    }

    /// Returns the directive that every node receives first. From its list of starts, the node
    /// decides whether to obey this registry.
    pub fn introduction(&self) -> Directive {
        Directive::Meet {
            starts: self.memory.starts.clone(),
            take_over: self.took_over,
        }
    }

    /// Returns the introductions that are due to be repeated, and records them as sent.
    fn due_reintroductions(&mut self, in_force: Epoch, now: Now) -> Vec<(PublicKey, Directive)> {
        let Some(start) = self.start() else {
            return Vec::new();
        };

        let mut due_keys = Vec::new();
        for (key, &(_, reachable_since)) in &self.reach {
            // A node receives the first introduction when it connects.
            let introduced_at = match self.reminded.get(key) {
                Some(&repeated_at) => reachable_since.max(repeated_at),
                None => reachable_since,
            };
            if self.needs_reintroduction(key, start, in_force)
                && now.saturating_sub(introduced_at) >= MEET_AGAIN
            {
                due_keys.push(*key);
            }
        }

        self.reminded.extend(due_keys.iter().map(|key| (*key, now)));
        due_keys
            .into_iter()
            .map(|key| (key, self.introduction()))
            .collect()
    }

    /// Returns whether the registry needs another answer from this node to its introduction.
    fn needs_reintroduction(&self, key: &PublicKey, start: RegistryStart, in_force: Epoch) -> bool {
        let Some(answers) = self.answers.of(key) else {
            return true;
        };

        // The answer to the first introduction may have been lost. But a node that has accepted a
        // start unknown to this store refuses this registry, and one answer is enough to know that.
        let has_not_confirmed_start = answers
            .met
            .is_none_or(|accepted| accepted != start && self.memory.starts.contains(&accepted));

        // If the node reported a record that could not be verified, have it send the record again:
        // the store may have learned the record's predecessor since.
        has_not_confirmed_start
            || self.answers.unverified(key, in_force).is_some()
            || answers.of_other_owners > Some(in_force)
    }

    /// Replaces intent and ballots. The draft belongs to the sealing phase of one ballot, and is
    /// dropped when the ballot or the phase changes.
    fn replace_ballot_state(&mut self, ballots: BallotState) {
        let ballot_and_phase =
            |state: &BallotState| state.intent.map(|intent| (intent.ballot, intent.sealing));
        if ballot_and_phase(&self.memory.ledger) != ballot_and_phase(&ballots) {
            self.draft = None;
            self.sealing_since = None;
        }
        self.memory.ledger = ballots;
    }

    /// Returns the next step, and updates the status.
    pub fn step(&mut self, cluster: &ClusterView<'_>, now: Now) -> RecoveryStep {
        self.track_nodes(cluster, now);
        self.shown = None;
        self.lacks_blocks = false;

        // A record that the store lacks changes the epochs, on which all other decisions depend.
        if let Some(record) = self.answers.learned(&cluster.epochs) {
            let epoch = record.record.number;
            return RecoveryStep::Write {
                change: RecoveryWrite::Adopt(Box::new(record)),
                milestone: Milestone::RecordAdopted { epoch },
            };
        }

        let step = match self.locked(cluster).cloned() {
            Some(locked_record) => self.advance_with_locked_record(cluster, locked_record, now),
            None => self.advance(cluster, now),
        };

        // Do not report a lost quorum before the validators have had time to send a heartbeat.
        if cluster.awaits_heartbeats && self.lost_since.is_some() && !self.is_open() {
            self.show(
                cluster,
                RecoveryPhase::Probing,
                &Summary::AwaitingHeartbeats,
            );
        }

        let step_directives = match step {
            RecoveryStep::Write { .. } => return step,
            RecoveryStep::Send(directives) => directives,
            RecoveryStep::Rest => Vec::new(),
        };

        // Send introductions together with the step's directives, never instead of them. Nodes
        // without a seat can make an introduction due at every step, and would stall the recovery.
        let mut directives = self.due_reintroductions(cluster.epochs.in_force, now);
        directives.extend(step_directives);
        Self::send(directives)
    }

    /// Returns the planned record in the locked block that the open recovery would adopt from the
    /// reachable validators.
    pub(super) fn locked(&self, cluster: &ClusterView<'_>) -> Option<&SignedRecord> {
        if !self.is_open() || mutant!(LockedRecordIgnored) {
            return None;
        }

        let members = cluster.epochs.governing()?.members();
        let reachable_members = members
            .iter()
            .map(|member| &member.public_key)
            .filter(|key| self.reach.contains_key(key));
        self.answers.locked(reachable_members)
    }

    /// Returns the members of the planned record in the block that the open recovery would adopt.
    /// The list is empty if there is no such record.
    pub fn locked_members(&self, cluster: &ClusterView<'_>) -> Vec<PublicKey> {
        let Some(signed) = self.locked(cluster) else {
            return Vec::new();
        };
        let members = &signed.record.members;
        members.iter().map(|member| member.public_key).collect()
    }

    /// Returns the next step while survivors are locked on a block that carries a planned record.
    ///
    /// The store may lack that record, because a lost store or a thief of the authority key signed
    /// it. The recovery proceeds as if the record were pending, but stores it only once the
    /// acknowledgements prove that the block carries it.
    fn advance_with_locked_record(
        &mut self,
        cluster: &ClusterView<'_>,
        locked_record: SignedRecord,
        now: Now,
    ) -> RecoveryStep {
        let stored_epochs = cluster.epochs;
        let epoch = locked_record.record.number;
        let Some(sets) = stored_epochs.sets_with(&locked_record) else {
            return self.advance(cluster, now);
        };

        let epochs = Epochs {
            sets: &sets,
            planned: stored_epochs.planned.max(Some(epoch)),
            first_planned: Some(stored_epochs.first_planned.unwrap_or(epoch).min(epoch)),
            ..stored_epochs
        };
        let cluster_with_record = ClusterView {
            epochs,
            ..cluster.clone()
        };

        match self.advance(&cluster_with_record, now) {
            // The draft has enough acknowledgements, but the store lacks its predecessor. Store the
            // locked record first; the next step then signs the draft.
            RecoveryStep::Write {
                change: RecoveryWrite::Record { draft, .. },
                ..
            } if stored_epochs.set_of(draft.succeeds).is_none() => RecoveryStep::Write {
                change: RecoveryWrite::Carried(Box::new(locked_record)),
                milestone: Milestone::RecordAdopted { epoch },
            },
            step => step,
        }
    }

    /// Checks that this registry may act, and then returns the next step for the stored intent.
    fn advance(&mut self, cluster: &ClusterView<'_>, now: Now) -> RecoveryStep {
        if let Some(fence) = &cluster.fence {
            self.show_fence(cluster, fence);
            return RecoveryStep::Rest;
        }

        // Once a recovery's record is signed, it only remains for the nodes to receive it.
        if let Some(epoch) = cluster.epochs.signed {
            let summary = Summary::RecordSigned { epoch };
            self.show(cluster, RecoveryPhase::Recorded, &summary);
            return RecoveryStep::Rest;
        }

        let Some((set, start)) = cluster.epochs.governing().zip(self.start()) else {
            return RecoveryStep::Rest;
        };
        if let Some(step) = self.clear_obsolete_attempt(cluster) {
            return step;
        }

        // A store that may be outdated must not drive a recovery.
        if let Some(fence) = self.refused(set) {
            self.show_stranger(cluster, &Summary::Fenced(fence));
            return RecoveryStep::Rest;
        }
        if self.memory.ledger.provenance.is_unconfirmed() {
            return self.await_takeover(cluster, set, start);
        }

        match self.memory.ledger.intent {
            // Every start uses its own ballots, also to continue the recovery of an earlier start.
            Some(intent) if intent.ballot.start != start => {
                self.open(intent, start, Opening::Resumed)
            }
            Some(intent) if !self.is_named(intent.ballot) => self.await_lease(cluster),
            Some(intent) if intent.take_over => self.take_over(cluster, intent, set, start, now),
            Some(intent) => self.attempt(cluster, intent, set, now),
            None => self.watch_quorum(cluster, set, start, now),
        }
    }

    /// Shows a fence if it holds up an open recovery, or if the halted chain must be restored.
    fn show_fence(&mut self, cluster: &ClusterView<'_>, fence: &Fence) {
        let is_halted = cluster
            .epochs
            .governing()
            .is_some_and(|set| self.alive(cluster, set) < set.quorum());
        if self.is_open() || (is_halted && fence.needs_restore()) {
            let summary = Summary::Fenced(fence.clone());
            self.show(cluster, RecoveryPhase::Waiting, &summary);
        }

        if fence.needs_restore() {
            self.advise(Advice::Restore {
                platform: cluster.platform,
            });
        }
    }

    /// Returns the next step for a store that was restored or adopted. Such a store needs an
    /// operator's takeover, unless it was adopted and a quorum has accepted this start.
    fn await_takeover(
        &mut self,
        cluster: &ClusterView<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
    ) -> RecoveryStep {
        let ballots = &self.memory.ledger;
        if ballots.provenance == StoreProvenance::Adopted
            && self.answers.met(set, start).len() >= set.quorum()
        {
            return RecoveryStep::Write {
                change: RecoveryWrite::Ledger(BallotState {
                    provenance: StoreProvenance::Own,
                    ..ballots.clone()
                }),
                milestone: Milestone::TakenOver { sealed: false },
            };
        }

        self.show_stranger(cluster, &Summary::Fenced(Fence::TakeOverNeeded));
        RecoveryStep::Rest
    }

    /// Records since when each node has been reachable, and forgets the nodes that are gone.
    fn track_nodes(&mut self, cluster: &ClusterView<'_>, now: Now) {
        // A new control stream means that the node was disconnected, so its time starts again.
        self.reach.retain(|key, (known_stream, _)| {
            let node = cluster.nodes.get(key);
            node.is_some_and(|node| node.is_reachable() && node.stream == *known_stream)
        });
        for (key, node) in &cluster.nodes {
            if node.is_reachable() {
                self.reach.entry(*key).or_insert((node.stream, now));
            }
        }
        self.reminded.retain(|key, _| self.reach.contains_key(key));

        // Keep the answers of current and future validators, even if their nodes are gone.
        let current_and_later_sets: Vec<&ValidatorSet> = cluster
            .epochs
            .sets
            .range(cluster.epochs.in_force..)
            .map(|(_, set)| set)
            .collect();
        self.answers.retain(|key| {
            cluster.nodes.contains_key(key)
                || current_and_later_sets.iter().any(|set| set.contains(key))
        });
    }

    /// Returns a write that removes what the store holds about an attempt to seal epochs that have
    /// all ended since.
    fn clear_obsolete_attempt(&self, cluster: &ClusterView<'_>) -> Option<RecoveryStep> {
        let ballots = &self.memory.ledger;
        let in_force = cluster.epochs.in_force;

        // The members that sealed for an abandoned attempt can vote again in a higher epoch.
        if ballots.heal_above.is_some_and(|sealed| in_force > sealed) {
            return Some(RecoveryStep::Write {
                change: RecoveryWrite::Ledger(BallotState {
                    heal_above: None,
                    ..ballots.clone()
                }),
                milestone: Milestone::Healed { epoch: in_force },
            });
        }

        if ballots.intent.is_some_and(|intent| in_force > intent.epoch) {
            return Some(RecoveryStep::Write {
                change: RecoveryWrite::Ledger(ballots.closed()),
                milestone: Milestone::Over { epoch: in_force },
            });
        }
        None
    }

    /// Returns a fence if the members refuse this registry, because they have accepted a start that
    /// this store does not know. It takes more such members than can be Byzantine.
    pub fn refused(&self, set: &ValidatorSet) -> Option<Fence> {
        let min_refusals = set.rule().byzantine_faults(set.len()) + 1;
        let refusals: Vec<(NodeId, u64)> = self
            .answers
            .refusing(&self.memory, set)
            .map(|(label, start)| (label.clone(), start.counter))
            .collect();
        (refusals.len() >= min_refusals).then_some(Fence::Refused { by: refusals })
    }

    /// Returns why this store may not be the newest, so that this start must not open a recovery on
    /// its own. Returns `None` if the lease, or else a quorum of `set`, vouches for the store.
    pub(super) fn is_unmet(&self, set: &ValidatorSet, start: RegistryStart) -> Option<Summary> {
        if let Some((node, ballot)) = self.answers.foreign_ballot(&self.memory, set) {
            return Some(Summary::UnknownBallot { node, ballot });
        }
        if self.lease_counts && matches!(self.lease, Lease::Names(_)) {
            return self.newer_store();
        }

        let accepting_members = self.answers.met(set, start).len();
        let needed = set.quorum();
        (accepting_members < needed && !mutant!(UnmetStart)).then_some(Summary::Unmet {
            met: accepting_members,
            validators: set.len(),
            needed,
        })
    }

    /// Returns how many members are expected to vote and not known to be sealed.
    pub(super) fn alive(&self, cluster: &ClusterView<'_>, set: &ValidatorSet) -> usize {
        set.members()
            .iter()
            .map(|member| member.public_key)
            .filter(|key| cluster.nodes.get(key).is_some_and(|node| node.live))
            .filter(|key| !self.answers.is_sealed(&self.memory, key, set.epoch()))
            .count()
    }

    /// Returns the step that stores `intent` under the next ballot of this start.
    pub(super) fn open(
        &self,
        intent: RecoveryIntent,
        start: RegistryStart,
        why: Opening,
    ) -> RecoveryStep {
        sim_assert!(
            self.start() == Some(start),
            "a start opens only its own ballots"
        );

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

    /// Returns the next step while no recovery is open. Opens one if the quorum stays lost, and an
    /// automatic recovery is possible.
    fn watch_quorum(
        &mut self,
        cluster: &ClusterView<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
        now: Now,
    ) -> RecoveryStep {
        if self.alive(cluster, set) >= set.quorum() {
            self.lost_since = None;
            return self.step_with_live_quorum(cluster, set, now);
        }

        // Give crashed validators time to restart, unless the runtime proves that they will not.
        let quorum_lost_since = *self.lost_since.get_or_insert(now);
        let probe_ends_at = quorum_lost_since + self.timings.probe_for;
        let validators_may_return = now < probe_ends_at || cluster.awaits_restarts;
        if validators_may_return && !cluster.exits_proven {
            self.show(cluster, RecoveryPhase::Probing, &Summary::QuorumMissing);
            return RecoveryStep::Rest;
        }

        // Each of these rules out an automatic recovery. The status shows the first that applies.
        if self.show_unfit(cluster, set) {
            return RecoveryStep::Rest;
        }
        if self.present(cluster, set) == 0 {
            self.show(cluster, RecoveryPhase::Waiting, &Summary::NobodyAnswers);
            return RecoveryStep::Rest;
        }
        if let Some(doubt) = self.is_unmet(set, start) {
            self.show_stranger(cluster, &doubt);
            return RecoveryStep::Rest;
        }
        if let Some(shortage) = self.too_few(cluster, set) {
            self.show_missing(cluster, &shortage);
            return RecoveryStep::Rest;
        }

        let intent = RecoveryIntent {
            ballot: self.memory.ledger.next(start),
            epoch: cluster.epochs.planned.unwrap_or(cluster.epochs.in_force),
            sealing: false,
            asking: false,
            consent: false,
            forced: false,
            take_over: false,
        };
        self.open(intent, start, Opening::QuorumLost)
    }

    /// Returns the next step while no recovery is open and a quorum of unsealed members is live.
    fn step_with_live_quorum(
        &mut self,
        cluster: &ClusterView<'_>,
        set: &ValidatorSet,
        now: Now,
    ) -> RecoveryStep {
        // Members that sealed for an abandoned attempt need a new epoch to vote again. A pending
        // planned record will bring one, unless it changes the owners: that can wait for days.
        let shares_of = |set: &ValidatorSet| set.ownership().map(Ownership::shares);
        let changes_owners = |epoch| {
            let planned_set = cluster.epochs.sets.get(&epoch);
            planned_set.is_some_and(|planned_set| shares_of(planned_set) != shares_of(set))
        };
        let may_have_sealed_members = self.memory.ledger.heal_above.is_some();
        if may_have_sealed_members && cluster.epochs.planned.is_none_or(changes_owners) {
            return RecoveryStep::Write {
                change: RecoveryWrite::Propose {
                    members: set.members().to_vec(),
                },
                milestone: Milestone::Renumbered,
            };
        }

        if let Some((stalled_height, reported_at)) = self.reported {
            let is_recent = now.saturating_sub(reported_at) < REPORT_SHOWN;
            let mut nodes = cluster.nodes.values();
            let is_decided = nodes.any(|node| node.height >= stalled_height);
            if is_recent && !is_decided {
                self.show(cluster, RecoveryPhase::Probing, &Summary::NoBlocks);
            }
        }

        // Warn of an unknown ballot in the lease now, while the chain runs. The remedy is a
        // takeover, which is possible only as long as a quorum answers.
        if let Some(reason) = self.newer_store() {
            self.show_stranger(cluster, &reason);
        }
        RecoveryStep::Rest
    }

    /// Returns what would keep an automatic recovery from completing, if every reachable validator
    /// sealed. Changes nothing, so `cluster` may be hypothetical.
    pub fn rehearse(&self, cluster: &ClusterView<'_>) -> Option<Summary> {
        let set = cluster.epochs.governing()?;
        let start = self.start()?;

        if let Some(shortage) = self.too_few(cluster, set) {
            return Some(shortage);
        }
        if let Some(doubt) = self.is_unmet(set, start) {
            return Some(doubt);
        }

        let reachable: Reached = cluster
            .nodes
            .iter()
            .filter(|(_, node)| node.is_reachable())
            .map(|(key, _)| *key)
            .collect();
        match draft::successors(cluster, set, &reachable, &reachable, min_survivors(set)) {
            Err(blocker) if !mutant!(SparesNotCounted) => Some(Summary::Lacking {
                lack: blocker,
                vetoes: Vec::new(),
            }),
            _ => None,
        }
    }

    /// Returns how many more survivors an automatic recovery needs, and which validators could
    /// return. Returns `None` if there are enough survivors.
    pub(super) fn too_few(&self, cluster: &ClusterView<'_>, set: &ValidatorSet) -> Option<Summary> {
        let (survivors, others): (Vec<&Member>, Vec<&Member>) = set
            .members()
            .iter()
            .partition(|member| self.is_present(cluster, set, &member.public_key));

        // The stricter of the owners' fault model and the registry's setting applies.
        let needed_by_setting = cluster.trust.required_survivors(set.rule(), set.len());
        let needed = min_survivors(set).max(needed_by_setting);
        let missing = needed.saturating_sub(survivors.len());
        if missing == 0 {
            return None;
        }

        // Do not ask the operator to start an unfit validator: it is already running.
        let absent = others
            .iter()
            .map(|member| member.node_id.clone())
            .filter(|label| !cluster.unfit.contains(label))
            .collect();
        Some(Summary::TooFew { missing, absent })
    }

    /// Returns whether the current draft gives this key a seat.
    pub(crate) fn is_drafted(&self, key: &PublicKey) -> bool {
        self.draft
            .iter()
            .flat_map(|draft| &draft.record.members)
            .any(|member| member.public_key == *key)
    }

    /// Returns the highest epoch that the open recovery seals; `None` unless it is sealing.
    pub fn sealing(&self) -> Option<Epoch> {
        let intent = self.memory.ledger.intent?;
        intent.sealing.then_some(intent.epoch)
    }
}
