use super::*;

#[test]
fn names_follow_the_conventions() {
    assert_eq!(axolotl_metrics::faults(&declared()), Vec::<String>::new());
}
