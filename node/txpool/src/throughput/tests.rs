use super::*;

#[test]
fn a_lasting_backlog_limits_pool_capacity_by_the_throughput_of_recent_blocks() {
    let mut throughput = ThroughputEstimator::default();
    for (ms, mined, waiting, places) in [
        (0, 10, 10, None),
        (5_000, 900, 4_000, None),
        (5_250, 1_000, 4_000, None),
        (5_500, 1_000, 4_000, None),
        (6_000, 1_000, 500, Some(3_000)),
        (7_000, 100, 3_000, Some(MIN_PLACES)),
        // Rare, large blocks.
        (12_000, 2_000, 300, Some(4_000)),
        (12_100, 300, 0, None),
    ] {
        throughput.on_block(Duration::from_millis(ms), mined, waiting);
        assert_eq!(throughput.client_tx_capacity, places, "at {ms} ms");
    }
}
