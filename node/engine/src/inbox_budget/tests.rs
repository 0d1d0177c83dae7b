use super::*;

#[test]
fn an_inbox_at_its_byte_limit_admits_only_small_messages_until_bytes_are_released() {
    let budget = InboxBudget::new(1 << 20);
    let large = budget.reserve(1 << 20).unwrap();
    assert!(budget.reserve(MAX_EXEMPT_BYTES + 1).is_none());
    assert!(budget.reserve(MAX_EXEMPT_BYTES).is_some());
    drop(large);
    assert!(budget.reserve(1 << 20).is_some());
}
