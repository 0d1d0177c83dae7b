use super::*;

#[test]
fn the_state_root_time_estimate_converges_to_the_measured_time_within_its_bounds() {
    for (measured, expected) in [(1, 20), (45, 45), (5_000, 80)] {
        let mut cost = StateRootTimePerKey::default();
        for _ in 0..20 {
            cost.record(1_000, Duration::from_millis(measured));
        }
        assert_eq!(cost.time_for(1_000).as_millis(), expected);
    }
}

#[test]
fn one_slow_block_raises_the_state_root_time_estimate_slightly_and_many_to_near_its_maximum() {
    let (us, stall) = (Duration::from_micros, Duration::from_secs(5));
    let mut cost = StateRootTimePerKey(us(40));
    cost.record(MIN_SAMPLE_KEYS - 1, stall);
    assert_eq!(cost.time_for(1), us(40), "too few keys to tell");
    cost.record(1_000, stall);
    assert_eq!(cost.time_for(1), us(50));
    for _ in 0..7 {
        cost.record(1_000, stall);
    }
    assert!(cost.time_for(1) > us(75), "{cost:?}");
}
