use alloy_consensus::Header;
use axolotl_test_chain::{Call, GWEI};

use super::*;
use crate::{
    TxOrigin, TxPoolLimits,
    tests::{TO, rich, tx, txpool},
};

/// Enough for several threads.
const COUNT: usize = 5 * TRANSACTIONS_PER_THREAD;

fn transfers() -> Vec<Tx> {
    let one = |number: usize| tx((number % 16) as u8, (number / 16) as u64, 10 * GWEI, GWEI);
    (0..COUNT).map(one).collect()
}

fn encoded(txs: &[Tx]) -> Vec<u8> {
    Block::new(Header::default(), txs.to_vec(), Vec::new()).encode()
}

#[test]
fn the_transactions_of_a_block_are_decoded_once() {
    let pool = txpool(TxPoolLimits::default());
    let txs = transfers();
    pool.add(Arc::clone(&txs[3]), TxOrigin::Peer, rich(0))
        .unwrap();
    let bytes = encoded(&txs);
    let first = pool.decode_block(&bytes).unwrap().transactions;
    assert_eq!(first, txs);
    assert!(Arc::ptr_eq(&first[3], &txs[3]), "that of the pool");
    let again = pool.decode_block(&bytes).unwrap().transactions;
    assert!(first.iter().zip(&again).all(|(a, b)| Arc::ptr_eq(a, b)));
    let gossiped = pool.decode(&txs[7].hash(), txs[7].raw()).unwrap();
    assert!(Arc::ptr_eq(&gossiped, &first[7]));
}

#[test]
fn the_error_names_the_first_invalid_transaction() {
    let txs = transfers();
    let mut bytes = encoded(&txs);
    for index in [COUNT - 2, COUNT / 2] {
        let raw = &txs[index].raw()[..];
        let found = bytes.windows(raw.len()).position(|part| part == raw);
        // No transaction has this type.
        bytes[found.unwrap()] = 5;
    }
    let refused = txpool(TxPoolLimits::default()).decode_block(&bytes);
    let expected = BlockError::Transaction {
        index: COUNT / 2,
        source: TransactionError::TypeNotSupported,
    };
    assert_eq!(refused, Err(expected));
}

#[test]
fn the_cache_evicts_its_oldest_transactions() {
    let pool = txpool(TxPoolLimits::default());
    let large = |nonce| Call {
        input: vec![7; 100_000],
        ..Call::transfer(0, nonce, TO, 1)
    };
    let txs: Vec<Tx> = (0..30).map(|nonce| large(nonce).sign()).collect();
    for tx in &txs {
        pool.decode(&tx.hash(), tx.raw()).unwrap();
    }
    let is_known = |tx: &Tx| pool.decode_cache.get(&tx.hash()).is_some();
    assert!(!is_known(&txs[0]) && is_known(&txs[29]));
    let newest = pool.decode_cache.recently_decoded.lock();
    let bytes: usize = newest.by_hash.values().map(estimated_memory).sum();
    assert!(bytes <= MAX_CACHE_BYTES, "{bytes}");
    assert_eq!(newest.bytes, bytes);
    assert_eq!(newest.insertion_order.len(), newest.by_hash.len());
}
