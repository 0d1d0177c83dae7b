//! `POST /recover` and what nodes say of recoveries, against a real server.

use crate::support::{
    Answer, Calls, TestRegistry, beat, key, next_counter, now_ms, request, unhealthy_after,
    wait_for,
};
use axolotl_common::{
    NodeId, ProcessId,
    recovery::{Ballot, RegistryStart, StartId},
    registry_api::{
        ControlAnswer, MAX_ANSWER_BYTES, MembershipResponse, Notice, RecoveryAnswer,
        RegisterRequest, RegisterResponse, problem,
    },
};
use reqwest::Method;

async fn recover(api: &Calls, body: &str) -> Answer {
    let token = std::fs::read_to_string(&api.admin_token).unwrap();
    let call = api
        .http
        .post(format!("{}/recover", api.url))
        .header("content-type", "application/json")
        .bearer_auth(token)
        .body(body.to_owned());
    api.send(call).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_recovery_request_is_refused_with_its_reason_and_the_validator_counts() {
    let dir = tempfile::tempdir().unwrap();
    let registry = TestRegistry::start(dir.path(), &[]).await;
    let api = registry.api();
    let loss = r#"{"epoch":0,"accept_data_loss":true}"#;
    let call = api
        .http
        .post(format!("{}/recover", api.url))
        .header("content-type", "application/json")
        .body(loss);
    api.send(call).await.unwrap().problem(401);
    assert_eq!(recover(&api, loss).await.problem(409).code, "no_chain");
    api.register_all(4).await;
    for i in 1..=4 {
        assert_eq!(api.beat(&key(i), &beat(i, 1, 1)).await.status, 200);
    }
    for body in [
        "{\"epoch\":0}",
        r#"{"epoch":0,"accept_data_loss":true,"take_over":true}"#,
    ] {
        assert_eq!(recover(&api, body).await.problem(422).code, "one_thing");
    }
    let other = recover(&api, r#"{"epoch":7,"accept_data_loss":true}"#).await;
    assert_eq!(other.problem(409).code, "epoch");
    let lives = recover(&api, loss).await.problem(409);
    assert_eq!(lives.code, "quorum_lives");
    assert_eq!(lives.data.unwrap()["alive"], 4);
    let over = recover(&api, r#"{"epoch":0,"take_over":true}"#).await;
    let over = over.problem(409);
    assert_eq!(over.code, "too_few_answer");
    assert_eq!(over.data.unwrap()["needed"], 3);
    wait_for("nothing to recover", || async {
        let shown = api.status().await.recovery;
        if shown.is_none() { Ok(()) } else { Err(shown) }
    })
    .await;
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_quorum_is_shown_with_what_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let registry = TestRegistry::start(dir.path(), &unhealthy_after("300ms")).await;
    let api = registry.api();
    api.register_all(4).await;
    let shown = wait_for("a recovery in /status", || async {
        api.status().await.recovery.ok_or(())
    })
    .await;
    assert_eq!(
        (
            shown.validator_count,
            shown.quorum,
            shown.required_survivors
        ),
        (4, 3, 2)
    );
    assert_eq!(
        (shown.survivor_count, shown.tolerated_lying_survivors),
        (0, -2)
    );
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_validators_reject_as_outdated_reports_it_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let registry = TestRegistry::start(dir.path(), &[]).await;
    let api = registry.api();
    api.register_all(4).await;
    for i in 1..=4 {
        assert_eq!(api.beat(&key(i), &beat(i, 1, 1)).await.status, 200);
    }
    // Two of four have met a start that this store does not know: one more than may lie.
    for i in 1..=2 {
        let met = RegistryStart {
            start_number: 7,
            id: StartId([7; 16]),
        };
        let answer = ControlAnswer {
            node_id: NodeId::numbered(i.into()),
            directive_number: 1,
            refusal: Some(Notice::new("other_store", "it is older")),
            recovery_answer: Some(Box::new(RecoveryAnswer {
                newest_registry_start: Some(met),
                ..RecoveryAnswer::default()
            })),
        };
        let call = api.signed(&key(i), Method::POST, "/control/answers", &answer);
        assert_eq!(api.send(call).await.unwrap().status, 202);
    }
    assert_eq!(api.get("/readyz").await.status, 503);
    // Something to be done: it is not.
    let token = std::fs::read_to_string(&api.admin_token).unwrap();
    let call = api.http.post(format!("{}/scale", api.url));
    let call = call
        .bearer_auth(token)
        .json(&serde_json::json!({ "target_nodes": 3 }));
    assert_eq!(api.send(call).await.unwrap().status, 202);
    let plan = wait_for("a plan", || async {
        let plan = api.status().await.planned_work;
        if plan.is_empty() { Err(plan) } else { Ok(plan) }
    })
    .await;
    assert!(plan.len() == 1 && plan[0].code == "refused", "{plan:?}");
    let membership: MembershipResponse = api.get("/membership").await.json();
    assert_eq!(
        (membership.records.len(), membership.pending_record_epoch),
        (1, None)
    );
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_answers_with_excessive_counters_or_size_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let registry = TestRegistry::start(dir.path(), &[]).await;
    let api = registry.api();
    api.register_all(1).await;
    let answer = ControlAnswer {
        node_id: NodeId::numbered(1),
        directive_number: 1,
        refusal: None,
        recovery_answer: Some(Box::new(RecoveryAnswer::default())),
    };
    let call = api.signed(&key(1), Method::POST, "/control/answers", &answer);
    assert_eq!(api.send(call).await.unwrap().status, 202);
    let start = |counter| RegistryStart {
        start_number: counter,
        id: StartId([7; 16]),
    };
    let ballot = |counter, attempt| Ballot {
        opening_registry_run: start(counter),
        attempt_number: attempt,
    };
    for (met, promised, status) in [
        (Some(start(50)), Some(ballot(60, 70)), 202),
        (Some(start(u64::MAX)), None, 422),
        (None, Some(ballot(u64::MAX, 1)), 422),
        (None, Some(ballot(1, u64::MAX)), 422),
    ] {
        let recovery = RecoveryAnswer {
            newest_registry_start: met,
            promised_ballot: promised,
            ..RecoveryAnswer::default()
        };
        let answer = ControlAnswer {
            recovery_answer: Some(Box::new(recovery)),
            ..answer.clone()
        };
        let call = api.signed(&key(1), Method::POST, "/control/answers", &answer);
        assert_eq!(api.send(call).await.unwrap().status, status, "{answer:?}");
    }
    for (bytes, status) in [(MAX_ANSWER_BYTES, 202), (MAX_ANSWER_BYTES + 1, 413)] {
        let mut body = serde_json::to_vec(&answer).unwrap();
        body.resize(bytes, b' ');
        let call = api.signed_at(
            &key(1),
            Method::POST,
            "/control/answers",
            &body,
            now_ms(),
            next_counter(),
        );
        assert_eq!(api.send(call).await.unwrap().status, status);
    }
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_with_the_same_node_key_is_refused_while_the_first_is_connected() {
    let dir = tempfile::tempdir().unwrap();
    let registry = TestRegistry::start(dir.path(), &[]).await;
    let api = registry.api();
    api.register_all(4).await;
    let first: RegisterResponse = api.register(&key(1), &request(1)).await.json();
    assert_eq!(api.beat(&key(1), &beat(1, 1, 1)).await.status, 200);
    // While the stream of the first is open and it is heard, a second process is refused.
    let call = api.signed_get(&key(1), "/control");
    let stream = call.send().await.unwrap();
    assert_eq!(stream.status(), 200);
    let second = RegisterRequest {
        node_start_count: 2,
        random_run_id: ProcessId([92; 16]),
        ..request(1)
    };
    // So is one from a copy of the directory, with as many starts.
    let copied = RegisterRequest {
        random_run_id: ProcessId([93; 16]),
        ..request(1)
    };
    let refused_with = async |other: &RegisterRequest, code: &str| {
        let refused = api.register(&key(1), other).await.problem(409);
        assert_eq!(refused.type_uri, problem::OTHER_PROCESS);
        assert_eq!(refused.code, code);
        let is_for = |process| {
            refused.refuses_process(&first.authority_key, 7777, &key(1).public(), process)
        };
        assert!(
            is_for(&other.random_run_id) && !is_for(&request(1).random_run_id),
            "{refused:?}"
        );
    };
    refused_with(&second, "runs_twice").await;
    refused_with(&copied, "other_start").await;
    // A refused call takes nothing from the first one, however far ahead its clock is.
    let body = serde_json::to_vec(&second).unwrap();
    let ahead = now_ms() + 20_000;
    let call = api.signed_at(&key(1), Method::POST, "/register", &body, ahead, ahead);
    api.send(call).await.unwrap().problem(409);
    assert_eq!(api.beat(&key(1), &beat(1, 2, 1)).await.status, 200);
    assert_eq!(api.register(&key(1), &request(1)).await.status, 200);
    // A restart closes its stream, and is let in at once; a copy with fewer starts is not.
    drop(stream);
    let welcome = wait_for("the restart", || async {
        let answer = api.register(&key(1), &second).await;
        match answer.status.as_u16() {
            200 => Ok(answer.json::<RegisterResponse>()),
            _ => Err(answer),
        }
    })
    .await;
    assert_eq!(welcome.node_id, NodeId::numbered(1));
    refused_with(&copied, "other_start").await;
    registry.stop().await;
}
