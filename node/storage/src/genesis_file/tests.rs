use std::collections::BTreeMap;

use alloy_primitives::U256;
use axolotl_common::{
    Hash, KeyPair, Member, NodeId, VolumeId,
    genesis::{AxolotlGenesis, dev_genesis},
};
use axolotl_ledger::{ChainSpec, MemoryState, StateDiff, state::stored_root};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::state_store::StateHistoryRetention;

/// The text of a document with these members of `alloc`. The fields begin with the one at `first`.
fn document(accounts: &[String], first: usize) -> String {
    let member = Member {
        node_id: NodeId::numbered(1),
        public_key: KeyPair::from_seed(&[1; 32]).public(),
        volume_id: VolumeId([1; 16]),
    };
    let axolotl: AxolotlGenesis =
        serde_json::from_value(json!({ "validators": [member] })).unwrap();
    let fields = dev_genesis(&axolotl, 1_000);
    let mut fields: Vec<String> = fields
        .as_object()
        .unwrap()
        .iter()
        .map(|(name, value)| match name.as_str() {
            "alloc" => format!("\"alloc\": {{\n{}\n}}", accounts.join(",\n")),
            name => format!("{}: {value}", Value::from(name)),
        })
        .collect();
    let count = fields.len();
    fields.rotate_left(first % count);
    format!("{{{}}}\n", fields.join(",\n"))
}

/// Returns what the path through memory makes of a text.
fn in_memory(text: &str) -> (B256, MemoryState) {
    let document = GenesisDocument::parse(text.as_bytes()).unwrap();
    let (spec, diff) = ChainSpec::from_document(document).unwrap();
    (spec.genesis_block_hash(), MemoryState::from_diff(&diff))
}

/// Reads a text as a stream, with runs and batches of a few bytes.
fn streamed(text: &str, bytes: usize) -> Result<(B256, MemoryState), GenesisFileFault> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("genesis.json");
    fs::write(&path, text).unwrap();
    let sorter = || ExternalSorter::with_runs(directory.path(), bytes);
    let head = read_with(&path, &sorter)?;
    let summary = head.summary().unwrap();
    assert_eq!(summary.check().unwrap(), head.document);
    let excerpt = axolotl_common::genesis::GenesisExcerpt::of(
        &head.document,
        head.hashed_text_prefix.as_ref(),
    );
    assert_eq!(excerpt.unwrap().document().unwrap(), head.document);
    let mut state = MemoryState::default();
    let read = parse::parse(open(&path)?, sorter(), None)?;
    let mut batches = 0;
    let root = accounts::build(
        read.state_entries.sorted()?,
        bytes,
        &mut |diff: &StateDiff| {
            batches += 1;
            state.apply(diff);
            Ok(())
        },
    )?;
    assert_eq!(root, head.state_root);
    let is_large = text.len() > 100 * bytes;
    assert!(batches > usize::from(is_large), "{batches} batches");
    let spec = ChainSpec::with_state_root(head.document, root).unwrap();
    Ok((spec.genesis_block_hash(), state))
}

