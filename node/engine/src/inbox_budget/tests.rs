use super::*;

#[test]
fn a_full_inbox_takes_small_messages_only() {
    let budget = InboxBudget::new(1 << 20);
    let large = budget.charge(1 << 20).unwrap();
    assert!(budget.charge(FREE_BYTES + 1).is_none());
    assert!(budget.charge(FREE_BYTES).is_some());
    drop(large);
    assert!(budget.charge(1 << 20).is_some());
}
