//! A contract decides which transactions may be in a block.

use std::{assert_matches, cell::Cell, time::Duration};

use alloy_consensus::TxLegacy;
use alloy_primitives::{Address, B256, Bytes, TxKind, U256, hex, keccak256};
use axolotl_common::{ParamsChange, genesis::GenesisDocument};
use axolotl_ledger::{
    AccountRole, Block, ChainSpec, ExecutionError, FieldFault, InvalidBlock, SenderSkipReason,
    TimeLimit, TransactionError, Tx,
    execution::{AccountRulesCheck, MAX_RULE_GAS, check_account_rules},
    permissions::{PERMISSIONS_ADDRESS, permissions_code},
};
use axolotl_test_ledger::*;
use serde_json::{Value, json};

use crate::params::{carry, offer, record, set};

const RULES: Address = Address::repeat_byte(0x88);
const SOMEONE: TxKind = TxKind::Call(Address::repeat_byte(1));

/// PUSH0 MSTORE PUSH1 32 PUSH0 RETURN
const RETURN_TOP: &str = "5f5260205ff3";

/// JUMPDEST PUSH0 JUMP
const LOOP: &str = "5b5f56";

/// Loops while more than 255 gas are left, and then allows.
const BURN_AND_ALLOW: &str = "5b60ff5a115f5760015f5260205ff3";

fn contract(code: &str) -> Value {
    json!({ "balance": "0x0", "nonce": "0x1", "code": format!("0x{code}") })
}

fn document(code: &str) -> Value {
    let mut document = genesis(&[(RULES, contract(code))]);
    document["axolotl"]["oldestRelease"] = json!("0.7");
    document
}

fn ruled(mut document: Value) -> TestChain {
    document["axolotl"]["accountRules"] = json!(RULES);
    TestChain::of(document)
}

fn pay(chain: &mut TestChain, from: u64) -> Tx {
    chain.tx(from, SOMEONE, 1, Bytes::new(), 21_000)
}

fn check(chain: &TestChain, tx: &Tx) -> Option<AccountRulesCheck> {
    check_account_rules(&chain.spec, &chain.head, chain.hash, &chain.state, tx, 0).unwrap()
}

fn refusal(tx: &Tx) -> TransactionError {
    TransactionError::RefusedByAccountRules {
        sender: tx.sender(),
        contract: RULES,
    }
}

/// Returns the block with these transactions as a builder without rules would close it.
fn forged(chain: &TestChain, transactions: Vec<Tx>) -> Block {
    let empty = chain.build(&mut Queue::default()).block;
    Block::new(empty.header, transactions, Vec::new())
}

#[test]
fn pool_builder_and_validators_refuse_a_transaction_unless_the_rules_contract_returns_true() {
    for (name, code) in [
        ("false", format!("5f{RETURN_TOP}")),
        ("two", format!("6002{RETURN_TOP}")),
        ("true and more", "60015f5260405ff3".to_owned()),
        ("a revert with true", "60015f5260205ffd".to_owned()),
        ("no answer", "00".to_owned()),
        ("a loop", LOOP.to_owned()),
        ("a write", format!("60015f556001{RETURN_TOP}")),
        ("a transient write", format!("60015f5d6001{RETURN_TOP}")),
        ("a log", format!("5f5fa06001{RETURN_TOP}")),
    ] {
        let mut chain = ruled(document(&code));
        let tx = pay(&mut chain, 1);
        let checked = check(&chain, &tx).unwrap();
        assert_eq!(checked.verdict, Err(refusal(&tx)), "{name}");
        assert!(checked.gas_used <= MAX_RULE_GAS, "{name}");

        let mut queue = Queue::new(vec![tx.clone()]);
        assert_eq!(chain.build(&mut queue).block.transactions, [], "{name}");
        assert_eq!(queue.discarded, [(tx.hash(), refusal(&tx))], "{name}");

        let invalid = InvalidBlock::Transaction {
            index: 0,
            hash: tx.hash(),
            why: Box::new(refusal(&tx)),
        };
        let executed = chain.execute(forged(&chain, vec![tx]));
        assert_eq!(
            executed.unwrap_err(),
            ExecutionError::Invalid(invalid),
            "{name}"
        );
    }
}

