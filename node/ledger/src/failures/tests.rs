use alloy_consensus::TxType;
use alloy_primitives::hex;

use super::*;

fn receipt(failure: Option<Failure>) -> Receipt {
    Receipt {
        tx_type: TxType::Legacy,
        success: failure.is_none(),
        gas_used: 1,
        cumulative_gas_used: 1,
        logs: Vec::new(),
        contract_address: None,
        effective_gas_price: 1,
        failure,
    }
}

fn stored(receipts: &[Receipt]) -> Vec<Receipt> {
    receipts
        .iter()
        .map(|receipt| Receipt::decode(&receipt.encode()).unwrap())
        .collect()
}

#[test]
fn transaction_failure_reasons_match_their_golden_bytes_and_round_trip() {
    let receipts = [
        None,
        Some(Failure::Halted),
        None,
        Some(Failure::reverted(&[0xab])),
    ]
    .map(receipt);
    let encoded = encode(&receipts).unwrap();
    assert_eq!(hex::encode(&encoded), "02000000000101000000ab");
    let mut read = stored(&receipts);
    assert!(has_missing_failures(&read) && encode(&read).is_none());
    assert!(attach(&mut read, &encoded));
    assert_eq!(read, receipts);
}

#[test]
fn stored_failure_reasons_that_are_malformed_or_do_not_match_the_blocks_receipts_are_refused() {
    let long = borsh::to_vec(&vec![Failure::Reverted(vec![0; MAX_REVERT_BYTES + 1])]).unwrap();
    let mut receipts = stored(&[receipt(Some(Failure::Halted))]);
    for bad in [
        "",
        "00000000",
        "020000000000",
        "ffffffff00",
        "0100000002",
        "010000000000",
        &hex::encode(long),
    ] {
        assert!(!attach(&mut receipts, &hex::decode(bad).unwrap()), "{bad}");
        assert!(has_missing_failures(&receipts));
    }
}

#[test]
fn revert_data_is_truncated_and_stored_only_up_to_a_size_limit_per_block() {
    let receipts = vec![receipt(Some(Failure::reverted(&[7; 3 * MAX_REVERT_BYTES]))); 3_000];
    let mut read = stored(&receipts);
    assert!(attach(&mut read, &encode(&receipts).unwrap()));
    assert_eq!(
        read[2_042].failure,
        Some(Failure::Reverted(vec![7; MAX_REVERT_BYTES]))
    );
    assert_eq!(read[2_043].failure, None);
}
