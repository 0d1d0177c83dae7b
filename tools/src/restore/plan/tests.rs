//! Tables, and all small worlds against an oracle. A mutant is the real code with one fact hidden from it.
//!
//! In each world a forced recovery above block 1 left validators 1 to 4, of which 2, 3 and 4 voted for the last block. Node 5
//! is a spare, unless that block gives it the seat of 4.

use axolotl_chain::{HeldBlocks, Timeline, TimelineAncestry};
use axolotl_common::{
    Epoch, Hash, Member, NodeId, Origin, PublicKey, Signature, VolumeId,
    membership::MAX_EPOCH_STEP,
    owners::{Owner, OwnersCharter, Ownership, Revocation},
};

use self::Fate::{Abandoned, Behind, Elsewhere, Head, Lost, NoVotes, Old};
use super::{
    RestoreProcedure::{ForcedRecovery, Recovery, Restart, Start, TakeOver},
    *,
};
use crate::snapshot::{
    disk::ConsensusLogSummary,
    restart::limits::{RestartRefusal, restart_epoch},
};

/// The last final block.
const LAST: u64 = 5;
const VOTERS: [u8; 3] = [2, 3, 4];

/// What became of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Lost,
    /// It has the last block.
    Head,
    /// It has the block before; a voter has the last one as a lock.
    Behind,
    /// It is two blocks behind; that of a voter is an old copy.
    Old,
    /// As `Behind`, without the consensus log.
    NoVotes,
    /// As `Head`, outside the site.
    Elsewhere,
    /// It is far ahead on the original timeline.
    Abandoned,
}

impl Fate {
    /// Returns its height on the chain that counts.
    fn height(self) -> Option<u64> {
        match self {
            Head | Elsewhere => Some(LAST),
            Behind | NoVotes => Some(LAST - 1),
            Old => Some(LAST - 2),
            Lost | Abandoned => None,
        }
    }
}

fn member(node: u8) -> Member {
    Member {
        node_id: NodeId::numbered(node.into()),
        public_key: PublicKey([node; 32]),
        volume_id: VolumeId([node; 16]),
    }
}

fn seats(height: u64, moves_seat: bool) -> [u8; 4] {
    [1, 2, 3, 4 + u8::from(moves_seat && height == LAST)]
}

fn position(height: u64, moves_seat: bool) -> ChainEndSummary {
    let forced = Timeline {
        first_epoch: Epoch(10),
        first_record_hash: Hash([1; 32]),
        first_height: Height(2),
        adopted_block_hash: None,
    };
    ChainEndSummary {
        genesis_hash: Hash([0; 32]),
        timelines: TimelineAncestry(vec![forced]),
        height: Height(height),
        hash: Hash([height as u8; 32]),
        timestamp: height,
        next_block_epoch: Epoch(10 + u64::from(moves_seat && height == LAST)),
        next_block_validators: seats(height, moves_seat).map(member).into(),
        quorum: 3,
        min_survivors_for_recovery: 2,
        authority_generation: 0,
        chain_ownership: None,
        empty_block_interval_ms: None,
    }
}

fn in_epoch(epoch: u64) -> ChainEndSummary {
    ChainEndSummary {
        next_block_epoch: Epoch(epoch),
        ..position(LAST, false)
    }
}

fn abandoned() -> ChainEndSummary {
    ChainEndSummary {
        timelines: TimelineAncestry::default(),
        height: Height(LAST + 4),
        ..in_epoch(20)
    }
}

/// Returns the disks of nodes 1, 2 and so on.
fn disks_of(fates: &[Fate], moves_seat: bool) -> Vec<SurvivingDisk> {
    let disk = |(node, fate): (u8, Fate)| {
        let Member {
            public_key,
            volume_id,
            ..
        } = member(node);
        let position = fate
            .height()
            .map_or_else(abandoned, |height| position(height, moves_seat));
        let state = DiskState {
            identity: VolumeIdentity {
                volume_id,
                public_key,
            },
            held_blocks: HeldBlocks {
                oldest_block_height: Height(1),
                chain_end: position,
            },
            genesis_height: Origin::ZERO,
            is_running: false,
            considers_itself_fit_to_vote: fate != NoVotes,
            consensus_log: None,
            offline_keys: None,
            appointment: None,
        };
        SurvivingDisk {
            label_or_path: node.to_string(),
            belongs_to_restored_site: fate != Elsewhere,
            flaw: None,
            state,
        }
    };

    (1..)
        .zip(fates.iter().copied())
        .filter(|(_, fate)| *fate != Lost)
        .map(disk)
        .collect()
}

