//! The join token of a data directory that holds a shared secret.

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

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_secret_admits_nodes_until_it_is_rotated() {
    let dir = tempfile::tempdir().unwrap();
    let own_file = dir.path().join("data/join_token");
    axolotl_files::create_private_dir(&dir.path().join("data")).unwrap();
    fs::write(&own_file, SECRET).unwrap();
    fs::write(dir.path().join("copy"), SECRET).unwrap();
    fs::write(dir.path().join("wrong"), "the-secret-of-another-chain").unwrap();

    let registry = TestRegistry::start(dir.path(), &[]).await;
    assert!(joins(&registry, "data/join_token", 50).await);
    assert!(!joins(&registry, "wrong", 51).await);
    registry.stop().await;

    let registry = TestRegistry::start(dir.path(), &[]).await;
    assert!(joins(&registry, "copy", 51).await);
    let rotated = registry.api().admin("/tokens/rotate").await;
    assert!(rotated.status.is_success());
    assert!(joins(&registry, "data/join_token", 52).await);
    assert!(!joins(&registry, "copy", 53).await);
    registry.stop().await;

    // Putting the old file back must not undo the rotation.
    fs::remove_file(&own_file).unwrap();
    fs::write(&own_file, SECRET).unwrap();
    let registry = TestRegistry::start(dir.path(), &[]).await;
    assert!(!joins(&registry, "copy", 53).await);
    registry.stop().await;
}
