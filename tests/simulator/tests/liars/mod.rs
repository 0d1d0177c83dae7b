//! Byzantine proposers, one of four validators: the others continue, at a bounded cost, and detect the liar. See
//! `sim/byzantine` and the driver's `checks`.
//!
//! Every run of the simulator checks that no node executes more than one block of a round that only its proposer
//! supports, and no bytes that are not the signed block.

use std::collections::BTreeSet;

use crate::sim::{
    byzantine::ActorKind,
    run,
    schedules::{liar, one_liar},
    world::Outcome,
};

const SEEDS: u64 = 8;
/// Least number of blocks that four validators decide in [`LIES_FOR`](crate::sim::schedules::LIES_FOR) with a liar
/// among them.
const BLOCKS: u64 = 20;

/// Runs the seeds. Every honest node must find the liar at `fault`, and nobody else at anything.
fn four_go_on(kind: ActorKind, fault: Option<&'static str>, look: impl Fn(&Outcome)) {
    for seed in 0..SEEDS {
        let outcome = match run(one_liar(seed, kind)) {
            Ok(outcome) => outcome,
            Err((violation, trace)) => panic!("{kind:?}, seed {seed}: {violation:?}\n{trace}"),
        };
        let liar = liar(seed);
        assert!(
            outcome.blocks >= BLOCKS,
            "{kind:?}, seed {seed}: {} blocks",
            outcome.blocks
        );
        let accused: Vec<_> = outcome.shown.keys().copied().collect();
        let expected: Vec<_> = fault.map(|_| liar).into_iter().collect();
        assert_eq!(accused, expected, "{kind:?}, seed {seed}");
        if let Some(fault) = fault {
            let honest: BTreeSet<_> = (0..4).filter(|node| *node != liar).collect();
            let by = outcome.shown[&liar].get(fault);
            assert_eq!(by, Some(&honest), "{kind:?}, seed {seed}: {fault}");
        }
        look(&outcome);
    }
}

fn count(outcome: &Outcome, what: &str) -> usize {
    outcome.tally.get(what).copied().unwrap_or_default()
}

#[test]
fn a_proposer_of_blocks_too_slow_to_execute_is_reported_and_the_chain_continues() {
    four_go_on(ActorKind::SlowBodies, Some("not_in_time"), |_| {});
}

#[test]
fn an_equivocating_proposer_is_reported_and_only_one_block_per_round_is_executed() {
    four_go_on(ActorKind::ManyBodies, Some("equivocates"), |_| {});
}

#[test]
fn swapped_block_bodies_are_rejected_without_blaming_an_honest_proposer() {
    four_go_on(ActorKind::SwappedBodies, Some("withheld"), |outcome| {
        assert!(count(outcome, "rejected: block is not the proposed one") > 0);
    });
}

/// Some of the honest receive the block: then its round costs nothing, or those without it cannot tell.
#[test]
fn a_proposer_that_withholds_block_bodies_is_reported_and_the_chain_continues() {
    let mut shown = 0;
    for seed in 0..SEEDS {
        let outcome = match run(one_liar(seed, ActorKind::WithholdingBodies)) {
            Ok(outcome) => outcome,
            Err((violation, trace)) => panic!("seed {seed}: {violation:?}\n{trace}"),
        };
        assert!(count(&outcome, "rejected: block is malformed") > 0);
        assert!(outcome.blocks >= BLOCKS, "{}", outcome.blocks);
        let accused: Vec<usize> = outcome.shown.keys().copied().collect();
        assert!(accused.is_empty() || accused == [liar(seed)], "{accused:?}");
        shown += accused.len();
    }
    assert!(shown > 0, "nobody was shown in {SEEDS} seeds");
}

#[test]
fn a_proposer_of_invalid_headers_is_reported_and_the_chain_continues() {
    four_go_on(ActorKind::WrongHeaders, Some("invalid"), |_| {});
}
