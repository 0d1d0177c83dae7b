//! The handover: the conditions for it, before a seal and after it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use axolotl_common::{
    Epoch, EpochRecord, Frontier, FrontierGap, Hash, Height, Member, PublicKey, ValidatorSet,
    membership::{MAX_DRAFT_BYTES, RecordKind},
    owners::{Ownership, placeholder},
    recovery::{
        Handover, RecoveryAssessment, RecoveryObstacle, SignedStatement, Statement,
        assess_statements, assess_statements_forced, check_draft, min_survivors, safety_margin,
    },
};

use super::{ClusterView, NodeView, report::Lack};
use crate::{
    mutant,
    types::{milestone::Arithmetic, recovery_state::RecoveryIntent},
};

/// Members of a set that can be reached, and whose answers count.
pub(super) type Reached = BTreeSet<PublicKey>;

/// A recovery that could be completed with the statements and nodes at hand.
#[derive(Clone, Debug)]
pub(super) struct Prospect {
    /// Result of the statements.
    pub(super) finding: RecoveryAssessment,
    /// Authors of the statements used.
    pub(super) authors: BTreeSet<PublicKey>,
    /// The new validators, in list order.
    pub(super) members: Vec<Member>,
    /// The arithmetic that allows the recovery.
    pub(super) arithmetic: Arithmetic,
}

/// Returns the margin of `RECOVERY_TRUST`, unless an operator's decision lowers it.
fn least_margin(seen: &ClusterView<'_>, intent: &RecoveryIntent, set: &ValidatorSet) -> i64 {
    if intent.consent || intent.forced {
        return i64::MIN;
    }
    i64::try_from(seen.trust.tolerated_liars(set.rule(), set.len())).unwrap_or(i64::MAX)
}

/// Checks whether a recovery with these statements, one of each author, could be completed. `reached` are the
/// nodes that count as reachable, and `staged` is a block that one of them has staged.
pub(super) fn prospect(
    seen: &ClusterView<'_>,
    intent: &RecoveryIntent,
    statements: &[&Statement],
    reached: &Reached,
    staged: Option<Hash>,
) -> Result<Prospect, Lack> {
    let (finding, used) = served(seen, intent, statements, reached, staged)?;
    let succeeded = finding.predecessor_epoch();
    let sets = seen.epochs.sets;
    let old = sets
        .get(&succeeded)
        .ok_or(RecoveryObstacle::UnknownEpoch(succeeded))?;
    if succeeded > intent.epoch {
        return Err(Lack::EpochUnsealed { epoch: succeeded });
    }
    check_base(seen, intent, succeeded, finding.base())?;
    let governing = sets.get(&finding.governing_epoch).unwrap_or(old);
    let least = least_margin(seen, intent, governing);
    if finding.margin < least {
        return Err(Lack::Margin {
            survivors: finding.survivors.len(),
            validators: governing.len(),
            margin: finding.margin,
            needed: least,
        });
    }
    let ignored = |key: &PublicKey| {
        finding
            .ignored_authors
            .iter()
            .any(|(author, _)| author == key)
    };
    let sealed: BTreeSet<PublicKey> = used
        .iter()
        .filter(|s| s.sealed >= succeeded && !ignored(&s.author))
        .filter(|s| {
            old.member(&s.author)
                .is_some_and(|m| m.volume_id == s.volume)
        })
        .map(|s| s.author)
        .collect();
    let enough_old = match intent.forced {
        true => 1,
        false => min_survivors(old),
    };
    let (members, living) = successors(seen, old, &sealed, reached, enough_old)?;
    let survivors = finding.survivors.len();
    let arithmetic = Arithmetic {
        epoch: finding.governing_epoch,
        validators: governing.len(),
        quorum: governing.quorum(),
        survivors,
        shared: safety_margin(survivors, governing) + 1,
        margin: finding.margin,
        new_validators: members.len(),
        new_voting: living,
        new_quorum: old.rule().quorum(members.len()),
    };
    Ok(Prospect {
        authors: used.iter().map(|s| s.author).collect(),
        finding,
        members,
        arithmetic,
    })
}

/// Checks that a recovery of `epoch` from this block keeps the highest certified one. Sound survivors always do, so these have
/// forgotten votes.
pub(super) fn check_base(
    seen: &ClusterView<'_>,
    intent: &RecoveryIntent,
    epoch: Epoch,
    (base, hash): (Height, Hash),
) -> Result<(), Lack> {
    match seen
        .frontier
        .filter(|_| !intent.forced && !mutant!(RecoveredBelowCertificate))
    {
        Some(one)
            if one.compare(&Frontier {
                epoch,
                height: base,
                hash: Some(hash),
                ..one
            }) != FrontierGap::None =>
        {
            Err(Lack::FinalBlocks {
                certified: one.height,
                base,
            })
        }
        _ => Ok(()),
    }
}

