//! Recoveries while a change of parameters is on its way.

use alloy_primitives::{Address, U256};
use axolotl_common::{
    ParamsChange,
    params::{AccountAddress, ParamsRequest, ParamsUpdate, Wei},
};
use axolotl_ledger::state::account_key;

use super::*;

const TREASURY: Address = Address::repeat_byte(0x7e);
const NEW_GAS_LIMIT: u64 = 30_000_000;
/// Far more than the fees of all blocks, so that the treasury's balance counts the rewards.
const REWARD: u128 = 1_000_000_000 * GWEI;

/// Returns the hash of a parameter record of epoch 2, and the record as a request.
fn params_request(chain: &Chain, height: Option<Height>) -> (Hash, Bytes) {
    let values = ParamsUpdate {
        gas_limit: Some(NEW_GAS_LIMIT),
        fee_recipient: Some(AccountAddress(TREASURY.into_array())),
        block_reward: Some(Wei(REWARD)),
        ..ParamsUpdate::default()
    };
    let change = ParamsChange::Set(Box::new(ParamsRequest {
        new_values: values,
        activation_height: height,
    }));
    let record = crate::tests::next_record(chain, 2, RecordKind::Params(change));
    let chain = &chain.spec().chain;
    let hash = record.hash(chain);
    (hash, encode_record(&record.sign(chain, &authority())))
}

/// Asserts that the new parameters apply from block `first` on, and to no block below.
fn assert_rules(chain: &Chain, first: u64) {
    let old_gas_limit = chain.spec().initial_params.gas_limit;
    assert_ne!(old_gas_limit, NEW_GAS_LIMIT);
    let gas_limit = |height: u64| match height >= first {
        true => NEW_GAS_LIMIT,
        false => old_gas_limit,
    };
    let head = chain.head().header.number;
    for height in 1..=head {
        let stored = chain.block(Height(height)).unwrap().unwrap();
        let header = &stored.block.header;
        assert_eq!(
            (header.gas_limit, header.beneficiary == TREASURY),
            (gas_limit(height), height >= first),
            "block {height} of {head}, new parameters from {first}"
        );
    }
    assert_eq!(chain.next_params().gas_limit, gas_limit(head + 1));
    let state = chain.state(Height(head)).unwrap();
    let treasury = state.account(&account_key(&TREASURY)).unwrap();
    assert_eq!(
        treasury.unwrap_or_default().balance / U256::from(REWARD),
        U256::from((head + 1).saturating_sub(first)),
        "rewards up to block {head}, new parameters from {first}"
    );
}

/// Checks the rules of a chain that has just recovered, reopens it, and does both again above block `first`.
fn assert_goes_on(dir: &Path, chain: Chain, first: u64, voters: &[u8]) {
    assert_rules(&chain, first);
    let chain = reopened(dir, chain);
    assert_rules(&chain, first);
    grow_by(&chain, first + 1, voters);
    assert_rules(&chain, first);
    assert_rules(&reopened(dir, chain), first);
}

#[test]
fn a_parameter_change_in_a_block_finalised_by_recovery_applies_at_its_scheduled_height() {
    // Without a height, the new parameters begin with the block that carries the recovery record.
    for (height, first) in [(None, 5), (Some(Height(7)), 7)] {
        let (dir, chain) = three_blocks();
        let (hash, request) = params_request(&chain, height);
        let (block, lock) = locked(&chain, vec![request], Some(Epoch(2)));
        let draft = draft(&chain, 5, hash, &[2, 3], &[2, 3, 6, 7], Some(lock));
        chain
            .recovery()
            .stage(ballot(1), &draft, Some(&block))
            .unwrap();
        assert!(
            chain.params().unwrap().scheduled_params.is_none(),
            "only staged"
        );

        let record = sign(&chain, draft, &[2, 3, 6]);
        let adopted = activated(chain.recovery().activate(&record, None)).unwrap();
        assert_eq!(adopted.block.record().unwrap().record.number, Epoch(2));
        assert_eq!(chain.head().height_and_epoch(), (4, Epoch(5)));
        assert_goes_on(dir.path(), chain, first, &[2, 3, 6]);
    }
}

#[test]
fn a_scheduled_parameter_change_still_applies_if_a_recovery_happens_before_its_height() {
    const FIRST: u64 = 7;
    // The quorum is lost two blocks below the height, or while the first block with the new parameters is locked.
    for (head, adopts) in [(FIRST - 2, false), (FIRST - 1, true)] {
        let (dir, chain) = three_blocks();
        let (_, request) = params_request(&chain, Some(Height(FIRST)));
        let carrier = built(&chain, block_txs(4), vec![request]);
        let certificate = decided(&chain, &carrier, &[1, 2, 3]);
        chain.append(carrier, certificate).unwrap();
        chain.publish().unwrap();
        grow_by(&chain, head, &[1, 2, 3]);
        assert_eq!(chain.head().height_and_epoch(), (head, Epoch(2)));

        let (block, lock) = locked(&chain, Vec::new(), None);
        let draft = two_survive(&chain, 5, adopts.then_some(lock));
        let record = sign(&chain, draft, &[1, 2, 6]);
        activated(chain.recovery().activate(&record, Some(&block)));
        assert_eq!(
            chain.head().height_and_epoch(),
            (head + u64::from(adopts), Epoch(5))
        );
        assert_goes_on(dir.path(), chain, FIRST, &[1, 2, 6]);
    }
}

#[test]
fn the_end_of_a_chain_names_the_block_interval_in_force_above_it() {
    const FIRST: u64 = 7;
    const NEW_INTERVAL_MS: u64 = 50_000;
    let (_dir, chain) = three_blocks();
    let old_interval_ms = chain.next_params().empty_block_interval_ms;
    let change = ParamsChange::Set(Box::new(ParamsRequest {
        new_values: ParamsUpdate {
            empty_block_interval_ms: Some(NEW_INTERVAL_MS),
            ..ParamsUpdate::default()
        },
        activation_height: Some(Height(FIRST)),
    }));
    let record = crate::tests::next_record(&chain, 2, RecordKind::Params(change));
    let request = encode_record(&record.sign(&chain.spec().chain, &authority()));
    let carrier = built(&chain, block_txs(4), vec![request]);
    let certificate = decided(&chain, &carrier, &[1, 2, 3]);
    chain.append(carrier, certificate).unwrap();
    chain.publish().unwrap();

    for (head, interval_ms) in [
        (FIRST - 2, old_interval_ms),
        (FIRST - 1, NEW_INTERVAL_MS),
        (FIRST + 1, NEW_INTERVAL_MS),
    ] {
        grow_by(&chain, head, &[1, 2, 3]);
        let end = HeldBlocks::of(&chain).unwrap().chain_end;
        assert_eq!(end.empty_block_interval_ms, Some(interval_ms), "at {head}");
    }
}
