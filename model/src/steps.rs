//! Every step that a node, the registry or a fault may take next.

use stateright::{Model, Property};

use crate::{
    bounds::{RecoveryModelBounds, SecondRegistryKind},
    drafts::{Drafted, PLANNED_BLOCK, RecoveryModel},
    properties,
    rules::{self, AcknowledgementCounts},
    state::{Draft, MAX_BALLOTS, MAX_NODES, PackedNodeState, RecoveryModelState, Value},
};

/// One step. Nodes are identified by their position, epochs and ballots by their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryModelStep {
    /// A member enters round 1 of an epoch and prevotes there.
    Advance {
        /// The member.
        node: usize,
        /// The epoch.
        epoch: u8,
    },
    /// A member locks a block and precommits it.
    Lock {
        /// The member.
        node: usize,
        /// The epoch.
        epoch: u8,
        /// The round.
        round: u8,
        /// The block.
        value: Value,
    },
    /// A member appends a block with its commit certificate.
    Commit {
        /// The member.
        node: usize,
        /// Epoch of the certificate.
        epoch: u8,
        /// The block.
        value: Value,
    },
    /// A registry opens its next ballot, after a crash or a failed attempt.
    Open {
        /// The registry.
        registry: usize,
    },
    /// The lease names the ballot of a registry.
    Name {
        /// The registry.
        registry: usize,
    },
    /// A node meets the start of the second registry.
    Meet {
        /// The node.
        node: usize,
    },
    /// A member seals and answers with its statement, or answers again.
    Seal {
        /// The member.
        node: usize,
        /// The ballot.
        ballot: u8,
        /// Epochs sealed: 1 is epoch 0 alone, 2 both.
        epochs: u8,
    },
    /// A registry makes a draft; without staging it is a record at once.
    Draft {
        /// The ballot.
        ballot: u8,
        /// The handover and the new set.
        drafted: Drafted,
    },
    /// A member of the new set stages a draft and acknowledges it.
    Stage {
        /// The member.
        node: usize,
        /// Ballot of the draft.
        ballot: u8,
    },
    /// A registry signs a draft as a record.
    Sign {
        /// Ballot of the draft.
        ballot: u8,
    },
    /// A node learns of a record, and replaces the staged draft by it.
    Learn {
        /// The node.
        node: usize,
        /// Ballot of the record.
        ballot: u8,
    },
    /// A node fetches the adopted block from another that holds it.
    Fetch {
        /// The node.
        node: usize,
        /// Ballot of the record.
        ballot: u8,
    },
    /// A node stops and starts again from its disk.
    Crash {
        /// The node.
        node: usize,
    },
    /// A node loses its volume.
    Wipe {
        /// The node.
        node: usize,
    },
    /// A node's volume is replaced by an older copy.
    RollBack {
        /// The node.
        node: usize,
    },
    /// A learner has caught up.
    Sync,
    /// A node is cut off from all others.
    Cut {
        /// The node.
        node: usize,
    },
    /// A node is reachable again.
    Return {
        /// The node.
        node: usize,
    },
}

impl Model for RecoveryModel {
    type State = RecoveryModelState;
    type Action = RecoveryModelStep;

    fn init_states(&self) -> Vec<RecoveryModelState> {
        let members = self.bounds.initial_member_count as u8;
        let node_count = self.node_count() as u8;
        let mut nodes = [PackedNodeState::default(); MAX_NODES];
        if matches!(
            self.bounds.second_registry,
            SecondRegistryKind::Restored | SecondRegistryKind::Cloned
        ) {
            for node in &mut nodes[..self.bounds.initial_member_count] {
                node.set_met(1);
            }
        }

        // The first member is not interchangeable with the others if a planned record removes it,
        // or if it is the byzantine member.
        let first_group_end =
            u8::from(self.bounds.has_planned_record || self.bounds.has_byzantine_member);
        let mut state = RecoveryModelState {
            nodes,
            polka_by_epoch_and_round: [[0; 2]; 2],
            drafts_by_ballot: [Draft::default(); 3],
            signed_ballot_mask: 0,
            current_ballot_by_registry: [0; 2],
            lease_named_registry_mask: 0,
            was_initial_quorum_lost: false,
            has_sealed_in_vain: false,
            had_conflicting_votes: false,
            was_extended_after_seal: false,
            remaining_wipes_and_rollbacks: self.bounds.max_wipes_and_rollbacks,
            synced_learner_count: 0,
            ballot_progress_at_crash: 0,
            symmetry_group_ends: [
                first_group_end,
                members,
                members + u8::from(self.bounds.has_planned_record),
                node_count,
            ],
            are_blocks_interchangeable: self.bounds.distinct_blocks_per_height == 2
                && !self.bounds.has_planned_record,
        };
        if self.bounds.starts_with_members_locked {
            self.precommit_all(&mut state, 1);
        }

        if self.bounds.starts_with_record_in_flight {
            self.states_with_record_in_flight(&state)
        } else {
            vec![state]
        }
    }