/// Chooses beside an archive that has the last block.
fn chosen(disks: &[SurvivingDisk], has_registry: bool) -> RestoreProcedure {
    choose(disks, &position(LAST, false), Height(LAST), has_registry)
}

#[test]
fn the_least_lossy_safe_procedure_is_chosen_for_the_disks_and_registry_that_survive() {
    // Each row has the state of each node's disk, and the expected procedure if the registry
    // survives and if it is lost.
    let table: &[(&[Fate], [RestoreProcedure; 2])] = &[
        (&[Head, Head, Head, Head], [Start, TakeOver]),
        (&[Old, Behind, Head], [Start, TakeOver]),
        // Validators that are one block behind cannot be told from disks that were rolled back by
        // one block and have forgotten their votes.
        (&[Behind, Behind, Behind], [Restart; 2]),
        (&[Head, Head], [Recovery, ForcedRecovery]),
        (&[Behind, Behind], [Restart; 2]),
        (
            &[Head, NoVotes, Elsewhere, Abandoned, Head],
            [ForcedRecovery; 2],
        ),
        (&[Behind], [Restart; 2]),
        (&[Old, Old, Old, Old], [Restart; 2]),
        (&[Lost, Lost, Lost, Lost, Head], [Restart; 2]),
        (&[], [Restart; 2]),
        // The validator that is only one block behind may be the one that did not vote for the last
        // block, and so has no lock on it.
        (&[Behind, Old, Old], [Restart; 2]),
    ];
    for (fates, expected) in table {
        let found = [true, false].map(|has_registry| chosen(&disks_of(fates, false), has_registry));
        assert_eq!(found, *expected, "{fates:?}");
    }
}

#[test]
fn a_duplicated_validator_disk_counts_once_and_a_disk_with_the_wrong_volume_id_not_at_all() {
    let mut disks = disks_of(&[Head, Head], false);
    disks.push(disks[0].clone());
    assert_eq!(chosen(&disks, true), Recovery);
    disks[1].state.identity.volume_id = VolumeId([9; 16]);
    assert_eq!(chosen(&disks, true), ForcedRecovery);
}

#[test]
fn lagging_running_validators_are_kept_only_if_a_running_node_has_the_last_block() {
    // The archive is inspected before the four validators, and the spare node after them. If the
    // running spare has the last block, the validators may only seem to lag because the chain
    // advanced during the inspection.
    for (spare, expected) in [(Head, Start), (Lost, Restart)] {
        let mut disks = disks_of(&[Old, Old, Old, Old, spare], false);
        disks
            .iter_mut()
            .for_each(|disk| disk.state.is_running = true);
        assert_eq!(chosen(&disks, true), expected, "{spare:?}");
    }
}

#[test]
fn disks_and_backups_are_ranked_by_timeline_then_height_then_epoch() {
    let copies = [
        abandoned(),
        in_epoch(10),
        in_epoch(11),
        position(LAST + 1, false),
    ];
    assert!(copies.is_sorted_by(|a, b| a.rank() < b.rank()));
}

#[test]
fn restarting_from_a_block_before_a_change_of_owners_or_authority_key_is_refused() {
    let owner = Owner::new("acme".parse().unwrap(), PublicKey([7; 32]));
    let owned = |owner: &Owner, charter: Option<OwnersCharter>| ChainEndSummary {
        chain_ownership: Some(Ownership {
            governance: None,
            owners: vec![owner.clone()],
            seats: Vec::new(),
            charter,
        }),
        ..in_epoch(10)
    };
    let (base, mut rotated, mut revoking) = (owned(&owner, None), owner.clone(), owner.clone());
    rotated.key = PublicKey([8; 32]);
    revoking.node_revocations.push(Revocation {
        owner_key: owner.key,
        node_key: member(1).public_key,
        signature: Signature([0; 64]),
    });

    for (base, latest) in [
        (&in_epoch(10), base.clone()),
        (&base, owned(&rotated, None)),
        (&base, owned(&revoking, None)),
        (&base, owned(&owner, Some(OwnersCharter::default()))),
        (
            &base,
            ChainEndSummary {
                authority_generation: 1,
                ..base.clone()
            },
        ),
    ] {
        let refusal = RestartRefusal::Governance(Height(LAST));
        assert_eq!(restart_epoch(base, &latest, Epoch(10)), Err(refusal));
        assert_eq!(restart_epoch(&latest, &latest, Epoch(10)), Ok(Epoch(74)));
    }

    // Replacing a validator is not a governance change, so a restart from below it is allowed.
    assert!(restart_epoch(&position(2, true), &position(LAST, true), Epoch(11)).is_ok());
}