#[test]
fn the_rules_contract_is_called_with_the_same_arguments_as_in_besu() {
    let legacy = TxLegacy {
        chain_id: Some(CHAIN),
        gas_price: 2 * GWEI,
        gas_limit: 50_000,
        to: SOMEONE,
        value: U256::from(7),
        input: hex!("c0ffee").into(),
        ..TxLegacy::default()
    };
    let legacy = decode(&sign_legacy(&user(1), legacy));
    let creation = TestChain::new(&[]).tx(1, TxKind::Create, 0, Bytes::new(), 60_000);

    let selector =
        &keccak256("transactionAllowed(address,address,uint256,uint256,uint256,bytes)")[..4];
    let word = |value: u128| B256::from(U256::from(value));
    let sender = user(1).address().into_word();
    let target = SOMEONE.to().unwrap().into_word();
    let payload = B256::right_padding_from(&hex!("c0ffee"));
    let of_legacy = [
        sender,
        target,
        word(7),
        word(2 * GWEI),
        word(50_000),
        word(192),
        word(3),
        payload,
    ];
    let of_creation = [
        sender,
        word(0),
        word(0),
        word(0),
        word(60_000),
        word(192),
        word(0),
    ];

    for (tx, words) in [(legacy, &of_legacy[..]), (creation, &of_creation[..])] {
        // Allows only call data with this hash, from the zero address.
        let expected = keccak256([selector, &words.concat()].concat());
        let code = format!(
            "365f5f37365f207f{}14331516{RETURN_TOP}",
            hex::encode(expected)
        );
        ruled(document(&code)).add(vec![tx]);
    }
}

#[test]
fn calling_the_rules_contract_changes_no_receipt_and_warms_no_storage_or_account() {
    // Reads its slot 0 and a precompile's balance, for any caller, and allows.
    let code = format!("5f5450600131506001{RETURN_TOP}");
    let run = |mut chain: TestChain| {
        let txs = [1, 2].map(|from| chain.tx(from, RULES.into(), 0, Bytes::new(), 50_000));
        let cost = check(&chain, &txs[0]).map(|check| check.gas_used);
        let built = chain.add(txs.into());
        (cost, built.receipts, built.block.header.gas_used)
    };

    let (cost, receipts, gas_used) = run(ruled(document(&code)));
    assert_eq!(
        (None, receipts, gas_used),
        run(TestChain::of(document(&code)))
    );
    // The precompile is warm in the first call of an EVM, as it is in every later one.
    assert_eq!(cost, Some(gas_used / 2 - 21_000));
}

#[test]
fn gas_used_by_the_rules_contract_counts_towards_the_block_gas_limit_but_not_gas_used() {
    let mut small = document(BURN_AND_ALLOW);
    small["gasLimit"] = json!("1000000");
    let mut chain = ruled(small);
    let txs: Vec<Tx> = (0..6).map(|from| pay(&mut chain, from)).collect();

    let mut queue = Queue::new(txs.clone());
    let built = chain.build(&mut queue);
    assert_eq!(built.block.transactions, txs[..5]);
    assert_eq!(built.block.header.gas_used, 5 * 21_000);
    chain.execute(built.block).unwrap();

    let overfull = chain.execute(forged(&chain, txs)).unwrap_err();
    assert_matches!(&overfull, ExecutionError::Invalid(InvalidBlock::Transaction { index: 5, why, .. })
            if **why == TransactionError::GasLimitReached);

    let whole_block = chain.tx(7, SOMEONE, 1, Bytes::new(), 1_000_000);
    chain.add(vec![whole_block]);
}

#[test]
fn a_builder_spends_at_most_one_blocks_gas_on_transactions_that_the_rules_contract_refuses() {
    let mut small = document(LOOP);
    small["gasLimit"] = json!("600000");
    let mut chain = ruled(small);
    let mut queue = Queue::new((0..USERS).map(|from| pay(&mut chain, from)).collect());
    chain.build(&mut queue);
    assert_eq!(queue.discarded.len(), 3);
}

