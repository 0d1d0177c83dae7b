//! What counts as the end of a node and of its process, by the states that an API server shows.

use serde_json::{Value, json};

use super::*;

fn pod(status: &Value) -> Pod {
    made(&json!({}), &json!({ "nodeName": "machine1" }), status)
}

fn made(metadata: &Value, spec: &Value, status: &Value) -> Pod {
    let mut all = json!({
        "name": "node3-g2",
        "uid": "u2",
        "labels": { "node": "node3", "generation": "2", "store": "own" },
    });
    for (name, value) in metadata.as_object().unwrap() {
        all[name] = value.clone();
    }
    let mut spec = spec.clone();
    spec["containers"] = json!([]);
    serde_json::from_value(json!({ "metadata": all, "spec": spec, "status": status })).unwrap()
}

/// The status of a pod whose container was started again `restarts` times.
fn status(phase: &str, restarts: i32, state: &Value, last: &Value) -> Value {
    json!({
        "phase": phase,
        "containerStatuses": [{
            "name": "node",
            "image": "",
            "imageID": "",
            "ready": false,
            "restartCount": restarts,
            "state": state,
            "lastState": last,
        }],
    })
}

fn running() -> Value {
    json!({ "running": {} })
}

fn terminated(code: i32, reason: &str) -> Value {
    json!({ "terminated": { "exitCode": code, "reason": reason } })
}

fn crash(status: i32) -> InstanceExit {
    InstanceExit::Crash(CrashCause::ExitCode { status })
}

fn restarts(exit: InstanceExit, is_futile: bool) -> PodProcessState {
    PodProcessState::Restarting { exit, is_futile }
}

#[test]
fn a_process_has_ended_when_the_kubelet_says_so() {
    let none = json!({});
    let waiting = |reason: &str| json!({ "waiting": { "reason": reason } });
    let killed = InstanceExit::Crash(CrashCause::Signal { signal: 9 });
    let never = PodProcessState::Ended(InstanceExit::Crash(CrashCause::NeverStarted));
    let last_words = json!({ "terminated": { "exitCode": 0, "message": "other_process: in use" } });
    let table = [
        ("no status yet", json!({}), PodProcessState::Awaited),
        (
            "pending",
            json!({ "phase": "Pending" }),
            PodProcessState::Awaited,
        ),
        (
            "an image is fetched",
            status("Pending", 0, &waiting("ContainerCreating"), &none),
            PodProcessState::Awaited,
        ),
        (
            "runs",
            status("Running", 0, &running(), &none),
            PodProcessState::Running,
        ),
        (
            "a controller says that it failed, the kubelet does not",
            status("Failed", 0, &running(), &none),
            PodProcessState::Unknown,
        ),
        (
            "a final phase, and no status of a container",
            json!({ "phase": "Failed" }),
            PodProcessState::Unknown,
        ),
        (
            "crashed a moment ago",
            status("Running", 0, &terminated(1, "Error"), &none),
            restarts(crash(1), false),
        ),
        (
            "in the kubelet's back-off",
            status(
                "Running",
                3,
                &waiting("CrashLoopBackOff"),
                &terminated(137, "Error"),
            ),
            restarts(killed, true),
        ),
        (
            "wrong settings",
            status("Running", 0, &terminated(2, "Error"), &none),
            restarts(crash(2), true),
        ),
        (
            "ended on purpose",
            status("Succeeded", 0, &last_words, &none),
            PodProcessState::Ended(InstanceExit::Clean),
        ),
        (
            "SIGTERM from a kubelet that shuts down",
            status("Succeeded", 0, &terminated(0, "Completed"), &none),
            PodProcessState::Ended(InstanceExit::Crash(CrashCause::Evicted)),
        ),
        (
            "a controller gave up its machine",
            json!({ "phase": "Failed", "reason": "NodeLost" }),
            PodProcessState::Unknown,
        ),
        (
            "out of memory, for good",
            status("Failed", 0, &terminated(137, "OOMKilled"), &none),
            PodProcessState::Ended(InstanceExit::Crash(CrashCause::OutOfMemory)),
        ),
        (
            "its machine was started again",
            status(
                "Failed",
                0,
                &terminated(137, "ContainerStatusUnknown"),
                &none,
            ),
            PodProcessState::Ended(InstanceExit::Crash(CrashCause::ExitStatusUnknown)),
        ),
    ];
    for (what, status, expected) in table {
        assert_eq!(process_state(&pod(&status)), expected, "{what}");
    }
    let homeless = made(&json!({}), &json!({}), &json!({ "phase": "Failed" }));
    assert_eq!(
        process_state(&homeless),
        never,
        "no machine had room for it"
    );
}