#[test]
fn a_restart_picks_an_unused_epoch_within_the_maximum_jump_and_fails_if_none_is_left() {
    let base = in_epoch(10);
    let real = |highest: u64| {
        restart_epoch(&base, &base, Epoch(highest))
            .ok()
            .map(|epoch| epoch.0)
    };
    let is_right = |rule: &dyn Fn(u64) -> Option<u64>| {
        (0..2 * MAX_EPOCH_STEP).all(|highest| {
            let free = highest.max(10) + 1..=10 + MAX_EPOCH_STEP;
            rule(highest).map_or(free.is_empty(), |epoch| free.contains(&epoch))
        })
    };
    assert!(is_right(&real));
    assert!(!is_right(&|_| real(0)), "ignores the archive");
    assert!(
        !is_right(&|highest| real(highest).map(|_| highest + 512)),
        "jumps too far"
    );

    let repeated: Vec<u64> = std::iter::successors(real(10), |epoch| real(*epoch))
        .take(40)
        .collect();
    let (full_gaps, halved_gaps) = repeated.split_at(15);
    assert_eq!(full_gaps, Vec::from_iter((1..=15).map(|n| 10 + 64 * n)));
    assert_eq!(halved_gaps, [1002, 1018, 1026, 1030, 1032, 1033, 1034]);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    None,
    RankedByHeight,
    OldCopiesCount,
    DamagedSegmentsIgnored,
    VotesNotNeeded,
    TimelinesIgnored,
    OtherCopiesIgnored,
    RegistryIgnored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    AbandonedTimeline,
    TooFewSurvivors,
    /// The timeline goes on without its last block, and gets another at that height.
    StaleDisksStart,
    BelowSurvivingCopy,
    NeedlessLoss,
}

#[derive(Clone, Copy, Debug)]
struct World {
    fates: [Fate; 5],
    moves_seat: bool,
    has_registry: bool,
    /// The archive's last readable block. The names of its segments reach the last final one.
    archive: Option<u64>,
}

impl World {
    fn all() -> Vec<Self> {
        let kinds = [Lost, Head, Behind, Old, NoVotes, Elsewhere, Abandoned];
        let mut worlds = Vec::new();
        // To keep the number of cases down, node 5 is only `Lost`, `Head` or `Behind`, and cases
        // that merely swap the interchangeable nodes 2 and 3 are skipped.
        for number in 0..3 * 7_usize.pow(4) {
            let digits = [0, 1, 2, 3, 4].map(|place| number / 7_usize.pow(place) % 7);
            if digits[1] < digits[2] {
                continue;
            }
            let fates = digits.map(|digit| kinds[digit]);
            for archive in [None, Some(LAST), Some(LAST - 2)] {
                for moves_seat in [false, true] {
                    worlds.extend([true, false].map(|has_registry| Self {
                        fates,
                        moves_seat,
                        has_registry,
                        archive,
                    }));
                }
            }
        }
        worlds
    }

    /// Plans as the survey does.
    fn plan(&self, mutant: Mutant) -> (RestoreProcedure, ChainEndSummary) {
        let mut disks = disks_of(&self.fates, self.moves_seat);
        let archived = self.archive.map(|height| position(height, self.moves_seat));
        let copies = disks.iter().map(SurvivingDisk::position).chain(&archived);
        let best = match mutant {
            Mutant::RankedByHeight => copies.max_by_key(|copy| copy.height),
            _ => copies.max_by_key(|copy| copy.rank()),
        };

        let mut end = best.unwrap().clone();
        let (height, mut known) = (
            end.height,
            self.archive.map_or(end.height, |_| Height(LAST)),
        );
        match mutant {
            Mutant::OldCopiesCount => known = Height(0),
            Mutant::DamagedSegmentsIgnored => known = height,
            Mutant::OtherCopiesIgnored => end.height = Height(0),
            Mutant::VotesNotNeeded => disks
                .iter_mut()
                .for_each(|disk| disk.state.considers_itself_fit_to_vote = true),
            Mutant::TimelinesIgnored => disks.iter_mut().for_each(|disk| {
                disk.state.held_blocks.chain_end.timelines = end.timelines.clone();
            }),
            _ => {}
        }

        let has_registry = self.has_registry && mutant != Mutant::RegistryIgnored;
        (
            choose(&disks, &end, known, has_registry),
            ChainEndSummary { height, ..end },
        )
    }

