//! The join token as release 6eadb4c configured it.

use std::fs;

use axolotl_common::registry_api::{RegisterResponse, problem};

use crate::support::{Calls, TestRegistry, key, request};

const SECRET: &str = "a-secret.of-the-operator\n";

/// Registers a new key with the token in the file `name`; returns whether it was admitted. It must never get a seat.
async fn joins(registry: &TestRegistry, name: &str, seed: u8) -> bool {
    let api = Calls {
        join_token: registry.dir.join(name),
        ..registry.api()
    };
    let answer = api.register(&key(seed), &request(seed)).await;
    if !answer.status.is_success() {
        assert_eq!(
            answer.problem(answer.status.as_u16()).type_uri,
            problem::JOIN_TOKEN
        );
        return false;
    }
    let joined: RegisterResponse = answer.json();
    assert!(!api.status().await.nodes[&joined.node_id].is_approved_for_seat);
    true
}

async fn rotate(registry: &TestRegistry) {
    let answer = registry.api().admin("/tokens/rotate").await;
    assert!(answer.status.is_success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_secret_admits_nodes_until_it_is_rotated() {
    let dir = tempfile::tempdir().unwrap();
    let shared = dir.path().join("shared");
    fs::write(&shared, SECRET).unwrap();
    fs::write(dir.path().join("copy"), SECRET).unwrap();
    fs::write(dir.path().join("wrong"), "the-secret-of-another-chain").unwrap();
    let flags = ["--join-token-file", shared.to_str().unwrap()];
    let registry = TestRegistry::start(dir.path(), &flags).await;
    assert_eq!(fs::read_to_string(&shared).unwrap(), SECRET);
    assert!(joins(&registry, "data/join_token", 50).await);
    assert!(!joins(&registry, "wrong", 51).await);
    registry.stop().await;

    let registry = TestRegistry::start(dir.path(), &flags).await;
    assert!(joins(&registry, "copy", 51).await);
    rotate(&registry).await;
    assert!(joins(&registry, "shared", 52).await);
    assert!(!joins(&registry, "copy", 53).await);
    registry.stop().await;

    // As if the file were read-only.
    fs::rename(dir.path().join("copy"), &shared).unwrap();
    let registry = TestRegistry::start(dir.path(), &flags).await;
    assert!(!joins(&registry, "shared", 53).await);
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_join_token_file_is_written_and_one_with_another_token_is_not_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let shared = dir.path().join("join/token");
    let file = format!("--join-token-file={}", shared.display());
    let flags = [&file, "--docker-join-volume=axolotl_join"];
    let registry = TestRegistry::start(dir.path(), &flags).await;
    assert!(joins(&registry, "join/token", 50).await);

    let foreign = format!("instance-node9.{}", "0".repeat(64));
    fs::remove_file(&shared).unwrap();
    fs::write(&shared, &foreign).unwrap();
    rotate(&registry).await;
    assert_eq!(fs::read_to_string(&shared).unwrap(), foreign);
    registry.stop().await;
}
