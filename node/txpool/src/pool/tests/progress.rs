//! No state of the pool locks an account.

use super::*;
use crate::pool::Pool;

const GAS: u64 = 200_000;

fn sized(from: u8, nonce: u64, kilobytes: usize) -> Tx {
    let call = Call {
        fee_cap: GWEI,
        tip: 0,
        input: vec![1; kilobytes << 10],
        gas: GAS,
        ..Call::transfer(from, nonce, TO, 0)
    };
    call.sign()
}

/// Mines everything executable, and returns how many transactions that is.
fn mine(pool: &mut Pool, states: &mut BTreeMap<Address, SenderState>) -> usize {
    let block: Vec<Tx> = pool
        .content()
        .into_iter()
        .flat_map(|part| part.pending)
        .collect();
    for tx in &block {
        states.get_mut(&tx.sender()).unwrap().nonce += 1;
    }
    pool.on_block(&block, &|sender| states[&sender], BASE_FEE);
    block.len()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// Queued transactions exhaust the sender's limit, its balance, or the pool's memory.
    #[test]
    fn an_accounts_next_nonce_is_admitted_even_when_queued_transactions_exhaust_the_limits(
        sends in proptest::collection::vec((0..3u8, 0..8u64, 0..3usize, any::<bool>()), 0..60),
        affordable in 1..8u64,
        kilobytes in 0..3usize,
    ) {
        let limits = TxPoolLimits { max_transactions: 12, max_bytes: 16_000, max_gas_scaled_extra_bytes: 0, max_per_sender: 3, max_nonce_gap: 6 };
        let mut pool = Pool::new(limits, BASE_FEE);
        let state = SenderState { balance: U256::from(affordable * GAS * BASE_FEE), ..rich(0) };
        let mut states = (0..3).map(|from| (signer(from).address(), state)).collect();
        for (from, nonce, kilobytes, is_local) in sends {
            let origin = if is_local { TxOrigin::Local } else { TxOrigin::Peer };
            let _ = pool.add(sized(from, nonce, kilobytes), origin, state);
        }
        mine(&mut pool, &mut states);
        for from in 0..3 {
            let state = states[&signer(from).address()];
            let added = pool.add(sized(from, state.nonce, kilobytes), TxOrigin::Local, state);
            prop_assert!(added.is_ok(), "{:?}", added);
            prop_assert!(mine(&mut pool, &mut states) > 0);
        }
    }
}

#[test]
fn ten_thousand_transactions_sent_out_of_nonce_order_are_all_mined_if_retried() {
    const COUNT: u64 = 10_000;
    let sender = signer(0).address();
    let descending: Vec<Tx> = (0..COUNT).rev().map(|nonce| sized(0, nonce, 0)).collect();
    let mut scattered = descending.clone();
    scattered.sort_by_key(|tx| tx.hash());
    for mut left in [descending, scattered] {
        let limits = TxPoolLimits {
            max_per_sender: 1_024,
            ..TxPoolLimits::default()
        };
        let mut pool = Pool::new(limits, BASE_FEE);
        let mut states = BTreeMap::from([(sender, rich(0))]);
        while !left.is_empty() {
            let state = states[&sender];
            left.retain(|tx| pool.add(Tx::clone(tx), TxOrigin::Local, state).is_err());
            assert!(
                mine(&mut pool, &mut states) > 0,
                "locked at nonce {}",
                state.nonce
            );
        }
        assert_eq!(states[&sender].nonce, COUNT);
    }
}

#[test]
fn a_free_transaction_is_replaced_once_and_only_while_queued() {
    let free = |value| {
        Call {
            fee_cap: 0,
            tip: 0,
            ..Call::transfer(0, 1, TO, value)
        }
        .sign()
    };
    let mut pool = Pool::new(TxPoolLimits::default(), 0);
    pool.add(free(1), TxOrigin::Local, rich(0)).unwrap();
    let added = pool.add(free(2), TxOrigin::Local, rich(0)).unwrap();
    assert_eq!(added.replaced, Some(free(1)));
    let late = pool.add(free(1), TxOrigin::Peer, rich(0));
    assert_eq!(late.unwrap_err(), TxPoolError::ReplacementUnderpriced);
    pool.add(sized(0, 0, 0), TxOrigin::Local, rich(0)).unwrap();
    let executable = pool.add(free(3), TxOrigin::Local, rich(0));
    assert_eq!(executable.unwrap_err(), TxPoolError::ReplacementUnderpriced);
}
