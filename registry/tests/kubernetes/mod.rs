//! The Kubernetes runtime against an API server of the test's own, for orderings that a real one seldom shows.

mod api_server;
mod volumes;

use std::{collections::BTreeSet, fs, path::Path};

use crate::support::{Calls, DEADLINE, TestRegistry, key, request, wait_for};
use api_server::ApiServer;
use axolotl_common::{
    KeyPair, NodeId,
    recovery::{Ballot, RegistryStart, StartId},
    tokens::TokenDerivationKey,
};
use axolotl_registry::runtime::{
    CHANGE_QUEUE, CrashCause, InstanceExit, Runtime, RuntimeChange, SpawnSpec,
};
use axolotl_registry_kubernetes::{KubernetesOptions, KubernetesRuntime, PodTemplate, check};
use axolotl_registry_runtime::NodeFile;
use serde_json::json;
use tokio::{sync::mpsc, time::timeout};

fn options(address: std::net::SocketAddr) -> KubernetesOptions {
    KubernetesOptions {
        unauthenticated_api_url: Some(format!("http://{address}")),
        namespace: None,
        node_image: "axolotl-node".to_owned(),
        storage_class: None,
        volume_size: "1Gi".to_owned(),
        volume_expansion_limit_bytes: None,
        volume_access_mode: "ReadWriteOnce".to_owned(),
        pod_memory_size: "512Mi".to_owned(),
        cpu_limit_cores: None,
        may_use_ipv6: false,
        has_cluster_assigned_user_ids: false,
        name_prefix: "t-".to_owned(),
        registry_store_id: "own".to_owned(),
        registry_url: "http://registry:9090".to_owned(),
        token_derivation_key: TokenDerivationKey::derive(&KeyPair::generate()),
        extra_node_environment: Vec::new(),
        secret_variable_names: BTreeSet::new(),
        node_files: Vec::new(),
        pod_template: PodTemplate::default(),
    }
}

fn spec(number: u64, generation: u64) -> SpawnSpec {
    SpawnSpec {
        node: NodeId::numbered(number),
        node_number: number,
        spawn_attempt: generation,
        is_first_genesis_validator: false,
        is_observer: false,
        is_archive_node: false,
        machine_with_node_data: None,
        zone_under_maintenance: None,
        preferred_zones: Vec::new(),
        program_path_or_image: None,
    }
}

struct Bench {
    server: ApiServer,
    runtime: KubernetesRuntime,
    heard: mpsc::Receiver<RuntimeChange>,
}

impl Bench {
    async fn new() -> Self {
        let (server, address) = ApiServer::start().await;
        Self::on(server, options(address)).await
    }

    async fn on(server: ApiServer, options: KubernetesOptions) -> Self {
        let (changes, heard) = mpsc::channel(CHANGE_QUEUE);
        let runtime = KubernetesRuntime::new(options, changes).unwrap();
        let mut bench = Self {
            server,
            runtime,
            heard,
        };
        bench.hear(|change| *change == RuntimeChange::Relist).await;
        bench
    }

    /// Waits for a report that a pod is blocked, or is not; returns the message.
    async fn blocked(&mut self, is_blocked: bool) -> Option<String> {
        let change = self.hear(|change| matches!(change, RuntimeChange::Blocked { fault, .. } if fault.is_some() == is_blocked));
        match change.await {
            RuntimeChange::Blocked { fault, .. } => fault.map(|fault| fault.message),
            other => panic!("{other:?}"),
        }
    }

