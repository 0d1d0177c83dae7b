//! Who may send, who may create contracts, and who says so.

use std::sync::Arc;

use alloy_primitives::{Address, B256, Bytes, TxKind, U256, hex, keccak256};
use axolotl_common::genesis::GenesisDocument;
use axolotl_ledger::{
    AccountRole, CallError, CallRequest, ChainSpec, ExecutionError, FieldFault, InvalidBlock,
    NoTimeLimit, SenderSkipReason, StateOverrides, TransactionError, estimate_gas,
    permissions::{PERMISSIONS_ADDRESS, permissions_code},
};
use axolotl_test_ledger::{Queue, TestChain, deploy, genesis, storer, user};
use serde_json::{Value, json};

const ADMINISTRATOR: u64 = 0;
const DEPLOYER: u64 = 1;
const SENDER: u64 = 2;
const STRANGER: u64 = 3;

/// Calls the creation code that is its input: a factory for everybody.
fn factory() -> Vec<u8> {
    // CALLDATASIZE PUSH0 PUSH0 CALLDATACOPY CALLDATASIZE PUSH0 PUSH0 CREATE PUSH0 MSTORE PUSH1 32 PUSH0 RETURN
    hex::decode("365f5f37365f5ff05f5260205ff3").unwrap()
}

const FACTORY: Address = Address::repeat_byte(0xfa);

fn document(roles: &[(Address, AccountRole)]) -> Value {
    let slots = roles.iter().map(|(account, role)| {
        let value = B256::with_last_byte(*role as u8);
        (account.into_word().to_string(), json!(value))
    });
    let contract = json!({
        "balance": "0x0",
        "nonce": "0x1",
        "code": permissions_code(),
        "storage": slots.collect::<serde_json::Map<_, _>>(),
    });
    let factory = json!({ "balance": "0x0", "nonce": "0x1", "code": Bytes::from(factory()) });
    let mut document = genesis(&[(PERMISSIONS_ADDRESS, contract), (FACTORY, factory)]);
    document["axolotl"]["permissions"] = true.into();
    document
}

fn chain() -> TestChain {
    TestChain::of(document(&[
        (user(ADMINISTRATOR).address(), AccountRole::Administrator),
        (user(DEPLOYER).address(), AccountRole::Deployer),
        (user(SENDER).address(), AccountRole::Sender),
    ]))
}

fn to(account: Address) -> TxKind {
    TxKind::Call(account)
}

fn set_role(account: Address, role: u64) -> Bytes {
    let mut input = keccak256("setRole(address,uint256)")[..4].to_vec();
    input.extend(account.into_word());
    input.extend(U256::from(role).to_be_bytes::<32>());
    input.into()
}

/// Sets a role in a block of its own. Returns whether the contract took it.
fn change(chain: &mut TestChain, by: u64, account: Address, role: u64) -> bool {
    let input = set_role(account, role);
    let tx = chain.tx(by, to(PERMISSIONS_ADDRESS), 0, input, 100_000);
    chain.add(vec![tx]).receipts[0].success
}

#[test]
fn every_validator_refuses_the_block_of_a_proposer_that_includes_an_unlisted_sender() {
    let mut chain = chain();
    let tx = chain.tx(STRANGER, to(Address::ZERO), 1, Bytes::new(), 21_000);
    let mut queue = Queue::new(vec![tx.clone()]);
    assert_eq!(chain.build(&mut queue).block.transactions, []);
    let sender = user(STRANGER).address();
    let why = TransactionError::SenderNotPermitted { sender };
    assert!(!why.is_final());
    let skipped = SenderSkipReason::Invalid(why.clone());
    assert_eq!(queue.skipped, [(tx.hash(), skipped)]);

    // The liar ignores the roles; everything else in its block is right.
    let mut liar = self::chain();
    Arc::make_mut(&mut liar.spec)
        .initial_params
        .requires_account_roles = false;
    let forged = liar.build(&mut Queue::new(vec![tx.clone()])).block;
    assert_eq!(forged.transactions.len(), 1);
    liar.execute(forged.clone()).unwrap();
    let hash = tx.hash();
    let refused = chain.execute(forged).unwrap_err();
    let why = Box::new(why);
    let expected = InvalidBlock::Transaction {
        index: 0,
        hash,
        why,
    };
    assert_eq!(refused, ExecutionError::Invalid(expected));
}

