use proptest::prelude::*;

use super::*;

fn at(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Records these heads, and returns the primary.
fn step(roster: &mut UpstreamRoster, ms: u64, own: u64, heads: &[Option<u64>]) -> usize {
    for (index, head) in heads.iter().enumerate() {
        roster.record_head(
            index,
            head.map(Height).ok_or(UpstreamFailure::Malformed),
            at(ms),
        );
    }
    roster.review(Height(own), at(ms));
    roster.primary()
}

#[test]
fn a_failed_primary_upstream_is_replaced_at_once_and_restored_once_it_is_stable() {
    let mut roster = UpstreamRoster::new(3);
    for (ms, first, expected) in [
        (0, Some(5), 0),
        (1_000, None, 1),
        (2_000, Some(5), 1),
        (30_999, Some(5), 1),
        (31_000, Some(5), 0),
    ] {
        assert_eq!(
            step(&mut roster, ms, 5, &[first, Some(5), Some(5)]),
            expected,
            "at {ms} ms"
        );
    }
}

#[test]
fn the_first_upstream_gets_a_grace_period_for_its_first_answer() {
    let mut roster = UpstreamRoster::new(2);
    for (ms, expected) in [(10, None), (1_500, Some(1))] {
        roster.record_head(1, Ok(Height(5)), at(ms));
        assert_eq!(roster.review(Height(5), at(ms)), expected);
    }
}

#[test]
fn only_verified_blocks_show_that_a_primary_has_stalled() {
    let mut roster = UpstreamRoster::new(2);
    // A claim alone moves nothing.
    assert_eq!(step(&mut roster, 0, 5, &[Some(5), Some(900)]), 0);
    assert_eq!(step(&mut roster, 9_000, 5, &[Some(5), Some(900)]), 0);
    // Nor does a primary that trails by a block.
    for second in 10..20 {
        assert_eq!(
            step(
                &mut roster,
                second * 1_000,
                second,
                &[Some(second - 1), Some(second)]
            ),
            0
        );
    }
    assert_eq!(step(&mut roster, 20_000, 20, &[Some(19), Some(20)]), 0);
    assert_eq!(step(&mut roster, 21_500, 21, &[Some(19), Some(21)]), 1);
}

#[test]
fn a_primary_that_only_claims_a_great_height_is_replaced() {
    let mut roster = UpstreamRoster::new(2);
    // While both are far ahead, this node is just behind.
    assert_eq!(step(&mut roster, 0, 5, &[Some(9_000), Some(900)]), 0);
    assert_eq!(step(&mut roster, 9_000, 6, &[Some(9_000), Some(900)]), 0);
    for (ms, expected) in [(10_000, 0), (14_999, 0), (15_000, 1), (60_000, 1)] {
        let primary = step(&mut roster, ms, 900, &[Some(9_000), Some(900)]);
        assert_eq!(primary, expected, "at {ms} ms");
    }
}

#[test]
fn an_upstream_that_sends_invalid_data_gets_growing_bans_and_is_only_a_last_resort() {
    let (mut roster, mut now, mut bans) = (UpstreamRoster::new(2), 0, Vec::new());
    for _ in 0..8 {
        for _ in 0..3 {
            roster.strike(0, UpstreamFailure::Invalid, at(now));
        }
        assert_eq!(step(&mut roster, now, 5, &[Some(5), Some(5)]), 1);
        assert_eq!(Vec::from_iter(roster.usable()), [1]);
        bans.push(roster.remaining_ban(0, at(now)).as_secs());
        now += bans.last().unwrap() * 1_000;
    }
    assert_eq!(bans, [1, 2, 4, 8, 16, 32, 60, 60]);
    assert_eq!(step(&mut roster, now + 60_000, 5, &[Some(5), Some(5)]), 1);
    // It still serves when nobody else does.
    assert_eq!(step(&mut roster, now + 61_000, 5, &[Some(5), None]), 0);
}

/// What a faulty upstream does for some rounds.
#[derive(Clone, Copy, Debug)]
enum Conduct {
    Serves,
    Stalls,
    Fails,
    Lies,
}

fn conduct() -> impl Strategy<Value = Conduct> {
    use Conduct::{Fails, Lies, Serves, Stalls};
    prop::sample::select(&[Serves, Stalls, Fails, Lies][..])
}

proptest! {
    /// Each round takes half a second, and adds a block.
    #[test]
    fn beside_one_honest_upstream_the_primary_is_never_far_behind(
        honest in 0..4usize,
        phases in prop::collection::vec((prop::array::uniform4(conduct()), 1..80u64), 1..20),
    ) {
        let (mut roster, mut heads, mut round) = (UpstreamRoster::new(4), [0; 4], 0);
        for (mut conducts, rounds) in phases {
            conducts[honest] = Conduct::Serves;
            for _ in 0..rounds {
                round += 1;
                let now = at(500 * round);
                for (index, conduct) in conducts.into_iter().enumerate() {
                    match conduct {
                        Conduct::Serves => {
                            heads[index] = round;
                            roster.record_head(index, Ok(Height(round)), now);
                        }
                        Conduct::Stalls => roster.record_head(index, Ok(Height(heads[index])), now),
                        Conduct::Fails => roster.record_head(index, Err(UpstreamFailure::Malformed), now),
                        Conduct::Lies => roster.strike(index, UpstreamFailure::Invalid, now),
                    }
                }
                roster.review(Height(round), now);
                let head = roster.head_of(roster.primary());
                prop_assert!(head.is_ok_and(|head| round - head.0 <= 3), "round {}: {:?}", round, roster);
                prop_assert!(roster.usable().all(|index| roster.remaining_ban(index, now).is_zero()));
            }
        }
    }
}
