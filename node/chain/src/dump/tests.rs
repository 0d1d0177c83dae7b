use std::{assert_matches, collections::BTreeMap, fs, sync::Arc};

use alloy_consensus::{SignableTransaction, TxEip1559, TxEip7702, TxEnvelope};
use alloy_eips::{
    eip2718::Encodable2718, eip2935::HISTORY_STORAGE_ADDRESS, eip7702::Authorization,
};
use alloy_primitives::{Address, B256, TxKind, U256, keccak256};
use alloy_signer::SignerSync;
use axolotl_common::{
    Epoch, Fork, ForkActivation, ForkChange, Hash, Height, ParamsChange,
    membership::RecordKind,
    params::{AccountAddress, ParamsRequest, ParamsUpdate, Wei},
    recovery::restart_record,
};
use axolotl_ledger::{
    Transaction, Tx, block::encode_record, forks::FORKS_ADDRESS, permissions::PERMISSIONS_ADDRESS,
    state::account_key,
};
use serde_json::{Value, json};

use super::{DumpError, DumpProgress, lines, replay};
use crate::{
    Chain, MIN_RETAINED_BLOCKS, StorageOptions, dump_state, prune_blocks,
    tests::support::{recovery::*, *},
};

fn new_chain() -> (tempfile::TempDir, Chain) {
    let dir = tempfile::tempdir().unwrap();
    let options = StorageOptions {
        block_log_segment_bytes: 16 << 10,
        ..StorageOptions::default()
    };
    let chain = open_four(dir.path(), options);
    (dir, chain)
}

/// Dumps a chain, and returns the lines of its accounts.
fn dumped_with(chain: &Chain, genesis: &Value) -> Result<BTreeMap<Address, Value>, DumpError> {
    chain.close().unwrap();
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("genesis.json");
    fs::write(&path, genesis.to_string()).unwrap();
    let (mut text, mut last) = (Vec::<u8>::new(), None);
    let report = &mut |progress: DumpProgress| last = Some(progress);
    let contents = dump_state(chain, &path, scratch.path(), &mut text, report)?;
    let total = contents.accounts + contents.storage_slots;
    assert_eq!(
        last,
        Some(DumpProgress::Writing {
            written_entries: total,
            total_entries: total
        })
    );

    let text = String::from_utf8(text).unwrap();
    let mut parsed = text.lines().map(|line| line.parse::<Value>().unwrap());
    let header = &chain.head().header;
    let root = header.state_root;
    let head = json!({ "number": header.number, "hash": header.hash_slow(), "timestamp": header.timestamp });
    assert_eq!(parsed.next(), Some(json!({ "root": root, "head": head })));
    let address = |line: &Value| {
        line["address"]
            .as_str()
            .unwrap()
            .parse::<Address>()
            .unwrap()
    };
    Ok(parsed.map(|line| (address(&line), line)).collect())
}

fn dumped(chain: &Chain) -> Result<BTreeMap<Address, Value>, DumpError> {
    dumped_with(chain, chain.spec().genesis.value())
}

fn slot(number: u8) -> String {
    B256::with_last_byte(number).to_string()
}

fn commit(chain: &Chain, txs: Vec<Tx>) {
    append(chain, txs, Vec::new());
    chain.publish().unwrap();
}

fn decoded(envelope: &TxEnvelope) -> Tx {
    Arc::new(Transaction::decode(&envelope.encoded_2718(), CHAIN_ID.into()).unwrap())
}

/// Returns the first transaction of an account, which runs creation code with 9 wei.
fn creation(from: u8, code: &str) -> Tx {
    let tx = TxEip1559 {
        chain_id: CHAIN_ID,
        gas_limit: 500_000,
        max_fee_per_gas: 100 * GWEI,
        to: TxKind::Create,
        value: U256::from(9),
        input: code.parse().unwrap(),
        ..TxEip1559::default()
    };
    let signature = signer(from).sign_hash_sync(&tx.signature_hash()).unwrap();
    decoded(&TxEnvelope::from(tx.into_signed(signature)))
}

