//! An open recovery from the seal to the record: collects the statements, makes the draft, and has
//! the nodes stage and acknowledge it.

use std::collections::BTreeMap;

use axolotl_common::{
    Epoch, EpochRecord, Member, PublicKey, ValidatorSet,
    membership::RecordKind,
    recovery::{
        DraftAcknowledgement, EpochHandover, SealStatement, SignedSealStatement, check_draft,
        min_survivors,
    },
    registry_api::{Directive, RecoveryPhase},
    sim_assert,
};

use super::{
    ANSWER_TIMEOUT, DIRECTIVE_RETRY_INTERVAL, KnownEpochs, RecoveryClusterView, RecoveryStep,
    RecoveryWrite, STAGING_TIMEOUT,
    draft::{self, ReachableKeys},
    machine::{Recovery, RecoveryDraftAwaitingAcks, SentDirective},
    report::{NodeObjection, RecoveryBlocker, RecoverySummary},
};
use crate::{
    Now, mutant,
    types::{
        milestone::{RecoveryBallotReason, RecoveryMilestone, RecoveryRecordAckCounts},
        recovery_state::RecoveryIntent,
    },
};

impl Recovery {
    /// Returns the next step of the sealing phase. Directs the members to seal (stop voting in
    /// their epoch for good), and stores their statements of their last block and lock. Once these
    /// suffice, has the nodes stage (store) a draft of the recovery's record.
    pub(super) fn advance_sealing(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        intent: RecoveryIntent,
        now: Now,
    ) -> RecoveryStep {
        sim_assert!(
            intent.has_ordered_validators_to_seal
                && self.durable_state.ballot_state.current_attempt == Some(intent),
            "the intent to seal is stored"
        );
        sim_assert!(
            self.current_start() == Some(intent.ballot.opening_registry_run)
                && self.lease_allows(intent.ballot),
            "the ballot belongs to this start, and the lease allows it"
        );

        // Store each statement before it is used, so that it still counts if its author is lost.
        if let Some(signed) = self.answers.take_unsaved_statement(&self.durable_state) {
            let author = signed.statement.author;
            let milestone = RecoveryMilestone::NodeSealed {
                node: cluster.nodes.get(&author).map(|node| node.label().clone()),
                key: author,
                sealed_through_epoch: signed.statement.sealed_epoch,
                head_height: signed.statement.head_height,
            };
            return RecoveryStep::Write {
                change: RecoveryWrite::Statement(Box::new(signed)),
                milestone,
            };
        }

        let sealing_since = *self.sealing_since.get_or_insert(now);
        if self.draft.is_some() && self.check_no_unknown_record(cluster, &intent).is_ok() {
            return self.stage(cluster, intent, now);
        }

        // The first seal is the irreversible step, so it is requested only from steady members,
        // which have been reachable for a while. Once a member has sealed, or the operator forces
        // the recovery, every reachable member is asked.
        let (reachable, steady) = self.reachable_and_steady_members(cluster, &intent, now);
        let statements = &self.durable_state.seal_statements;
        let has_stored_seal = statements
            .values()
            .any(|signed| signed.statement.sealed_epoch >= cluster.epochs.epoch_in_force);
        let members_to_seal = if has_stored_seal || intent.accepts_block_loss {
            &reachable
        } else {
            &steady
        };

        let has_answered_ballot = |key: &PublicKey| {
            let stored = statements.get(key);
            stored.is_some_and(|signed| signed.statement.ballot == intent.ballot)
        };
        let mut members_to_ask: ReachableKeys = members_to_seal
            .iter()
            .copied()
            .filter(|key| !has_answered_ballot(key))
            .collect();

        // Wait briefly for all answers, because only members with a statement keep their seats.
        let has_timed_out = now.saturating_sub(sealing_since) >= ANSWER_TIMEOUT;
        if members_to_ask.is_empty() || has_timed_out {
            match self.make_draft(cluster, &intent, &reachable, now) {
                Ok(draft) => {
                    self.draft = Some(draft);
                    return self.stage(cluster, intent, now);
                }
                Err(blocker) => {
                    // Sealed members still sync. Ask all of them again, since they may have fetched
                    // the missing final blocks by then.
                    if matches!(blocker, RecoveryBlocker::FinalBlocks { .. }) {
                        members_to_ask.clone_from(members_to_seal);
                    }
                    if let Some(set) = cluster.epochs.set_in_force() {
                        self.show_blocker(cluster, &intent, set, RecoveryPhase::Sealing, blocker);
                    }
                }
            }
        } else {
            let missing = members_to_ask.len();
            let summary = RecoverySummary::SealsMissing { missing };
            self.set_status(cluster, RecoveryPhase::Sealing, &summary);
        }

        let directive = Directive::Seal {
            ballot: intent.ballot,
            epoch: intent.seal_through_epoch,
            is_data_loss_accepted: intent.accepts_block_loss,
        };
        let kind = SentDirective::Seal(intent.ballot);
        Self::send_or_wait(self.due_directives(
            members_to_ask.iter(),
            kind,
            DIRECTIVE_RETRY_INTERVAL,
            now,
            &directive,
        ))
    }