    /// Judges the plan by what really happened.
    fn violation(&self, mutant: Mutant) -> Option<Violation> {
        let best = self
            .fates
            .into_iter()
            .filter_map(Fate::height)
            .chain(self.archive)
            .max()?;

        // If no disk or archive shows that the last block existed, the planner cannot know that the
        // block changed the validator set, or that a disk was rolled back. Do not judge such cases.
        if best < LAST
            && self.archive.is_none()
            && (self.moves_seat || self.fates[1..4].contains(&Old))
        {
            return None;
        }

        let mut able = seats(best, self.moves_seat)
            .map(|node| (node, self.fates[usize::from(node) - 1]))
            .to_vec();
        able.retain(|(_, fate)| matches!(fate, Head | Behind | Old));
        let head = able.iter().filter_map(|(_, fate)| fate.height()).max();
        let has_lock = able
            .iter()
            .any(|(node, fate)| *fate == Behind && VOTERS.contains(node));
        let has_last = head == Some(LAST);
        // Three validators, or two with the registry, continue the chain on their own once they are
        // started, whichever procedure the plan names.
        let suffice = able.len() >= 3 || (able.len() == 2 && self.has_registry);

        let (procedure, end) = self.plan(mutant);
        let (is_possible, kept) = match procedure {
            Start => (able.len() >= 3 && self.has_registry, Some(LAST)),
            TakeOver => (able.len() >= 3, Some(LAST)),
            Recovery => (able.len() >= 2 && self.has_registry, Some(LAST)),
            ForcedRecovery => (!able.is_empty(), head),
            Restart => (true, Some(end.height.0)),
        };

        let violations = [
            (end.timelines.0.is_empty(), Violation::AbandonedTimeline),
            (!is_possible, Violation::TooFewSurvivors),
            (
                procedure != Restart && suffice && !has_last && !has_lock,
                Violation::StaleDisksStart,
            ),
            (kept < Some(best), Violation::BelowSurvivingCopy),
            (
                procedure.may_lose_blocks() && suffice && has_last,
                Violation::NeedlessLoss,
            ),
        ];
        violations
            .into_iter()
            .find_map(|(occurs, violation)| occurs.then_some(violation))
    }
}

#[test]
fn every_combination_of_surviving_disks_gets_a_safe_plan_that_loses_no_block_needlessly() {
    for world in World::all() {
        assert_eq!(
            world.violation(Mutant::None),
            None,
            "{world:?}: {:?}",
            world.plan(Mutant::None).0
        );
    }
}

#[test]
fn the_exhaustive_plan_check_detects_each_deliberately_injected_planner_bug() {
    let worlds = World::all();
    for (mutant, violation) in [
        (Mutant::RankedByHeight, Violation::AbandonedTimeline),
        (Mutant::OldCopiesCount, Violation::StaleDisksStart),
        (Mutant::DamagedSegmentsIgnored, Violation::StaleDisksStart),
        (Mutant::VotesNotNeeded, Violation::TooFewSurvivors),
        (Mutant::TimelinesIgnored, Violation::TooFewSurvivors),
        (Mutant::OtherCopiesIgnored, Violation::BelowSurvivingCopy),
        (Mutant::RegistryIgnored, Violation::NeedlessLoss),
    ] {
        let is_caught = worlds
            .iter()
            .any(|world| world.violation(mutant) == Some(violation));
        assert!(is_caught, "{mutant:?} is not caught");
    }
}

#[test]
fn a_validator_whose_disk_lacks_a_vote_it_signed_does_not_count_towards_the_quorum() {
    let end = position(LAST, false);
    let certificate = CommitCertificate {
        epoch: end.next_block_epoch,
        height: end.height,
        round: Default::default(),
        block_hash: end.hash,
        signatures: VOTERS
            .map(|node| (member(node).public_key, axolotl_common::Signature::MISSING))
            .into(),
    };

    // Node 1 did not sign the last block, so as `Old` it is merely behind. Nodes 2 to 4 did sign
    // it, so as `Old` they have lost their own votes.
    for (fates, expected) in [
        ([Old, Head, Behind, Behind], Start),
        ([Head, Head, Head, Old], Start),
        ([Head, Head, Old, Old], Recovery),
        ([Old, Head, Old, Old], Restart),
        ([Head, Old, Old, Old], Restart),
    ] {
        let mut disks = disks_of(&fates, false);
        for (disk, fate) in disks.iter_mut().zip(fates) {
            disk.state.consensus_log = Some(ConsensusLogSummary {
                has_conflict: false,
                highest_block_ever_held: disk.position().height,
                last_own_vote: certificate
                    .precommit_of(&disk.state.identity.public_key)
                    .filter(|_| fate != Old),
                has_lost_tail: false,
                last_votes_of_validators: certificate
                    .precommits()
                    .filter(|_| fate == Head)
                    .collect(),
            });
        }

        detect_flaws(&mut disks, &end, None);
        assert_eq!(chosen(&disks, true), expected, "{fates:?}");
    }
}
