use super::*;

#[test]
fn filters_expire_when_idle() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let mut filters = FilterTable::<u64>::new(9, usize::MAX, Duration::from_mins(5));
    filters.install(at(0), 1, None, 5, 100);
    filters.install(at(0), 2, None, 6, 100);
    let one = filters.get(at(200), 1).unwrap();
    assert_eq!(one, 5);
    assert_eq!(filters.get(at(301), 2), None);
    assert!(filters.get(at(499), 1).is_some(), "a use keeps it");

    filters.install(at(499), 3, None, 7, 100);
    assert!(filters.remove(at(500), 3));
    assert!(!filters.remove(at(500), 3));
    assert!(filters.get(at(900), 1).is_none());
}

#[test]
fn eviction_hits_the_client_with_the_most_filters() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let (greedy, honest) = (Some([10, 0, 0, 1].into()), Some([10, 0, 0, 2].into()));
    let size = size_of::<FilterTableEntry<u64>>() + 100;
    for (max, max_bytes) in [(4, usize::MAX), (usize::MAX, 4 * size)] {
        let mut filters = FilterTable::<u64>::new(max, max_bytes, Duration::from_mins(5));
        filters.install(at(0), 100, honest, 0, 100);
        for id in 1..=9 {
            filters.install(at(1), id, greedy, 0, 100);
            // One that is polled stays longer.
            assert!(filters.get(at(id as u64 + 1), 1).is_some());
        }
        assert!(filters.get(at(20), 100).is_some());
        assert_eq!(filters.entries.len(), 4);
    }
}
