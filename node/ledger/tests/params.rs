//! Parameters that records change.

use std::{assert_matches, time::Duration};

use alloy_consensus::TxEip1559;
use alloy_primitives::{Address, B256, Bytes, TxKind, U256, hex, keccak256};
use axolotl_common::{
    ApprovableDecision, Approval, Epoch, EpochRecord, Height, KeyPair, ParamsChange, ValidatorSet,
    membership::RecordKind,
};
use axolotl_ledger::{
    Account, Block, BlockAttributes, CallOutcome, CallRequest, Cores, ExecutedBlock,
    ExecutionError, FlatState, InvalidBlock, NoTimeLimit, SenderSkipReason, StateDiff,
    StateOverrides, TimeLimit, TransactionError, Tx,
    block::{encode_record, requests_hash},
    build_block, call,
    execution::MAX_LOADED_CODE_BYTES,
    params_schedule,
    permissions::PERMISSIONS_ADDRESS,
    state_root_from_scratch,
};
use axolotl_test_ledger::*;
use serde_json::{Value, json};

const TREASURY: Address = Address::repeat_byte(0x7e);
const SOMEONE: TxKind = TxKind::Call(Address::repeat_byte(1));

pub(crate) fn set(values: Value, height: Option<u64>) -> ParamsChange {
    ParamsChange::Set(
        serde_json::from_value(json!({ "values": values, "height": height })).unwrap(),
    )
}

pub(crate) fn record(chain: &TestChain, change: ParamsChange) -> (EpochRecord, Bytes) {
    let record = EpochRecord {
        number: Epoch(chain.validators.epoch().0 + 1),
        kind: RecordKind::Params(change),
        predecessor_hash: chain.validators.record_hash(),
        members: chain.validators.members().to_vec(),
        starts_after_height: Height(chain.head.number),
        expiry_height: None,
        lost_epoch_handover: None,
        ownership: None,
    };
    let request = encode_record(&record.clone().sign(&chain.spec.chain, &authority()));
    (record, request)
}

pub(crate) fn offer(chain: &TestChain, request: Bytes) -> ExecutedBlock {
    let attributes = BlockAttributes {
        requests: vec![request],
        ..chain.attributes()
    };
    chain.build_with(attributes, &mut Queue::default()).unwrap()
}

/// Adds a block that carries the change, and puts its epoch into force.
pub(crate) fn carry(chain: &mut TestChain, change: ParamsChange) {
    let (record, request) = record(chain, change);
    let built = offer(chain, request);
    assert_eq!(built.block.requests.len(), 1, "{record:?}");
    let received = Block::decode(&built.encoded_block, chain.spec.chain.id, &|_| None).unwrap();
    let executed = chain.execute(received).unwrap();
    assert_same(&built, &executed);
    chain.apply(executed);
    assert_eq!(
        state_root_from_scratch(&chain.state).unwrap(),
        chain.head.state_root
    );
    chain.validators = ValidatorSet::new(&chain.spec.chain, &record, chain.validators.rule());
}

fn balance(chain: &TestChain, address: Address) -> U256 {
    let account = chain.state.account(&keccak256(address)).unwrap();
    account.unwrap_or_default().balance
}

/// Returns why the next block leaves a transaction out.
fn left_out(chain: &TestChain, tx: &Tx) -> TransactionError {
    let mut queue = Queue::new(vec![tx.clone()]);
    chain.build(&mut queue);
    match &queue.skipped[..] {
        [(_, SenderSkipReason::Invalid(why))] => why.clone(),
        other => panic!("{other:?}"),
    }
}

/// Returns init code whose contract consists of so many zeros.
fn zeros(bytes: u32) -> Bytes {
    hex::decode(format!("62{bytes:06x}5ff3")).unwrap().into()
}