#[test]
fn only_deployers_create_contracts_also_by_factories() {
    let mut chain = chain();
    let code = deploy(&storer());
    let plain = chain.tx(DEPLOYER, TxKind::Create, 0, code.clone(), 200_000);
    let inner = chain.tx(DEPLOYER, to(FACTORY), 0, code.clone(), 200_000);
    let denied = chain.tx(SENDER, to(FACTORY), 0, code.clone(), 200_000);
    let again = chain.tx(DEPLOYER, to(FACTORY), 0, code.clone(), 200_000);
    let built = chain.add(vec![plain, inner, denied, again]);
    let succeeded: Vec<bool> = built.receipts.iter().map(|r| r.success).collect();
    assert_eq!(succeeded, [true, true, false, true]);

    let tx = chain.tx(SENDER, TxKind::Create, 0, code.clone(), 200_000);
    let mut queue = Queue::new(vec![tx]);
    chain.build(&mut queue);
    let sender = user(SENDER).address();
    let why = TransactionError::DeployerNotPermitted { sender };
    assert_eq!(queue.skipped[0].1, SenderSkipReason::Invalid(why.clone()));

    let request = CallRequest {
        from: sender,
        input: code,
        ..CallRequest::default()
    };
    let (spec, head, state) = (&chain.spec, &chain.head, &chain.state);
    let overrides = StateOverrides::default();
    let gas = 1_000_000;
    let estimated = estimate_gas(spec, head, state, &request, &overrides, gas, &NoTimeLimit);
    assert_eq!(estimated.unwrap_err(), CallError::Transaction { why, gas });
}

#[test]
fn a_role_change_takes_effect_from_the_next_transaction() {
    let mut chain = chain();
    let stranger = user(STRANGER).address();
    let input = set_role(stranger, 1);
    let listed = chain.tx(ADMINISTRATOR, to(PERMISSIONS_ADDRESS), 0, input, 100_000);
    let sent = chain.tx(STRANGER, to(Address::ZERO), 1, Bytes::new(), 21_000);
    let built = chain.add(vec![listed, sent]);
    assert!(built.receipts.iter().all(|receipt| receipt.success));
    assert_eq!(built.receipts[0].logs.len(), 1);
    let role = |chain: &TestChain| {
        AccountRole::of(&chain.spec.initial_params, &chain.state, stranger).unwrap()
    };
    assert_eq!(role(&chain), AccountRole::Sender);
    assert!(change(&mut chain, ADMINISTRATOR, stranger, 0));
    assert_eq!(role(&chain), AccountRole::Nobody);
    // The zero address is everybody.
    assert!(change(&mut chain, ADMINISTRATOR, Address::ZERO, 2));
    assert_eq!(role(&chain), AccountRole::Deployer);
}

#[test]
fn only_administrators_assign_roles_and_none_can_remove_its_own_role() {
    let mut chain = chain();
    let (administrator, sender) = (user(ADMINISTRATOR).address(), user(SENDER).address());
    assert!(!change(&mut chain, SENDER, sender, 3), "no administrator");
    assert!(!change(&mut chain, ADMINISTRATOR, administrator, 0), "own");
    assert!(!change(&mut chain, ADMINISTRATOR, sender, 4), "no role");
    assert!(change(&mut chain, ADMINISTRATOR, sender, 3));
    assert!(change(&mut chain, SENDER, administrator, 0));
    assert!(!change(&mut chain, SENDER, sender, 0), "the last one");
}

#[test]
fn a_permissioned_genesis_needs_an_administrator_and_the_right_contract_code() {
    let faults = |document: Value| {
        let document = GenesisDocument::from_value(document).unwrap();
        let error = ChainSpec::from_document(document).unwrap_err();
        error
            .0
            .into_iter()
            .map(|fault| fault.why)
            .collect::<Vec<_>>()
    };
    let all = (Address::ZERO, AccountRole::Administrator);
    let deployer = (user(DEPLOYER).address(), AccountRole::Deployer);
    assert_eq!(
        faults(document(&[all, deployer])),
        [FieldFault::NoAdministrator]
    );
    let mut other = document(&[(user(ADMINISTRATOR).address(), AccountRole::Administrator)]);
    other["alloc"][PERMISSIONS_ADDRESS.to_string()]["code"] = "0x00".into();
    assert_eq!(faults(other), [FieldFault::PermissionsCode]);
}
