use super::*;
use crate::test_support::{key, set};

#[test]
fn blocks_that_a_disconnected_validator_needs_are_kept_for_a_day() {
    let start = Duration::from_secs(7);
    let mut heads = KnownHeads::default();
    let (own, four) = (key(1).public(), set(0, &[1, 2, 3, 4]));
    let mut needed = |hours: u64, reports: &[(u8, u64)]| {
        let reports = reports.iter().copied();
        let reports = reports.map(|(number, at)| (key(number).public(), Height(at)));
        let now = start + Duration::from_secs(hours * 3_600);
        heads.lowest_needed_height(now, &own, &[Some(&four), None], &reports.collect())
    };
    assert_eq!(needed(0, &[(2, 90)]), None, "two of four are no quorum");
    let unheard = Some(Height(0));
    assert_eq!(needed(1, &[(2, 90), (3, 95)]), unheard);
    assert_eq!(needed(1, &[(2, 90), (3, 95), (4, 50)]), Some(Height(50)));
    assert_eq!(needed(2, &[(2, 900), (3, 950)]), Some(Height(50)));
    assert_eq!(
        needed(26, &[(2, 900), (3, 950)]),
        Some(Height(900)),
        "away for a day"
    );
}

#[test]
fn a_validator_that_has_left_the_set_no_longer_prevents_block_pruning() {
    let mut heads = KnownHeads::default();
    let (own, before, after) = (key(1).public(), set(0, &[1, 2, 3, 4]), set(1, &[1, 2, 3]));
    let reports = [2, 3]
        .map(|number| (key(number).public(), Height(90)))
        .into();
    for (set, expected) in [(&before, 0), (&after, 90)] {
        heads.forget_replaced(&[Some(set)]);
        let needed = heads.lowest_needed_height(Duration::ZERO, &own, &[Some(set)], &reports);
        assert_eq!(needed, Some(Height(expected)));
    }
}

#[test]
fn a_new_validator_that_never_connects_gets_a_day_however_long_this_node_has_run() {
    let mut heads = KnownHeads::default();
    let (own, before, after) = (key(1).public(), set(0, &[1, 2, 3]), set(1, &[1, 2, 3, 4]));
    let reports = [2, 3]
        .map(|number| (key(number).public(), Height(90)))
        .into();

    for (hours, set, expected) in [
        (0, &before, 90),
        (100, &after, 0),
        (123, &after, 0),
        (124, &after, 90),
        (125, &after, 90),
    ] {
        let now = Duration::from_hours(hours);
        let needed = heads.lowest_needed_height(now, &own, &[Some(set)], &reports);
        assert_eq!(needed, Some(Height(expected)), "after {hours} h");
    }
}