    fn actions(&self, state: &RecoveryModelState, steps: &mut Vec<RecoveryModelStep>) {
        for node in 0..self.node_count() {
            for epoch in [0, 1] {
                self.push_voting_steps(state, node, epoch, steps);
            }
            self.push_recovery_steps(state, node, steps);
            self.push_fault_steps(state, node, steps);
        }

        for registry in [0, 1] {
            self.push_registry_steps(state, registry, steps);
        }
    }

    fn next_state(
        &self,
        last: &RecoveryModelState,
        step: RecoveryModelStep,
    ) -> Option<RecoveryModelState> {
        let mut state = last.clone();
        self.apply_step(&mut state, step);
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::of(self)
    }
}

impl RecoveryModel {
    /// Lets every member precommit a block in the first round.
    fn precommit_all(&self, state: &mut RecoveryModelState, value: Value) {
        state.polka_by_epoch_and_round[0][0] = value;
        for node in &mut state.nodes[..self.bounds.initial_member_count] {
            node.vote(0, 0, value);
        }
    }

    /// Returns the states in which a planned record is in flight.
    fn states_with_record_in_flight(&self, from: &RecoveryModelState) -> Vec<RecoveryModelState> {
        let members = self.bounds.initial_member_count;
        let states = (0..1u8 << members).map(|appended_mask| {
            let mut state = from.clone();
            self.precommit_all(&mut state, PLANNED_BLOCK);
            // The first member is the one that the record removes.
            for (index, node) in state.nodes[1..=members].iter_mut().enumerate() {
                if appended_mask >> index & 1 == 1 {
                    node.set_first(PLANNED_BLOCK);
                    node.set_epoch(1);
                }
            }
            state
        });
        states.collect()
    }

    fn rounds(&self, epoch: u8) -> u8 {
        match epoch {
            0 => self.bounds.rounds_in_epoch_0,
            _ => self.bounds.rounds_in_epoch_1,
        }
    }

    /// Returns whether a member takes part in the voting of an epoch.
    fn is_voting_in(&self, state: &RecoveryModelState, index: usize, epoch: u8) -> bool {
        let node = state.nodes[index];
        let height_is_open = match (epoch, self.bounds.has_planned_record) {
            (0, _) => node.first() == 0,
            (_, true) => node.first() == PLANNED_BLOCK && node.second() == 0,
            (_, false) => {
                self.bounds.rounds_in_epoch_1 > 0
                    && node.first() == 0
                    && self
                        .record(state, epoch)
                        .is_some_and(|(_, record)| record.block_at_first_height == 0)
            }
        };

        let is_epoch_silenced =
            epoch == 0 && self.bounds.old_epoch_stops_voting && state.signed_ballot_mask > 0;
        height_is_open
            && !is_epoch_silenced
            && !self.is_liar(index)
            && self.is_member(state, index, epoch)
            && node.epoch() == epoch
            && rules::volume_votes(
                self.mutant,
                node.wiped() == 1,
                node.has_lost_votes(),
                node.has_lost_its_seal(),
            )
            && rules::core_is_open(self.mutant, node.sealed(), epoch)
    }

