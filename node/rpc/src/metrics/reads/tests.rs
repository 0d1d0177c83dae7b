use super::*;

#[test]
fn taking_read_statistics_returns_rate_and_percentiles_and_resets_them() {
    let reads = ReadTimes::default();
    let second = Duration::from_secs(1);
    assert_eq!(reads.take(second), None);
    for ms in 1..=100 {
        reads.add("eth_getBalance", Duration::from_millis(ms));
    }
    for method in ["eth_sendRawTransaction", "axolotl_status"] {
        reads.add(method, second);
    }
    let load = reads.clone().take(5 * second).unwrap();
    let expected = ReadLoad {
        calls_per_second: 20,
        p50_ms: 51,
        p99_ms: 100,
    };
    assert_eq!(load, expected);
    assert_eq!(reads.take(second), None);
}

#[test]
fn percentiles_use_only_the_newest_durations() {
    let reads = ReadTimes::default();
    for call in 0..3 * MAX_SAMPLES as u64 {
        reads.add("eth_call", Duration::from_millis(call));
    }
    let load = reads.take(Duration::from_secs(1)).unwrap();
    assert_eq!(load.calls_per_second, 3 * MAX_SAMPLES as u32);
    assert!(load.p50_ms > 2 * MAX_SAMPLES as u32, "{load:?}");
}
