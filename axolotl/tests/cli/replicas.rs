//! Commands that are given several registry URLs, some of which do not work.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use axum::{
    Json, Router,
    http::StatusCode,
    routing::{get, post},
};
use serde_json::json;
use tokio::net::TcpListener;

use crate::{
    fake::{Fake, Faults},
    tool::Home,
};

const REFUSING: &str = "http://127.0.0.1:1";

async fn serve(routes: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, routes).into_future());
    url
}

async fn paused() -> String {
    serve(Router::new().fallback(pending::<()>)).await
}

async fn leaderless() -> String {
    let problem = json!({
        "type": "about:blank", "title": "", "status": 503, "code": "no_active_registry", "detail": "etcd has no quorum",
    });
    serve(Router::new().fallback(async move || (StatusCode::SERVICE_UNAVAILABLE, Json(problem))))
        .await
}

/// Returns a replica that answers `scale` with this status, and the number of those calls.
async fn scaling(status: StatusCode) -> (String, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let scale = async move || {
        counted.fetch_add(1, SeqCst);
        (
            status,
            Json(json!({ "code": "scaled", "message": "scaled" })),
        )
    };
    let routes = Router::new().route("/status", get(async || "{}"));
    (serve(routes.route("/scale", post(scale))).await, calls)
}

fn operator() -> Home {
    let mut home = Home::new();
    home.write("token", "0123456789abcdef0123456789abcdef\n");
    home.set("ADMIN_TOKEN_FILE", "token");
    home
}

#[tokio::test]
async fn reads_fail_over_and_doctor_names_the_replicas_that_are_down() {
    let fake = Fake::start(Faults::default()).await;
    let mut home = Home::of(&fake);
    let (paused, standby) = (paused().await, leaderless().await);
    let list = format!("{REFUSING},{paused},{standby},http://{}", fake.registry);
    home.set("AXOLOTL_REGISTRY", list);
    let (status, doctor) = tokio::join!(
        home.json("status --timeout 2s"),
        home.json("doctor --timeout 2s")
    );
    assert_eq!(status["healthy_nodes"], 4);
    let finding = &doctor["checks"][0];
    assert_eq!(finding["verdict"], "warn", "{finding}");
    for part in ["4 of 4", REFUSING, &paused, &standby] {
        assert!(finding.to_string().contains(part), "{part}: {finding}");
    }
}

#[tokio::test]
async fn without_any_replica_the_error_has_a_cause_for_each() {
    let (home, standby) = (operator(), leaderless().await);
    let refused = format!("{REFUSING}: Connection refused");
    let unavailable = format!("{standby}: 503 Service Unavailable (etcd has no quorum)");
    for command in ["status", "scale 5", "registry shutdown"] {
        let line = format!("{command} --registry {REFUSING},{standby}");
        home.fail(&line, 1, &[&refused, &unavailable]).await;
        let mistyped = format!("{command} --registry {REFUSING},b:9443");
        home.fail(&mistyped, 2, &["\"b:9443\": expected"]).await;
    }
}

#[tokio::test]
async fn a_command_goes_to_a_replica_that_works_and_is_never_repeated() {
    let (active, calls) = scaling(StatusCode::ACCEPTED).await;
    let mut home = operator();
    let (paused, standby) = (paused().await, leaderless().await);
    home.set(
        "REGISTRY_URL",
        format!("{REFUSING},{paused},{standby},{active}"),
    );
    assert_eq!(home.succeed("scale 5 --no-wait").await.stdout, "scaled\n");
    assert_eq!(calls.load(SeqCst), 1);

    // A standby whose active replica failed while it had the command.
    let (forwarding, forwarded) = scaling(StatusCode::SERVICE_UNAVAILABLE).await;
    let line = format!("scale 5 --no-wait --registry {forwarding},{active}");
    home.fail(&line, 1, &["may have taken effect"]).await;
    assert_eq!((forwarded.load(SeqCst), calls.load(SeqCst)), (1, 1));

    // A port outranks the variable.
    let reached = format!("no registry is reachable at {REFUSING}:");
    home.fail("registry shutdown --port 1", 1, &[&reached])
        .await;
}