    /// Adds the steps by which a node advances, locks or commits in an epoch.
    fn push_voting_steps(
        &self,
        state: &RecoveryModelState,
        index: usize,
        epoch: u8,
        steps: &mut Vec<RecoveryModelStep>,
    ) {
        let node = state.nodes[index];
        if self.is_voting_in(state, index, epoch) {
            if self.rounds(epoch) > 1 && node.round(epoch) == 0 {
                steps.push(RecoveryModelStep::Advance { node: index, epoch });
            }
            for round in 0..self.rounds(epoch) {
                if round != node.round(epoch) || node.precommit(epoch, round) > 0 {
                    continue;
                }
                for value in 1..=self.bounds.distinct_blocks_per_height {
                    if self.has_polka(state, epoch, round, value) {
                        steps.push(RecoveryModelStep::Lock {
                            node: index,
                            epoch,
                            round,
                            value,
                        });
                    }
                }
            }
        }

        let is_at_voted_height = match (epoch, self.bounds.has_planned_record) {
            (1, true) => node.first() == PLANNED_BLOCK && node.second() == 0,
            _ => node.first() == 0,
        };
        let follows_epoch = self.is_member(state, index, epoch) || self.is_planned_member(index);
        let has_intact_volume = node.wiped() == 0 && node.rolled_back() == 0;
        let may_commit = self.bounds.members_append_by_certificate
            && is_at_voted_height
            && follows_epoch
            && has_intact_volume
            && !self.is_liar(index)
            && node.epoch() == epoch;
        if may_commit {
            for value in 1..=self.bounds.distinct_blocks_per_height {
                if self.is_certified(state, epoch, value) {
                    steps.push(RecoveryModelStep::Commit {
                        node: index,
                        epoch,
                        value,
                    });
                }
            }
        }
    }

    /// Returns whether a quorum prevoted a block in a round, or may have.
    ///
    /// At most one block per round can have such a quorum. In round 0 no member is locked, so any
    /// quorum may have prevoted it, with votes that are still on their way. In round 1 only members
    /// that reached it count, and only if their lock, if any, is on that block.
    fn has_polka(&self, state: &RecoveryModelState, epoch: u8, round: u8, value: Value) -> bool {
        match state.polka_by_epoch_and_round[usize::from(epoch)][usize::from(round)] {
            0 if round == 0 => true,
            0 => {
                let prevoted = (0..self.node_count()).filter(|&index| {
                    let node = state.nodes[index];
                    let may_have_prevoted =
                        node.round(epoch) == 1 && [0, value].contains(&node.precommit(epoch, 0));
                    self.is_member(state, index, epoch)
                        && (may_have_prevoted || self.is_liar(index))
                });
                prevoted.count() >= rules::quorum(self.bounds.initial_member_count)
            }
            other => other == value,
        }
    }

    /// Returns whether the precommits sent by an epoch's members make a certificate, wherever they
    /// are.
    pub(crate) fn is_certified(&self, state: &RecoveryModelState, epoch: u8, value: Value) -> bool {
        (0..self.rounds(epoch)).any(|round| {
            let sent = (0..self.node_count()).filter(|&index| {
                (state.nodes[index].has_sent(epoch, round, value) || self.is_liar(index))
                    && self.is_member(state, index, epoch)
            });
            sent.count() >= rules::quorum(self.bounds.initial_member_count)
        })
    }

    /// Adds a node's steps in a recovery: meeting a registry start, sealing, staging a draft,
    /// learning of a record and fetching its block.
    fn push_recovery_steps(
        &self,
        state: &RecoveryModelState,
        index: usize,
        steps: &mut Vec<RecoveryModelStep>,
    ) {
        let node = state.nodes[index];
        if !rules::volume_seals(self.mutant, node.wiped() == 1) {
            return;
        }

        let has_copied_store = matches!(
            self.bounds.second_registry,
            SecondRegistryKind::Restored | SecondRegistryKind::Cloned
        );
        if has_copied_store && self.obeys_registry(node, 1) && node.met() != 2 {
            steps.push(RecoveryModelStep::Meet { node: index });
        }

        for registry in [0, 1] {
            let ballot = state.current_ballot_by_registry[registry];
            let is_registry_active =
                ballot > 0 || (registry == 0 && !self.bounds.has_separate_staging_step);
            if is_registry_active
                && self.obeys_registry(node, registry)
                && self.may_recover(state, registry)
            {
                self.push_seal_steps(state, index, registry, steps);
            }
        }

        for (ballot, draft) in (1..).zip(state.drafts_by_ballot) {
            let awaits_draft = draft.new_epoch > node.epoch() && node.is_in_draft(ballot);
            let is_learner = !self.is_member(state, index, draft.previous_epoch);
            let is_silent_in_old_epoch = node.sealed() > draft.previous_epoch || is_learner;
            if awaits_draft
                && is_silent_in_old_epoch
                && self.is_staged(draft.previous_epoch)
                && node.staged() != ballot
                && self.obeys_registry(node, self.registry_of_ballot(ballot))
                && rules::takes_directive(self.mutant, node.promised(), ballot)
            {
                steps.push(RecoveryModelStep::Stage {
                    node: index,
                    ballot,
                });
            }
        }

        if self.bounds.max_recoveries < 2 && !self.bounds.has_separate_staging_step {
            return;
        }
        for (ballot, record) in self.records(state) {
            // Only nodes of the new set learn of a record. Any other node would at most fall
            // silent, so the worst case is that it never learns of the record.
            let awaits_record = node.is_in_draft(ballot) && node.epoch() < record.new_epoch;
            if awaits_record && [0, record.block_at_first_height].contains(&node.first()) {
                steps.push(RecoveryModelStep::Learn {
                    node: index,
                    ballot,
                });
            }

            let lacks_block = node.epoch() == record.new_epoch
                && node.first() == 0
                && record.block_at_first_height > 0;
            let has_block = |other: &PackedNodeState| {
                let staged = other.staged();
                let is_same_draft = |staged: u8| {
                    state.drafts_by_ballot[usize::from(staged) - 1].original_draft_ballot
                        == record.original_draft_ballot
                };
                other.first() == record.block_at_first_height
                    || (staged > 0 && is_same_draft(staged))
            };
            if lacks_block && state.nodes.iter().any(has_block) {
                steps.push(RecoveryModelStep::Fetch {
                    node: index,
                    ballot,
                });
            }
        }
    }