#[test]
fn a_deleted_pod_runs_until_its_container_has_terminated() {
    let deleted = json!({ "deletionTimestamp": "2026-12-01T10:00:00Z" });
    let of = |status: &Value| process_state(&made(&deleted, &json!({ "nodeName": "m" }), status));
    let none = json!({});
    assert_eq!(
        of(&status("Running", 0, &running(), &none)),
        PodProcessState::Running,
        "on a machine that is gone it stays like this"
    );
    let evicted = PodProcessState::Ended(InstanceExit::Crash(CrashCause::Evicted));
    // Whatever the exit code is: the node is wanted elsewhere.
    for code in [0, 1, 137] {
        let state = terminated(code, "Error");
        assert_eq!(of(&status("Running", 0, &state, &none)), evicted, "{code}");
    }
    assert!(of(&json!({ "phase": "Pending" })).may_run());
}

#[test]
fn each_exit_of_a_pods_container_is_reported_once() {
    let none = json!({});
    let runs = |count| {
        pod(&status(
            "Running",
            count,
            &running(),
            &terminated(1, "Error"),
        ))
    };
    let first = pod(&status("Running", 0, &running(), &none));
    let down = pod(&status("Running", 0, &terminated(1, "Error"), &none));
    let codes = |before: Option<&Pod>, pod: &Pod| {
        let code = |change: &RuntimeChange| match change {
            RuntimeChange::Started(_) => "started",
            RuntimeChange::Ended { exit, .. } if *exit == crash(1) => "crashed",
            _ => "other",
        };
        changes(before, pod, "own")
            .iter()
            .map(code)
            .collect::<Vec<_>>()
    };
    assert_eq!(codes(None, &first), ["started"]);
    assert!(codes(Some(&first), &first).is_empty());
    assert_eq!(codes(Some(&first), &down), ["crashed"]);
    assert!(codes(Some(&down), &down).is_empty());
    assert_eq!(codes(Some(&down), &runs(1)), ["started"]);
    // Down and up again between two reports.
    assert_eq!(codes(Some(&first), &runs(1)), ["crashed", "started"]);
    assert!(
        gone(&down).is_none(),
        "its end was reported when it crashed"
    );
    let evicted = InstanceExit::Crash(CrashCause::Evicted);
    assert!(matches!(gone(&first), Some(RuntimeChange::Ended { exit, .. }) if exit == evicted));
}

#[test]
fn a_node_is_listed_by_its_newest_pod_or_else_by_its_volume_claim() {
    let with = |generation: u64, metadata: &Value, status: &Value| {
        let mut metadata = metadata.clone();
        metadata["name"] = json!(format!("node3-g{generation}"));
        metadata["labels"] = json!({ "node": "node3", "generation": generation.to_string() });
        made(&metadata, &json!({ "nodeName": "m" }), status)
    };
    let runs = status("Running", 0, &running(), &json!({}));
    let deleted = json!({ "deletionTimestamp": "2026-12-01T10:00:00Z" });
    let pods = [
        with(1, &deleted, &runs),
        with(2, &json!({}), &json!({ "phase": "Pending" })),
    ];
    let claim = |node: &str, store: &str| {
        let labels = json!({ "node": node, "store": store });
        serde_json::from_value(json!({ "metadata": { "labels": labels } })).unwrap()
    };
    let claims = [claim("node3", "own"), claim("node9", "other")];
    let found = instances(&pods, &claims, "own");
    let seen: Vec<_> = found
        .iter()
        .map(|found| {
            (
                found.instance.spawn_attempt,
                found.created_by,
                found.exit.clone(),
            )
        })
        .collect();
    let gone = Some(InstanceExit::Crash(CrashCause::Gone));
    assert_eq!(
        seen,
        [
            (2, InstanceOrigin::External, None),
            (0, InstanceOrigin::External, gone)
        ]
    );
    let restored = json!({ "metadata": { "labels": { "node": "node1" } } });
    let found = instances(&[], &[serde_json::from_value(restored).unwrap()], "own");
    assert_eq!(found[0].created_by, InstanceOrigin::Registry);
    let retired = made(
        &json!({ "labels": { "node": "node3", "role": "retired" } }),
        &json!({}),
        &runs,
    );
    assert!(instances(&[retired], &[], "own").is_empty());
}

