//! A registry is backed up while it runs. Its back-up takes the place of no registry that lives.

use std::{
    fs,
    net::SocketAddr,
    os::unix::fs::{MetadataExt, chown},
    path::Path,
};

use crate::support::{TestRegistry, wait_for};
use axolotl_archive_key::ArchiveKey;
use axolotl_common::{Hash, registry_api::ArchiveKeyResponse, registry_backup};
use axolotl_registry::store::{self, Store};
use axolotl_settings::SettingSources;
use axolotl_tools::registry::backup::{self, BackUpArgs};
use clap::Parser;
use serde_json::json;

/// A port at which no registry can answer.
const NO_PORT: u16 = 1;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: BackUpArgs,
}

fn args(what: &str, dir: &Path, data_dir: &str, port: u16) -> BackUpArgs {
    let path = |name: &str| dir.join(name).display().to_string();
    let words = [
        what.to_owned(),
        path("registry.backup"),
        format!("--password-file={}", path("password")),
        format!("--data-dir={}", path(data_dir)),
        format!("--port={port}"),
    ];
    Line::parse_from(words).args
}

async fn refused(dir: &Path, data_dir: &str, port: u16, expected: &str) {
    let error = backup::restore(&args("restore", dir, data_dir, port), None).await;
    let error = format!("{:#}", error.unwrap_err());
    assert!(error.contains(expected), "{expected}: {error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_registry_comes_back_from_a_back_up_that_was_made_while_it_ran() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    fs::write(dir.join("password"), "a password\n").unwrap();
    let registry = TestRegistry::start(dir, &[]).await;
    let (api, address): (_, SocketAddr) = (registry.api(), registry.address);
    api.register_all(4).await;
    let genesis: serde_json::Value = api.get("/genesis").await.json();
    api.get("/backup").await.problem(401);

    let port = address.port();
    // The user that runs a registry calls it by its socket, and needs no token.
    fs::remove_file(&api.admin_token).unwrap();
    wait_for("a back-up", || async {
        backup::back_up(
            &args("backup", dir, "data", port),
            &SettingSources::default(),
        )
        .await
    })
    .await;
    let file = fs::read(dir.join("registry.backup")).unwrap();
    let key = fs::read(dir.join("data/authority_key")).unwrap();
    assert!(!file.windows(64).any(|part| part == &key[..64]));
    assert!(!file.windows(5).any(|part| part == b"node1"));

    refused(dir, "new", port, "is alive at").await;
    refused(
        dir,
        "data",
        NO_PORT,
        "another registry is using this directory",
    )
    .await;
    registry.stop().await;
    fs::write(dir.join("password"), "another\n").unwrap();
    refused(dir, "new/data", NO_PORT, "password is wrong").await;
    fs::write(dir.join("password"), "a password\n").unwrap();
    assert!(
        !dir.join("new").exists(),
        "nothing is left of what was refused"
    );

    let restore = args("restore", dir, "new/data", NO_PORT);
    backup::restore(&restore, None).await.unwrap();
    refused(dir, "new/data", NO_PORT, "store").await;
    assert_eq!(fs::read(dir.join("new/data/authority_key")).unwrap(), key);
    let starts = wait_for("the restored store", || async {
        let store = Store::open(&store::directory(&dir.join("new/data")));
        store
            .and_then(|store| store.load())
            .map(|stored| stored.registry_starts.len())
    })
    .await;
    assert_eq!(
        starts, 0,
        "nodes must not take the copy for the registry that they met"
    );

    let registry = TestRegistry::start(&dir.join("new"), &[]).await;
    let api = registry.api();
    assert_eq!(
        api.get("/genesis").await.json::<serde_json::Value>(),
        genesis
    );
    assert_eq!(api.status().await.nodes.len(), 4);
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_api_caller_cannot_choose_the_password_that_encrypts_the_authority_key_backup() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let password = dir.join("password");
    fs::write(&password, "a password\n").unwrap();
    let flag = format!("--backup-password-file={}", password.display());
    let registry = TestRegistry::start(dir, &[&flag]).await;
    let api = registry.api();
    api.register_all(4).await;
    for path in ["/backup/sources", "/nodes/node1/snapshot"] {
        api.get(path).await.problem(401);
    }
    let token = fs::read_to_string(&api.admin_token).unwrap();
    let post = async |token: &str, body: serde_json::Value| {
        let request = api.http.post(format!("{}/backup/registry", api.url));
        api.send(request.bearer_auth(token).json(&body))
            .await
            .unwrap()
    };
    post("the-token-of-another", json!({})).await.problem(401);
    let chosen = post(&token, json!({ "password": "mine" })).await;
    assert_eq!(chosen.problem(403).code, "foreign_backup_password");
    fs::write(
        dir.join("registry.backup"),
        post(&token, json!({})).await.body,
    )
    .unwrap();
    registry.stop().await;

    let restore = args("restore", dir, "new", NO_PORT);
    backup::restore(&restore, None).await.unwrap();
    let key = |data: &str| fs::read(dir.join(data).join("authority_key")).unwrap();
    assert_eq!(key("new"), key("data"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_opens_only_archive_keys_of_its_own_chain() {
    const PASSWORD: &str = "a password";
    let home = tempfile::tempdir().unwrap();
    let password = home.path().join("password");
    fs::write(&password, PASSWORD).unwrap();
    let flag = format!("--backup-password-file={}", password.display());
    let registry = TestRegistry::start(home.path(), &[&flag]).await;
    let api = registry.api();
    api.register_all(4).await;
    let token = fs::read_to_string(&api.admin_token).unwrap();
    let post = async |body: serde_json::Value| {
        let request = api.http.post(format!("{}/backup/key", api.url));
        api.send(request.bearer_auth(&token).json(&body))
            .await
            .unwrap()
    };

    let created: ArchiveKeyResponse = post(json!({})).await.json();
    let opened: ArchiveKeyResponse = post(json!({ "locked_hex": created.locked_hex }))
        .await
        .json();
    assert_eq!(opened.key, created.key);

    let own = ArchiveKey::from_text(&created.key).unwrap();
    for file in [
        own.lock("another password"),
        ArchiveKey::generate(Hash([7; 32])).lock(PASSWORD),
        registry_backup::encrypt(PASSWORD, None, b"{}"),
    ] {
        let refused = post(json!({ "locked_hex": hex::encode(file) })).await;
        assert_eq!(refused.problem(409).code, "archive_key_refused");
    }
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_registry_is_backed_up_from_its_directory() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    fs::write(dir.join("password"), "a password\n").unwrap();
    let nothing = backup::back_up(
        &args("backup", dir, "data", NO_PORT),
        &SettingSources::default(),
    )
    .await;
    let nothing = nothing.unwrap_err().to_string();
    assert!(nothing.contains("no registry found"), "{nothing}");
    TestRegistry::start(dir, &[]).await.stop().await;
    // The store is closed a moment after the end.
    wait_for("a back-up", || async {
        backup::back_up(
            &args("backup", dir, "data", NO_PORT),
            &SettingSources::default(),
        )
        .await
    })
    .await;
    // As root, the directory is that of a service; other users can have only their own.
    let service = dir.join("service");
    fs::create_dir(&service).unwrap();
    let _ = chown(&service, Some(12_345), Some(12_345));
    backup::restore(&args("restore", dir, "service/new/data", NO_PORT), None)
        .await
        .unwrap();
    assert!(service.join("new/data/authority_key").is_file());
    assert_owned(&service, fs::metadata(&service).unwrap().uid());
}

/// Checks who owns a directory and all that is in it.
fn assert_owned(path: &Path, uid: u32) {
    let meta = fs::symlink_metadata(path).unwrap();
    assert_eq!(meta.uid(), uid, "owner of {}", path.display());
    if meta.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            assert_owned(&entry.unwrap().path(), uid);
        }
    }
}
