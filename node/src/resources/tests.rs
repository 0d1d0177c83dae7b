use super::*;

#[test]
fn the_meter_reports_cpu_memory_and_disk_usage() {
    let dir = tempfile::tempdir().unwrap();
    let (finality, reads) = (FinalityTimes::default(), ReadTimes::default());
    let meter = ResourceMeter::new(dir.path().to_owned(), finality, reads);
    let first = meter.read().unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    // Waiting in a loop uses CPU time.
    let found = loop {
        match meter.read().filter(|found| *found != first) {
            Some(found) => break found,
            None => assert!(Instant::now() < deadline, "no reading"),
        }
    };
    assert!(found.cpu_percent > 0, "{found:?}");
    assert!(found.memory_bytes > 100_000, "{found:?}");
    assert!(found.disk_free_bytes <= found.disk_total_bytes, "{found:?}");
    assert!(found.disk_total_bytes > 0, "{found:?}");
    assert_eq!((found.finality_latency, found.read_load), (None, None));
    assert_eq!(meter.read(), Some(found), "the same for a while");
}
