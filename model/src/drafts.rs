//! The drafts that a registry may make from its statements: one for each set of statements that
//! fulfils the conditions of a recovery.
//!
//! A *statement* is a sealed member's report of its last block and its lock. Sets of nodes are bit
//! masks.

use crate::{
    bounds::{RecoveryModelBounds, SecondRegistryKind},
    rules::{self, Mutant},
    state::{Draft, Lock, MAX_BALLOTS, MAX_NODES, PackedNodeState, RecoveryModelState, Value},
};

/// The block of the first height that carries the planned record.
pub(crate) const PLANNED_BLOCK: Value = 2;

/// The model: bounds, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryModel {
    /// Bounds of the configuration.
    pub bounds: RecoveryModelBounds,
    /// The broken rule.
    pub mutant: Mutant,
}

/// A draft and the new set, one bit per node.
pub(crate) type Drafted = (Draft, u8);

impl RecoveryModel {
    /// Returns the number of nodes, including learners.
    pub(crate) fn node_count(&self) -> usize {
        self.bounds.initial_member_count + self.bounds.learner_count
    }

    /// Returns the highest ballot of the first registry, where there is a second one.
    pub(crate) fn max_ballot_of_first_registry(&self) -> u8 {
        MAX_BALLOTS as u8 - self.bounds.second_registry_ballot_count
    }

    /// Returns the index of the registry that a ballot belongs to.
    pub(crate) fn registry_of_ballot(&self, ballot: u8) -> usize {
        usize::from(
            self.bounds.second_registry != SecondRegistryKind::None
                && ballot > self.max_ballot_of_first_registry(),
        )
    }

    /// Returns the ballot and the draft of a signed record with this number.
    pub(crate) fn record(&self, state: &RecoveryModelState, number: u8) -> Option<(u8, Draft)> {
        self.records(state)
            .find(|(_, draft)| draft.new_epoch == number)
    }

