//! Who votes, over HTTP: nodes that only send heartbeats play the chain.

use std::{fs, os::unix::fs::symlink};

use crate::support::{
    Answer, Calls, TestRegistry, beat, key, next_counter, now_ms, request, wait_for,
};
use axolotl_common::{
    ChainRef, CommitCertificate, Epoch, Fork, Hash, Height, Round, SignedRecord, SupportedVersions,
    certificate::{VoteKind, vote_sign_bytes},
    registry_api::{
        AcceptedChangeResponse, FrontierRequest, FrontierResponse, Heartbeat, MembershipResponse,
        RegisterRequest, VoteReport, problem,
    },
};
use axolotl_registry::authority::write_key;
use reqwest::{Method, StatusCode};

/// The chain as the registry hears of it: which nodes beat, and under which epoch.
struct Nodes {
    api: Calls,
    seq: u64,
    epoch: Epoch,
}

impl Nodes {
    async fn beat(&mut self, nodes: &[u8]) {
        self.seq += 1;
        for i in nodes {
            let beat = Heartbeat {
                epoch: self.epoch,
                ..beat(*i, self.seq, 100)
            };
            let answer = self.api.beat(&key(*i), &beat).await;
            assert_eq!(answer.status, 200, "{answer:?}");
        }
    }

    async fn membership(&self) -> MembershipResponse {
        self.api.get("/membership").await.json()
    }