#[test]
fn changes_of_the_gas_limit_and_the_minimum_base_fee_take_effect_at_their_scheduled_height() {
    let mut chain = TestChain::new(&[]);
    let first = (chain.head.gas_limit, GWEI as u64);
    let next = |chain: &mut TestChain| {
        let header = chain.add(Vec::new()).block.header;
        (header.gas_limit, header.base_fee_per_gas.unwrap())
    };
    carry(&mut chain, set(json!({ "gas_limit": 50_000 }), Some(3)));
    carry(&mut chain, ParamsChange::Cancel);
    assert_eq!(
        params_schedule(&chain.spec, &chain.state).unwrap(),
        chain.spec.initial_params.into()
    );
    carry(
        &mut chain,
        set(
            json!({ "gas_limit": 30_000_000, "base_fee_floor": 0 }),
            Some(5),
        ),
    );
    assert_eq!(
        [next(&mut chain), next(&mut chain)],
        [first, (30_000_000, 0)]
    );
    carry(&mut chain, set(json!({ "base_fee_floor": 7 }), None));
    assert_eq!(chain.head.base_fee_per_gas, Some(0));
    assert_eq!(next(&mut chain), (30_000_000, 7));
}

#[test]
fn validators_refuse_limits_whose_blocks_could_not_be_stored() {
    let chain = TestChain::new(&[]);
    let (_, request) = record(
        &chain,
        set(json!({ "gas_limit": 20_000_000_000_u64 }), None),
    );
    let mut header = offer(&chain, request.clone()).block.header;
    assert_eq!(header.requests_hash, Some(requests_hash(&[])));
    header.requests_hash = Some(requests_hash(std::slice::from_ref(&request)));
    let refused = chain
        .execute(Block::new(header, Vec::new(), vec![request]))
        .unwrap_err();
    assert!(
        refused.to_string().contains("no node can store"),
        "{refused}"
    );
}

#[test]
fn the_configured_fee_recipient_gets_all_transaction_fees_and_the_block_reward() {
    let values = json!({ "fee_recipient": TREASURY, "block_reward": "1000" });
    let mut by_record = TestChain::new(&[]);
    carry(&mut by_record, set(values, None));
    let mut document = genesis(&[]);
    document["axolotl"]["feeRecipient"] = json!(TREASURY);
    document["axolotl"]["blockReward"] = json!("0x3e8");
    for mut chain in [by_record, TestChain::of(document)] {
        assert_eq!(balance(&chain, TREASURY), U256::ZERO);
        let before = balance(&chain, user(0).address());
        let tx = chain.tx(0, SOMEONE, 0, Bytes::new(), 21_000);
        assert_eq!(chain.add(vec![tx]).block.header.beneficiary, TREASURY);
        chain.add(Vec::new());
        let paid = before - balance(&chain, user(0).address());
        assert_eq!(balance(&chain, TREASURY), paid + U256::from(2_000));

        carry(
            &mut chain,
            set(
                json!({ "fee_recipient": Address::ZERO, "block_reward": "0" }),
                None,
            ),
        );
        let tx = chain.tx(0, SOMEONE, 0, Bytes::new(), 21_000);
        chain.add(vec![tx]);
        assert_eq!(balance(&chain, TREASURY), paid + U256::from(3_000));
    }
}

#[test]
fn deployments_and_simulated_calls_obey_the_code_size_limit_in_force_at_their_height() {
    let mut chain = TestChain::new(&[]);
    let creates = |chain: &TestChain| {
        let request = CallRequest {
            input: zeros(48 << 10),
            ..CallRequest::default()
        };
        let overrides = StateOverrides::new();
        let outcome = call(
            &chain.spec,
            &chain.head,
            &chain.state,
            &request,
            &overrides,
            16_000_000,
            &NoTimeLimit,
        );
        matches!(outcome.unwrap(), CallOutcome::Success { .. })
    };
    let deploys = |chain: &mut TestChain, bytes| {
        let tx = chain.tx(0, TxKind::Create, 0, zeros(bytes), 11_000_000);
        chain.add(vec![tx]).receipts[0].success
    };
    assert!(!deploys(&mut chain, (24 << 10) + 1));
    carry(&mut chain, set(json!({ "max_code_bytes": 48 << 10 }), None));
    assert!(
        !creates(&chain),
        "the block that carries the record has the old limit"
    );
    assert!(deploys(&mut chain, 48 << 10) && creates(&chain));
    assert!(!deploys(&mut chain, (48 << 10) + 1));
    let (size, limit) = ((96 << 10) + 1, 96 << 10);
    let long = chain.tx(0, TxKind::Create, 0, vec![0; size].into(), 2_000_000);
    assert_eq!(
        left_out(&chain, &long),
        TransactionError::InitCodeTooLarge { size, limit }
    );
}

