use super::*;

const PAUSE: Duration = Duration::from_millis(250);

/// Spends the whole credit, and returns its blocks.
fn drain(credit: &mut BlockPauseSkipAllowance, now: Now) -> u32 {
    let mut blocks = 0;
    while credit.covers_block(now) {
        credit.spend(now, 1);
        blocks += 1;
    }
    blocks
}

#[test]
fn the_allowance_for_skipping_pauses_grows_by_one_block_per_pause_length_up_to_its_maximum() {
    let mut credit = BlockPauseSkipAllowance::new(PAUSE);
    for (ms, blocks) in [(0, 120), (249, 0), (250, 1), (10_250, 40), (900_000, 120)] {
        let now = Duration::from_millis(ms);
        assert_eq!(drain(&mut credit, now), blocks, "at {ms} ms");
    }
}

#[test]
fn the_allowance_for_skipping_pauses_never_falls_below_zero() {
    let mut credit = BlockPauseSkipAllowance::new(PAUSE);
    credit.spend(Now::ZERO, u64::MAX);
    assert_eq!(drain(&mut credit, PAUSE), 1);
}

#[test]
fn the_allowance_for_skipping_pauses_is_refilled_only_after_consecutive_pauses_with_no_late_transaction()
 {
    let ms = Duration::from_millis;
    for (case, length, quiet, is_futile) in [
        ("an arrival at its start", 250, Some(245), true),
        ("one in its first half", 250, Some(125), true),
        ("one in its second half", 250, Some(124), false),
        ("a pause that load has shortened", 100, Some(100), false),
        ("no arrival", 250, None, false),
    ] {
        let mut credit = BlockPauseSkipAllowance::new(PAUSE);
        drain(&mut credit, Now::ZERO);
        for _ in 1..FUTILE_PAUSES_BEFORE_REFILL {
            credit.note_pause(PAUSE, Some(PAUSE));
        }
        assert_eq!(drain(&mut credit, Now::ZERO), 0, "{case}");
        credit.note_pause(ms(length), quiet.map(ms));
        let refill = if is_futile { MAX_CREDIT_BLOCKS } else { 0 };
        assert_eq!(drain(&mut credit, Now::ZERO), refill, "{case}");
        credit.note_pause(PAUSE, Some(PAUSE));
        assert_eq!(drain(&mut credit, Now::ZERO), refill, "after {case}");
    }
}
