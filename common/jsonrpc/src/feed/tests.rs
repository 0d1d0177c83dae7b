use super::*;

#[test]
fn what_is_kept_stays_within_its_bounds() {
    let mut kept = Kept::default();
    let mut add = |height: u64, id: u128, bytes: usize| {
        kept.entries.entry((height, id)).or_default();
        kept.count((height, id), bytes);
        (kept.entries.len(), kept.bytes)
    };
    assert_eq!(add(1, 1, 10), (1, 10));
    assert_eq!(add(1, 1, 10), (1, 10), "counted once");
    assert_eq!(add(1, 1, 4), (1, 4), "another block after a loss");
    assert_eq!(add(1 + KEPT_BLOCKS, 1, 20), (1, 20), "the first is old");
    assert_eq!(add(2 + KEPT_BLOCKS, 1, KEPT_BYTES), (1, KEPT_BYTES));
    assert_eq!(add(3 + KEPT_BLOCKS, 1, KEPT_BYTES + 1), (0, 0));
    for id in 0..2 * KEPT_ENTRIES as u128 {
        assert!(add(20, id, 0).0 <= KEPT_ENTRIES);
    }
}