/// A member of `alloc`, spelled in one of several ways, with its fields in no order.
fn account() -> impl Strategy<Value = String> {
    let slots = prop::collection::btree_map(0..60u8, 0..3u8, 0..40);
    let code = prop::collection::vec(any::<u8>(), 0..4);
    (any::<bool>(), any::<u64>(), 1..4u8, code, slots, 0..4u8).prop_map(
        |(long, balance, nonce, code, slots, form)| {
            let slot = |(slot, value): (u8, u8)| match long {
                true => format!("\"0x{slot:064x}\": \"0x{value:x}\""),
                false => format!("\"{slot:x}\":\"{value:02x}\""),
            };
            let slots: Vec<String> = slots.into_iter().map(slot).collect();
            let mut fields = vec![
                format!("\"nonce\": {nonce}"),
                format!("\"code\": \"0x{}\"", alloy_primitives::hex::encode(code)),
                format!("\"balance\": \"{balance}\""),
            ];
            match form {
                0 => {}
                1 => fields.insert(0, "\"storage\": null".to_owned()),
                _ => fields.insert(1, format!("\"storage\": {{{}}}", slots.join(", "))),
            }
            if form == 3 {
                // Names around `storage`, and text that has several forms in JSON.
                fields.push(r#""a": {"storage":{}, "b": [1, "\u00e9\/"]}"#.to_owned());
                fields.push(r#""zone": "{" "#.to_owned());
            }
            format!("{{{}}}", fields.join(", "))
        },
    )
}

/// An address by its number.
fn name(number: u8) -> String {
    let prefix = ["", "0x", "0X"][usize::from(number) % 3];
    let digits = alloy_primitives::hex::encode([number; 20]);
    match number % 2 {
        0 => format!("{prefix}{digits}"),
        _ => format!("{prefix}{}", digits.to_uppercase()),
    }
}

fn member(number: u8, account: &str) -> String {
    format!("\"{}\": {account}", name(number))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn streaming_a_document_matches_parsing_it_in_memory(
        accounts in prop::collection::btree_map(any::<u8>(), account(), 1..50)
            .prop_map(|accounts: BTreeMap<u8, String>| accounts.into_iter().collect::<Vec<_>>())
            .prop_shuffle(),
        first in any::<usize>(),
        bytes in 1..2_000usize,
    ) {
        let accounts: Vec<String> = accounts.iter().map(|(number, account)| member(*number, account)).collect();
        let text = document(&accounts, first);
        let (hash, state) = streamed(&text, bytes).unwrap();
        let (expected_hash, expected) = in_memory(&text);
        prop_assert_eq!(hash, expected_hash);
        prop_assert_eq!(state, expected);
    }
}

#[test]
fn many_accounts_reach_the_store_in_batches() {
    let account = |number: u32| format!("\"0x{number:040x}\": {{\"balance\": \"{number}\"}}");
    let accounts: Vec<String> = (0..20_000).map(account).collect();
    let text = document(&accounts, 0);
    let (hash, expected) = in_memory(&text);
    assert_eq!(streamed(&text, 100_000).unwrap(), (hash, expected.clone()));

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("genesis.json");
    fs::write(&path, text).unwrap();
    let state = directory.path().join("state");
    let store = StateStore::open(&state, 1 << 20, StateHistoryRetention::All).unwrap();
    assert_eq!(store.copy_progress().unwrap(), None);
    let root = load_genesis(&path, directory.path(), &store).unwrap();
    let (checkpoint, base) = store.checkpoint_view().unwrap();
    assert_eq!(checkpoint, None);
    assert!(store.copy_progress().unwrap().is_some());
    assert_eq!(stored_root(&base).unwrap(), root);
    assert_eq!(stored_root(&expected).unwrap(), root);
    let head = read_genesis(&path, directory.path()).unwrap();
    assert_eq!(head.balance_totals.funded_account_count, 19_999);
    assert_eq!(
        head.balance_totals.total_balance_wei,
        U256::from(19_999u64 * 10_000)
    );
    assert!(!head.balance_totals.has_dev_accounts);
}

#[test]
fn each_fault_is_reported_with_its_location() {
    let fault = |text: &str| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("genesis.json");
        fs::write(&path, text).unwrap();
        let error = read_genesis(&path, directory.path()).unwrap_err();
        let text = error.to_string();
        let begins = format!("genesis {}: ", path.display());
        assert!(text.starts_with(&begins), "{text}");
        text
    };
    let rich = r#"{"balance": "1", "nonce": 1}"#;
    let stored = |storage: &str| format!(r#"{{"balance": "1", "nonce": 1, "storage": {storage}}}"#);
    let with = |accounts: &[String]| document(accounts, 0);
    let lower = format!("\"{}\": {rich}", "ab".repeat(20));
    let upper = format!("\"0x{}\": {rich}", "AB".repeat(20));
    let whole = with(&[member(1, rich), member(2, rich)]);
    let long = format!(
        r#"{{"balance": "1", "code": "0x{}"}}"#,
        "00".repeat(1 << 20)
    );
    for (text, named) in [
        (
            whole[..whole.len() - 3].to_owned(),
            vec!["line ", "copy the file again"],
        ),
        (
            whole[..60].to_owned(),
            vec!["line 2: ", "copy the file again"],
        ),
        (String::new(), vec!["line 1: "]),
        (
            whole.replacen(
                rich,
                r#"{"balance": {"$serde_json::private::RawValue": "1"}}"#,
                1,
            ),
            vec!["line ", "are reserved"],
        ),
        (
            "{\n\n\"a\": 1e999}".to_owned(),
            vec!["line 3: number out of range"],
        ),
        (
            whole.replacen("nonce\":", "nonce\"", 1),
            vec!["line 2: ", "axolotl genesis make"],
        ),
        (
            with(&[r#""0x12": {}"#.to_owned()]),
            vec!["line 2: alloc.0x12: not an address"],
        ),
        (
            with(&[member(1, "{}")]),
            vec!["line 2: ", ".balance: missing"],
        ),
        (with(&[member(1, "7")]), vec!["line ", "an object"]),
        (
            with(&[member(1, &stored(r#"{"0xzz": "1"}"#))]),
            vec!["line 2: ", ".storage.0xzz: "],
        ),
        (
            with(&[member(1, &stored("[]"))]),
            vec!["line 2: ", "storage", "an object"],
        ),
        (
            with(&[member(1, r#"{"balance": 1.5}"#)]),
            vec!["line 2: ", "1.5"],
        ),
        (with(&[member(1, &long)]), vec!["line 2: ", "2097152 bytes"]),
        // The same name, and two spellings of one address or slot.
        (
            with(&[member(1, rich), member(1, rich)]),
            vec!["alloc.0x", "appears twice"],
        ),
        (with(&[lower, upper]), vec!["alloc.0x", "appears twice"]),
        (
            with(&[member(1, &stored(r#"{"1": "1", "0x01": "2"}"#))]),
            vec![".storage", "appears twice"],
        ),
        (
            with(&[member(1, &stored(r#"{"1": "0", "1": "0"}"#))]),
            vec![".storage.1", "appears twice"],
        ),
        (
            with(&[member(1, r#"{"balance": "1", "storage": {"1": "1"}}"#)]),
            vec!["neither code nor nonce"],
        ),
        (
            whole.replacen("alloc", "allocated", 1),
            vec!["alloc: missing"],
        ),
        (
            whole.replacen("\"config\"", "\"timestamp\"", 1),
            vec!["`timestamp` appears twice"],
        ),
        (
            whole.replacen("chainId", "chainid", 1),
            vec!["config.chainId"],
        ),
        (format!("{whole}x"), vec!["line ", "trailing"]),
    ] {
        let found = fault(&text);
        for part in named {
            assert!(found.contains(part), "no {part:?} in {found}");
        }
    }
}

#[test]
fn a_file_that_is_too_large_is_not_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("genesis.json");
    let file = File::create(&path).unwrap();
    file.set_len(MAX_DOCUMENT_BYTES + 1).unwrap();
    let error = read_genesis(&path, directory.path()).unwrap_err();
    assert!(
        matches!(error.why, GenesisFileFault::TooLarge(_)),
        "{error}"
    );
}

#[test]
fn a_genesis_summary_with_changed_or_added_fields_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("genesis.json");
    let accounts = [1, 2, 3].map(|number| member(number, r#"{"balance": "7"}"#));
    fs::write(&path, document(&accounts, 3)).unwrap();
    let head = read_genesis(&path, directory.path()).unwrap();
    let summary = serde_json::to_value(head.summary().unwrap()).unwrap();
    let check = |summary: &Value| {
        let summary: GenesisSummary = serde_json::from_value(summary.clone()).unwrap();
        summary.check()
    };
    assert_eq!(check(&summary).unwrap(), head.document);
    for (place, value) in [
        ("/document/gasLimit", json!("0x1c9c381")),
        ("/document/axolotl/validators", json!([])),
        ("/document/config/chainId", json!(7)),
        ("/hash", json!(Hash([7; 32]))),
        ("/accounts/bytes", json!(0)),
    ] {
        let mut changed = summary.clone();
        *changed.pointer_mut(place).unwrap() = value;
        let fault = check(&changed).unwrap_err();
        assert!(
            matches!(fault, GenesisSummaryFault::OtherFields(_)),
            "{place}: {fault}"
        );
    }
    for (field, value) in [("alloc", json!({})), ("a", json!(1)), ("zone", json!(1))] {
        let mut changed = summary.clone();
        changed["document"][field] = value;
        assert!(check(&changed).is_err(), "{field}");
    }
}

#[test]
fn a_genesis_of_the_first_release_opens_but_starts_no_new_chain() {
    let later: Value = serde_json::from_str(&document(&[], 0)).unwrap();
    let axolotl = json!({ "validators": later["axolotl"]["validators"] });
    let text = |fields: &str| {
        let account = member(1, &format!(r#"{{"nonce": 1, {fields}, "balance": "7"}}"#));
        format!(
            r#"{{"config": {{"chainId": 5}}, "gasLimit": 30000000, "axolotl": {axolotl}, "alloc": {{{account}}}}}"#
        )
    };
    let slot = r#""storage": {"1": "3"}"#;
    let root = stored_root(&in_memory(&text(slot)).1).unwrap();
    for fields in [
        format!(r#"{slot}, "share": 1.5"#),
        format!(r#"{slot}, "balance": "1""#),
        format!(r#"{slot}, "note": "{}""#, "a".repeat(3 << 20)),
        r#""storage": {"1": "2", "1": "3"}"#.to_owned(),
        r#""storage": {"1": "3", "0x01": "2"}"#.to_owned(),
        r#""storage": {"1": "3", "2": "2", "2": "0"}"#.to_owned(),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let (scratch, text) = (directory.path(), text(&fields));
        let path = scratch.join("genesis.json");
        fs::write(&path, &text).unwrap();
        assert!(read_new_genesis(&path, scratch).is_err());
        let head = read_genesis(&path, scratch).unwrap();
        let canonical = serde_json::from_str::<Value>(&text).unwrap().to_string();
        assert_eq!(head.document.hash(), Hash::sha256(canonical.as_bytes()));
        assert_eq!(
            (head.state_root, head.balance_totals.total_balance_wei),
            (root, U256::from(7))
        );
        let store =
            StateStore::open(&scratch.join("state"), 1 << 20, StateHistoryRetention::All).unwrap();
        assert_eq!(load_genesis(&path, scratch, &store).unwrap(), root);
        assert_eq!(
            stored_root(&store.checkpoint_view().unwrap().1).unwrap(),
            root
        );
    }
}
