use super::*;

#[test]
fn the_notification_cache_stays_within_its_limits() {
    let mut cache = NotificationCache::default();
    let mut add = |height: u64, id: u128, bytes: usize| {
        cache.entries.entry((height, id)).or_default();
        cache.record_size_and_evict((height, id), bytes);
        (cache.entries.len(), cache.total_bytes)
    };
    assert_eq!(add(1, 1, 10), (1, 10));
    assert_eq!(add(1, 1, 10), (1, 10), "counted once");
    assert_eq!(add(1, 1, 4), (1, 4), "another block after a loss");
    assert_eq!(
        add(1 + MAX_CACHED_BLOCKS, 1, 20),
        (1, 20),
        "the first is old"
    );
    assert_eq!(
        add(2 + MAX_CACHED_BLOCKS, 1, MAX_CACHED_BYTES),
        (1, MAX_CACHED_BYTES)
    );
    assert_eq!(add(3 + MAX_CACHED_BLOCKS, 1, MAX_CACHED_BYTES + 1), (0, 0));
    for id in 0..2 * MAX_CACHED_ENTRIES as u128 {
        assert!(add(20, id, 0).0 <= MAX_CACHED_ENTRIES);
    }
}