/// Returns the new set and how many of its members vote at once, if those are a quorum and include `enough_old` old members.
pub(super) fn successors(
    seen: &ClusterView<'_>,
    old: &ValidatorSet,
    sealed: &BTreeSet<PublicKey>,
    reached: &Reached,
    enough_old: usize,
) -> Result<(Vec<Member>, usize), Lack> {
    let (members, living, staying) = new_set(seen, old, sealed, reached)?;
    if staying < enough_old {
        return Err(Lack::Acknowledgements {
            reachable: staying,
            needed: enough_old,
        });
    }
    let quorum = old.rule().quorum(members.len());
    if living < quorum {
        return Err(Lack::Voting {
            voting: living,
            validators: members.len(),
            quorum,
        });
    }
    Ok((members, living))
}

/// Judges the statements, without those whose chain or block no reachable node could serve.
fn served<'s>(
    seen: &ClusterView<'_>,
    intent: &RecoveryIntent,
    statements: &[&'s Statement],
    reached: &Reached,
    staged: Option<Hash>,
) -> Result<(RecoveryAssessment, Vec<&'s Statement>), Lack> {
    let mut used = statements.to_vec();
    let can_serve = |height| {
        let nodes = reached.iter().filter_map(|key| seen.nodes.get(key));
        nodes.map(|facts| facts.height).any(|head| head >= height)
    };
    loop {
        let judged = if intent.forced {
            assess_statements_forced(&used, seen.epochs.sets)
        } else {
            assess_statements(&used, seen.epochs.sets)
        };
        // The planned record in a lost survivor's lock must not keep the others from recovering without that survivor.
        if let Err(
            RecoveryObstacle::UnknownEpoch(epoch) | RecoveryObstacle::TooFewSurvivors { epoch, .. },
        ) = judged
            && let Some(lost) = used.iter().position(|s| {
                let carries = s.lock.as_ref().and_then(|lock| lock.carries);
                carries == Some(epoch)
                    && epoch > seen.epochs.in_force
                    && !reached.contains(&s.author)
            })
        {
            used.remove(lost);
            continue;
        }
        let finding = judged?;
        let tops = |s: &&Statement| s.head == finding.head && reached.contains(&s.author);
        let before = used.len();
        if !can_serve(finding.head) && !used.iter().any(tops) {
            used.retain(|s| s.head != finding.head);
        } else if finding
            .adopted_lock
            .as_ref()
            .is_some_and(|lock| Some(lock.block()) != staged)
            && !finding
                .block_holders
                .iter()
                .any(|key| reached.contains(key))
        {
            used.retain(|s| !finding.block_holders.contains(&s.author));
        }
        if used.len() == before {
            return Ok((finding, used));
        }
    }
}

/// Returns the new set, as large as the old one, with the number of its members that vote at once, and how
/// many old members are among those. Sealed members that can be reached keep their seats; then come learners
/// that have caught up, then those on their way, then sealed members that cannot be reached.
fn new_set(
    seen: &ClusterView<'_>,
    old: &ValidatorSet,
    sealed: &BTreeSet<PublicKey>,
    reached: &Reached,
) -> Result<(Vec<Member>, usize, usize), Lack> {
    let stays = |key: &PublicKey| sealed.contains(key) && reached.contains(key);
    let newcomer = |facts: &&NodeView| facts.candidate && !old.contains(&facts.member.public_key);
    let ready = |facts: &NodeView| facts.level && reached.contains(&facts.member.public_key);
    let mut newcomers: Vec<&NodeView> = seen.nodes.values().filter(newcomer).collect();
    let order = |facts: &NodeView| (!ready(facts), facts.label().number(), facts.label().clone());
    newcomers.sort_by_key(|facts| order(facts));
    if let Some(ownership) = old.ownership() {
        newcomers.retain(|facts| ready(facts));
        return Ok(owned_set(
            seen,
            (old, ownership),
            (sealed, reached),
            newcomers,
        ));
    }
    let level = newcomers.iter().filter(|facts| ready(facts)).count();
    let absent = old.members().iter();
    let absent = absent.filter(|m| sealed.contains(&m.public_key) && !stays(&m.public_key));
    let absent: Vec<PublicKey> = absent.map(|member| member.public_key).collect();
    let mut next: VecDeque<Member> = newcomers.iter().map(|facts| facts.member.clone()).collect();
    let staying = old
        .members()
        .iter()
        .filter(|m| stays(&m.public_key))
        .count();
    let free = old.len() - staying;
    let mut seats_of_absent = free.saturating_sub(next.len());
    if seats_of_absent > absent.len() {
        return Err(Lack::Replacements {
            missing: seats_of_absent - absent.len(),
        });
    }
    let mut members = Vec::with_capacity(old.len());
    for member in old.members() {
        let keeps_absent = seats_of_absent > 0 && absent.contains(&member.public_key);
        if stays(&member.public_key) || keeps_absent {
            seats_of_absent -= usize::from(keeps_absent);
            members.push(member.clone());
        } else {
            members.extend(next.pop_front());
        }
    }
    Ok((members, staying + level.min(free), staying))
}

