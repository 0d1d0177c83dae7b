//! The standard contracts: their code is that of their sources, and they behave as the published ones.
//!
//! Results are compared with alloy's encoding, byte for byte.

mod assembler;

use std::{env, fs, path::Path};

use alloy_dyn_abi::DynSolValue::{self, Array, Bool, Tuple};
use alloy_primitives::{Address, B256, Bytes, TxKind, U256, hex, keccak256};
use axolotl_ledger::{
    CallOutcome, CallRequest, FlatState, NoTimeLimit, StateOverrides, call,
    standard_contracts::{self, CREATE2_DEPLOYER, MULTICALL3, StandardContractSelection},
    state::account_key,
};
use axolotl_test_ledger::{CHAIN, TestChain, deploy, genesis, storer, user};
use serde_json::json;

use self::assembler::assemble;

/// Returns its input.
const ECHO: Address = Address::repeat_byte(0xe1);
/// Reverts with its input.
const REFUSER: Address = Address::repeat_byte(0xe2);
/// Returns the value that it got.
const PAYEE: Address = Address::repeat_byte(0xe3);

const AGGREGATE: &str = "aggregate((address,bytes)[])";
const BLOCK_AND_AGGREGATE: &str = "blockAndAggregate((address,bytes)[])";
const TRY_AGGREGATE: &str = "tryAggregate(bool,(address,bytes)[])";
const TRY_BLOCK_AND_AGGREGATE: &str = "tryBlockAndAggregate(bool,(address,bytes)[])";
const AGGREGATE3: &str = "aggregate3((address,bool,bytes)[])";
const AGGREGATE3_VALUE: &str = "aggregate3Value((address,bool,uint256,bytes)[])";

/// A chain at block 2. Multicall3 has 100 wei.
fn chain() -> TestChain {
    let contract = |source: &str| json!({ "balance": "0", "code": Bytes::from(assemble(source)) });
    let mut document = genesis(&[
        (
            ECHO,
            contract("calldatacopy(0, 0, calldatasize())\nreturn(0, calldatasize())"),
        ),
        (
            REFUSER,
            contract("calldatacopy(0, 0, calldatasize())\nrevert(0, calldatasize())"),
        ),
        (PAYEE, contract("mstore(0, callvalue())\nreturn(0, 32)")),
        (MULTICALL3.address, json!({ "balance": "100" })),
    ]);
    assert!(standard_contracts::are_missing_in(
        &document,
        StandardContractSelection::All
    ));
    standard_contracts::add_to(
        document["alloc"].as_object_mut().unwrap(),
        StandardContractSelection::All,
    );
    assert!(!standard_contracts::are_missing_in(
        &document,
        StandardContractSelection::All
    ));
    let mut chain = TestChain::of(document);
    chain.add(Vec::new());
    chain.add(Vec::new());
    chain
}

/// Returns the output of a call, or the data that it reverts with.
fn run(chain: &TestChain, to: Address, value: u64, input: &[u8]) -> Result<Vec<u8>, Vec<u8>> {
    let request = CallRequest {
        from: user(0).address(),
        to: Some(to),
        value: U256::from(value),
        input: Bytes::copy_from_slice(input),
        // Without a price, a call sees a base fee of 0.
        gas_price: Some(1 << 32),
        ..CallRequest::default()
    };
    let overrides = StateOverrides::default();
    match call(
        &chain.spec,
        &chain.head,
        &chain.state,
        &request,
        &overrides,
        16_000_000,
        &NoTimeLimit,
    )
    .unwrap()
    {
        CallOutcome::Success { output, .. } => Ok(output.into()),
        CallOutcome::Revert { output, .. } => Err(output.into()),
        CallOutcome::Halt { reason, .. } => panic!("{reason}"),
    }
}

fn encoded(values: &[DynSolValue]) -> Vec<u8> {
    Tuple(values.to_vec()).abi_encode_params()
}

fn input(signature: &str, arguments: &[DynSolValue]) -> Vec<u8> {
    [&keccak256(signature)[..4], &encoded(arguments)].concat()
}

fn multicall(
    chain: &TestChain,
    signature: &str,
    arguments: &[DynSolValue],
) -> Result<Vec<u8>, Vec<u8>> {
    run(chain, MULTICALL3.address, 0, &input(signature, arguments))
}

fn error(message: &str) -> Result<Vec<u8>, Vec<u8>> {
    Err(input(
        "Error(string)",
        &[DynSolValue::String(message.to_owned())],
    ))
}

fn number(value: u64) -> DynSolValue {
    U256::from(value).into()
}

fn hash(value: B256) -> DynSolValue {
    DynSolValue::FixedBytes(value, 32)
}

fn bytes(data: &[u8]) -> DynSolValue {
    DynSolValue::Bytes(data.to_vec())
}

fn balance(chain: &TestChain, address: Address) -> U256 {
    chain
        .state
        .account(&account_key(&address))
        .unwrap()
        .unwrap_or_default()
        .balance
}

