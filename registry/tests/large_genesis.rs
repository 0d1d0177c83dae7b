//! A genesis with too many accounts for the registry's store.

use std::fs;

use crate::support::{TestRegistry, key, request};
use axolotl_common::{
    KeyPair, Member,
    genesis::{AxolotlGenesis, GenesisDocument, MAX_TEMPLATE_BYTES, dev_genesis},
    registry_api::RegisterResponse,
};
use axolotl_large_genesis::GenesisSummary;
use axolotl_registry::{authority::write_key, http::MAX_EVENT_STREAMS};
use axolotl_registry_server::adopt::AuthorityProofFiles;
use axolotl_registry_server::adopt::adopt;

#[tokio::test(flavor = "multi_thread")]
async fn a_genesis_with_40000_accounts_is_served_unchanged_to_joining_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let authority = KeyPair::from_seed(&[99; 32]);
    let members: Vec<Member> = (1..=4)
        .map(|i| Member {
            node_id: request(i).requested_node_id.unwrap(),
            public_key: key(i).public(),
            volume_id: request(i).volume_id,
        })
        .collect();
    let axolotl: AxolotlGenesis = serde_json::from_value(serde_json::json!({
        "validators": members, "authorityKey": authority.public(),
    }))
    .unwrap();
    let mut document = dev_genesis(&axolotl, 1_000);
    for number in 0..40_000 {
        let account = serde_json::json!({ "balance": "0x1" });
        document["alloc"][format!("0x{number:040x}")] = account;
    }
    let text = serde_json::to_vec(&document).unwrap();
    assert!(text.len() > MAX_TEMPLATE_BYTES);
    fs::write(path("genesis.json"), &text).unwrap();
    write_key(&path("key"), &authority, None).unwrap();
    let whole = GenesisDocument::parse(&text).unwrap();
    // Repeating the command changes nothing.
    for _ in 0..2 {
        let (data, key_file) = (path("data"), path("data/authority_key"));
        let adopted = adopt(
            &data,
            &key_file,
            &path("genesis.json"),
            &path("key"),
            AuthorityProofFiles::default(),
            None,
        );
        assert_eq!(adopted.unwrap().hash(), whole.hash());
    }

    // A node that joined without the accounts has this file in the place of the document.
    let (data, summary) = (path("again"), path("data/genesis.summary.json"));
    let adopted = adopt(
        &data,
        &data.join("key"),
        &summary,
        &path("key"),
        AuthorityProofFiles::default(),
        None,
    );
    assert_eq!(adopted.unwrap().hash(), whole.hash());

    let registry = TestRegistry::start(dir.path(), &[]).await;
    let api = registry.api();
    let streamed = api.get("/genesis").await;
    assert_eq!(
        (streamed.status.as_u16(), &*streamed.kind),
        (200, "application/json")
    );
    assert!(streamed.body == text, "another document");
    let summary: GenesisSummary = api.get("/genesis/summary").await.json();
    assert_eq!(summary.check().unwrap().hash(), whole.hash());
    let answer = api.register(&key(1), &request(1)).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let answer: RegisterResponse = answer.json();
    assert_eq!(answer.genesis_hash, Some(whole.hash()));
    let head = GenesisDocument::without_alloc(answer.genesis.unwrap(), whole.hash()).unwrap();
    assert!(!head.has_alloc());
    assert_eq!(head.axolotl(), whole.axolotl());
    let mut known = request(2);
    known.genesis_hash = Some(whole.hash());
    assert_eq!(api.register(&key(2), &known).await.status, 200);

    let mut strangers = Vec::new();
    for _ in 0..MAX_EVENT_STREAMS {
        let stream = api.http.get(format!("{}/events", api.url)).send().await;
        strangers.push(stream.unwrap().error_for_status().unwrap());
    }
    api.get("/genesis").await.problem(503);
    let signed = api.signed_get(&key(1), "/genesis");
    let streamed = api.send(signed).await.unwrap();
    assert_eq!(streamed.status, 200, "strangers keep a node from joining");
    assert!(streamed.body == text, "another document");
    drop(strangers);
    registry.stop().await;
}