/// As [`new_set`], where the seats have owners. A seat without a survivor goes to one of `spares` that its owner endorsed, else
/// stays with a sealed member that cannot be reached, else becomes vacant.
fn owned_set(
    seen: &ClusterView<'_>,
    (old, ownership): (&ValidatorSet, &Ownership),
    (sealed, reached): (&BTreeSet<PublicKey>, &Reached),
    mut spares: Vec<&NodeView>,
) -> (Vec<Member>, usize, usize) {
    // A spare with the label or the volume of a placeholder would spoil the draft after the seals.
    for vacant in (0..old.len()).map(|position| placeholder(&old.record_hash(), position)) {
        spares.retain(|spare| {
            *spare.label() != vacant.node_id && spare.member.volume_id != vacant.volume_id
        });
    }
    let (mut members, mut living, mut staying) = (Vec::new(), 0, 0);
    for (position, (member, seat)) in old.members().iter().zip(&ownership.seats).enumerate() {
        let is_sealed = sealed.contains(&member.public_key);
        let stays = is_sealed && reached.contains(&member.public_key);
        let is_endorsed = |spare: &&NodeView| {
            let endorser = seen.endorsements.endorser(ownership, &spare.member);
            endorser.is_some_and(|owner| owner.name == seat.owner)
        };
        let spare = spares.iter().position(is_endorsed).filter(|_| !stays);
        staying += usize::from(stays);
        living += usize::from(stays || spare.is_some());
        members.push(match spare {
            Some(place) => spares.remove(place).member.clone(),
            None if is_sealed => member.clone(),
            None => placeholder(&old.record_hash(), position),
        });
    }
    (members, living, staying)
}

/// Returns the record of a prospect, without acknowledgements, checked as every node will check it.
pub(super) fn record(
    seen: &ClusterView<'_>,
    intent: &RecoveryIntent,
    prospect: &Prospect,
    statements: &BTreeMap<PublicKey, SignedStatement>,
) -> Result<EpochRecord, Lack> {
    let epochs = &seen.epochs;
    let succeeded = prospect.finding.predecessor_epoch();
    let old = epochs.sets.get(&succeeded);
    let old = old.ok_or(RecoveryObstacle::UnknownEpoch(succeeded))?;
    let (base_height, base) = prospect.finding.base();
    let used = statements.iter();
    let used: Vec<&SignedStatement> = used
        .filter(|(author, _)| prospect.authors.contains(author))
        .map(|(_, signed)| signed)
        .collect();
    // After a take-over members may have sealed a planned epoch that this store never signed.
    let sealed = used.iter().map(|signed| signed.statement.sealed).max();
    let newest = epochs.newest().max(sealed.unwrap_or_default());
    let draft = EpochRecord {
        number: Epoch(newest.0 + 1),
        kind: match intent.forced {
            true => RecordKind::Forced,
            false => RecordKind::Recovery,
        },
        succeeds: old.record_hash(),
        members: prospect.members.clone(),
        base_height,
        expiry_height: None,
        handover: Some(Box::new(Handover {
            ballot: intent.ballot,
            statements: used.into_iter().cloned().collect(),
            base,
            adopted: prospect.finding.adopted_lock.is_some(),
        })),
        ownership: seen.endorsements.successor(old, &prospect.members),
    };
    let bytes = draft.size();
    if bytes > MAX_DRAFT_BYTES {
        return Err(Lack::RecordSize { bytes });
    }
    check_draft(&epochs.chain, &draft, epochs.sets)?;
    Ok(draft)
}
