//! The registry's part in a continuous backup, and in the restore that follows.

use std::{collections::BTreeSet, fs, time::Duration};

use axolotl_common::{
    Epoch, Hash, Height, NodeId,
    abandonment::{ArchivedBranch, BranchPoint},
    registry_api::{
        ArchiverReportResponse, BLOCKS_PATH, HealthResponse, RegisterResponse,
        SNAPSHOT_TICKET_HEADER, SnapshotReadTicket,
    },
};
use axolotl_registry::store::{self, Store};
use axolotl_registry_core::{
    stored::StoredValidatorTarget,
    types::{node::DepartureKind, rights::SeatApproval},
};
use axolotl_registry_server::{
    adopt::{AuthorityProofFiles, adopt, carry_over},
    app::App,
    archiver::ArchiverCommand,
};
use axum::{
    Router,
    body::Body,
    http::{HeaderMap, Uri},
    routing::get,
};
use futures::{StreamExt, future::join_all, stream};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::{Answer, Calls, TestRegistry, beat, config, key, request, wait_for};

async fn post(api: &Calls, path: &str, body: &Value) -> Answer {
    let token = fs::read_to_string(&api.admin_token).unwrap();
    let request = api.http.post(format!("{}{path}", api.url));
    api.send(request.bearer_auth(token).json(body))
        .await
        .unwrap()
}

