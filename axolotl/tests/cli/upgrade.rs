//! `axolotl upgrade` beside nodes of other releases.

use serde_json::json;

use crate::{
    fake::{Fake, Faults},
    tool::Home,
};

const UPGRADE: &str = "upgrade axolotl-node:next --no-wait --admin-token-file token";

/// Returns a chain whose `node2` announces this release and version of parameter records, and the
/// home of its operator.
async fn chain_with(release: &str, params: u32, [role, state]: [&str; 2]) -> (Fake, Home) {
    let versions =
        json!({"protocol_from": 1, "protocol_to": 1, "data_format": 1, "params": params});
    let node = json!({"version": release, "versions": versions, "role": role, "state": state});
    let faults = Faults {
        second_node: Some(node),
        ..Faults::default()
    };

    let fake = Fake::start(faults).await;
    let home = Home::of(&fake);
    home.write("token", "0123456789abcdef0123456789abcdef\n");
    (fake, home)
}

#[tokio::test]
async fn an_upgrade_beside_a_node_before_0_7_is_refused_before_any_change() {
    for node in [
        ["validator", "healthy"],
        ["validator", "stopped"],
        ["observer", "healthy"],
    ] {
        let (fake, home) = chain_with("0.6.0", 4, node).await;

        let expected = [
            "older: node2 (0.6.0);",
            "Upgrade to 0.7 first",
            "stop the whole chain",
        ];
        home.fail(UPGRADE, 1, &expected).await;
        assert_eq!(fake.upgrades().len(), 0, "{node:?}");
    }
}

#[tokio::test]
async fn an_upgrade_starts_beside_a_node_of_0_7_a_drained_one_or_one_not_yet_registered() {
    for (release, params, node) in [
        ("0.7.0", 5, ["validator", "healthy"]),
        ("0.6.0", 4, ["learner", "stopped"]),
        ("", 0, ["learner", "starting"]),
    ] {
        let (fake, home) = chain_with(release, params, node).await;

        assert_eq!(home.succeed(UPGRADE).await.stdout, "upgrade started\n");
        assert_eq!(fake.upgrades().len(), 1, "{release} {node:?}");
    }
}
