use super::*;

#[test]
fn finality_time_percentiles_cover_only_the_last_minute_and_keep_a_bounded_number_of_samples() {
    let times = FinalityTimes::default();
    let start = Instant::now();
    assert_eq!(times.summary(start), None);
    times.add(start, Duration::from_secs(9));
    let later = start + WINDOW;
    for ms in 1..=100 {
        times.add(later, Duration::from_millis(ms));
    }
    let (p50_ms, p99_ms) = (51, 100);
    assert_eq!(
        times.summary(later),
        Some(FinalityLatency { p50_ms, p99_ms })
    );
    assert_eq!(times.summary(later + WINDOW), None);
    for _ in 0..2 * MAX_BLOCKS {
        times.add(later, Duration::ZERO);
    }
    assert_eq!(times.samples().len(), MAX_BLOCKS);
}
