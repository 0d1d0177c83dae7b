//! Decides whether a set of statements allows a recovery, chooses the new validators, and builds
//! the draft of the record.
//!
//! The dry run applies these checks to previews, and the sealing applies them to signed statements.
//! The *old set* is the one that the recovery record succeeds. That is the set which lost its
//! quorum, unless the adopted block carries a planned record.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use axolotl_common::{
    Epoch, EpochRecord, Frontier, FrontierGap, Hash, Height, Member, PublicKey, ValidatorSet,
    membership::{MAX_DRAFT_BYTES, RecordKind, check_members},
    owners::{Ownership, placeholder},
    recovery::{
        EpochHandover, RecoveryAssessment, RecoveryDraftError, RecoveryObstacle, SealStatement,
        SignedSealStatement, assess_statements, assess_statements_forced, check_draft,
        min_survivors, safety_margin,
    },
};

use super::{RecoveryClusterView, RecoveryNodeView, report::RecoveryBlocker};
use crate::{
    mutant,
    types::{milestone::RecoveryQuorumCounts, recovery_state::RecoveryIntent},
};

/// The keys of nodes that a directive can reach.
pub(super) type ReachableKeys = BTreeSet<PublicKey>;

/// A recovery that could be completed with the available statements and nodes.
#[derive(Clone, Debug)]
pub(super) struct FeasibleRecovery {
    /// What follows from the statements: where the chain continues, and how safe that is.
    pub(super) assessment: RecoveryAssessment,
    /// Authors of the statements that were assessed.
    pub(super) statement_authors: BTreeSet<PublicKey>,
    /// The new validators, in the order of the record.
    pub(super) new_members: Vec<Member>,
    /// The counts that justify the recovery, for the event that reports it.
    pub(super) quorum_counts: RecoveryQuorumCounts,
}

/// The validators that a recovery chooses for the new epoch.
pub(super) struct RecoveryValidatorChoice {
    /// All members, in the order of the record.
    members: Vec<Member>,
    /// How many of the members can vote at once.
    members_ready_to_vote: usize,
    /// How many of those are sealed members of the old set.
    reachable_survivors: usize,
}

/// Returns how many lying survivors the recovery must tolerate. That follows from `RECOVERY_TRUST`,
/// unless an operator has waived the requirement.
fn required_margin(
    cluster: &RecoveryClusterView<'_>,
    intent: &RecoveryIntent,
    set: &ValidatorSet,
) -> i64 {
    if intent.assumes_honest_survivors || intent.accepts_block_loss {
        return i64::MIN;
    }
    i64::try_from(
        cluster
            .survivor_fault_model
            .tolerated_liars(set.rule(), set.len()),
    )
    .unwrap_or(i64::MAX)
}

/// Checks whether a recovery could be completed with these statements, at most one per author.
/// `staged_block` is a block that a reachable node has staged, and can therefore serve.
pub(super) fn check_feasibility(
    cluster: &RecoveryClusterView<'_>,
    intent: &RecoveryIntent,
    statements: &[&SealStatement],
    reachable: &ReachableKeys,
    staged_block: Option<Hash>,
) -> Result<FeasibleRecovery, RecoveryBlocker> {
    let (assessment, used_statements) =
        assess_servable_statements(cluster, intent, statements, reachable, staged_block)?;

    let sets = cluster.epochs.validator_sets;
    let old_epoch = assessment.predecessor_epoch();
    let old_set = sets
        .get(&old_epoch)
        .ok_or(RecoveryObstacle::UnknownEpoch(old_epoch))?;
    if old_epoch > intent.seal_through_epoch {
        return Err(RecoveryBlocker::EpochUnsealed { epoch: old_epoch });
    }
    check_base(cluster, intent, old_epoch, assessment.base())?;

    let governing_set = sets.get(&assessment.epoch_of_next_block).unwrap_or(old_set);
    let survivors = assessment.survivors.len();
    let needed_margin = required_margin(cluster, intent, governing_set);
    if assessment.tolerated_lying_survivors < needed_margin {
        return Err(RecoveryBlocker::Margin {
            survivors,
            validators: governing_set.len(),
            tolerated_lying_survivors: assessment.tolerated_lying_survivors,
            required_liar_tolerance: needed_margin,
        });
    }

    // A member keeps its seat only if it has sealed (stopped voting in) the old epoch, the
    // assessment has not ignored its statement, and it runs on the volume that the epoch names.
    let may_keep_seat = |statement: &SealStatement| {
        let is_ignored = assessment
            .ignored_statement_authors
            .iter()
            .any(|(author, _)| *author == statement.author);
        let is_on_named_volume = old_set
            .member(&statement.author)
            .is_some_and(|member| member.volume_id == statement.volume_id);
        statement.sealed_epoch >= old_epoch && !is_ignored && is_on_named_volume
    };
    let sealed: BTreeSet<PublicKey> = used_statements
        .iter()
        .filter(|statement| may_keep_seat(statement))
        .map(|statement| statement.author)
        .collect();

    let needed_survivors = if intent.accepts_block_loss {
        1
    } else {
        min_survivors(old_set)
    };
    let new_set = choose_new_validators(cluster, old_set, &sealed, reachable, needed_survivors)?;

    let arithmetic = RecoveryQuorumCounts {
        replaced_epoch: assessment.epoch_of_next_block,
        old_validators: governing_set.len(),
        old_quorum: governing_set.quorum(),
        survivors,
        min_survivors_in_any_quorum: safety_margin(survivors, governing_set) + 1,
        tolerated_lying_survivors: assessment.tolerated_lying_survivors,
        new_validators: new_set.members.len(),
        new_validators_ready: new_set.members_ready_to_vote,
        new_quorum: old_set.rule().quorum(new_set.members.len()),
    };
    Ok(FeasibleRecovery {
        statement_authors: used_statements
            .iter()
            .map(|statement| statement.author)
            .collect(),
        assessment,
        new_members: new_set.members,
        quorum_counts: arithmetic,
    })
}