/// Appends a block with a record.
fn carry(chain: &Chain, number: u64, kind: RecordKind) {
    let record = crate::tests::next_record(chain, number, kind);
    let signed = record.sign(&chain.spec().chain, &authority());
    append(chain, Vec::new(), vec![encode_record(&signed)]);
    chain.publish().unwrap();
    assert_eq!(chain.head().next_block_validators.epoch(), Epoch(number));
}

#[test]
fn dumped_accounts_have_the_same_fields_as_in_a_geth_dump() {
    let (_dir, chain) = new_chain();
    let accounts = dumped(&chain).unwrap();
    let state = chain.state(Height(0)).unwrap();
    let stored = state.account(&account_key(&STORE)).unwrap().unwrap();
    let expected = json!({
        "balance": "1",
        "nonce": 0,
        "root": stored.storage_root,
        "codeHash": stored.code_hash,
        "code": "0x6020356000355560206000a000",
        "storage": { slot(3): "21" },
        "address": STORE,
        "key": keccak256(STORE),
    });
    assert_eq!(accounts[&STORE], expected);
    let plain = &accounts[&signer(0).address()];
    assert_eq!(plain["balance"], "10000000000000000000000");
    assert_eq!((plain.get("code"), plain.get("storage")), (None, None));
}

#[test]
fn a_dump_omits_cleared_storage_slots_and_lists_overwritten_slots_once() {
    let (_dir, chain) = new_chain();
    grow(&chain, 30);
    let accounts = dumped(&chain).unwrap();
    let expected = json!({ slot(0): "1a", slot(2): "1c", slot(3): "1d" });
    assert_eq!(accounts[&STORE]["storage"], expected);
    let history = accounts[&HISTORY_STORAGE_ADDRESS]["storage"].as_object();
    assert_eq!(history.unwrap().len(), 30);
}

#[test]
fn a_dump_reflects_contract_creations_self_destructs_and_delegations() {
    let (_dir, chain) = new_chain();
    let owner = signer(40);
    let authorization = Authorization {
        chain_id: U256::from(CHAIN_ID),
        address: STORE,
        nonce: 0,
    };
    let signature = owner
        .sign_hash_sync(&authorization.signature_hash())
        .unwrap();
    let tx = TxEip7702 {
        chain_id: CHAIN_ID,
        gas_limit: 500_000,
        max_fee_per_gas: 100 * GWEI,
        to: owner.address(),
        input: Call::store(2, 0, 7, 8).input.into(),
        authorization_list: vec![authorization.into_signed(signature)],
        ..TxEip7702::default()
    };
    let signature = signer(2).sign_hash_sync(&tx.signature_hash()).unwrap();
    let delegation = decoded(&TxEnvelope::from(tx.into_signed(signature)));

    // Both constructors set slot 1 to 2. The second then self-destructs, and sends its balance to
    // address 0xee.
    let (kept, destroyed) = (creation(0, "6002600155"), creation(1, "600260015560eeff"));
    commit(&chain, vec![kept, destroyed, delegation]);

    let accounts = dumped(&chain).unwrap();
    let created = |by: u8| signer(by).address().create(0);
    assert_eq!(accounts[&created(0)]["storage"], json!({ slot(1): "02" }));
    assert!(!accounts.contains_key(&created(1)));
    assert_eq!(accounts[&Address::with_last_byte(0xee)]["balance"], "9");
    let delegated = &accounts[&owner.address()];
    assert_eq!(delegated["code"], format!("0xef0100{STORE:x}"));
    assert_eq!(delegated["storage"], json!({ slot(7): "08" }));
}

