//! How each [`RecoveryModelStep`] of the recovery model changes the state.

use crate::{
    bounds::SecondRegistryKind,
    drafts::{PLANNED_BLOCK, RecoveryModel},
    properties,
    rules::{self, Mutant},
    state::{Draft, PackedNodeState, RecoveryModelState},
    steps::RecoveryModelStep,
};

impl RecoveryModel {
    /// Applies a step to the state.
    pub(crate) fn apply_step(&self, state: &mut RecoveryModelState, step: RecoveryModelStep) {
        match step {
            RecoveryModelStep::Advance { node, epoch } => state.nodes[node].advance(epoch),
            RecoveryModelStep::Lock {
                node,
                epoch,
                round,
                value,
            } => {
                state.polka_by_epoch_and_round[usize::from(epoch)][usize::from(round)] = value;
                state.nodes[node].vote(epoch, round, value);
            }
            RecoveryModelStep::Commit { node, epoch, value } => {
                let node = &mut state.nodes[node];
                state.was_extended_after_seal |= node.sealed() > epoch;
                match (epoch, self.bounds.has_planned_record) {
                    (1, true) => node.set_second(value),
                    _ => node.set_first(value),
                }
                if epoch == 0 && self.bounds.has_planned_record && value == PLANNED_BLOCK {
                    node.set_epoch(1);
                }
            }
            RecoveryModelStep::Open { registry } => self.open(state, registry),
            RecoveryModelStep::Name { registry } => {
                state.lease_named_registry_mask |= 1 << registry;
            }
            RecoveryModelStep::Meet { node } => state.nodes[node].set_met(2),
            RecoveryModelStep::Seal {
                node,
                ballot,
                epochs,
            } => self.seal(state, node, ballot, epochs),
            RecoveryModelStep::Draft {
                ballot,
                drafted: (draft, new_set),
            } => {
                state.drafts_by_ballot[usize::from(ballot) - 1] = draft;
                for (index, node) in state.nodes.iter_mut().enumerate() {
                    if new_set >> index & 1 == 1 {
                        node.set_drafts(node.drafts() | 1 << (ballot - 1));
                    }
                }
                if !self.is_staged(draft.previous_epoch) {
                    self.sign(state, ballot);
                }
            }
            RecoveryModelStep::Stage { node, ballot } => self.stage(state, node, ballot),
            RecoveryModelStep::Sign { ballot } => self.sign(state, ballot),
            RecoveryModelStep::Sync => state.synced_learner_count += 1,
            RecoveryModelStep::Learn { node, ballot } => self.learn(state, node, ballot),
            RecoveryModelStep::Fetch { node, ballot } => {
                let record = state.drafts_by_ballot[usize::from(ballot) - 1];
                state.nodes[node].set_first(record.block_at_first_height);
            }
            RecoveryModelStep::Crash { node } => self.crash(&mut state.nodes[node]),
            RecoveryModelStep::Wipe { node } => {
                state.remaining_wipes_and_rollbacks -= 1;
                let node = &mut state.nodes[node];
                node.forget_votes(0);
                node.set_first(0);
                node.set_sealed(0);
                node.set_sealed_on_disk(0);
                node.set_wiped(1);
            }
            RecoveryModelStep::RollBack { node } => {
                state.remaining_wipes_and_rollbacks -= 1;
                let node = &mut state.nodes[node];
                node.forget_votes(0);
                node.set_sealed(0);
                node.set_sealed_on_disk(0);
                node.set_rolled_back(1);
            }
            RecoveryModelStep::Cut { node } => {
                state.nodes[node].set_cut(1);

                let is_live = |node: &&PackedNodeState| node.cut() == 0 && node.sealed() == 0;
                let members = &state.nodes[..self.bounds.initial_member_count];
                let live_members = members.iter().filter(is_live).count();
                state.was_initial_quorum_lost |=
                    live_members < rules::quorum(self.bounds.initial_member_count);
            }
            RecoveryModelStep::Return { node } => state.nodes[node].set_cut(0),
        }
    }

