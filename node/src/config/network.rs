//! Recognises a launcher's private network, which no other machine can reach.
//!
//! A node that a registry starts is recognised by the variables that the runtime gives it. A marker
//! of its own would be missing from each node that a registry of release 0.7 has started.

use axolotl_settings::SettingSources;

/// Returns whether Compose, or a registry on one Docker engine or on Kubernetes, started this node.
pub(super) fn is_private(sources: &SettingSources) -> bool {
    sources.is_in_compose || is_of_private_runtime(|name| sources.variable(name))
}

fn is_of_private_runtime<'a>(variable: impl Fn(&str) -> Option<&'a str>) -> bool {
    let has = |name: &str, value: &str| variable(name) == Some(value);
    let is_set = |name: &str| variable(name).is_some();
    let is_started_by_registry =
        has("DISK_FULL_EXIT_CODE", "28") && is_set("IS_LEADER") && is_set("ROLE");

    // With several engines, a node publishes its ports on every address, and `HTTP_PORT` too.
    let is_on_single_engine = has("JOIN_TOKEN_FILE", "/data/join_token")
        && has("PORT", "50051")
        && has("RPC_PORT", "8545")
        && !is_set("HTTP_PORT");
    let is_pod = has("JOIN_TOKEN_FILE", "/join/join_token") && is_set("POD_IP");

    is_started_by_registry && (is_on_single_engine || is_pod)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_registrys_own_containers_on_one_engine_and_its_pods_are_private() {
        let managed = "DISK_FULL_EXIT_CODE=28 IS_LEADER=false ROLE=validator";
        let container = "JOIN_TOKEN_FILE=/data/join_token PORT=50051 RPC_PORT=8545";
        let pod = "JOIN_TOKEN_FILE=/join/join_token POD_IP=10.1.0.7 HTTP_PORT=8080";
        let process = "JOIN_TOKEN_FILE=/chain/node1/join_token PORT=50051 RPC_PORT=8545";

        for (environment, expected) in [
            (format!("{managed} {container}"), true),
            (format!("{managed} {pod}"), true),
            (format!("{managed} {container} HTTP_PORT=8546"), false),
            (format!("{managed} {process}"), false),
            (container.to_owned(), false),
            (pod.to_owned(), false),
        ] {
            let variable = |name: &str| {
                let mut pairs = environment
                    .split(' ')
                    .filter_map(|pair| pair.split_once('='));
                pairs.find(|pair| pair.0 == name).map(|pair| pair.1)
            };
            assert_eq!(is_of_private_runtime(variable), expected, "{environment}");
        }
    }
}
