use super::*;

#[test]
fn any_group_large_enough_to_recover_shares_an_honest_validator_with_any_quorum_or_other_such_group()
 {
    for rule in [QuorumRule::Byzantine, QuorumRule::Majority] {
        for n in 1..=128 {
            let (q, f) = (rule.quorum(n), rule.byzantine_faults(n));
            let s = FaultModel::Byzantine.enforced_survivors(rule, n);
            assert!(s + q > n + f && 2 * s > n + f && s <= q, "{rule:?}, {n}");
            assert_eq!(FaultModel::Crash.enforced_survivors(rule, n), n - q + 1);
        }
    }
}

#[test]
fn the_byzantine_model_recovers_automatically_only_if_the_set_size_is_a_multiple_of_three() {
    let recovers = |n: &usize| {
        FaultModel::Byzantine
            .warning(QuorumRule::Byzantine, *n)
            .is_none()
    };
    assert_eq!(Vec::from_iter((1..=13).filter(recovers)), [3, 6, 9, 12]);
}
