//! When there is work for a block.

use std::time::Duration;

use alloy_primitives::{Address, U256};
use axolotl_test_chain::{Call, GWEI};
use axolotl_txpool::{PoolWork, SenderState, TxOrigin};
use tokio::time::timeout;

use super::bench::Bench;
use crate::engine::base_fee_above;

#[tokio::test]
async fn a_transaction_priced_below_the_base_fee_still_makes_the_node_want_a_block() {
    let mut bench = Bench::with_base_fee(50_000_000_000).await;
    let runner = &mut bench.runner;
    runner.update_pending_work().await.unwrap();
    assert!(!runner.has_content_for_block);

    let cheap = Call {
        fee_cap: 2 * GWEI,
        ..Call::transfer(0, 0, Address::ZERO, 1)
    };
    let sender = SenderState {
        balance: U256::MAX >> 1,
        ..SenderState::default()
    };
    let added = runner.txpool.add(cheap.sign(), TxOrigin::Peer, sender);
    assert!(added.is_ok());
    let changed = runner.txpool.changed();
    let is_woken = timeout(Duration::ZERO, changed.notified()).await.is_ok();
    assert!(is_woken && runner.txpool.work(base_fee_above(&runner.chain)) == PoolWork::None);
    runner.update_pending_work().await.unwrap();
    assert!(runner.has_content_for_block);
}
