use super::*;

#[test]
fn the_reported_wait_is_measured_from_the_first_pending_transaction_to_the_next_block() {
    let (meter, start) = (CommitMeter::default(), Instant::now());
    let at = |ms| start + Duration::from_millis(ms);
    let wait = |ms| meter.take_report(at(ms)).longest_wait_for_block_ms;

    meter.record_published_head(at(5_000), Height(1), 0);
    assert_eq!(wait(6_000), None, "an idle chain keeps nobody waiting");

    meter.set_pending(at(7_000), true);
    meter.set_pending(at(7_100), true);
    meter.record_published_head(at(7_250), Height(2), 10);
    meter.record_published_head(at(7_350), Height(3), 5);
    assert_eq!(wait(7_400), Some(250));

    assert_eq!(wait(12_350), Some(5_000), "a stall shows while it lasts");
    meter.record_published_head(at(13_000), Height(3), 0);
    meter.record_published_head(at(14_350), Height(4), 1);
    meter.set_pending(at(14_350), false);
    assert_eq!(wait(17_000), Some(7_000), "and in full once it has ended");
    assert_eq!(wait(22_000), None);

    meter.record_published_head(at(23_000), Height(5), 4);
    let report = meter.take_report(at(24_000));
    assert_eq!(
        (
            report.committed_transactions,
            report.longest_wait_for_block_ms
        ),
        (20, Some(0))
    );
}