    /// Waits for a change.
    async fn hear(&mut self, is_it: impl Fn(&RuntimeChange) -> bool) -> RuntimeChange {
        let mut others = Vec::new();
        let heard = timeout(DEADLINE, async {
            loop {
                match self.heard.recv().await.unwrap() {
                    change if is_it(&change) => return change,
                    other => others.push(other),
                }
            }
        });
        let heard = heard.await;
        heard.unwrap_or_else(|_| panic!("not heard; others: {others:#?}"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retrying_a_pod_creation_whose_response_was_lost_creates_no_second_pod() {
    let bench = Bench::new().await;
    bench.server.set(|moods| moods.loses_answers = 1);
    bench.runtime.spawn(&spec(5, 1)).await.unwrap_err();
    let instance = bench.runtime.spawn(&spec(5, 2)).await.unwrap();
    assert_eq!(instance.spawn_attempt, 1, "the first pod runs");
    assert_eq!(bench.server.made(), ["t-node5-g1"]);
    let found = bench.runtime.list().await.unwrap();
    assert_eq!(
        (found.len(), &found[0].instance.runtime_handle),
        (1, &instance.runtime_handle)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_started_again_on_its_volume_and_removed() {
    let mut bench = Bench::new().await;
    let first = bench.runtime.spawn(&spec(5, 1)).await.unwrap();
    bench
        .hear(|change| matches!(change, RuntimeChange::Started(found) if found.instance == first))
        .await;
    bench.server.crash("t-node5-g1");
    let crash = InstanceExit::Crash(CrashCause::ExitCode { status: 1 });
    bench
        .hear(|change| matches!(change, RuntimeChange::Ended { exit, .. } if *exit == crash))
        .await;
    bench.runtime.stop(&first).await.unwrap();
    let second = bench.runtime.spawn(&spec(5, 2)).await.unwrap();
    assert_eq!(bench.server.made(), ["t-node5-g1", "t-node5-g2"]);
    assert!(bench.runtime.remove(&second.node).await.is_err(), "it runs");
    bench.runtime.stop(&second).await.unwrap();
    assert!(
        bench.runtime.remove(&second.node).await.unwrap(),
        "no data is left"
    );
    bench.runtime.erase(&second.node).await.unwrap();
    assert_eq!(bench.server.object("t-node5-data"), None);
    assert!(!bench.runtime.remove(&second.node).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_new_pod_gets_a_volume_while_the_old_pod_may_still_be_running() {
    let bench = Bench::new().await;
    let first = bench.runtime.spawn(&spec(5, 1)).await.unwrap();
    bench.server.set(|moods| moods.machines_gone = true);
    // A controller gives up a pod whose machine it has not heard for minutes.
    let failed = json!({ "status": { "phase": "Failed" } });
    bench.server.change("t-node5-g1", &failed);
    let error = bench.runtime.spawn(&spec(5, 2)).await.unwrap_err();
    assert_eq!(error.fault.code(), "kubernetes_may_run", "{error}");
    assert_eq!(bench.server.made(), ["t-node5-g1"]);
    let found = bench.runtime.list().await.unwrap();
    assert_eq!(found[0].instance.runtime_handle, first.runtime_handle);
    assert_eq!(
        found[0].exit,
        Some(InstanceExit::Crash(CrashCause::ExitStatusUnknown))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_pod_avoids_an_unreachable_machine_unless_its_volume_is_already_bound() {
    let mut bench = Bench::new().await;
    // The system refuses to connect to the second address, and sends nothing.
    for (number, address) in [(1, "127.0.0.1"), (2, "255.255.255.255")] {
        bench.runtime.spawn(&spec(number, 1)).await.unwrap();
        let machine = format!("machine{number}");
        let place = json!({ "spec": { "nodeName": machine }, "status": { "podIP": address } });
        bench.server.change(&format!("t-node{number}-g1"), &place);
    }
    // The runtime lists the pods again, and so knows their addresses.
    bench.server.set(|moods| moods.forgets = 1);
    bench.hear(|change| *change == RuntimeChange::Relist).await;
    let bound = json!({ "spec": { "volumeName": "volume" } });
    for (number, claim, avoids) in [(5, json!({}), true), (6, bound, false)] {
        bench.server.set(|moods| moods.refuses_pod = true);
        bench.runtime.spawn(&spec(number, 1)).await.unwrap_err();
        bench.server.change(&format!("t-node{number}-data"), &claim);
        bench.runtime.spawn(&spec(number, 2)).await.unwrap();
        let pod = bench.server.object(&format!("t-node{number}-g2")).unwrap();
        let affinity = pod["spec"]["affinity"].to_string();
        assert_eq!(affinity.contains("machine2"), avoids, "{affinity}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renewing_tokens_replaces_an_outdated_join_token_in_a_running_nodes_secret() {
    let bench = Bench::new().await;
    bench.runtime.spawn(&spec(5, 1)).await.unwrap();
    let token = || bench.server.object("t-node5-token").unwrap()["stringData"].clone();
    let own = token();
    let earlier = json!({ "stringData": { "join_token": "of another authority key" } });
    bench.server.change("t-node5-token", &earlier);
    bench.runtime.renew_tokens().await.unwrap();
    assert_eq!(token(), own);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_a_setting_names_reaches_each_new_pod() {
    let (server, address) = ApiServer::start().await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("token");
    let file = NodeFile {
        is_hot_reloaded: false,
        environment_variable_name: "RPC_TOKEN_FILE".to_owned(),
        source_path: path.clone(),
    };
    let with_file = KubernetesOptions {
        node_files: vec![file],
        ..options(address)
    };
    let bench = Bench::on(server, with_file).await;
    bench.runtime.check(None).await.unwrap_err();
    bench.runtime.spawn(&spec(5, 1)).await.unwrap_err();
    assert!(bench.server.made().is_empty(), "a pod without its file");

    for (generation, content, encoded) in [(1, "one", "b25l"), (2, "two", "dHdv")] {
        fs::write(&path, content).unwrap();
        let instance = bench.runtime.spawn(&spec(5, generation)).await.unwrap();
        bench.runtime.renew_tokens().await.unwrap();
        let secret = bench.server.object("t-node5-token").unwrap();
        assert_eq!(secret["data"], json!({ "rpc_token_file": encoded }));
        assert_eq!(bench.runtime.stale().await.unwrap(), []);
        fs::write(&path, "renewed").unwrap();
        assert_eq!(bench.runtime.stale().await.unwrap(), [NodeId::numbered(5)]);
        bench.runtime.stop(&instance).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_outdated_settings_gets_the_current_ones_after_a_kill_or_pod_deletion() {
    let (server, address) = ApiServer::start().await;
    let earlier = Bench::on(server.clone(), options(address)).await;
    let killed = earlier.runtime.spawn(&spec(5, 1)).await.unwrap();
    for number in [6, 7] {
        earlier.runtime.spawn(&spec(number, 1)).await.unwrap();
    }
    let unrecorded = json!({ "metadata": { "annotations": null } });
    server.change("t-node7-g1", &unrecorded);
    assert_eq!(earlier.runtime.stale().await.unwrap(), []);
    drop(earlier);

    let stale = [5, 6].map(NodeId::numbered);
    let template = PodTemplate::parse("spec: {priorityClassName: high}").unwrap();
    let with_template = KubernetesOptions {
        pod_template: template,
        ..options(address)
    };
    let bench = Bench::on(server.clone(), with_template).await;
    assert_eq!(bench.runtime.stale().await.unwrap(), stale);
    drop(bench);

    let with_variable = KubernetesOptions {
        extra_node_environment: vec![("STATE_HISTORY".to_owned(), "all".to_owned())],
        ..options(address)
    };
    let bench = Bench::on(server.clone(), with_variable).await;
    assert_eq!(bench.runtime.stale().await.unwrap(), stale);
    bench.runtime.kill(&killed).await.unwrap();
    server.delete("t-node6-g1");
    let variable = json!({ "name": "STATE_HISTORY", "value": "all" });
    for number in [5, 6] {
        bench.runtime.spawn(&spec(number, 2)).await.unwrap();
        let pod = server.object(&format!("t-node{number}-g2")).unwrap();
        let variables = pod["spec"]["containers"][0]["env"].as_array().unwrap();
        assert!(variables.contains(&variable), "{variables:?}");
    }
    assert_eq!(bench.runtime.stale().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lease_passes_the_previous_holders_recovery_ballot_to_the_next_holder() {
    let bench = Bench::new().await;
    let ballot = |counter| Ballot {
        opening_registry_run: RegistryStart {
            start_number: counter,
            id: StartId([7; 16]),
        },
        attempt_number: 1,
    };
    let (first, second) = (ballot(1), ballot(2));
    let mut lease = bench.runtime.lease(first.opening_registry_run);
    // Another start may have acted before this renewal.
    let taken = lease.renew(0, Some(first)).await.unwrap();
    assert_eq!((taken.is_held, taken.ballot), (true, None));
    let renewed = lease.renew(0, Some(first)).await.unwrap();
    assert_eq!(renewed.ballot, Some(first));
    lease.release().await.unwrap();
    let mut next = bench.runtime.lease(second.opening_registry_run);
    let taken = next.renew(0, Some(second)).await.unwrap();
    assert_eq!((taken.is_held, taken.ballot), (true, Some(first)));
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_are_listed_again_when_the_kubernetes_watch_expires() {
    let mut bench = Bench::new().await;
    bench.server.set(|moods| moods.forgets = 1);
    bench.hear(|change| *change == RuntimeChange::Relist).await;
    let instance = bench.runtime.spawn(&spec(5, 1)).await.unwrap();
    bench
        .hear(
            |change| matches!(change, RuntimeChange::Started(found) if found.instance == instance),
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_permission_check_names_what_the_kubernetes_role_lacks() {
    let (server, address) = ApiServer::start().await;
    server.set(|moods| moods.forbidden = Some(("delete", "secrets")));
    let report = check(&options(address)).await.unwrap();
    let text = report.to_string();
    assert!(!report.is_complete(), "{text}");
    assert!(text.contains("the Role lacks delete on secrets"), "{text}");
    server.set(|moods| moods.forbidden = None);
    let report = check(&options(address)).await.unwrap();
    assert!(report.is_complete(), "{report}");
    assert!(server.made().is_empty(), "a check makes nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_is_reported_ahead_with_the_message_of_the_api_server() {
    let bench = Bench::new().await;
    bench.runtime.check(None).await.unwrap();
    bench.server.set(|moods| moods.over_quota = true);
    let error = bench.runtime.check(None).await.unwrap_err().to_string();
    assert!(
        error.contains("exceeded quota") && !error.contains("Role"),
        "{error}"
    );
    assert_eq!(bench.runtime.chain_data().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_pod_is_created_with_an_owner_reference_to_a_deleted_object() {
    let bench = Bench::new().await;
    bench.runtime.spawn(&spec(5, 1)).await.unwrap();
    let deleting = json!({ "metadata": { "deletionTimestamp": "2026-12-01T10:00:00Z" } });
    bench.server.change("axolotl-own", &deleting);
    bench.server.delete("t-node5-g1");
    let error = bench.runtime.spawn(&spec(5, 2)).await.unwrap_err();
    assert_eq!(error.fault.code(), "kubernetes_owner_deleted");
    assert_eq!(
        bench.runtime.chain_data().await.unwrap(),
        [NodeId::numbered(5)]
    );

    bench.server.delete("axolotl-own");
    bench.runtime.spawn(&spec(5, 3)).await.unwrap();
    let metadata = |name: &str| bench.server.object(name).unwrap()["metadata"].clone();
    for owned in ["t-node5-g3", "t-node5-token"] {
        assert_eq!(
            metadata(owned)["ownerReferences"][0]["uid"],
            metadata("axolotl-own")["uid"]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_pull_is_reported_and_the_next_registry_recreates_the_pod() {
    let mut bench = Bench::new().await;
    bench.runtime.spawn(&spec(5, 1)).await.unwrap();
    let server = bench.server.clone();
    let wait = |reason: &str| {
        let state = json!({ "waiting": { "reason": reason, "message": "no such tag" } });
        server.change(
            "t-node5-g1",
            &json!({ "status": api_server::status(&state, 0) }),
        );
    };
    wait("ContainerCreating");
    wait("ImagePullBackOff");
    let message = bench.blocked(true).await.unwrap();
    assert_eq!(message, "pod t-node5-g1: ImagePullBackOff: no such tag");
    wait("ContainerCreating");
    bench.blocked(false).await;
    wait("ErrImagePull");
    // The first listing of a process.
    bench.runtime.list().await.unwrap();
    assert_eq!(server.object("t-node5-g1"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unschedulable_pod_is_blocked_unless_it_is_young_or_tied_to_its_volume() {
    let mut bench = Bench::new().await;
    bench.runtime.list().await.unwrap();
    for (number, generation, year) in [(5, 1, 2999), (6, 2, 2020), (7, 1, 2020)] {
        bench
            .runtime
            .spawn(&spec(number, generation))
            .await
            .unwrap();
        let condition =
            json!({ "type": "PodScheduled", "status": "False", "message": "no memory" });
        let pending = json!({
            "metadata": { "creationTimestamp": format!("{year}-01-01T00:00:00Z") },
            "spec": { "nodeName": null },
            "status": { "phase": "Pending", "containerStatuses": [], "conditions": [condition] },
        });
        bench
            .server
            .change(&format!("t-node{number}-g{generation}"), &pending);
        let bound = json!({ "spec": { "volumeName": "volume" } });
        bench.server.change(&format!("t-node{number}-data"), &bound);
    }
    bench.server.set(|moods| moods.forgets = 1);
    bench.hear(|change| *change == RuntimeChange::Relist).await;
    bench.runtime.list().await.unwrap();
    // Pods are reported in the order of their names.
    let first = bench.blocked(true).await.unwrap();
    assert_eq!(first, "pod t-node7-g1: Unschedulable: no memory");
}

/// A registry on the cluster of this API server.
async fn start(url: &str, dir: &Path) -> TestRegistry {
    let flags = [
        "--runtime",
        "kubernetes",
        "--kubernetes-api-url",
        url,
        "--scale-interval",
        "200ms",
    ];
    TestRegistry::start(dir, &flags).await
}

async fn four_pods(server: &ApiServer) {
    let all_run = || async {
        let made = server.made();
        if made.len() == 4 { Ok(()) } else { Err(made) }
    };
    wait_for("four pods", all_run).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_whose_volume_is_lost_goes_on_with_its_chain() {
    let (server, address) = ApiServer::start().await;
    let url = format!("http://{address}");
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name);
    let registry = start(&url, &path("first")).await;
    four_pods(&server).await;
    for i in 1..=4 {
        // As the pod has it.
        let secret = server.object(&format!("axolotl-node{i}-token")).unwrap();
        let join_token = path(&format!("token{i}"));
        let token = secret["stringData"]["join_token"].as_str().unwrap();
        fs::write(&join_token, token).unwrap();
        let node = Calls {
            join_token,
            ..registry.api()
        };
        let answer = node.register(&key(i), &request(i)).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    }
    let genesis = async |registry: &TestRegistry| {
        let api = registry.api();
        let formed = wait_for("a genesis", || async {
            let status = api.status().await;
            status.genesis_hash.ok_or(status.warnings)
        });
        formed.await
    };
    let before = genesis(&registry).await;
    wait_for("a back-up", || async {
        server.object("axolotl-registry-backup").ok_or(())
    })
    .await;
    registry.stop().await;

    let registry = start(&url, &path("second")).await;
    assert_eq!(genesis(&registry).await, before);
    let key_of = |name: &str| fs::read(path(name).join("data/authority_key")).unwrap();
    assert_eq!(key_of("second"), key_of("first"));
    assert_eq!(registry.api().status().await.nodes.len(), 4);
    assert_eq!(server.made().len(), 4, "{:?}", server.made());
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_warns_of_a_missing_permission_or_lease_and_creates_no_duplicate_pods() {
    let (server, address) = ApiServer::start().await;
    server.set(|moods| moods.forbidden = Some(("create", "pods")));
    let dir = tempfile::tempdir().unwrap();
    let registry = start(&format!("http://{address}"), dir.path()).await;
    let api = registry.api();
    let warned = async |code: &str| {
        let found = wait_for(code, || async {
            let warnings = api.status().await.warnings;
            let found = warnings.iter().find(|warning| warning.code == code);
            found.cloned().ok_or(warnings)
        });
        found.await.message
    };
    let message = warned("kubernetes_role_incomplete").await;
    assert!(message.contains("create on pods"), "{message}");
    assert!(server.made().is_empty());

    server.set(|moods| moods.forbidden = None);
    four_pods(&server).await;

    server.set(|moods| moods.away = true);
    warned("kubernetes_refused").await;
    server.set(|moods| moods.away = false);
    wait_for("a listing", || async {
        let warnings = api.status().await.warnings;
        if warnings.is_empty() {
            Ok(())
        } else {
            Err(warnings)
        }
    })
    .await;

    let other = json!({ "spec": { "holderIdentity": "9-another" } });
    server.change("axolotl-registry", &other);
    warned("no_lease").await;
    assert_eq!(server.made().len(), 4, "{:?}", server.made());
    registry.stop().await;
    let lease = server.object("axolotl-registry").unwrap();
    assert_eq!(lease["spec"]["holderIdentity"], "9-another");
}
