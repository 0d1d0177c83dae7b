use alloy_primitives::{Address, U256};
use axolotl_chain::StorageOptions;
use axolotl_test_chain::{Call, spec, validator};
use axolotl_txpool::{SenderState, TxOrigin, TxPoolLimits};

use super::*;

#[test]
fn a_transaction_is_dropped_for_using_too_much_cpu_time_but_kept_if_only_the_machine_is_slow() {
    let (none, ample) = (Duration::ZERO, Duration::from_mins(10));
    let (at_cap, above_cap) = (TRANSACTION_GAS_CAP, TRANSACTION_GAS_CAP + 1);
    for (what, gas, timeout, cpu_time, is_included, is_kept) in [
        ("in time", above_cap, ample, ample, true, true),
        (
            "a slow CPU, within the gas cap",
            at_cap,
            ample,
            none,
            true,
            true,
        ),
        ("too slow", above_cap, ample, none, false, false),
        ("a busy machine", at_cap, none, ample, false, true),
        (
            "too slow for the timeout too",
            at_cap,
            none,
            none,
            false,
            false,
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (spec, diff) = spec(1);
        let txpool = TxPool::new(spec.clone(), TxPoolLimits::default());
        let chain = Chain::open(
            dir.path(),
            spec,
            diff,
            StorageOptions::default(),
            &mut |_| {},
        )
        .unwrap();
        let sha256 = Call::transfer(0, 0, Address::with_last_byte(2), 0);
        let tx = Call { gas, ..sha256 }.sign();
        let sender = SenderState {
            balance: U256::MAX >> 1,
            ..SenderState::default()
        };
        txpool.add(tx.clone(), TxOrigin::Peer, sender).unwrap();

        let mut builder = HeavyBlockBuilder {
            attempt_timeout: timeout,
            transaction_cpu_time_limit: cpu_time,
            ..HeavyBlockBuilder::default()
        };
        for is_heavy in [false, true] {
            builder.note_too_slow(&txpool, vec![tx.hash()]);
            assert_eq!(txpool.is_heavy(&tx.hash()), is_heavy);
        }
        let attributes = BlockAttributes {
            timestamp_secs: 2,
            builder_key: validator(),
            requests: Vec::new(),
        };
        let built = builder
            .build((&chain, &txpool), attributes, tx, &JobControl::default())
            .unwrap();
        assert_eq!(built.receipts.len(), usize::from(is_included), "{what}");
        assert_eq!(txpool.len(), usize::from(is_kept), "{what}");
    }
}
