use super::*;

#[test]
fn an_index_is_complete_only_if_the_default_limit_can_hide_no_transaction() {
    use IndexVerdict::{Complete, Unconfirmed};

    for (head, found_at, is_exhaustive, expected) in [
        (2_349_999, None, false, Complete),
        (2_350_000, None, false, Unconfirmed),
        (9_000_000, None, true, Complete),
        (9_000_000, Some(6_650_000), false, Complete),
        (9_000_000, Some(6_650_001), false, Unconfirmed),
        (9_000_000, Some(8_000_000), true, Complete),
    ] {
        let hash = B256::ZERO;
        let finding = SearchFinding {
            transaction: found_at.map(|height| OldChainTransaction { height, hash }),
            is_exhaustive,
        };
        let verdict = finding.verdict_if_indexed(head);
        assert_eq!(verdict, expected, "{found_at:?} of {head}");
    }
}