    /// Returns the draft to stage: an earlier one that must be completed, or else a new one made
    /// from the stored statements.
    fn make_draft(
        &self,
        cluster: &RecoveryClusterView<'_>,
        intent: &RecoveryIntent,
        reachable_members: &ReachableKeys,
        now: Now,
    ) -> Result<RecoveryDraftAwaitingAcks, RecoveryBlocker> {
        self.check_no_unknown_record(cluster, intent)?;

        let epochs = &cluster.epochs;
        let start_staging = |record: EpochRecord, block_holders| RecoveryDraftAwaitingAcks {
            ballot: intent.ballot,
            record_hash: record.hash(&epochs.chain),
            record,
            adopted_block_sources: block_holders,
            acknowledgement_count: 0,
            last_progress_at: now,
        };
        let is_valid = |draft: &EpochRecord| {
            check_draft(&epochs.chain, draft, epochs.validator_sets)
                .is_ok_and(|assessment| assessment.predecessor_epoch() >= epochs.epoch_in_force)
        };

        // Reuse a draft that nodes have already staged (stored) in two cases. After a takeover from
        // a lost registry, that registry may have signed the draft. And if the draft is binding,
        // its nodes will acknowledge no other.
        if !intent.accepts_block_loss
            && let Some(staged) = self.answers.newest_staged_draft(is_valid)
            && (intent.is_takeover || epochs.is_draft_binding(&staged.draft))
            && !mutant!(StagedDraftDropped)
        {
            let block_holders = reachable_members.iter().copied().collect();
            return Ok(start_staging((*staged.draft).clone(), block_holders));
        }

        // A forced recovery makes a new draft, but keeps the locked block that a staged draft would
        // have made final. The nodes that staged that draft may be bound to the block, and can
        // serve it even if the validators that were locked on it are lost.
        let staged_handover = self.answers.handover_of_staged_block(
            |key| {
                intent.accepts_block_loss && self.reachable_node_stream_and_since.contains_key(key)
            },
            is_valid,
        );
        let mut signed_statements = self.durable_state.seal_statements.clone();
        if let Some(handover) = staged_handover {
            add_locks_of_handover(&mut signed_statements, handover);
        }

        let statements: Vec<&SealStatement> = signed_statements
            .values()
            .map(|signed| &signed.statement)
            .filter(|statement| {
                statement.sealed_epoch >= epochs.epoch_in_force && statement.ballot <= intent.ballot
            })
            .collect();
        let reachable_nodes: ReachableKeys = self
            .reachable_node_stream_and_since
            .keys()
            .copied()
            .collect();
        let staged_block = staged_handover.map(|handover| handover.base_block_hash);
        let prospect =
            draft::check_feasibility(cluster, intent, &statements, &reachable_nodes, staged_block)?;
        let record = draft::build_record(cluster, intent, &prospect, &signed_statements)?;

        let block_holders = if staged_handover.is_some() {
            reachable_members.iter().copied().collect()
        } else {
            prospect.assessment.adopted_block_holders
        };
        Ok(start_staging(record, block_holders))
    }

    /// Checks that no validator holds a record, or after a takeover a draft, that this store cannot
    /// verify. If that record is genuine, it may be in force somewhere, and a second record would
    /// fork the chain.
    pub(super) fn check_no_unknown_record(
        &self,
        cluster: &RecoveryClusterView<'_>,
        intent: &RecoveryIntent,
    ) -> Result<(), RecoveryBlocker> {
        let epochs = &cluster.epochs;

        // One Byzantine validator can invent a draft or record that no known authority has signed.
        // So such a report holds up only a takeover from a lost registry, and only until the
        // operator accepts data loss.
        let heeds_unsigned_reports = intent.is_takeover && !intent.accepts_block_loss;

        for member in Self::sets_to_seal(cluster, intent).flat_map(ValidatorSet::members) {
            let key = &member.public_key;
            let mut unknown_epoch = self.answers.unverified_epoch(key, epochs.epoch_in_force);
            if unknown_epoch.is_none() && heeds_unsigned_reports {
                unknown_epoch = self.unauthenticated_epoch(epochs, key);
            }

            if let Some(epoch) = unknown_epoch {
                let node = member.node_id.clone();
                return Err(RecoveryBlocker::UnknownRecord { node, epoch });
            }
        }
        Ok(())
    }