    /// Returns every signed record, with its ballot.
    pub(crate) fn records<'a>(
        &self,
        state: &'a RecoveryModelState,
    ) -> impl Iterator<Item = (u8, Draft)> + 'a {
        (1..)
            .zip(state.drafts_by_ballot)
            .filter(|(ballot, _)| state.signed_ballot_mask >> (ballot - 1) & 1 == 1)
    }

    /// Returns whether a node votes in an epoch.
    pub(crate) fn is_member(&self, state: &RecoveryModelState, node: usize, epoch: u8) -> bool {
        if epoch == 0 {
            return node < self.bounds.initial_member_count;
        }
        if self.bounds.has_planned_record {
            return epoch == 1 && self.is_planned_member(node);
        }
        self.record(state, epoch)
            .is_some_and(|(ballot, _)| state.nodes[node].is_in_draft(ballot))
    }

    /// Returns whether a node is the byzantine member.
    pub(crate) fn is_liar(&self, node: usize) -> bool {
        self.bounds.has_byzantine_member && node == 0
    }

    /// Returns whether the planned record names a node: all but the first member, and the learner.
    pub(crate) fn is_planned_member(&self, node: usize) -> bool {
        self.bounds.has_planned_record && (1..=self.bounds.initial_member_count).contains(&node)
    }

    /// Returns the epoch that a registry recovers: that of the newest record in its store.
    pub(crate) fn recovered_epoch(&self, state: &RecoveryModelState, registry: usize) -> u8 {
        if self.bounds.has_planned_record || self.mutant == Mutant::RecordNotDurable {
            return 0;
        }
        self.records(state)
            .filter(|(ballot, _)| self.registry_of_ballot(*ballot) == registry)
            .map(|(_, draft)| draft.new_epoch)
            .max()
            .unwrap_or(0)
    }

    /// Returns whether the steps of a recovery are modelled one by one.
    pub(crate) fn is_staged(&self, epoch: u8) -> bool {
        self.bounds.has_separate_staging_step && (epoch == 0 || self.bounds.has_planned_record)
    }

    /// Returns whether a registry may recover at all with fewer members than a quorum.
    pub(crate) fn may_recover(&self, state: &RecoveryModelState, registry: usize) -> bool {
        if self.bounds.is_lease_required {
            return state.lease_named_registry_mask >> registry & 1 == 1;
        }
        if registry == 0 || self.bounds.second_registry != SecondRegistryKind::Cloned {
            return true;
        }

        // The registry on the cloned store must be enrolled. Ballots 1 and 2 belong to the first
        // registry, so the clone's store does not know them.
        let has_met_clone = |node: &&PackedNodeState| node.met() == 2;
        let members_met = || {
            state.nodes[..self.bounds.initial_member_count]
                .iter()
                .filter(has_met_clone)
        };
        let has_foreign_ballot = members_met().any(|node| (1..3).contains(&node.promised()));
        rules::start_is_enrolled(
            self.mutant,
            members_met().count(),
            has_foreign_ballot,
            self.bounds.initial_member_count,
        )
    }

    /// Returns every draft that a registry may make under a ballot.
    pub(crate) fn drafts(&self, state: &RecoveryModelState, ballot: u8) -> Vec<Drafted> {
        let registry = self.registry_of_ballot(ballot);
        let epoch = self.recovered_epoch(state, registry);
        if epoch >= self.bounds.max_recoveries || !self.may_recover(state, registry) {
            return Vec::new();
        }

        let has_usable_statement = |index: usize| {
            let node = state.nodes[index];
            let is_member = self.is_member(state, index, epoch) || self.is_planned_member(index);
            let has_statement = node.said() > epoch || self.is_liar(index);
            is_member
                && has_statement
                && rules::statement_counts(self.mutant, node.said_stale() == 1)
                // The second registry has only the answers to its own directives.
                && (registry == 0 || node.promised() == ballot)
        };
        let usable_statements =
            mask((0..self.node_count()).filter(|&index| has_usable_statement(index)));
        if usable_statements == 0 {
            return Vec::new();
        }

        // Try every non-empty subset of the statements, because the others may have been lost.
        let takes_over = registry == 1
            && epoch == 0
            && self.bounds.second_registry == SecondRegistryKind::TakeOver;
        let mut drafts = Vec::new();
        for used_statements in 1..=usable_statements {
            if used_statements & !usable_statements != 0 {
                continue;
            }

            let candidates = if takes_over {
                self.drafts_of_take_over(state, ballot, used_statements)
            } else {
                self.drafts_with_lies(state, ballot, epoch, used_statements)
            };
            for drafted in candidates {
                if !drafts.contains(&drafted) {
                    drafts.push(drafted);
                }
            }
        }
        drafts
    }

    /// Returns the drafts that follow from one set of statements, for everything that a byzantine
    /// member in it may state: no lock, or a lock with a proof, which takes a quorum of prevotes.
    fn drafts_with_lies(
        &self,
        state: &RecoveryModelState,
        ballot: u8,
        epoch: u8,
        used_statements: u8,
    ) -> Vec<Drafted> {
        let mut drafts = self.drafts_from_statements(state, ballot, epoch, used_statements);

        let uses_liars_statement = self.bounds.has_byzantine_member && used_statements & 1 == 1;
        if uses_liars_statement {
            for (round, value) in (0..)
                .zip(state.polka_by_epoch_and_round[0])
                .filter(|(_, value)| *value > 0)
            {
                let mut state_with_lie = state.clone();
                state_with_lie.nodes[0].set_stated_lock(Some(Lock {
                    epoch: 0,
                    round,
                    block: value,
                }));
                drafts.extend(self.drafts_from_statements(
                    &state_with_lie,
                    ballot,
                    epoch,
                    used_statements,
                ));
            }
        }
        drafts
    }

    /// Returns the drafts that follow from one set of statements, one for each possible new set.
    /// Returns none if too few members have sealed.
    fn drafts_from_statements(
        &self,
        state: &RecoveryModelState,
        ballot: u8,
        epoch: u8,
        used_statements: u8,
    ) -> Vec<Drafted> {
        let n = self.bounds.initial_member_count;
        let has_enough_survivors = |epoch: u8| {
            let sealed = members(used_statements).filter(|&index| {
                let has_statement = state.nodes[index].said() > epoch || self.is_liar(index);
                self.is_member(state, index, epoch) && has_statement
            });
            let liars = usize::from(self.bounds.has_byzantine_member);
            rules::condition_holds(self.mutant, sealed.count(), n, liars)
        };
        let survivors = || members(used_statements).map(|index| state.nodes[index]);
        let adopted_block = |epoch: u8| {
            let locks = survivors().filter_map(PackedNodeState::stated_lock);
            rules::adopted(self.mutant, epoch, locks).unwrap_or(0)
        };

        // Start from the final blocks that the statements report at the two heights (0 for none).
        let final_first = survivors()
            .map(PackedNodeState::said_first)
            .max()
            .unwrap_or(0);
        let final_second = survivors()
            .map(PackedNodeState::said_second)
            .max()
            .unwrap_or(0);
        let mut draft = Draft {
            new_epoch: epoch + 1,
            previous_epoch: epoch,
            block_at_first_height: final_first,
            block_at_second_height: final_second,
            is_last_block_adopted: false,
            original_draft_ballot: ballot,
        };
        if self.bounds.has_planned_record {
            draft.new_epoch = 2;
        }

        let is_allowed = if self.bounds.has_planned_record && final_first == PLANNED_BLOCK {
            // The planned epoch is in force, so the draft recovers that epoch.
            if final_second == 0 {
                draft.block_at_second_height = adopted_block(1);
                draft.is_last_block_adopted = draft.block_at_second_height > 0;
            }
            draft.previous_epoch = 1;
            has_enough_survivors(1)
        } else if final_first > 0 {
            has_enough_survivors(epoch)
        } else {
            // No statement reports a final block, so adopt the locked block, if there is one.
            draft.block_at_first_height = adopted_block(epoch);
            draft.is_last_block_adopted = draft.block_at_first_height > 0;

            // If that block carries the planned record, the planned epoch may already be voting,
            // and must be sealed too.
            let adopts_planned_record =
                self.bounds.has_planned_record && draft.block_at_first_height == PLANNED_BLOCK;
            if adopts_planned_record {
                draft.previous_epoch = 1;
            }
            let must_seal_planned_epoch =
                adopts_planned_record && rules::planned_epoch_is_sealed_too(self.mutant);
            has_enough_survivors(epoch) && (!must_seal_planned_epoch || has_enough_survivors(1))
        };
        if !is_allowed {
            return Vec::new();
        }

        self.new_sets(state, draft.previous_epoch, used_statements)
            .into_iter()
            .map(|set| (draft, set))
            .collect()
    }

    /// Returns the drafts with which a take-over continues: the draft staged under the highest
    /// ballot, or its own drafts if none was staged.
    fn drafts_of_take_over(
        &self,
        state: &RecoveryModelState,
        ballot: u8,
        used_statements: u8,
    ) -> Vec<Drafted> {
        let answered = || members(used_statements).map(|index| state.nodes[index]);
        let knows_record =
            answered().any(|node| node.epoch() > u8::from(self.bounds.has_planned_record));
        if knows_record || !self.may_take_over(state, ballot, used_statements) {
            return Vec::new();
        }

        let staged_ballot = answered()
            .map(PackedNodeState::staged)
            .filter(|&staged| staged != ballot)
            .max()
            .unwrap_or(0);
        if staged_ballot == 0 || self.mutant == Mutant::TakeOverAnew {
            return self.drafts_from_statements(state, ballot, 0, used_statements);
        }

        let new_set =
            (0..self.node_count()).filter(|&index| state.nodes[index].is_in_draft(staged_ballot));
        vec![(
            state.drafts_by_ballot[usize::from(staged_ballot) - 1],
            mask(new_set),
        )]
    }

    /// Returns whether enough members of each epoch that may have a draft answered.
    fn may_take_over(&self, state: &RecoveryModelState, ballot: u8, used_statements: u8) -> bool {
        let count_members = |epoch: u8, predicate: &dyn Fn(usize) -> bool| {
            (0..self.node_count())
                .filter(|&index| self.is_member(state, index, epoch) && predicate(index))
                .count()
        };
        let has_enough_answers = |epoch: u8| {
            let answered_this_start = |index: usize| used_statements >> index & 1 == 1;
            let answered_earlier_start = |index: usize| {
                let promised = state.nodes[index].promised();
                promised > self.max_ballot_of_first_registry() && promised < ballot
            };
            rules::may_take_over(
                self.mutant,
                count_members(epoch, &answered_this_start),
                count_members(epoch, &answered_earlier_start),
                self.bounds.initial_member_count,
            )
        };
        let reports_planned_block = |block_of: fn(PackedNodeState) -> Value| {
            self.bounds.has_planned_record
                && members(used_statements)
                    .any(|index| block_of(state.nodes[index]) == PLANNED_BLOCK)
        };

        // Once the block with the planned record is final, only the planned epoch counts.
        if reports_planned_block(PackedNodeState::said_first) {
            return has_enough_answers(1);
        }

        // While that block is only locked, either epoch may have a draft.
        let is_in_flight =
            reports_planned_block(|node| node.stated_lock().map_or(0, |lock| lock.block));
        let must_ask_planned_epoch =
            is_in_flight && rules::take_over_asks_planned_epoch(self.mutant);
        has_enough_answers(0) && (!must_ask_planned_epoch || has_enough_answers(1))
    }

    /// Returns the possible new sets: as large as the old one, with the survivors used and as many
    /// learners as there is room for.
    fn new_sets(&self, state: &RecoveryModelState, epoch: u8, used_statements: u8) -> Vec<u8> {
        let n = self.bounds.initial_member_count;
        if !self.bounds.has_separate_staging_step && self.bounds.rounds_in_epoch_1 == 0 {
            // The new set does not matter in a world where it neither stages nor votes.
            return vec![0];
        }

        let is_member = |index: &usize| self.is_member(state, *index, epoch);
        let survivors = used_statements & mask((0..self.node_count()).filter(is_member));
        let non_members = mask((0..self.node_count()).filter(|index| !is_member(index)));

        // The new set may also include other old members: those that sealed but whose statement was
        // not used, or, under the mutant `IdleMembersCount`, those that never sealed.
        let optional_members = mask((0..self.node_count()).filter(|&index| {
            let is_sealed = state.nodes[index].sealed() > epoch;
            let is_eligible = match self.mutant {
                Mutant::IdleMembersCount => !is_sealed,
                _ => is_sealed && self.bounds.may_seat_unheard_members,
            };
            is_member(&index) && survivors >> index & 1 == 0 && is_eligible
        }));

        let mut sets = Vec::new();
        for extra_members in subsets(optional_members) {
            let old_members = survivors | extra_members;
            let free_seats = n - old_members.count_ones() as usize;
            let learner_count = free_seats.min(non_members.count_ones() as usize);
            sets.extend(
                subsets(non_members)
                    .filter(|learners| learners.count_ones() as usize == learner_count)
                    .map(|learners| old_members | learners),
            );
        }
        sets
    }
}

/// Returns the bit mask of the nodes with these indices.
fn mask(nodes: impl Iterator<Item = usize>) -> u8 {
    nodes.fold(0, |mask, index| mask | 1 << index)
}

/// Returns the indices of the nodes in a bit mask.
fn members(mask: u8) -> impl Iterator<Item = usize> {
    (0..MAX_NODES).filter(move |index| mask >> index & 1 == 1)
}

/// Returns every subset of a bit mask, including the empty one.
fn subsets(set: u8) -> impl Iterator<Item = u8> {
    (0..=set).filter(move |subset| subset & !set == 0)
}
