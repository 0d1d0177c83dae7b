//! Named admin and read tokens: their rotation, and the events that name them.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use axolotl_common::registry_api::Event;
use axolotl_registry::{
    authority::read_bearer_token,
    http::{
        control_socket_router,
        standby::{self, StandbyForwarder},
    },
    replica::{Leadership, metrics::ReplicaMetrics},
};
use axolotl_registry_server::app::App;
use axolotl_service::{control_socket, http_client, rpc_access::TokenFormat};
use reqwest::{Client, Response};
use serde_json::json;
use tokio::sync::watch;

use crate::{
    streams::read_until,
    support::{Calls, TestRegistry, config, wait_for},
};

const OLD: &str = "the-old-secret-of-a-test";
const NEW: &str = "the-new-secret-of-a-test";

fn replace(file: &Path, content: &str) {
    let staged = file.with_extension("new");
    fs::write(&staged, content).unwrap();
    fs::rename(staged, file).unwrap();
}

async fn get(api: &Calls, path: &str, secret: &str) -> Response {
    let request = api.http.get(format!("{}{path}", api.url));
    request.bearer_auth(secret).send().await.unwrap()
}

async fn on_socket(data_dir: &Path) -> Client {
    let socket = wait_for("the socket", || async { control_socket::find(data_dir) }).await;
    http_client::builder()
        .no_proxy()
        .unix_socket(socket.path())
        .build()
        .unwrap()
}

/// Returns the administrative events, once the stream holds `last`.
async fn admin_events(api: &Calls, last: &str) -> Vec<Event> {
    let text = read_until(&mut get(api, "/events", OLD).await, last).await;
    assert!(!text.contains(OLD) && !text.contains(NEW), "{text}");
    text.lines()
        .filter_map(|line| serde_json::from_str::<Event>(line.strip_prefix("data: ")?).ok())
        .filter(|event| event.actor.is_some())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn api_tokens_are_reloaded_without_a_restart_and_an_invalid_token_file_denies_all_tokens() {
    let rotate = async |flag: &str, path: &str| {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("tokens");
        replace(&file, OLD);
        let registry = TestRegistry::start(dir.path(), &[flag, file.to_str().unwrap()]).await;
        let api = registry.api();
        let stream = get(&api, "/events", OLD).await;
        assert_eq!(stream.status(), 200);
        for (content, expected) in [
            (format!("default {OLD} *\ndefault {NEW} *"), [200, 200]),
            (NEW.to_owned(), [401, 200]),
            (format!("default {NEW} eth_"), [401, 401]),
        ] {
            replace(&file, &content);
            wait_for(&content, || async {
                let seen = [get(&api, path, OLD).await, get(&api, path, NEW).await];
                let seen = seen.map(|response| response.status().as_u16());
                (seen == expected).then_some(()).ok_or(seen)
            })
            .await;
        }
        stream.text().await.expect("the stream ends with its token");
        let local = on_socket(&dir.path().join("data")).await;
        let response = local.get(format!("http://localhost{path}")).send().await;
        assert_eq!(response.unwrap().status(), 200);
        registry.stop().await;
    };
    tokio::join!(
        rotate("--admin-token-file", "/tokens"),
        rotate("--read-token-file", "/status")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_events_name_the_caller_and_survive_a_registry_restart() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tokens");
    replace(&file, &format!("# Operators\nann {OLD}\nbob {NEW} *\n"));
    let flags = ["--admin-token-file", file.to_str().unwrap()];
    let registry = TestRegistry::start(dir.path(), &flags).await;
    let api = registry.api();
    for (secret, path, body) in [
        (OLD, "/tokens/rotate", json!({})),
        ("not-one-of-the-tokens", "/scale", json!({})),
        (OLD, "/backup/progress", json!({})),
        (
            OLD,
            "/maintenance/begin",
            json!({"zone": "m1", "duration_s": 3600}),
        ),
        (
            OLD,
            "/maintenance/begin",
            json!({"zone": "m1", "duration_s": 3600}),
        ),
        (NEW, "/maintenance/end", json!({"zone": "m1"})),
        (
            OLD,
            "/maintenance/begin",
            json!({"zone": "m1", "duration_s": 3600}),
        ),
        (NEW, "/backup/registry", json!({"password": OLD})),
    ] {
        let request = api.http.post(format!("{}{path}", api.url));
        api.send(request.bearer_auth(secret).json(&body))
            .await
            .unwrap();
    }
    for path in ["/tokens", "/backup"] {
        get(&api, path, NEW).await.bytes().await.unwrap();
    }
    let mistaken = api.http.delete(format!("{}/tokens/{OLD}", api.url));
    api.send(mistaken.bearer_auth(NEW)).await.unwrap();
    registry.stop().await;

    let registry = TestRegistry::start(dir.path(), &flags).await;
    let events = admin_events(&registry.api(), "\"start\":2").await;
    let seen: Vec<_> = events
        .iter()
        .map(|event| {
            let data = event.data.as_ref().unwrap();
            json!([event.actor, data["path"], data["body"]])
        })
        .collect();
    let begin = r#"{"dry_run":false,"duration_s":3600,"zone":"m1"}"#;
    let expected = [
        json!(["ann", "/tokens/rotate", null]),
        json!(["ann", "/maintenance/begin", begin]),
        json!([
            "bob",
            "/maintenance/end",
            r#"{"dry_run":false,"zone":"m1"}"#
        ]),
        json!(["ann", "/maintenance/begin", begin]),
        json!(["bob", "/backup/registry", null]),
        json!(["bob", "/backup", null]),
        json!(["bob", "/tokens/{id}", null]),
    ];
    assert_eq!(seen, expected);
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn control_socket_calls_log_the_unix_user_even_via_a_standby_replica_but_archiver_calls_do_not()
 {
    let dir = tempfile::tempdir().unwrap();
    let app = App::start(config(dir.path(), &[])).await.unwrap();
    let (api, registry) = (Calls::new(app.address(), dir.path()), app.registry());
    let tokens = read_bearer_token(&api.admin_token, TokenFormat::Admin)
        .unwrap()
        .unwrap();
    let leadership = watch::Sender::new(Leadership::Other(api.url.parse().unwrap(), 1));
    let routes = standby::router(StandbyForwarder {
        http: api.http.clone(),
        leadership: leadership.subscribe(),
        chain_halt: watch::channel(None).1,
        metrics: ReplicaMetrics::default(),
        admin_token: tokens.clone(),
        read_token: None,
        anonymous_readers: None,
        replica_secret: axolotl_registry::replica::secret(registry.token_key()),
    });
    let routes = control_socket_router(&tokens, routes);
    tokio::spawn(control_socket::serve(
        dir.path().to_owned(),
        routes,
        registry.shutdown_token().clone(),
    ));
    let (active, standby) = (
        on_socket(&dir.path().join("data")).await,
        on_socket(dir.path()).await,
    );
    for (socket, archiver) in [
        (&active, Some(std::process::id())),
        (&active, None),
        (&standby, None),
    ] {
        registry.set_archiver(archiver);
        let response = socket.get("http://localhost/backup").send().await;
        assert_eq!(response.unwrap().status(), 200);
    }
    api.admin("/tokens/rotate").await;

    let events = admin_events(&api, "join_token_replaced").await;
    let seen: Vec<_> = events
        .into_iter()
        .map(|event| json!([event.actor, event.data.unwrap()["uid"]]))
        .collect();
    let local = json!(["local", dir.path().metadata().unwrap().uid()]);
    assert_eq!(seen, [local.clone(), local, json!(["default", null])]);
    app.run_until(async {}).await.unwrap();
}