/// Checks that a recovery of `epoch` from this base block keeps the highest block known to be
/// final. With intact disks it always does, so a failure means that the survivors have lost votes.
/// A forced recovery is exempt.
pub(super) fn check_base(
    cluster: &RecoveryClusterView<'_>,
    intent: &RecoveryIntent,
    epoch: Epoch,
    (base_height, base_hash): (Height, Hash),
) -> Result<(), RecoveryBlocker> {
    let Some(frontier) = cluster.chain_frontier else {
        return Ok(());
    };
    if intent.accepts_block_loss || mutant!(RecoveredBelowCertificate) {
        return Ok(());
    }

    let base = Frontier {
        epoch,
        height: base_height,
        block_hash: Some(base_hash),
        ..frontier
    };
    if frontier.compare(&base) != FrontierGap::None {
        return Err(RecoveryBlocker::FinalBlocks {
            highest_certified_height: frontier.height,
            survivors_resume_height: base_height,
        });
    }
    Ok(())
}

/// Chooses the new validators. Fails unless a quorum of them can vote at once, and at least
/// `needed_survivors` sealed members of the old set are reachable to acknowledge the draft.
pub(super) fn choose_new_validators(
    cluster: &RecoveryClusterView<'_>,
    old_set: &ValidatorSet,
    sealed: &BTreeSet<PublicKey>,
    reachable: &ReachableKeys,
    needed_survivors: usize,
) -> Result<RecoveryValidatorChoice, RecoveryBlocker> {
    let new_set = fill_seats(cluster, old_set, sealed, reachable)?;
    if new_set.reachable_survivors < needed_survivors {
        return Err(RecoveryBlocker::Acknowledgements {
            reachable_sealed_validators: new_set.reachable_survivors,
            required_acknowledgements: needed_survivors,
        });
    }

    let quorum = old_set.rule().quorum(new_set.members.len());
    if new_set.members_ready_to_vote < quorum {
        return Err(RecoveryBlocker::Voting {
            new_validators_ready: new_set.members_ready_to_vote,
            new_validator_count: new_set.members.len(),
            new_quorum: quorum,
        });
    }
    Ok(new_set)
}