#[test]
fn transactions_and_blocks_have_the_size_limits_of_their_height() {
    let mut chain = TestChain::new(&[]);
    let large = chain.tx(0, SOMEONE, 0, vec![0; 200_000].into(), 3_000_000);
    assert_matches!(
        left_out(&chain, &large),
        TransactionError::Oversized { limit: 131_072, .. }
    );
    let on_top = |chain: &TestChain| {
        let header = chain.build(&mut Queue::default()).block.header;
        chain
            .execute(Block::new(header, vec![large.clone()], Vec::new()))
            .unwrap_err()
    };
    assert_matches!(
        on_top(&chain),
        ExecutionError::Invalid(InvalidBlock::Transaction { .. })
    );
    let values = json!({ "max_transaction_bytes": 256 << 10, "max_block_bytes": 128 << 10 });
    carry(&mut chain, set(values, None));
    assert_matches!(
        on_top(&chain),
        ExecutionError::Invalid(InvalidBlock::TooLong { limit: 131_072, .. })
    );
    carry(&mut chain, set(json!({ "max_block_bytes": 1 << 20 }), None));
    chain.add(vec![large]);
}

#[test]
fn account_roles_can_be_granted_before_permissioning_takes_effect() {
    let mut chain = TestChain::new(&[]);
    carry(
        &mut chain,
        set(
            json!({ "permissions_administrator": user(0).address() }),
            Some(3),
        ),
    );
    let input = [
        &hex!("74277a63")[..],
        user(1).address().into_word().as_slice(),
        B256::with_last_byte(1).as_slice(),
    ]
    .concat();
    let grant = chain.tx(
        0,
        TxKind::Call(PERMISSIONS_ADDRESS),
        0,
        input.into(),
        100_000,
    );
    let last_free = chain.tx(2, SOMEONE, 0, Bytes::new(), 21_000);
    assert!(chain.add(vec![grant, last_free]).receipts[0].success);
    let stranger = chain.tx(2, SOMEONE, 0, Bytes::new(), 21_000);
    let sender = user(2).address();
    assert_eq!(
        left_out(&chain, &stranger),
        TransactionError::SenderNotPermitted { sender }
    );
    let listed = chain.tx(1, SOMEONE, 0, Bytes::new(), 21_000);
    chain.add(vec![listed]);
}