    /// Adds the seals that a node may make under a registry's current ballot.
    fn push_seal_steps(
        &self,
        state: &RecoveryModelState,
        index: usize,
        registry: usize,
        steps: &mut Vec<RecoveryModelStep>,
    ) {
        let node = state.nodes[index];
        let ballot = state.current_ballot_by_registry[registry];
        let recovered_epoch = self.recovered_epoch(state, registry);
        for epochs in [1, 2] {
            let is_requested = match self.bounds {
                RecoveryModelBounds {
                    starts_with_record_in_flight: true,
                    ..
                } => epochs == 2,
                RecoveryModelBounds {
                    has_planned_record: true,
                    ..
                } => true,
                _ => epochs == recovered_epoch + 1,
            };
            let is_member = self.is_member(state, index, epochs - 1)
                || (self.bounds.has_planned_record && self.is_member(state, index, 0));
            // A node that knows a newer epoch reports that epoch and seals nothing.
            let knows_no_newer_epoch = node.epoch() == recovered_epoch
                || (self.bounds.has_planned_record && epochs > node.epoch());
            let is_in_bounds =
                epochs <= self.bounds.max_recoveries || self.bounds.has_planned_record;
            if is_requested
                && !self.is_liar(index)
                && is_member
                && knows_no_newer_epoch
                && is_in_bounds
                && node.sealed() <= epochs
                && rules::takes_directive(self.mutant, node.promised(), ballot)
                && (!self.bounds.has_partitions || self.passes_dry_run_and_veto(state, index))
            {
                steps.push(RecoveryModelStep::Seal {
                    node: index,
                    ballot,
                    epochs,
                });
            }
        }
    }

    /// Returns whether a member may seal: it is reachable, it does not veto the seal, and the dry
    /// run of the recovery passes.
    fn passes_dry_run_and_veto(&self, state: &RecoveryModelState, index: usize) -> bool {
        let n = self.bounds.initial_member_count;
        let members = &state.nodes[..n];
        let reachable = members.iter().filter(|node| node.cut() == 0);
        let unsealed = reachable.clone().filter(|node| node.sealed() == 0).count();
        let reached = reachable.count();

        state.nodes[index].cut() == 0
            && !rules::seal_is_vetoed(self.mutant, unsealed, n)
            && rules::dry_run_passes(
                self.mutant,
                reached,
                n - reached,
                usize::from(state.synced_learner_count),
                n,
            )
    }

    /// Returns whether a node accepts any directives from a registry.
    fn obeys_registry(&self, node: PackedNodeState, registry: usize) -> bool {
        let start = registry as u8 + 1;
        let has_copied_store = matches!(
            self.bounds.second_registry,
            SecondRegistryKind::Restored | SecondRegistryKind::Cloned
        );
        let has_met_another_start = ![0, start].contains(&node.met());
        if !has_copied_store || !has_met_another_start {
            return true;
        }

        let lists_met_start =
            registry == 1 && self.bounds.second_registry == SecondRegistryKind::Cloned;
        let counter_is_higher = registry == 1;
        rules::accepts_start(self.mutant, lists_met_start, counter_is_higher)
    }

