use super::*;

#[test]
fn the_time_budget_for_building_halves_after_a_block_executes_too_slowly_and_recovers_gradually() {
    let ms = Duration::from_millis;
    let mut budget = BlockBuildTimeBudget::new(&ConsensusTiming::default());
    assert_eq!(budget.in_round(Round(0)), ms(150));
    assert_eq!(budget.in_round(Round(1)), ms(75));
    assert_eq!(budget.in_round(Round(5)), ms(150) / 32);
    assert_eq!(budget.in_round(Round(6)), Duration::ZERO);
    assert_eq!(budget.in_round(Round(u32::MAX)), Duration::ZERO);
    budget.note_decided_height(FirstRoundOutcome::ExecutionOverran);
    assert_eq!(budget.in_round(Round(0)), ms(75), "one height, one half");
    for _ in 0..40 {
        budget.note_decided_height(FirstRoundOutcome::ExecutionOverran);
    }
    assert_eq!(
        budget.in_round(Round(0)),
        ms(150) / MIN_BUDGET_DIVISOR,
        "never zero"
    );
    let mut heights = 0;
    while budget.in_round(Round(0)) < ms(150) {
        budget.note_decided_height(FirstRoundOutcome::Decided);
        heights += 1;
    }
    assert!((30..=60).contains(&heights), "{heights} heights");
    budget.note_decided_height(FirstRoundOutcome::Decided);
    assert_eq!(
        budget.in_round(Round(0)),
        ms(150),
        "never more than the most"
    );
}

fn millis_after(heights: &[FirstRoundOutcome]) -> u128 {
    let mut budget = BlockBuildTimeBudget::new(&ConsensusTiming::default());
    for height in heights {
        budget.note_decided_height(*height);
    }
    budget.in_round(Round(0)).as_millis()
}

#[test]
fn rounds_without_a_proposal_do_not_shrink_the_budget() {
    use FirstRoundOutcome::{NoProposal, ProposalFailed};
    let heights = [NoProposal, NoProposal, ProposalFailed, NoProposal];
    assert_eq!(millis_after(&heights), 150);
}

#[test]
fn a_failed_proposal_halves_the_build_time_budget_only_within_eight_heights_of_another_failure() {
    for (between, expected) in [(0, 75), (7, 75), (8, 150)] {
        let mut heights = vec![FirstRoundOutcome::ProposalFailed];
        heights.resize(1 + between, FirstRoundOutcome::Decided);
        heights.push(FirstRoundOutcome::ProposalFailed);
        assert_eq!(millis_after(&heights), expected, "{between} between");
    }
}