#[test]
fn a_dump_includes_the_fork_schedule_roles_and_block_rewards_set_after_genesis() {
    let (_dir, chain) = new_chain();
    let [treasury, administrator] = [0x7e, 0xad].map(Address::repeat_byte);
    let (fork, height) = (Fork::OSAKA, Height(3));
    let change = ForkChange::Activate(ForkActivation { fork, height });
    carry(&chain, 1, RecordKind::Fork(change));
    let values = ParamsUpdate {
        fee_recipient: Some(AccountAddress(treasury.into_array())),
        block_reward: Some(Wei(5)),
        permissions_administrator: Some(AccountAddress(administrator.into_array())),
        ..ParamsUpdate::default()
    };
    let change = ParamsChange::Set(Box::new(ParamsRequest {
        new_values: values,
        activation_height: None,
    }));
    carry(&chain, 2, RecordKind::Params(change));
    commit(&chain, Vec::new());

    let accounts = dumped(&chain).unwrap();
    assert!(accounts[&FORKS_ADDRESS]["storage"][slot(0)].is_string());
    let roles = json!({ administrator.into_word().to_string(): "03" });
    assert_eq!(accounts[&PERMISSIONS_ADDRESS]["storage"], roles);
    assert_eq!(accounts[&treasury]["balance"], "5");
}

#[test]
fn a_chain_restarted_from_a_snapshot_can_be_dumped_only_if_the_snapshot_included_blocks() {
    let (_dir, old) = new_chain();
    grow_by(&old, 3, &[1, 2, 3]);
    let locked = built(&old, block_txs(4), Vec::new());
    let lock = lock_on(&old, Hash(locked.hash.0), None);
    let record = sign(&old, two_survive(&old, 5, Some(lock)), &[1, 2, 5]);
    old.recovery()
        .activate(&record, Some(&locked.encoded_block[..]))
        .unwrap();
    grow_by(&old, 6, &[1, 2, 5]);
    old.close().unwrap();

    for with_blocks in [true, false] {
        let mut file = Vec::<u8>::new();
        old.snapshots()
            .export(&mut file, with_blocks, &mut |_| {})
            .unwrap();
        let (_dir, chain) = new_chain();
        chain.snapshots().import(&mut &file[..]).unwrap();

        let head = chain.head();
        let base = (head.height(), Hash(head.hash.0));
        let record = restart_record(
            &head.next_block_validators,
            base,
            [11, 12, 13, 14].map(member).into(),
        );
        let signed = record.sign(&chain.spec().chain, &authority());
        chain.recovery().activate(&signed, None).unwrap();
        grow_by(&chain, 8, &[11, 12, 13]);

        match (with_blocks, dumped(&chain)) {
            (true, Ok(accounts)) => assert_eq!(accounts[&signer(0).address()]["nonce"], 8),
            (false, Err(DumpError::Pruned { .. })) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn dumping_a_pruned_chain_fails_and_names_its_oldest_block() {
    let (_dir, chain) = new_chain();
    for _ in 0..MIN_RETAINED_BLOCKS + 300 {
        append(&chain, Vec::new(), Vec::new());
    }
    chain.close().unwrap();
    prune_blocks(&chain, MIN_RETAINED_BLOCKS, Height(u64::MAX)).unwrap();
    let error = dumped(&chain).unwrap_err();
    assert_matches!(error, DumpError::Pruned { oldest_block: oldest } if oldest == chain.oldest_block());
}

#[test]
fn a_dump_refuses_a_genesis_document_with_different_accounts() {
    let (_dir, chain) = new_chain();
    let mut genesis = chain.spec().genesis.value().clone();
    genesis["alloc"][STORE.to_string()]["balance"] = json!("0x2");
    let error = dumped_with(&chain, &genesis).unwrap_err();
    assert_matches!(error, DumpError::OtherGenesis { .. });
}

#[test]
fn a_dump_fails_with_a_state_root_mismatch_if_a_slot_key_preimage_is_missing() {
    let (_dir, chain) = new_chain();
    // The only state key that this empty block adds is a slot of the EIP-2935 history contract.
    // Collecting preimages only up to the genesis, as below, misses that slot.
    commit(&chain, Vec::new());
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("genesis.json");
    fs::write(&path, chain.spec().genesis.value().to_string()).unwrap();
    let of_genesis =
        replay::collect_preimages(&chain.shared, 0, &path, scratch.path(), &mut |_| {});
    let sorted = of_genesis.unwrap().sorted().unwrap();
    let (state, head) = (chain.shared.state_at(1), chain.head());
    let error = lines::write(
        &state,
        &head.header,
        sorted,
        &mut std::io::sink(),
        &mut |_| {},
    )
    .unwrap_err();
    assert_matches!(error, DumpError::RootMismatch { .. });
}
