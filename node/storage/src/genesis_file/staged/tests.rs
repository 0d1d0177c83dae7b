use std::{
    assert_matches,
    fs::{self, File},
    os::unix::fs::MetadataExt,
};

use axolotl_common::{
    Member, NodeId, PublicKey, VolumeId,
    genesis::{GenesisDocument, chain_config},
};
use axolotl_large_genesis::{
    GenesisSummary,
    staged::{GENESIS_FILE, SUMMARY_FILE, complete},
};
use axolotl_ledger::{
    GenesisFieldIssue, TemplateError,
    permissions::{PERMISSIONS_ADDRESS, permissions_code},
};
use serde_json::{Value, json};

use super::*;
use crate::genesis_file::{read_genesis, read_large_template};

const NOW: u64 = 1_790_000_000;
const A: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";

fn document() -> Value {
    let account = json!({ "balance": "9", "nonce": 3, "storage": { "0x2": "0x7", "0x1": "0x5" } });
    let alloc = json!({ A: account, "11".repeat(20): { "balance": "0x1" } });
    json!({ "config": chain_config(4242), "alloc": alloc, "Comment": "sorts before alloc" })
}

fn form(file: &TemplateFile) -> GenesisDocument {
    let validator = Member {
        node_id: NodeId::numbered(2),
        public_key: PublicKey([2; 32]),
        volume_id: VolumeId([2; 16]),
    };
    let formed = file
        .template
        .build_genesis(&[validator], &PublicKey([3; 32]), NOW);
    formed.unwrap()
}

fn streamed(document: &Value) -> Result<TemplateFile, GenesisFileFault> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chain.json");
    fs::write(&path, document.to_string()).unwrap();
    read_large_template(&path, directory.path(), NOW).map_err(|error| error.why)
}

#[test]
fn a_genesis_template_streamed_through_disk_gives_the_same_genesis_as_in_memory() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, text) = (directory.path(), format!("{:#}", document()));
    let path = directory.join("chain.json");
    fs::write(&path, &text).unwrap();
    let in_memory = form(&TemplateFile::read(&text, NOW).unwrap());
    let genesis = form(&stage(&path, directory, NOW).unwrap());
    assert!(!genesis.has_alloc());
    assert_eq!(genesis.hash(), in_memory.hash());

    // As after a crash in the middle of the first attempt.
    let mut cut = File::options()
        .append(true)
        .open(directory.join(TEXT))
        .unwrap();
    cut.write_all(b",\"axo").unwrap();
    for _ in 0..2 {
        complete(directory, &genesis).unwrap();
    }
    let written = directory.join(GENESIS_FILE);
    assert_eq!(
        fs::read_to_string(&written).unwrap(),
        in_memory.value().to_string()
    );
    let summary = fs::read(directory.join(SUMMARY_FILE)).unwrap();
    assert_eq!(
        GenesisSummary::or_document(&summary).unwrap().1,
        read_genesis(&written, directory).unwrap().summary()
    );
    assert!(!directory.join(TEXT).exists() && !directory.join(RECORD).exists());
}

#[test]
fn staged_accounts_that_differ_from_the_genesis_are_reported_and_not_published() {
    let mut other = document();
    other["alloc"][A]["storage"]["0x1"] = "0x6".into();
    let (own, genesis) = (
        streamed(&document()).unwrap(),
        form(&streamed(&other).unwrap()),
    );
    assert_eq!(own.differences(&form(&own)), []);
    assert_eq!(own.differences(&genesis)[0].field_path, "alloc");

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chain.json");
    fs::write(&path, document().to_string()).unwrap();
    stage(&path, directory.path(), NOW).unwrap();
    complete(directory.path(), &genesis).unwrap();
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn private_keys_and_roles_without_effect_are_refused() {
    let mut with_key = document();
    with_key["alloc"][A]["privateKey"] = "11".repeat(32).into();
    assert_matches!(
        streamed(&with_key),
        Err(GenesisFileFault::UnknownField { .. })
    );

    let mut with_roles = document();
    with_roles["alloc"][PERMISSIONS_ADDRESS.to_string()] =
        json!({ "balance": "0", "code": permissions_code() });
    let Err(TemplateError::Refused(refusals)) = streamed(&with_roles).unwrap().for_new_chain()
    else {
        panic!("the roles are accepted");
    };
    assert_eq!(refusals[0].issue, GenesisFieldIssue::RolesOff);
}

#[test]
fn a_staged_genesis_is_closed_to_other_users() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chain.json");
    fs::write(&path, document().to_string()).unwrap();

    stage(&path, directory.path(), NOW).unwrap();
    let mode = fs::metadata(directory.path().join(TEXT)).unwrap().mode();
    assert_eq!(mode & 0o777, 0o600);
}
