//! A thief of the authority's key: each world explored exhaustively, and each rule broken on purpose.
//!
//! Each test prints the number of states.

use std::time::Instant;

use axolotl_model::{
    rules::Mutant,
    theft::{
        self, PlannedChange, TheftBounds, TheftEnding, TheftExploration, TheftModel, TheftMove,
        TheftState, ValidatorChangeSigner, explore,
    },
};

fn explored(world: TheftBounds, mutant: Mutant) -> TheftExploration {
    let started = Instant::now();
    let found = explore(&TheftModel {
        bounds: world,
        mutant,
    });
    println!(
        "{}, {mutant:?}: {} states, {:.1?}",
        world.name,
        found.state_count,
        started.elapsed()
    );
    if let Some((end, history)) = &found.shortest_violation {
        println!("  {end:?} after:");
        for step in history {
            println!("    {step:?}");
        }
    }
    found
}

fn holds(world: TheftBounds) -> TheftExploration {
    let found = explored(world, Mutant::None);
    assert_eq!(found.shortest_violation, None, "{}", world.name);
    found
}

#[test]
fn a_registry_key_thief_displaces_no_live_validator_of_four_and_the_chain_still_heals() {
    let found = holds(theft::FOUR);
    let occurred = |wanted: fn(&TheftMove) -> bool| found.moves_seen.iter().any(wanted);
    let by = ValidatorChangeSigner::Thief;
    assert!(
        occurred(
            |step| matches!(step, TheftMove::Carry { by, .. } if *by == ValidatorChangeSigner::Thief)
        ),
        "the thief replaced no silent validator"
    );
    assert!(
        found.moves_seen.contains(&TheftMove::Recover { by }),
        "the thief signed no recovery"
    );
    for wanted in [TheftMove::Wait, TheftMove::AcceptLoss] {
        assert!(
            found.moves_seen.contains(&wanted),
            "{wanted:?} never occurred"
        );
    }
    // The documented limit: a seat for each failure, until more seats are the thief's than validators may lie.
    let overrun = found
        .shortest_path_to_overrun
        .expect("the limit was reached");
    println!("  {:?} after {overrun:?}", TheftEnding::Overrun);
    let silenced = overrun
        .iter()
        .filter(|step| matches!(step, TheftMove::Fail { .. } | TheftMove::CutOff { .. }));
    assert!(silenced.count() > 2, "fewer failures than documented");
}

#[test]
fn small_validator_sets_heal_despite_a_stolen_registry_key() {
    for world in [
        theft::ONE,
        theft::TWO,
        theft::THREE,
        theft::MAJORITY_OF_TWO,
        theft::MAJORITY_OF_THREE,
        theft::MAJORITY_OF_FOUR,
    ] {
        let found = holds(world);
        assert_eq!(found.shortest_path_to_overrun, None, "{}", world.name);
    }
}

#[test]
fn without_offline_keys_a_forced_recovery_needs_a_validator_that_has_stopped_voting() {
    holds(theft::WITHOUT_OFFLINE_KEYS);
}

#[test]
fn a_cut_off_quorum_that_returns_after_a_forced_recovery_stops() {
    holds(theft::RETURNING_QUORUM);
}

/// Makes one move, which must be possible.
fn advance(theft: &TheftModel, from: &TheftState, step: TheftMove) -> TheftState {
    let moves = theft.moves(from);
    let found = moves.into_iter().find(|(possible, _)| *possible == step);
    found
        .unwrap_or_else(|| panic!("{step:?} is not possible in {from:?}"))
        .1
}

#[test]
fn two_of_four_validators_that_fail_in_turn_are_both_replaced() {
    let theft = TheftModel {
        bounds: theft::FOUR,
        mutant: Mutant::None,
    };
    let mut state = theft.start();
    for (failed, spare) in [(0, 4), (1, 5)] {
        state = advance(&theft, &state, TheftMove::Fail { node: failed });
        assert!(!theft.is_fully_healed(&state));
        let change = PlannedChange {
            leaving_validator_mask: 1 << failed,
            joining_spare_mask: 1 << spare,
            ..PlannedChange::default()
        };
        let by = ValidatorChangeSigner::Registry;
        state = advance(&theft, &state, TheftMove::Carry { by, change });
        assert!(theft.is_fully_healed(&state), "{state:?}");
    }
}

macro_rules! mutants {
    ($($test:ident: $mutant:ident, $world:ident, $end:ident;)*) => {
        $(
            #[test]
            fn $test() {
                let found = explored(theft::$world, Mutant::$mutant);
                let end = found.shortest_violation.map(|(end, _)| end);
                assert_eq!(end, Some(TheftEnding::$end), "not caught, or not for its own reason");
            }
        )*
    };
}

mutants! {
    a_replaced_authority_that_is_obeyed_is_caught: ReplacedObeyed, FOUR, ReplacedActed;
    a_seat_that_nobody_accepted_is_caught: SeatNotAccepted, FOUR, DeadSeat;
    a_swap_of_a_validator_that_votes_is_caught: SilenceNotAsked, FOUR, SeatTaken;
    seats_added_at_once_are_caught: ResizedAtOnce, FOUR, Resized;
    a_change_without_delay_is_caught: ChangeDelayIgnored, FOUR, SeatTaken;
    a_number_without_a_next_one_is_caught: NumbersJump, FOUR, NoWayBack;
    a_decided_change_that_is_judged_again_is_caught: DecidedJudged, FOUR, LeftBehind;
    a_conflict_found_first_is_caught: ConflictFirst, THREE, NoWayBack;
    a_conflict_that_is_ignored_is_caught: ConflictIgnored, RETURNING_QUORUM, Forked;
    a_loss_that_the_authority_accepts_is_caught: LossNotApproved, FOUR, Forked;
    a_forced_record_without_a_sealed_member_is_caught: ForcedUnfounded, WITHOUT_OFFLINE_KEYS, Forked;
}