#[test]
fn a_pod_is_created_only_when_no_process_may_use_the_volume() {
    let none = json!({});
    let runs = pod(&status("Running", 0, &running(), &none));
    let lost = pod(&status("Failed", 0, &running(), &none));
    let done = pod(&status("Failed", 0, &terminated(1, "Error"), &none));
    let waits = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
    let loops = pod(&status("Running", 4, &waits, &terminated(1, "Error")));
    let deleted = json!({ "deletionTimestamp": "2026-12-01T10:00:00Z" });
    let leaving = made(
        &deleted,
        &json!({ "nodeName": "m" }),
        &status("Running", 0, &running(), &none),
    );
    let one = std::slice::from_ref::<Pod>;
    assert_eq!(plan_start(one(&runs), 3, None), PodStartPlan::Keep(&runs));
    assert_eq!(
        plan_start(one(&lost), 3, None),
        PodStartPlan::Blocked(&lost)
    );
    assert_eq!(
        plan_start(one(&loops), 3, None),
        PodStartPlan::StopFirst(vec![&loops])
    );
    assert_eq!(
        plan_start(one(&leaving), 3, None),
        PodStartPlan::StopFirst(vec![&leaving])
    );
    let make = |generation, ended_pods| PodStartPlan::Create {
        generation,
        ended_pods,
    };
    assert_eq!(plan_start(one(&done), 3, None), make(3, vec![&done]));
    assert_eq!(
        plan_start(one(&done), 1, None),
        make(3, vec![&done]),
        "an older store"
    );
    assert_eq!(plan_start(&[], 1, None), make(1, Vec::new()));
    let newer = plan_start(one(&runs), 3, Some("axolotl-node:2"));
    assert_eq!(
        newer,
        PodStartPlan::StopFirst(vec![&runs]),
        "another release runs"
    );
}

#[test]
fn a_delayed_start_request_keeps_the_release_of_a_pod_from_a_later_start() {
    let upgraded = json!({ "annotations": { RELEASE: "new" } });
    let runs = status("Running", 0, &running(), &json!({}));
    let pods = [made(&upgraded, &json!({}), &runs)];
    let late = release_to_start(&pods, 1, None);
    assert_eq!(plan_start(&pods, 1, late), PodStartPlan::Keep(&pods[0]));
    let rollback = release_to_start(&pods, 3, None);
    assert_eq!(
        plan_start(&pods, 3, rollback),
        PodStartPlan::StopFirst(vec![&pods[0]])
    );
    assert_eq!(release_to_start(&[], 1, Some("old")), Some("old"));
}

#[test]
fn a_sidecar_neither_hides_nor_fakes_an_exit() {
    let beside = |sidecar: &Value, node: &Value| {
        let mut status = status("Running", 0, node, &json!({}));
        let own = status["containerStatuses"][0].clone();
        let mut other = own.clone();
        other["name"] = json!("istio-proxy");
        other["state"] = sidecar.clone();
        status["containerStatuses"] = json!([other, own]);
        process_state(&pod(&status))
    };
    let failed = terminated(1, "Error");
    assert_eq!(beside(&running(), &failed), restarts(crash(1), false));
    assert_eq!(beside(&failed, &running()), PodProcessState::Running);
}

#[test]
fn a_rejected_pod_and_a_full_volume_are_failed_starts() {
    let fault = |pod: &Pod| match process_state(pod).ended() {
        Some(InstanceExit::Crash(CrashCause::StartFailed { fault })) => fault,
        other => panic!("{other:?}"),
    };
    for reason in ["NodeShutdown", "OutOfmemory"] {
        let rejected = pod(&json!({ "phase": "Failed", "reason": reason, "message": "not here" }));
        assert_eq!(
            fault(&rejected).message,
            format!("pod node3-g2: {reason}: not here")
        );
        assert!(matches!(
            plan_start(&[rejected], 3, None),
            PodStartPlan::Create { .. }
        ));
    }
    let full = pod(&status("Running", 0, &terminated(28, "Error"), &json!({})));
    assert_eq!(fault(&full).code, "disk_full");
}