#[test]
fn offline_keys_replace_an_administrator_who_has_opted_in() {
    let (holder, mut document) = (KeyPair::from_seed(&[77; 32]), genesis(&[]));
    document["axolotl"]["offlineKeys"] = json!({ "keys": [holder.public()], "threshold": 1 });
    let mut chain = TestChain::of(document);
    carry(
        &mut chain,
        set(
            json!({ "permissions_administrator": user(0).address() }),
            None,
        ),
    );
    let replace = |chain: &TestChain, signer: &KeyPair| {
        let roles = json!({ "administrators": { "grant": [user(1).address()], "revoke": [user(0).address()] } });
        let mut signed = record(chain, set(roles, None))
            .0
            .sign(&chain.spec.chain, &authority());
        let hash = signed.record.hash(&chain.spec.chain);
        signed.approvals.push(Approval::new(
            &chain.spec.chain,
            &ApprovableDecision::Record { hash },
            signer,
        ));
        offer(chain, encode_record(&signed))
    };
    let opt = |chain: &mut TestChain, administrator, role| {
        let input = [
            &hex!("74277a63")[..],
            &PERMISSIONS_ADDRESS.into_word()[..],
            &B256::with_last_byte(role)[..],
        ]
        .concat();
        let tx = chain.tx(
            administrator,
            TxKind::Call(PERMISSIONS_ADDRESS),
            0,
            input.into(),
            100_000,
        );
        assert!(chain.add(vec![tx]).receipts[0].success);
    };
    assert!(replace(&chain, &holder).block.requests.is_empty());
    opt(&mut chain, 0, 3);
    assert!(replace(&chain, &authority()).block.requests.is_empty());
    chain.apply(replace(&chain, &holder));

    let former = chain.tx(0, SOMEONE, 0, Bytes::new(), 21_000);
    assert_eq!(
        left_out(&chain, &former),
        TransactionError::SenderNotPermitted {
            sender: user(0).address()
        }
    );
    // Nobody can opt out again.
    opt(&mut chain, 1, 0);
    assert_eq!(replace(&chain, &holder).block.requests.len(), 1);
}

/// Has all the time that it needs; whether it may be stopped for its memory.
struct Optional(bool);

impl TimeLimit for Optional {
    fn left(&self) -> Option<Duration> {
        Some(Duration::MAX)
    }

    fn is_optional(&self) -> bool {
        self.0
    }
}

#[test]
fn a_transaction_that_loads_too_much_code_is_stopped_unless_its_block_has_a_quorum() {
    const SIZE: usize = 64 << 10;
    const MOST: u64 = (MAX_LOADED_CODE_BYTES / SIZE) as u64;
    let reader = Address::repeat_byte(0x75);
    // For n from the first word of the input down to 1: EXTCODESIZE(n + 0x10000).
    let code = json!({ "balance": "0", "code": "0x5f355b8062010000013b50600190038060025700" });
    let mut chain = TestChain::new(&[(reader, code)]);
    // One buffer under many hashes.
    let (mut contracts, code) = (StateDiff::default(), Bytes::from(vec![0x7f; SIZE]));
    for n in 1..=MOST + 2 {
        let address = Address::from_word(U256::from(n + 0x10000).into());
        let code_hash = keccak256(n.to_be_bytes());
        contracts.accounts.insert(
            keccak256(address),
            Some(Account {
                code_hash,
                ..Account::default()
            }),
        );
        contracts.code.insert(code_hash, code.clone());
    }
    axolotl_ledger::update_root(&chain.state, &mut contracts).unwrap();
    chain.state.apply(&contracts);
    let reading = |sender, count: u64| {
        let input = U256::from(count).to_be_bytes::<32>().into();
        let tx = TxEip1559 {
            input,
            gas_limit: 3_000_000,
            ..transfer(0, TxKind::Call(reader))
        };
        decode(&sign_1559(&user(sender), tx))
    };
    let (few, greedy) = (reading(0, 10), reading(1, MOST + 2));
    for is_optional in [true, false] {
        // The count is the same whatever earlier transactions have loaded.
        let mut queue = Queue::new(vec![few.clone(), greedy.clone(), reading(2, 10)]);
        let (spec, limit) = (&chain.spec, Optional(is_optional));
        let (governance, attributes) = (chain.governance(), chain.attributes());
        let built = build_block(
            spec,
            &chain.head,
            chain.hash,
            &chain.state,
            governance,
            attributes,
            &mut queue,
            &limit,
            Cores::ONE,
        );
        assert!(
            built
                .unwrap()
                .receipts
                .iter()
                .all(|receipt| receipt.success)
        );
        assert_eq!(
            queue.interrupted,
            Vec::from_iter(is_optional.then(|| greedy.hash()))
        );
    }
}