#[test]
fn the_checked_in_bytecode_matches_the_assembled_sources() {
    for name in ["create2_deployer", "multicall3"] {
        let path = Path::new("src/standard_contracts").join(format!("{name}.evm"));
        let code = format!(
            "{}\n",
            hex::encode_prefixed(assemble(&fs::read_to_string(&path).unwrap()))
        );
        let path = path.with_extension("hex");
        if env::var_os("AXOLOTL_UPDATE_CONTRACTS").is_some() {
            fs::write(&path, &code).unwrap();
        }
        assert_eq!(
            fs::read_to_string(&path).unwrap(),
            code,
            "{name}: AXOLOTL_UPDATE_CONTRACTS=1 writes it"
        );
    }
}

#[test]
fn the_create2_deployer_creates_contracts_at_the_eip_1014_address() {
    let (mut chain, deployer) = (chain(), CREATE2_DEPLOYER.address);
    let (salt, creation) = (B256::repeat_byte(7), deploy(&storer()));
    let request = [salt.as_slice(), &creation].concat();
    let expected = deployer.create2_from_code(salt, &creation);
    assert_eq!(run(&chain, deployer, 0, &request), Ok(expected.to_vec()));
    let tx = chain.tx(
        0,
        TxKind::Call(deployer),
        5,
        request.clone().into(),
        500_000,
    );
    assert!(chain.add(vec![tx]).receipts[0].success);
    let created = chain
        .state
        .account(&account_key(&expected))
        .unwrap()
        .unwrap();
    assert_eq!(
        (created.code_hash, created.balance),
        (keccak256(storer()), U256::from(5))
    );

    let reverting = [salt.as_slice(), &assemble("revert(0, 32)")].concat();
    for failing in [&request[..], &reverting, &salt[1..], &[]] {
        assert_eq!(run(&chain, deployer, 0, failing), Err(Vec::new()));
    }
}

#[test]
fn multicall3_getters_return_the_block_context_and_are_not_payable() {
    let chain = chain();
    let head = &chain.head;
    for (signature, arguments, expected) in [
        (
            "getBasefee()",
            vec![],
            number(head.base_fee_per_gas.unwrap()),
        ),
        (
            "getBlockHash(uint256)",
            vec![number(0)],
            hash(chain.spec.genesis_block_hash()),
        ),
        ("getBlockHash(uint256)", vec![number(2)], hash(B256::ZERO)),
        ("getBlockNumber()", vec![], number(2)),
        ("getChainId()", vec![], number(CHAIN)),
        ("getCurrentBlockCoinbase()", vec![], head.beneficiary.into()),
        ("getCurrentBlockDifficulty()", vec![], hash(head.mix_hash)),
        ("getCurrentBlockGasLimit()", vec![], number(head.gas_limit)),
        ("getCurrentBlockTimestamp()", vec![], number(head.timestamp)),
        (
            "getEthBalance(address)",
            vec![MULTICALL3.address.into()],
            number(100),
        ),
        ("getLastBlockHash()", vec![], hash(head.parent_hash)),
    ] {
        assert_eq!(
            multicall(&chain, signature, &arguments),
            Ok(encoded(&[expected])),
            "{signature}"
        );
        let paid = run(&chain, MULTICALL3.address, 1, &input(signature, &arguments));
        assert_eq!(paid, Err(Vec::new()), "{signature} is not payable");
    }
}

/// Checks all six ways to make these calls; those of `REFUSER` fail.
fn check_batch(chain: &TestChain, calls: &[(Address, Vec<u8>)]) {
    let list = |between: &[DynSolValue]| {
        let one = |(target, data): &(Address, Vec<u8>)| {
            Tuple([&[(*target).into()], between, &[bytes(data)]].concat())
        };
        Array(calls.iter().map(one).collect())
    };
    let output = |(target, data): &(Address, Vec<u8>)| {
        bytes(if [ECHO, REFUSER].contains(target) {
            data
        } else {
            &[]
        })
    };
    let results = || {
        Array(
            calls
                .iter()
                .map(|call| Tuple(vec![Bool(call.0 != REFUSER), output(call)]))
                .collect(),
        )
    };
    let (plain, with_block) = (
        vec![results()],
        vec![number(2), hash(B256::ZERO), results()],
    );
    let bare = vec![number(2), Array(calls.iter().map(output).collect())];
    let fails = calls.iter().any(|call| call.0 == REFUSER);
    for (signature, arguments, may_fail, expected) in [
        (AGGREGATE, vec![list(&[])], false, &bare),
        (BLOCK_AND_AGGREGATE, vec![list(&[])], false, &with_block),
        (TRY_AGGREGATE, vec![Bool(true), list(&[])], false, &plain),
        (TRY_AGGREGATE, vec![Bool(false), list(&[])], true, &plain),
        (
            TRY_BLOCK_AND_AGGREGATE,
            vec![Bool(true), list(&[])],
            false,
            &with_block,
        ),
        (
            TRY_BLOCK_AND_AGGREGATE,
            vec![Bool(false), list(&[])],
            true,
            &with_block,
        ),
        (AGGREGATE3, vec![list(&[Bool(false)])], false, &plain),
        (AGGREGATE3, vec![list(&[Bool(true)])], true, &plain),
        (
            AGGREGATE3_VALUE,
            vec![list(&[Bool(false), number(0)])],
            false,
            &plain,
        ),
        (
            AGGREGATE3_VALUE,
            vec![list(&[Bool(true), number(0)])],
            true,
            &plain,
        ),
    ] {
        let expected = match fails && !may_fail {
            true => error("Multicall3: call failed"),
            false => Ok(encoded(expected)),
        };
        assert!(
            multicall(chain, signature, &arguments) == expected,
            "{signature} with {} calls",
            calls.len()
        );
    }
}