/// Assesses the statements, and returns the assessment with the statements that it used.
///
/// A validator can be lost after it made its statement. The new validators could then be unable to
/// fetch its head or its locked block. Such statements are dropped, and the rest is assessed again.
/// That is safe, because the remaining statements must meet the safety condition on their own.
fn assess_servable_statements<'s>(
    cluster: &RecoveryClusterView<'_>,
    intent: &RecoveryIntent,
    statements: &[&'s SealStatement],
    reachable: &ReachableKeys,
    staged_block: Option<Hash>,
) -> Result<(RecoveryAssessment, Vec<&'s SealStatement>), RecoveryBlocker> {
    let mut used = statements.to_vec();
    loop {
        let outcome = if intent.accepts_block_loss {
            assess_statements_forced(&used, cluster.epochs.validator_sets)
        } else {
            assess_statements(&used, cluster.epochs.validator_sets)
        };

        // The obstacle may come from one unreachable author, whose locked block plans an epoch that
        // is unknown or has too few survivors. Drop that statement and try again, so that the
        // others can recover without its author.
        if let Err(
            RecoveryObstacle::UnknownEpoch(epoch) | RecoveryObstacle::TooFewSurvivors { epoch, .. },
        ) = outcome
            && epoch > cluster.epochs.epoch_in_force
            && let Some(index) = used.iter().position(|statement| {
                let carried_epoch = statement
                    .lock
                    .as_ref()
                    .and_then(|lock| lock.locked_block_record_epoch);
                carried_epoch == Some(epoch) && !reachable.contains(&statement.author)
            })
        {
            used.remove(index);
            continue;
        }
        let assessment = outcome?;

        let head = assessment.head_height;
        let is_head_in_heartbeat = reachable
            .iter()
            .filter_map(|key| cluster.nodes.get(key))
            .any(|node| node.height >= head);
        let can_serve_head = is_head_in_heartbeat
            || used.iter().any(|statement| {
                statement.head_height == head && reachable.contains(&statement.author)
            });

        let holders = &assessment.adopted_block_holders;
        let can_serve_adopted_block =
            assessment
                .lock_on_adopted_block
                .as_ref()
                .is_none_or(|lock| {
                    Some(lock.block()) == staged_block
                        || holders.iter().any(|key| reachable.contains(key))
                });

        let count_before = used.len();
        if !can_serve_head {
            used.retain(|statement| statement.head_height != head);
        } else if !can_serve_adopted_block {
            used.retain(|statement| !holders.contains(&statement.author));
        }
        if used.len() == count_before {
            return Ok((assessment, used));
        }
    }
}

/// Chooses a new set of the same size as the old one. The seats go, in order of preference, to:
///
/// 1. sealed members that are reachable;
/// 2. reachable learners that have caught up;
/// 3. other learners;
/// 4. sealed members that are unreachable.
fn fill_seats(
    cluster: &RecoveryClusterView<'_>,
    old_set: &ValidatorSet,
    sealed: &BTreeSet<PublicKey>,
    reachable: &ReachableKeys,
) -> Result<RecoveryValidatorChoice, RecoveryBlocker> {
    let is_ready =
        |node: &RecoveryNodeView| node.is_caught_up && reachable.contains(&node.member.public_key);
    let mut newcomers: Vec<&RecoveryNodeView> = cluster
        .nodes
        .values()
        .filter(|node| node.is_validator_candidate && !old_set.contains(&node.member.public_key))
        .collect();
    newcomers.sort_by_key(|node| (!is_ready(node), node.label().number(), node.label().clone()));

    if let Some(ownership) = old_set.ownership() {
        newcomers.retain(|node| is_ready(node));
        let new_set = fill_owned_seats(cluster, old_set, ownership, sealed, reachable, newcomers);
        return Ok(new_set);
    }

    let is_reachable_survivor = |key: &PublicKey| sealed.contains(key) && reachable.contains(key);
    let is_unreachable_survivor =
        |key: &PublicKey| sealed.contains(key) && !reachable.contains(key);
    let old_keys = || old_set.members().iter().map(|member| &member.public_key);
    let reachable_survivors = old_keys().filter(|key| is_reachable_survivor(key)).count();
    let unreachable_survivors = old_keys()
        .filter(|key| is_unreachable_survivor(key))
        .count();

    // Unreachable survivors keep only the seats for which there is no newcomer.
    let free_seats = old_set.len() - reachable_survivors;
    let mut seats_for_unreachable = free_seats.saturating_sub(newcomers.len());
    if seats_for_unreachable > unreachable_survivors {
        return Err(RecoveryBlocker::Replacements {
            missing: seats_for_unreachable - unreachable_survivors,
        });
    }

    // A newcomer takes the position of the member that it replaces.
    let mut unseated_newcomers: VecDeque<Member> =
        newcomers.iter().map(|node| node.member.clone()).collect();
    let mut members = Vec::with_capacity(old_set.len());
    for member in old_set.members() {
        if is_reachable_survivor(&member.public_key) {
            members.push(member.clone());
        } else if seats_for_unreachable > 0 && is_unreachable_survivor(&member.public_key) {
            seats_for_unreachable -= 1;
            members.push(member.clone());
        } else {
            members.extend(unseated_newcomers.pop_front());
        }
    }

    let ready_newcomers = newcomers.iter().filter(|node| is_ready(node)).count();
    Ok(RecoveryValidatorChoice {
        members,
        members_ready_to_vote: reachable_survivors + ready_newcomers.min(free_seats),
        reachable_survivors,
    })
}

