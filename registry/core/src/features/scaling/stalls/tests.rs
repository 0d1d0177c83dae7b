use super::*;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Second of a review, whether the node is sound, and its height if it reports one.
type Review = (u64, bool, Option<u64>);

/// Returns whether a node has stalled after these reviews.
fn stalls(mut spares: Spares, has_voted: bool, reviews: &[Review]) -> bool {
    let label = NodeId::numbered(5);
    for (second, is_ready_or_upgrading, height) in reviews {
        let report = SpareReport {
            label: label.clone(),
            is_ready_or_upgrading: *is_ready_or_upgrading,
            is_stall_excused: false,
            was_validator: has_voted,
            height: height.map(Height),
        };
        spares.review(vec![report], TIMEOUT, Now::from_secs(*second));
    }
    spares.stalled().any(|one| *one == label)
}

/// Spares of a registry that ran before the node appeared.
fn running() -> Spares {
    let mut spares = Spares::default();
    spares.review(Vec::new(), TIMEOUT, Now::ZERO);
    spares
}

#[test]
fn a_spare_stalls_when_it_is_behind_and_does_not_advance() {
    let ready = (0, true, Some(9));
    let at = |second, height| (second, false, Some(height));
    let down = |second| (second, false, None);
    let table: [(&str, &[Review], bool); 7] = [
        ("an idle chain", &[ready, (99, true, Some(9))], false),
        ("not for long", &[ready, at(1, 9), at(30, 9)], false),
        ("stuck", &[ready, at(1, 9), at(31, 9)], true),
        ("restarts", &[ready, down(1), at(9, 9), down(31)], true),
        ("slow", &[ready, at(1, 9), at(20, 10), at(40, 10)], false),
        ("back", &[ready, down(1), down(31), at(32, 10)], false),
        ("the registry paused", &[ready, down(99)], false),
    ];
    for (what, reviews, expected) in table {
        assert_eq!(stalls(running(), false, reviews), expected, "{what}");
    }
}

#[test]
fn a_node_that_is_down_counts_as_stalled_only_if_it_is_not_new() {
    let down = [(1, false, None), (99, false, None)];
    assert!(!stalls(running(), false, &down), "a new node");
    assert!(stalls(running(), true, &down), "a former validator");
    assert!(stalls(Spares::default(), false, &down), "an inherited node");
}
