//! Effects of a change of the validators between two heights on one driver.

use std::sync::Arc;

use axolotl_common::{
    EpochRecord, Member, NodeId, Origin, QuorumRule, ValidatorSet, genesis::ConsensusTiming,
    membership::RecordKind,
};

use super::*;
use crate::{
    proposer::LeaderTerms,
    test_support::{chain, key, set, testimony},
};

fn config(number: u8) -> ConsensusConfig {
    ConsensusConfig {
        chain: chain(),
        key: key(number),
        volume: VolumeId([number; 16]),
        data_dir_start_count: 1,
        timing: ConsensusTiming::default(),
        leader_terms: LeaderTerms {
            genesis_height: Origin::ZERO,
            term_blocks: 1_000,
            min_blocks_before_handover: None,
        },
        max_block_bytes: 1_000,
        read_block_summary: |_| None,
    }
}

fn start(
    height: u64,
    validators: &Arc<ValidatorSet>,
    previous: Option<&Arc<ValidatorSet>>,
    builder: u8,
) -> HeightStart {
    HeightStart {
        height: Height(height),
        validators: Arc::clone(validators),
        consensus_param_overrides: None,
        parent_builder: Some(key(builder).public()),
        next_leader_named_by_parent: None,
        previous_epoch_validators: previous.cloned(),
        parent_certificate: None,
    }
}

fn answer(driver: &mut Driver, from: u8) -> Vec<Effect> {
    let from = key(from).public();
    driver.step(Now::ZERO, testimony(from, None))
}

/// Returns whether any message of this node went to the log or to others.
fn signed(effects: &[Effect]) -> bool {
    let own = |effect: &Effect| {
        matches!(
            effect,
            Effect::Broadcast(_) | Effect::Append(_) | Effect::BuildBlock { .. }
        )
    };
    effects.iter().any(own)
}

/// A driver at height 5, where 1 to 4 vote.
fn at_height_five(config: ConsensusConfig) -> (Driver, Arc<ValidatorSet>) {
    let old = Arc::new(set(3, &[1, 2, 3, 4]));
    let mut driver = Driver::new(config);
    driver.replay(Now::ZERO, start(5, &old, None, 2), Vec::new());
    (driver, old)
}

#[test]
fn a_new_validator_votes_only_after_its_peers_have_reported_the_highest_vote_of_its_key() {
    let (mut driver, old) = at_height_five(config(5));
    assert!(!driver.is_validator() && !driver.is_voter());
    let new = Arc::new(set(4, &[1, 2, 3, 5]));
    let begin = Input::BeginHeight(start(6, &new, Some(&old), 2));
    let effects = driver.step(Now::ZERO, begin);
    assert!(effects.contains(&Effect::AskHighestVotes), "{effects:?}");
    assert!(driver.is_validator() && !driver.is_voter());
    let mut effects = driver.step(Now::ZERO, Input::HasWork(true));
    // Validators that have left do not count.
    for from in [4, 1] {
        effects.extend(answer(&mut driver, from));
        assert!(!driver.is_voter(), "an answer of {from} is not enough");
    }
    assert!(!signed(&effects), "{effects:?}");
    answer(&mut driver, 3);
    assert!(driver.is_voter());
    // The next height needs no answers any more.
    let effects = driver.step(Now::ZERO, Input::BeginHeight(start(7, &new, None, 2)));
    assert!(!effects.contains(&Effect::AskHighestVotes), "{effects:?}");
    assert!(driver.is_voter());
}

#[test]
fn a_removed_validator_follows_the_rounds_without_signing() {
    let (mut driver, old) = at_height_five(config(1));
    for from in [2, 3] {
        answer(&mut driver, from);
    }
    assert!(driver.is_voter());
    let new = Arc::new(set(4, &[2, 3, 4, 5]));
    let begin = Input::BeginHeight(start(6, &new, Some(&old), 1));
    let mut effects = driver.step(Now::ZERO, begin);
    effects.extend(driver.step(Now::ZERO, Input::HasWork(true)));
    assert!(!driver.is_validator() && !driver.is_voter());
    assert!(!signed(&effects), "{effects:?}");
    assert_eq!(driver.round(), Some(Round(0)), "it follows the rounds");
}

#[test]
fn a_validator_signs_nothing_in_an_epoch_that_binds_its_key_to_another_data_volume() {
    let named = |epoch, volume| {
        let members = [1, 2, 3, 5].map(|number| Member {
            node_id: NodeId::numbered(u64::from(number)),
            public_key: key(number).public(),
            volume_id: VolumeId([if number == 5 { volume } else { number }; 16]),
        });
        let record = EpochRecord {
            number: Epoch(epoch),
            kind: RecordKind::Planned,
            predecessor_hash: Hash([0; 32]),
            members: members.to_vec(),
            starts_after_height: Height(0),
            expiry_height: None,
            lost_epoch_handover: None,
            ownership: None,
        };
        let rule = QuorumRule::Byzantine;
        Arc::new(ValidatorSet::new(&chain(), &record, rule))
    };
    let (mut driver, old) = at_height_five(config(5));
    let (foreign, own) = (named(4, 77), named(6, 5));
    let begin = Input::BeginHeight(start(6, &foreign, Some(&old), 2));
    let mut effects = driver.step(Now::ZERO, begin);
    effects.extend(driver.step(Now::ZERO, Input::HasWork(true)));
    for from in [1, 2, 3] {
        effects.extend(answer(&mut driver, from));
    }
    assert_eq!(driver.mismatched_volume(), Some(VolumeId([77; 16])));
    assert!(driver.is_validator() && !driver.is_voter());
    assert!(!signed(&effects), "{effects:?}");
    assert!(
        !effects.contains(&Effect::AskHighestVotes),
        "nothing to ask"
    );
    // A restart does not change this.
    let mut again = Driver::new(config(5));
    again.replay(Now::ZERO, start(6, &foreign, Some(&old), 2), Vec::new());
    assert_eq!(again.mismatched_volume(), Some(VolumeId([77; 16])));
    assert!(!again.is_voter() && !again.awaits_amnesia_check());
    // A record that names this volume does.
    driver.step(
        Now::ZERO,
        Input::BeginHeight(start(7, &own, Some(&foreign), 2)),
    );
    for from in [1, 2] {
        answer(&mut driver, from);
    }
    assert_eq!(driver.mismatched_volume(), None);
    assert!(driver.is_voter());
}

#[test]
fn a_removed_leader_is_succeeded_by_the_next_remaining_validator_of_the_old_set() {
    let (mut driver, old) = at_height_five(config(1));
    assert_eq!(driver.proposer(), Some(key(2).public()));
    // 2 has left, and so has 3, who would be next.
    let new = Arc::new(set(4, &[6, 5, 1, 4]));
    let begin = start(6, &new, Some(&old), 2);
    driver.step(Now::ZERO, Input::BeginHeight(begin.clone()));
    assert_eq!(driver.proposer(), Some(key(4).public()));
    let mut again = Driver::new(config(4));
    again.replay(Now::ZERO, begin, Vec::new());
    assert_eq!(again.proposer(), Some(key(4).public()), "after a restart");
    // Without the old order the next proposer is unknown: this is why the head keeps it.
    let mut forgetful = Driver::new(config(4));
    forgetful.replay(Now::ZERO, start(6, &new, None, 2), Vec::new());
    assert_eq!(forgetful.proposer(), Some(key(6).public()));
}