async fn lags(api: &Calls) -> bool {
    let warnings = api.status().await.warnings;
    warnings.iter().any(|found| found.code == "backup_lagging")
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_progress_is_shown_and_the_backup_revision_changes_only_when_registry_data_changes()
{
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("ca.pem");
    fs::write(&file, "a CA").unwrap();
    let flag = format!("--ca-file={}", file.display());
    let registry = TestRegistry::start(home.path(), &[&flag]).await;
    let api = registry.api();
    api.register_all(4).await;
    let has_metric = async || {
        let metrics = String::from_utf8(api.get("/metrics").await.body).unwrap();
        metrics.contains("\naxolotl_registry_backup_lag_seconds ")
    };
    assert!(api.status().await.backup_archive.is_none() && !has_metric().await);
    let revision = async |at_head: bool| {
        let body = json!({"archived": {"height": 7, "timestamp": 1, "at_head": at_head}});
        let answer = post(&api, "/backup/progress", &body).await;
        answer
            .json::<ArchiverReportResponse>()
            .registry_backup_revision
    };

    let first = revision(false).await;
    assert_eq!(
        api.status()
            .await
            .backup_archive
            .unwrap()
            .newest_restorable_height,
        Some(Height(7))
    );
    assert!(lags(&api).await && has_metric().await);
    let base = json!({"took_ms": 1, "backup":
        {"height": 7, "state_root": Hash([7; 32]), "state_only": false, "source": "node1", "bytes": 1}});
    assert_eq!(post(&api, "/backup/success", &base).await.status, 204);
    assert_eq!(revision(true).await, first);
    assert!(!lags(&api).await);

    api.register(&key(5), &request(5)).await;
    let second = revision(true).await;
    assert_ne!(second, first);
    fs::write(&file, "another CA").unwrap();
    assert_ne!(revision(true).await, second);
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn block_stream_frames_are_relayed_at_once_and_concurrent_requests_get_distinct_read_tickets()
{
    /// Sends its ticket as the only frame of a stream that stays open.
    async fn node(uri: Uri, headers: HeaderMap) -> Body {
        assert_eq!(uri.query(), Some("from=7"));
        let frame = std::io::Result::Ok(headers[SNAPSHOT_TICKET_HEADER].as_bytes().to_vec());
        Body::from_stream(stream::iter([frame]).chain(stream::pending()))
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut source = request(4);
    source.rpc_url = format!("http://{}", listener.local_addr().unwrap());
    let router: Router = Router::new().route(BLOCKS_PATH, get(node));
    let server = tokio::spawn(async move { axum::serve(listener, router).await });
    let home = tempfile::tempdir().unwrap();
    let registry = TestRegistry::start(home.path(), &[]).await;
    let api = registry.api();
    api.register_all(3).await;
    api.register(&key(4), &source).await;

    let path = "/nodes/node4/blocks?from=7";
    api.get(path).await.problem(401);
    let token = fs::read_to_string(&api.admin_token).unwrap();
    let url = format!("{}{path}", api.url);
    let calls = (0..8).map(|_| api.http.get(&url).bearer_auth(&token).send());
    let mut times = BTreeSet::new();
    for response in join_all(calls).await {
        let frame = response.unwrap().chunk().await.unwrap().unwrap();
        let ticket: SnapshotReadTicket = serde_json::from_slice(&frame).unwrap();
        assert!(times.insert(ticket.issued_at_unix_ms), "{times:?}");
    }
    registry.stop().await;
    server.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_archiver_process_is_restarted_and_exits_when_the_registry_does() {
    const SCRIPT: &str = r#"cd "$DIR" || exit
        [ -e failed ] || { : > failed; echo no space >&2; exit 3; }
        : > running; read -r line; : > ended"#;
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let mut config = config(dir, &[]);
    config.cluster_rules.backups.is_continuous = true;
    config.cluster_rules.backups.max_continuous_backup_lag = Duration::ZERO;
    config.backup_archiver_command = Some(ArchiverCommand {
        program: "/bin/sh".into(),
        arguments: vec!["-c".into(), SCRIPT.into()],
        environment: vec![("DIR", dir.display().to_string())],
    });
    let app = App::start(config).await.unwrap();
    let api = Calls::new(app.address(), dir);
    assert_eq!(api.status().await.backup_archive, None);
    api.register_all(4).await;
    assert!(lags(&api).await);
    wait_for("a restart", || async { fs::metadata(dir.join("running")) }).await;
    let warnings = format!("{:?}", api.status().await.warnings);
    assert!(warnings.contains("no space"), "{warnings}");

    assert!(api.admin("/shutdown").await.status.is_success());
    assert!(!lags(&api).await && !dir.join("ended").exists());
    app.run_until(async {}).await.unwrap();
    assert!(dir.join("ended").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_decisions_in_a_lost_registrys_store_are_carried_over_to_the_rebuilt_store() {
    let (lost, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let registry = TestRegistry::start(lost.path(), &[]).await;
    let api = registry.api();
    api.register_all(6).await;
    let genesis = lost.path().join("genesis.json");
    fs::write(&genesis, api.get("/genesis").await.body).unwrap();
    let join_token = fs::read(&api.join_token).unwrap();
    registry.stop().await;
    // A store is closed a moment after its last use.
    let directory = store::directory(&lost.path().join("data"));
    let opened = wait_for("the store", || async { Store::open(&directory) }).await;
    let mut old = opened.load().unwrap();
    old.validator_target = Some(StoredValidatorTarget {
        requested_validators: 6,
        configured_validators_at_request: 3,
    });
    // A barred key, whose label a validator of the new store has.
    let barred = old.nodes.get_mut(&NodeId::numbered(2)).unwrap();
    barred.public_key = key(9).public();
    (barred.seat_approval, barred.requested_departure) =
        (SeatApproval::Revoked, Some(DepartureKind::Delete));

    let data = home.path().join("data");
    let [from, to] = [&lost, &home].map(|dir| dir.path().join("data/authority_key"));
    adopt(
        &data,
        &to,
        &genesis,
        &from,
        AuthorityProofFiles::default(),
        None,
    )
    .unwrap();
    for _ in 0..2 {
        carry_over(&data, &old, true).unwrap();
    }
    let registry = TestRegistry::start(home.path(), &[]).await;
    let api = registry.api();
    let status = api.status().await;
    assert_eq!((status.target_validators, status.nodes.len()), (6, 4));
    assert_eq!(fs::read(&api.join_token).unwrap(), join_token);
    let refused: Value = api.register(&key(9), &request(9)).await.json();
    assert_eq!(refused["code"], "barred");
    let mut unnamed = request(10);
    unnamed.requested_node_id = None;
    let welcome: RegisterResponse = api.register(&key(10), &unnamed).await.json();
    assert_eq!(welcome.node_id, NodeId::numbered(8));
    registry.stop().await;

    let registry = TestRegistry::start(home.path(), &["--target-nodes", "5"]).await;
    assert_eq!(registry.api().status().await.target_validators, 5);
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_timeline_makes_nodes_refuse_clients_unless_a_limited_token_reports_it() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("operators");
    let (archiver, operator) = ("archiver".repeat(8), "operator".repeat(8));
    fs::write(
        &file,
        format!("operator {operator} *\narchiver {archiver} archive\n"),
    )
    .unwrap();
    let flags = ["--admin-token-file", file.to_str().unwrap()];
    let registry = TestRegistry::start(home.path(), &flags).await;
    let api = registry.api();
    api.register_all(4).await;

    let report = json!({ "found": {
        "timeline": 0,
        "frontier": { "timeline": 64, "epoch": 64, "height": 9 },
        "timelines": [{ "epoch": 64, "record": Hash([7; 32]), "first": 8, "adopts": null }],
    } });
    let point = BranchPoint {
        epoch: Epoch(64),
        base: Height(7),
    };

    // A node that remembers the point must keep it until an archiver has reported.
    let remembered = ArchivedBranch(Some(point));
    let health: HealthResponse = api.beat(&key(1), &beat(1, 99, 9)).await.json();
    assert_eq!(remembered.after(&health), remembered);

    for (seq, token, expected) in [(100, archiver, None), (101, operator, Some(point))] {
        let request = api.http.post(format!("{}/backup/progress", api.url));
        let answer = api.send(request.bearer_auth(token).json(&report)).await;
        assert_eq!(answer.unwrap().status, 200);

        let health: HealthResponse = api.beat(&key(1), &beat(1, seq, 9)).await.json();
        assert_eq!(remembered.after(&health), ArchivedBranch(expected));
    }
    registry.stop().await;
}