    /// Returns an epoch above the one in force that a node reports without any signature that this
    /// store can check: that of a staged draft whose predecessor the store lacks, or that of a
    /// record whose signer unknown owners may have appointed.
    fn unauthenticated_epoch(&self, epochs: &KnownEpochs<'_>, key: &PublicKey) -> Option<Epoch> {
        let answers = self.answers.of(key)?;

        let knows_predecessor_of_draft = answers.staged_draft.as_ref().is_some_and(|staged| {
            epochs
                .set_of_record(staged.draft.predecessor_hash)
                .is_some()
        });
        let unknown_draft = if knows_predecessor_of_draft {
            None
        } else {
            answers.staged_draft_epoch
        };

        let highest = unknown_draft.max(answers.unknown_signer_record_epoch)?;
        (highest > epochs.epoch_in_force).then_some(highest)
    }

    /// Directs the new and old validators to stage the current draft of the recovery's record, that
    /// is, to store it durably. Once enough of them have acknowledged it, returns the write that
    /// signs the record.
    fn stage(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        intent: RecoveryIntent,
        now: Now,
    ) -> RecoveryStep {
        let Some(mut draft) = self.draft.clone() else {
            return RecoveryStep::Wait;
        };
        sim_assert!(
            draft.ballot == intent.ballot,
            "the draft is staged under the current ballot"
        );

        let Some(old_set) = cluster.epochs.set_of_record(draft.record.predecessor_hash) else {
            // The draft succeeds a planned record that was known only from a survivor's lock, and
            // no reachable survivor reports that record any more. Start again under a new ballot.
            let reopen =
                |start| self.open_ballot(intent, start, RecoveryBallotReason::StagingStuck);
            return self.current_start().map_or(RecoveryStep::Wait, reopen);
        };
        if let Some(start) = self.current_start()
            && let Some(reason) = reason_to_replace_draft(cluster, &intent, &draft.record, old_set)
        {
            return self.open_ballot(intent, start, reason);
        }

        // The draft's predecessor (`old_set`) may be a planned epoch that is not in force yet. The
        // validators in force then stage the draft too. They confirm that the block which the
        // recovery makes final carries that epoch's record, and can show the draft to a later
        // registry whose store lacks the record.
        let set_in_force = cluster.epochs.set_in_force().unwrap_or(old_set);
        let participants: ReachableKeys = draft
            .record
            .members
            .iter()
            .chain(old_set.members())
            .chain(set_in_force.members())
            .map(|member| member.public_key)
            .collect();

        let mut acknowledgements: Vec<DraftAcknowledgement> = participants
            .iter()
            .filter_map(|key| self.answers.acknowledgement(key))
            .filter(|ack| ack.ballot == draft.ballot)
            .filter(|ack| ack.verify(&cluster.epochs.chain, &draft.record_hash))
            .cloned()
            .collect();
        if acknowledgements.len() > draft.acknowledgement_count {
            draft.acknowledgement_count = acknowledgements.len();
            draft.last_progress_at = now;
            self.draft = Some(draft.clone());
        }

        let staging = staging_progress(&draft.record, old_set, set_in_force, &acknowledgements);
        if staging.is_enough() {
            // Nodes count acknowledgements from outside the old and the new set only if the record
            // has a charter (the owners' rules of governance). Otherwise drop those, because the
            // limit on a record's acknowledgements does not allow for them.
            if draft.record.charter().is_none() {
                let new_members = &draft.record.members;
                let is_new = |key| new_members.iter().any(|member| member.public_key == key);
                acknowledgements
                    .retain(|ack| old_set.contains(&ack.member_key) || is_new(ack.member_key));
            }
            return RecoveryStep::Write {
                change: RecoveryWrite::SignRecord {
                    ballot: draft.ballot,
                    draft: Box::new(draft.record.clone()),
                    acknowledgements,
                },
                milestone: RecoveryMilestone::RecordSigned(staging),
            };
        }

        let nodes_to_ask: Vec<PublicKey> = participants
            .into_iter()
            .filter(|key| {
                self.reachable_node_stream_and_since.contains_key(key)
                    && !has_acknowledged(&acknowledgements, key)
            })
            .collect();
        let refusals = self.refusals(cluster, &nodes_to_ask);
        let summary = RecoverySummary::Staging { staging, refusals };
        self.set_status(cluster, RecoveryPhase::Staging, &summary);

        // If acknowledgements have stopped arriving, start a new attempt. It builds the draft
        // again, and can then choose among the nodes that are left.
        let is_stuck = now.saturating_sub(draft.last_progress_at) >= STAGING_TIMEOUT;
        if is_stuck && let Some(start) = self.current_start() {
            return self.open_ballot(intent, start, RecoveryBallotReason::StagingStuck);
        }

        let directive = Directive::Stage {
            ballot: draft.ballot,
            draft: Box::new(draft.record.clone()),
            adopted_block_holders: draft.adopted_block_sources.clone(),
        };
        let kind = SentDirective::Stage(draft.ballot);
        Self::send_or_wait(self.due_directives(
            nodes_to_ask.iter(),
            kind,
            ANSWER_TIMEOUT,
            now,
            &directive,
        ))
    }

