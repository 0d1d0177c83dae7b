use axolotl_common::{NodeId, registry_api::EventKind};
use axolotl_registry_core::{occurrence::Occurrence, types::milestone::Milestone};
use serde_json::json;
use strum::VariantNames;

use super::{
    healing::{
        EPOCHS, FAILED, Healed, Healing, RECOVERED, RECOVERY_BEGINS, RECOVERY_ENDS, RETURNED,
    },
    *,
};

fn event(code: &str, node: Option<u64>, data: Option<serde_json::Value>) -> Event {
    Event {
        id: 1,
        time: String::new(),
        kind: EventKind::Decision,
        node: node.map(NodeId::numbered),
        code: code.to_owned(),
        data,
        message: String::new(),
    }
}

fn epoch(validators: [u64; 4]) -> Event {
    let validators = validators.map(NodeId::numbered);
    event(
        "epoch_in_force",
        None,
        Some(json!({ "validators": validators })),
    )
}

#[test]
fn the_codes_exist() {
    let of_events = FAILED.iter().chain(&RETURNED).chain(&EPOCHS);
    for code in of_events {
        assert!(Occurrence::VARIANTS.contains(code), "{code}");
    }
    for code in [RECOVERY_BEGINS, RECOVERED].iter().chain(&RECOVERY_ENDS) {
        assert!(Milestone::VARIANTS.contains(code), "{code}");
    }
}

#[test]
fn replacements_and_recoveries_are_measured() {
    let second = Duration::from_secs;
    let none = Vec::new;
    let table = [
        (0, epoch([1, 2, 3, 4]), none()),
        (1, event("failed", Some(3), None), none()),
        // The first sign counts.
        (2, event("not_voting", Some(3), None), none()),
        (3, event("failed", Some(4), None), none()),
        (4, event("healthy", Some(4), None), none()),
        // No validator: nothing to replace.
        (5, event("failed", Some(9), None), none()),
        (9, epoch([1, 2, 5, 4]), vec![Healed::Replaced(second(8))]),
        (10, event("over", None, None), none()),
        (11, event("ballot_opened", None, None), none()),
        (12, event("ballot_opened", None, None), none()),
        (
            20,
            event("over", None, None),
            vec![Healed::Recovered(second(9))],
        ),
        (21, event("ballot_opened", None, None), none()),
        (22, event("quorum_returned", None, None), none()),
        (23, event("over", None, None), none()),
    ];
    let mut healing = Healing::default();
    for (at, event, expected) in table {
        let found = healing.follow(second(at), &event);
        assert_eq!(found, expected, "{at} s: {event:?}");
    }
}

#[test]
fn names_follow_the_conventions() {
    assert_eq!(axolotl_metrics::faults(&declared()), Vec::<String>::new());
}