#[test]
fn batches_return_each_result_or_revert() {
    let chain = chain();
    let mut calls: Vec<_> = [33, 0, 1, 31, 32, 100]
        .map(|size| (ECHO, vec![0xab; size]))
        .into();
    // Its input lies where the next results are written.
    calls.insert(1, (Address::repeat_byte(0x77), vec![0xff; 999]));
    check_batch(&chain, &[]);
    check_batch(&chain, &calls);
    calls.insert(3, (REFUSER, b"no".to_vec()));
    check_batch(&chain, &calls);

    let entry = |target: Address, may_fail| Tuple(vec![target.into(), Bool(may_fail), bytes(&[])]);
    let own_flags = Array(vec![entry(REFUSER, true), entry(REFUSER, false)]);
    assert_eq!(
        multicall(&chain, AGGREGATE3, &[own_flags]),
        error("Multicall3: call failed")
    );
}

#[test]
fn multicall3_accepts_batches_with_many_calls_or_large_inputs() {
    let chain = chain();
    check_batch(&chain, &vec![(ECHO, vec![1; 4]); 1_500]);
    check_batch(&chain, &[(ECHO, vec![1; 200_000])]);
}

#[test]
fn multicall3_forwards_each_value_and_reverts_unless_they_sum_to_the_value_sent() {
    let mut chain = chain();
    let entry = |target: Address, value: U256| {
        Tuple(vec![target.into(), Bool(true), value.into(), bytes(&[])])
    };
    let request = input(
        AGGREGATE3_VALUE,
        &[Array(vec![
            entry(PAYEE, U256::from(3)),
            entry(PAYEE, U256::from(4)),
        ])],
    );
    let result = |value| Tuple(vec![Bool(true), bytes(&encoded(&[number(value)]))]);
    assert_eq!(
        run(&chain, MULTICALL3.address, 7, &request),
        Ok(encoded(&[Array(vec![result(3), result(4)])]))
    );
    for value in [0, 6, 8] {
        assert_eq!(
            run(&chain, MULTICALL3.address, value, &request),
            error("Multicall3: value mismatch")
        );
    }
    let wrapping = Array(vec![entry(PAYEE, U256::from(1)), entry(PAYEE, U256::MAX)]);
    assert_eq!(
        multicall(&chain, AGGREGATE3_VALUE, &[wrapping]),
        error("Multicall3: value mismatch")
    );
    // The other batches take a value and forward none.
    let unpaid = input(
        AGGREGATE3,
        &[Array(vec![Tuple(vec![
            PAYEE.into(),
            Bool(false),
            bytes(&[]),
        ])])],
    );
    assert_eq!(
        run(&chain, MULTICALL3.address, 9, &unpaid),
        Ok(encoded(&[Array(vec![result(0)])]))
    );

    let tx = chain.tx(
        0,
        TxKind::Call(MULTICALL3.address),
        7,
        request.into(),
        500_000,
    );
    assert!(chain.add(vec![tx]).receipts[0].success);
    assert_eq!(
        [PAYEE, MULTICALL3.address].map(|address| balance(&chain, address)),
        [7, 100].map(U256::from)
    );
}

#[test]
fn malformed_input_reverts_without_data() {
    let chain = chain();
    let refused = |input: &[u8]| {
        assert_eq!(
            run(&chain, MULTICALL3.address, 0, input),
            Err(Vec::new()),
            "{}",
            hex::encode(input)
        );
    };
    let call3 = Array(vec![Tuple(vec![ECHO.into(), Bool(true), bytes(&[1; 32])])]);
    let call = Array(vec![Tuple(vec![ECHO.into(), bytes(&[1; 32])])]);
    // With the number of words that are not free data.
    for (whole, checked) in [
        (input(AGGREGATE3, &[call3]), 7),
        (input(TRY_AGGREGATE, &[Bool(true), call]), 7),
        (input("getEthBalance(address)", &[ECHO.into()]), 1),
        (input("getBlockHash(uint256)", &[number(1)]), 0),
    ] {
        assert!(run(&chain, MULTICALL3.address, 0, &whole).is_ok());
        (0..whole.len()).for_each(|length| refused(&whole[..length]));
        for word in 0..checked {
            let mut huge = whole.clone();
            huge[4 + 32 * word..][..32].fill(0xff);
            refused(&huge);
        }
    }
    refused(&input("unknown()", &[]));
}