/// Chooses the new set on a chain whose seats have owners. Each seat goes, in order of preference,
/// to:
///
/// 1. its current member, if that is sealed and reachable;
/// 2. one of `spares` that the seat's owner has endorsed;
/// 3. its current member, if that is sealed;
/// 4. a placeholder, which marks the seat as vacant.
fn fill_owned_seats(
    cluster: &RecoveryClusterView<'_>,
    old_set: &ValidatorSet,
    ownership: &Ownership,
    sealed: &BTreeSet<PublicKey>,
    reachable: &ReachableKeys,
    mut spares: Vec<&RecoveryNodeView>,
) -> RecoveryValidatorChoice {
    // A placeholder's label and volume are predictable. Leave out any spare that uses one of them:
    // a duplicate would make the draft invalid, and that would be noticed only after the survivors
    // have stopped voting for good.
    for position in 0..old_set.len() {
        let vacancy = placeholder(&old_set.record_hash(), position);
        spares.retain(|spare| {
            *spare.label() != vacancy.node_id && spare.member.volume_id != vacancy.volume_id
        });
    }

    let mut new_set = RecoveryValidatorChoice {
        members: Vec::new(),
        members_ready_to_vote: 0,
        reachable_survivors: 0,
    };
    for (position, (member, seat)) in old_set.members().iter().zip(&ownership.seats).enumerate() {
        let is_sealed = sealed.contains(&member.public_key);
        let is_endorsed_for_seat = |spare: &&RecoveryNodeView| {
            let endorser = cluster.endorsements.endorser(ownership, &spare.member);
            endorser.is_some_and(|owner| owner.name == seat.owner)
        };

        let new_member = if is_sealed && reachable.contains(&member.public_key) {
            new_set.reachable_survivors += 1;
            new_set.members_ready_to_vote += 1;
            member.clone()
        } else if let Some(index) = spares.iter().position(is_endorsed_for_seat) {
            new_set.members_ready_to_vote += 1;
            spares.remove(index).member.clone()
        } else if is_sealed {
            member.clone()
        } else {
            placeholder(&old_set.record_hash(), position)
        };
        new_set.members.push(new_member);
    }
    new_set
}

/// Builds the draft of the recovery's record, and checks it as every node will check it.
pub(super) fn build_record(
    cluster: &RecoveryClusterView<'_>,
    intent: &RecoveryIntent,
    prospect: &FeasibleRecovery,
    statements: &BTreeMap<PublicKey, SignedSealStatement>,
) -> Result<EpochRecord, RecoveryBlocker> {
    let epochs = &cluster.epochs;
    let old_epoch = prospect.assessment.predecessor_epoch();
    let old_set = epochs
        .validator_sets
        .get(&old_epoch)
        .ok_or(RecoveryObstacle::UnknownEpoch(old_epoch))?;
    let used_statements: Vec<&SignedSealStatement> = statements
        .iter()
        .filter(|(author, _)| prospect.statement_authors.contains(author))
        .map(|(_, signed)| signed)
        .collect();

    // A validator never votes again in or below an epoch that it has sealed, so the new epoch must
    // be above every seal. Validators may have sealed an epoch that only a lost store knew.
    let highest_seal = used_statements
        .iter()
        .map(|signed| signed.statement.sealed_epoch)
        .max();
    let highest_used_number = epochs
        .highest_signed()
        .max(highest_seal.unwrap_or_default());

    let kind = if intent.accepts_block_loss {
        RecordKind::Forced
    } else {
        RecordKind::Recovery
    };
    let (base_height, base) = prospect.assessment.base();
    let mut draft = EpochRecord {
        number: Epoch(highest_used_number.0 + 1),
        kind,
        predecessor_hash: old_set.record_hash(),
        members: prospect.new_members.clone(),
        starts_after_height: base_height,
        expiry_height: None,
        lost_epoch_handover: Some(Box::new(EpochHandover {
            ballot: intent.ballot,
            seal_statements: used_statements.into_iter().cloned().collect(),
            base_block_hash: base,
            finalizes_locked_base_block: prospect.assessment.lock_on_adopted_block.is_some(),
        })),
        ownership: cluster
            .endorsements
            .next_ownership(old_set, &prospect.new_members),
    };
    draft.link_to_governance_of(old_set);

    let bytes = draft.size();
    if bytes > MAX_DRAFT_BYTES {
        return Err(RecoveryBlocker::RecordSize { bytes });
    }
    check_members(&draft).map_err(|_| {
        RecoveryDraftError::Contradiction("two new validators share a label, key or volume")
    })?;
    check_draft(&epochs.chain, &draft, epochs.validator_sets)?;
    Ok(draft)
}