    /// Starts the next ballot of a registry. Acknowledgements of its previous ballot stop counting.
    fn open(&self, state: &mut RecoveryModelState, registry: usize) {
        let previous_ballot = state.current_ballot_by_registry[registry];
        state.current_ballot_by_registry[registry] = match registry {
            0 => previous_ballot + 1,
            // The second registry's ballots lie above every ballot that the first may ever open.
            _ => previous_ballot.max(self.max_ballot_of_first_registry()) + 1,
        };

        let keeps_old_acks = rules::may_sign_under(
            self.mutant,
            state.current_ballot_by_registry[registry],
            previous_ballot,
        );
        let abandons_ballot = previous_ballot > 0
            && !keeps_old_acks
            && state.signed_ballot_mask >> (previous_ballot - 1) & 1 == 0;
        if abandons_ballot {
            // Record how far the ballot got, so that properties can ask for a crash at each stage.
            if registry == 0 {
                let was_staged = state
                    .nodes
                    .iter()
                    .any(|node| node.staged() == previous_ballot);
                let was_drafted =
                    state.drafts_by_ballot[usize::from(previous_ballot) - 1].new_epoch > 0;
                state.ballot_progress_at_crash = 1 + u8::from(was_drafted) + u8::from(was_staged);
            }
            for node in &mut state.nodes {
                node.set_acks(node.acks() & !(1 << (previous_ballot - 1)));
            }
        }
    }

    /// Seals the first `epochs` epochs on a node, and records the node's statement.
    fn seal(&self, state: &mut RecoveryModelState, index: usize, ballot: u8, epochs: u8) {
        let n = self.bounds.initial_member_count;
        if self.bounds.has_partitions && state.nodes[index].sealed() == 0 {
            let reachable_members = state.nodes[..n]
                .iter()
                .filter(|node| node.cut() == 0)
                .count();
            state.has_sealed_in_vain |=
                reachable_members + usize::from(state.synced_learner_count) < rules::quorum(n);
        }

        let node = &mut state.nodes[index];
        if matches!(
            self.bounds.second_registry,
            SecondRegistryKind::Restored | SecondRegistryKind::Cloned
        ) {
            node.set_met(self.registry_of_ballot(ballot) as u8 + 1);
        }
        node.set_promised(node.promised().max(ballot));
        node.set_sealed(epochs);
        if self.mutant != Mutant::SealNotDurable {
            node.set_sealed_on_disk(epochs);
        }

        // The statement reports the node's final blocks and its lock.
        node.set_said(epochs);
        node.set_said_first(node.first());
        node.set_said_second(node.second());

        // Choose the newest lock of the sealed epochs. A lock of an older epoch is still in the
        // consensus log, marked with its epoch.
        let older = node.lock(0);
        let newer = node.lock(1).filter(|_| epochs > 1);
        let lock = match (older, newer) {
            (Some(older), Some(newer)) if self.mutant == Mutant::LocksAcrossEpochs => {
                Some(if older.round > newer.round {
                    older
                } else {
                    newer
                })
            }
            _ => newer.or(older),
        };

        // A statement reports no lock for a height that has a final block.
        let stated_lock = match (self.bounds.has_planned_record, node.first()) {
            (false, 1..) => None,
            (true, PLANNED_BLOCK) => newer,
            (true, 1..) => None,
            _ => lock,
        };
        node.set_stated_lock(stated_lock);
        node.set_said_stale(u8::from(node.has_lost_votes()));
    }