#[test]
fn sender_roles_are_checked_before_the_rules_contract_and_administrators_bypass_the_contract() {
    let role = |role: AccountRole| B256::with_last_byte(role as u8);
    let slot = |number| user(number).address().into_word().to_string();
    let mut document = document(LOOP);
    document["axolotl"]["permissions"] = json!(true);
    document["alloc"][PERMISSIONS_ADDRESS.to_string()] = json!({
        "balance": "0x0", "nonce": "0x1", "code": permissions_code(),
        "storage": { slot(0): role(AccountRole::Administrator), slot(1): role(AccountRole::Deployer) },
    });
    let mut chain = ruled(document);
    let [administrator, deployer, stranger] = [0, 1, 2].map(|from| pay(&mut chain, from));
    assert_eq!(check(&chain, &administrator), None);

    let mut queue = Queue::new(vec![
        stranger.clone(),
        deployer.clone(),
        administrator.clone(),
    ]);
    assert_eq!(chain.build(&mut queue).block.transactions, [administrator]);
    let sender = stranger.sender();
    let without_role = SenderSkipReason::Invalid(TransactionError::SenderNotPermitted { sender });
    assert_eq!(queue.skipped[0], (stranger.hash(), without_role));
    assert_eq!(queue.discarded, [(deployer.hash(), refusal(&deployer))]);
}

/// A time limit that ends after so many looks at it.
struct Countdown(Cell<u32>);

impl TimeLimit for Countdown {
    fn left(&self) -> Option<Duration> {
        self.0.set(self.0.get().saturating_sub(1));
        Some(Duration::from_secs(self.0.get().into()))
    }
}

#[test]
fn a_transaction_is_not_discarded_when_the_call_to_the_rules_contract_runs_out_of_time() {
    let mut chain = ruled(document(BURN_AND_ALLOW));
    let tx = pay(&mut chain, 1);
    let mut queue = Queue::new(vec![tx.clone()]);
    chain.build_within(&mut queue, &Countdown(Cell::new(20)));
    assert_eq!(
        (queue.interrupted, queue.discarded),
        (vec![tx.hash()], vec![])
    );
}

#[test]
fn the_rules_contract_can_be_set_and_removed_once_the_chain_requires_release_0_7() {
    let mut chain = TestChain::new(&[(RULES, contract(LOOP))]);
    let tx = pay(&mut chain, 1);
    let set_rules = |height| set(json!({ "account_rules": RULES }), height);
    let (_, too_early) = record(&chain, set_rules(None));
    assert_eq!(offer(&chain, too_early).block.requests.len(), 0);

    carry(&mut chain, set(json!({ "oldest_release": "0.7" }), None));
    carry(&mut chain, set_rules(Some(9)));
    let (_, unapproved_cancel) = record(&chain, ParamsChange::Cancel);
    assert_eq!(offer(&chain, unapproved_cancel).block.requests.len(), 0);
    carry(&mut chain, ParamsChange::Revoke);
    assert_eq!(check(&chain, &tx), None);

    carry(&mut chain, set_rules(None));
    carry(&mut chain, set(json!({ "gas_limit": 9_000_000 }), None));
    assert_eq!(check(&chain, &tx).unwrap().verdict, Err(refusal(&tx)));
    carry(
        &mut chain,
        set(json!({ "account_rules": Address::ZERO }), None),
    );
    chain.add(vec![tx]);
}

#[test]
fn a_genesis_with_a_rules_contract_is_refused_if_it_still_allows_release_0_6() {
    let mut document = genesis(&[]);
    document["axolotl"]["accountRules"] = json!(RULES);
    let error = GenesisDocument::from_value(document).unwrap_err();
    assert!(error.to_string().contains("oldestRelease"), "{error}");
}

#[test]
fn a_genesis_whose_rules_contract_has_no_code_is_refused() {
    let mut document = document("");
    document["axolotl"]["accountRules"] = json!(RULES);
    let error =
        ChainSpec::from_document(GenesisDocument::from_value(document).unwrap()).unwrap_err();
    assert!(
        error.0.iter().any(|fault| fault.why == FieldFault::NoRules),
        "{error}"
    );
}