    /// Returns those of these nodes that refused their last directive, with their reasons.
    fn refusals(
        &self,
        cluster: &RecoveryClusterView<'_>,
        keys: &[PublicKey],
    ) -> Vec<NodeObjection> {
        let refusal_of = |key| {
            let why = self.answers.of(key)?.last_directive_refusal.clone()?;
            let node = cluster.nodes.get(key)?.label().clone();
            Some(NodeObjection { node, reason: why })
        };
        keys.iter().filter_map(refusal_of).collect()
    }
}

/// Adds the statements of `handover` that have a lock. Each replaces the stored statement of its
/// author, unless the stored one has a higher head.
fn add_locks_of_handover(
    statements: &mut BTreeMap<PublicKey, SignedSealStatement>,
    handover: &EpochHandover,
) {
    for signed in &handover.seal_statements {
        let earlier = &signed.statement;
        let has_higher_head_since = statements
            .get(&earlier.author)
            .is_some_and(|stored| stored.statement.head_height > earlier.head_height);
        if earlier.lock.is_some() && !has_higher_head_since {
            statements.insert(earlier.author, signed.clone());
        }
    }
}

/// Returns why a draft must give way to a new one under a higher ballot, if it must.
fn reason_to_replace_draft(
    cluster: &RecoveryClusterView<'_>,
    intent: &RecoveryIntent,
    record: &EpochRecord,
    old_set: &ValidatorSet,
) -> Option<RecoveryBallotReason> {
    // After a takeover from a lost registry, that registry may have signed this draft, which may
    // thus be in force somewhere. A binding draft cannot be replaced either: its nodes will
    // acknowledge no other.
    if intent.is_takeover || cluster.epochs.is_draft_binding(record) {
        return None;
    }

    let is_revoked_newcomer = |member: &Member| {
        let node = cluster.nodes.get(&member.public_key);
        node.is_some_and(|node| node.is_seat_approval_revoked)
            && !old_set.contains(&member.public_key)
    };
    if record.members.iter().any(is_revoked_newcomer) {
        return Some(RecoveryBallotReason::MemberRevoked);
    }

    // Check again that the draft's base, the block from which the chain continues, loses no final
    // block. A higher certificate may have arrived since the draft was made.
    if let Some(handover) = &record.lost_epoch_handover {
        let base = (record.starts_after_height, handover.base_block_hash);
        if draft::check_base(cluster, intent, old_set.epoch(), base).is_err() {
            return Some(RecoveryBallotReason::StagingStuck);
        }
    }
    None
}

/// Counts the valid acknowledgements of a draft, and how many are needed to sign it.
fn staging_progress(
    record: &EpochRecord,
    old_set: &ValidatorSet,
    set_in_force: &ValidatorSet,
    acknowledgements: &[DraftAcknowledgement],
) -> RecoveryRecordAckCounts {
    let count_staged = |members: &[Member]| {
        members
            .iter()
            .filter(|member| has_acknowledged(acknowledgements, &member.public_key))
            .count()
    };
    let needed_from = |set: &ValidatorSet| match record.kind {
        RecordKind::Forced => 1,
        _ => min_survivors(set),
    };

    // The set in force and the draft's predecessor (`old_set`) both need enough acknowledgements,
    // but the result holds the counts of only one. Report the set in force as long as it falls
    // short, and then the old set.
    let earlier_set = if count_staged(set_in_force.members()) < needed_from(set_in_force) {
        set_in_force
    } else {
        old_set
    };

    let new_validators = record.members.len();
    RecoveryRecordAckCounts {
        epoch: record.number,
        new_validators,
        acks_from_new_validators: count_staged(&record.members),
        acks_needed_from_new_validators: old_set.rule().quorum(new_validators),
        acks_from_old_validators: count_staged(earlier_set.members()),
        acks_needed_from_old_validators: needed_from(earlier_set),
    }
}

fn has_acknowledged(acknowledgements: &[DraftAcknowledgement], key: &PublicKey) -> bool {
    acknowledgements.iter().any(|ack| ack.member_key == *key)
}