    /// Stages the draft of a ballot on a node, which acknowledges the draft.
    fn stage(&self, state: &mut RecoveryModelState, index: usize, ballot: u8) {
        let draft = state.drafts_by_ballot[usize::from(ballot) - 1];
        let registry = self.registry_of_ballot(ballot);
        let node = &mut state.nodes[index];
        if matches!(
            self.bounds.second_registry,
            SecondRegistryKind::Restored | SecondRegistryKind::Cloned
        ) {
            node.set_met(self.registry_of_ballot(ballot) as u8 + 1);
        }
        node.set_promised(node.promised().max(ballot));
        node.set_staged(ballot);

        if rules::may_sign_under(
            self.mutant,
            state.current_ballot_by_registry[registry],
            ballot,
        ) {
            node.set_acks(node.acks() | 1 << (ballot - 1));
        }
        if self.mutant == Mutant::StagedInBlockLog && draft.block_at_first_height > 0 {
            node.set_first(draft.block_at_first_height);
        }
    }

    /// Writes the record and sends it.
    ///
    /// Where the old epoch is silent afterwards, the properties are checked once more with all its
    /// votes. Then only that epoch's locks and staged drafts are kept, so that states with the same
    /// future merge.
    fn sign(&self, state: &mut RecoveryModelState, ballot: u8) {
        state.signed_ballot_mask |= 1 << (ballot - 1);

        let succeeds_epoch_0 = state.drafts_by_ballot[usize::from(ballot) - 1].previous_epoch == 0;
        let silences_old_epoch = succeeds_epoch_0
            && self.bounds.old_epoch_stops_voting
            && self.mutant != Mutant::RecordNotDurable;
        if !silences_old_epoch {
            return;
        }

        state.had_conflicting_votes |= !properties::votes_agree(self, state);

        // Forget the unsigned drafts, and everything else that cannot affect the new epoch.
        for (other_ballot, draft) in (1..).zip(&mut state.drafts_by_ballot) {
            if other_ballot != ballot && state.signed_ballot_mask >> (other_ballot - 1) & 1 == 0 {
                *draft = Draft::default();
            }
        }
        state.polka_by_epoch_and_round[0] = [0; 2];
        for node in &mut state.nodes {
            let is_in_new_set = node.is_in_draft(ballot);
            node.set_drafts(node.drafts() & state.signed_ballot_mask);
            node.set_acks(0);
            node.set_promised(0);
            node.set_said(0);
            node.set_said_first(0);
            node.set_said_lock(0);

            // Keep the lock of a node that will vote in the new epoch.
            let lock = node
                .lock(0)
                .filter(|_| is_in_new_set && self.bounds.rounds_in_epoch_1 > 0);
            node.forget_epoch(0);
            if let Some(lock) = lock {
                node.vote(0, lock.round, lock.block);
            }

            if !is_in_new_set {
                node.set_first(0);
            }
            if !is_in_new_set || node.staged() != ballot {
                node.set_staged(0);
            }
        }
    }

    /// Moves a node into the epoch of the record that was signed under a ballot.
    fn learn(&self, state: &mut RecoveryModelState, index: usize, ballot: u8) {
        let record: Draft = state.drafts_by_ballot[usize::from(ballot) - 1];
        let staged = state.nodes[index].staged();
        let has_staged = staged > 0
            && state.drafts_by_ballot[usize::from(staged) - 1].original_draft_ballot
                == record.original_draft_ballot;

        let node = &mut state.nodes[index];
        node.set_epoch(record.new_epoch);
        node.set_staged(0);

        // A block with a certificate arrives by sync. An adopted block is available only if the
        // node has staged it, which is implied where staging is not a separate step.
        let is_block_available =
            !record.is_last_block_adopted || has_staged || !self.is_staged(record.previous_epoch);
        if is_block_available {
            node.set_first(record.block_at_first_height);
        }
    }

    /// Restarts a node from its disk. With the correct rules, a crash destroys no state.
    fn crash(&self, node: &mut PackedNodeState) {
        node.set_sealed(node.sealed_on_disk());
        match self.mutant {
            Mutant::LockNotDurable => node.forget_votes(0),
            Mutant::StagingNotDurable => node.set_staged(0),
            _ => {}
        }
    }
}
