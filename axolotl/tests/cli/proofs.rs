//! `tx --proof` and `verify`, with a test vector. The system tier has them on real chains.

use std::fs::{self, File};

use alloy_primitives::B256;
use axum::{Json, Router, routing::post};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::{saved_files::in_every_form, tool::Home};

/// Returns a proof across a change of validators, and its chain's genesis hash.
pub(crate) fn vector() -> (Value, String) {
    let text = fs::read_to_string("../tests/formats/proofs/receipt1.json").unwrap();
    let vectors: Vec<Value> = serde_json::from_str(&text).unwrap();
    let found = vectors
        .iter()
        .find(|one| one["trusted_block"].is_null() && !one["proof"]["blocks"][1].is_null())
        .unwrap();
    (
        found["proof"].clone(),
        found["genesis_hash"].as_str().unwrap().to_owned(),
    )
}

/// Starts a node that answers with these pages of a proof; returns its URL.
async fn serve(pages: Vec<Value>) -> String {
    let answer = move |Json(call): Json<Value>| {
        let number = call["params"][1]["after"].as_u64().unwrap_or(0);
        let result = match call["method"] == "axolotl_getReceiptProof" {
            true => pages[usize::try_from(number).unwrap()].clone(),
            false => json!({}),
        };
        async move { Json(json!({ "jsonrpc": "2.0", "id": call["id"], "result": result })) }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = Router::new().route("/", post(answer));
    tokio::spawn(async move { axum::serve(listener, router).await });
    url
}

/// In the fixture, epoch 1 adopts short signatures, and the record of epoch 2 has one.
#[tokio::test]
async fn the_first_snapshot_and_proof_with_short_signatures_verify() {
    let home = Home::new();
    for name in ["chain.snapshot", "genesis.json", "proof.json"] {
        fs::copy(format!("../tests/formats/short/{name}"), home.path(name)).unwrap();
    }
    let snapshot = home
        .json("snapshot verify --genesis genesis.json chain.snapshot")
        .await;
    assert_eq!(snapshot["epochs"], 2);
    let genesis = "0x660874e9619e0cf76a6d258252d9f7930c83bf7a697c1f623c6b2faef07e833c";
    let verdict = home
        .json(&format!("verify proof.json --genesis-hash {genesis}"))
        .await;
    assert_eq!(verdict["finality"]["epoch"], 2);
}

#[tokio::test]
async fn a_proof_verifies_however_it_was_saved() {
    let (mut home, (proof, genesis)) = (Home::new(), vector());
    let verify = format!("verify proof.json --genesis-hash {genesis}");
    let shown = in_every_form(&home, &[("proof.json", &format!("{proof:#}"))], &verify).await;
    home.set("GENESIS_HASH", genesis);
    let verdict = home.json("verify proof.json").await;
    assert_eq!(verdict["verified"], true);
    for field in ["/transaction", "/block_hash", "/finality/signers/0/node_id"] {
        let value = verdict.pointer(field).and_then(Value::as_str).unwrap();
        assert!(shown.contains(value), "{field}: {shown}");
    }
}

#[tokio::test]
async fn verify_extracts_the_proof_from_a_saved_json_rpc_response() {
    let (home, (proof, genesis)) = (Home::new(), vector());
    let verify = format!("verify p.json --genesis-hash {genesis}");
    let save = |member: &str, value: Value| {
        home.write(
            "p.json",
            &json!({ "jsonrpc": "2.0", "id": 1, member: value }).to_string(),
        );
    };
    let response = json!({ "jsonrpc": "2.0", "id": 1, "result": proof });
    home.write("p.json", &json!([response]).to_string());
    assert_eq!(home.json(&verify).await["verified"], true);
    home.write("p.json", &json!([response, response]).to_string());
    home.fail(&verify, 1, &["a list of 2 elements", "JSON-RPC batch"])
        .await;

    save("result", proof);
    assert_eq!(home.json(&verify).await["verified"], true);
    save("result", Value::Null);
    home.fail(&verify, 1, &["JSON-RPC response without a result"])
        .await;
    save(
        "error",
        json!({ "code": -32601, "message": "no such method" }),
    );
    home.fail(&verify, 1, &["JSON-RPC response with an error"])
        .await;
}

#[tokio::test]
async fn verify_needs_a_trusted_genesis_hash_or_block_and_rejects_a_proof_of_another_chain() {
    let (home, (proof, _)) = (Home::new(), vector());
    home.write("proof.json", &proof.to_string());
    home.fail(
        "verify proof.json",
        2,
        &["--genesis-hash or --trusted-block"],
    )
    .await;
    home.fail(
        "verify proof.json --genesis-hash 0x12",
        2,
        &["64 hexadecimal digits"],
    )
    .await;
    home.fail("verify proof.json --trusted-block 12", 2, &["height:hash"])
        .await;
    let other = format!("verify proof.json --genesis-hash {} --json", B256::ZERO);
    let ended = home
        .fail(&other, 1, &["NOT verified", "genesis show"])
        .await;
    let verdict: Value = serde_json::from_str(&ended.stdout).unwrap();
    assert_eq!(verdict["verified"], false);
    assert_eq!(verdict["code"], "other_genesis");
}

#[tokio::test]
async fn verify_refuses_malformed_or_oversized_proof_files_and_names_the_file() {
    let (home, (proof, genesis)) = (Home::new(), vector());
    let verify = format!("verify bad.json --genesis-hash {genesis}");
    for text in ["", "{}", &proof.to_string()[..100], &"[".repeat(1 << 20)] {
        home.write("bad.json", text);
        let ended = home.fail(&verify, 1, &["bad.json is NOT verified"]).await;
        assert_eq!(ended.stdout, "");
    }
    // A sparse file, which could not be read within the command's timeout.
    File::create(home.path("bad.json"))
        .unwrap()
        .set_len(1 << 40)
        .unwrap();
    home.fail(&verify, 1, &["bad.json", "larger than"]).await;
}

#[tokio::test]
async fn a_paginated_proof_is_joined_and_saved_only_if_it_is_valid_and_the_file_is_new() {
    let (home, (proof, genesis)) = (Home::new(), vector());
    home.write("whole.json", &proof.to_string());
    let verdict = home
        .json(&format!("verify whole.json --genesis-hash {genesis}"))
        .await;
    let hash: B256 = verdict["transaction"].as_str().unwrap().parse().unwrap();
    let mut first = proof.clone();
    first["next"] = json!({ "after": 1 });
    let rest = json!({ "version": 1, "blocks": first["blocks"].as_array_mut().unwrap().split_off(1), "headers": [] });
    let endless = json!({ "version": 1, "blocks": [], "headers": [], "next": { "after": 1 } });
    for (hash, second, code, message) in [
        (B256::ZERO, rest.clone(), 1, "another transaction"),
        (hash, Value::Null, 1, "final, but older"),
        (hash, endless, 1, "repeats a page"),
        (
            hash,
            json!({ "version": 1, "blocks": [], "headers": [] }),
            1,
            "was not saved",
        ),
        (hash, rest.clone(), 0, "Saved the proof"),
        (hash, rest, 1, "must not exist yet"),
    ] {
        let url = serve(vec![first.clone(), second]).await;
        let ended = home
            .run(&format!("tx {hash} --proof proof.json --json --rpc {url}"))
            .await;
        assert!(
            ended.code == code && ended.stderr.contains(message),
            "{message}: {ended:#?}"
        );
    }
    let saved = fs::read(home.path("proof.json")).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&saved).unwrap(), proof);
}