    /// Beats until a record is pending, and returns it.
    async fn pending(&mut self, nodes: &[u8]) -> SignedRecord {
        let begin = std::time::Instant::now();
        loop {
            self.beat(nodes).await;
            let membership = self.membership().await;
            if let Some(number) = membership.pending_record_epoch {
                let records = membership.records;
                assert_eq!(records[0].record.number, number);
                return records[0].clone();
            }
            assert!(
                begin.elapsed() < crate::support::DEADLINE,
                "no record was signed: {:#?}",
                self.api.status().await
            );
            // The pause of the poll.
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    }

    /// Has node1 report a block that these validators have decided in the current epoch.
    async fn certify(&mut self, height: u64, signers: &[u8]) -> CommitCertificate {
        let membership = self.membership().await;
        let chain = ChainRef {
            id: membership.chain_id.unwrap().into(),
            genesis_hash: membership.genesis_hash.unwrap(),
        };
        let mut certificate = CommitCertificate {
            epoch: self.epoch,
            height: Height(height),
            round: Round(0),
            block_hash: Hash([7; 32]),
            signatures: Vec::new(),
        };
        let precommit = vote_sign_bytes(
            &chain,
            certificate.epoch,
            certificate.height,
            certificate.round,
            VoteKind::Precommit,
            Some(certificate.block_hash),
        );
        let sign = |signer: &u8| (key(*signer).public(), key(*signer).sign(&precommit));
        certificate.signatures = signers.iter().map(sign).collect();

        self.seq += 1;
        let report = Heartbeat {
            epoch: self.epoch,
            head_certificate: Some(Box::new(certificate.clone())),
            ..beat(1, self.seq, height)
        };
        let answer = self.api.beat(&key(1), &report).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        certificate
    }

    /// Returns a request for the frontier of a node in epoch 0, whose clock is a day behind.
    fn frontier_request(&self, signer: u8) -> reqwest::RequestBuilder {
        let question = FrontierRequest {
            epoch: Epoch(0),
            starting_process_id: None,
        };
        let body = serde_json::to_vec(&question).unwrap();
        let yesterday = now_ms() - 86_400_000;

        self.api.signed_at(
            &key(signer),
            Method::POST,
            "/frontier",
            &body,
            yesterday,
            next_counter(),
        )
    }

    async fn admin(&self, method: Method, path: &str, body: &str) -> Answer {
        let token = std::fs::read_to_string(&self.api.admin_token).unwrap();
        let call = self
            .api
            .http
            .request(method, format!("{}{path}", self.api.url))
            .header("content-type", "application/json")
            .bearer_auth(token)
            .body(body.to_owned());
        self.api.send(call).await.unwrap()
    }
}

async fn four(dir: &std::path::Path) -> (TestRegistry, Nodes) {
    four_with(dir, &[]).await
}

/// Starts a registry with these flags, too, and registers four nodes.
async fn four_with(dir: &std::path::Path, more: &[&str]) -> (TestRegistry, Nodes) {
    let flags = [&["--scale-interval", "100ms"], more].concat();
    let registry = TestRegistry::start(dir, &flags).await;
    let api = registry.api();
    api.register_all(4).await;
    let mut nodes = Nodes {
        api,
        seq: 0,
        epoch: Epoch(0),
    };
    nodes.beat(&[1, 2, 3, 4]).await;
    (registry, nodes)
}

fn names(record: &SignedRecord) -> Vec<String> {
    let members = &record.record.members;
    members
        .iter()
        .map(|member| member.node_id.to_string())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scale_target_out_of_range_is_refused_with_the_allowed_limits() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, nodes) = four(dir.path()).await;
    for target in ["0", "1", "11"] {
        let body = format!("{{\"target_nodes\":{target}}}");
        let refused = nodes
            .admin(Method::POST, "/scale", &body)
            .await
            .problem(422);
        assert_eq!(refused.type_uri, problem::LIMITS);
        assert_eq!(refused.code, "limits");
        let data = refused.data.unwrap();
        assert_eq!((&data["min"], &data["max"]), (&2.into(), &10.into()));
    }
    for body in [
        "",
        "{}",
        "{\"target_nodes\":-1}",
        "{\"target_nodes\":\"5\"}",
    ] {
        let answer = nodes.admin(Method::POST, "/scale", body).await;
        assert!(answer.status.is_client_error(), "{body}: {answer:?}");
    }
    let call = nodes
        .api
        .http
        .post(format!("{}/scale", nodes.api.url))
        .json(&serde_json::json!({ "target_nodes": 5 }));
    let refused = nodes.api.send(call).await.unwrap().problem(401);
    assert_eq!(refused.code, "admin_token");
    assert_eq!(nodes.api.status().await.target_validators, 4);
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_is_added_once_caught_up_and_the_scale_target_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, mut nodes) = four(dir.path()).await;
    let answer = nodes
        .admin(Method::POST, "/scale", "{\"target_nodes\":5}")
        .await;
    assert_eq!(answer.status, StatusCode::ACCEPTED, "{answer:?}");
    let answer: AcceptedChangeResponse = answer.json();
    assert_eq!(
        (answer.target_validator_count, answer.voting_node_count),
        (5, 4)
    );
    assert!(
        answer
            .planned_work
            .iter()
            .any(|waits| waits.code == "others"),
        "{answer:?}"
    );
    registry.stop().await;
    let registry = TestRegistry::start(dir.path(), &["--scale-interval", "100ms"]).await;
    nodes.api = registry.api();
    nodes.seq += 1_000;
    assert_eq!(nodes.api.status().await.target_validators, 5);

    let joined = nodes.api.register(&key(5), &request(5)).await;
    assert_eq!(joined.status, 200, "{joined:?}");
    let syncing = Heartbeat {
        is_syncing: true,
        is_voting: false,
        ..beat(5, 1, 0)
    };
    nodes.api.beat(&key(5), &syncing).await;
    nodes.beat(&[1, 2, 3, 4]).await;
    assert_eq!(
        nodes.membership().await.pending_record_epoch,
        None,
        "not caught up"
    );
    let record = nodes.pending(&[1, 2, 3, 4, 5]).await;
    assert_eq!(
        names(&record),
        ["node1", "node2", "node3", "node4", "node5"]
    );
    let (chain, authority) = (
        nodes.membership().await,
        nodes.membership().await.authority_key,
    );
    let reference = ChainRef {
        id: chain.chain_id.unwrap().into(),
        genesis_hash: chain.genesis_hash.unwrap(),
    };
    assert!(record.verify(&reference, &authority));
    assert_eq!(chain.epoch, Some(Epoch(0)));

    // Killed while it is pending: the next start goes on with the same record.
    registry.stop().await;
    let registry = TestRegistry::start(dir.path(), &["--scale-interval", "100ms"]).await;
    nodes.api = registry.api();
    assert_eq!(
        nodes.membership().await.pending_record_epoch,
        Some(record.record.number)
    );
    nodes.epoch = record.record.number;
    nodes.seq += 1_000;
    // One that may lie does not make it true.
    nodes.beat(&[5]).await;
    assert_eq!(nodes.membership().await.epoch, Some(Epoch(0)));
    nodes.beat(&[1]).await;
    let membership = nodes.membership().await;
    assert_eq!(membership.epoch, Some(record.record.number));
    assert_eq!(
        (membership.pending_record_epoch, membership.quorum),
        (None, 4)
    );
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_validator_is_replaced_by_a_standby_and_a_scale_up_reports_the_failure() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [
        "--scale-interval",
        "100ms",
        "--unhealthy-after",
        "3s",
        "--health-check-interval",
        "200ms",
    ];
    let registry = TestRegistry::start(dir.path(), &flags).await;
    let api = registry.api();
    api.register_all(5).await;
    let mut nodes = Nodes {
        api,
        seq: 0,
        epoch: Epoch(0),
    };
    nodes.beat(&[1, 2, 3, 4, 5]).await;
    let record = nodes.pending(&[1, 2, 4, 5]).await;
    assert_eq!(names(&record), ["node1", "node2", "node5", "node4"]);
    let answer: AcceptedChangeResponse = nodes
        .admin(Method::POST, "/scale", "{\"target_nodes\":6}")
        .await
        .json();
    assert_eq!(answer.code, "scaled");
    assert_eq!(answer.data.unwrap()["failed"], serde_json::json!(["node3"]));
    nodes.epoch = record.record.number;
    nodes.beat(&[1, 2, 4, 5]).await;
    let epoch = nodes.membership().await.epoch;
    assert_eq!(epoch, Some(record.record.number));
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_banned_validator_cannot_register_and_gets_only_the_last_certificate_of_its_epoch() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, mut nodes) = four(dir.path()).await;
    let last_of_its_epoch = nodes.certify(100, &[1, 2, 3]).await;
    nodes.admin(Method::POST, "/nodes/node2/drain", "").await;
    nodes.epoch = nodes.pending(&[1, 2, 3, 4]).await.record.number;
    nodes.beat(&[1, 3, 4]).await;
    let highest = nodes.certify(101, &[1, 3, 4]).await;

    nodes.admin(Method::POST, "/nodes/node2/revoke", "").await;
    nodes.admin(Method::DELETE, "/nodes/node2", "").await;
    let refused = nodes.api.register(&key(2), &request(2)).await;
    assert_eq!(refused.problem(403).code, "barred");

    let ask = async |request| nodes.api.send(request).await.unwrap();
    let mut expected = FrontierResponse::default();
    expected
        .frontier_proofs
        .highest_certificates
        .push(last_of_its_epoch);
    let barred: FrontierResponse = ask(nodes.frontier_request(2)).await.json();
    assert_eq!(barred, expected);

    expected.highest_certificate = Some(Box::new(highest));
    let seated: FrontierResponse = ask(nodes.frontier_request(3)).await.json();
    assert_eq!(seated, expected);

    // A registered node that has never had a seat, an unknown key, and a body that was not signed.
    assert_eq!(nodes.api.register(&key(5), &request(5)).await.status, 200);
    ask(nodes.frontier_request(5)).await.problem(404);
    ask(nodes.frontier_request(99)).await.problem(404);
    let altered = nodes.frontier_request(2).body("{\"epoch\":1}");
    assert_eq!(ask(altered).await.problem(401).code, "signature");

    let warnings = nodes.api.status().await.warnings;
    let back = warnings
        .iter()
        .find(|one| one.code == "former_validator_back");
    let named = back.and_then(|one| one.field("nodes"));
    assert_eq!(named, Some(&serde_json::json!(["node2"])), "{warnings:?}");
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_leaves_and_is_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, mut nodes) = four(dir.path()).await;
    let unknown = nodes.admin(Method::POST, "/nodes/node9/drain", "").await;
    unknown.problem(404);
    // A node asks for itself, and for nobody else.
    let drain = |signer| {
        let (api, path) = (&nodes.api, "/nodes/node2/drain");
        api.send(api.signed(&key(signer), Method::POST, path, &()))
    };
    drain(3).await.unwrap().problem(401);
    let answer = drain(2).await.unwrap();
    assert_eq!(answer.status, StatusCode::ACCEPTED, "{answer:?}");
    let record = nodes.pending(&[1, 2, 3, 4]).await;
    assert_eq!(names(&record), ["node1", "node3", "node4"]);
    let stream = nodes.api.signed_get(&key(2), "/control");
    let mut stream = stream.send().await.unwrap();
    nodes.epoch = record.record.number;
    nodes.beat(&[1, 2, 3, 4]).await;
    let mut text = String::new();
    let reported = async {
        while !text.contains("taken_out") {
            let chunk = stream.chunk().await.unwrap().expect("the stream goes on");
            text.push_str(&String::from_utf8_lossy(&chunk));
        }
    };
    let reported = tokio::time::timeout(crate::support::DEADLINE, reported).await;
    assert!(reported.is_ok(), "no order to stop: {text}");
    // Three of three are needed: nobody else may go.
    let refused = nodes.admin(Method::DELETE, "/nodes/node3", "").await;
    assert_eq!(
        refused.status,
        StatusCode::ACCEPTED,
        "MIN_NODES is 2: {refused:?}"
    );
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pending_fork_activation_is_signed_again_after_a_validator_change_supersedes_it() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, mut nodes) = four(dir.path()).await;
    for i in 1..=4 {
        let versions = SupportedVersions {
            newest_fork: Fork(3),
            ..SupportedVersions::of_this_program(1)
        };
        let request = RegisterRequest {
            supported_versions: versions,
            ..request(i)
        };
        assert_eq!(nodes.api.register(&key(i), &request).await.status, 200);
    }
    let fork = r#"{"fork":"fork-3","height":10000}"#;
    let answer = nodes.admin(Method::POST, "/forks", fork).await;
    assert_eq!(answer.status, StatusCode::ACCEPTED, "{answer:?}");
    let lost = nodes.pending(&[1, 2, 3, 4]).await.record;
    nodes.admin(Method::POST, "/nodes/node2/drain", "").await;
    nodes.epoch = wait_for("a record without node2", || async {
        let membership = nodes.membership().await;
        let newer = membership
            .pending_record_epoch
            .filter(|number| *number > lost.number);
        newer.ok_or(membership)
    })
    .await;
    let again = nodes.pending(&[1, 3, 4]).await.record;
    assert_eq!(again.kind, lost.kind);
    assert!(again.number > nodes.epoch, "{again:?}");
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_whose_database_is_behind_the_chain_warns_and_changes_no_validators() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, mut nodes) = four(dir.path()).await;
    nodes.epoch = Epoch(3);
    nodes.beat(&[1, 2, 3, 4]).await;
    wait_for("a warning", || async {
        let status = nodes.api.status().await;
        let reported = status.warnings.iter().any(|w| w.code == "old_store");
        if reported { Ok(()) } else { Err(status) }
    })
    .await;
    assert_eq!(nodes.api.get("/readyz").await.status, 503);
    let answer = nodes
        .admin(Method::POST, "/scale", "{\"target_nodes\":3}")
        .await;
    assert_eq!(answer.status, StatusCode::ACCEPTED);
    nodes.beat(&[1, 2, 3, 4]).await;
    assert_eq!(nodes.membership().await.pending_record_epoch, None);
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_validator_is_shown_as_not_voting_until_its_votes_arrive_again() {
    let dir = tempfile::tempdir().unwrap();
    let (registry, mut nodes) = four(dir.path()).await;
    let reports = async |nodes: &mut Nodes, missed: bool| {
        nodes.seq += 1;
        for i in 1..=4_u8 {
            let report = |other: u8| VoteReport {
                validator: key(other).public(),
                last_vote_height: Height(if other == 4 && missed { 90 } else { 100 }),
                last_vote_age_ms: 9_000,
                votes_missing_for_ms: (other == 4 && missed).then_some(8_500),
            };
            let beat = Heartbeat {
                received_votes: (1..=4).filter(|other| *other != i).map(report).collect(),
                ..beat(i, nodes.seq, 100)
            };
            let answer = nodes.api.beat(&key(i), &beat).await;
            assert_eq!(answer.status, 200, "{answer:?}");
        }
    };
    reports(&mut nodes, true).await;
    let status: serde_json::Value = nodes.api.get("/status").await.json();
    let node = &status["nodes"]["node4"];
    assert_eq!(node["voting"], false, "{node}");
    assert_eq!(node["state"], "healthy");
    assert_eq!(node["symptom"]["code"], "not_voting");
    assert_eq!(node["symptom"]["height"], 90);
    // node2 leads, and its report counts for nothing.
    let expected = serde_json::json!(["node1", "node3"]);
    assert_eq!(node["symptom"]["reporters"], expected);
    let others = &status["nodes"]["node3"];
    assert_eq!(
        (&others["voting"], others.get("symptom")),
        (&true.into(), None)
    );
    reports(&mut nodes, false).await;
    let status: serde_json::Value = nodes.api.get("/status").await.json();
    let node = &status["nodes"]["node4"];
    assert_eq!((&node["voting"], node.get("symptom")), (&true.into(), None));
    let call = nodes.api.http.get(format!("{}/events", nodes.api.url));
    let mut stream = call.send().await.unwrap();
    let mut text = String::new();
    let reported = async {
        while !text.contains("votes_again") {
            let chunk = stream.chunk().await.unwrap().expect("the stream goes on");
            text.push_str(&String::from_utf8_lossy(&chunk));
        }
    };
    let reported = tokio::time::timeout(crate::support::DEADLINE, reported).await;
    assert!(reported.is_ok(), "no end of it: {text}");
    assert!(text.contains("\"code\":\"not_voting\""), "{text}");
    registry.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_until_the_machine_with_the_authority_key_signs() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let [key_file, closed, program] = ["vault.key", "closed", "sign"].map(|name| dir.join(name));
    let authority = key(99);
    write_key(&key_file, &authority, None).unwrap();
    symlink(std::path::absolute("tests/sign.sh").unwrap(), &program).unwrap();
    let script = format!(
        "if [ -e {} ]; then echo closed >&2; exit 1; fi\nexec {} authority sign --key {}\n",
        closed.display(),
        crate::support::program::axolotl().display(),
        key_file.display()
    );
    fs::write(dir.join("script"), script).unwrap();
    let public = authority.public().to_string();
    let flags = [
        "--authority-command",
        program.to_str().unwrap(),
        "--authority-public-key",
        &public,
    ];
    let (registry, mut nodes) = four_with(dir, &flags).await;

    fs::write(&closed, "").unwrap();
    let path = "/nodes/node2/drain";
    let drain = nodes.api.signed(&key(2), Method::POST, path, &());
    let answer = nodes.api.send(drain).await.unwrap();
    assert_eq!(answer.status, StatusCode::ACCEPTED, "{answer:?}");
    let record = nodes.pending(&[1, 2, 3, 4]).await;
    assert!(record.authority_signature.is_missing(), "{record:?}");
    wait_for("a warning", || async {
        let status = nodes.api.status().await;
        let is_shown = status.warnings.iter().any(|w| w.code == "signer_failed");
        if is_shown { Ok(()) } else { Err(status) }
    })
    .await;
    // Everything else goes on.
    nodes.beat(&[1, 2, 3, 4]).await;

    fs::remove_file(&closed).unwrap();
    let membership = wait_for("the signature", || async {
        let membership = nodes.membership().await;
        let is_signed = !membership.records[0].authority_signature.is_missing();
        if is_signed {
            Ok(membership)
        } else {
            Err(membership)
        }
    })
    .await;
    let chain = ChainRef {
        id: membership.chain_id.unwrap().into(),
        genesis_hash: membership.genesis_hash.unwrap(),
    };
    assert!(membership.records[0].verify(&chain, &authority.public()));
    assert_eq!(membership.records[0].record, record.record);
    assert!(!dir.join("data/authority_key").exists());
    registry.stop().await;
}