    /// Adds the faults that may hit a node, and its return after it was cut off.
    fn push_fault_steps(
        &self,
        state: &RecoveryModelState,
        index: usize,
        steps: &mut Vec<RecoveryModelStep>,
    ) {
        let node = state.nodes[index];
        if self.is_liar(index) {
            return;
        }

        let is_member = index < self.bounds.initial_member_count;
        steps.push(RecoveryModelStep::Crash { node: index });
        if state.remaining_wipes_and_rollbacks > 0 && is_member {
            steps.push(RecoveryModelStep::Wipe { node: index });
            if node.lock(0).is_some() || node.sealed() > 0 {
                steps.push(RecoveryModelStep::RollBack { node: index });
            }
        }
        if self.bounds.has_partitions && is_member {
            steps.push(match node.cut() {
                0 => RecoveryModelStep::Cut { node: index },
                _ => RecoveryModelStep::Return { node: index },
            });
        }
    }

    /// Adds a registry's steps: opening a ballot, having the lease name it, drafting and signing.
    fn push_registry_steps(
        &self,
        state: &RecoveryModelState,
        registry: usize,
        steps: &mut Vec<RecoveryModelStep>,
    ) {
        if registry == 0
            && self.bounds.has_partitions
            && usize::from(state.synced_learner_count) < self.bounds.learner_count
        {
            steps.push(RecoveryModelStep::Sync);
        }

        let current = state.current_ballot_by_registry[registry];
        let epoch = self.recovered_epoch(state, registry);
        if epoch >= self.bounds.max_recoveries {
            return;
        }

        // Without staging, a draft is a record at once, and each recovery has a single ballot.
        if !self.bounds.has_separate_staging_step {
            if registry == 0 {
                let ballot = epoch + 1;
                let drafts = self.drafts(state, ballot).into_iter();
                let is_signed = state.signed_ballot_mask >> (ballot - 1) & 1 == 1;
                steps.extend(
                    drafts
                        .filter(|_| !is_signed)
                        .map(|drafted| RecoveryModelStep::Draft { ballot, drafted }),
                );
            }
            return;
        }

        let may_open = match registry {
            0 => {
                current < self.bounds.first_recovery_ballot_count + epoch
                    && self.registry_of_ballot(current + 1) == 0
            }
            _ => {
                self.bounds.second_registry != SecondRegistryKind::None
                    && usize::from(current) < MAX_BALLOTS
            }
        };
        if may_open {
            steps.push(RecoveryModelStep::Open { registry });
        }
        if current == 0 {
            return;
        }

        // Neither store knows the ballots of the other.
        let knows_last_ballot = state.lease_named_registry_mask & !(1 << registry) == 0;
        if self.bounds.is_lease_required && rules::may_be_named(self.mutant, knows_last_ballot) {
            steps.push(RecoveryModelStep::Name { registry });
        }

        let draft = state.drafts_by_ballot[usize::from(current) - 1];
        if draft.new_epoch == 0 {
            let drafts = self.drafts(state, current).into_iter();
            steps.extend(drafts.map(|drafted| RecoveryModelStep::Draft {
                ballot: current,
                drafted,
            }));
        }

        for (ballot, draft) in (1..).zip(state.drafts_by_ballot) {
            let awaits_signature = draft.new_epoch > epoch
                && self.is_staged(draft.previous_epoch)
                && self.registry_of_ballot(ballot) == registry
                && state.signed_ballot_mask >> (ballot - 1) & 1 == 0
                && rules::may_sign_under(self.mutant, current, ballot);
            if awaits_signature {
                let acks = self.count_acknowledgements(state, ballot, draft);
                if rules::may_sign(self.mutant, acks, self.bounds.initial_member_count) {
                    steps.push(RecoveryModelStep::Sign { ballot });
                }
            }
        }
    }

    fn count_acknowledgements(
        &self,
        state: &RecoveryModelState,
        ballot: u8,
        draft: Draft,
    ) -> AcknowledgementCounts {
        let count = |wanted: &dyn Fn(usize, PackedNodeState) -> bool| {
            (0..self.node_count())
                .filter(|&index| wanted(index, state.nodes[index]))
                .count()
        };
        AcknowledgementCounts {
            acknowledged_new_members: count(&|_, node| node.has_acknowledged(ballot)),
            unacknowledged_new_members: count(&|_, node| {
                node.is_in_draft(ballot) && !node.has_acknowledged(ballot)
            }),
            acknowledged_old_members: count(&|index, node| {
                node.has_acknowledged(ballot) && self.is_member(state, index, draft.previous_epoch)
            }),
        }
    }
}
